//! Consensus: one ordered log of commands on a majority of the members (Ongaro and Ousterhout, "In
//! Search of an Understandable Consensus Algorithm", 2014), by openraft. Only this folder names
//! openraft.
//!
//! # Writes
//!
//! [`Consensus::propose`] queues a command. [`batching`] gives all waiting commands to openraft as
//! one batch. [`log`] appends it to the write-ahead log while [`peer::network`] sends it to the other
//! members. After a majority has synced it, [`machine`] applies it, and the caller gets the reply.
//!
//! # Reads
//!
//! [`Consensus::read_barrier`] returns when a majority has confirmed that this member leads, and
//! when the state contains everything acknowledged before the call. Then the caller reads the
//! engine. [`reads`] has that queue. A stale read skips it. A follower gets its read index as a [`witness`].
//!
//! # Time
//!
//! [`timing`] measures round trips and syncs, and gives the timeouts between members.
//!
//! # Invariants
//!
//! ```text
//! purged <= snapshot <= applied <= committed <= last log      (indexes on one member)
//! ```
//!
//! - The state that survives a restart is never behind `purged` ([`machine`]).
//! - A node id belongs to one data directory ([`membership::formation`]) and one process ([`peer::discovery`]), and
//!   is never reused.
//! - A member votes only after it has caught up ([`membership`]).
//! - The log has only entries that every member can apply ([`upgrade`]).
//! - A member whose data differs from that of a majority stops ([`comparison`]).
//!
//! # Caveats
//!
//! - Reads use the read index and not leases. A lease needs clocks with bounded drift, and a
//!   [failover](election::failover) drops it early.

mod core;
#[cfg(test)]
mod fuzz;
mod housekeeping;
mod integrity;
mod member;
mod membership;
pub mod peer;
#[cfg(test)]
mod released;
#[cfg(test)]
mod simulation;
mod space;
mod storage;
mod timing;
pub mod types;

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use common::{
    Error,
    protocol::Feature,
    token::{KeyHash, Token, TokenKind},
};
use openraft::{
    Config, Raft, SnapshotPolicy, async_runtime::WatchReceiver, metrics::RaftServerMetrics,
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::{
    engine::Engine,
    process::{failure::Failure, tasks::essential},
    state_machine::{self, Interpreter, Reply, Upkeep},
    tls::Keys,
};
use core::{batching::Batcher, failover::VoteRequests, reads::ReadIndex, term_proof::Witnesses};
use integrity::comparison::Comparisons;
use member::server::Phase;
use membership::{Changes, upgrade::Levels};
use peer::{
    discovery::StopSender,
    leadership::Leadership,
    network::{Context, Factory},
    standby::Standby,
    table::{LogSamples, Peers},
    terms::TermClient,
};
use storage::{
    clock::Clock,
    log::LogStore,
    machine::{Machine, Progress, files::SnapshotFiles},
};
use timing::{Timing, stretch};
use types::{MemberId, MemberInfo, TypeConfig, server_metrics::ServerMetrics};

pub use core::batching::LateAnswer;
pub use housekeeping::compaction::Compaction;
pub use integrity::{comparison::announce_difference, repair, salvage};
pub use member::{formation, server::PeerServer};
pub use membership::upgrade::{RequiredLevel, UpgradeStep};
pub use peer::{
    date::Date,
    discovery::StopReason,
    protocol::{
        JoinGrant, JoinRequest, NodeInfo, NodeState, PEER_PROTOCOL, is_from_node, redirect,
    },
};
pub use space::{
    free::FreeSpace,
    memory::{MemorySpace, Reservation},
};
pub use storage::{
    clock,
    log::{self, Content, EntryInfo},
    machine,
};
pub use timing::Timeouts;
pub use types::codec::is_closed;

type RaftHandle = Raft<TypeConfig, Machine>;

/// Why a command was not applied, or may not have been. Only [`Unknown`](Self::Unknown) leaves it
/// open.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this member does not lead")]
    NotLeader,
    #[error("too many writes are waiting")]
    Overloaded,
    /// No majority confirmed the writes before this one in time.
    #[error("no majority has acknowledged the earlier writes")]
    NoQuorum,
    #[error("the leader rejected the write")]
    Rejected(Error),
    #[error("this member is stopping")]
    Stopped,
    /// The command may have been written.
    #[error("{reason}")]
    Unknown { reason: String },
}

