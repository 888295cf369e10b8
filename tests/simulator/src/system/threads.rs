//! Threads, waits, clocks and random numbers.

use std::{
    cell::OnceCell,
    ffi::{c_int, c_long, c_uint, c_void},
    slice,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use libc::{clockid_t, epoll_event, pthread_attr_t, pthread_t, timespec};
use rand::Rng;

use super::fail;
use crate::{
    Machine,
    scheduler::{Event, Thread},
};

/// The monotonic clock at the start. Programs subtract from it, so it is not 0.
const UPTIME: Duration = Duration::from_secs(1_000_000);

/// The date at the start: 1 January 2026.
const DATE: Duration = Duration::from_secs(1_767_225_600);

type Routine = extern "C" fn(*mut c_void) -> *mut c_void;

struct Start {
    thread: &'static Thread,
    routine: Routine,
    argument: *mut c_void,
}

/// Ends a thread of the simulation when it is dropped.
struct End(&'static Thread);

impl Drop for End {
    fn drop(&mut self) {
        self.0.end(unsafe { libc::pthread_self() } as usize);
    }
}

extern "C" fn start_thread(start: *mut c_void) -> *mut c_void {
    thread_local! {
        /// The first destructor runs last, so the others still belong to the simulation.
        static END: OnceCell<End> = const { OnceCell::new() };
    }
    let start = *unsafe { Box::from_raw(start.cast::<Start>()) };
    start.thread.begin();
    END.with(|end| _ = end.set(End(start.thread)));
    (start.routine)(start.argument)
}

fn time(thread: &Thread, clock: clockid_t) -> Option<Duration> {
    match clock {
        libc::CLOCK_MONOTONIC => Some(UPTIME + Duration::from_millis(thread.now())),
        libc::CLOCK_REALTIME => {
            let date = DATE + Duration::from_millis(thread.elapsed());
            let ahead = thread.machine.map_or(0, Machine::date_ahead);
            let seconds = date.as_secs().saturating_add_signed(ahead);
            Some(Duration::new(seconds, date.subsec_nanos()))
        }
        _ => None,
    }
}

unsafe fn duration(time: *const timespec) -> Option<Duration> {
    unsafe { time.as_ref() }.map(|it| Duration::new(it.tv_sec as u64, it.tv_nsec as u32))
}

/// Runs the system call behind the locks of the standard library and of parking_lot.
unsafe fn futex(
    thread: &'static Thread,
    word: *const AtomicU32,
    (operation, value): (c_int, u32),
    timeout: *const timespec,
) -> c_int {
    let timeout = match operation & !libc::FUTEX_PRIVATE_FLAG {
        libc::FUTEX_WAKE => return thread.wake(word as usize, value as usize) as c_int,
        libc::FUTEX_WAIT => unsafe { duration(timeout) },
        libc::FUTEX_WAIT_BITSET => {
            let times = unsafe { duration(timeout) }.zip(time(thread, libc::CLOCK_MONOTONIC));
            times.map(|(until, now)| until.saturating_sub(now))
        }
        other => panic!("the futex operation {other} is not simulated"),
    };
    if unsafe { &*word }.load(Relaxed) != value {
        return fail(libc::EAGAIN);
    }
    match thread.wait(Event::Wake(word as usize), timeout) {
        true => fail(libc::ETIMEDOUT),
        false => 0,
    }
}

replace! {
    fn pthread_create(
        handle: *mut pthread_t, attributes: *const pthread_attr_t, routine: Routine, argument: *mut c_void
    ) -> c_int = |thread, _| {
        let start = Box::into_raw(Box::new(Start { thread: thread.add_child(), routine, argument }));
        thread.with(|state| {
            assert_eq!(libc::pthread_create(handle, attributes, start_thread, start.cast()), 0, "too many threads");
            state.alive.insert(*handle as usize);
        });
        0
    };

    fn pthread_join(handle: pthread_t, result: *mut *mut c_void) -> c_int = |thread, original| {
        while thread.with(|state| state.alive.contains(&(handle as usize))) {
            thread.wait(Event::Wake(handle as usize), None);
        }
        original()
    };

    // It is variadic in C, but Linux passes such arguments like others.
    fn syscall(
        number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize
    ) -> c_long = |thread, original| match number {
        libc::SYS_futex => futex(thread, a as _, (b as c_int, c as u32), d as _).into(),
        libc::SYS_getrandom => getrandom(a as _, b, c as c_uint) as c_long,
        _ => original(),
    };

    fn epoll_wait(epoll: c_int, events: *mut epoll_event, count: c_int, millis: c_int) -> c_int = |thread, _| {
        thread.count_poll();
        if millis != 0 {
            let timeout = u64::try_from(millis).ok().map(Duration::from_millis);
            thread.wait(Event::File(epoll, libc::POLLIN), timeout);
        }
        crate::outside(|| libc::epoll_wait(epoll, events, count, 0))
    };

    fn nanosleep(time: *const timespec, rest: *mut timespec) -> c_int = |thread, _| {
        thread.sleep(duration(time).unwrap_or_default());
        0
    };

    fn clock_nanosleep(clock: clockid_t, flags: c_int, end: *const timespec, rest: *mut timespec) -> c_int = |thread, _| {
        let start = time(thread, clock).filter(|_| flags == libc::TIMER_ABSTIME);
        thread.sleep(duration(end).unwrap_or_default().saturating_sub(start.unwrap_or_default()));
        0
    };

    fn clock_gettime(clock: clockid_t, result: *mut timespec) -> c_int = |thread, original| {
        let Some(time) = time(thread, clock) else { return original() };
        (*result).tv_sec = time.as_secs() as _;
        (*result).tv_nsec = time.subsec_nanos() as _;
        0
    };

    // It seeds `rand`, the hash maps of the standard library, and through those tokio.
    fn getrandom(buffer: *mut u8, length: usize, flags: c_uint) -> isize = |thread, _| {
        if length > 0 {
            buffer.write_bytes(0, length);
            thread.with(|state| state.entropy.fill_bytes(slice::from_raw_parts_mut(buffer, length)));
        }
        length as isize
    };
}
