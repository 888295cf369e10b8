//! The handle of openraft, with the log, the state and the peers that it drives.
//!
//! [`Consensus`] answers the questions that every other part has: who leads, who the members are, and what is applied.
//! It also lends them the layers below. It knows none of those parts, and has none of their state.
//!
//! # Three memberships
//!
//! | membership | is the last one that | see |
//! | --- | --- | --- |
//! | latest, or *effective* | the log has; another leader may still replace it | [`Consensus::effective_members`] |
//! | committed | a majority has | the voters in [`Consensus::members`], which also lists the latest members |
//! | applied | the state has | [`Consensus::applied_members`] |
//!
//! # Two times
//!
//! The [`Clock`] measures leases, and stops during an outage. The [`Date`] is the wall-clock time of a majority. The state
//! learns both only from log entries. So an idle leader writes a *tick*, an entry that brings the time, when that matters.

use std::{
    collections::BTreeMap,
    io,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    time::{Duration, Instant},
};

use common::{
    Error,
    protocol::{Lineage, Witness, term_number},
    types::{Election, FeatureLevel, Latencies, Leader, Member, Role, SnapshotTransfer, Takeover},
};
use openraft::{
    Raft, ServerState, async_runtime::WatchReceiver, metrics::RaftServerMetrics, raft::ReadPolicy,
};
use raftnoded_base::{
    engine::{Engine, EngineError},
    process::{failure::Failure, tasks::essential},
    tls::Keys,
};
use raftnoded_state::{
    hub::Hub,
    state_machine::{self, Certainty},
};
use tokio::sync::{Semaphore, watch};

use super::{batching::Batcher, reads::ReadIndex, settings::Settings, term_proof::TermProof};
use crate::{
    peer::{
        date::Date,
        forks::Forks,
        leadership::{ElectionTotals, Leadership, quorum_age},
        network::{Context, Factory},
        standby::{Standby, keep_standby_connections},
        table::Peers,
        terms::TermClient,
    },
    space::{free::FreeSpace, policy::HANG_TIMEOUT},
    storage::{
        clock::Clock,
        invariants,
        log::LogStore,
        machine::{self, Machine, Progress, RaftHandle, files::SnapshotFiles},
    },
    timing::{Timeouts, Timing, stretch},
    types::{
        AppliedMembers, LogId, MemberId, MemberInfo, StoredMembership, TargetRole, TypeConfig,
        Vote,
        blocking::run_blocking,
        errors::{ReadError, StopReason, StopSender},
        majority::is_majority,
        server_metrics::ServerMetrics,
        term,
    },
};

/// The state of consensus on this member.
#[derive(Clone, Debug)]
pub struct View {
    pub role: Role,
    /// The term, with its random bits. Users see only its [number](term_number).
    pub term: u64,
    /// The leader of that term, if this member hears it.
    pub leader: Option<u64>,
    /// The index of the last log entry.
    pub last_log: u64,
    pub committed: u64,
    pub applied: u64,
    /// The last index in the latest snapshot.
    pub snapshot: u64,
    /// The last index removed from the log.
    pub purged: u64,
    /// For a leader, the time since a majority replied.
    pub since_quorum: Option<Duration>,
}

/// Raft on this member.
pub struct Consensus {
    settings: Settings,
    raft: RaftHandle,
    server_metrics: ServerMetrics,
    batcher: Batcher,
    read_index: ReadIndex,
    log: LogStore,
    files: SnapshotFiles,
    engine: Arc<dyn Engine>,
    hub: Hub,
    progress: Arc<Progress>,
    space: Arc<FreeSpace>,
    clock: Clock,
    date: Date,
    peers: Peers,
    forks: Arc<Forks>,
    timing: Arc<Timing>,
    leadership: Arc<Leadership>,
    /// The feature level of the state when it was last read. It never falls.
    known_level: AtomicU8,
    can_restart: AtomicBool,
    /// The reason for [`Self::must_stop`], once there is one.
    stop: StopSender,
}