/// Why a read would not be linearizable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("this member does not lead")]
    NotLeader,
    #[error("no majority answered")]
    NoQuorum,
    #[error("this member is stopping")]
    Stopped,
}

#[derive(Clone, Debug)]
pub struct Settings {
    pub member: MemberId,
    /// See [`NodeInfo::boot`].
    pub boot: u64,
    pub client_address: String,
    pub peer_address: String,
    /// Addresses where other members may be, besides those in the membership.
    pub hints: Vec<String>,
    /// The keys of this member, if the cluster is closed.
    pub keys: Option<Arc<Keys>>,
    /// The keys of other members, as last known.
    pub member_keys: Vec<(u64, KeyHash)>,
    pub heartbeat: Duration,
    /// The lower bound of the election timeout. See [`timing`].
    pub election_timeout: Duration,
    /// How many append requests may be unanswered on one connection.
    pub append_in_flight: usize,
    pub compaction: Compaction,
}

impl Settings {
    fn to_config(&self) -> Result<Config, Failure> {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let election = millis(self.election_timeout);
        let config = Config {
            cluster_name: format!("{:032x}", self.member.cluster),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: election,
            election_timeout_max: election.saturating_mul(2),
            enable_pre_vote: Some(true),
            quorum_loss_probe_interval: Some(election.saturating_mul(4)),
            max_payload_entries: 4096,
            // A restarted leader would raise the term without a pre-vote, and could split the votes of a failover.
            enable_leader_restore: Some(false),
            // `compaction` triggers snapshots and purges by bytes.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            purge_batch_size: 1,
            install_snapshot_timeout: 600_000,
            ..Config::default()
        };
        config
            .validate()
            .map_err(|error| Failure::new(1, format!("the Raft settings are invalid: {error}")))
    }
}

/// A running member.
#[derive(Clone)]
pub struct Consensus {
    id: MemberId,
    settings: Arc<Settings>,
    raft: RaftHandle,
    server_metrics: ServerMetrics,
    log: LogStore,
    files: SnapshotFiles,
    space: Arc<FreeSpace>,
    progress: Arc<Progress>,
    clock: Clock,
    date: Date,
    batcher: Batcher,
    read_index: ReadIndex,
    peers: Peers,
    timing: Arc<Timing>,
    leadership: Arc<Leadership>,
    freshness: Arc<core::freshness::Freshness>,
    samples: Arc<LogSamples>,
    changes: Arc<Changes>,
    levels: Arc<Levels>,
    scrub: Arc<Mutex<integrity::erase::Progress>>,
    comparisons: Arc<Comparisons>,
    refusal: Arc<Mutex<Option<integrity::receive::Refusal>>>,
    vote_requests: Arc<VoteRequests>,
    /// The keys of members that this one does not have in its membership yet. Other members named them.
    new_keys: Arc<Mutex<BTreeMap<u64, KeyHash>>>,
    /// A node of another cluster at an address in the settings.
    stranger: Arc<Mutex<Option<peer::discovery::Stranger>>>,
    engine: Arc<dyn Engine>,
    stop: StopSender,
    file_check: Arc<repair::FileCheck>,
}

