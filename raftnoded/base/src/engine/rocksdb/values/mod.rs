//! Keeps large values in files of their own, so that each is written once.
//!
//! In a table, each compaction would copy a large value. A history would copy it once more when it is replaced. Here,
//! a table has only a [placeholder](index::PLACEHOLDER), and an index names the [place](Place) of the value. If a batch
//! removes a value from one key and gives the same bytes to another, only the index changes.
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
//!
//! # Invariants
//!
//! - A value is durable before a batch refers to it.
//! - A place belongs to at most one key. A place that has lost its key never gets another one in a later batch.
//! - A file is deleted only after a flush of the batch that emptied it, and after the views that know it.
//! - Readers of the engine see neither placeholders nor the index. So snapshots and comparisons are the same as
//!   without these files.

mod file;
pub(super) mod index;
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
pub(super) use file::{Place, ValueFile};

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
    pub fn of(&self, place: Place) -> Result<&ValueFile, EngineError> {
        let missing = || damaged(Path::new(&file::name(place.file)), "it is missing");
        self.0.get(&place.file).map(Arc::as_ref).ok_or_else(missing)
    }

    pub fn read(&self, place: Place) -> Result<Slice, EngineError> {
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
    /// The files that only views still need.
    retired: Mutex<Vec<Arc<ValueFile>>>,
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
        let mut files = BTreeMap::new();
        for entry in fs::read_dir(directory).map_err(failed("list", directory))? {
            let name = entry.map_err(failed("list", directory))?.file_name();
            if let Some(number) = name.to_str().and_then(file::number) {
                let stays_open = files.len() < limits.open_files;
                let file = ValueFile::open(directory, number, stays_open)?;
                files.insert(number, Arc::new(file));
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
            retired: Mutex::default(),
        })
    }

    /// Counts the values that have a key, and deletes the files without any. A crash may have left those.
    pub fn recover(&self, db: &rdb::DB) -> Result<(), EngineError> {
        let files = self.current();
        for owned in index::owners(db, rdb::ReadOptions::default(), 0..u64::MAX) {
            let (place, _) = owned?;
            files.of(place)?.recover(place)?;
        }
        drop(files);

        self.retire(self.close_empty_files());
        Ok(())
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
        // A batch is often as large as half a file.
        let has_room = |active: &Appender| active.file().usage().size < self.limits.file_bytes / 2;
        if let Some(active) = writer.active.take().filter(has_room) {
            return Ok(writer.active.insert(active));
        }

        // Each attempt on a full disk would otherwise leave an empty file.
        let files = self.current();
        let unused = files.iter().filter(|file| file.usage().size == 0);
        let unused = unused.map(|file| file.number).collect();
        drop(files);
        self.retire(unused);

        let number = writer.next_number;
        let open_files = self.current().iter().filter(|it| it.is_open()).count();
        let stays_open = open_files < self.limits.open_files;
        let appender = Appender::create(&self.directory, number, stays_open)?;
        writer.next_number += 1;

        Arc::make_mut(&mut self.files.write().0).insert(number, Arc::clone(appender.file()));
        Ok(writer.active.insert(appender))
    }

    /// Returns the numbers of the files in which no value has a key. They stay so.
    pub fn close_empty_files(&self) -> Vec<u64> {
        let mut writer = self.writer.lock();
        let is_empty = |file: &ValueFile| file.usage().live == 0;
        writer.active.take_if(|active| is_empty(active.file()));

        let files = self.current();
        let empty = files.iter().filter(|file| is_empty(file));
        empty.map(|file| file.number).collect()
    }

    /// Hides files from new views, and deletes them as soon as possible. No crash may bring back a reference to them.
    pub fn retire(&self, numbers: Vec<u64>) {
        for number in numbers {
            let mut retired = self.retired.lock();
            retired.extend(Arc::make_mut(&mut self.files.write().0).remove(&number));
        }
        self.delete_retired();
    }

    /// Deletes the retired files that no view has. The last view does not do that itself, because it may be in a hurry.
    pub fn delete_retired(&self) {
        self.retired
            .lock()
            .retain(|file| Arc::strong_count(file) > 1 || !file.delete());
    }
}
