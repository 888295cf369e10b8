//! A temporary engine with records of a backup: in memory if they are few, and otherwise on disk.

use std::{
    ffi::OsStr,
    fmt::Display,
    fs::{self, File},
    io,
    ops::Bound::Unbounded,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use parking_lot::Mutex;
use raftnoded_base::{
    engine::{Aborted, Engine, Memory, Record, Writes},
    process::{
        failure::{DATA, Failure, SETTINGS},
        memory,
    },
};
use raftnoded_state::state_machine::Excerpt;
use rustix::fs::{FlockOperation, flock, statvfs};
use tempfile::TempDir;
use tokio::{
    runtime::Builder,
    signal::unix::{SignalKind, signal},
};

use super::{Source, unreadable};
use crate::{config::Store, data_dir::open};

/// The most memory for records, if RocksDB can take them instead.
const MAX_IN_MEMORY: u64 = 64 << 20;

/// The memory that a state may take, for each byte of its snapshot.
const MEMORY_PER_BYTE: u64 = 2;

/// The disk space that a restore may take, for each byte of its state: for this engine, its compaction, and the result.
const DISK_PER_BYTE: u64 = 3;

/// The start of the name of each directory.
const PREFIX: &str = "raftnoded-scratch-";

/// The directories that a signal removes.
static DIRECTORIES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// The directories that may get temporary files, the preferred one first.
#[derive(Clone, Debug)]
pub(crate) struct Workplace(pub(crate) Vec<PathBuf>);

impl Workplace {
    /// Creates a directory for a state of this size: in the first place that has room, or else in the one with the most.
    fn create(&self, bytes: u64) -> Result<Directory, Failure> {
        let needed = bytes.saturating_mul(DISK_PER_BYTE);
        let room = |place: &Path| {
            let free = statvfs(place).map_or(0, |it| it.f_bavail.saturating_mul(it.f_frsize));
            free.min(needed)
        };

        self.0.iter().for_each(|place| remove_abandoned(place));
        let mut places = self.0.clone();
        places.sort_by_cached_key(|place| std::cmp::Reverse(room(place)));

        let mut failure = no_room("there is no place for them");
        for place in places {
            match Directory::create(&place) {
                Ok(directory) => return Ok(directory),
                Err(error) => failure = no_room(error),
            }
        }
        Err(failure)
    }
}

/// A temporary directory. Its lock tells other processes that it is in use.
struct Directory {
    temporary: TempDir,
    _lock: File,
}

impl Directory {
    fn create(place: &Path) -> io::Result<Self> {
        let temporary = TempDir::with_prefix_in(PREFIX, place)?;
        let lock = File::open(temporary.path())?;
        flock(&lock, FlockOperation::LockExclusive)?;
        remove_on_signal(temporary.path().to_owned())?;
        Ok(Self {
            temporary,
            _lock: lock,
        })
    }
}

/// Returns whether a name is that of such a directory.
pub(super) fn is_scratch(name: &OsStr) -> bool {
    name.to_str().is_some_and(|name| name.starts_with(PREFIX))
}

/// Removes the directories that killed processes have left in a place.
pub(super) fn remove_abandoned(place: &Path) {
    let entries = fs::read_dir(place).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| is_scratch(&entry.file_name())) {
        // A directory gets its lock before its files, so an empty one may be new.
        let path = entry.path();
        let has_files = fs::read_dir(&path).is_ok_and(|mut files| files.next().is_some());
        if has_files
            && let Ok(lock) = File::open(&path)
            && flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok()
        {
            let _ = fs::remove_dir_all(&path);
        }
    }
}

/// Clones share the engine.
#[derive(Clone)]
pub(crate) struct Scratch {
    pub(super) engine: Arc<dyn Engine>,
    workplace: Workplace,
    /// The memory for data on this machine.
    memory: u64,
    /// Declared last, so that it is removed after the engine is closed.
    directory: Option<Arc<Directory>>,
}

impl Scratch {
    /// Reads a backup once, to its end.
    pub(super) fn load(
        source: &Source,
        namespace: &str,
        workplace: &Workplace,
    ) -> Result<Self, Failure> {
        if let Source::Replayed { scratch, .. } = source {
            return Ok(scratch.clone());
        }
        let excerpt = Excerpt::new(source.open()?, namespace);
        let describe = |error| unreadable(error, source, namespace);
        let records = excerpt.map_err(describe)?;
        Self::of(records.map(|record| record.map_err(describe)), workplace)
    }

