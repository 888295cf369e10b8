//! The protocol between members: handshake, messages and calls.
//!
//! The side that connects sends a [`Hello`], and the other side replies. Members send each other
//! their [`MemberId`]s first: one with a foreign, copied or emptied data directory is rejected
//! before it can take part in anything. Each [`Channel`] has its own connection, so that bulk
//! data never delays a heartbeat.
//!
//! In a closed cluster, all of this is in TLS, and both sides check each other's key: the caller before
//! it sends the hello ([`Expected`]), and the other side before it replies.

use std::{io, net::SocketAddr, ops::RangeInclusive, time::Duration};

use bytes::{Bytes, BytesMut};
use common::{
    Client, ClientConfig, Error,
    token::{KeyHash, Token},
    transport::{
        self, Connection, MAX_HANDSHAKE_BYTES, Socket, Wire, describe_io_error, exchange, framed,
        read_postcard, reframe, write_postcard,
    },
    types::FeatureLevel,
};
use serde::{Deserialize, Serialize};
use tokio::{net::TcpStream, sync::Semaphore};

use super::{
    codec::{Append, AppendReply, WireLogId, WireVote},
    types::{MemberId, MemberInfo},
};
use crate::{ca::AuthorityFile, keys::Keys};

/// The highest version of this protocol. A hello has the lowest version that knows its request, so members
/// of different releases work together.
pub const PEER_PROTOCOL: u32 = 6;

/// The versions that this program accepts.
const VERSIONS: RangeInclusive<u32> = 5..=PEER_PROTOCOL;

/// "RNP1".
const MAGIC: u32 = 0x524e_5031;

/// The longest frame between members: 1 MiB of entries, or one entry as large as a log segment.
const MAX_PEER_FRAME: usize = 80 << 20;

/// How long connecting may take. A machine that is down does not refuse; it never answers.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a client port may take to identify itself.
const CLIENT_PORT_TIMEOUT: Duration = Duration::from_millis(500);

/// Limits concurrent name lookups. Each blocks a thread until the name server answers, and the same
/// threads read data.
static LOOKUPS: Semaphore = Semaphore::const_new(8);

/// The purpose of a connection between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Channel {
    /// Log entries or heartbeats.
    Append,
    /// Votes and leadership transfers.
    Control,
    /// One snapshot.
    Snapshot,
    /// Nothing. The connection breaks when the process ends.
    Watch,
    /// Another [`Hello`], at any later time. See [`standby`](super::standby).
    Standby,
}

/// The first frame of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    magic: u32,
    protocol: u32,
    pub(super) request: Request,
}

impl Hello {
    pub(super) fn new(request: Request) -> Self {
        Self {
            magic: MAGIC,
            protocol: request.version(),
            request,
        }
    }

