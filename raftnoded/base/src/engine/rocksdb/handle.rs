//! An open database: its writes, its properties and its errors.
//!
//! A write reaches the disk in three steps. A crash loses it until the last one, and the Raft log then replays it.
//!
//! | function | where the write is then |
//! | --- | --- |
//! | [`Handle::store`] | in our [`Buffer`], in memory |
//! | [`Handle::drain`] | in a memtable of RocksDB, also in memory |
//! | [`Handle::flush`] | in a table on disk |
//!
//! The buffer consists of *layers*, each with the writes of whole batches. A drain moves one layer at a time. It locks
//! `draining` first, and then `buffer` only for moments, so that no reader waits for the disk.
//!
//! A large value goes into a separate file of [`Values`]. RocksDB then has only a *placeholder* under its key. Replaced
//! values stay in those files as *waste*, until a file is emptied and a flush frees it.
//!
//! [`fault`] sorts the errors of RocksDB into damage, a full disk, and all others.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use ::rocksdb as rdb;
use parking_lot::{Mutex, RwLock};

use super::{
    EngineError, Sizes, Slice, Writes,
    buffer::{self, Buffer},
    manifest,
    presence::{Epoch, Presence},
    recent::Recent,
    resume::Attempts,
    values::{self, Values, waste::Tolerance},
};
use crate::{engine::LARGE_BATCH, process::disk::names_lack_of_space};

/// The pause between two checks whether RocksDB takes writes again.
const STOPPED_PAUSE: Duration = Duration::from_millis(1);

/// A database with its buffer and caches. The engine and its views share it, so it may outlive its replacement.
pub struct Handle {
    // Declared before `files`, so that the database is closed before its files are deleted.
    pub(super) db: rdb::DB,
    pub(super) values: Values,
    files: Files,
    /// The writes that RocksDB does not have yet. A view or scan of `db` must begin under this lock, so that it has no
    /// write that is newer than the buffer.
    pub(super) buffer: RwLock<Buffer>,
    /// Locked while writes leave the buffer. That may wait for the disk, so readers never take it.
    draining: Mutex<()>,
    is_closing: AtomicBool,
    /// Whether there was a flush since the last [`free_waste`](Self::free_waste).
    has_flushed: AtomicBool,
    /// The number of [errors](Self::background_errors) after which RocksDB is known to take writes.
    overcome_errors: AtomicU64,
    /// The cache of recent records.
    pub(super) recent: Recent,
    /// The filter of all keys: a Bloom filter that spares RocksDB most lookups of absent keys.
    pub(super) presence: Presence,
    /// The attempts to resume after a lack of space.
    pub(super) attempts: Mutex<Attempts>,
    pub(super) damage: Damage,
}

/// The first damage that was found in a database.
#[derive(Default)]
pub(super) struct Damage(OnceLock<String>);

impl Damage {
    /// Converts an error, and remembers it if it is damage. So damage is reported even if the caller drops the error.
    pub(super) fn note(&self, action: &'static str, error: rdb::Error) -> EngineError {
        let error = fault(action, error);
        self.keep_if_damage(&error);
        error
    }

    /// Returns a result unchanged, and remembers its error if that is damage.
    pub(super) fn remember<T>(&self, result: Result<T, EngineError>) -> Result<T, EngineError> {
        result.inspect_err(|error| self.keep_if_damage(error))
    }

    fn keep_if_damage(&self, error: &EngineError) {
        if let EngineError::Damaged { .. } = error {
            self.0.get_or_init(|| error.to_string());
        }
    }
}

/// The directory of a database. Dropping this deletes the directory if the database is obsolete.
struct Files {
    path: PathBuf,
    obsolete: AtomicBool,
}

