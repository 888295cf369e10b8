//! Decides which thread runs, and advances the time.
//!
//! There is no scheduler thread. A thread that begins to wait picks the next one, and passes the turn to it.
//! Time advances in whole milliseconds, like the timers of tokio.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    ffi::c_short,
    net::IpAddr,
    os::fd::RawFd,
    ptr,
    sync::atomic::{
        AtomicU32, AtomicU64,
        Ordering::{Acquire, Relaxed, Release},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{Fingerprint, Machine, disk::Disks, network::Network, system::real};

/// A thread that polls this often at one instant waits for the clock, so it gets a millisecond.
const MAX_POLLS: u32 = 1000;

thread_local! {
    /// These have no destructors, so the C library may use them at any time.
    static CURRENT: Cell<Option<&'static Thread>> = const { Cell::new(None) };
    /// An instant, and the number of polls at it.
    static POLLS: Cell<(u64, u32)> = const { Cell::new((0, 0)) };
}

struct Simulation {
    /// The milliseconds since the start.
    elapsed: AtomicU64,
    /// Only the running thread takes it.
    state: Mutex<State>,
}

pub(crate) struct State {
    /// All threads, except for the one that runs and those of killed processes.
    waiting: Vec<Waiting>,
    /// The number of threads so far.
    threads: usize,
    /// The handles of the threads that have not ended.
    pub(crate) alive: BTreeSet<usize>,
    /// The machine of the next new thread, if it is not that of its parent.
    pub(crate) starting: Option<&'static Machine>,
    /// The open files and sockets of the processes.
    pub(crate) owners: BTreeMap<RawFd, &'static Machine>,
    pub(crate) machines: usize,
    pub(crate) network: Network,
    /// The address of each host name.
    pub(crate) names: BTreeMap<String, IpAddr>,
    pub(crate) disks: Disks,
    /// Makes the choices of the simulation.
    pub(crate) rng: StdRng,
    /// The random bytes for programs.
    pub(crate) entropy: StdRng,
    pub(crate) fingerprint: Fingerprint,
}

/// A thread of a simulation.
pub(crate) struct Thread {
    simulation: &'static Simulation,
    number: usize,
    /// `None` for the threads of the test.
    pub(crate) machine: Option<&'static Machine>,
    /// 1 if the thread may continue.
    turn: AtomicU32,
}

/// An event that wakes a thread.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    /// Only its turn.
    Turn,
    Timeout,
    /// A wake-up at an address.
    Wake(usize),
    /// One of these events of `poll`.
    File(RawFd, c_short),
}

struct Waiting {
    thread: &'static Thread,
    event: Event,
    /// The end of the wait, on the monotonic clock of the thread.
    until: Option<u64>,
}

impl Waiting {
    fn may_run(&self) -> bool {
        !self.thread.machine.is_some_and(Machine::is_frozen)
    }

    /// Returns the end of the wait, in the time of the simulation.
    fn due(&self) -> Option<u64> {
        // The clock of a frozen machine may stand still.
        let until = self.until.filter(|_| self.may_run())?;
        Some(until.saturating_add_signed(-self.thread.jumped()))
    }
}

/// Makes this thread the first one of a new simulation while it runs `test`.
pub(crate) fn enter<T>(seed: u64, test: impl FnOnce() -> T) -> T {
    let mut rng = StdRng::seed_from_u64(seed);
    let state = State {
        waiting: Vec::new(),
        threads: 1,
        alive: BTreeSet::new(),
        starting: None,
        owners: BTreeMap::new(),
        machines: 0,
        network: Network::new(),
        names: BTreeMap::new(),
        disks: Disks::default(),
        entropy: StdRng::from_rng(&mut rng),
        rng,
        fingerprint: Fingerprint::default(),
    };
    let simulation = Box::leak(Box::new(Simulation {
        elapsed: AtomicU64::new(0),
        state: Mutex::new(state),
    }));
    as_thread(Some(Thread::new(simulation, 0, None)), test)
}

/// Runs `work` with the real clocks, network and threads. The simulation stands still in the meantime.
pub fn outside<T>(work: impl FnOnce() -> T) -> T {
    as_thread(None, work)
}

fn as_thread<T>(thread: Option<&'static Thread>, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<&'static Thread>);
    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }
    let _restore = Restore(CURRENT.replace(thread));
    work()
}

