//! Decides how much more log a leader keeps for members that [catch up](crate::raft::peer::catch_up).

use std::{collections::VecDeque, time::Instant};

use common::types::{Problem, ProblemCode};

use crate::{
    process::disk::Level,
    raft::{
        Consensus,
        peer::catch_up::{CatchUp, Outlook, WINDOW, per_second},
        types::majority::quorum,
    },
};

/// The memory that must stay free for the writes until the next check.
const MEMORY_MARGIN: u64 = 32 << 20;

/// The memory that the index of the log may take for an entry when it grows.
const INDEX_BYTES: u64 = 16;

/// The state between two checks.
#[derive(Default)]
pub(crate) struct Retention {
    /// The last index whose purge was requested.
    requested: Option<u64>,
    /// The bytes that the log has ever had, at recent checks.
    written: VecDeque<(Instant, u64)>,
}

impl Retention {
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

impl Consensus {
    /// Lowers the last index of a purge, so that members can continue after their snapshots.
    pub(crate) fn spare_needed(&self, upto: Option<u64>) -> Option<u64> {
        match self.peers.first_needed() {
            Some(next) => upto.min(next.checked_sub(1)),
            None => upto,
        }
    }

    /// Looks at the members that are behind. Returns the last index to purge, which is at most `purgeable`.
    pub(crate) fn retain(&self, retention: &mut Retention, purgeable: Option<u64>) -> Option<u64> {
        if !self.leads() {
            *retention = Retention::default();
            self.peers.all_catch_ups(CatchUp::reset);
            return purgeable;
        }
        let leader = self.outlook(retention, purgeable);
        let mut failed = Vec::new();
        for lag in self.lags() {
            let round = self.timeouts().reply();
            let has_caught_up = |matched| self.samples.has_caught_up(matched, round);
            if lag.matched.is_some_and(has_caught_up) {
                self.peers.catch_up(lag.id, CatchUp::complete);
            }
            let review = |it: &mut CatchUp| it.review(&lag, &leader, |at| self.log.bytes_from(at));
            if let Some(obstacle) = self.peers.catch_up(lag.id, review) {
                tracing::warn!(peer = lag.id, %obstacle, "the log is no longer kept for a member");
                failed.push(lag.id);
            }
        }
        let mut upto = self.spare_needed(purgeable);
        // openraft postpones a purge until its streams have passed the index. They might never pass one that moves.
        if failed.is_empty() && retention.requested > leader.purged {
            upto = upto.min(retention.requested);
        }
        for id in failed {
            self.peers.catch_up(id, |it| it.cut(upto));
        }
        retention.requested = upto;
        upto
    }

    fn outlook(&self, retention: &mut Retention, purgeable: Option<u64>) -> Outlook {
        let (now, written, purged) = (Instant::now(), self.log.written(), self.purged());
        let (compaction, segment) = (self.settings.compaction, self.log.segment_bytes());
        let entries = self.log.last_index().saturating_sub(purged.unwrap_or(0));
        let able = self.acknowledging(Level::Exhausted);
        let mut voters = self.members();
        voters.retain(|member| member.voter);
        let able = voters.iter().filter(|it| able.contains(&it.id)).count();
        Outlook {
            now,
            written,
            write_rate: retention.write_rate(now, written),
            purged,
            purgeable,
            // A purge frees only whole segments.
            retained: compaction.retain + segment,
            data_bytes: self.progress.data_bytes(&*self.engine),
            spare_disk: self.space.spare_disk().saturating_sub(segment),
            has_memory: self.space.memory().free() > MEMORY_MARGIN + INDEX_BYTES * entries,
            lacks_majority: able < quorum(voters.len()),
        }
    }

    /// Returns why members do not catch up with this leader.
    pub(crate) fn catch_up_problems(&self) -> Vec<Problem> {
        let problems = self.members().into_iter().filter_map(|member| {
            let obstacle = self.peers.catch_up_obstacle(member.id)?;
            let message = format!("{} cannot catch up: {obstacle}", member.name);
            Some(Problem::new(ProblemCode::CatchUpFailed, message).with_remedy(obstacle.remedy()))
        });
        problems.collect()
    }
}
