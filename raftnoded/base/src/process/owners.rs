//! Keeps the other accounts of this machine away from the ports of a member.
//!
//! Both ends of a loopback connection are sockets of this kernel, and `sock_diag(7)` names the owner of each. The check
//! looks up the client's end by its exact addresses, so its cost does not grow with the number of connections.
//!
//! A connection passes only if the kernel names an allowed owner. Every other result is a refusal.

use std::{
    fs,
    io::{self, Read},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
};

use parking_lot::Mutex;
use rustix::process::geteuid;
use socket2::{Socket, Type};
use tokio::net::TcpStream;

const ROOT: u32 = 0;

// The numbers of the Linux kernel.
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const AF_NETLINK: i32 = 16;
const IPPROTO_TCP: u8 = 6;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const LOOPBACK_IFINDEX: u32 = 1;
const INET_DIAG_NOCOOKIE: [u8; 8] = [0xff; 8];

/// The length of a request: `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: usize = 72;

/// The length of a reply without its attributes: `nlmsghdr` and `inet_diag_msg`.
const REPLY_BYTES: usize = 88;

/// Why a member does not serve a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "this member serves only the account that runs it, and root; use one of these, or start the member with \
         --insecure to serve every account"
    )]
    OtherAccount,
    /// The client has already closed its socket, or the connection comes through NAT.
    #[error(
        "this member serves only the account that runs it, and root, and this connection has no known owner; \
         connect directly and wait for the reply, or start the member with --insecure to serve every account"
    )]
    UnknownOwner,
}

/// Decides whose connections a member serves. The default serves all.
#[derive(Clone, Default)]
pub struct OwnerCheck(Option<Arc<Sockets>>);

impl OwnerCheck {
    /// Returns a check that passes only the account of this process, and root. `listening` is the loopback address of
    /// one of its ports.
    ///
    /// # Errors
    /// If the kernel cannot name the owners of sockets.
    pub fn own_account(listening: SocketAddr) -> io::Result<Self> {
        // The kernel does not know the network of a simulation, whose machines have only one account.
        if super::simulated::machine().is_some() {
            return Ok(Self::default());
        }

        // A kernel may accept the questions, and yet know no TCP socket. So ask for one that exists.
        let sockets = Sockets::open()?;
        let unconnected = match listening {
            SocketAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
            SocketAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
        };
        if sockets.owner(listening, SocketAddr::new(unconnected, 0))? != Some(sockets.account) {
            return Err(io::Error::other("sock_diag does not report TCP sockets"));
        }

        if stands_for_unmapped_accounts(sockets.account) {
            return Err(io::Error::other(
                "this user namespace gives other accounts the id of the member",
            ));
        }
        Ok(Self(Some(Arc::new(sockets))))
    }

    /// Returns why an accepted connection must not be served.
    pub fn refusal(&self, accepted: &TcpStream) -> Option<Refusal> {
        let sockets = self.0.as_ref()?;
        let owner = || sockets.owner(accepted.peer_addr()?, accepted.local_addr()?);

        match owner() {
            Ok(Some(owner)) if owner == ROOT || owner == sockets.account => None,
            Ok(Some(_)) => Some(Refusal::OtherAccount),
            Ok(None) | Err(_) => Some(Refusal::UnknownOwner),
        }
    }
}

/// Returns whether the kernel also reports this id for each account that the user namespace does not map.
fn stands_for_unmapped_accounts(account: u32) -> bool {
    let overflow = fs::read_to_string("/proc/sys/kernel/overflowuid");
    let maps_all = |map: &str| map.split_whitespace().eq(["0", "0", "4294967295"]);

    overflow.is_ok_and(|id| id.trim().parse() == Ok(account))
        && fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| !maps_all(&map))
}

/// The kernel's table of TCP sockets.
struct Sockets {
    /// It stays open, so that a member without free files can still ask.
    netlink: Mutex<Socket>,
    /// The account of this process.
    account: u32,
}

impl Sockets {
    fn open() -> io::Result<Self> {
        if !cfg!(target_os = "linux") {
            return Err(io::Error::other("only Linux has sock_diag"));
        }

        let protocol = Some(NETLINK_SOCK_DIAG.into());
        let netlink = Socket::new(AF_NETLINK.into(), Type::DGRAM, protocol)?;
        netlink.set_nonblocking(true)?;
        Ok(Self {
            netlink: Mutex::new(netlink),
            account: geteuid().as_raw(),
        })
    }