    /// Stores records that are in key order.
    pub(super) fn of(
        mut rest: impl Iterator<Item = Result<Record, Failure>>,
        workplace: &Workplace,
    ) -> Result<Self, Failure> {
        let empty = Self::empty(workplace);
        let limit = empty.memory;
        let room = match open::check_store(Store::Rocksdb) {
            Ok(()) => MAX_IN_MEMORY.min(limit / 4),
            Err(_) => limit,
        };
        let (small, mut first, mut bytes) = (Memory::new(), Vec::new(), 0);
        while bytes <= room
            && let Some(record) = rest.next()
        {
            let (key, value) = record?;
            bytes += small.memory_for(1, (key.len() + value.len()) as u64);
            first.push(Ok((key, value)));
        }
        let scratch = match bytes <= room {
            true => empty,
            false => empty.on_disk(bytes)?,
        };
        let mut invalid = None;
        let rest = rest.map(|record| {
            record.map_err(|error| {
                invalid = Some(error);
                Aborted
            })
        });
        let loaded = scratch.engine.replace(&mut first.into_iter().chain(rest));
        match invalid {
            Some(failure) => Err(failure),
            None => loaded.map(|()| scratch).map_err(no_room),
        }
    }

    /// Returns an empty engine in memory.
    pub(super) fn empty(workplace: &Workplace) -> Self {
        Self {
            engine: Arc::new(Memory::new()),
            workplace: workplace.clone(),
            memory: memory::default_limit(memory::available()),
            directory: None,
        }
    }

    /// Returns an empty engine for a whole state whose snapshot has this size.
    pub(super) fn for_state(bytes: u64, workplace: &Workplace) -> Result<Self, Failure> {
        let empty = Self::empty(workplace);
        match bytes.saturating_mul(MEMORY_PER_BYTE) <= room_for_state(empty.memory) {
            true => Ok(empty),
            false => empty.on_disk(bytes),
        }
    }

    /// Changes a whole state.
    pub(super) fn write(&mut self, writes: Writes) -> Result<(), Failure> {
        self.engine.write(writes).map_err(no_room)?;
        self.make_room()
    }

    /// Moves a whole state to the disk if it has outgrown the memory.
    pub(super) fn make_room(&mut self) -> Result<(), Failure> {
        let bytes = self.engine.memory_bytes();
        if self.directory.is_some() || bytes <= room_for_state(self.memory) {
            return Ok(());
        }

        let larger = self.on_disk(bytes)?;
        let records = self.engine.scan(Unbounded, Unbounded, false);
        let mut records = records.map(|record| record.map_err(|_| Aborted));
        larger.engine.replace(&mut records).map_err(no_room)?;
        drop(records);

        *self = larger;
        Ok(())
    }

    /// Returns an empty engine on disk, for at least this many bytes.
    fn on_disk(&self, bytes: u64) -> Result<Self, Failure> {
        open::check_store(Store::Rocksdb).map_err(|_| {
            let message =
                "the data does not fit into memory; use a raftnoded that was built with RocksDB";
            Failure::new(SETTINGS, message)
        })?;
        let directory = self.workplace.create(bytes)?;

        // The other half is for the RocksDB that a restore fills from this one.
        let engine = open::engine(directory.temporary.path(), Store::Rocksdb, self.memory / 2);
        Ok(Self {
            engine: engine.map_err(no_room)?,
            directory: Some(Arc::new(directory)),
            ..self.clone()
        })
    }
}

/// Returns the memory for a whole state. If RocksDB can take it instead, a member on this machine keeps its share.
fn room_for_state(limit: u64) -> u64 {
    match open::check_store(Store::Rocksdb) {
        Ok(()) => limit / 4,
        Err(_) => limit,
    }
}

pub(super) fn no_room(error: impl Display) -> Failure {
    let message = format!(
        "the data is large, so it needs temporary files, and they cannot be written: {error}. Free some space, or set \
         $TMPDIR to a directory with more room"
    );
    Failure::new(DATA, message)
}

/// Removes a directory and ends the process at Ctrl-C, SIGTERM or a hangup. Its files are large, and not encrypted.
fn remove_on_signal(directory: PathBuf) -> io::Result<()> {
    let mut directories = DIRECTORIES.lock();
    directories.push(directory);
    if directories.len() > 1 {
        return Ok(());
    }
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let kinds = [
        SignalKind::interrupt(),
        SignalKind::terminate(),
        SignalKind::hangup(),
    ];
    for kind in kinds {
        let mut received = runtime.block_on(async { signal(kind) })?;
        runtime.spawn(async move {
            received.recv().await;
            for directory in DIRECTORIES.lock().iter() {
                // The engine may create a file in between.
                let _ = (0..10).find(|_| fs::remove_dir_all(directory).is_ok());
            }
            std::process::exit(128 + kind.as_raw_value());
        });
    }
    let wait = move || runtime.block_on(std::future::pending::<()>());
    thread::Builder::new().spawn(wait).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_files_are_removed() {
        let place = tempfile::tempdir().unwrap();
        let abandoned = place.path().join(format!("{PREFIX}killed"));
        fs::create_dir_all(abandoned.join("db")).unwrap();

        let in_use = place.path().join(format!("{PREFIX}running"));
        fs::create_dir_all(in_use.join("db")).unwrap();
        let lock = File::open(&in_use).unwrap();
        flock(&lock, FlockOperation::LockExclusive).unwrap();

        remove_abandoned(place.path());
        assert!(in_use.exists() && !abandoned.exists());
    }
}
