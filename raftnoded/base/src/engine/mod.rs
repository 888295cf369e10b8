//! Ordered byte storage for the state machine: one trait, two engines.
//!
//! An engine maps byte strings to byte strings, in order. It knows nothing about namespaces,
//! commands or Raft.
//!
//! # Invariants
//!
//! - A write is atomic, also after a crash.
//! - After a crash, the engine has everything up to some write, and nothing after it.
//!   [`Engine::persist`] makes all earlier writes survive a crash.
//! - A [`View`] never changes.
//! - Engines with the same content return the same scans.
//!
//! # Caveats
//!
//! - There is no write-ahead log here. The applied position is written with the data, and the Raft
//!   log replays what a crash removed. So the log may be purged only up to a finished `persist`.
//! - There is one writer. Reads may run on any thread.
//! - The memory engine persists nothing. The caller writes snapshot files.

mod batch;
mod key;
pub mod memory;
mod merge;
pub mod prefetch;
pub mod remains;
#[cfg(feature = "rocksdb")]
pub mod rocksdb;
pub mod testing;
#[cfg(test)]
mod tests;
mod tree;

use std::iter;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::Duration;

use crate::process::failure::{DATA, Failure};
pub use batch::{Batch, Lock, Writes};
pub use key::RawKey;
pub use memory::Memory;
#[cfg(feature = "rocksdb")]
pub use rocksdb::RocksDb;

/// When a client should retry while the member loads a snapshot.
const LOADING: Duration = Duration::from_millis(100);

/// A larger batch blocks readers for more than about ten milliseconds.
const LARGE_BATCH: usize = 10_000;

/// A shared byte string.
pub type Slice = Arc<[u8]>;

/// A key and its value.
pub type Record = (RawKey, Slice);

/// The records of a range, in key order. An error ends it.
pub type Scan<'a> = Box<dyn Iterator<Item = Result<Record, EngineError>> + 'a>;

/// The content of an engine at one moment.
pub type View = Arc<dyn Reader>;

/// A short range whose number of records is known.
pub struct Stretch {
    pub keys: Range<RawKey>,
    pub records: usize,
}

/// Takes the index of a [`Stretch`], and the key and the value of one of its records.
pub type Visitor<'a> = dyn FnMut(usize, &[u8], &[u8]) -> Result<(), EngineError> + 'a;

/// Keys, each after a number that the caller has chosen.
pub type Numbered<'a> = dyn Iterator<Item = (usize, RawKey)> + 'a;

/// Takes the number of such a key, and its value. It must not read from the engine, which may be locked.
pub type Prefetched<'a> = dyn FnMut(usize, &Slice) + 'a;

impl Stretch {
    fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        (
            Bound::Included(&self.keys.start),
            Bound::Excluded(&self.keys.end),
        )
    }

    /// Passes on the records with a scan of their own.
    fn visit(
        &self,
        reader: &(impl Reader + ?Sized),
        index: usize,
        visitor: &mut Visitor<'_>,
    ) -> Result<(), EngineError> {
        let (start, end) = self.bounds();
        for record in reader.scan(start, end, false).take(self.records) {
            let (key, value) = record?;
            visitor(index, &key, &value)?;
        }
        Ok(())
    }
}

/// Reads of an engine, of a pinned [`View`] of it, or of a [`Batch`] laid over either.
pub trait Reader: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError>;

    /// Returns the records between the bounds, ascending, or descending if `reverse`. Later writes
    /// are not visible.
    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_>;

    /// Passes on the records of many stretches, in order. An engine may need much less time than for a scan of each,
    /// above all if the stretches ascend.
    fn visit(&self, stretches: &[Stretch], visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
        for (index, stretch) in stretches.iter().enumerate() {
            stretch.visit(self, index, visitor)?;
        }
        Ok(())
    }

    /// Returns true only if there is no record from `first` to `last`. It may return false if that takes long to tell.
    fn is_vacant(&self, _first: &[u8], _last: &[u8]) -> bool {
        false
    }

    /// Announces that these keys are read next, and passes on the values that it comes across. It may skip any key.
    fn prefetch(&self, _keys: &mut Numbered<'_>, _found: &mut Prefetched<'_>) {}
}

