//! An open database, its views and its scans. Each view and scan keeps the database open, even if
//! it is replaced.

#![allow(unsafe_code)] // Two self-references that the crate's lifetimes cannot express; see each.

use std::fs;
use std::mem;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use ::rocksdb as rdb;
use parking_lot::Mutex;

use super::{
    EngineError, Reader, Record, Scan, Slice, is_empty_range, recent::Recent, resume::Attempts,
};
use crate::process::disk::names_lack_of_space;

/// The number of tombstones after which [`Handle::is_vacant`] gives up.
const MAX_TOMBSTONES: u64 = 100;

/// The number of records that a quick view may read from RocksDB.
const QUICK_READS: u32 = 8;

/// The pause between two checks whether RocksDB takes writes again.
const STOPPED_PAUSE: Duration = Duration::from_millis(1);

pub struct Handle {
    // Declared before `files`, so that the database is closed before its files are deleted.
    pub(super) db: rdb::DB,
    files: Files,
    pub(super) recent: Recent,
    pub(super) attempts: Mutex<Attempts>,
    damage: Damage,
}

/// The first damage that was found in a database.
#[derive(Clone, Default)]
struct Damage(Arc<OnceLock<String>>);

impl Damage {
    /// Converts an error, and remembers it if it is damage. Many callers drop their errors.
    fn note(&self, action: &'static str, error: rdb::Error) -> EngineError {
        let error = fault(action, error);
        if let EngineError::Damaged { .. } = error {
            self.0.get_or_init(|| error.to_string());
        }
        error
    }
}

/// The directory of a database. If the database is obsolete, it is deleted at the end.
struct Files {
    path: PathBuf,
    obsolete: AtomicBool,
}