impl Drop for Files {
    fn drop(&mut self) {
        if self.obsolete.load(Ordering::Acquire) {
            // Ignore a failed removal, because the next open deletes what is left.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

impl Handle {
    /// Opens a database and its value files for reads and writes.
    pub fn open(
        options: &rdb::Options,
        path: PathBuf,
        sizes: Sizes,
        limits: values::Limits,
    ) -> Result<Self, EngineError> {
        manifest::check(&path)?;
        let db = rdb::DB::open(options, &path).map_err(|error| fault("open its files", error))?;
        let values = Values::list(&path, limits)?;
        values.recover(&db)?;
        Ok(Self::new(db, values, path, sizes))
    }

    /// Opens a database without changing its files. No other instance may write to it.
    pub fn open_read_only(
        options: &rdb::Options,
        path: PathBuf,
        values: Values,
    ) -> Result<Self, EngineError> {
        manifest::check(&path)?;
        let db = rdb::DB::open_for_read_only(options, &path, false);
        let db = db.map_err(|error| fault("open its files", error))?;
        Ok(Self::new(db, values, path, Sizes::FULL))
    }

    fn new(db: rdb::DB, values: Values, path: PathBuf, sizes: Sizes) -> Self {
        let obsolete = AtomicBool::new(false);
        Self {
            db,
            values,
            files: Files { path, obsolete },
            buffer: RwLock::default(),
            draining: Mutex::default(),
            is_closing: AtomicBool::new(false),
            has_flushed: AtomicBool::new(false),
            overcome_errors: AtomicU64::new(0),
            recent: Recent::new(sizes.recent),
            presence: Presence::new(sizes.presence),
            attempts: Mutex::default(),
            damage: Damage::default(),
        }
    }

    /// Marks the database, so that its files are deleted when the handle is dropped.
    pub fn make_obsolete(&self) {
        self.files.obsolete.store(true, Ordering::Release);
    }

    pub fn is_obsolete(&self) -> bool {
        self.files.obsolete.load(Ordering::Acquire)
    }

    pub fn path(&self) -> &Path {
        &self.files.path
    }

    /// Returns a record as RocksDB has it. That may be a placeholder.
    pub fn get(
        &self,
        key: &[u8],
        options: &rdb::ReadOptions,
    ) -> Result<Option<Slice>, EngineError> {
        let found = self.db.get_pinned_opt(key, options);
        let found = found.map_err(|error| self.damage.note("read", error))?;
        Ok(found.map(|value| Slice::from(&*value)))
    }

    /// Like [`get`](Self::get), but asks the filter of all keys first. The key must be one that a caller of the engine
    /// has chosen, not one of the engine's own records.
    ///
    /// `epoch` identifies the content of the filter when the reader began. A filter that was rebuilt since then is ignored.
    pub fn look_up(
        &self,
        key: &[u8],
        epoch: Epoch,
        options: impl FnOnce() -> rdb::ReadOptions,
    ) -> Result<Option<Slice>, EngineError> {
        // The filter of all keys answers most lookups of absent keys, which every put of a new key makes.
        if self.presence.excludes(key, epoch) {
            return Ok(None);
        }

        let found = self.get(key, &options())?;
        if found.is_none() {
            self.presence.count_miss();
        }
        Ok(found)
    }

    /// Stores all writes or none. The buffer gets them if they fit in `limit` bytes. Calls must not overlap.
    pub fn store(&self, writes: &Writes, limit: usize) -> Result<(), EngineError> {
        // Refuse the writes if RocksDB has stopped. The check is an empty write to RocksDB, which would queue behind a
        // running drain. So make it only if RocksDB has counted new errors.
        let errors = self.background_errors();
        if errors > self.overcome_errors.load(Ordering::Relaxed) {
            self.check_background()?;
            self.overcome_errors.store(errors, Ordering::Relaxed);
        }

        let bytes: usize = writes
            .iter()
            .map(|(key, value)| buffer::size(key, value))
            .sum();

        // Drain the buffer until the writes fit. They then keep fitting, because only this function adds to the buffer.
        let fits = || writes.len() <= LARGE_BATCH && self.buffer.read().memory() + bytes <= limit;
        if !fits() {
            self.drain_until(fits)?;
        }

        // Writes that still do not fit go directly into RocksDB. The drain has then emptied the buffer, so they overtake
        // no earlier write.
        self.recent.write(writes.iter(), || {
            if !fits() {
                return self.write_records(writes.iter(), bytes);
            }
            self.buffer.write().add(writes);
            Ok(())
        })
    }

    /// Moves all earlier writes from the buffer into RocksDB. That changes nothing for readers.
    pub fn drain(&self) -> Result<(), EngineError> {
        self.drain_until(|| false)
    }

    /// Drains the buffer before it is full, and starts a flush if one is due. A background thread runs this.
    pub fn drain_early(&self) -> Result<(), EngineError> {
        self.drain()?;

        // Flush now if the value files waste far too much. Only a flush frees them, and the replay of a log asks for none.
        if self.values.is_overdue() {
            return self.persist();
        }

        // The check makes an empty write, which starts the flush of a full memtable.
        self.check_background()
    }

    /// Moves the layers of the buffer into RocksDB, oldest first, until `is_enough` returns true.
    fn drain_until(&self, is_enough: impl Fn() -> bool) -> Result<(), EngineError> {
        let _draining = self.draining.lock();

        // Drain only the layers that exist now, or steady writes would keep the loop running. A layer stays in the buffer
        // until RocksDB has it, so readers always find its writes.
        let layers = self.buffer.read().layer_count();
        for _ in (0..layers).take_while(|_| !is_enough()) {
            let layer = self.buffer.write().freeze();
            self.write_records(layer.writes(), layer.bytes())?;
            self.buffer.write().release();
        }
        Ok(())
    }

    /// Drains the buffer for the last time, unless that would have to wait. The Raft log replays what is missing.
    pub fn close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
        if let Err(error) = self.drain() {
            tracing::debug!(%error, "buffer of RocksDB dropped");
        }
    }

    pub fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    /// Writes a batch directly into RocksDB. It updates neither the buffer, nor the cache, nor the filter of all keys.
    ///
    /// So readers could miss a record that only this function has written. Use [`store`](Self::store) for the records
    /// of the engine's callers.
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
            // `Incomplete` means that a write would have to wait. Any other result is final.
            let may_wait = !self.is_closing();
            match self.write_nothing() {
                Err(error) if may_wait && error.kind() == rdb::ErrorKind::Incomplete => {}
                result => return result,
            }

            // RocksDB also says that if it only slows writes down. Such a wait ends by itself, so the write may proceed.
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

    /// Writes the buffer and the memtables to disk, and deletes the value files that are no longer needed.
    pub fn flush(&self) -> Result<(), EngineError> {
        self.drain()?;

        // List the empty value files before the flush, and retire them only after it. Until then, a crash could bring back
        // keys that refer to them.
        let empty = self.values.close_empty_files();
        self.db
            .flush()
            .map_err(|error| self.damage.note("flush", error))?;
        self.values.retire(empty);
        self.values.retired.delete_surplus();

        self.has_flushed.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Flushes, and then limits the waste in the value files.
    pub fn persist(&self) -> Result<(), EngineError> {
        self.flush()?;
        self.check_background()?;
        self.limit_waste()
    }

    /// Persists if the value files waste too much, and no flush has happened since the last call.
    ///
    /// Only a flush frees those files. Deletes add little to the log, so the next regular one may be days away.
    pub fn free_waste(&self) -> Result<(), EngineError> {
        // A store that flushes by itself needs no help, and neither does one with small value files.
        let is_busy = self.has_flushed.swap(false, Ordering::Relaxed);
        if is_busy || self.values.are_few() {
            return Ok(());
        }

        // Drain first, because the waste shows only when the deletes have left the buffer. A flush would not help while
        // views still hold many retired files.
        self.drain()?;
        if self.values.wasteful_files(Tolerance::Usual).is_empty() || self.values.is_held_up() {
            return Ok(());
        }
        self.persist()?;

        // Forget that flush, so that the next call does not take the store for busy.
        self.has_flushed.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Fails if a flush or compaction in the background has failed, and RocksDB takes no writes because of that.
    pub fn check_background(&self) -> Result<(), EngineError> {
        self.await_room()
            .map_err(|error| self.damage.note("write", error))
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

        // The number is 0 without views, but also for a view from before the first drain. So count the views, too.
        Ok(oldest.filter(|_| self.number(rdb::properties::NUM_SNAPSHOTS) > 0))
    }

    /// Returns the bytes of level 0 and of the level that it is merged into, rounded up.
    pub fn level_0_merge_bytes(&self) -> u64 {
        let base_level = self.number(rdb::properties::BASE_LEVEL);
        let report = self.db.property_value(rdb::properties::LEVELSTATS);
        let report = report.ok().flatten().unwrap_or_default();

        let mebibytes: u64 = report
            .lines()
            .filter_map(parse_level_size)
            .filter(|(level, _)| *level == 0 || *level == base_level)
            .map(|(_, size)| size)
            .sum();

        // The report has only whole MiB, so add one.
        (mebibytes + 1) << 20
    }

    /// Returns the error of a flush or compaction because of which RocksDB takes no writes.
    pub fn background_error(&self) -> Option<rdb::Error> {
        if self.background_errors() == 0 {
            return None;
        }

        // Only a write tells why a compaction has failed. `Incomplete` is no failure: the write would just have to wait.
        self.write_nothing()
            .err()
            .filter(|error| error.kind() != rdb::ErrorKind::Incomplete)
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

/// Returns the level and its size in MiB from a row of the report on levels, or `None` for a heading.
fn parse_level_size(row: &str) -> Option<(u64, u64)> {
    let mut numbers = row
        .split_whitespace()
        .map_while(|word| word.parse::<u64>().ok());

    let level = numbers.next()?;
    let _files = numbers.next()?;
    let mebibytes = numbers.next()?;
    Some((level, mebibytes))
}

/// Returns whether a message of RocksDB reports a damaged file. Its C interface gives no code.
pub(super) fn names_damage(message: &str) -> bool {
    message.starts_with("Corruption") || is_unreadable(message)
}

/// Returns whether a message of RocksDB says that a file is gone, or that the disk cannot read it.
pub(super) fn is_unreadable(message: &str) -> bool {
    // The message names both the operation and the error of the system. A failed write has the same errors.
    let reads = [
        "While pread",
        "While reading",
        "for random read:",
        "for sequentially reading:",
    ];
    let causes = [
        "Input/output error",
        "I/O error",
        "No such file or directory",
    ];

    let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| message.contains(phrase));
    has_any(&reads) && has_any(&causes)
}

/// Converts an error of RocksDB. `action` completes the sentence "rocksdb failed to ...".
///
/// The variant decides what follows: the member repairs damage, may repeat a call that found the disk full, and
/// otherwise stops. An open database uses [`Damage::note`], which also remembers damage.
pub fn fault(action: &'static str, error: rdb::Error) -> EngineError {
    if names_damage(error.as_ref()) {
        return EngineError::Damaged {
            what: "a file of RocksDB".into(),
            reason: error.into_string(),
        };
    }

    // The crate has no kind of error for a full disk, so search the message.
    if names_lack_of_space(error.as_ref()) {
        let reason = format!("rocksdb failed to {action}: {error}");
        return EngineError::Full { reason };
    }

    EngineError::RocksDb {
        action,
        message: error.into_string(),
    }
}
