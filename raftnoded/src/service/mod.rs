//! The operations of a member, for all transports: check, run, reply.
//!
//! [`rules`] has the rules of each request. All limits are checked before a command is proposed, so a request
//! that exceeds one certainly had no effect. [`route`] runs what needs the leader: here, or at the leader.
//! [`admission`] decides whether the cluster has room for a write. [`health`] ends the waits of clients while this
//! member is sick.

// A wildcard would decide for a variant that is added later.
#![cfg_attr(
    not(test),
    deny(
        clippy::wildcard_enum_match_arm,
        clippy::match_wildcard_for_single_variants
    )
)]

mod access;
mod backup;
pub mod budget;
mod census;
mod context;
pub(crate) mod etcd;
mod fitness;
mod jobs;
mod limits;
mod reports;
mod requests;
mod requeue;
mod routing;
mod rpc;
mod rules;
mod statistics;

pub use context::lifecycle::Stage;

use std::{
    sync::{Arc, OnceLock, Weak},
    time::{Duration, Instant},
};

use common::{
    Error,
    protocol::Feature,
    transport::{AwaitLeader, Welcome},
    types::{Leader, Problem, Tag},
};
use parking_lot::Mutex;
use raftnoded_base::{
    engine::Engine,
    process::{
        connections::Places,
        disk::Disk,
        memory::{self, Pools},
        tasks::restarting,
    },
    tls::{GivenCertificate, Keys},
};
use raftnoded_raft::{Consensus, RaftMember, RequiredLevel};
use raftnoded_state::hub::Hub;
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};

use crate::{
    config::{Config, Store},
    redis::script::Scripts,
};
use access::{Accounts, audit::AuditLog};
use backup::{Stream, backups, losses::Losses, reach::Unreachable, shipping::Shipping};
use budget::{Account, Budget, pool::Pool};
use census::Census;
use context::lifecycle::Lifecycle;
use jobs::quota::LatestUsage;
use reports::{activity::Counts, clients::Clients, metrics::Errors};
use requests::cache_reads::CacheReads;
use requests::erasure::ErasureSurvey;
use requests::large_change::LargeChanges;
use requests::query::views;
use requests::read::ReadView;
use routing::follower::FollowerReads;
use routing::route::Forwarder;
use statistics::slow::SlowRequests;

pub(crate) use access::{Caller, Identity, Protocol, audit::open as open_audit_log};
pub(crate) use census::Other;
pub(crate) use fitness::{Dismissal, Fitness, Stay, Unfit};
pub use limits::{Bounds, check_name};
pub(crate) use reports::clients::Visit;
pub(crate) use requests::large_change::is_locked_by;
pub(crate) use requeue::{TakenJobs, is_from_worker};
pub(crate) use rpc::control::RpcConnection;
pub(crate) use rules::{adds_data, returned_values};

/// The longest time that a greeting waits for a leader.
const MAX_LEADER_WAIT: Duration = Duration::from_secs(1);

/// How often the pools follow the size of the data.
const RESIZE_EVERY: Duration = Duration::from_millis(100);

/// The fixed properties of a member.
#[derive(Clone, Debug)]
pub struct LocalNode {
    pub config: Config,
    /// A notice for each security setting that has no effect.
    pub ignored_settings: Vec<Problem>,
    /// The name in the data directory.
    pub name: String,
    /// The address of its client API.
    pub client_address: String,
    /// The address of its port for Redis clients only.
    pub redis_address: Option<String>,
    /// The address on which members talk to each other.
    pub peer_address: String,
    /// Its keys, if the cluster is closed.
    pub keys: Option<Arc<Keys>>,
    /// The certificate of `--tls-cert`.
    pub certificate: Option<Arc<GivenCertificate>>,
    /// The store in the data directory.
    pub store: Store,
    /// The file system of its data directory.
    pub disk: Arc<Disk>,
    /// The feature level that its data directory requires.
    pub required: Arc<dyn RequiredLevel>,
    /// The limits of requests.
    pub bounds: Bounds,
}

/// The consensus and state of a member. They exist once it belongs to a cluster.
pub struct Replica {
    /// The cluster.
    pub cluster_id: u128,
    /// The parts of Raft.
    pub raft: Arc<RaftMember>,
    /// The consensus of `raft`, which nearly every request needs.
    pub consensus: Arc<Consensus>,
    /// The state.
    pub engine: Arc<dyn Engine>,
    /// Recent changes.
    pub hub: Hub,
    /// The ids of the tokens that no longer work since a restore.
    pub dead_tokens: Vec<String>,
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
    /// Whether a follower may answer a linearizable read. A client that can move to the leader waits less there.
    pub may_read_here: bool,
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
            may_read_here: true,
            tag: None,
        }
    }

    /// Returns when to stop waiting, so that the caller gets an error with a reason before its deadline.
    fn reply_deadline(&self) -> Instant {
        self.deadline
            .checked_sub(Duration::from_millis(50))
            .unwrap_or(self.deadline)
    }

    /// Returns the call for another attempt. It may wait as long as the first one, but only up to `limit`.
    fn renewed(&self, limit: Instant) -> Self {
        let deadline = limit.min(self.deadline + self.began.elapsed());
        Self { deadline, ..*self }
    }

    fn timed_out(&self) -> Error {
        let timeout = self.began.elapsed();
        Error::DeadlineExceeded { timeout }
    }

    /// Whether there is time for another attempt.
    fn has_time(&self) -> bool {
        Instant::now() < self.reply_deadline()
    }
}

