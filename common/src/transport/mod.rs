//! Frames, handshake and limits of a connection.
//!
//! A frame is a length (`u32`, big-endian) followed by that many bytes of postcard. A connection
//! starts with a [`Hello`] from the client and a [`HelloReply`] from the server. After that it carries
//! the tarpc messages of the requested service.
//!
//! ```text
//! client                                      member
//!   | -- Hello: protocol, service, token ------> |
//!   | <--- Welcome: protocol, leader, members -- |
//!   | -- request 0, request 1 -----------------> |
//!   | <--------------------- reply 1, reply 0 -- |     in any order
//! ```
//!
//! This differs from tarpc's own transport, because the bytes may come from anyone:
//!
//! - A request has a timeout in milliseconds, limited to [`MAX_TIMEOUT`]. tarpc panics on very long
//!   timeouts.
//! - The length of a frame is checked before memory is allocated for it. A frame that the other side
//!   would reject is not sent, because the other side would close the connection.
//!
//! In a closed cluster, a connection starts with a TLS handshake; see [`Credentials`].

mod address;
mod codec;
mod endpoint;
#[doc(hidden)]
pub mod names;
mod rotation;
mod socket;
mod welcome;

use std::{io, time::Duration};

use futures::{SinkExt, StreamExt};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_util::codec::{Framed, FramedParts};

use crate::{token::Token, types::NodeId};

pub use address::HostPort;
#[doc(hidden)]
pub use codec::Appender;
pub(crate) use codec::context_until;
pub use codec::{MessageCodec, OversizedMessage, Wire, read_postcard, write_postcard};
pub use endpoint::{Endpoint, parse_address};
pub(crate) use rotation::Reload;
pub(crate) use socket::secure;
pub use socket::{
    Credentials, MEMBER_NAME, Peer, Socket, certificate_pem, connect, key_of, refuse_tls,
    server_config,
};
pub use welcome::Welcome;

/// The lowest version that [`Client`](crate::Client) and the members of this release speak: that of raftnode 0.6.
pub const PROTOCOL_VERSION: u32 = 13;

/// The highest version that [`Client`](crate::Client) and the members of this release speak.
pub const LATEST_PROTOCOL: u32 = 14;

/// The maximum timeout of a request.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(3600);

/// The maximum size of a handshake frame.
pub const MAX_HANDSHAKE_BYTES: usize = 64 * 1024;

/// The maximum size of a reply. A server limits replies to about 1 MiB, unless a single value is
/// larger.
pub const MAX_REPLY_BYTES: usize = 64 * 1024 * 1024;

/// How many bytes of messages to collect before writing them to the socket.
const WRITE_BOUNDARY: usize = 128 * 1024;

/// The interval of keep-alive probes. Two without a reply close the connection.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// How long sent bytes may remain unacknowledged. The default of the kernel is 15 minutes.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED: Duration = Duration::from_secs(10);

/// The service that a connection uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Service {
    /// Keys, values, namespaces and leases.
    Data,
    /// The member itself and the cluster.
    Control,
}

/// The first frame of a connection, from the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// [`Hello::MAGIC`], which identifies a raftnode client.
    pub magic: u32,
    /// The highest protocol version of the client.
    pub protocol: u32,
    /// The requested service.
    pub service: Service,
    /// Whether the member returns `NotLeader` instead of forwarding requests to the leader.
    pub follow_leader: bool,
    /// The client program and its version, for the server's log.
    pub program: String,
    /// The member to relay this connection to, if the client cannot reach that one directly.
    pub member: Option<NodeId>,
    /// The token of the client. A closed cluster requires it.
    pub token: Option<Token>,
}

/// Formats an error without the error number of the operating system.
pub fn describe_io_error(error: &io::Error) -> String {
    let text = error.to_string();
    match text.rfind(" (os error ") {
        Some(end) => text[..end].to_owned(),
        None => text,
    }
}

/// Delays the reply to a client until there is a leader, so that the client need not poll.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitLeader {
    /// The maximum delay.
    pub timeout: Duration,
    /// The address of the former leader, which does not count.
    pub other_than: Option<String>,
}