impl Thread {
    fn new(
        simulation: &'static Simulation,
        number: usize,
        machine: Option<&'static Machine>,
    ) -> &'static Self {
        Box::leak(Box::new(Self {
            simulation,
            number,
            machine,
            turn: AtomicU32::new(0),
        }))
    }

    pub(crate) fn current() -> Option<&'static Self> {
        CURRENT.get()
    }

    /// Changes the state of the simulation. Calls of the C library are real in the meantime.
    pub(crate) fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        outside(|| change(&mut self.simulation.state.lock()))
    }

    pub(crate) fn elapsed(&self) -> u64 {
        self.simulation.elapsed.load(Relaxed)
    }

    fn jumped(&self) -> i64 {
        self.machine.map_or(0, Machine::jumped)
    }

    /// Returns the monotonic clock, in milliseconds since the start.
    pub(crate) fn now(&self) -> u64 {
        self.elapsed().saturating_add_signed(self.jumped())
    }

    /// Lets other threads run until an event or a timeout. Returns whether the time is up.
    pub(crate) fn wait(&'static self, event: Event, timeout: Option<Duration>) -> bool {
        let millis = |time: Duration| time.as_nanos().div_ceil(1_000_000).min(1 << 50) as u64;
        let until = timeout.map(|timeout| self.now() + millis(timeout));
        self.pass_turn(self.with(|state| {
            state.push(self, event, until);
            state.next(self.simulation)
        }));
        until.is_some_and(|until| self.now() >= until)
    }

    pub(crate) fn sleep(&'static self, time: Duration) {
        self.wait(Event::Timeout, Some(time));
    }

    /// Notes a poll, so that a busy loop cannot stop the time.
    pub(crate) fn count_poll(&'static self) {
        let (instant, count) = POLLS.get();
        let count = if instant == self.now() { count + 1 } else { 0 };
        POLLS.set((self.now(), count));
        if count >= MAX_POLLS {
            self.sleep(Duration::from_millis(1));
        }
    }

    /// Wakes up to `count` threads that wait at an address, and returns their number.
    ///
    /// The first one runs at once. Otherwise, the addresses of locks would decide who gets them: parking_lot hashes
    /// an address to choose between passing a lock on and releasing it.
    pub(crate) fn wake(&'static self, address: usize, count: usize) -> usize {
        let (woken, first) = self.with(|state| {
            let woken = state.wake(address, count);
            let first = woken.first().filter(|at| state.waiting[**at].may_run());
            let first = first.map(|at| state.waiting.remove(*at).thread);
            if first.is_some() {
                state.push(self, Event::Turn, None);
            }
            (woken.len(), first)
        });
        self.pass_turn(first.unwrap_or(self));
        woken
    }

    fn pass_turn(&'static self, next: &'static Self) {
        if !ptr::eq(self, next) {
            next.give_turn();
            self.await_turn();
        }
    }

    fn give_turn(&self) {
        self.turn.store(1, Release);
        real::wake(&self.turn);
    }

    fn await_turn(&self) {
        while self.turn.swap(0, Acquire) == 0 {
            real::wait_while_zero(&self.turn);
        }
    }

    /// Adds a thread that is about to start.
    pub(crate) fn add_child(&self) -> &'static Self {
        self.with(|state| {
            let machine = state.starting.take().or(self.machine);
            let child = Self::new(self.simulation, state.threads, machine);
            state.threads += 1;
            state.push(child, Event::Turn, None);
            child
        })
    }

    /// Makes the calling thread this one, and waits for its turn.
    pub(crate) fn begin(&'static self) {
        self.await_turn();
        CURRENT.set(Some(self));
    }

    /// Takes the calling thread out of the simulation, and wakes those that join its `handle`.
    pub(crate) fn end(&self, handle: usize) {
        let next = self.with(|state| {
            state.alive.remove(&handle);
            state.wake(handle, usize::MAX);
            state.next(self.simulation)
        });
        CURRENT.set(None);
        next.give_turn();
    }

    /// Stops the calling thread for good, because its process has ended.
    pub(crate) fn abandon(&self) -> ! {
        self.with(|state| state.next(self.simulation)).give_turn();
        loop {
            self.await_turn();
        }
    }
}

impl State {
    fn push(&mut self, thread: &'static Thread, event: Event, until: Option<u64>) {
        self.waiting.push(Waiting {
            thread,
            event,
            until,
        });
    }

    /// Returns the places of the threads that it has woken.
    fn wake(&mut self, address: usize, count: usize) -> Vec<usize> {
        let all = self.waiting.iter_mut().enumerate();
        let woken = all.filter(|(_, it)| it.event == Event::Wake(address));
        let wake = |(at, waiting): (usize, &mut Waiting)| {
            waiting.event = Event::Turn;
            at
        };
        woken.take(count).map(wake).collect()
    }

    /// Stops the threads of a machine for good, and closes its files and sockets.
    pub(crate) fn end_process(&mut self, machine: &Machine) {
        let is_its = |other: &Machine| ptr::eq(other, machine);
        self.waiting
            .retain(|it| !it.thread.machine.is_some_and(is_its));
        self.owners.retain(|file, owner| {
            if is_its(owner) {
                self.disks.close(*file);
                real::close(*file);
            }
            !is_its(owner)
        });
    }

    /// Returns the thread that runs next. Advances the time until there is one.
    fn next(&mut self, simulation: &Simulation) -> &'static Thread {
        loop {
            let now = simulation.elapsed.load(Relaxed);
            if let Some(thread) = self.pick().or_else(|| self.poll(now).then(|| self.pick())?) {
                self.fingerprint.add(now, thread.number);
                return thread;
            }
            let timeouts = self.waiting.iter().filter_map(Waiting::due);
            let Some(next) = timeouts.chain(self.network.send(now)).min() else {
                eprintln!("deadlock: all threads of the simulation wait without a timeout");
                std::process::abort();
            };
            let now = next.max(now + 1);
            simulation.elapsed.store(now, Relaxed);
            self.network.deliver(now, &mut self.fingerprint);
        }
    }

    /// Takes a random one of the threads that can run.
    fn pick(&mut self) -> Option<&'static Thread> {
        let all = self.waiting.iter().enumerate();
        let mut ready = all.filter(|(_, it)| it.event == Event::Turn && it.may_run());
        let last = ready.clone().count().checked_sub(1)?;
        let (at, _) = ready.nth(self.rng.random_range(0..=last))?;
        Some(self.waiting.remove(at).thread)
    }

    /// Wakes the threads whose file is ready, or whose time is up. Returns whether there are any.
    fn poll(&mut self, now: u64) -> bool {
        let files = self.waiting.iter().filter_map(|it| match it.event {
            Event::File(file, events) => Some((file, events)),
            _ => None,
        });
        let (mut ready, mut any) = (real::poll(files).into_iter(), false);
        for waiting in &mut self.waiting {
            let is_ready = matches!(waiting.event, Event::File(..)) && ready.next() == Some(true);
            if is_ready || waiting.due().is_some_and(|due| due <= now) {
                waiting.event = Event::Turn;
                any = true;
            }
        }
        any
    }
}
