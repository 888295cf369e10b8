//! Decides how much more log a leader keeps for members that [catch up](crate::peer::catch_up).

use std::{collections::VecDeque, sync::Arc, time::Instant};

use raftnoded_base::process::disk::Level;

use crate::{
    core::{consensus::Consensus, replication::Replication},
    peer::catch_up::{CatchUp, Outlook, WINDOW, per_second},
    types::majority::quorum,
};

/// The memory that must stay free for the writes until the next check.
const MEMORY_MARGIN: u64 = 32 << 20;

/// The memory that the index of the log may take for an entry when it grows.
const INDEX_BYTES: u64 = 16;

/// The state between two checks.
pub(super) struct Retention {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
    /// The last index whose purge was requested.
    requested: Option<u64>,
    /// The bytes that the log has ever had, at recent checks.
    written: VecDeque<(Instant, u64)>,
}

impl Retention {
    pub(super) fn new(consensus: &Arc<Consensus>, replication: &Arc<Replication>) -> Self {
        Self {
            consensus: Arc::clone(consensus),
            replication: Arc::clone(replication),
            requested: None,
            written: VecDeque::new(),
        }
    }

    /// Looks at the members that are behind. Returns the last index to purge, which is at most `purgeable`.
    pub(crate) fn retain(&mut self, purgeable: Option<u64>) -> Option<u64> {
        if !self.consensus.leads() {
            self.requested = None;
            self.written.clear();
            self.consensus.peers().all_catch_ups(CatchUp::reset);
            return purgeable;
        }
        let leader = self.outlook(purgeable);
        let mut failed = Vec::new();
        for lag in self.replication.lags() {
            let has_caught_up = |matched| self.replication.has_caught_up(matched);
            if lag.matched.is_some_and(has_caught_up) {
                self.consensus.peers().catch_up(lag.id, CatchUp::complete);
            }
            let review = |it: &mut CatchUp| {
                it.review(&lag, &leader, |at| self.consensus.log().bytes_from(at))
            };
            if let Some(obstacle) = self.consensus.peers().catch_up(lag.id, review) {
                tracing::warn!(peer = lag.id, %obstacle, "the log is no longer kept for a member");
                failed.push(lag.id);
            }
        }
        let mut upto = self.consensus.peers().spare_needed(purgeable);
        // openraft postpones a purge until its streams have passed the index. They might never pass one that moves.
        if failed.is_empty() && self.requested > leader.purged {
            upto = upto.min(self.requested);
        }
        for id in failed {
            self.consensus.peers().catch_up(id, |it| it.cut(upto));
        }
        self.requested = upto;
        upto
    }

    fn outlook(&mut self, purgeable: Option<u64>) -> Outlook {
        let now = Instant::now();
        let written = self.consensus.log().written();
        let purged = self.consensus.purged();
        let compaction = self.consensus.settings().compaction;
        let segment = self.consensus.log().segment_bytes();
        let entries = self
            .consensus
            .log()
            .last_index()
            .saturating_sub(purged.unwrap_or(0));
        let able = self.replication.acknowledging(Level::Exhausted);
        let mut voters = self.consensus.members();
        voters.retain(|member| member.voter);
        let able = voters.iter().filter(|it| able.contains(&it.id)).count();
        Outlook {
            now,
            written,
            write_rate: self.write_rate(now, written),
            purged,
            purgeable,
            // A purge frees only whole segments.
            retained: compaction.retain + segment,
            data_bytes: self
                .consensus
                .progress()
                .data_bytes(&**self.consensus.engine()),
            spare_disk: self
                .consensus
                .free_space()
                .spare_disk()
                .saturating_sub(segment),
            has_memory: self.consensus.free_space().memory().free()
                > MEMORY_MARGIN + INDEX_BYTES * entries,
            lacks_majority: able < quorum(voters.len()),
        }
    }

    /// Returns the recent growth of the log per second.
    fn write_rate(&mut self, now: Instant, written: u64) -> u64 {
        while self.written.get(1).is_some_and(|it| now - it.0 >= WINDOW) {
            self.written.pop_front();
        }
        let first = self.written.front().copied();
        self.written.push_back((now, written));
        first.map_or(0, |(at, before)| {
            per_second(written.saturating_sub(before), now - at)
        })
    }
}
