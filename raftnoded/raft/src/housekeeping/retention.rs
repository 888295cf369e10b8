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
    /// The total of all bytes written to the log, at each recent check. The samples give the rate of writes.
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
        // Only the leader sends entries, so only it keeps log for others.
        if !self.consensus.leads() {
            self.requested = None;
            self.written.clear();
            self.consensus.peers().all_catch_ups(CatchUp::reset);
            return purgeable;
        }

        // Review each member's attempt to catch up, and collect those that fail now.
        let leader = self.outlook(purgeable);
        let mut failed = Vec::new();
        for lag in self.replication.lags() {
            let has_caught_up = |matched| self.replication.has_caught_up(matched);
            if lag.matched.is_some_and(has_caught_up) {
                self.consensus.peers().catch_up(lag.id, CatchUp::complete);
            }

            let review = |catch_up: &mut CatchUp| {
                catch_up.review(&lag, &leader, |index| {
                    self.consensus.log().bytes_from(index)
                })
            };
            if let Some(obstacle) = self.consensus.peers().catch_up(lag.id, review) {
                tracing::warn!(peer = lag.id, %obstacle, "the log is no longer kept for a member");
                failed.push(lag.id);
            }
        }

        // Lower the index of the purge, so that the log keeps what the remaining attempts need.
        let mut upto = self.consensus.peers().spare_needed(purgeable);

        // openraft postpones a purge until its streams have passed the index. They might never pass an index that keeps
        // rising, so do not raise it while a purge is pending.
        let is_purge_pending = self.requested > leader.purged;
        if failed.is_empty() && is_purge_pending {
            upto = upto.min(self.requested);
        }

        // End the streams to the members that have failed, so that those do not postpone the purge.
        for id in failed {
            self.consensus
                .peers()
                .catch_up(id, |catch_up| catch_up.cut(upto));
        }

        debug_assert!(
            upto <= purgeable,
            "retention must only keep more of the log"
        );
        self.requested = upto;
        upto
    }

    /// Measures how much log this leader can afford to keep.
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

        let acknowledging = self.replication.acknowledging(Level::Exhausted);
        let mut voters = self.consensus.members();
        voters.retain(|member| member.voter);
        let acknowledging_voters = voters
            .iter()
            .filter(|voter| acknowledging.contains(&voter.id))
            .count();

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
            lacks_majority: acknowledging_voters < quorum(voters.len()),
        }
    }

    /// Returns the recent growth of the log per second.
    fn write_rate(&mut self, now: Instant, written: u64) -> u64 {
        // Keep only one sample that is as old as the window.
        while self
            .written
            .get(1)
            .is_some_and(|(at, _)| now - *at >= WINDOW)
        {
            self.written.pop_front();
        }

        let first = self.written.front().copied();
        self.written.push_back((now, written));
        first.map_or(0, |(at, before)| {
            per_second(written.saturating_sub(before), now - at)
        })
    }
}