impl Consensus {
    /// Replays the log, and starts openraft.
    pub(crate) async fn start(
        settings: Settings,
        log: LogStore,
        mut machine: Machine,
        files: SnapshotFiles,
        space: Arc<FreeSpace>,
    ) -> Result<Arc<Self>, Failure> {
        let id = settings.member;
        let progress = machine.progress();
        let clock = machine.clock();
        let peers = Peers::default();
        let timing = Arc::new(Timing::new(id.node, settings.election_timeout));
        log.report_to(Arc::clone(&timing));
        let leadership = Arc::new(Leadership::new(id.node, settings.election_timeout));
        let stop = watch::Sender::new(None);
        let forks = Arc::new(Forks::new(id, Arc::clone(&progress)));

        // Collect what the clients for other members share.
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
            log: log.clone(),
            forks: Arc::clone(&forks),
            stop: stop.clone(),
            snapshot_slot: Semaphore::new(1),
        });
        let factory = Factory::new(Arc::clone(&context));
        let config = Arc::new(settings.to_config()?);
        let (engine, hub) = (machine.engine(), machine.hub());

        // Replay the committed entries that the state lacks.
        let replayed = machine::replay::replay(log.clone(), &mut machine).await;
        replayed
            .map_err(|error| start_failure(error).for_lack_of_space(progress.ran_out_of_space()))?;
        machine.limit_read_ahead(log.clone(), machine::backlog::READ_AHEAD_BYTES);

        // Start openraft. It reads its timeouts only once, so `stretch` makes the timers of its tasks follow `timing`.
        let raft = Raft::new(id.node, config, factory, log.clone(), machine);
        let raft = term::scope(Arc::clone(&engine), raft);
        let raft = stretch::scope(Arc::clone(&timing), raft).await;
        let raft = raft.map_err(start_failure)?;

        // Wait for openraft's first metrics. The wait has a limit, because a member whose disk hangs must still start, and
        // report that.
        let _ =
            tokio::time::timeout(timing.timeouts().silence(), wait_for_metrics(&raft, &log)).await;

        // Start the tasks that follow openraft's state.
        let server_metrics = ServerMetrics::start(raft.server_metrics());
        let following = Arc::clone(&leadership).follow(
            raft.clone(),
            server_metrics.clone(),
            peers.clone(),
            Arc::clone(&timing),
        );
        essential("leadership", following);
        let standby = keep_standby_connections(Arc::clone(&context), server_metrics.clone());
        essential("standby connections", standby);

        // Put the queues of writes and of reads in front of openraft.
        let date = Date::default();
        let new_proof = move || new_term_proof(&context);
        Ok(Arc::new(Self {
            batcher: Batcher::start(
                raft.clone(),
                clock.clone(),
                date.clone(),
                Arc::clone(&space),
                Arc::clone(&engine),
                Arc::clone(&leadership),
            ),
            read_index: ReadIndex::start(raft.clone(), Arc::clone(&leadership), new_proof),
            settings,
            raft,
            server_metrics,
            log,
            files,
            engine,
            progress,
            space,
            clock,
            date,
            peers,
            forks,
            timing,
            leadership,
            hub,
            known_level: AtomicU8::new(0),
            can_restart: AtomicBool::new(true),
            stop,
        }))
    }

    /// Returns the leader that this member hears, itself included.
    pub fn leader(&self) -> Option<Leader> {
        let id = self.leadership.leader()?;
        let membership = self.server_state().membership_config;
        Some(membership.get_node(&id)?.to_leader(id))
    }

    /// Returns the members, including those of a change in progress. The voters are those before
    /// that change: until it is complete, the cluster needs a majority of them.
    pub fn members(&self) -> Vec<Member> {
        let metrics = self.server_state();
        let committed = &metrics.committed_membership_config;
        let latest = &metrics.membership_config;

        // Take the voters from the committed membership. A member that knows none yet uses the latest one. A membership
        // has one set of voters, or the old and the new set during a change.
        let configs = committed.membership().get_joint_config();
        let configs = match configs.first() {
            Some(voters) if !voters.is_empty() => configs,
            _ => latest.membership().get_joint_config(),
        };
        let voters = configs.first();

        // List the members of both. For a member that is in both, the latest information wins.
        let all: BTreeMap<_, _> = committed.nodes().chain(latest.nodes()).collect();
        let members = all.into_iter().map(|(id, info)| {
            let voter = voters.is_some_and(|voters| voters.contains(id));
            info.to_member(*id, voter)
        });
        members.collect()
    }

    /// Returns the voters after the change in progress, if there is one. Until it is complete, the cluster needs a
    /// majority of them, too.
    pub fn next_voters(&self) -> Option<Vec<u64>> {
        let latest = self.server_state().membership_config;
        let next = latest.membership().get_joint_config().last()?;

        // Both lists are ordered by id, so they can be compared item by item.
        let voters = self.members().into_iter().filter(|member| member.voter);
        let voter_ids = voters.map(|member| member.id);
        let is_change = voter_ids.ne(next.iter().copied());
        is_change.then(|| next.iter().copied().collect())
    }

    /// Returns whether the latest membership has this very node.
    pub(crate) fn lists(&self, member: MemberId) -> bool {
        let latest = self.server_state().membership_config;
        latest
            .get_node(&member.node)
            .is_some_and(|info| info.incarnation == member.incarnation)
    }

    /// Returns the history that this member has applied.
    pub fn lineage(&self) -> Lineage {
        self.forks.own_side().lineage
    }

    /// Returns whether a `leader` has another history than this member, and notes that. It has entries with these `ids`.
    pub(crate) fn is_contradicted_by(
        &self,
        leader: Vote,
        ids: impl Iterator<Item = LogId>,
    ) -> bool {
        // An only voter takes part in each election. So it is an old image if somebody else has won one without it.
        let latest = || self.server_state().membership_config;
        let is_later = self
            .log
            .vote()
            .is_some_and(|own| own.leader_id.term.0 < leader.leader_id.term.0);
        let is_bypassed = is_later && latest().voter_ids().eq([self.node_id()]);

        let Some(index) = self
            .log
            .contradiction(leader, ids)
            .or(is_bypassed.then(|| self.applied()))
        else {
            return false;
        };
        let node = leader.leader_id.voted_for;
        let incarnation = latest().get_node(&node).map_or(0, |info| info.incarnation);
        self.forks.note(
            MemberId {
                node,
                incarnation,
                ..self.id()
            },
            index,
            None,
        );
        true
    }

    /// Returns the ids of the spares.
    pub fn spares(&self) -> Vec<u64> {
        let latest = self.server_state().membership_config;
        let spares = latest.nodes().filter(|(_, info)| info.target.is_spare());
        spares.map(|(id, _)| *id).collect()
    }

    /// Returns the last takeover that a spare has noted. One counts when its joint configuration has ended.
    pub fn takeover(&self) -> Option<Takeover> {
        let latest = self.server_state().membership_config;
        let noted = latest.nodes().filter_map(|(_, info)| match info.target {
            TargetRole::Spare(takeover) => takeover,
            _ => None,
        });
        let ended = noted.filter(|takeover| latest.voter_ids().all(|id| id != takeover.of));
        ended.max_by_key(|takeover| takeover.at_ms)
    }

    /// Returns the highest member id in the log, even if that member is removed or not committed yet.
    pub(crate) fn highest_id(&self) -> u64 {
        let latest = self.server_state().membership_config;
        let ids = latest.nodes().map(|(id, _)| *id);
        ids.fold(self.applied_members().highest_id, u64::max)
    }

    /// Returns the role, the term and the progress of this member.
    pub fn view(&self) -> View {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index());
        View {
            role: match metrics.state {
                ServerState::Leader => Role::Leader,
                ServerState::Candidate => Role::Candidate,
                ServerState::Learner => Role::Learner,
                _ => Role::Follower,
            },
            term: metrics.current_term.0,
            // Another task tracks the leader, and may still have that of the previous term. Then report none.
            leader: self
                .leadership
                .leader()
                .filter(|id| metrics.current_leader == Some(*id)),
            last_log: metrics.last_log_index.unwrap_or(0),
            committed: index(metrics.cluster_committed),
            applied: index(metrics.last_applied),
            snapshot: index(metrics.snapshot),
            purged: index(metrics.purged),
            since_quorum: quorum_age(self.node_id(), &metrics),
        }
    }

    /// Returns the snapshots in transfer.
    pub fn transfers(&self) -> Vec<SnapshotTransfer> {
        self.peers.transfers()
    }

    /// Returns the latest elections that this member noticed, oldest first.
    pub fn elections(&self) -> Vec<Election> {
        let mut elections = self.leadership.latest_elections();
        for election in &mut elections {
            election.term = term_number(election.term);
        }
        elections
    }

    /// Returns how long each batch of log entries took to apply.
    pub fn apply_durations(&self) -> Latencies {
        self.progress.apply_durations.load()
    }

    /// Returns the memory of the writes that wait for replication, in bytes.
    pub fn waiting_bytes(&self) -> usize {
        self.batcher.waiting_bytes()
    }

    /// Returns the leader changes since the start of this member.
    pub fn election_totals(&self) -> ElectionTotals {
        self.leadership.election_totals()
    }

    /// Waits until the state contains an index. Returns whether it does.
    pub async fn wait_for_applied(&self, index: u64, until: Instant) -> bool {
        let mut applied = self.progress.applied.subscribe();
        let reached = applied.wait_for(|applied| *applied >= index);
        let waited = tokio::time::timeout_at(until.into(), reached).await;
        matches!(waited, Ok(Ok(_)))
    }

    /// Waits until the leader differs from `before`, or until the timeout.
    pub async fn leader_changed(&self, before: Option<u64>, timeout: Duration) {
        // A node that joins can hear a leader before its membership has that member. The caller then passes `None`, which
        // differs from the heard leader already, so it would spin. Wait for a change from the heard leader instead.
        let heard = self.leadership.leader();
        let heard_but_unknown = || heard.filter(|_| self.leader().is_none());
        let before = before.or_else(heard_but_unknown);

        let _ = tokio::time::timeout(timeout, self.leadership.changed(before)).await;
    }

    /// Waits for another membership.
    pub async fn membership_changed(&self) {
        let mut metrics = self.server_metrics.clone();
        let before = *metrics.borrow_watched().membership_config.log_id();
        while metrics.changed().await.is_ok() {
            if *metrics.borrow_watched().membership_config.log_id() != before {
                return;
            }
        }

        // Consensus has stopped, so no other membership will come.
        std::future::pending().await
    }

    /// Returns the current term.
    pub fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term.0
    }

    /// Returns the highest index that reads are certain to show.
    pub fn applied(&self) -> u64 {
        *self.progress.applied.borrow()
    }

    /// Returns the cluster's clock in milliseconds.
    pub fn clock(&self) -> u64 {
        self.clock.now()
    }

    /// Returns the date of the cluster.
    pub fn date(&self) -> &Date {
        &self.date
    }

    /// Returns whether the date has jumped, for example because the clocks were set, and no log entry records that yet.
    pub fn has_new_jump(&self) -> bool {
        let clock = &self.clock;
        let date = &self.date;
        date.has_jumped() && clock.due_jump(clock.now(), date.millis()).is_some()
    }

    /// Returns whether this leader has started after an outage, and no log entry counts that yet. Its state then shows
    /// keys that have expired.
    pub fn misses_outage(&self) -> bool {
        let has_outage =
            || state_machine::has_uncounted_outage(&*self.engine, self.clock(), self.date.millis());
        !self.clock.is_recent() && has_outage().unwrap_or(false)
    }

    /// Returns the earliest and the latest time that it may be for tokens. They differ only after a start, until the wall
    /// clocks of a majority have told the length of the outage.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn ttl_time(&self) -> Result<RangeInclusive<u64>, EngineError> {
        let at = |date| state_machine::ttl_time(&*self.engine, self.clock(), date);
        let (date, certainty) = self.date.with_certainty();

        let latest = at(Some(date).filter(|_| !self.date.has_jumped()))?;
        let earliest = match certainty {
            Certainty::Unknown => at(None)?.min(latest),
            Certainty::Reached | Certainty::Certain => latest,
        };
        Ok(earliest..=latest)
    }

    /// Returns the time until the leader must write a tick, or `None` if no tick is needed.
    pub fn until_tick(&self) -> Option<Duration> {
        if self.has_new_jump() {
            return Some(Duration::ZERO);
        }

        // Otherwise ticks are needed only while something can expire, such as a key with a TTL. An error gives `None`,
        // too: if the state cannot be read, the member stops when it applies the next entry.
        let next_tick: Option<Duration> = self.clock.until_tick().ok()?;
        let left = next_tick?;

        // The tick is due at once if the state's time is so far off that a key would expire at the wrong time.
        let is_due =
            state_machine::is_date_outdated(&*self.engine, self.clock(), self.date.millis());
        Some(if is_due.ok()? || self.misses_outage() {
            Duration::ZERO
        } else {
            left
        })
    }

    /// Returns the bytes of the state on disk.
    pub fn state_bytes(&self) -> u64 {
        self.progress.snapshot_bytes.load(Ordering::Relaxed)
    }

    /// Returns the membership that the state has.
    pub(crate) fn applied_members(&self) -> AppliedMembers {
        self.progress.members.lock().clone()
    }

    /// Writes the first log entry of a new cluster, whose members have the ids 1, 2, ... All
    /// founders write the same.
    pub async fn initialize(&self, founders: Vec<MemberInfo>) -> Result<(), Failure> {
        let founders: BTreeMap<u64, MemberInfo> = (1..).zip(founders).collect();
        self.raft.initialize(founders).await.map_err(start_failure)
    }

    /// Returns the current vote, leader and memberships.
    pub(crate) fn server_state(&self) -> RaftServerMetrics<TypeConfig> {
        self.server_metrics.borrow_watched().clone()
    }

    /// Returns whether consensus runs and has not stopped because of a fault.
    pub(crate) fn is_running(&self) -> bool {
        self.raft.metrics().borrow_watched().running_state.is_ok()
    }

    /// Returns whether a start would accept the files of this member, as they were last checked.
    pub(crate) fn can_restart(&self) -> bool {
        self.can_restart.load(Ordering::Relaxed)
    }

    pub(crate) fn set_can_restart(&self, can_restart: bool) {
        self.can_restart.store(can_restart, Ordering::Relaxed);
    }

    /// Returns the keys of this member, if the cluster is secured.
    pub(crate) fn keys(&self) -> Option<&Keys> {
        self.settings.keys.as_deref()
    }

    /// Returns the revision of the last change of rights in the state, or of a later one that is being applied.
    pub fn access_revision(&self) -> u64 {
        self.progress.access.load(Ordering::Acquire)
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
        self.server_metrics.borrow_watched().current_leader == Some(self.node_id())
    }

    /// Returns whether this member leads, but no majority has replied for longer than an election
    /// takes. A write would only time out.
    pub fn has_lost_quorum(&self) -> bool {
        self.leadership.has_lost_quorum()
    }

    /// Returns this member with its latest term, as a witness for a [term proof](super::term_proof). The leader needs
    /// that for [`read_index`](Self::read_index).
    ///
    /// The term comes from the log, which has each vote before another member learns of it. The metrics may lag.
    pub fn own_term(&self) -> Option<Witness> {
        Some(Witness {
            cluster: self.id().cluster,
            id: self.node_id(),
            term: self.log.vote()?.leader_id.term.0,
        })
    }

    /// Returns the read index for a follower: the index that it must apply before it answers a linearizable read.
    ///
    /// The follower has looked up its [term](Self::own_term) after that read began. The index includes everything that
    /// was acknowledged or read before that lookup.
    pub async fn read_index(&self, follower: Witness) -> Result<u64, ReadError> {
        if follower.cluster != self.id().cluster {
            return Err(ReadError::NotLeader);
        }

        // No round of confirmation is needed if the follower is in this leader's term, and the two are a majority. A later
        // leader would have needed the vote of one of them. `LeaseRead` is only the way to get the commit index from
        // openraft without a round. This proof does not rely on openraft's leader lease.
        let witnesses = [self.node_id(), follower.id];
        if let Ok(committed) = self.raft.ensure_linearizable(ReadPolicy::LeaseRead).await
            && committed.committed_leader_id().term.0 == follower.term
            && is_majority(&self.server_state().membership_config, &witnesses)
        {
            return Ok(committed.index());
        }

        // Otherwise confirm it like a read on the leader.
        self.read_barrier().await?;
        Ok(self.applied())
    }

    /// Returns the members of the latest membership, which may not be committed yet, with the
    /// addresses where this member reaches them.
    pub(crate) fn effective_members(&self) -> BTreeMap<u64, MemberInfo> {
        self.reachable_members(&self.server_state().membership_config)
    }

    /// Returns the members of a membership with the addresses where this member reaches them.
    pub(crate) fn reachable_members(
        &self,
        membership: &StoredMembership,
    ) -> BTreeMap<u64, MemberInfo> {
        let members = membership.nodes().map(|(id, info)| {
            let mut info = info.clone();
            if let Some(address) = self.peers.address(*id) {
                info.peer_address = address;
            }
            if *id == self.node_id() {
                // Use the key that this member really has, because the membership may lack it.
                info.key = self.keys().map(Keys::key);
            }
            (*id, info)
        });
        members.collect()
    }

    /// Returns the error for a request that needs the leader. It names the leader, if that is another member.
    pub(crate) fn not_leader(&self) -> Error {
        let leader = self.leader().filter(|leader| leader.id != self.node_id());
        Error::NotLeader { leader }
    }

    /// Waits until a majority confirms that this member leads, and until it has applied everything that
    /// was committed before.
    pub(crate) async fn confirm_leadership(&self) -> Result<(), Error> {
        match tokio::time::timeout(self.timeouts().commit(), self.read_barrier()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(ReadError::NotLeader)) => Err(self.not_leader()),
            Ok(Err(ReadError::Stopped)) => Err(Error::ShuttingDown),
            Ok(Err(ReadError::NoQuorum)) | Err(_) => Err(Error::NoLeader {
                reason: "no majority confirms that this member leads".to_owned(),
            }),
        }
    }

    /// Returns the feature level of the state.
    pub fn level(&self) -> FeatureLevel {
        // If the state cannot be read, the member stops when it applies the next entry.
        let level = state_machine::level(&*self.engine).unwrap_or(0);
        let known_before = self.known_level.fetch_max(level, Ordering::Relaxed);
        level.max(known_before)
    }

    /// Returns whether the state has a feature level. Once that level is known, the state is not read again.
    pub fn has_level(&self, level: FeatureLevel) -> bool {
        level <= self.known_level.load(Ordering::Relaxed) || level <= self.level()
    }

    /// Waits until the state has a feature level. Returns whether it has.
    pub async fn wait_for_level(&self, level: FeatureLevel, until: Instant) -> bool {
        loop {
            // Take the index first, so that an entry which is applied after the check ends the wait.
            let next = self.applied() + 1;
            if self.has_level(level) {
                return true;
            }
            if !self.wait_for_applied(next, until).await {
                return false;
            }
        }
    }

    pub(crate) fn hub(&self) -> &Hub {
        &self.hub
    }

    /// Returns whether the log has waited so long for the disk that the disk counts as hanging.
    pub(crate) fn disk_hangs(&self) -> bool {
        self.log.waiting() >= HANG_TIMEOUT
    }

    /// Returns the last index that was removed from the log.
    pub(crate) fn purged(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let purged = metrics.borrow_watched().purged;
        purged.map(|id| id.index())
    }

    /// Asks openraft to purge the log up to an index. It does so when no follower is reading those entries.
    pub(crate) async fn purge_log(&self, upto: u64) -> Result<(), Error> {
        invariants::check_purge(upto, self.progress.durable());
        let asked = self.raft.trigger().purge_log(upto).await;
        asked.map_err(|_| Error::ShuttingDown)
    }

    /// Gives [`must_stop`](Self::must_stop) its reason.
    pub(crate) fn request_stop(&self, reason: StopReason) {
        self.stop.send_replace(Some(reason));
    }

    pub(crate) fn is_stop_requested(&self) -> bool {
        self.stop.borrow().is_some()
    }

    /// Waits until consensus has stopped because of a fault, and returns the reason.
    pub async fn stopped(&self) -> Failure {
        // The channel of the metrics closes when openraft has stopped.
        let mut metrics = self.server_metrics.clone();
        while metrics.changed().await.is_ok() {}

        let reason = match &self.raft.metrics().borrow_watched().running_state {
            Err(fatal) => fatal.to_string(),
            Ok(()) => "the consensus task ended".to_owned(),
        };
        let exit_code = 1;
        Failure::new(exit_code, format!("consensus stopped: {reason}"))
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
        // Ignore the error. It is an earlier fault, which `stopped` reports.
        let _ = self.raft.shutdown().await;
        let log = self.log.clone();
        run_blocking(move || log.close()).await?
    }

    pub fn node_id(&self) -> u64 {
        self.id().node
    }

    pub fn log(&self) -> &LogStore {
        &self.log
    }

    /// Returns the bytes of log that stay after a snapshot.
    pub fn log_retain(&self) -> u64 {
        self.settings.compaction.retain
    }

    pub fn free_space(&self) -> &Arc<FreeSpace> {
        &self.space
    }

    pub(crate) fn id(&self) -> MemberId {
        self.settings.member
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) fn raft(&self) -> &RaftHandle {
        &self.raft
    }

    pub(crate) fn server_metrics(&self) -> &ServerMetrics {
        &self.server_metrics
    }

    pub(crate) fn batcher(&self) -> &Batcher {
        &self.batcher
    }

    pub(crate) fn files(&self) -> &SnapshotFiles {
        &self.files
    }

    pub(crate) fn engine(&self) -> &Arc<dyn Engine> {
        &self.engine
    }

    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub fn forks(&self) -> &Forks {
        &self.forks
    }

    pub(crate) fn timing(&self) -> &Arc<Timing> {
        &self.timing
    }

    pub(crate) fn leadership(&self) -> &Arc<Leadership> {
        &self.leadership
    }
}

/// Returns a term proof with its own connections.
fn new_term_proof(context: &Arc<Context>) -> TermProof<TermClient> {
    let shared = Arc::clone(context);
    TermProof::new(
        context.id.node,
        context.log.clone(),
        Arc::clone(&context.progress),
        move |id, info| TermClient::new(&shared, id, info),
    )
}

/// Returns the failure with which the process ends if it cannot start Raft.
fn start_failure(error: impl std::fmt::Display) -> Failure {
    let message = format!("cannot start from the log and state on disk: {error}");
    let exit_code = 1;
    Failure::new(exit_code, message)
}

/// Waits until the metrics of openraft show the stored state. Until its task has run, they name term 0 and no members.
async fn wait_for_metrics(raft: &RaftHandle, log: &LogStore) {
    let term = log.vote().map_or(0, |vote| vote.leader_id.term.0);
    let mut metrics = raft.metrics();
    while metrics.borrow_and_update().current_term.0 < term {
        // A fault is reported by `Consensus::stopped`.
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
