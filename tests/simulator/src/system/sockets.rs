//! TCP and host names.

use std::{
    ffi::{CStr, c_char, c_int, c_short, c_void},
    io,
    net::SocketAddr,
    os::fd::BorrowedFd,
    ptr,
    time::Duration,
};

use libc::{addrinfo, sockaddr, socklen_t};
use socket2::{SockAddr, SockAddrStorage, SockRef, Socket};

use super::{files::owned, real, status};
use crate::{
    machine::host,
    names,
    network::{Host, Network, address_of},
    outside,
    scheduler::{Event, Thread},
};

/// The timeout of a blocking socket that has none. Without it, a test could wait forever.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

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

/// Lets the network handle a call with a TCP address. Returns `None` for any other address.
unsafe fn with_network(
    thread: &Thread,
    (file, address, length): (c_int, *const sockaddr, socklen_t),
    call: fn(&mut Network, Host, &Socket, SocketAddr) -> io::Result<()>,
) -> Option<c_int> {
    let address = unsafe { read_address(address, length) }.as_socket()?;
    let file = unsafe { BorrowedFd::borrow_raw(file) };
    let (host, socket) = (host(thread.machine), SockRef::from(&file));
    let result = thread.with(|state| call(&mut state.network, host, &socket, address));
    Some(status(result))
}

/// Makes a call that returns an address. Replaces the name of a simulated socket with its TCP address.
unsafe fn with_tcp_address(
    address: *mut sockaddr,
    length: *mut socklen_t,
    call: impl FnOnce() -> c_int,
) -> c_int {
    if address.is_null() {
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

/// Waits until a blocking socket has an event. Returns the flag that keeps the call from blocking afterwards.
fn wait_for(thread: &'static Thread, file: c_int, events: c_short) -> c_int {
    // Only the test uses blocking sockets.
    let blocks = || unsafe { libc::fcntl(file, libc::F_GETFL) } & libc::O_NONBLOCK == 0;
    if thread.machine.is_none() && blocks() && !real::poll([(file, events)])[0] {
        let socket = unsafe { BorrowedFd::borrow_raw(file) };
        let timeout = match events {
            libc::POLLIN => SockRef::from(&socket).read_timeout(),
            _ => SockRef::from(&socket).write_timeout(),
        };
        let timeout = timeout.ok().flatten().unwrap_or(LONGEST_WAIT);
        thread.wait(Event::File(file, events), Some(timeout));
    }
    libc::MSG_DONTWAIT
}

replace! {
    fn socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int = |thread, original| {
        owned(thread, match domain {
            libc::AF_INET | libc::AF_INET6 => outside(|| libc::socket(libc::AF_UNIX, kind, 0)),
            _ => original(),
        })
    };

    fn setsockopt(
        file: c_int, level: c_int, name: c_int, value: *const c_void, length: socklen_t
    ) -> c_int = |_, original| if level == libc::SOL_SOCKET { original() } else { 0 };

    fn bind(file: c_int, address: *const sockaddr, length: socklen_t) -> c_int = |thread, original| {
        with_network(thread, (file, address, length), Network::bind).unwrap_or_else(original)
    };

    fn connect(file: c_int, address: *const sockaddr, length: socklen_t) -> c_int = |thread, original| {
        let result = with_network(thread, (file, address, length), Network::connect);
        if result == Some(0) {
            wait_for(thread, file, libc::POLLOUT);
        }
        result.unwrap_or_else(original)
    };

    // A runtime asks for the error after a handshake. The network can end a refused one only with a reset.
    fn getsockopt(
        file: c_int, level: c_int, name: c_int, value: *mut c_void, length: *mut socklen_t
    ) -> c_int = |_, original| {
        let (result, error) = (original(), value.cast::<c_int>());
        if (result, level, name) == (0, libc::SOL_SOCKET, libc::SO_ERROR) && *error == libc::ECONNRESET {
            *error = libc::ECONNREFUSED;
        }
        result
    };

    fn getaddrinfo(
        name: *const c_char, service: *const c_char, hints: *const addrinfo, found: *mut *mut addrinfo
    ) -> c_int = |thread, original| {
        let name = (!name.is_null()).then(|| CStr::from_ptr(name).to_string_lossy());
        let Some(name) = name.filter(|it| it.ends_with(names::DOMAIN)) else { return outside(original) };
        match names::look_up(thread, &name) {
            Ok(address) => {
                let digits = format!("{address}\0");
                outside(|| libc::getaddrinfo(digits.as_ptr().cast(), service, hints, found))
            }
            Err(code) => code,
        }
    };

    fn accept4(file: c_int, address: *mut sockaddr, length: *mut socklen_t, flags: c_int) -> c_int = |thread, original| {
        wait_for(thread, file, libc::POLLIN);
        owned(thread, with_tcp_address(address, length, original))
    };

    fn getsockname(file: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int = |_, original| {
        with_tcp_address(address, length, original)
    };

    fn getpeername(file: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int = |_, original| {
        with_tcp_address(address, length, original)
    };

    fn recv(file: c_int, buffer: *mut c_void, length: usize, flags: c_int) -> isize = |thread, _| {
        let flags = flags | wait_for(thread, file, libc::POLLIN);
        outside(|| libc::recv(file, buffer, length, flags))
    };

    fn send(file: c_int, bytes: *const c_void, length: usize, flags: c_int) -> isize = |thread, _| {
        let flags = flags | wait_for(thread, file, libc::POLLOUT);
        outside(|| libc::send(file, bytes, length, flags))
    };
}