impl Consensus {
    /// Starts consensus with an open log and state machine, and answers other members through
    /// `server`, unless it [must stop](Self::must_stop) at once.
    pub async fn start(
        settings: Settings,
        log: LogStore,
        mut machine: Machine,
        files: SnapshotFiles,
        space: Arc<FreeSpace>,
        server: &PeerServer,
    ) -> Result<Self, Failure> {
        let id = settings.member;
        let (progress, clock) = (machine.progress(), machine.clock());
        let peers = Peers::default();
        let timing = Arc::new(Timing::new(id.node, settings.election_timeout));
        log.report_to(Arc::clone(&timing));
        let leadership = Arc::new(Leadership::new(id.node, settings.election_timeout));
        let stop = watch::Sender::new(None);
        let context = Arc::new(Context {
            id,
            keys: settings.keys.clone(),
            in_flight: settings.append_in_flight.max(1),
            timing: Arc::clone(&timing),
            peers: peers.clone(),
            standby: Standby::default(),
            leadership: Arc::clone(&leadership),
            progress: Arc::clone(&progress),
            engine: machine.engine(),
            stop: stop.clone(),
            snapshot_slot: Semaphore::new(1),
        });
        let factory = Factory::new(Arc::clone(&context));
        let config = Arc::new(settings.to_config()?);
        let engine = machine.engine();
        let replayed = machine::replay::replay(log.clone(), &mut machine).await;
        replayed
            .map_err(|error| start_failure(error).for_lack_of_space(progress.ran_out_of_space()))?;
        machine.limit_read_ahead(log.clone(), machine::backlog::READ_AHEAD_BYTES);
        let raft = Raft::new(id.node, config, factory, log.clone(), machine);
        let raft = stretch::scope(Arc::clone(&timing), raft).await;
        let raft = raft.map_err(start_failure)?;
        // With a disk that hangs, the member must still start, and say so.
        let _ = tokio::time::timeout(timing.timeouts().silence(), published(&raft, &log)).await;
        let new_keys = settings.member_keys.iter().copied().collect();
        let date = Date::default();
        let own_log = log.clone();
        let network = Arc::clone(&context);
        let witnesses = move || {
            let (state, context) = (Arc::clone(&context.engine), Arc::clone(&context));
            Witnesses::new(
                id.node,
                own_log.clone(),
                Arc::clone(&context.progress),
                move || {
                    state_machine::level(&*state).is_ok_and(|it| Feature::Witnesses.at_level(it))
                },
                move |id, info| TermClient::new(&context, id, info),
            )
        };
        let consensus = Self {
            id,
            file_check: Arc::default(),
            batcher: Batcher::start(
                raft.clone(),
                clock.clone(),
                date.clone(),
                Arc::clone(&space),
                Arc::clone(&engine),
                Arc::clone(&leadership),
            ),
            read_index: ReadIndex::start(raft.clone(), Arc::clone(&leadership), witnesses),
            settings: Arc::new(settings),
            server_metrics: ServerMetrics::start(raft.server_metrics()),
            comparisons: Arc::new(Comparisons::new(
                log.last_index(),
                files.differing(id.cluster),
            )),
            raft,
            log,
            files,
            space,
            progress,
            clock,
            date,
            peers,
            timing,
            leadership,
            freshness: Arc::default(),
            samples: Arc::default(),
            changes: Arc::default(),
            levels: Arc::new(Levels::new(Arc::clone(&server.required))),
            scrub: Arc::default(),
            refusal: Arc::default(),
            vote_requests: Arc::default(),
            new_keys: Arc::new(Mutex::new(new_keys)),
            stranger: Arc::default(),
            engine,
            stop,
        };
        consensus.spawn_tasks(network);
        if consensus.check_before_start().await {
            server.set_phase(Phase::Member(Arc::new(consensus.clone())));
        }
        Ok(consensus)
    }

    /// Spawns the tasks that run until consensus stops.
    fn spawn_tasks(&self, network: Arc<Context>) {
        let (raft, peers) = (self.raft.clone(), self.peers.clone());
        let timing = Arc::clone(&self.timing);
        essential(
            "leadership",
            Arc::clone(&self.leadership).follow(raft, self.server_metrics.clone(), peers, timing),
        );
        essential(
            "replication lag",
            Arc::clone(&self.samples).run(self.raft.clone()),
        );
        essential("log compaction", self.clone().compact_regularly());
        essential("failover", self.clone().watch_leader_process());
        essential(
            "standby connections",
            self.clone().keep_standby_connections(network),
        );
        essential("links", self.clone().check_links());
        essential("disk space and memory", self.clone().watch_free_space());
        essential("membership", self.clone().watch_membership());
        essential("other clusters", self.clone().watch_strangers());
        essential("membership changes", self.clone().reconcile_membership());
        essential("the feature level", self.clone().watch_level());
    }

