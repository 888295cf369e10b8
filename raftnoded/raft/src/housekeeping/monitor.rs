//! Measures disk space and memory, asks the [`policy`], and acts on its decision.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use common::types::{Lag, Problem};
use raftnoded_base::process::{disk::Level, tasks, thresholds::snapshot};

use super::voters::VoterSpace;
use crate::{
    core::{consensus::Consensus, replication::Replication},
    membership::handover::Handover,
    space::{
        free::Published,
        policy::{self, Full, HandoverCause, Previous, Readings},
        problems,
    },
    types::majority::is_majority,
};

/// The interval between two decisions. The reserve has room for what is written in between.
const DECIDE_EVERY: Duration = Duration::from_millis(200);

/// A voter, and the level that it has last reported.
struct Voter {
    id: u64,
    name: String,
    level: Level,
}

/// Keeps the decision on space up to date.
pub(crate) struct Monitor {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
    handover: Arc<Handover>,
    voter_space: Arc<VoterSpace>,
}

impl Monitor {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        replication: &Arc<Replication>,
        handover: &Arc<Handover>,
        voter_space: &Arc<VoterSpace>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            replication: Arc::clone(replication),
            handover: Arc::clone(handover),
            voter_space: Arc::clone(voter_space),
        })
    }

    /// Returns whether a majority has stored what the disk of this leader still syncs.
    fn have_others_faster_disks(&self) -> bool {
        let lags = self.replication.lags().into_iter();
        let faster = lags.filter(|lag| lag.behind < self.consensus.log().waiting() / 2);
        let faster = Vec::from_iter(faster.map(|lag| lag.id));
        is_majority(&self.consensus.server_state().membership_config, &faster)
    }

    /// Decides regularly what this member accepts, until consensus stops.
    pub(crate) async fn watch_free_space(self: Arc<Self>) {
        let mut previous = Previous::at_start(Instant::now());
        while self.consensus.is_running() {
            self.measure_space();
            let voters = self.voter_levels();
            let decision = policy::decide(&self.readings(&voters), &previous);
            previous = decision.next;
            if let Some(cause) = decision.hand_over {
                self.begin_hand_over(cause);
            }
            // A learner that is too small must not cost the cluster its histories.
            let is_voter = |lag: &Lag| voters.iter().any(|voter| voter.id == lag.id);
            let follower_lacks_room = self
                .replication
                .lags()
                .iter()
                .any(|lag| is_voter(lag) && self.replication.lacks_room(lag));
            let problem = decision
                .accepts
                .cause()
                .map(|full| self.describe_full(full, &voters));
            self.consensus.free_space().publish(Published {
                accepts: decision.accepts,
                problem,
                follower_lacks_room,
            });
            tokio::time::sleep(DECIDE_EVERY).await;
        }
    }

    fn measure_space(&self) {
        if self.consensus.log().is_space_low() {
            self.consensus.log().make_room();
        }
        self.consensus
            .free_space()
            .refresh(self.consensus.progress().lacks_space.load(Relaxed));
        self.voter_space.note_capacity();
        let has_spare_room = self.consensus.free_space().level() == Level::Ok
            && self
                .consensus
                .free_space()
                .has(snapshot::AMPLE_ROOM.of(self.consensus.engine().persist_bytes()));
        self.consensus
            .progress()
            .has_spare_room
            .store(has_spare_room, Relaxed);
        self.consensus.log().set_spare_room(has_spare_room);
    }

    fn voter_levels(&self) -> Vec<Voter> {
        let membership = self.consensus.server_state().membership_config;
        let voter = |id: u64| Voter {
            id,
            name: membership
                .get_node(&id)
                .map_or_else(|| id.to_string(), |info| info.name.clone()),
            level: if id == self.consensus.node_id() {
                self.consensus.free_space().level()
            } else {
                self.consensus.peers().disk(id)
            },
        };
        membership.voter_ids().map(voter).collect()
    }

    fn readings(&self, voters: &[Voter]) -> Readings {
        let others = voters
            .iter()
            .filter(|voter| voter.id != self.consensus.node_id());
        let disk_hangs = self.consensus.disk_hangs();
        Readings {
            now: Instant::now(),
            leads: self.consensus.leads(),
            is_voter: voters
                .iter()
                .any(|voter| voter.id == self.consensus.node_id()),
            disk: self.consensus.free_space().disk_level(),
            memory: self.consensus.free_space().memory().level(),
            other_voters: others.map(|voter| voter.level).collect(),
            disk_hangs,
            others_are_faster: disk_hangs && self.have_others_faster_disks(),
            handover_timeout: self.consensus.timeouts().handover(),
        }
    }

    fn describe_full(&self, full: Full, voters: &[Voter]) -> Problem {
        match full {
            Full::Disk => self.consensus.free_space().full_disk(),
            Full::Memory => self.consensus.free_space().memory().full(),
            Full::OtherVoters => {
                let full = voters.iter().filter(|voter| voter.level >= Level::Full);
                let names = Vec::from_iter(full.map(|voter| voter.name.clone()));
                problems::voters_full(&names, voters.len())
            }
        }
    }

    fn begin_hand_over(&self, cause: HandoverCause) {
        let reason = match cause {
            HandoverCause::DiskHangs => "the disk hangs",
            HandoverCause::Full => "the disk or memory is full",
        };
        tracing::warn!("{reason}: another member should lead");
        let handover = Arc::clone(&self.handover);
        tasks::essential("a handover", async move { handover.hand_over().await });
    }
}
