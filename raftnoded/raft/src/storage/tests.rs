//! The storage that openraft uses: its own conformance suite on both stores, and the memory of an install.

use std::{path::Path, pin::pin, sync::Arc};

use openraft::{
    StorageError,
    storage::RaftStateMachine,
    testing::log::{StoreBuilder, Suite},
};
use raftnoded_base::{
    engine::{Batch, Engine, Memory},
    wal::Options,
};
use raftnoded_state::{hub::Hub, state_machine};
use tempfile::TempDir;

use super::{
    log::LogStore,
    machine::{Machine, SnapshotData, files::SnapshotFiles},
};
use crate::types::{SnapshotMeta, TypeConfig};

struct Stores<F> {
    engine: F,
    volatile: bool,
}

impl<F> StoreBuilder<TypeConfig, LogStore, Machine, TempDir> for Stores<F>
where
    F: Fn(&Path) -> Arc<dyn Engine> + Send + Sync,
{
    async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError<TypeConfig>> {
        let directory = TempDir::new().unwrap();
        let log = LogStore::open(
            directory.path().join("wal"),
            Options {
                segment_bytes: 64 << 10,
                fsync: true,
            },
            Box::new(|error| panic!("{error}")),
        )
        .unwrap();
        let files = SnapshotFiles::open(directory.path().join("snapshot")).unwrap();
        let engine = (self.engine)(&directory.path().join("db"));
        Ok((
            directory,
            log,
            Machine::new(
                engine,
                7,
                files,
                self.volatile,
                super::clock::monotonic(),
                Hub::new(1 << 20, 0),
            )
            .unwrap(),
        ))
    }
}

#[tokio::test]
async fn the_suite_passes_on_the_memory_store() {
    Suite::test_all(Stores {
        engine: |_: &Path| Arc::new(Memory::default()) as _,
        volatile: true,
    })
    .await
    .unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_install_waits_until_no_build_has_the_old_state() {
    let engine = |_: &Path| {
        let engine = Memory::default();
        let mut batch = Batch::new(&engine);
        state_machine::initialize(&mut batch).unwrap();
        engine.write(batch.into_writes()).unwrap();
        Arc::new(engine) as _
    };
    let volatile = true;
    let (_directory, _log, mut machine) = Stores { engine, volatile }.build().await.unwrap();
    let (meta, view) = (SnapshotMeta::default(), machine.engine().snapshot());
    let builder = machine.get_snapshot_builder().await;
    let mut install = pin!(machine.install_snapshot(&meta, SnapshotData::View(view)));
    // The paused clock advances only when no blocking task runs.
    let early = tokio::time::timeout(std::time::Duration::from_secs(1), &mut install);
    assert!(early.await.is_err());
    drop(builder);
    install.await.unwrap();
}

#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn the_suite_passes_on_the_rocksdb_store() {
    Suite::test_all(Stores {
        engine: |path: &Path| Arc::new(raftnoded_base::engine::RocksDb::open(path).unwrap()) as _,
        volatile: false,
    })
    .await
    .unwrap();
}
