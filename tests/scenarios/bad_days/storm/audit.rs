//! Looks at a healed cluster for faults that no client would notice yet.

use std::time::Duration;

use common::protocol::Compare;
use rand::RngExt;
use tokio::time::Instant;

use super::{Promise, SOUND_WITHIN, Storm, TICK};
use crate::harness::faults::disks::{log::Segment, state::files};

/// A log without entries has its last marks in up to two segments, and has prepared the next one.
const MOST_SEGMENTS: usize = 3;

/// It also keeps this many files for reuse.
const MOST_SPARES: usize = 2;

impl Storm {
    pub(super) async fn audit(&mut self) {
        if self.has_failed {
            return;
        }

        // A crash must not look like damage, or a member would depend on the others after each power cut.
        for member in 0..self.plan.members {
            let may_repair = self.damaged.contains(&member) || self.plan.skips_syncs;
            if !may_repair && self.repairs(member) > 0 {
                let what = format!("n{} repairs files that nothing has damaged", member + 1);
                self.violated(Promise::NoHarm, None, what);
            }
        }

        let member = self.rng.random_range(0..self.plan.members);
        self.compare_at(member).await;
        if self.plan.log_retain == "0" {
            self.await_short_logs().await;
        }
    }

    /// Returns how many repairs a member has begun at its starts.
    pub(super) fn repairs(&self, member: usize) -> usize {
        let log = self.cluster.members()[member].stderr();
        log.matches("\"repairing the ").count()
    }

    /// Compares the data of a sound cluster, as `raftctl members compare` does. Each member must take part.
    pub(super) async fn compare_at(&mut self, member: usize) {
        let (began, mut request) = (Instant::now(), Compare::Start);
        loop {
            let route = self.cluster.address(member).into();
            let comparison = self.client().compare_at(route, request).await;
            request = match &comparison {
                Ok(it) if it.is_running => Compare::Progress,
                Ok(it) if it.failure.is_none() && it.absent.is_empty() && it.records > 0 => return,
                _ => Compare::Start,
            };

            if began.elapsed() > self.stretch(SOUND_WITHIN) {
                let what = format!("no comparison has all members: {comparison:?}");
                return self.violated(Promise::SameData, Some(member), what);
            }
            self.pass(TICK).await;
        }
    }

    /// Takes snapshots, after which the members must delete their logs.
    async fn await_short_logs(&mut self) {
        let began = Instant::now();
        for member in 0..self.plan.members {
            while let Some(what) = self.excess_of_log(member) {
                if began.elapsed() > self.stretch(SOUND_WITHIN) {
                    return self.violated(Promise::LoopsEnd, Some(member), what);
                }
                self.snapshot_all().await;
                self.pass(Duration::from_secs(1)).await;
            }
        }
    }

    fn excess_of_log(&self, member: usize) -> Option<String> {
        let data = self.cluster.members()[member].data();
        let segments = Segment::all(data).len();
        let spares = files(&data.join("wal")).len() - segments;

        let what = || {
            format!(
                "n{} keeps {segments} segments and {spares} spares",
                member + 1
            )
        };
        (segments > MOST_SEGMENTS || spares > MOST_SPARES).then(what)
    }
}