/// The operations of one member.
pub struct Service {
    node: LocalNode,
    lifecycle: Arc<Lifecycle>,
    forwarder: Forwarder,
    follower_reads: OnceLock<FollowerReads>,
    accounts: Arc<Accounts>,
    etcd: etcd::Shared,
    scripts: Arc<Scripts>,
    /// For scripts, which run on another thread.
    own: Weak<Self>,
    census: Arc<Census>,
    fitness: Arc<Fitness>,
    erasure: ErasureSurvey,
    audit: Arc<AuditLog>,
    budget: Arc<Budget>,
    /// The account of the clients inside this member.
    embedded: Account,
    views: Pool<ReadView>,
    backups: Pool<Arc<Mutex<Stream>>>,
    backup_losses: Losses,
    unreachable_storage: Unreachable,
    shipping: Shipping,
    usage: Arc<LatestUsage>,
    counts: Counts,
    cache_reads: CacheReads,
    slow: SlowRequests,
    errors: Errors,
    clients: Clients,
    /// The ports for clients.
    ports: Mutex<Vec<Places>>,
    watches: TaskTracker,
    large_changes: Arc<LargeChanges>,
}

impl Service {
    /// Creates a member without a cluster.
    pub fn new(node: LocalNode) -> Arc<Self> {
        let pools = Pools::new(memory::available(), node.config.max_memory.0);
        let budget = Arc::new(Budget::new(pools));
        let lifecycle = Arc::new(Lifecycle::new(node.name.clone()));
        let accounts = Arc::new(Accounts::new(&lifecycle));
        let census = Arc::new(Census::new(&lifecycle, node.keys.as_deref()));
        Arc::new_cyclic(|own| Self {
            forwarder: Forwarder::new(node.keys.as_deref()),
            follower_reads: OnceLock::new(),
            etcd: etcd::Shared::default(),
            scripts: Scripts::new(&node.config.redis_databases.0),
            own: own.clone(),
            fitness: Arc::new(Fitness::new(&lifecycle)),
            erasure: ErasureSurvey::new(&census),
            audit: Arc::new(AuditLog::new(&node, &lifecycle, &accounts)),
            embedded: Account::embedded(&budget),
            budget,
            views: views(),
            backups: backups(),
            backup_losses: Losses::default(),
            unreachable_storage: Unreachable::default(),
            shipping: Shipping::default(),
            usage: Arc::new(LatestUsage::new(&lifecycle)),
            counts: Counts::default(),
            cache_reads: CacheReads::default(),
            slow: SlowRequests::default(),
            errors: Errors::default(),
            clients: Clients::default(),
            ports: Mutex::default(),
            watches: TaskTracker::new(),
            large_changes: Arc::new(LargeChanges::new(&lifecycle)),
            lifecycle,
            accounts,
            census,
            node,
        })
    }

    /// Makes the member part of a cluster. Later calls change nothing.
    pub fn join(&self, replica: Replica) {
        let start = || FollowerReads::start(Arc::clone(&replica.raft), self.keys());
        self.follower_reads.get_or_init(start);
        self.lifecycle.join(replica);
    }

    /// Spawns the tasks of a member that has joined. They restart after a panic, and end with their handles.
    pub fn spawn_tasks(self: &Arc<Self>) -> Vec<AbortOnDropHandle<()>> {
        vec![
            restarting("memory pools", self, Self::resize_pools),
            restarting("large changes", &self.large_changes, LargeChanges::run),
            restarting("reads of caches", self, Self::report_cache_reads),
            restarting("resuming watches", self, Self::sift_histories),
            restarting("judging fitness", &self.fitness, Fitness::judge_regularly),
            restarting("checking backups", self, Self::monitor_backups),
            restarting("uploading the log", self, Self::ship_logs),
            restarting("quotas", &self.usage, LatestUsage::measure_regularly),
        ]
    }

    /// Lends the pools memory that the data does not use, and takes it back when the data grows.
    async fn resize_pools(self: Arc<Self>) {
        while let Some(replica) = self.lifecycle.joined() {
            let pools = replica.consensus.free_space().memory().current_pools();
            let messages = pools.for_messages(self.node.bounds.max_value_bytes);
            replica.hub.channels().resize(messages);
            self.budget.resize(pools).await;
            tokio::time::sleep(RESIZE_EVERY).await;
        }
    }

