//! The name server.

use std::{ffi::c_int, net::IpAddr, time::Duration};

use crate::{Machine, scheduler::Thread, with};

/// The end of each simulated name.
pub(crate) const DOMAIN: &str = ".test";

/// How the name server answers a machine. It always answers the test at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lookup {
    /// It answers at once.
    #[default]
    Instant,
    /// It answers after this time.
    Slow(Duration),
    /// Each lookup fails at once.
    Failing,
}

/// Gives a host name an address, in place of its last one. The name must end with `.test`.
pub fn set_address(name: &str, address: IpAddr) {
    assert!(name.ends_with(DOMAIN), "{name} could be a real name");
    with(|state| state.names.insert(name.to_owned(), address));
}

/// Returns the address of a name, or an error of `getaddrinfo`.
pub(crate) fn look_up(thread: &'static Thread, name: &str) -> Result<IpAddr, c_int> {
    match thread.machine.map(Machine::lookup).unwrap_or_default() {
        Lookup::Instant => {}
        Lookup::Slow(time) => thread.sleep(time),
        Lookup::Failing => return Err(libc::EAI_AGAIN),
    }
    let address = thread.with(|state| state.names.get(name).copied());
    address.ok_or(libc::EAI_NONAME)
}
