//! Keeps large values in files of their own, so that each is written once.
//!
//! In a table, each compaction would copy a large value. A history would copy it once more when it is replaced. Here, a
//! table has only a [placeholder](index::PLACEHOLDER), and an index names the [place](ValueLocation) of the value. If a
//! batch removes a value from one key and gives the same bytes to another, only the index changes.
//!
//! RocksDB's blob files cannot pass a value from one key to another. They also free their space only in the order of
//! their age, which copies the values that never change again and again.
//!
//! | file | job |
//! | --- | --- |
//! | [`file`](mod@file) | Writes and reads the values of one file. |
//! | [`index`] | The records that connect keys and places. |
//! | [`write`](mod@write) | Takes the large values out of a batch. |
//! | [`waste`] | Frees the space of values that no key has. |
//! | [`retired`] | Deletes or recycles the files that have become empty. |
//!
//! # Invariants
//!
//! - A value is durable before a batch refers to it.
//! - A place belongs to at most one key. A later batch does not use it again, unless its file was recycled.
//! - A file is deleted or recycled only after a flush of the batch that emptied it, and after the views that know it.
//! - Readers of the engine see neither placeholders nor the index. So snapshots and comparisons are the same as
//!   without these files.

mod file;
pub(super) mod index;
mod retired;
pub(super) mod waste;
mod write;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use ::rocksdb as rdb;
use parking_lot::{Mutex, RwLock};

use super::directory::{damaged, failed};
use crate::engine::{EngineError, Slice};
use file::Appender;
pub(super) use file::{ValueFile, ValueLocation};
pub(super) use retired::NoSpares;
use retired::Retired;

/// Returns whether a store may have value files, given a lookup of its records. Older releases cannot read them.
pub type Gate = fn(&dyn Fn(&[u8]) -> Option<Slice>) -> bool;

/// The limits of the value files of a database.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub gate: Gate,
    /// The usual size of a file.
    pub file_bytes: u64,
    /// The most space that the disk can spare for values that no key has.
    pub waste_bytes: u64,
    /// The number of files that stay open.
    pub open_files: usize,
}

/// The value files at one moment, by their numbers. A clone takes constant time, and keeps them from being deleted.
#[derive(Clone, Default)]
pub(super) struct Files(Arc<BTreeMap<u64, Arc<ValueFile>>>);

impl Files {
    pub fn iter(&self) -> impl Iterator<Item = &Arc<ValueFile>> {
        self.0.values()
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the file of a place.
    pub fn of(&self, place: ValueLocation) -> Result<&ValueFile, EngineError> {
        let missing = || damaged(Path::new(&file::name(place.file)), "it is missing");
        self.0.get(&place.file).map(Arc::as_ref).ok_or_else(missing)
    }

    pub fn read(&self, place: ValueLocation) -> Result<Slice, EngineError> {
        self.of(place)?.read(place)
    }

    /// Returns the stored size of the values that have a key.
    pub fn live_bytes(&self) -> u64 {
        self.iter().map(|file| file.usage().live).sum()
    }

    /// Returns the stored size of the values that have none.
    pub fn waste_bytes(&self) -> u64 {
        self.iter().map(|file| file.usage().waste()).sum()
    }
}

/// The value files of a database.
pub(super) struct Values {
    directory: PathBuf,
    limits: Limits,
    /// A view must take its snapshot of RocksDB under this lock. Then it has each file that the snapshot refers to.
    pub files: RwLock<Files>,
    /// Locked while the index changes. That may wait for the disk, so readers never take it.
    writer: Mutex<Writer>,
    pub retired: Retired,
}

/// The destination of new values.
struct Writer {
    /// The newest file, unless it is closed.
    active: Option<Appender>,
    next_number: u64,
}

impl Values {
    /// Finds the files in the directory of a database, without changing them.
    pub fn list(directory: &Path, limits: Limits) -> Result<Self, EngineError> {
        Self::find(directory, limits, Err)
    }

    /// The same, but a file that cannot be opened counts as missing.
    pub fn list_readable(directory: &Path, limits: Limits) -> Result<Self, EngineError> {
        Self::find(directory, limits, |_| Ok(()))
    }

