//! A connection to one member.
//!
//! A [`Link`] carries reads, writes and watches, and a [`Control`] carries the requests of operators, such as a change
//! of members or a backup. Both begin with the same [greeting](super::greeting).

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tarpc::{ClientMessage, Response, client};

use super::{dispatch::Dispatch, greeting::greet, local::Line};
use crate::{
    error::{Error, format_duration},
    protocol::{ControlClient, DataClient, Descent, EmbeddedMember},
    token::Token,
    transport::{
        self, AwaitLeader, Connection, Credentials, Hello, HelloReply, MAX_REPLY_BYTES,
        PROTOCOL_VERSION, Reload, Service, Welcome, Wire, context_until, names, reframe,
    },
    types::{Leader, NodeId, Revision},
};

/// How many requests the task of a control connection buffers.
const REQUEST_BUFFER: usize = 1024;

/// How many bytes a connection buffers for a slow member. Further requests wait.
const WRITE_BUFFER: usize = 16 * 1024 * 1024;

/// How long to wait for the member's own address before also trying a relay.
const HEAD_START: Duration = Duration::from_millis(200);

/// How to reach a member: at its own address, or else through another member.
///
/// Members reach each other even if a client does not reach them all, for example through an SSH
/// tunnel, a published port, or NAT.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    address: String,
    relay: Option<(String, NodeId)>,
    /// Whether the member's own address must not be tried, because another node may answer there.
    is_relay_only: bool,
}

impl Route {
    /// Creates a route to the member with this id, through the member at `relay` if necessary.
    pub fn relayed(address: impl Into<String>, relay: impl Into<String>, id: NodeId) -> Self {
        Self {
            address: address.into(),
            relay: Some((relay.into(), id)),
            is_relay_only: false,
        }
    }

    /// Creates a route to a leader that only a follower can reach.
    pub(super) fn through(follower: &str, leader: &Leader) -> Self {
        Self {
            is_relay_only: true,
            ..Self::relayed(&leader.address, follower, leader.id)
        }
    }

    /// Returns the member's own address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns a route to a member that this one has named.
    pub(super) fn redirected_to(&self, to: &Leader) -> Self {
        let relay = self.relay.as_ref();
        let relay = relay.map_or(&self.address, |(address, _)| address);
        Self::relayed(&to.address, relay, to.id)
    }
}

/// A route to the member that listens at this address.
impl<T: Into<String>> From<T> for Route {
    fn from(address: T) -> Self {
        Self {
            address: address.into(),
            relay: None,
            is_relay_only: false,
        }
    }
}

/// A connection to the data service of a member.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) data: DataClient<Line>,
    leads: bool,
    /// See [`Descent::restored_at`]. It tells apart the clusters that one client uses over time.
    pub(super) restored_at: Revision,
    about: Arc<ServerInfo>,
}

struct ServerInfo {
    address: String,
    protocol: u32,
    token: Option<Token>,
    closed: AtomicBool,
    replies: AtomicU64,
}

impl Link {
    /// Connects to the member at an address.
    ///
    /// # Errors
    /// See [`connect`].
    pub(super) async fn open(
        address: &str,
        credentials: Option<&Credentials>,
        hello: Hello,
        timeout: Duration,
    ) -> Result<(Self, Welcome), Error> {
        let (mut connection, welcome, token) =
            connect(address, credentials, hello, timeout).await?;

        connection.set_backpressure_boundary(WRITE_BUFFER);

        // Refuse an oversized request on this side. The member would close the connection, which fails all other
        // requests.
        let max_request = usize::try_from(welcome.max_request_bytes).unwrap_or(usize::MAX);
        connection.codec_mut().limit_sent(max_request);

        let (dispatch, serving) = Dispatch::new(connection);
        let link = Self::new(address, Line::Connection(dispatch.into()), &welcome, token);

        // Serve the connection in a task, and mark the link as closed when that task ends.
        let closing = Arc::clone(&link.about);
        crate::task::spawn(async move {
            let ended = serving.await;
            closing.closed.store(true, Ordering::Release);
            if let Err(error) = ended {
                tracing::debug!(%error, "connection lost");
            }
        });

        Ok((link, welcome))
    }

    /// Connects to the member in this process.
    pub(super) fn local(member: &Arc<dyn EmbeddedMember>, hello: Hello) -> (Self, Welcome) {
        let welcome = member.welcome();
        let line = Line::local(member, hello.follow_leader);
        (Self::new(member.address(), line, &welcome, None), welcome)
    }