impl Drop for Files {
    fn drop(&mut self) {
        if self.obsolete.load(Ordering::Acquire) {
            // The next open deletes what is left.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

impl Handle {
    pub fn open(
        options: &rdb::Options,
        path: PathBuf,
        recent_bytes: usize,
    ) -> Result<Self, EngineError> {
        let db = rdb::DB::open(options, &path).map_err(|error| fault("open its files", error))?;
        Ok(Self::new(db, path, recent_bytes))
    }

    /// Opens a database without changing its files.
    pub fn open_read_only(options: &rdb::Options, path: PathBuf) -> Result<Self, EngineError> {
        let db = rdb::DB::open_for_read_only(options, &path, false);
        let db = db.map_err(|error| fault("open its files", error))?;
        Ok(Self::new(db, path, 0))
    }

    fn new(db: rdb::DB, path: PathBuf, recent_bytes: usize) -> Self {
        let obsolete = AtomicBool::new(false);
        Self {
            db,
            files: Files { path, obsolete },
            recent: Recent::new(recent_bytes),
            attempts: Mutex::default(),
            damage: Damage::default(),
        }
    }

    /// Deletes the files after the last read.
    pub fn make_obsolete(&self) {
        self.files.obsolete.store(true, Ordering::Release);
    }

    pub fn is_obsolete(&self) -> bool {
        self.files.obsolete.load(Ordering::Acquire)
    }

    pub fn path(&self) -> &Path {
        &self.files.path
    }

    pub fn get(
        &self,
        key: &[u8],
        options: &rdb::ReadOptions,
    ) -> Result<Option<Slice>, EngineError> {
        let found = self.db.get_pinned_opt(key, options);
        let found = found.map_err(|error| self.damage.note("read", error))?;
        Ok(found.map(|value| Slice::from(&*value)))
    }

    /// See [`Reader::is_vacant`].
    pub fn is_vacant(&self, first: &[u8], last: &[u8], mut options: rdb::ReadOptions) -> bool {
        options.set_max_skippable_internal_keys(MAX_TOMBSTONES);
        let (start, end) = (Bound::Included(first), Bound::Included(last));
        Rows::new(self, options, start, end, false).next().is_none()
    }

    pub fn write(&self, batch: rdb::WriteBatch) -> Result<(), EngineError> {
        self.await_room()
            .and_then(|()| self.db.write_without_wal(batch))
            .map_err(|error| self.damage.note("write", error))
    }

    /// Waits while RocksDB stops writes, until a flush or a compaction has ended.
    ///
    /// A write must not wait inside RocksDB. If the flush finds no space, the write would wait for the recovery, and the
    /// recovery would queue behind the write.
    fn await_room(&self) -> Result<(), rdb::Error> {
        loop {
            match self.write_nothing() {
                Err(error) if error.kind() == rdb::ErrorKind::Incomplete => {}
                result => return result,
            }
            // A mere slowdown ends by itself.
            if self.number(rdb::properties::IS_WRITE_STOPPED) == 0 {
                return Ok(());
            }
            thread::sleep(STOPPED_PAUSE);
        }
    }

    /// Starts the flush of a full memtable, as each write does. Fails with `Incomplete` instead of waiting.
    fn write_nothing(&self) -> Result<(), rdb::Error> {
        let mut options = rdb::WriteOptions::new();
        options.disable_wal(true);
        options.set_no_slowdown(true);
        self.db.write_opt(rdb::WriteBatch::default(), &options)
    }

    /// Writes the memtables to disk.
    pub fn flush(&self) -> Result<(), EngineError> {
        self.db
            .flush()
            .map_err(|error| self.damage.note("flush", error))
    }

    /// Fails if a flush or compaction in the background has failed, and RocksDB takes no writes because of that.
    pub fn check_background(&self) -> Result<(), EngineError> {
        self.write(rdb::WriteBatch::default())
    }

    /// Returns a property that is a number, or 0 if it is unknown.
    pub fn number(&self, name: &rdb::properties::PropName) -> u64 {
        let number = self.db.property_int_value(name);
        number.ok().flatten().unwrap_or(0)
    }

    /// Returns how many flushes and compactions have failed or were refused.
    pub fn background_errors(&self) -> u64 {
        self.number(rdb::properties::BACKGROUND_ERRORS)
    }

    pub fn level_0_tables(&self) -> u64 {
        self.number(&rdb::properties::num_files_at_level(0))
    }

    /// Returns the sequence number of the oldest view. A compaction keeps the values that it shows.
    pub fn oldest_view(&self) -> Result<Option<u64>, EngineError> {
        let oldest = self
            .db
            .property_int_value("rocksdb.oldest-snapshot-sequence");
        let oldest = oldest.map_err(|error| fault("list its views", error))?;
        // It is 0 without views.
        Ok(oldest.filter(|sequence| *sequence > 0))
    }

    /// Returns the bytes of level 0 and of the level that it is merged into, rounded up.
    pub fn level_0_merge_bytes(&self) -> u64 {
        let base = self.number(rdb::properties::BASE_LEVEL);
        let table = self.db.property_value(rdb::properties::LEVELSTATS);
        // A row has a level, its number of files, and their size in MiB.
        let mebibytes = |row: &str| {
            let mut numbers = row
                .split_whitespace()
                .map_while(|it| it.parse::<u64>().ok());
            let (level, size) = (numbers.next()?, numbers.nth(1)?);
            (level == 0 || level == base).then_some(size)
        };
        let table = table.ok().flatten().unwrap_or_default();
        (table.lines().filter_map(mebibytes).sum::<u64>() + 1) << 20
    }

    /// Returns the error of a flush or compaction because of which RocksDB takes no writes.
    pub fn background_error(&self) -> Option<rdb::Error> {
        if self.background_errors() == 0 {
            return None;
        }
        // Only a write tells why a compaction has failed.
        self.write_nothing()
            .err()
            .filter(|it| it.kind() != rdb::ErrorKind::Incomplete)
    }

    /// See [`Engine::damage`](super::Engine::damage).
    pub fn damage(&self) -> Option<String> {
        if let Some(error) = self.background_error() {
            self.damage.note("compact", error);
        }
        self.damage.0.get().cloned()
    }

    /// Returns the bytes in memtables and table readers.
    #[cfg(test)]
    pub fn memory_bytes(&self) -> u64 {
        [
            rdb::properties::CUR_SIZE_ALL_MEM_TABLES,
            rdb::properties::ESTIMATE_TABLE_READERS_MEM,
        ]
        .into_iter()
        .filter_map(|name| self.db.property_int_value(name).ok().flatten())
        .sum()
    }
}

/// The purpose of a view.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    Ordinary,
    /// It adds nothing to the cache of records, and its scans bypass the block cache.
    Bulk,
    /// It reads at most [`QUICK_READS`] records that are not in the cache of records.
    Quick,
}

pub struct Pinned {
    // Declared before `handle`, so that it is released while the database is open.
    snapshot: rdb::SnapshotWithThreadMode<'static, rdb::DB>,
    handle: Arc<Handle>,
    /// See [`Recent::version`].
    version: u64,
    usage: Usage,
    reads: AtomicU32,
}

impl Pinned {
    pub fn new(handle: Arc<Handle>, usage: Usage) -> Self {
        let version = handle.recent.version();
        let snapshot = handle.db.snapshot();
        // SAFETY: the snapshot borrows from the database in `handle`. The `Arc` in this struct
        // keeps it alive and in place, and is dropped later. No method returns the snapshot.
        let snapshot = unsafe {
            mem::transmute::<
                rdb::SnapshotWithThreadMode<'_, rdb::DB>,
                rdb::SnapshotWithThreadMode<'static, rdb::DB>,
            >(snapshot)
        };
        Self {
            snapshot,
            handle,
            version,
            usage,
            reads: AtomicU32::new(0),
        }
    }

    fn options(&self) -> rdb::ReadOptions {
        let mut options = rdb::ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        options
    }
}

impl Reader for Pinned {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        let read = || {
            let is_quick = self.usage == Usage::Quick;
            match is_quick && self.reads.fetch_add(1, Ordering::Relaxed) >= QUICK_READS {
                true => Err(EngineError::Interrupted),
                false => self.handle.get(key, &self.options()),
            }
        };
        match self.usage {
            Usage::Bulk => read(),
            Usage::Ordinary | Usage::Quick => self.handle.recent.get(key, self.version, read),
        }
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        if is_empty_range(start, end) {
            return Box::new(std::iter::empty());
        }
        if self.usage == Usage::Quick {
            return Box::new(std::iter::once(Err(EngineError::Interrupted)));
        }
        let mut options = self.options();
        // A snapshot stream reads everything once. It must not evict the blocks of requests, whose scans are narrow.
        options.fill_cache(self.usage != Usage::Bulk && is_narrow(start, end));
        Box::new(Rows::new(&self.handle, options, start, end, reverse))
    }

    fn is_vacant(&self, first: &[u8], last: &[u8]) -> bool {
        self.usage != Usage::Quick && self.handle.is_vacant(first, last, self.options())
    }
}

/// Returns whether all keys between the bounds start with the same byte.
fn is_narrow(start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
    let first = |bound: Bound<&[u8]>| match bound {
        Bound::Included(key) | Bound::Excluded(key) => key.first().copied(),
        Bound::Unbounded => None,
    };
    first(start).is_some_and(|byte| first(end) == Some(byte))
}

pub struct Rows<'a> {
    // Declared before `_owner`, so that it is released while the database is open.
    rows: rdb::DBRawIteratorWithThreadMode<'a, rdb::DB>,
    reverse: bool,
    place: Place,
    damage: Damage,
    _owner: Option<Arc<Handle>>,
}

