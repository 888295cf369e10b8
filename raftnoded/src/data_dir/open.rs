//! Opens the log and the state of a data directory.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use raftnoded_base::{
    engine::{Batch, Engine, EngineError, Memory, remains::Remains},
    process::{
        failure::{DATA, Failure, SETTINGS},
        shell,
    },
};
use raftnoded_raft::{log::LogStore, machine::files::SnapshotFiles};
use raftnoded_state::state_machine;

use super::{
    damage::DamageFiles,
    identity::{Identity, Store},
};

pub(crate) struct Opened {
    pub(crate) log: LogStore,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) files: SnapshotFiles,
}

/// Opens the engine. The memory engine is empty. RocksDB fits its buffers into `memory`.
pub(crate) fn engine(path: &Path, store: Store, memory: u64) -> Result<Arc<dyn Engine>, Failure> {
    match store {
        Store::Memory => Ok(Arc::new(Memory::new())),
        #[cfg(feature = "rocksdb")]
        Store::Rocksdb => Ok(Arc::new(raftnoded_base::engine::RocksDb::open_within(
            &path.join("db"),
            memory,
            raftnoded_state::state_machine::allows_value_files,
        )?)),
        #[cfg(not(feature = "rocksdb"))]
        Store::Rocksdb => {
            let _ = (path, memory);
            Err(no_rocksdb())
        }
    }
}

/// Opens what is left of a damaged RocksDB store, without changing it. Also returns why it may be outdated.
#[cfg(feature = "rocksdb")]
pub(crate) fn rocksdb_remains(path: &Path) -> Result<(Remains, Option<EngineError>), Failure> {
    let path = path.join("db");
    raftnoded_base::engine::RocksDb::remains(&path).map_err(Failure::io("read", &path))
}

#[cfg(not(feature = "rocksdb"))]
pub(crate) fn rocksdb_remains(_: &Path) -> Result<(Remains, Option<EngineError>), Failure> {
    Err(no_rocksdb())
}

/// Returns the last resort for a damaged data directory, as a sentence without its period.
pub(crate) fn salvage_advice(path: &Path) -> String {
    format!(
        "Without a backup, `raftnoded extract {} --namespace NS` prints the keys that are still readable, and names \
         what is lost",
        shell::quoted(&path.to_string_lossy())
    )
}

/// Replaces the advice to join the other members if there are none. The layers that give it do not know the cluster.
pub(crate) fn advise_sole_member(failure: Failure, path: &Path) -> Failure {
    if !failure.advises_replacement() {
        return failure;
    }
    let alone = format!(
        "keep this data directory, and restore a backup into a new one with `raftnoded restore`. {}",
        salvage_advice(path)
    );

    let identity = Identity::read(path).ok().flatten();
    match identity.and_then(|identity| identity.membership) {
        // Only others can have shown that its data differs, even if it does not know them.
        Some(known) if known.differs => failure,
        Some(known) if known.peers.len() == 1 || known.is_solitary() => {
            failure.instead_of_replacement(&alone)
        }
        Some(_) => failure,
        None => failure.followed_by(format!("If there are no others, {alone}")),
    }
}

/// Checks that this program has a store.
pub(crate) fn check_store(store: Store) -> Result<(), Failure> {
    match store {
        Store::Rocksdb if !cfg!(feature = "rocksdb") => Err(no_rocksdb()),
        Store::Memory | Store::Rocksdb => Ok(()),
    }
}

fn no_rocksdb() -> Failure {
    Failure::new(
        SETTINGS,
        "this raftnoded was built without RocksDB; start it with --store memory, or build it with the \
         feature \"rocksdb\"",
    )
}

/// Opens everything, without a repair. `open_log` gets the directory of the log.
pub(crate) fn open(
    path: &Path,
    store: Store,
    memory: u64,
    cluster_id: u128,
    open_log: impl FnOnce(PathBuf) -> Result<LogStore, Failure>,
) -> Result<Opened, Failure> {
    let advise = |failure: Failure| {
        if !failure.is_damage {
            return failure;
        }
        let advice = salvage_advice(path);
        Failure::new(
            DATA,
            format!(
                "{failure}. If another member survives, start both as usual, because it may repair this one even without \
                 a majority. If that fails, use the directory of that member, or a backup. {advice}"
            ),
        )
    };
    let files = snapshot_files(path)?;
    let log = open_log(DamageFiles(path.to_owned()).current_log()).map_err(advise)?;
    let engine = state(path, store, memory, cluster_id, &files, &log).map_err(advise)?;
    Ok(Opened { log, engine, files })
}

/// Opens the directory of the snapshots.
pub(crate) fn snapshot_files(path: &Path) -> Result<SnapshotFiles, Failure> {
    let snapshot = path.join("snapshot");
    SnapshotFiles::open(snapshot.clone()).map_err(Failure::io("use", &snapshot))
}

/// Opens the state as it is on disk.
pub(crate) fn stored_state(
    path: &Path,
    store: Store,
    memory: u64,
    cluster_id: u128,
    files: &SnapshotFiles,
) -> Result<Arc<dyn Engine>, Failure> {
    let opened = engine(path, store, memory)?;
    if store == Store::Memory {
        files.load(&*opened, cluster_id)?;
    }
    Ok(opened)
}

/// Opens the state, and checks that the log continues it.
pub(crate) fn state(
    path: &Path,
    store: Store,
    memory: u64,
    cluster_id: u128,
    files: &SnapshotFiles,
    log: &LogStore,
) -> Result<Arc<dyn Engine>, Failure> {
    // RocksDB deletes the files that its state does not need. An outdated state must keep them for a salvage.
    if store == Store::Rocksdb
        && let Some(applied) = peek_applied(path)
    {
        check_continuity(applied, log, &path.join("db"))?;
    }

    let engine = stored_state(path, store, memory, cluster_id, files)?;
    let mut batch = Batch::new(&*engine);
    state_machine::initialize(&mut batch)?;
    let writes = batch.into_writes();
    if !writes.is_empty() {
        engine.write(writes)?;
    }

    let applied = state_machine::applied(&*engine)?.map(|entry| entry.index);
    let path = match store {
        Store::Memory => files.path(),
        Store::Rocksdb => path.join("db"),
    };
    check_continuity(applied, log, &path)?;
    Ok(engine)
}

/// Returns the index of the last entry in a RocksDB store, if it has one. Returns `None` if only a real open can tell.
#[cfg(feature = "rocksdb")]
fn peek_applied(path: &Path) -> Option<Option<u64>> {
    let view = raftnoded_base::engine::RocksDb::peek(&path.join("db"))?;
    let applied = state_machine::applied(&*view).ok()?;
    Some(applied.map(|entry| entry.index))
}

#[cfg(not(feature = "rocksdb"))]
fn peek_applied(_: &Path) -> Option<Option<u64>> {
    None
}

/// Fails if entries are missing between the state in `path` and the log.
fn check_continuity(applied: Option<u64>, log: &LogStore, path: &Path) -> Result<(), Failure> {
    let purged = log.purged().map(|entry| entry.index);
    if applied >= purged {
        return Ok(());
    }

    let found = applied.map_or_else(
        || "is missing or empty".to_owned(),
        |index| format!("shows the state of entry {index}"),
    );
    Err(Failure::damage(format!(
        "{} {found}, and the log begins after entry {}",
        path.display(),
        purged.unwrap_or(0)
    )))
}
