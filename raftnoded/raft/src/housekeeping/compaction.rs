//! Limits the size of the log.
//!
//! The compactor takes a snapshot when enough log has been written since the last one, and purges the entries that the
//! snapshot covers. It keeps some of those for members that lag a little, and all that a member needs
//! [after its snapshot](super::retention):
//!
//! ```text
//!                       last snapshot           end of the log
//! |---- purged ----|-- kept --|-- replayed by a restart --|
//! ```
//!
//! All limits are in bytes. openraft's own policies count entries, but an entry has between 60 bytes and some megabytes.
//!
//! The memory engine writes its whole state for a snapshot. It takes the next one when the log since the last one is at
//! least as large, so snapshots cost at most as much as the log. RocksDB writes only what changed, so it is flushed after
//! a fixed amount of log.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::{Error, types::Lag};
use raftnoded_base::process::disk::Level;

use super::retention::Retention;
use crate::{
    core::{consensus::Consensus, replication::Replication},
    peer::catch_up::CatchUp,
};

const CHECK_EVERY: Duration = Duration::from_millis(250);

/// openraft silently drops a request for a snapshot while it builds another one. It is repeated
/// after this time, or after the shorter one if a client waits.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
const FAST_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long a waiting client waits for the purge after its snapshot.
const PURGE_WAIT: Duration = Duration::from_millis(500);

/// How often a waiting client's snapshot is checked.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Takes snapshots, and purges the log.
pub struct Compactor {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
}

impl Compactor {
    pub(crate) fn new(consensus: &Arc<Consensus>, replication: &Arc<Replication>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            replication: Arc::clone(replication),
        })
    }

    /// [Compacts](Self::compact) for an operator. Members whose last snapshot has failed get another one at once.
    pub async fn trigger_snapshot(&self, until: Instant) -> Result<(u64, Option<u64>), Error> {
        self.consensus
            .peers()
            .all_catch_ups(|catch_up| catch_up.resume(Instant::now()));
        self.compact(until).await
    }

    /// Takes a snapshot and purges the log. Returns the last index in the snapshot, and the last
    /// one purged.
    pub(crate) async fn compact(&self, until: Instant) -> Result<(u64, Option<u64>), Error> {
        let began = Instant::now();
        let goal = self.consensus.applied();
        self.snapshot_up_to(goal, began, until).await?;

        // Find the members that lag and are full. One that is only slow catches up during this wait.
        let is_stuck = |lag: &Lag| {
            lag.matched < Some(goal) && self.consensus.peers().disk(lag.id) >= Level::Full
        };
        let patience = until.min(began + Lag::MAX_BEHIND);
        while self.replication.lags().iter().any(is_stuck) && Instant::now() < patience {
            tokio::time::sleep(POLL_EVERY).await;
        }

        // Keep no log for those members, so that they get the snapshot. They have no room for the log, but the snapshot
        // may fit if keys were deleted since.
        let wait_until = until.min(Instant::now() + PURGE_WAIT);
        let mut retain = self.consensus.settings().compaction.retain;
        for lag in self.replication.lags().into_iter().filter(is_stuck) {
            self.consensus
                .peers()
                .catch_up(lag.id, CatchUp::release_log);
            retain = 0;
        }

        // Purge, but spare the entries that members need after their snapshots. Wait only briefly, because openraft delays
        // the purge while a follower reads those entries.
        let upto = || self.consensus.peers().spare_needed(self.purgeable(retain));
        while self.purge(upto()).await? && Instant::now() < wait_until {
            tokio::time::sleep(POLL_EVERY).await;
        }

        let last_in_snapshot = self.consensus.progress().durable().saturating_sub(1);
        Ok((last_in_snapshot, self.consensus.purged()))
    }

    /// Asks for snapshots until one has the entry `goal`. `began` is the start of the request, for the error.
    async fn snapshot_up_to(&self, goal: u64, began: Instant, until: Instant) -> Result<(), Error> {
        let lacks_goal = || self.consensus.progress().durable() <= goal;

        while lacks_goal() {
            let asked = self.consensus.raft().trigger().snapshot().await;
            asked.map_err(|_| Error::ShuttingDown)?;

            let ask_again = Instant::now() + FAST_RETRY_INTERVAL;
            while lacks_goal() && Instant::now() < ask_again {
                if Instant::now() >= until {
                    let timeout = began.elapsed();
                    return Err(Error::DeadlineExceeded { timeout });
                }
                tokio::time::sleep(POLL_EVERY).await;
            }
        }
        Ok(())
    }

    /// Returns the last index that a snapshot covers, except for the last `retain` bytes of the log.
    pub(super) fn purgeable(&self, retain: u64) -> Option<u64> {
        let last_in_snapshot = self.consensus.progress().durable().checked_sub(1);
        let last_not_retained = self.consensus.log().purgeable(retain);
        last_not_retained.min(last_in_snapshot)
    }

    /// Requests a purge up to an index. Returns whether there was anything left to purge.
    pub(super) async fn purge(&self, upto: Option<u64>) -> Result<bool, Error> {
        let Some(upto) = upto.filter(|upto| Some(*upto) > self.consensus.purged()) else {
            return Ok(false);
        };

        self.consensus.purge_log(upto).await?;
        Ok(true)
    }

    /// Compacts the log whenever it is due, until consensus stops.
    pub(crate) async fn compact_regularly(self: Arc<Self>) {
        let compaction = self.consensus.settings().compaction;
        let mut retention = Retention::new(&self.consensus, &self.replication);
        // The time of the request for a snapshot that is still awaited.
        let mut asked: Option<Instant> = None;
        let mut durable_before = 0;

        loop {
            tokio::time::sleep(CHECK_EVERY).await;

            // The wait for a snapshot ends when there is a new one, or when the request seems to be lost.
            let durable = self.consensus.progress().durable();
            if durable > durable_before || asked.is_some_and(|at| at.elapsed() > RETRY_INTERVAL) {
                asked = None;
            }
            durable_before = durable;

            // A snapshot is due if the log has grown enough since the last one, and the state has changed.
            let state_bytes = self.consensus.state_bytes();
            let log_bytes = self.consensus.log().bytes_from(durable);
            let is_due = asked.is_none()
                && self.consensus.applied() >= durable
                && log_bytes >= compaction.due(state_bytes);

            // Take it if the disk has room, and otherwise report it as postponed.
            let space = self.consensus.free_space();
            let fits = is_due && space.has(self.consensus.engine().persist_bytes());
            space.set_snapshot_postponed(is_due && !fits);
            if fits && self.consensus.raft().trigger().snapshot().await.is_ok() {
                asked = Some(Instant::now());
            }

            // Purge what the last snapshot covers, and no member needs.
            let upto = retention.retain(self.purgeable(compaction.retain));
            if !self.consensus.is_running() || self.purge(upto).await.is_err() {
                return;
            }
        }
    }
}