    /// Writes the first log entry of a new cluster, whose members have the ids 1, 2, ... All
    /// founders write the same.
    pub async fn initialize(&self, founders: Vec<MemberInfo>) -> Result<(), Failure> {
        let founders: BTreeMap<u64, MemberInfo> = (1..).zip(founders).collect();
        self.raft.initialize(founders).await.map_err(start_failure)
    }

    /// Returns the current vote, leader and memberships.
    fn server_state(&self) -> RaftServerMetrics<TypeConfig> {
        self.server_metrics.borrow_watched().clone()
    }

    /// Returns whether consensus runs and has not stopped because of a fault.
    fn is_running(&self) -> bool {
        self.raft.metrics().borrow_watched().running_state.is_ok()
    }

    /// Returns the keys of this member, if the cluster is closed.
    fn keys(&self) -> Option<&Keys> {
        self.settings.keys.as_deref()
    }

    /// Returns the key of a member, if it has one and was not removed.
    fn key_of(&self, id: u64) -> Option<KeyHash> {
        match self.server_state().membership_config.get_node(&id) {
            Some(info) => info.key,
            None if self.applied_members().removed(id) => None,
            None => self.new_keys.lock().get(&id).copied(),
        }
    }

    /// Returns the keys of the members of a closed cluster.
    pub fn member_keys(&self) -> Vec<(u64, KeyHash)> {
        let members = self.effective_members().into_iter();
        members
            .filter_map(|(id, info)| Some((id, info.key?)))
            .collect()
    }

    /// Returns whether a current member has this key.
    pub fn is_member_key(&self, key: KeyHash) -> bool {
        let new: Vec<u64> = self.new_keys.lock().keys().copied().collect();
        let members = self.server_state().membership_config;
        let mut ids = members.nodes().map(|(id, _)| *id).chain(new);
        ids.any(|id| self.key_of(id) == Some(key))
    }

    /// Waits until no current member has this key.
    pub async fn key_revoked(&self, key: KeyHash) {
        let mut metrics = self.server_metrics.clone();
        while self.is_member_key(key) {
            let membership = metrics.borrow_watched().membership_config.clone();
            let is_listed = membership.nodes().any(|(_, info)| info.key == Some(key));
            // Other keys are valid until the removal is applied, which the metrics do not report.
            if !is_listed || metrics.changed().await.is_err() {
                tokio::time::sleep(self.settings.heartbeat).await;
            }
        }
    }

    /// Returns whether this member knows a token of this kind, and the token has not expired.
    pub fn has_token(&self, token: &Token, kind: TokenKind) -> bool {
        // A restored state contains the tokens of the old cluster, which name the old CA.
        if self.keys().map(Keys::ca) != Some(token.ca()) {
            return false;
        }
        let (hash, joins) = (token.hash(), kind == TokenKind::Join);
        // If the state cannot be read, the member stops when it applies the next entry.
        state_machine::has_token(&*self.engine, &hash, joins, self.clock.now()).unwrap_or(false)
    }

    /// Returns the access revision of the state, or a later one that is being applied.
    pub fn access_revision(&self) -> u64 {
        self.progress.access.load(Ordering::Acquire)
    }

    pub fn node_id(&self) -> u64 {
        self.id.node
    }

    /// Replicates a step of the leader's upkeep, and waits up to 10 s for its result.
    pub async fn propose_step(&self, step: Upkeep) -> Result<Reply, ProposeError> {
        let until = Instant::now() + Duration::from_secs(10);
        self.propose(step.encode(), until).await
    }

