//! Measures disk space and memory, asks the [`policy`], and acts on its decision.

use std::{
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use common::types::{Lag, Problem};

use crate::{
    process::{disk::Level, tasks, thresholds::snapshot},
    raft::{
        Consensus,
        space::{
            free::Published,
            policy::{self, Full, HandoverCause, Previous, Readings},
            problems,
        },
        types::majority::is_majority,
    },
};

/// The interval between two decisions. The reserve has room for what is written in between.
const DECIDE_EVERY: Duration = Duration::from_millis(200);

/// A voter, and the level that it has last reported.
struct Voter {
    id: u64,
    name: String,
    level: Level,
}

impl Consensus {
    /// Returns whether a majority has stored what the disk of this leader still syncs.
    fn have_others_faster_disks(&self) -> bool {
        let lags = self.lags().into_iter();
        let faster = lags.filter(|lag| lag.behind < self.log.waiting() / 2);
        let faster = Vec::from_iter(faster.map(|lag| lag.id));
        is_majority(&self.server_state().membership_config, &faster)
    }

    /// Decides regularly what this member accepts, until consensus stops.
    pub(crate) async fn watch_free_space(self) {
        let mut previous = Previous::at_start(Instant::now());
        while self.is_running() {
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
                .lags()
                .iter()
                .any(|lag| is_voter(lag) && self.lacks_room(lag));
            let problem = decision
                .accepts
                .cause()
                .map(|full| self.describe_full(full, &voters));
            self.space.publish(Published {
                accepts: decision.accepts,
                problem,
                follower_lacks_room,
            });
            tokio::time::sleep(DECIDE_EVERY).await;
        }
    }

    fn measure_space(&self) {
        if self.log.is_space_low() {
            self.log.make_room();
        }
        self.space.refresh(self.progress.lacks_space.load(Relaxed));
        self.note_capacity();
        let has_spare_room = self.space.level() == Level::Ok
            && self
                .space
                .has(snapshot::AMPLE_ROOM.of(self.engine.persist_bytes()));
        self.progress.has_spare_room.store(has_spare_room, Relaxed);
        self.log.set_spare_room(has_spare_room);
    }

    fn voter_levels(&self) -> Vec<Voter> {
        let membership = self.server_state().membership_config;
        let voter = |id: u64| Voter {
            id,
            name: membership
                .get_node(&id)
                .map_or_else(|| id.to_string(), |info| info.name.clone()),
            level: if id == self.id.node {
                self.space.level()
            } else {
                self.peers.disk(id)
            },
        };
        membership.voter_ids().map(voter).collect()
    }

    fn readings(&self, voters: &[Voter]) -> Readings {
        let others = voters.iter().filter(|voter| voter.id != self.id.node);
        let disk_hangs = self.disk_hangs();
        Readings {
            now: Instant::now(),
            leads: self.leads(),
            is_voter: voters.iter().any(|voter| voter.id == self.id.node),
            disk: self.space.disk_level(),
            memory: self.space.memory().level(),
            other_voters: others.map(|voter| voter.level).collect(),
            disk_hangs,
            others_are_faster: disk_hangs && self.have_others_faster_disks(),
            handover_timeout: self.timeouts().handover(),
        }
    }

    fn describe_full(&self, full: Full, voters: &[Voter]) -> Problem {
        match full {
            Full::Disk => self.space.full_disk(),
            Full::Memory => self.space.memory().full(),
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
        let consensus = self.clone();
        tasks::essential("a handover", async move { consensus.hand_over().await });
    }
}