    /// Fails if the state is damaged. A token or a feature level that seems to be missing may only be unreadable.
    fn check_damage(&self) -> Result<(), Error> {
        match self.replica()?.engine.damage() {
            Some(_) => Err(Error::ShuttingDown),
            None => Ok(()),
        }
    }

    /// Returns how many batches of requests should be in progress at a time.
    pub(crate) fn overlap(&self) -> usize {
        self.lifecycle
            .joined()
            .map_or(1, |it| it.consensus.overlap())
    }

    /// Rejects new requests from now on, and waits for running ones, at most for `timeout`.
    pub async fn drain(&self, timeout: Duration) {
        self.lifecycle.close();
        self.fitness.judge();
        self.lifecycle.end_requests(timeout).await;
    }

    /// Returns a token that is cancelled when the member starts to drain. A shared one would be a contended lock.
    pub(crate) fn stopping(&self) -> CancellationToken {
        self.lifecycle.stopping().child_token()
    }

    /// Returns the greeting for a client.
    pub fn welcome(&self) -> Welcome {
        let replica = self.lifecycle.joined();
        Welcome {
            protocol: common::transport::LATEST_PROTOCOL,
            cluster_id: replica.map_or_else(String::new, |replica| {
                format!("{:032x}", replica.cluster_id)
            }),
            node_id: replica.map_or(0, |replica| replica.consensus.node_id()),
            leader: replica
                .filter(|_| !self.lifecycle.is_closed())
                .and_then(|replica| replica.consensus.leader()),
            members: replica.map_or_else(Vec::new, |replica| replica.raft.members()),
            max_request_bytes: self.node.bounds.max_run_bytes() as u64,
        }
    }

    /// Waits for a leader that the client can connect to, at most for [`MAX_LEADER_WAIT`].
    async fn leader_known(&self, awaited: &AwaitLeader) {
        let until = Instant::now() + awaited.timeout.min(MAX_LEADER_WAIT);
        while let Some(replica) = self.lifecycle.joined() {
            let leader = replica.consensus.leader();
            let left = until.saturating_duration_since(Instant::now());
            let gone = |leader: &Leader| awaited.other_than.as_ref() == Some(&leader.address);
            if left.is_zero() || leader.as_ref().is_some_and(|leader| !gone(leader)) {
                return;
            }
            let before = leader.map(|leader| leader.id);
            replica.consensus.leader_changed(before, left).await;
        }
    }

    /// Returns the fixed properties of this member.
    pub(crate) fn node(&self) -> &LocalNode {
        &self.node
    }

    /// Returns the address of this member for clients.
    pub fn client_address(&self) -> &str {
        &self.node.client_address
    }

    /// Returns the certificate of `--tls-cert`.
    pub(crate) fn certificate(&self) -> Option<&Arc<GivenCertificate>> {
        self.node.certificate.as_ref()
    }

    /// Returns the keys of this member, if the cluster is closed.
    pub(crate) fn keys(&self) -> Option<&Keys> {
        self.node.keys.as_deref()
    }

    /// Returns whether the cluster has a feature, as far as this member knows.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.lifecycle
            .joined()
            .is_some_and(|it| it.consensus.has(feature))
    }

    /// Returns whether this member knows a leader that has a majority.
    pub(crate) fn is_in_contact(&self) -> bool {
        let consensus = self.lifecycle.joined().map(|it| &it.consensus);
        consensus.is_some_and(|it| it.leader().is_some() && !it.has_lost_quorum())
    }

    /// Returns whether writes wait for a leader or a majority, rather than for work.
    pub(crate) fn is_stalled(&self) -> bool {
        self.lifecycle
            .joined()
            .is_none_or(|it| it.raft.contact().misses_heartbeats())
    }

    /// See [`Timeouts::allowance`](raftnoded_raft::Timeouts::allowance).
    pub(crate) fn allowance(&self) -> Duration {
        self.lifecycle
            .joined()
            .map_or(Duration::ZERO, |replica| replica.consensus.allowance())
    }

    /// Returns the limits of this member.
    pub fn bounds(&self) -> &Bounds {
        &self.node.bounds
    }

    /// Returns the resources that all requests share.
    pub(crate) fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    fn replica(&self) -> Result<&Arc<Replica>, Error> {
        self.lifecycle.replica()
    }

    pub(crate) fn lifecycle(&self) -> &Lifecycle {
        &self.lifecycle
    }

    pub(crate) fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    pub(crate) fn fitness(&self) -> &Arc<Fitness> {
        &self.fitness
    }

    pub(crate) fn census(&self) -> &Arc<Census> {
        &self.census
    }

    pub(crate) fn large_changes(&self) -> &LargeChanges {
        &self.large_changes
    }
}

fn internal(error: impl std::fmt::Display) -> Error {
    Error::Internal {
        message: error.to_string(),
    }
}
