//! The operations of a member, for all transports: check, run, reply.
//!
//! All limits are checked before a command is proposed, so a request that exceeds one certainly had no
//! effect. [`route`] runs what needs the leader: here, or at the leader.

mod access;
mod activity;
mod api;
mod audit;
mod backup;
mod limits;
mod metrics;
mod pool;
mod quota;
mod read;
mod route;
mod schedules;
mod status;
mod support;
mod watch;
mod write;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use common::{
    Error,
    transport::{AwaitLeader, Welcome},
    types::{Leader, Role, Tag},
};
use parking_lot::Mutex;
use strum::VariantArray;
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use crate::{
    config::{Config, Store},
    disk::Disk,
    engine::{Engine, View},
    keys::Keys,
    raft::Consensus,
    state_machine::StoreError,
    watch::Hub,
};
use access::Accounts;
use activity::Counts;
use audit::Audit;
use backup::{Stream, backups};
use metrics::Errors;
use pool::Pool;
use quota::LatestUsage;
use read::views;
use route::Forwarder;
use support::SlowRequests;

pub(crate) use access::{Caller, Identity, Protocol};
pub(crate) use api::Session;
pub(crate) use audit::open as open_audit_log;
pub use limits::{Bounds, check_name};

/// The longest time that a greeting waits for a leader.
const MAX_PATIENCE: Duration = Duration::from_secs(1);

/// The fixed properties of a member.
#[derive(Clone, Debug)]
pub struct About {
    pub config: Config,
    /// The name in the data directory.
    pub name: String,
    /// The address of its client API.
    pub client_address: String,
    /// The address on which members talk to each other.
    pub peer_address: String,
    /// Its keys, if the cluster is closed.
    pub keys: Option<Arc<Keys>>,
    /// The store in the data directory.
    pub store: Store,
    /// The file system of its data directory.
    pub disk: Arc<Disk>,
    /// The limits of requests.
    pub bounds: Bounds,
}

/// The consensus and state of a member. They exist once it belongs to a cluster.
pub struct Part {
    /// The cluster.
    pub cluster_id: u128,
    /// The consensus.
    pub consensus: Consensus,
    /// The state.
    pub engine: Arc<dyn Engine>,
    /// Recent changes.
    pub hub: Hub,
}

/// The context of a request.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// The sender of the request.
    pub(crate) sender: Identity,
    /// When the request started.
    pub began: Instant,
    /// When the caller stops waiting.
    pub deadline: Instant,
    /// Whether the caller follows the leader, and needs no forwarding.
    pub follow_leader: bool,
    /// Identifies a write in a retry.
    pub tag: Option<Tag>,
}

impl Call {
    /// Creates the context of a request that starts now.
    pub(crate) fn new(sender: Identity, timeout: Duration) -> Self {
        let began = Instant::now();
        Self {
            sender,
            began,
            deadline: began + timeout,
            follow_leader: false,
            tag: None,
        }
    }

    /// Returns when to stop waiting, so that the caller gets an error with a reason before its deadline.
    fn last_word(&self) -> Instant {
        self.deadline
            .checked_sub(Duration::from_millis(50))
            .unwrap_or(self.deadline)
    }

    /// Whether there is time for another attempt.
    fn has_time(&self) -> bool {
        Instant::now() < self.last_word()
    }
}

/// The operations of one member.
pub struct Service {
    about: About,
    started: Instant,
    part: OnceLock<Arc<Part>>,
    forwarder: Forwarder,
    accounts: Accounts,
    audit: Audit,
    views: Pool<(View, u64)>,
    backups: Pool<Arc<Mutex<Stream>>>,
    usage: LatestUsage,
    counts: Counts,
    slow: SlowRequests,
    errors: Errors,
    connections: [TaskTracker; Protocol::VARIANTS.len()],
    watches: TaskTracker,
    /// Running requests. It is closed when the member starts to drain.
    requests: TaskTracker,
    ready: AtomicBool,
    /// The commit index at the first check after the start. See [`Service::check_ready`].
    committed_at_start: OnceLock<u64>,
    /// Whether the member waits to join an existing cluster.
    joining: AtomicBool,
    /// Cancelled when the member starts to drain. It ends watches.
    stopping: CancellationToken,
}