/// The state of a scan.
enum Place {
    Before,
    On,
    End,
}

impl Rows<'static> {
    /// Scans with its own reference to the database.
    pub fn owned(
        handle: Arc<Handle>,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        reverse: bool,
    ) -> Self {
        let Rows {
            rows,
            reverse,
            place,
            damage,
            ..
        } = Rows::new(&handle, rdb::ReadOptions::default(), start, end, reverse);
        // SAFETY: the iterator borrows from the database in `handle`. `_owner` keeps it alive and
        // in place, and is dropped later. Records are copied, so nothing else borrows from it.
        let rows = unsafe {
            mem::transmute::<
                rdb::DBRawIteratorWithThreadMode<'_, rdb::DB>,
                rdb::DBRawIteratorWithThreadMode<'static, rdb::DB>,
            >(rows)
        };
        Rows {
            rows,
            reverse,
            place,
            damage,
            _owner: Some(handle),
        }
    }
}

impl<'a> Rows<'a> {
    fn new(
        handle: &'a Handle,
        mut options: rdb::ReadOptions,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        reverse: bool,
    ) -> Self {
        // RocksDB includes the lower bound and excludes the upper one. A key with a zero byte
        // appended is the next possible key.
        match start {
            Bound::Unbounded => {}
            Bound::Included(key) => options.set_iterate_lower_bound(key),
            Bound::Excluded(key) => options.set_iterate_lower_bound([key, &[0]].concat()),
        }
        match end {
            Bound::Unbounded => {}
            Bound::Included(key) => options.set_iterate_upper_bound([key, &[0]].concat()),
            Bound::Excluded(key) => options.set_iterate_upper_bound(key),
        }
        Rows {
            rows: handle.db.raw_iterator_opt(options),
            reverse,
            place: Place::Before,
            damage: handle.damage.clone(),
            _owner: None,
        }
    }
}

impl Iterator for Rows<'_> {
    type Item = Result<Record, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        match (&self.place, self.reverse) {
            (Place::Before, false) => self.rows.seek_to_first(),
            (Place::Before, true) => self.rows.seek_to_last(),
            (Place::On, false) => self.rows.next(),
            (Place::On, true) => self.rows.prev(),
            (Place::End, _) => return None,
        }
        if let Some((key, value)) = self.rows.item() {
            self.place = Place::On;
            return Some(Ok((key.into(), value.into())));
        }
        self.place = Place::End;
        let status = self.rows.status().err();
        status.map(|error| Err(self.damage.note("scan", error)))
    }
}

/// Returns whether a message of RocksDB says that a file is gone, or that the disk cannot read it.
pub(super) fn is_unreadable(message: &str) -> bool {
    let has = |words: &[&str]| words.iter().any(|it| message.contains(it));
    has(&[
        "While pread",
        "While reading",
        "for random read:",
        "for sequentially reading:",
    ]) && has(&[
        "Input/output error",
        "I/O error",
        "No such file or directory",
    ])
}

pub fn fault(action: &'static str, error: rdb::Error) -> EngineError {
    if error.kind() == rdb::ErrorKind::Corruption || is_unreadable(error.as_ref()) {
        return EngineError::Damaged {
            what: "a file of RocksDB".into(),
            reason: error.into_string(),
        };
    }
    // The crate has no kind for it.
    if names_lack_of_space(error.as_ref()) {
        let reason = format!("rocksdb failed to {action}: {error}");
        return EngineError::Full { reason };
    }
    EngineError::RocksDb {
        action,
        message: error.into_string(),
    }
}