    /// Returns the account that has the socket with these two addresses open.
    fn owner(&self, local: SocketAddr, remote: SocketAddr) -> io::Result<Option<u32>> {
        let mut reply = [0; REPLY_BYTES];

        // The kernel queues its one reply before `send` returns, so the read never has to wait.
        let mut netlink = self.netlink.lock();
        netlink.send(&request(local, remote))?;
        let length = netlink.read(&mut reply)?;

        Ok(owner_in(&reply[..length], local, remote))
    }
}

/// Encodes the request for one socket.
fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let mut request = Vec::with_capacity(REQUEST_BYTES);

    // `nlmsghdr`, without a sequence number or a sender.
    request.extend((REQUEST_BYTES as u32).to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(NLM_F_REQUEST.to_ne_bytes());
    request.extend([0; 8]);

    // `inet_diag_req_v2`, without extensions, and for all states.
    let family = if local.is_ipv4() { AF_INET } else { AF_INET6 };
    request.extend([family, IPPROTO_TCP, 0, 0]);
    request.extend(u32::MAX.to_ne_bytes());

    // `inet_diag_sockid`. With the interface, it also matches a socket that is bound to that device.
    request.extend(local.port().to_be_bytes());
    request.extend(remote.port().to_be_bytes());
    for address in [local, remote] {
        match address.ip() {
            IpAddr::V4(ip) => request.extend(ip.octets().into_iter().chain([0; 12])),
            IpAddr::V6(ip) => request.extend(ip.octets()),
        }
    }
    request.extend(LOOPBACK_IFINDEX.to_ne_bytes());
    request.extend(INET_DIAG_NOCOOKIE);

    debug_assert_eq!(request.len(), REQUEST_BYTES);
    request
}

/// Returns the owner in a reply, if it describes the requested socket, and a process has that open.
fn owner_in(reply: &[u8], local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    fn field<const N: usize>(reply: &[u8], offset: usize) -> Option<[u8; N]> {
        reply.get(offset..)?.first_chunk().copied()
    }

    let kind = u16::from_ne_bytes(field(reply, 4)?);
    let ports = [field(reply, 20)?, field(reply, 22)?].map(u16::from_be_bytes);
    let owner = u32::from_ne_bytes(field(reply, 80)?);
    let inode = u32::from_ne_bytes(field(reply, 84)?);

    // Without such a connection, the kernel replies with an error, or describes a listener on the local port.
    let is_requested = kind == SOCK_DIAG_BY_FAMILY && ports == [local.port(), remote.port()];

    // A closed socket has no inode, and may seem to belong to root.
    (is_requested && inode != 0).then_some(owner)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net;

    use tokio::{io::AsyncReadExt, net::TcpListener};

    use super::*;

    #[tokio::test]
    async fn a_connection_passes_only_while_its_client_has_it_open() {
        for (listened, dialed) in [
            ("127.0.0.1", "127.0.0.1"),
            ("127.0.0.2", "127.0.0.2"),
            ("127.0.0.1", "::ffff:127.0.0.1"),
            ("::1", "::1"),
        ] {
            let bound = TcpListener::bind((listened, 0)).await;
            let has_ipv6 = || net::TcpListener::bind("[::1]:0").is_ok();
            if dialed.contains(':') && !has_ipv6() {
                continue;
            }
            let listener = bound.unwrap();
            let address = listener.local_addr().unwrap();
            let check = OwnerCheck::own_account(address).unwrap();

            let client = net::TcpStream::connect((dialed, address.port())).unwrap();
            let (mut accepted, _) = listener.accept().await.unwrap();
            assert_eq!(check.refusal(&accepted), None, "{dialed}");

            // A client that has only finished sending still waits for its reply.
            client.shutdown(net::Shutdown::Write).unwrap();
            assert_eq!(accepted.read(&mut [0]).await.unwrap(), 0);
            assert_eq!(check.refusal(&accepted), None, "{dialed}");

            drop(client);
            let refusal = check.refusal(&accepted);
            assert_eq!(refusal, Some(Refusal::UnknownOwner), "{dialed}");
        }
    }

    #[test]
    fn a_connection_that_the_kernel_does_not_know_has_no_owner() {
        let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let listening = listener.local_addr().unwrap();
        let unused = SocketAddr::from(([127, 0, 0, 3], 1));
        let sockets = Sockets::open().unwrap();

        assert_eq!(sockets.owner(unused, listening).unwrap(), None);
        // The listener on its port must not count for it.
        assert_eq!(sockets.owner(listening, unused).unwrap(), None);
    }
}
