//! The addresses of a member: their defaults, and the lookup of host names.

use std::{
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket},
};

use common::transport::HostPort;
use raftnoded_base::process::failure::{Failure, PORT};

use super::{Addresses, Options, check_address, invalid};

const CLIENT_PORT: u16 = 7420;
const PEER_PORT: u16 = 7421;

/// Returns whether an address is only for this machine.
pub(super) fn is_loopback(address: &String) -> bool {
    address
        .to_socket_addrs()
        .is_ok_and(|mut found| found.all(|address| address.ip().is_loopback()))
}

/// Derives addresses that are not given from those that are. `is_invited` allows one that other machines can reach.
pub(super) fn derive_addresses(given: &mut Options, is_invited: bool) -> Result<(), Failure> {
    if let (None, true, Some(Addresses(members))) = (&given.listen, is_invited, &given.join) {
        let member = resolve("join", &members[0])?;
        given.listen = Some(SocketAddr::new(own_address(member), CLIENT_PORT).to_string());
    }
    let beside = |address: &String| Some(HostPort::parse(address)?.with_port(PEER_PORT));
    if given.peer_listen.is_none() {
        given.peer_listen = given.listen.as_ref().and_then(beside);
        if given.peer_advertise.is_none() {
            given.peer_advertise = given.advertise.as_ref().and_then(beside);
        }
    }
    Ok(())
}

/// Returns the address of this machine from which it reaches another one. Sends nothing.
fn own_address(other: SocketAddr) -> IpAddr {
    let any = match other {
        SocketAddr::V4(_) => "0.0.0.0:0",
        SocketAddr::V6(_) => "[::]:0",
    };
    let reached = UdpSocket::bind(any).and_then(|socket| {
        socket.connect(other)?;
        socket.local_addr()
    });
    reached.map_or(IpAddr::from([127, 0, 0, 1]), |own| own.ip())
}

pub(super) fn resolve(setting: &'static str, address: &str) -> Result<SocketAddr, Failure> {
    check_address(address).map_err(|reason| invalid(setting, reason))?;
    let found = address.to_socket_addrs().and_then(|mut found| {
        let none = || io::Error::other("it has no address");
        found.next().ok_or_else(none)
    });
    // A name may resolve only some seconds after a boot, so a service manager should retry.
    found.map_err(|error| {
        let message = format!("--{setting}: cannot resolve {address}: {error}; check the name");
        Failure::new(PORT, message)
    })
}
