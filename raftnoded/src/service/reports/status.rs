//! The status of a member.

use std::{sync::Arc, time::Duration};

use common::types::{Disk, MemberDetails, MemberStatus, Problem};

use raftnoded_state::state_machine::SUPPORTED_LEVEL;

use super::problems::Problems;
use crate::{
    config::Fsync,
    data_dir::formats::formats,
    service::{
        budget::Budget,
        census::Census,
        context::{lifecycle::Lifecycle, node::LocalNode, replica::Replica},
        fitness::{Fitness, Unfit},
    },
};

/// A log sync that takes longer than this never ends.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Reports the status of this member.
pub(crate) struct StatusReport {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    budget: Arc<Budget>,
    fitness: Arc<Fitness>,
    census: Arc<Census>,
    problems: Arc<Problems>,
}

impl StatusReport {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        lifecycle: &Arc<Lifecycle>,
        budget: &Arc<Budget>,
        fitness: &Arc<Fitness>,
        census: &Arc<Census>,
        problems: &Arc<Problems>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            lifecycle: Arc::clone(lifecycle),
            budget: Arc::clone(budget),
            fitness: Arc::clone(fitness),
            census: Arc::clone(census),
            problems: Arc::clone(problems),
        })
    }

    /// Returns the newer fields of the status, except for the problems, which take longer to collect.
    pub(crate) fn details(&self) -> MemberDetails {
        let mut details = MemberDetails::default();
        details.supported_level = SUPPORTED_LEVEL;
        details.required_level = self.node.required.get();
        details.max_memory_bytes = self.node.config.max_memory.0;
        let pools = self.budget.gauges();
        details.waiting_for_memory = pools.iter().map(|pool| pool.delayed as u64).sum();
        details.unreachable_voters = self.unreachable_voters();
        details.unfit = self.fitness.unfit().map(|unfit| unfit.to_string());

        details.redis_address = self.node.redis_address.clone();
        details.has_redis_readers = self.census.has_redis_readers();
        details.redis_master = self.census.redis_master();

        if let Some(replica) = self.lifecycle.joined() {
            let erasure = replica.raft.eraser().erase_status();
            details.allowance_ms = replica.consensus.allowance().as_millis() as u64;
            details.level = replica.consensus.level();
            details.memory_bytes = replica.engine.memory_bytes();
            details.scrubbed = erasure.scrubbed;
            details.scrub_stage = erasure.stage;
            details.scrub_problem = erasure.problem;
            details.differing = replica.raft.verdicts().differing();
            details.disputing = replica.raft.verdicts().disputing();
            details.next_voters = replica.consensus.next_voters().unwrap_or_default();
            details.spares = replica.consensus.spares();
            details.ready_spares = replica.raft.requests().ready_spares();
            details.coming_takeovers = replica.raft.requests().coming_takeovers();
            details.takeover = replica.consensus.takeover();
            details.dead_tokens.clone_from(&replica.dead_tokens);
        }
        details
    }

    pub(crate) fn unreachable_voters(&self) -> Vec<(u64, String)> {
        self.lifecycle.joined().map_or_else(Vec::new, |replica| {
            replica.raft.links().unreachable_voters()
        })
    }

    /// Returns the status for other parts of the member.
    pub fn status(&self) -> MemberStatus {
        self.status_and_problems().0
    }

    /// Returns the status with all newer fields.
    pub(crate) fn report(&self) -> (MemberStatus, MemberDetails) {
        let (status, problems) = self.status_and_problems();
        let mut details = self.details();
        details.problems = problems;
        (status, details)
    }

    pub(crate) fn status_and_problems(&self) -> (MemberStatus, Vec<Problem>) {
        let node = &self.node;
        let mut status = MemberStatus {
            name: node.name.clone(),
            role: self.lifecycle.role(),
            store: node.store.to_string(),
            durable: node.config.fsync == Fsync::Always,
            client_address: node.client_address.clone(),
            peer_address: node.peer_address.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime: self.lifecycle.uptime(),
            ready: self.lifecycle.is_ready() && !self.lifecycle.is_closed(),
            disk: Some(Disk {
                total: node.disk.total(),
                free: node.disk.free(),
            }),
            formats: formats(),
            ..MemberStatus::default()
        };
        if let Some(replica) = self.lifecycle.joined() {
            fill(&mut status, replica);
        }
        let problems = self.problems.collect(&status);
        status.describe(&problems);
        (status, problems)
    }

    /// Checks whether the process works. If not, a restart helps.
    ///
    /// # Errors
    /// The reason.
    pub fn check_live(&self) -> Result<(), String> {
        let waiting = self
            .lifecycle
            .joined()
            .map(|replica| replica.consensus.log().waiting());
        if let Some(long) = waiting.filter(|waiting| *waiting > SYNC_TIMEOUT) {
            let seconds = long.as_secs();
            return Err(format!("the disk has not responded for {seconds} s"));
        }
        Ok(())
    }

    /// Checks whether this member can serve requests; with `stale`, whether it can serve stale
    /// reads.
    ///
    /// # Errors
    /// The reason.
    pub fn check_ready(&self, stale: bool) -> Result<(), String> {
        let name = &self.node.name;
        match self.fitness.judge() {
            Some(Unfit::Starting) if !self.lifecycle.is_ready() => Err(format!(
                "{name} has not read its data yet, or does not belong to a cluster yet"
            )),
            Some(unfit) if !stale || matches!(unfit, Unfit::Stopping | Unfit::BelowBaseLevel) => {
                Err(format!("{name} {unfit}"))
            }
            Some(_) | None => Ok(()),
        }
    }
}

fn fill(status: &mut MemberStatus, replica: &Replica) {
    let view = replica.consensus.view();
    status.cluster_id = format!("{:032x}", replica.cluster_id);
    status.id = replica.consensus.node_id();
    status.term = common::protocol::term_number(view.term);
    status.leader = view.leader;
    status.last_log = view.last_log;
    status.commit = view.committed;
    status.applied = view.applied;
    status.snapshot = view.snapshot;
    status.purged = view.purged;
    status.state_bytes = replica.consensus.state_bytes();
    status.fsync_p99 = replica.consensus.log().sync_p99();
    status.since_quorum = view.since_quorum;
    status.since_leader = replica.raft.contact().since_leader();
    status.transfers = replica.consensus.transfers();
    status.lags = replica.raft.replication().lags();
    status.members = replica.raft.members();
    status.log_bytes = replica.consensus.log().disk_bytes();
}