/// An ordered key-value engine.
pub trait Engine: Reader {
    /// Returns the value of `--store`.
    fn name(&self) -> &'static str;

    /// Writes all of `writes` or nothing. A crash may undo it. Errors other than
    /// [`EngineError::Full`] are permanent: the member must stop.
    fn write(&self, writes: Writes) -> Result<(), EngineError>;

    /// Returns the current content, in constant time.
    fn snapshot(&self) -> View;

    /// The same, for a reader that passes many records once. It leaves the caches to other readers.
    fn bulk_snapshot(&self) -> View {
        self.snapshot()
    }

    /// The same, for a reader that must not wait long. Its reads fail with [`EngineError::Interrupted`] after a few
    /// that may have needed a disk.
    fn quick_snapshot(&self) -> View {
        self.snapshot()
    }

    /// Makes all earlier writes survive a crash, if the engine has files.
    fn persist(&self) -> Result<(), EngineError>;

    /// Replaces the whole content, atomically and durably. Views keep the old content. After an
    /// error, the engine does, too.
    fn replace(
        &self,
        records: &mut dyn Iterator<Item = Result<Record, Aborted>>,
    ) -> Result<(), ReplaceError>;

    /// Begins a [`replace`](Self::replace) in two steps, if the engine has files. Writes continue between them.
    fn draft(self: Arc<Self>) -> Option<Box<dyn Draft>> {
        None
    }

    /// Returns the bytes of the tables and large values that have the current content. A copy takes about as much.
    fn table_bytes(&self) -> u64 {
        0
    }

    /// Frees the memory of the records whose keys start with one of these bytes, ahead of a
    /// [`replace`](Self::replace). Until then, reading them may fail with [`EngineError::Released`].
    fn release(&self, _first_bytes: Range<u8>) {}

    /// Starts to remove the values that were deleted or replaced so far from the files, if the engine has files.
    fn rewrite(&self) -> Option<Box<dyn Rewrite>> {
        None
    }

    /// Starts to free the disk space of the values that were deleted or replaced so far, if the engine has files.
    /// Unlike a [`rewrite`](Self::rewrite), it skips the files that no change has touched.
    fn compact(&self) -> Option<Box<dyn Rewrite>> {
        None
    }

    /// Repeats the work in the background that has failed for lack of space. Returns `false` if the engine must be
    /// opened again for that. Blocks.
    fn resume(&self) -> bool {
        true
    }

    /// Deletes the files that ended views have kept, and the spare ones of an idle store. It must be called regularly,
    /// and needs no free space. Blocks.
    fn delete_unused_files(&self) {}

    /// Starts to free the space of replaced values, unless the store is so busy that it does that anyway. It must be
    /// called regularly, if there is room to persist and to compact.
    fn free_waste(&self) {}

    /// Returns the free disk space that it takes to make the content survive a crash, approximately.
    fn persist_bytes(&self) -> u64 {
        0
    }

    /// Returns the free disk space that the next compaction may take for a while. Blocks.
    fn compaction_bytes(&self) -> u64 {
        0
    }

    /// Returns the memory that the engine takes, approximately. Views may take more.
    fn memory_bytes(&self) -> u64 {
        0
    }

    /// Returns the memory that the engine would take for this many records and bytes.
    fn memory_for(&self, _records: u64, _bytes: u64) -> u64 {
        self.memory_bytes()
    }

