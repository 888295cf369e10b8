//! Keeps room for the files that the store is going to write, and frees disk space when it is short.
//!
//! A delete alone frees nothing: the value stays in the log, and in a snapshot or a table. The store must first write
//! new files. So the room for them is [measured](Reclaimer::measure_regularly), and does not count as free. While
//! space is low, each member [writes them](Reclaimer::reclaim_regularly) without waiting for more log.
//!
//! A follower that lacks room stops at an entry that adds data, and never reaches the deletes behind it. So the leader
//! compacts for it, too, and purges its log when the data has shrunk. The follower then gets a snapshot.

use std::{
    io::{self, Read},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use common::types::Lag;
use raftnoded_base::{
    engine::{Engine, Rewritten},
    process::{
        disk::Level,
        thresholds::{reserve, snapshot},
    },
};
use tokio::time::sleep;

use super::{compaction::Compactor, voters::VoterSpace};
use crate::{
    core::{consensus::Consensus, replication::Replication},
    types::blocking::run_blocking,
};

/// The pause after a measurement, as a multiple of its duration.
const MEASURE_PAUSE: u32 = 5;

/// How often the need for a pass is checked, and how often a step that waits is checked.
const CHECK_EVERY: Duration = Duration::from_millis(250);
const POLL_EVERY: Duration = Duration::from_millis(20);

/// How long a step may wait. The next pass tries again.
const PATIENCE: Duration = Duration::from_secs(10);

/// A compaction does not report that it has failed. So it is repeated after this time, even without new entries.
const REPEAT_AFTER: Duration = Duration::from_secs(30);

/// How often a store that has run out of space is resumed. RocksDB itself checks the disk as often.
const RESUME_EVERY: Duration = Duration::from_secs(5);

/// How long the leader's snapshot for a follower that lacks room may take.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// A whole snapshot is not worth less space than this.
const MIN_GAIN: u64 = 1 << 20;

/// Returns the pause after a pass that took this long. While writes still work, passes must not slow them.
fn pause(level: Level, took: Duration) -> Duration {
    let seconds = Duration::from_secs;
    match level {
        Level::Ok => Duration::MAX,
        Level::Low => (took * 20).clamp(seconds(2), seconds(3600)),
        Level::Full | Level::Exhausted => took.clamp(seconds(1), seconds(5)),
    }
}

/// Returns whether the data has shrunk so far that a follower may have room for its snapshot.
fn has_shrunk(bytes: u64, largest: u64, is_incremental: bool) -> bool {
    let shrinkage = if is_incremental {
        snapshot::SHRINKAGE_WITH_TABLES
    } else {
        snapshot::SHRINKAGE
    };
    bytes < largest - shrinkage.of(largest)
}

/// Returns the free space that a second copy of the tables needs. Blocks.
fn copy_bytes(engine: &dyn Engine) -> u64 {
    let tables = engine.table_bytes();
    // All other files belong to a draft or a compaction, and have only borrowed their space.
    let borrowed = engine.disk_bytes().saturating_sub(tables);
    snapshot::COPY.of(tables).saturating_sub(borrowed)
}

/// Turns deletes into free disk space.
pub struct Reclaimer {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
    compactor: Arc<Compactor>,
    voter_space: Arc<VoterSpace>,
}

impl Reclaimer {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        replication: &Arc<Replication>,
        compactor: &Arc<Compactor>,
        voter_space: &Arc<VoterSpace>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            replication: Arc::clone(replication),
            compactor: Arc::clone(compactor),
            voter_space: Arc::clone(voter_space),
        })
    }

    /// Tells the disk how much room the store needs.
    pub async fn measure_regularly(self: Arc<Self>) {
        // The last index of the log at the previous measurement.
        let mut last = 0;

        loop {
            let engine = Arc::clone(self.consensus.engine());
            let files = self.consensus.files().clone();
            let space = Arc::clone(self.consensus.free_space());
            let is_incremental = self.is_incremental();
            let has_peers = self
                .consensus
                .server_state()
                .membership_config
                .nodes()
                .count()
                > 1;

            // The measurement replaces the bytes that are `counted` as pending now. It misses the entries that are not
            // applied yet, so those stay pending.
            let counted = space.pending_bytes();
            let unapplied = self
                .consensus
                .log()
                .bytes_from(self.consensus.applied() + 1);

            let measuring = run_blocking(move || {
                let began = Instant::now();

                // A snapshot that is being written has taken a part of its room already, so that part is subtracted.
                let taken = if is_incremental {
                    0
                } else {
                    files.incoming_bytes()
                };
                let bytes = engine.persist_bytes().saturating_sub(taken);
                space.keep_store_room(bytes, engine.compaction_bytes());
                space.set_copy_bytes(if has_peers { copy_bytes(&*engine) } else { 0 });
                space.settle_pending(counted, unapplied);
                began.elapsed()
            });
            let took = measuring.await.unwrap_or_default();

            // Measure more often while the log grows, but pause longer after a slow measurement.
            let before = std::mem::replace(&mut last, self.consensus.log().last_index());
            let pause = self.consensus.free_space().disk().pause(before != last);
            sleep(pause.max(PATIENCE.min(took * MEASURE_PAUSE))).await;
        }
    }

    /// Frees the space of old entries and deleted values while the disk is low on space.
    pub async fn reclaim_regularly(self: Arc<Self>) {
        // The applied index and the size of the state before the last complete pass.
        let mut reclaimed = None;
        let mut ended = Instant::now();
        let mut took = Duration::ZERO;
        let mut largest = 0;

        loop {
            sleep(CHECK_EVERY).await;
            let is_needed = self.relieve_followers(&mut largest).await;
            let durable = self.consensus.progress().durable();

            // The level decides the pause between two passes. It is raised where a pass is more urgent than the disk
            // shows.
            let level = match self.consensus.free_space().disk_level() {
                // The log must not fill the disk during a long pause, so a long log gets the short pause.
                Level::Low
                    if self.consensus.log().bytes_from(durable)
                        > self
                            .consensus
                            .free_space()
                            .disk()
                            .threshold(reserve::LONG_LOG) =>
                {
                    Level::Full
                }
                // In the next two cases, writes wait for this pass, even if another member leads.
                Level::Low if self.voter_space.has_large_caches() => Level::Full,
                Level::Low if self.consensus.free_space().disk_awaits_deleted() => Level::Full,
                // Deleted data takes the room for a copy of the store, and a pass frees that room.
                Level::Ok if self.consensus.free_space().awaits_room_for_copy() => Level::Full,
                // A follower lacks room. The snapshot that the leader offers is as large as its files, so compact them.
                Level::Ok if is_needed && self.is_incremental() => Level::Low,
                level => level,
            };
            if ended.elapsed() < pause(level, took) {
                continue;
            }

            let applied = self.consensus.applied();
            let size = self.consensus.engine().persist_bytes();
            if self.consensus.free_space().disk().spare() == 0 {
                self.shorten_log().await;
            }

            // Skip the pass if it cannot gain anything, or if its new files do not fit. `gain` is the log that a
            // snapshot would purge, plus the amount by which the state has shrunk.
            let may_gain = reclaimed.is_none_or(|(index, bytes): (u64, u64)| {
                let gain = self.consensus.log().bytes_from(durable) + bytes.saturating_sub(size);
                if self.is_incremental() {
                    applied > index || ended.elapsed() > REPEAT_AFTER
                } else {
                    applied > index && gain >= MIN_GAIN
                }
            });
            // A whole snapshot needs no margin. It is worth a try if it barely fits, because nothing else frees space.
            let margin = u64::from(self.is_incremental()) * MIN_GAIN;
            if !may_gain || self.consensus.free_space().disk().free() < size + margin {
                // The room for a whole snapshot shrinks with the data, so its space counts as reclaimed without a pass.
                // Tables need a compaction for that.
                if may_gain && self.is_incremental() {
                    self.voter_space.note_unreclaimed(applied);
                } else {
                    self.voter_space.note_reclaimed(applied);
                }
                continue;
            }

            let began = Instant::now();
            took = Duration::ZERO;
            match self.reclaim(applied).await {
                Ok(()) => {
                    reclaimed = Some((applied, size));
                    took = began.elapsed();

                    // Wait until the log is purged and the disk is measured again. Only then does the space count as
                    // free.
                    sleep(CHECK_EVERY).await;
                    self.voter_space.note_reclaimed(applied);
                }
                // A debug message is enough: the alarm for the disk stays, and a fault of the store stops the member at
                // its next write.
                Err(error) => {
                    tracing::debug!(%error, "disk space not reclaimed");
                    self.voter_space.note_unreclaimed(applied);
                }
            }
            ended = Instant::now();
        }
    }

    /// Lets followers that lack room for the log continue with a snapshot, once the data has shrunk from its `largest`
    /// size. Returns whether there is such a follower.
    async fn relieve_followers(&self, largest: &mut u64) -> bool {
        let mut stuck = self.replication.lags();

        // Forget the largest size only if all followers are well. A member that is silent for a moment may still lack
        // room.
        let is_well = |lag: &Lag| {
            lag.behind <= self.consensus.timeouts().commit() && !self.replication.lacks_room(lag)
        };
        if self.consensus.leads() && stuck.iter().all(is_well) {
            *largest = 0;
        }

        stuck.retain(|lag| {
            self.replication.lacks_room(lag) && lag.behind > self.consensus.timeouts().commit()
        });

        // With files on disk, refresh the size of the snapshot that the leader offers.
        if !stuck.is_empty() && self.consensus.engine().may_block() {
            let engine = Arc::clone(self.consensus.engine());
            if let Ok(bytes) = run_blocking(move || engine.disk_bytes()).await {
                self.consensus
                    .progress()
                    .snapshot_bytes
                    .store(bytes, Ordering::Relaxed);
            }
        }
        let bytes = self
            .consensus
            .progress()
            .offered_bytes(&**self.consensus.engine());
        *largest = bytes.max(*largest);

        // Compact if a stuck follower still waits for the log, so that it gets a snapshot instead. A new leader may not
        // know where a follower stands, so an unknown position counts, too.
        let purged = self.consensus.log().purged().map(|it| it.index);
        if stuck
            .iter()
            .any(|lag| lag.matched.is_none() || lag.matched >= purged)
            && has_shrunk(bytes, *largest, self.is_incremental())
            && self.consensus.free_space().disk().spare() > 0
            && self
                .compactor
                .compact(Instant::now() + SNAPSHOT_TIMEOUT)
                .await
                .is_ok()
        {
            *largest = bytes;
        }

        !stuck.is_empty()
    }

    /// Resumes the store whenever it has run out of space. Returns when it must be opened again for that.
    pub async fn resume_store(&self) {
        // Only an engine with files needs space.
        if !self.consensus.engine().may_block() {
            return std::future::pending().await;
        }
        loop {
            sleep(RESUME_EVERY).await;
            let engine = Arc::clone(self.consensus.engine());
            let files = self.consensus.files().clone();
            let disk = self.consensus.free_space().disk();
            let resume = move || -> io::Result<bool> {
                // A flush does that, too, but an idle or full store has none.
                engine.delete_unused_files();

                let bytes = engine.persist_bytes() + MIN_GAIN;
                if disk.free() < bytes {
                    return Ok(false);
                }
                if engine.resume() {
                    if disk.free() >= bytes + engine.compaction_bytes() {
                        engine.free_waste();
                    }
                    return Ok(false);
                }

                // The file system does not report a quota, so only a write shows that there is room. The next
                // start repeats the compaction that may have exceeded it.
                let bytes = bytes + engine.compaction_bytes();
                let mut probe = files.incoming()?;
                io::copy(&mut io::repeat(1).take(bytes), &mut probe)?;
                probe.finish().map(|_| true)
            };
            if let Ok(Ok(true)) = run_blocking(resume).await {
                return;
            }
        }
    }

    /// Purges most of the log that is kept for members that lag. No other space can be freed without writing a file.
    async fn shorten_log(&self) {
        let upto = self.compactor.purgeable(self.consensus.log_retain() / 4);

        // It fails only if consensus has stopped.
        let _ = self.compactor.purge(upto).await;
    }

    /// Takes a snapshot, after which the log is purged, and compacts the store.
    async fn reclaim(&self, applied: u64) -> io::Result<()> {
        let is_durable = || self.consensus.progress().durable() > applied;
        if !is_durable() {
            let asked = self.consensus.raft().trigger().snapshot().await;
            asked.map_err(io::Error::other)?;
        }

        // Wait for the snapshot. A large one takes long, so the timeout restarts while its file exists. One that has
        // failed leaves no file, and runs into the timeout.
        let mut since = Instant::now();
        while !is_durable() {
            let files = self.consensus.files().clone();
            if run_blocking(move || files.incoming_bytes()).await? > 0 {
                since = Instant::now();
            }
            wait(since, "the snapshot").await?;
        }

        // Compact the store in steps. Each step blocks, so the compaction moves to another thread and back.
        let mut next = self.consensus.engine().compact();
        let mut since = Instant::now();
        while let Some(mut compaction) = next {
            if self.consensus.free_space().disk().level() == Level::Exhausted {
                return Err(io::ErrorKind::StorageFull.into());
            }

            let step;
            (step, next) = run_blocking(move || (compaction.step(), Some(compaction))).await?;
            match step.map_err(io::Error::other)? {
                Rewritten::Blocked => wait(since, "an older view").await?,
                Rewritten::Percent(_) => since = Instant::now(),
                // The last user of a replaced store deletes its files, so drop the compaction outside the runtime.
                Rewritten::Replaced | Rewritten::All => {
                    return run_blocking(move || drop(next)).await;
                }
            }
        }

        Ok(())
    }

    /// Returns whether the store writes only its changes for a snapshot.
    fn is_incremental(&self) -> bool {
        self.consensus.settings().compaction.incremental
    }
}

/// Pauses before the next check, or fails if the wait has taken too long.
async fn wait(since: Instant, what: &str) -> io::Result<()> {
    if since.elapsed() > PATIENCE {
        return Err(io::Error::other(format!("{what} takes too long")));
    }
    sleep(POLL_EVERY).await;
    Ok(())
}
