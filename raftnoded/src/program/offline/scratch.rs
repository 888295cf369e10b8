//! A temporary engine with records of a backup: in memory if they are few, and otherwise on disk.

use std::{fs, path::PathBuf, sync::Arc, thread};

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

pub(super) struct Scratch {
    pub(super) engine: Arc<dyn Engine>,
    /// Declared last, so that it is removed after the engine is closed.
    _directory: Option<TempDir>,
}

impl Scratch {
    /// Reads a backup once, to its end.
    pub(super) fn load(source: &Source, namespace: &str) -> Result<Self, Failure> {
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
            true => Self {
                engine: Arc::new(small),
                _directory: None,
            },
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

    fn on_disk(memory: u64) -> Result<Self, Failure> {
        open::check_store(Store::Rocksdb).map_err(|_| {
            let message = "the namespace does not fit into memory; use a raftnoded that was built with RocksDB";
            Failure::new(SETTINGS, message)
        })?;
        let directory = TempDir::with_prefix("raftnoded-extract-").map_err(no_room)?;
        remove_on_signal(directory.path().to_owned()).map_err(|error| Failure::new(1, error))?;
        Ok(Self {
            engine: open::engine(directory.path(), Store::Rocksdb, memory).map_err(no_room)?,
            _directory: Some(directory),
        })
    }
}

fn no_room(error: impl std::fmt::Display) -> Failure {
    let message = format!(
        "the namespace is large, so it needs temporary files; set $TMPDIR to a directory with room for it: {error}"
    );
    Failure::new(DATA, message)
}

/// Removes a directory and ends the process at Ctrl-C, SIGTERM or a hangup. Its files are large, and not encrypted.
fn remove_on_signal(directory: PathBuf) -> std::io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let kinds = [
        SignalKind::interrupt(),
        SignalKind::terminate(),
        SignalKind::hangup(),
    ];
    for kind in kinds {
        let (mut received, directory) =
            (runtime.block_on(async { signal(kind) })?, directory.clone());
        runtime.spawn(async move {
            received.recv().await;
            // The engine may create a file in between.
            let _ = (0..10).find(|_| fs::remove_dir_all(&directory).is_ok());
            std::process::exit(128 + kind.as_raw_value());
        });
    }
    let wait = move || runtime.block_on(std::future::pending::<()>());
    thread::Builder::new().spawn(wait).map(drop)
}