    /// Reads all files from the disk, as a restart would find them. Blocks.
    fn verify(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Rewrites all files from the caches and the open files. Writes wait for it. Blocks.
    fn renew(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Returns the first [`EngineError::Damaged`] that any reader, the writer or a compaction has met.
    fn damage(&self) -> Option<String> {
        None
    }

    /// Returns whether reads and writes may wait for a disk.
    fn may_block(&self) -> bool;

    /// Returns the bytes of the engine's files, approximately.
    fn disk_bytes(&self) -> u64;
}

/// The next content of an engine. Its files are deleted unless it is committed. Both methods block.
pub trait Draft: Send + Sync {
    /// Stores all records durably.
    fn load(
        &mut self,
        records: &mut dyn Iterator<Item = Result<Record, Aborted>>,
    ) -> Result<(), ReplaceError>;

    /// Replaces the content of the engine with the loaded records, atomically and durably.
    fn commit(&mut self) -> Result<(), EngineError>;
}

/// See [`Engine::rewrite`]. It does not block reads or writes.
pub trait Rewrite: Send {
    /// Does the next part of the work. Blocks.
    fn step(&mut self) -> Result<Rewritten, EngineError>;
}

/// The progress of a [`Rewrite`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rewritten {
    /// A view or scan keeps old values.
    Blocked,
    Percent(usize),
    /// The content was replaced, and needs a new rewrite.
    Replaced,
    All,
}

/// The source of an [`Engine::replace`] gave up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Aborted;

/// Why the content was not replaced.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    #[error("reading the records failed; the old content was kept")]
    Aborted,
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// A fault of the storage. The member must stop, because its state may differ from that of the
/// others.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[cfg(feature = "rocksdb")]
    #[error("cannot {action} {}: {source}; check the disk and its permissions, then restart", path.display())]
    Io {
        action: &'static str,
        path: std::path::PathBuf,
        source: std::io::Error,
    },
    #[cfg(feature = "rocksdb")]
    #[error(
        "rocksdb failed to {action}: {message}; check disk space and disk health, then restart"
    )]
    RocksDb {
        action: &'static str,
        message: String,
    },
    /// The disk has no space. The content is unchanged, and the call can be repeated.
    #[error("the disk is full: {reason}; free some disk space")]
    Full { reason: String },
    /// A file does not match its checksums, is missing, or has an unreadable sector. Other members have sound copies.
    #[error("{what} is damaged: {reason}")]
    Damaged { what: String, reason: String },
    /// A record is invalid, although its file is sound. All members may have it, so a repair would not help.
    #[error("damaged data in {what}: {reason}; restore this member from the others or a backup")]
    Corrupt { what: String, reason: String },
    /// The records make room for a snapshot. Only readers get this error, and it is not permanent.
    #[error("the member is loading a snapshot")]
    Released,
    /// An earlier write failed.
    #[error("the {engine} engine stopped after an earlier error; restart the node")]
    Stopped { engine: &'static str },
    /// No fault: a reader has reached the limit of [`Batch::interrupt_at`] or [`Engine::quick_snapshot`].
    #[error("the reader has reached its limit of work")]
    Interrupted,
    /// No fault: a read of a batch has met a [`Lock`].
    #[error("the records are locked by revision {revision}")]
    Locked { revision: u64 },
}

impl From<EngineError> for common::Error {
    fn from(error: EngineError) -> Self {
        if let EngineError::Locked { revision } = error {
            return Self::Locked { revision };
        }
        // The member restarts for a repair, so the client should ask another one.
        if let EngineError::Damaged { .. } = error {
            return Self::ShuttingDown;
        }
        if let EngineError::Released = error {
            return Self::Overloaded {
                reason: error.to_string(),
                retry_after: LOADING,
            };
        }
        Self::Internal {
            message: error.to_string(),
        }
    }
}

impl From<EngineError> for Failure {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Damaged { .. } => Self::damage(error),
            EngineError::Full { .. } => Self::new(DATA, error).for_lack_of_space(true),
            _ => Self::new(DATA, error),
        }
    }
}

/// Concatenates byte strings, with one allocation.
pub fn join(parts: &[&[u8]]) -> Slice {
    let length = parts.iter().map(|part| part.len()).sum();
    let mut joined: Slice = iter::repeat_n(0, length).collect();
    if let Some(mut place) = Arc::get_mut(&mut joined) {
        for part in parts {
            let (start, rest) = place.split_at_mut(part.len());
            start.copy_from_slice(part);
            place = rest;
        }
    }
    joined
}

/// Returns whether no key can be between the bounds. `BTreeMap::range` panics on such ranges.
pub(crate) fn is_empty_range(start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
    match (start, end) {
        (Bound::Unbounded, Bound::Excluded(end)) => end.is_empty(),
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Included(start) | Bound::Excluded(start), Bound::Excluded(end))
        | (Bound::Excluded(start), Bound::Included(end)) => start >= end,
    }
}
