//! A temporary engine with records of a backup: in memory if they are few, and otherwise on disk.

use std::{fs, ops::Bound::Unbounded, path::PathBuf, sync::Arc, thread};

use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::{
    runtime::Builder,
    signal::unix::{SignalKind, signal},
};

use super::{Source, unreadable};
use crate::{
    config::Store,
    data_dir::open,
    engine::{Aborted, Engine, Memory, Record},
    process::{
        failure::{DATA, Failure, SETTINGS},
        memory,
    },
    state_machine::Excerpt,
};

/// The most memory for records, if RocksDB can take them instead.
const MAX_IN_MEMORY: u64 = 64 << 20;

/// The memory that a state may take, for each byte of its snapshot.
const MEMORY_PER_BYTE: u64 = 2;

/// The directories that a signal removes.
static DIRECTORIES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Clones share the engine.
#[derive(Clone)]
pub(crate) struct Scratch {
    pub(super) engine: Arc<dyn Engine>,
    /// Declared last, so that it is removed after the engine is closed.
    directory: Option<Arc<TempDir>>,
}

impl Scratch {
    /// Reads a backup once, to its end.
    pub(super) fn load(source: &Source, namespace: &str) -> Result<Self, Failure> {
        if let Source::Replayed { scratch, .. } = source {
            return Ok(scratch.clone());
        }
        let excerpt = Excerpt::new(source.open()?, namespace);
        let records = excerpt.map_err(|error| unreadable(error, source))?;
        Self::of(records.map(|record| record.map_err(|error| unreadable(error, source))))
    }

    /// Stores records that are in key order.
    pub(super) fn of(
        mut rest: impl Iterator<Item = Result<Record, Failure>>,
    ) -> Result<Self, Failure> {
        let limit = memory::default_limit(memory::available());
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
            true => Self::in_memory(),
            false => Self::on_disk(limit)?,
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

    /// Returns an empty engine for a whole state whose snapshot has this size. `limit` is the memory for data on
    /// this machine.
    pub(super) fn for_state(bytes: u64, limit: u64) -> Result<Self, Failure> {
        match bytes.saturating_mul(MEMORY_PER_BYTE) <= room_for_state(limit) {
            true => Ok(Self::in_memory()),
            false => Self::on_disk_for_state(limit),
        }
    }

    /// Moves a whole state to the disk if it has outgrown the memory.
    pub(super) fn make_room(&mut self, limit: u64) -> Result<(), Failure> {
        if self.directory.is_some() || self.engine.memory_bytes() <= room_for_state(limit) {
            return Ok(());
        }
        let larger = Self::on_disk_for_state(limit)?;
        let records = self.engine.scan(Unbounded, Unbounded, false);
        let mut records = records.map(|record| record.map_err(|_| Aborted));
        larger.engine.replace(&mut records).map_err(no_room)?;
        drop(records);
        *self = larger;
        Ok(())
    }

    /// Leaves memory for the RocksDB that a restore fills from this one.
    fn on_disk_for_state(limit: u64) -> Result<Self, Failure> {
        Self::on_disk(limit / 2)
    }

    fn in_memory() -> Self {
        Self {
            engine: Arc::new(Memory::new()),
            directory: None,
        }
    }

    fn on_disk(memory: u64) -> Result<Self, Failure> {
        open::check_store(Store::Rocksdb).map_err(|_| {
            let message =
                "the data does not fit into memory; use a raftnoded that was built with RocksDB";
            Failure::new(SETTINGS, message)
        })?;
        let directory = TempDir::with_prefix("raftnoded-extract-").map_err(no_room)?;
        remove_on_signal(directory.path().to_owned()).map_err(|error| Failure::new(1, error))?;
        Ok(Self {
            engine: open::engine(directory.path(), Store::Rocksdb, memory).map_err(no_room)?,
            directory: Some(Arc::new(directory)),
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

pub(super) fn no_room(error: impl std::fmt::Display) -> Failure {
    let message = format!(
        "the data is large, so it needs temporary files; set $TMPDIR to a directory with room for it: {error}"
    );
    Failure::new(DATA, message)
}

/// Removes a directory and ends the process at Ctrl-C, SIGTERM or a hangup. Its files are large, and not encrypted.
fn remove_on_signal(directory: PathBuf) -> std::io::Result<()> {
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