    /// `on_error` decides whether the search goes on after a file that cannot be opened.
    fn find(
        directory: &Path,
        limits: Limits,
        on_error: fn(EngineError) -> Result<(), EngineError>,
    ) -> Result<Self, EngineError> {
        let mut files = BTreeMap::new();
        for entry in fs::read_dir(directory).map_err(failed("list", directory))? {
            let name = entry.map_err(failed("list", directory))?.file_name();
            if let Some(number) = name.to_str().and_then(file::number) {
                let stays_open = files.len() < limits.open_files;
                match ValueFile::open(directory, number, stays_open) {
                    Ok(file) => drop(files.insert(number, Arc::new(file))),
                    Err(error) => on_error(error)?,
                }
            }
        }

        let writer = Writer {
            active: None,
            next_number: files.keys().next_back().map_or(1, |last| last + 1),
        };
        Ok(Self {
            directory: directory.to_owned(),
            limits,
            files: RwLock::new(Files(Arc::new(files))),
            writer: Mutex::new(writer),
            retired: Retired::default(),
        })
    }

    /// Counts the values that have a key, and deletes the files without any. A crash may have left those.
    pub fn recover(&self, db: &rdb::DB) -> Result<(), EngineError> {
        self.count(db)?;

        self.retire(self.close_empty_files());
        self.retired.delete_all();
        Ok(())
    }

    /// Fails if a file that `db` refers to has been deleted or recycled. Changes no file.
    pub fn probe(&self, db: &rdb::DB) -> Result<(), EngineError> {
        // A recycled file is overwritten from its start.
        for first in self.count(db)? {
            self.current().read(first)?;
        }
        Ok(())
    }

    /// Counts the values that have a key. Returns the first one of each file.
    fn count(&self, db: &rdb::DB) -> Result<Vec<ValueLocation>, EngineError> {
        let files = self.current();
        let mut firsts: Vec<ValueLocation> = Vec::new();
        for owned in index::owners(db, rdb::ReadOptions::default(), 0..u64::MAX) {
            let (place, _) = owned?;

            // The operator needs the whole path to put the file back.
            let missing = |_| {
                damaged(
                    &self.directory.join(file::name(place.file)),
                    "it is missing",
                )
            };
            files.of(place).map_err(missing)?.recover(place)?;

            if firsts.last().is_none_or(|last| last.file != place.file) {
                firsts.push(place);
            }
        }
        Ok(firsts)
    }

    pub fn current(&self) -> Files {
        self.files.read().clone()
    }

    /// Runs an action while no batch is on its way into RocksDB.
    pub fn between_batches(&self, action: impl FnOnce()) {
        let _writer = self.writer.lock();
        action();
    }

    /// Returns the file for the values of the next batch. A batch uses only one, so a failure is easy to undo.
    fn appender<'a>(&self, writer: &'a mut Writer) -> Result<&'a mut Appender, EngineError> {
        // A batch may be as large as half a file.
        let enough = self.limits.file_bytes / 2;
        if let Some(active) = writer.active.take().filter(|it| it.end() < enough) {
            return Ok(writer.active.insert(active));
        }

        // Each attempt on a full disk would otherwise leave an empty file.
        let unwritten = self.files_where(|file| file.usage().size == 0);
        if !unwritten.is_empty() {
            self.retire(unwritten);
            self.retired.delete_all();
        }

        let appender = match self.retired.recycle(enough) {
            Some(recycled) => recycled,
            None => self.create(writer)?,
        };
        let file = Arc::clone(appender.file());
        Arc::make_mut(&mut self.files.write().0).insert(file.number, file);
        Ok(writer.active.insert(appender))
    }

    fn create(&self, writer: &mut Writer) -> Result<Appender, EngineError> {
        // Slow views can keep many retired files open.
        let open_files = self.current().iter().filter(|it| it.is_open()).count();
        let stays_open = open_files + self.retired.open_files() < self.limits.open_files;

        let appender = Appender::create(&self.directory, writer.next_number, stays_open)?;
        writer.next_number += 1;
        Ok(appender)
    }

    fn files_where(&self, is_wanted: impl Fn(&ValueFile) -> bool) -> Vec<Arc<ValueFile>> {
        let files = self.current();
        files.iter().filter(|it| is_wanted(it)).cloned().collect()
    }

    /// Returns the files in which no value has a key. They stay so while the caller has them.
    pub fn close_empty_files(&self) -> Vec<Arc<ValueFile>> {
        let mut writer = self.writer.lock();
        let is_empty = |file: &ValueFile| file.usage().live == 0;
        writer.active.take_if(|active| is_empty(active.file()));

        self.files_where(is_empty)
    }

    /// Hides empty files from new views. No crash may bring back a reference to them.
    pub fn retire(&self, files: Vec<Arc<ValueFile>>) {
        for file in files {
            debug_assert_eq!(file.usage().live, 0);

            // A concurrent flush may have retired it already.
            let hide = || Arc::make_mut(&mut self.files.write().0).remove(&file.number);
            self.retired.add(hide);
        }
    }
}
