//! Replaces the functions of the C library for clocks and TCP, on the threads of a simulation.
//!
//! The linker prefers a function of the test program to that of a shared library. On any other thread, each function
//! here only calls the original.
//!
//! Simulators such as turmoil replace tokio's types instead. We cannot: `TcpStream` is part of the released interface
//! of the client library, and tarpc takes its deadlines from the standard library's clock.

// Each function has the contract of the C function with its name.
#![allow(unsafe_code)]

use std::{
    cell::Cell,
    ffi::{c_int, c_short, c_void},
    io, mem,
    os::fd::{BorrowedFd, RawFd},
    ptr,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::Duration,
};

use libc::{clockid_t, sockaddr, socklen_t, timespec};
use socket2::{SockAddr, SockAddrStorage, SockRef, Socket};

use super::{
    Machine, Simulation,
    network::{Host, Network, address_of},
};
use crate::harness::cluster::DEFAULT_TIMEOUT;

/// Returns the function of the C library that has this name.
macro_rules! original {
    ($name:ident($($argument:ty),*) -> $result:ty) => {{
        type Function = unsafe extern "C" fn($($argument),*) -> $result;
        static FOUND: OnceLock<Function> = OnceLock::new();
        *FOUND.get_or_init(|| {
            let name = concat!(stringify!($name), "\0");
            let found = libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast());
            mem::transmute::<*mut c_void, Option<Function>>(found).expect("a shared C library")
        })
    }};
}

thread_local! {
    /// Null, or the context that an [`Entered`] of this thread owns. A pointer has no destructor, so the C library
    /// may use it at any time.
    static CURRENT: Cell<*const Context> = const { Cell::new(ptr::null()) };
}

/// The simulation that a thread works for, and the machine whose code it runs.
#[derive(Clone)]
pub(super) struct Context {
    pub(super) simulation: Arc<Simulation>,
    /// `None` for the test itself.
    pub(super) machine: Option<Arc<Machine>>,
    /// The real monotonic and wall clocks at the start.
    start: [Duration; 2],
}

/// Restores the previous context when it is dropped. Drop the innermost one first.
pub(super) struct Entered {
    _context: Arc<Context>,
    previous: *const Context,
}

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.previous);
    }
}

impl Context {
    /// Creates the context of a test that starts now.
    pub(super) fn new(simulation: Arc<Simulation>) -> Self {
        let start = [libc::CLOCK_MONOTONIC, libc::CLOCK_REALTIME].map(|clock| {
            let mut now = timespec::default();
            assert_eq!(unsafe { clock_gettime(clock, &mut now) }, 0);
            Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
        });
        Self {
            simulation,
            machine: None,
            start,
        }
    }

    /// Returns the context of a machine in the simulation of this thread.
    pub(super) fn on(machine: &Arc<Machine>) -> Self {
        Self {
            machine: Some(Arc::clone(machine)),
            ..Self::with(Self::clone).expect("a simulation")
        }
    }

    /// Makes this the context of the thread.
    pub(super) fn enter(self) -> Entered {
        let context = Arc::new(self);
        Entered {
            previous: CURRENT.replace(Arc::as_ptr(&context)),
            _context: context,
        }
    }

    /// Calls `use_it` with the context of this thread, if it has one.
    pub(super) fn with<T>(use_it: impl FnOnce(&Self) -> T) -> Option<T> {
        unsafe { CURRENT.get().as_ref() }.map(use_it)
    }

    fn time(&self, clock: clockid_t) -> Option<Duration> {
        let [monotonic, date] = self.start.map(|start| start + self.simulation.elapsed());
        let machine = self.machine.as_deref();
        match clock {
            libc::CLOCK_MONOTONIC => {
                let jumped = machine.map_or(0, |machine| machine.jumped.load(Relaxed));
                Some(monotonic + Duration::from_nanos(jumped))
            }
            libc::CLOCK_REALTIME => {
                let ahead = machine.map_or(0, |machine| machine.ahead.load(Relaxed));
                let seconds = date.as_secs().saturating_add_signed(ahead);
                Some(Duration::new(seconds, date.subsec_nanos()))
            }
            _ => None,
        }
    }
}

/// Returns which files have one of these events now, or an error or a hangup.
pub(super) fn poll(files: impl IntoIterator<Item = RawFd>, events: c_short) -> Vec<bool> {
    let entry = |fd| libc::pollfd {
        fd,
        events,
        revents: 0,
    };
    let mut files = Vec::from_iter(files.into_iter().map(entry));
    unsafe { libc::poll(files.as_mut_ptr(), files.len() as libc::nfds_t, 0) };
    files.iter().map(|file| file.revents != 0).collect()
}

fn is_simulated() -> bool {
    !CURRENT.get().is_null()
}