/// The flag of a member that forwards requests. Protocol 13 has no field for it, and puts these bytes at the end of
/// [`Hello::program`]. Members of 0.6 send and expect them, so they cannot change.
const FORWARDING: &str = " (forwarding)";

impl Hello {
    /// "RNC1".
    pub const MAGIC: u32 = 0x524e_4331;

    /// Creates a greeting with [`LATEST_PROTOCOL`].
    pub fn new(service: Service, follow_leader: bool) -> Self {
        Self {
            magic: Self::MAGIC,
            protocol: LATEST_PROTOCOL,
            service,
            follow_leader,
            program: format!("raftnode {}", env!("CARGO_PKG_VERSION")),
            member: None,
            token: None,
        }
    }

    /// Marks the connection as that of a member that forwards requests.
    pub(crate) fn set_forwarding(&mut self) {
        self.program.push_str(FORWARDING);
    }

    /// Returns whether the client claims to be a member that forwards requests. Only `raftnoded` may use it.
    #[doc(hidden)]
    pub fn is_forwarding(&self) -> bool {
        self.program.ends_with(FORWARDING)
    }
}

/// The reply of a server to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HelloReply {
    /// The server accepts the connection.
    Welcome(Welcome),
    /// The server rejects this client.
    Refused {
        /// The reason, and what to do.
        message: String,
    },
    /// The server has too many connections. Other members may accept one.
    Busy {
        /// The limit that was reached.
        message: String,
        /// How long to wait before trying this member again.
        retry_after: Duration,
    },
    /// The server cannot reach [`Hello::member`] either.
    Unreachable {
        /// Why not.
        reason: String,
    },
    /// The cluster is closed, and the client has no valid token.
    Unauthenticated {
        /// Why, and what to do.
        message: String,
    },
}

/// A connection that carries messages.
pub type Connection<In, Out> = Framed<Socket, MessageCodec<In, Out>>;

/// Sets the options of a socket: no delay for small frames, and keep-alive, to detect a peer that
/// disappeared.
///
/// # Errors
/// If the operating system rejects an option.
pub fn tune(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;

    let keepalive = socket2::TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE)
        .with_retries(2);
    let socket = socket2::SockRef::from(socket);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED))?;
    socket.set_tcp_keepalive(&keepalive)
}

/// Adds frames to a stream.
pub fn framed<S, In, Out>(stream: S, max_in: usize) -> Framed<S, MessageCodec<In, Out>>
where
    S: AsyncRead + AsyncWrite,
{
    let mut framed = Framed::new(stream, MessageCodec::new(max_in));
    framed.set_backpressure_boundary(WRITE_BOUNDARY);
    framed
}

/// Changes the message types of a connection, as after its handshake.
pub fn reframe<S, A, B, In, Out>(
    old: Framed<S, MessageCodec<A, B>>,
    max_in: usize,
) -> Framed<S, MessageCodec<In, Out>>
where
    S: AsyncRead + AsyncWrite,
    B: Wire,
    Out: Wire,
{
    // Keep both buffers: the first message may have arrived together with the handshake.
    let old = old.into_parts();
    let mut parts = FramedParts::new::<Out>(old.io, MessageCodec::new(max_in));
    parts.read_buf = old.read_buf;
    parts.write_buf = old.write_buf;

    let mut framed = Framed::from_parts(parts);
    framed.set_backpressure_boundary(WRITE_BOUNDARY);
    framed
}

/// Sends a message and returns the reply: the client's side of a handshake.
///
/// # Errors
/// If the connection closes before the reply, or if the other side is not raftnode.
pub async fn exchange<S, In, Out>(
    framed: &mut Framed<S, MessageCodec<In, Out>>,
    message: Out,
) -> io::Result<In>
where
    S: AsyncRead + AsyncWrite + Unpin,
    In: Wire,
    Out: Wire,
{
    framed.send(message).await?;

    match framed.next().await {
        Some(Err(error)) if error.kind() == io::ErrorKind::InvalidData => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the program on this port is not raftnode, or another version of it",
        )),
        Some(reply) => reply,
        None => Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            "the connection was closed during the handshake: is this a port of raftnode?",
        )),
    }
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
