//! Starts a member, and answers other nodes.

pub(crate) mod callers;
pub(crate) mod channels;
pub mod formation;
pub(crate) mod server;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::{protocol::Feature, types::Problem};
use openraft::{Raft, async_runtime::WatchReceiver};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::{
    Consensus,
    core::{
        batching::{Batcher, LateAnswer},
        consensus::start_failure,
        reads::ReadIndex,
        settings::Settings,
        term_proof::Witnesses,
    },
    integrity::comparison::Comparisons,
    membership::upgrade::Levels,
    peer::{
        date::Date,
        leadership::Leadership,
        network::{Context, Factory},
        standby::Standby,
        table::Peers,
        terms::TermClient,
    },
    space::free::FreeSpace,
    storage::{
        log::LogStore,
        machine::{self, Machine, RaftHandle, files::SnapshotFiles},
    },
    timing::{Timing, stretch},
    types::{errors::ProposeError, majority::quorum, server_metrics::ServerMetrics},
};
use crate::{
    process::{disk::Level, failure::Failure, tasks::essential},
    state_machine::{self, Interpreter, Reply, Upkeep},
};
use server::{PeerServer, Phase};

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

    /// Returns how many more voters can fail before this leader accepts no writes.
    pub fn failures_tolerated(&self) -> usize {
        let able = self.acknowledging(Level::Low);
        let mut voters = self.members();
        voters.retain(|member| member.voter);
        let able = &able & &voters.iter().map(|it| it.id).collect();
        // The members that remain may be unable to elect a leader.
        match self.has_broken_link(&able) {
            true => 0,
            false => able.len().saturating_sub(quorum(voters.len())),
        }
    }

    /// Returns the problems of all parts of consensus.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = self.space.problems();
        problems.extend(self.file_problem());
        problems.extend(self.lost_logs());
        problems.extend(self.catch_up_problems());
        problems.extend(self.refusal_problem());
        problems.extend(self.date.problem());
        problems.extend(self.upgrade_problem());
        problems.extend(self.stranger_problem());
        problems.extend(self.comparison_problems());
        problems.extend(self.authority_problem());
        problems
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