    /// Replicates a command and returns the result of applying it.
    pub async fn propose(&self, command: Vec<u8>, until: Instant) -> Result<Reply, ProposeError> {
        self.propose_with(command, None, until, drop).await
    }

    /// The same, with an interpreter if the command has scripts. If the wait ends while the command is on its way to the
    /// log, `late` gets its answer.
    pub async fn propose_with(
        &self,
        command: Vec<u8>,
        interpreter: Option<Box<dyn Interpreter>>,
        until: Instant,
        late: impl FnOnce(LateAnswer),
    ) -> Result<Reply, ProposeError> {
        if !self.is_at_level(state_machine::level_of(&command)) {
            // Boxed to keep the request's future small.
            return Box::pin(self.propose_during_upgrade(command, interpreter, until)).await;
        }
        self.batcher
            .propose_with(command, interpreter, until, late)
            .await
    }

    /// Waits until a read of the engine is linearizable.
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        self.read_index.wait().await
    }

    /// Returns the timeouts that suit the current conditions.
    pub fn timeouts(&self) -> Timeouts {
        self.timing.timeouts()
    }

    /// Returns [`Timeouts::allowance`] without a lock.
    pub fn allowance(&self) -> Duration {
        self.timing.allowance()
    }

    /// Returns how many batches of requests should be in progress at a time.
    pub fn overlap(&self) -> usize {
        self.leadership.overlap()
    }

    /// Notes that another member has answered a request, to learn its distance.
    pub fn note_answer(&self, id: u64, sent: Instant) {
        self.peers.answered(id, sent);
    }

    /// Returns whether this member was elected and knows of no later leader.
    pub fn leads(&self) -> bool {
        self.server_metrics.borrow_watched().current_leader == Some(self.id.node)
    }

    /// Returns whether this member leads, but no majority has replied for longer than an election
    /// takes. A write would only time out.
    pub fn has_lost_quorum(&self) -> bool {
        self.leadership.has_lost_quorum()
    }

    pub fn log(&self) -> &LogStore {
        &self.log
    }

    pub fn free_space(&self) -> &Arc<FreeSpace> {
        &self.space
    }

    /// Waits until consensus has stopped because of a fault, and returns the reason.
    pub async fn stopped(&self) -> Failure {
        let mut metrics = self.server_metrics.clone();
        while metrics.changed().await.is_ok() {}
        let reason = match &self.raft.metrics().borrow_watched().running_state {
            Err(fatal) => fatal.to_string(),
            Ok(()) => "the consensus task ended".to_owned(),
        };
        Failure::new(1, format!("consensus stopped: {reason}"))
            .for_lack_of_space(self.progress.ran_out_of_space())
    }

    /// Waits until other members have a reason for this one to stop.
    pub async fn must_stop(&self) -> StopReason {
        let mut reason = self.stop.subscribe();
        let reason = reason.wait_for(Option::is_some).await.ok();
        match reason.and_then(|reason| reason.clone()) {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    /// Stops consensus and closes the log.
    pub async fn shutdown(&self) -> io::Result<()> {
        // An earlier fault was reported by `stopped`.
        let _ = self.raft.shutdown().await;
        let log = self.log.clone();
        run_blocking(move || log.close()).await?
    }
}

/// Waits until the metrics of openraft show the stored state. Until its task has run, they name term 0 and no members.
async fn published(raft: &RaftHandle, log: &LogStore) {
    let term = log.vote().map_or(0, |vote| vote.leader_id.term);
    let mut metrics = raft.metrics();
    while metrics.borrow_and_update().current_term < term {
        // A fault is reported by `Consensus::stopped`.
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

fn start_failure(error: impl std::fmt::Display) -> Failure {
    let message = format!("cannot start from the log and state on disk: {error}");
    Failure::new(1, message)
}

/// Runs work on a thread that may block, so that other members get their replies in time.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    // Simulated time does not wait for another thread.
    #[cfg(test)]
    if simulation::runtime::is_simulated() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)
}