impl Service {
    /// Creates a member without a cluster.
    pub fn new(about: About) -> Self {
        Self {
            started: Instant::now(),
            part: OnceLock::new(),
            forwarder: Forwarder::new(about.keys.as_deref()),
            accounts: Accounts::default(),
            audit: Audit::new(about.name.clone(), about.config.audit_log.clone()),
            views: views(),
            backups: backups(),
            usage: LatestUsage::default(),
            counts: Counts::default(),
            slow: SlowRequests::default(),
            errors: Errors::default(),
            connections: Default::default(),
            watches: TaskTracker::new(),
            requests: TaskTracker::new(),
            stopping: CancellationToken::new(),
            ready: AtomicBool::new(false),
            committed_at_start: OnceLock::new(),
            joining: AtomicBool::new(false),
            about,
        }
    }

    /// Makes the member part of a cluster. Later calls change nothing.
    pub fn join(&self, part: Part) {
        let _ = self.part.set(Arc::new(part));
    }

    /// Notes that the member waits to join an existing cluster.
    pub fn joins(&self) {
        self.joining.store(true, Ordering::Release);
    }

    /// Notes that the member has read its data.
    pub fn set_ready(&self) {
        self.ready.store(true, Ordering::Release);
    }

    fn part(&self) -> Result<&Arc<Part>, Error> {
        self.part.get().ok_or_else(|| {
            let name = &self.about.name;
            let reason = if self.joining.load(Ordering::Acquire) {
                format!("{name} has no cluster yet: it is waiting to join one")
            } else {
                format!("{name} is waiting for the other members of --peers to form the cluster")
            };
            Error::NoLeader { reason }
        })
    }

    /// Starts a request, unless the member is stopping. It runs until the result is dropped.
    fn admit(&self) -> Result<TaskTrackerToken, Error> {
        let admitted = self.requests.token();
        match self.requests.is_closed() {
            true => Err(Error::ShuttingDown),
            false => Ok(admitted),
        }
    }

    /// Rejects new requests from now on, and waits for running ones, at most for `patience`.
    pub async fn drain(&self, patience: Duration) {
        self.requests.close();
        self.stopping.cancel();
        let _ = tokio::time::timeout(patience, self.requests.wait()).await;
    }

    /// Counts an open client connection until the result is dropped.
    pub(crate) fn enter_connection(&self, protocol: Protocol) -> TaskTrackerToken {
        self.connections[protocol as usize].token()
    }

    /// Returns the greeting for a client.
    pub fn welcome(&self) -> Welcome {
        let part = self.part.get();
        Welcome {
            protocol: common::transport::PROTOCOL_VERSION,
            cluster_id: part.map_or_else(String::new, |part| format!("{:032x}", part.cluster_id)),
            node_id: part.map_or(0, |part| part.consensus.node_id()),
            leader: part
                .filter(|_| !self.requests.is_closed())
                .and_then(|part| part.consensus.leader()),
            members: part.map_or_else(Vec::new, |part| part.consensus.members()),
            max_request_bytes: self.about.bounds.max_frame_bytes() as u64,
        }
    }

    /// Waits for a leader that the client can connect to, at most for [`MAX_PATIENCE`].
    pub(crate) async fn leader_known(&self, awaited: &AwaitLeader) {
        let until = Instant::now() + awaited.patience.min(MAX_PATIENCE);
        while let Some(part) = self.part.get() {
            let leader = part.consensus.leader();
            let left = until.saturating_duration_since(Instant::now());
            let gone = |leader: &Leader| awaited.other_than.as_ref() == Some(&leader.address);
            if left.is_zero() || leader.as_ref().is_some_and(|leader| !gone(leader)) {
                return;
            }
            let before = leader.map(|leader| leader.id);
            part.consensus.leader_changed(before, left).await;
        }
    }

    /// Returns the address of this member for clients.
    pub fn client_address(&self) -> &str {
        &self.about.client_address
    }

    /// Returns the keys of this member, if the cluster is closed.
    pub(crate) fn keys(&self) -> Option<&Keys> {
        self.about.keys.as_deref()
    }

    /// Returns the limits of this member.
    pub fn bounds(&self) -> &Bounds {
        &self.about.bounds
    }

    fn role(&self) -> Role {
        if self.requests.is_closed() {
            return Role::Stopping;
        }
        match self.part.get().map(|part| part.consensus.view().role) {
            None if self.joining.load(Ordering::Acquire) => Role::Joining,
            None => Role::Forming,
            Some(role) => role,
        }
    }
}

fn internal(error: impl std::fmt::Display) -> Error {
    Error::Internal {
        message: error.to_string(),
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Rejected(rejection) => rejection.into(),
            StoreError::Engine(error) => internal(error),
        }
    }
}