    fn new(address: &str, line: Line, welcome: &Welcome, token: Option<Token>) -> Self {
        let about = ServerInfo {
            address: address.to_owned(),
            protocol: welcome.protocol,
            token,
            closed: AtomicBool::new(false),
            replies: AtomicU64::new(0),
        };
        Self {
            data: line.into(),
            leads: leads(welcome),
            restored_at: Descent::of(&welcome.cluster_id).restored_at,
            about: Arc::new(about),
        }
    }

    /// Asks the member for the leader again. Closes the connection if that fails.
    pub(super) async fn greet(
        mut self,
        await_leader: Option<AwaitLeader>,
        timeout: Duration,
    ) -> Option<(Self, Welcome)> {
        let greeting = self
            .data
            .greet(context_until(Instant::now() + timeout), await_leader);
        let Ok(Ok(welcome)) = greeting.await else {
            self.close();
            return None;
        };

        self.leads = leads(&welcome);
        self.restored_at = Descent::of(&welcome.cluster_id).restored_at;
        Some((self, welcome))
    }

    /// Whether both are the same connection.
    pub(super) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.about, &other.about)
    }

    /// Returns the address of the member.
    pub(super) fn address(&self) -> &str {
        &self.about.address
    }

    /// Returns the protocol version of the connection.
    pub(super) fn protocol(&self) -> u32 {
        self.about.protocol
    }

    /// Returns the token that opened the connection.
    pub(super) fn token(&self) -> Option<&Token> {
        self.about.token.as_ref()
    }

    /// Whether the member led at its last greeting.
    pub(super) fn leads(&self) -> bool {
        self.leads
    }

    /// Whether the connection is closed.
    pub(super) fn is_closed(&self) -> bool {
        self.about.closed.load(Ordering::Acquire)
    }

    /// Closes the connection for new requests. Running ones may still get a reply.
    pub(super) fn close(&self) {
        self.about.closed.store(true, Ordering::Release);
    }

    /// Returns the number of replies received.
    pub(super) fn replies(&self) -> u64 {
        self.about.replies.load(Ordering::Relaxed)
    }

    /// Counts a reply.
    pub(super) fn count_reply(&self) {
        self.about.replies.fetch_add(1, Ordering::Relaxed);
    }
}

fn leads(welcome: &Welcome) -> bool {
    let leader = welcome.leader.as_ref();
    leader.is_some_and(|leader| leader.id == welcome.node_id)
}

fn client_config() -> client::Config {
    let mut config = client::Config::default();
    // The server limits the concurrent requests.
    config.max_in_flight_requests = usize::MAX;
    config.pending_request_buffer = REQUEST_BUFFER;
    config
}

/// A new connection, the greeting of its member, and the token that was accepted.
type Opened<Req, Resp> = (
    Connection<Response<Resp>, ClientMessage<Req>>,
    Welcome,
    Option<Token>,
);

/// Opens a connection, with its handshake. Tries again if the token is rejected and has been replaced.
///
/// # Errors
/// [`Error::Unreachable`] if nobody responds, [`Error::Incompatible`] if the member is too old or too new,
/// [`Error::Unauthenticated`] if it rejects this client, [`Error::Overloaded`] if it has too many connections.
async fn connect<Req, Resp>(
    address: &str,
    credentials: Option<&Credentials>,
    hello: Hello,
    timeout: Duration,
) -> Result<Opened<Req, Resp>, Error>
where
    Response<Resp>: Wire,
    ClientMessage<Req>: Wire,
{
    let mut is_first = true;
    loop {
        let used = credentials.map(Credentials::latest);
        let token = used.as_ref().and_then(Credentials::token);
        let opened = connect_once(address, used.as_ref(), hello.clone(), timeout).await;

        match (&opened, credentials) {
            (Ok(_), Some(credentials)) => credentials.note_accepted(),
            (Err(Error::Unauthenticated { message }), Some(credentials)) => {
                match credentials.reload(token) {
                    Reload::Replaced if std::mem::take(&mut is_first) => continue,
                    // Return an error that the caller retries. Its next attempt then finds the new token.
                    Reload::Replaced | Reload::Expected => {
                        let reason = message.clone();
                        return Err(Error::Unreachable { reason });
                    }
                    Reload::Failed => {}
                }
            }
            _ => {}
        }
        return opened;
    }
}

fn no_reply(timeout: Duration) -> Error {
    Error::Unreachable {
        reason: format!("no reply within {}", format_duration(timeout)),
    }
}

