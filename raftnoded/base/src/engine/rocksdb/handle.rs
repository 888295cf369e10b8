//! An open database: its writes, its properties and its errors.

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

pub struct Handle {
    // Declared before `files`, so that the database is closed before its files are deleted.
    pub(super) db: rdb::DB,
    pub(super) values: Values,
    files: Files,
    /// A view or scan of `db` must begin under this lock. Then it has no write that is newer than the buffer.
    pub(super) buffer: RwLock<Buffer>,
    /// Locked while writes leave the buffer. That may wait for the disk, so readers never take it.
    draining: Mutex<()>,
    is_closing: AtomicBool,
    /// Whether there was a flush since the last [`free_waste`](Self::free_waste).
    has_flushed: AtomicBool,
    /// The number of [errors](Self::background_errors) after which RocksDB is known to take writes.
    overcome_errors: AtomicU64,
    pub(super) recent: Recent,
    pub(super) presence: Presence,
    pub(super) attempts: Mutex<Attempts>,
    pub(super) damage: Damage,
}

/// The first damage that was found in a database.
#[derive(Default)]
pub(super) struct Damage(OnceLock<String>);

impl Damage {
    /// Converts an error, and remembers it if it is damage. Many callers drop their errors.
    pub(super) fn note(&self, action: &'static str, error: rdb::Error) -> EngineError {
        let error = fault(action, error);
        self.inspect(&error);
        error
    }

    /// The same, for a result whose error needs no conversion.
    pub(super) fn remember<T>(&self, result: Result<T, EngineError>) -> Result<T, EngineError> {
        result.inspect_err(|error| self.inspect(error))
    }

    fn inspect(&self, error: &EngineError) {
        if let EngineError::Damaged { .. } = error {
            self.0.get_or_init(|| error.to_string());
        }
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

    /// The same, for a key of the engine's user. The reader has begun in `epoch`.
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
        // Refuse the writes if RocksDB has stopped. That check would wait for a drain, so run it only after new errors.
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

    /// Drains the buffer before it is full, and starts what must follow.
    pub fn drain_early(&self) -> Result<(), EngineError> {
        self.drain()?;

        // Only a flush frees value files, and the replay of a log asks for none.
        if self.values.is_overdue() {
            return self.persist();
        }

        // The check starts the flush of the full memtable.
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
            let may_wait = !self.is_closing();
            match self.write_nothing() {
                Err(error) if may_wait && error.kind() == rdb::ErrorKind::Incomplete => {}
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

    /// Writes the buffer and the memtables to disk, and deletes the value files that are no longer needed.
    pub fn flush(&self) -> Result<(), EngineError> {
        self.drain()?;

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
        let is_busy = self.has_flushed.swap(false, Ordering::Relaxed);
        if is_busy || self.values.are_few() {
            return Ok(());
        }

        // The waste shows only when the deletes have left the buffer.
        self.drain()?;
        if self.values.wasteful_files(Tolerance::Usual).is_empty() || self.values.is_held_up() {
            return Ok(());
        }
        self.persist()?;

        // That flush does not make the store busy.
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
        // It is 0 without views, and also for a view from before the first drain.
        Ok(oldest.filter(|_| self.number(rdb::properties::NUM_SNAPSHOTS) > 0))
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