    /// Returns why this node, `me`, cannot talk to the sender.
    pub(super) fn fault(&self, me: &NodeInfo) -> Option<String> {
        if self.magic != MAGIC {
            Some(format!(
                "{} is the peer port of {}, for other members only; clients use {}",
                me.peer_address, me.name, me.client_address
            ))
        } else if !VERSIONS.contains(&self.protocol) {
            Some(format!(
                "protocol {} between members, this one speaks {} to {PEER_PROTOCOL}: upgrade \
                 the older member",
                self.protocol,
                VERSIONS.start()
            ))
        } else {
            None
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// Opens a channel from one member to another.
    Open {
        from: MemberId,
        to: u64,
        channel: Channel,
    },
    /// Asks for a [`NodeInfo`].
    Identify,
    /// Asks to become a member.
    Join(JoinRequest),
    /// Tells a waiting node that it is a member.
    Admit(Admission),
    /// Tells other members that the sender has new addresses.
    UpdateAddresses(AddressUpdate),
    /// Tells a member that it was removed.
    Dismiss(MemberId),
    /// Tells a member that it lacks an entry that it has acknowledged to the leader of `term`.
    LogLost {
        member: MemberId,
        leader: u64,
        term: u64,
        acknowledged: WireLogId,
    },
    /// Asks whether a node supports a feature level. Only a node that does not replies
    /// [`Reply::Refused`], as raftnode 0.1 does.
    Level(LevelRequest),
    /// Stands for any request of another protocol version.
    #[serde(skip)]
    Unknown,
}

impl Request {
    /// Returns the first protocol version that has this request.
    fn version(&self) -> u32 {
        match self {
            Self::Open { .. }
            | Self::Identify
            | Self::Join(_)
            | Self::Admit(_)
            | Self::UpdateAddresses(_)
            | Self::Dismiss(_)
            | Self::LogLost { .. }
            | Self::Unknown => 5,
            Self::Level(_) => 6,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LevelRequest {
    /// The data directory that the sender expects.
    pub(super) incarnation: u64,
    pub(super) level: FeatureLevel,
    /// Whether the directory must require the level from now on.
    pub(super) require: bool,
}

/// The reply to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    /// Opens the channel.
    Welcome {
        incarnation: u64,
        boot: u64,
    },
    /// Rejects the request. It has the encoding of [`HelloReply::Refused`], so that a client can
    /// read it, too.
    ///
    /// [`HelloReply::Refused`]: common::transport::HelloReply::Refused
    Refused {
        message: String,
    },
    Node(Box<NodeInfo>),
    Done,
    /// The node does not take part in a cluster yet.
    NotReady,
    /// Another member leads.
    LeaderAt {
        peer_address: String,
    },
    /// A member has the same name and another data directory.
    NameTaken {
        cluster_id: u128,
        id: u64,
    },
    /// The request may succeed later.
    Later {
        message: String,
    },
    /// The sender was removed from the cluster.
    Removed {
        by: String,
    },
}

/// Makes a node a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    pub member: MemberId,
    /// The peer addresses of the other members.
    pub peers: Vec<String>,
    /// In a closed cluster, the keys of the other members.
    pub keys: Vec<(u64, KeyHash)>,
    /// The CA of a closed cluster.
    pub authority: Option<AuthorityFile>,
}

/// A node that asks to become a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub name: String,
    pub incarnation: u64,
    pub peer_address: String,
    /// Whether to replace the member that has the same name.
    pub rejoin: bool,
    /// Permits the node to join a closed cluster.
    pub token: Option<Token>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AddressUpdate {
    pub(super) member: MemberId,
    pub(super) client_address: String,
    pub(super) peer_address: String,
}

/// Describes a running process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    pub name: String,
    /// See [`MemberId::incarnation`].
    pub incarnation: u64,
    /// A random number drawn when the process started. It differs between processes that use copies
    /// of one data directory.
    pub boot: u64,
    pub client_address: String,
    pub peer_address: String,
    /// Whether the node wants to stay a learner.
    pub learner: bool,
    /// The cluster that `raftnoded recover` replaced by the node's cluster.
    pub replaces: Option<u128>,
    /// The key of a node that is not open.
    pub key: Option<KeyHash>,
    /// Permits a waiting node to join a closed cluster.
    pub token: Option<Token>,
    pub state: NodeState,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    #[default]
    Starting,
    /// Waits for the other founding members: names and peer addresses, ordered by name.
    Founding { list: Vec<(String, String)> },
    /// Waits to be added to a cluster.
    Waiting,
    Member {
        cluster_id: u128,
        id: u64,
        /// The members that this one knows; empty before it has opened its log.
        members: Vec<(u64, MemberInfo)>,
        /// The highest id ever used.
        highest_id: u64,
    },
}

/// A request on a control connection.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum ControlRequest {
    Vote {
        vote: WireVote,
        last: Option<WireLogId>,
        transfer: bool,
        pre_vote: bool,
    },
    Transfer {
        from: WireVote,
        to: u64,
        last: Option<WireLogId>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ControlReply {
    Vote {
        vote: WireVote,
        last: Option<WireLogId>,
        granted: bool,
    },
    /// The receiver accepted the transfer.
    Done,
    Failed,
    /// The sender was removed from the cluster.
    Removed {
        by: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SnapshotFrame {
    Begin {
        vote: WireVote,
        /// The approximate size; 0 if unknown.
        bytes: u64,
    },
    Chunk(Bytes),
    End,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SnapshotReply {
    Installed(WireVote),
    Failed { message: String },
}

impl Wire for Hello {
    fn write(&self, buffer: &mut BytesMut) -> io::Result<()> {
        write_postcard(self, buffer)
    }

    /// Reads magic and version first, so that any other version gets a message.
    fn read(bytes: &[u8]) -> io::Result<Self> {
        match postcard::take_from_bytes::<(u32, u32)>(bytes) {
            Ok(((magic, protocol), _)) if magic != MAGIC || !VERSIONS.contains(&protocol) => {
                Ok(Self {
                    magic,
                    protocol,
                    request: Request::Unknown,
                })
            }
            _ => read_postcard(bytes),
        }
    }
}

common::wire_as_postcard!(
    Reply,
    AppendReply,
    ControlRequest,
    ControlReply,
    SnapshotFrame,
    SnapshotReply
);

pub(super) type AppendConnection = Connection<AppendReply, Append>;
pub(super) type ControlConnection = Connection<ControlReply, ControlRequest>;

/// The expected peer of a call in a closed cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Expected {
    /// The node with this key.
    Key(KeyHash),
    /// A node with a certificate of the cluster. It may have been removed.
    Certified,
    Anyone,
}

impl Expected {
    pub(super) fn member(info: &MemberInfo) -> Self {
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
            Self::Certified if !peer.is_certified_by(keys.ca()) => {
                format!("the node at {address} does not belong to this cluster")
            }
            _ => return Ok(socket),
        };
        Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
    }
}

/// Connects to an address and sends a hello. A node of a closed cluster gives its `keys`.
pub(super) async fn call(
    keys: Option<&Keys>,
    address: &str,
    expected: Expected,
    request: Request,
    timeout: Duration,
) -> io::Result<(Connection<Reply, Hello>, Reply)> {
    let call = async {
        let connecting = tokio::time::timeout(CONNECT_TIMEOUT, connect(address));
        let socket = connecting
            .await
            .unwrap_or_else(|_| Err(timed_out(CONNECT_TIMEOUT)))?;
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

async fn connect(address: &str) -> io::Result<TcpStream> {
    if let Ok(address) = address.parse::<SocketAddr>() {
        return TcpStream::connect(address).await;
    }
    let permit = LOOKUPS.acquire().await.map_err(io::Error::other)?;
    let name = address.to_owned();
    // The task holds the permit until the thread is free, even if the caller gives up.
    let lookup = tokio::spawn(async move {
        let _permit = permit;
        tokio::net::lookup_host(name).await.map(Vec::from_iter)
    });
    let found = lookup.await.map_err(io::Error::other)??;
    TcpStream::connect(&*found).await
}

fn timed_out(timeout: Duration) -> io::Error {
    let reason = format!("no answer within {timeout:?}");
    io::Error::new(io::ErrorKind::TimedOut, reason)
}

/// Sends one request and closes the connection.
pub(super) async fn ask(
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

/// Continues with a channel's messages after the handshake.
pub(super) fn open<A: Wire, B: Wire, In: Wire, Out: Wire>(
    connection: Connection<A, B>,
) -> Connection<In, Out> {
    reframe(connection, MAX_PEER_FRAME)
}

/// The result of probing an address.
#[derive(Debug)]
pub(super) enum Found {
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
    pub(super) fn node(self) -> Result<NodeInfo, String> {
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
pub(super) async fn identify(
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
        Ok(_) => no_peer_port(keys, address, io::ErrorKind::InvalidData.into()).await,
        Err(error) => no_peer_port(keys, address, error).await,
    }
}

/// Finds out what has an address where a request failed with `error`.
pub(super) async fn no_peer_port(keys: Option<&Keys>, address: &str, error: io::Error) -> Found {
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
    match client.status_of(address, CLIENT_PORT_TIMEOUT).await {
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

#[cfg(test)]
mod tests {
    use common::transport::{Hello as ClientHello, HelloReply, Service};

    use super::*;

    fn node() -> NodeInfo {
        NodeInfo {
            name: "n1".to_owned(),
            incarnation: 1,
            boot: 1,
            client_address: "h:7420".to_owned(),
            peer_address: "h:7421".to_owned(),
            learner: false,
            replaces: None,
            key: None,
            token: None,
            state: NodeState::Starting,
        }
    }

    #[test]
    fn a_client_on_the_peer_port_learns_the_client_port() {
        let mut bytes = BytesMut::new();
        ClientHello::new(Service::Data, true)
            .write(&mut bytes)
            .unwrap();
        let message = Hello::read(&bytes).unwrap().fault(&node()).unwrap();
        assert!(message.ends_with("clients use h:7420"), "{message}");
        let mut bytes = BytesMut::new();
        let refused = message.clone();
        Reply::Refused { message: refused }
            .write(&mut bytes)
            .unwrap();
        let heard = HelloReply::read(&bytes).unwrap();
        assert_eq!(heard, HelloReply::Refused { message });
    }

    #[test]
    fn another_protocol_version_is_refused_with_both_versions() {
        // Nothing after magic and version is interpreted.
        for rest in [&b""[..], &[9, 9, 9], &[0xff; 100]] {
            let mut bytes = BytesMut::new();
            write_postcard(&(MAGIC, PEER_PROTOCOL + 1), &mut bytes).unwrap();
            bytes.extend_from_slice(rest);
            let fault = Hello::read(&bytes).unwrap().fault(&node()).unwrap();
            let newer = format!("protocol {} between members", PEER_PROTOCOL + 1);
            for part in [newer, format!("speaks 5 to {PEER_PROTOCOL}")] {
                assert!(fault.contains(&part), "{fault}");
            }
        }
        let mut bytes = BytesMut::new();
        let own = Hello::new(Request::Identify);
        own.write(&mut bytes).unwrap();
        assert_eq!(Hello::read(&bytes).unwrap(), own);
        assert_eq!(own.fault(&node()), None);
        bytes.extend_from_slice(&[0]);
        assert!(Hello::read(&bytes).is_err());
    }
}
