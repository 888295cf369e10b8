//! Connects to another node, checks its key, and performs the handshake.

use std::{io, time::Duration};

use common::{
    Client, ClientConfig, Error,
    token::KeyHash,
    transport::{
        self, Connection, MAX_HANDSHAKE_BYTES, Socket, Wire, describe_io_error, exchange, framed,
        names, reframe,
    },
};
use raftnoded_base::{limits::MAX_PEER_FRAME, tls::Keys};
use tokio::net::TcpStream;

use super::{Hello, NodeInfo, Reply, Request, Standing};
use crate::{timing::Timeouts, types::MemberInfo};

/// The expected peer of a call in a closed cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Expected {
    /// The node with this key.
    Key(KeyHash),
    /// A known member, or a node with a certificate of the cluster. That one may have been removed.
    Certified,
    Anyone,
}

impl Expected {
    pub fn member(info: &MemberInfo) -> Self {
        info.key.map_or(Self::Certified, Self::Key)
    }

    /// Encrypts a connection and checks the key of the other side.
    async fn check(self, address: &str, keys: &Keys, socket: TcpStream) -> io::Result<Socket> {
        let socket = keys.credentials().encrypt(socket).await?;
        let peer = socket.peer().ok_or(io::ErrorKind::InvalidData)?;
        let message = match self {
            Self::Key(key) if peer.key() != key => {
                format!("the node at {address} does not have the key of the expected member")
            }
            Self::Certified if !keys.credentials().belongs(&peer) => {
                format!("the node at {address} does not belong to this cluster")
            }
            _ => return Ok(socket),
        };
        Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
    }
}

/// Connects to an address and sends a hello. A node of a closed cluster gives its `keys`.
pub async fn call(
    keys: Option<&Keys>,
    address: &str,
    expected: Expected,
    request: Request,
    timeout: Duration,
) -> io::Result<(Connection<Reply, Hello>, Reply)> {
    let call = async {
        let socket = connect(address).await?;
        transport::tune(&socket)?;
        let socket = match keys {
            Some(keys) => expected.check(address, keys, socket).await?,
            None => socket.into(),
        };
        let mut connection: Connection<Reply, Hello> = framed(socket, MAX_HANDSHAKE_BYTES);
        let reply = exchange(&mut connection, Hello::new(request)).await?;
        Ok((connection, reply))
    };
    tokio::time::timeout(timeout, call)
        .await
        .unwrap_or_else(|_| Err(timed_out(timeout)))
}

/// Opens a TCP connection.
pub(crate) async fn connect(address: &str) -> io::Result<TcpStream> {
    let connecting = tokio::time::timeout(Timeouts::CONNECT, names::connect(address));
    connecting
        .await
        .unwrap_or_else(|_| Err(timed_out(Timeouts::CONNECT)))
}

fn timed_out(timeout: Duration) -> io::Error {
    let reason = format!("no answer within {timeout:?}");
    io::Error::new(io::ErrorKind::TimedOut, reason)
}

/// Sends one request and closes the connection.
pub async fn ask(
    keys: Option<&Keys>,
    address: &str,
    expected: Expected,
    request: Request,
    timeout: Duration,
) -> io::Result<Reply> {
    call(keys, address, expected, request, timeout)
        .await
        .map(|(_, reply)| reply)
}

/// Asks a member for its standing. One that is starting has none.
pub(crate) async fn describe(
    keys: Option<&Keys>,
    address: &str,
    expected: Expected,
    timeout: Duration,
) -> Option<Standing> {
    match ask(keys, address, expected, Request::Describe, timeout).await {
        Ok(Reply::Described(standing)) => Some(standing),
        _ => None,
    }
}

/// Continues with a channel's messages after the handshake.
pub fn open<A: Wire, B: Wire, In: Wire, Out: Wire>(
    connection: Connection<A, B>,
) -> Connection<In, Out> {
    reframe(connection, MAX_PEER_FRAME)
}

/// The result of probing an address.
#[derive(Debug)]
pub enum Found {
    Node(Box<NodeInfo>),
    /// The client port of a member, with the address of its peer port.
    ClientPort {
        name: String,
        peer_address: String,
    },
    Refused(String),
    Nothing(io::Error),
}

impl Found {
    /// Returns the node, or a message that says why there is none.
    pub fn node(self) -> Result<NodeInfo, String> {
        match self {
            Self::Node(node) => Ok(*node),
            Self::ClientPort { name, peer_address } => Err(format!(
                "that is the client port of {name}; its port for members is {peer_address}"
            )),
            Self::Refused(message) => Err(message),
            Self::Nothing(error) => Err(format!(
                "no node answers there ({})",
                describe_io_error(&error)
            )),
        }
    }
}

/// Finds out which node has an address.
pub(crate) async fn identify(
    keys: Option<&Keys>,
    address: &str,
    expected: Expected,
    timeout: Duration,
) -> Found {
    match call(keys, address, expected, Request::Identify, timeout).await {
        Ok((connection, Reply::Node(mut node))) => {
            // Trust the certificate, not the reply.
            node.key = connection.get_ref().peer().map(|peer| peer.key());
            Found::Node(node)
        }
        Ok((_, Reply::Refused { message })) => Found::Refused(message),
        Ok((_, Reply::ClientPort { name, peer_address })) => {
            Found::ClientPort { name, peer_address }
        }
        Ok(_) => no_peer_port(keys, address, io::ErrorKind::InvalidData.into()).await,
        Err(error) => no_peer_port(keys, address, error).await,
    }
}

/// Finds out what has an address where a request failed with `error`. It may be the client port of a closed cluster, which
/// redirects only over TLS.
pub(crate) async fn no_peer_port(keys: Option<&Keys>, address: &str, error: io::Error) -> Found {
    use io::ErrorKind::{
        ConnectionRefused, HostUnreachable, NetworkUnreachable, PermissionDenied, TimedOut,
    };
    if matches!(
        error.kind(),
        ConnectionRefused | HostUnreachable | NetworkUnreachable | TimedOut
    ) {
        return Found::Nothing(error);
    }
    if error.kind() == PermissionDenied {
        return Found::Refused(error.to_string());
    }
    let mut config = ClientConfig::new([address]);
    config.credentials = keys.map(|keys| keys.credentials().clone());
    let client = Client::new(config);
    match client.status_of(address, Timeouts::CALL).await {
        Ok(status) => Found::ClientPort {
            name: status.name,
            peer_address: status.peer_address,
        },
        Err(Error::Unauthenticated { .. }) => Found::Refused(
            "that is a port for clients; give the port for members, 7421 by default".to_owned(),
        ),
        Err(_) => Found::Nothing(error),
    }
}