/// Opens a connection with one token, and turns a refusal into an error.
async fn connect_once<Req, Resp>(
    address: &str,
    credentials: Option<&Credentials>,
    mut hello: Hello,
    timeout: Duration,
) -> Result<Opened<Req, Resp>, Error>
where
    Response<Resp>: Wire,
    ClientMessage<Req>: Wire,
{
    if let Some(only) = credentials.and_then(|credentials| credentials.elsewhere(address)) {
        return Err(Error::Unreachable {
            reason: format!("the local token is valid at {only} only"),
        });
    }

    hello.token = credentials.and_then(|credentials| credentials.token().cloned());

    let targets = names::resolve(address);
    let opened = greet(address, targets, credentials, &hello, timeout).await;
    let opened = opened.map_err(|_| no_reply(timeout))?;
    let (connection, reply) = opened.map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => Error::Unauthenticated {
            message: error.to_string(),
        },
        _ => Error::Unreachable {
            reason: transport::describe_io_error(&error),
        },
    })?;

    match reply {
        // A member offers its own highest version if that is lower than the client's.
        HelloReply::Welcome(welcome) if welcome.protocol < PROTOCOL_VERSION => {
            let message = format!(
                "{address} runs raftnode 0.5 or earlier, and this client needs 0.6 or later; \
                 upgrade the cluster, or use the client of its release"
            );
            Err(Error::Incompatible { message })
        }
        HelloReply::Welcome(welcome) => {
            Ok((reframe(connection, MAX_REPLY_BYTES), welcome, hello.token))
        }
        HelloReply::Unauthenticated { message } => Err(Error::Unauthenticated { message }),
        HelloReply::Refused { message } => Err(Error::Incompatible { message }),
        HelloReply::Busy {
            message: reason,
            retry_after,
        } => Err(Error::Overloaded {
            reason,
            retry_after,
        }),
        HelloReply::Unreachable { reason } => Err(Error::Unreachable { reason }),
    }
}

/// A connection to the control service of a member.
#[derive(Clone)]
pub(super) struct Control {
    pub(super) client: ControlClient,
    /// The protocol version of the connection.
    pub(super) protocol: u32,
    /// Whether another member relays it.
    pub(super) relayed: bool,
    /// The token that opened it.
    pub(super) token: Option<Token>,
}

/// Connects to the control service of a member.
///
/// # Errors
/// See [`connect`]; if a relay does not help, why the member's own address cannot be reached.
pub(super) async fn control(
    route: &Route,
    credentials: Option<&Credentials>,
    timeout: Duration,
) -> Result<Control, Error> {
    let connected = |(connection, welcome, token): Opened<_, _>, relayed| Control {
        protocol: welcome.protocol,
        token,
        client: ControlClient::new(client_config(), connection).spawn(),
        relayed,
    };
    // This timeout is the deadline of a whole request, so a distant member gets no extra time.
    let open = |address, hello, timeout| async move {
        tokio::time::timeout(timeout, connect(address, credentials, hello, timeout))
            .await
            .unwrap_or_else(|_| Err(no_reply(timeout)))
    };

    let hello = Hello::new(Service::Control, true);
    let mut direct = Box::pin(open(&route.address, hello.clone(), timeout));
    let Some((relay, id)) = &route.relay else {
        return Ok(connected(direct.await?, false));
    };
    let hello = Hello {
        member: Some(*id),
        ..hello
    };
    if route.is_relay_only {
        return Ok(connected(open(relay, hello, timeout).await?, true));
    }

    // Give the member's own address a head start.
    let failure = match tokio::time::timeout(HEAD_START, &mut direct).await {
        Ok(Ok(opened)) => return Ok(connected(opened, false)),
        Ok(Err(error)) => Some(error),
        Err(_) => None,
    };

    // Then try the relay. If that fails, too, the direct attempt decides.
    let timeout = timeout.saturating_sub(HEAD_START);
    let needs_relay =
        credentials.is_some_and(|credentials| credentials.elsewhere(&route.address).is_some());
    match (open(relay, hello, timeout).await, failure) {
        (Ok(opened), _) => Ok(connected(opened, true)),
        // A local token is not valid at the member's own address, so only the error of the relay says anything.
        (Err(error), _) if needs_relay => Err(error),
        (Err(_), Some(failure)) => Err(failure),
        (Err(_), None) => Ok(connected(direct.await?, false)),
    }
}
