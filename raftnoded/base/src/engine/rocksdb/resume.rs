//! Resumes compactions after one has failed for lack of space.
//!
//! RocksDB then refuses each compaction whose input would not fit on the disk. That includes those that would drop
//! deleted values, so deletes never free space. It ends this state only when the input of the last compaction that it
//! has started fits. So a tiny compaction ends it. The crate has no other way, except to open the database again.
//!
//! After an exceeded quota, the database must be opened again, because RocksDB treats that error as fatal.

use ::rocksdb as rdb;

use super::{EngineError, LEVEL_0_TABLES, handle::Handle};
use crate::process::disk::names_quota;

/// No record has this key, and all are before it, those of the engine too. So a table with its tombstone overlaps no other.
const UNUSED_KEY: [u8; 16] = [0xff; 16];

/// The numbers of level 0 tables at which writes and flushes slow down and stop: RocksDB's defaults, and no limit.
const THROTTLED: [&str; 2] = ["20", "36"];
const UNTHROTTLED: [&str; 2] = ["1000000"; 2];

/// The state between two calls of [`Handle::resume`].
#[derive(Default)]
pub struct Attempts {
    /// The number of errors in the background. Each refused compaction is one.
    errors: u64,
    /// The sequence number after the last attempt, and that of the oldest view at the time. Another attempt can only
    /// succeed after further writes, or when that view has ended.
    sequence: u64,
    oldest_view: Option<u64>,
    is_unthrottled: bool,
}

impl Handle {
    /// See [`Engine::resume`](super::Engine::resume).
    pub fn resume(&self) -> bool {
        match self.background_error() {
            Some(error) if names_quota(error.as_ref()) => return false,
            // RocksDB repeats a flush by itself, so there is nothing to do.
            Some(_) => return true,
            None => {}
        }

        // Each refused compaction counts as an error, so a higher count means a failure since the last call.
        let attempts = &mut *self.attempts.lock();
        let errors = self.background_errors();
        let has_failed = std::mem::replace(&mut attempts.errors, errors) < errors;

        // Level 0 does not shrink while compactions fail, but deletes must still reach the tables. So lift the limits
        // on level 0 until the failures have ended and the level is small again.
        if has_failed && !attempts.is_unthrottled {
            attempts.is_unthrottled = true;
            self.throttle(UNTHROTTLED);
        } else if !has_failed && attempts.is_unthrottled && self.is_level_0_small() {
            attempts.is_unthrottled = false;
            self.throttle(THROTTLED);
        }

        // Try again only after further writes, or after the oldest view has ended. Otherwise the attempt cannot
        // succeed.
        let sequence = self.db.latest_sequence_number();
        let oldest_view = self.oldest_view().unwrap_or_default();
        let has_view_ended = attempts.oldest_view.is_some() && attempts.oldest_view != oldest_view;
        let has_writes = sequence > attempts.sequence || self.buffer.read().bytes() > 0;
        if has_failed && (has_writes || has_view_ended) {
            tracing::info!("repeating a compaction that has found no space");
            match self.compact_nothing() {
                Ok(sequence) => {
                    attempts.sequence = sequence;
                    attempts.oldest_view = oldest_view;
                }
                Err(error) => tracing::debug!(%error, "compactions not resumed"),
            }
        }

        true
    }

    fn is_level_0_small(&self) -> bool {
        self.level_0_tables() <= LEVEL_0_TABLES as u64
    }

    fn throttle(&self, [slowdown, stop]: [&str; 2]) {
        let options = [
            ("level0_slowdown_writes_trigger", slowdown),
            ("level0_stop_writes_trigger", stop),
        ];
        // They apply even if the disk has no room for their file.
        if let Err(error) = self.db.set_options(&options) {
            tracing::debug!(%error, "options of RocksDB not stored");
        }
    }

    /// Compacts a table that has only one tombstone. Returns its sequence number.
    fn compact_nothing(&self) -> Result<u64, EngineError> {
        self.flush()?;
        let mut batch = rdb::WriteBatch::default();
        batch.delete(UNUSED_KEY);
        self.write(batch)?;
        let sequence = self.db.latest_sequence_number();
        self.flush()?;
        let mut options = rdb::CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        self.db
            .compact_range_opt(Some(UNUSED_KEY), Some(UNUSED_KEY), &options);
        Ok(sequence)
    }
}