/// Sets `errno`, and returns the result of a call that failed.
fn fail(error: c_int) -> c_int {
    unsafe { *libc::__errno_location() = error };
    -1
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, result: *mut timespec) -> c_int {
    let Some(time) = Context::with(|context| context.time(clock)).flatten() else {
        return unsafe {
            original!(clock_gettime(clockid_t, *mut timespec) -> c_int)(clock, result)
        };
    };
    unsafe {
        (*result).tv_sec = time.as_secs() as _;
        (*result).tv_nsec = time.subsec_nanos() as _;
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn socket(mut domain: c_int, kind: c_int, mut protocol: c_int) -> c_int {
    if is_simulated() && [libc::AF_INET, libc::AF_INET6].contains(&domain) {
        (domain, protocol) = (libc::AF_UNIX, 0);
    }
    unsafe { original!(socket(c_int, c_int, c_int) -> c_int)(domain, kind, protocol) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn setsockopt(
    fd: c_int,
    level: c_int,
    name: c_int,
    value: *const c_void,
    length: socklen_t,
) -> c_int {
    if is_simulated() && level != libc::SOL_SOCKET {
        return 0;
    }
    unsafe {
        original!(setsockopt(c_int, c_int, c_int, *const c_void, socklen_t) -> c_int)(
            fd, level, name, value, length,
        )
    }
}

/// Copies an address from C.
unsafe fn read_address(address: *const sockaddr, length: socklen_t) -> SockAddr {
    let mut storage = SockAddrStorage::zeroed();
    let length = length.min(storage.size_of());
    unsafe {
        let bytes = ptr::from_mut(&mut storage).cast::<u8>();
        bytes.copy_from(address.cast(), length as usize);
        SockAddr::new(storage, length)
    }
}

/// Lets the network of the simulation handle a call with a TCP address. Returns `None` for any other call.
unsafe fn with_network(
    (fd, address, length): (c_int, *const sockaddr, socklen_t),
    call: fn(&mut Network, Host, &Socket, std::net::SocketAddr) -> io::Result<()>,
) -> Option<c_int> {
    Context::with(|context| {
        let address = unsafe { read_address(address, length) }.as_socket()?;
        let host = context.machine.as_ref().map_or(Host::Test, |it| it.host);
        let fd = unsafe { BorrowedFd::borrow_raw(fd) };
        let network = &mut context.simulation.network.lock();
        Some(match call(network, host, &SockRef::from(&fd), address) {
            Ok(()) => 0,
            Err(error) => fail(error.raw_os_error().unwrap_or(libc::EINVAL)),
        })
    })?
}

#[unsafe(no_mangle)]
unsafe extern "C" fn bind(fd: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    unsafe {
        let original = original!(bind(c_int, *const sockaddr, socklen_t) -> c_int);
        with_network((fd, address, length), Network::bind)
            .unwrap_or_else(|| original(fd, address, length))
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn connect(fd: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    unsafe {
        let original = original!(connect(c_int, *const sockaddr, socklen_t) -> c_int);
        with_network((fd, address, length), Network::connect)
            .unwrap_or_else(|| original(fd, address, length))
    }
}

/// Makes a call that returns an address. Replaces the name of a simulated socket with its TCP address.
unsafe fn with_tcp_address(
    address: *mut sockaddr,
    length: *mut socklen_t,
    call: impl FnOnce() -> c_int,
) -> c_int {
    if !is_simulated() || address.is_null() {
        return call();
    }
    unsafe {
        let capacity = *length;
        let result = call();
        if result >= 0
            && let Some(tcp) = address_of(&read_address(address, capacity.min(*length)))
        {
            // It is shorter than the name.
            let tcp = SockAddr::from(tcp);
            address
                .cast::<u8>()
                .copy_from(tcp.as_ptr().cast(), tcp.len() as usize);
            *length = tcp.len();
        }
        result
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn accept4(
    fd: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
    flags: c_int,
) -> c_int {
    unsafe {
        let original = original!(accept4(c_int, *mut sockaddr, *mut socklen_t, c_int) -> c_int);
        with_tcp_address(address, length, || original(fd, address, length, flags))
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getsockname(
    fd: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
) -> c_int {
    unsafe {
        let original = original!(getsockname(c_int, *mut sockaddr, *mut socklen_t) -> c_int);
        with_tcp_address(address, length, || original(fd, address, length))
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getpeername(
    fd: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
) -> c_int {
    unsafe {
        let original = original!(getpeername(c_int, *mut sockaddr, *mut socklen_t) -> c_int);
        with_tcp_address(address, length, || original(fd, address, length))
    }
}

/// Runs the members while a blocking socket of the test waits for an event. Returns the flag that keeps the
/// call from blocking afterwards.
fn wait_for(fd: c_int, events: c_short) -> c_int {
    let test = Context::with(|context| context.machine.is_none().then(|| context.clone()));
    let blocks = |_: &Context| unsafe { libc::fcntl(fd, libc::F_GETFL) } & libc::O_NONBLOCK == 0;
    let Some(test) = test.flatten().filter(blocks) else {
        return 0;
    };
    let is_ready = || poll([fd], events)[0];
    if !is_ready() {
        let file = unsafe { BorrowedFd::borrow_raw(fd) };
        let timeout = match events {
            libc::POLLIN => SockRef::from(&file).read_timeout(),
            _ => SockRef::from(&file).write_timeout(),
        };
        let timeout = timeout.ok().flatten().unwrap_or(DEFAULT_TIMEOUT);
        test.spawn(|simulation| {
            let deadline = simulation.elapsed() + timeout;
            while !is_ready() && simulation.elapsed() < deadline {
                simulation.step();
            }
        });
    }
    libc::MSG_DONTWAIT
}

#[unsafe(no_mangle)]
unsafe extern "C" fn recv(fd: c_int, buffer: *mut c_void, length: usize, flags: c_int) -> isize {
    let flags = flags | wait_for(fd, libc::POLLIN);
    unsafe { original!(recv(c_int, *mut c_void, usize, c_int) -> isize)(fd, buffer, length, flags) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn send(fd: c_int, bytes: *const c_void, length: usize, flags: c_int) -> isize {
    let flags = flags | wait_for(fd, libc::POLLOUT);
    unsafe {
        original!(send(c_int, *const c_void, usize, c_int) -> isize)(fd, bytes, length, flags)
    }
}
