//! Copies an old state, and converts the copy in place.
//!
//! The entries of users need no conversion. A copy of RocksDB shares their tables with the original,
//! so it needs little time, disk space and memory.

use std::{
    fs::{self, File},
    io::{self, BufReader},
    ops::Bound::{Excluded, Included, Unbounded},
    path::Path,
    sync::Arc,
};

use common::snapshot::SnapshotReader;
use raftnoded_base::{
    engine::{Batch, Engine, Record},
    process::failure::Failure,
};
use raftnoded_raft::machine::files::SnapshotFiles;
use raftnoded_state::state_machine::{
    self, SnapshotError,
    layout::keys::{Due, Key},
};

use super::{Result, records};
use crate::data_dir::{identity::Store, open};

/// The most records in one write to the engine.
const BATCH_RECORDS: usize = 4096;

/// Whether a conversion keeps client sessions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sessions {
    Keep,
    Drop,
}

/// The state in an old data directory.
pub(super) struct OldState<'a> {
    pub(super) data_dir: &'a Path,
    pub(super) store: Store,
    pub(super) cluster_id: u128,
}

impl OldState<'_> {
    /// Writes the converted state to another data directory, durably.
    pub(super) fn save(&self, to: &Path) -> Result<()> {
        let engine = self.copy(to, Sessions::Drop)?;
        let files = SnapshotFiles::open(to.join("snapshot"))?;
        if self.store == Store::Memory
            && let Some(applied) = state_machine::applied(&*engine)?
        {
            files.save(engine.snapshot(), self.cluster_id, applied.index + 1)?;
        }
        Ok(engine.persist()?)
    }

    /// Returns a converted copy, with its files below `to`.
    pub(super) fn copy(&self, to: &Path, sessions: Sessions) -> Result<Arc<dyn Engine>> {
        let database = self.data_dir.join("db");
        if database.try_exists()? {
            copy_database(&database, &to.join("db"))?;
        }
        let engine = open::engine(to, self.store, raftnoded_base::process::memory::available())?;
        let file = self.data_dir.join("snapshot/current.snap");
        if self.store == Store::Memory && file.try_exists()? {
            let path = file.display();
            self.load(File::open(&file)?, &*engine).map_err(|error| {
                Failure::replace_member(format!("{path} cannot be used: {error};"))
            })?;
        }
        convert(&*engine, sessions)?;
        Ok(engine)
    }

    fn load(&self, file: File, engine: &dyn Engine) -> Result<()> {
        let reader = SnapshotReader::of_any_release(BufReader::new(file))?;
        let (expected, found) = (self.cluster_id, reader.header().cluster_id);
        if found != expected {
            return Err(SnapshotError::ForeignCluster { expected, found }.into());
        }
        let header = state_machine::records_of(reader.header());
        let records = reader.map(|it| it.map(|(key, value)| (key[..].into(), value)));
        let all = header.into_iter().map(Ok).chain(records);
        in_batches(engine, all, |batch, (key, value)| {
            batch.put(key, value);
            Ok(())
        })
    }
}

/// Converts the records in an engine. An empty engine gets the first state.
pub(super) fn convert(engine: &dyn Engine, sessions: Sessions) -> Result<()> {
    let old = engine.snapshot();
    let first_entry = Key::Entry(0, &[]).encode();
    let after_entries = Key::Deadline(0, Due::Entry(0, &[])).encode();
    let before = old.scan(Unbounded, Excluded(&first_entry), false);
    let after = old.scan(Included(&after_entries), Unbounded, false);
    in_batches(engine, before.chain(after), |batch, (encoded, value)| {
        let key = Key::decode(&encoded)?;
        if !records::is_session(key) {
            let converted = records::convert(key, &value)?;
            if converted != value {
                batch.put(encoded, converted);
            }
        } else if sessions == Sessions::Drop {
            batch.delete(encoded);
        } else if let Key::Session(id) = key {
            records::convert_session(id, &value, batch)?;
        }
        Ok(())
    })?;
    let mut batch = Batch::new(engine);
    state_machine::initialize(&mut batch)?;
    Ok(engine.write(batch.into_writes())?)
}

/// Calls `change` with each record, and writes the changes in batches.
fn in_batches<E: std::error::Error + Send + Sync + 'static>(
    engine: &dyn Engine,
    records: impl Iterator<Item = Result<Record, E>>,
    change: impl Fn(&mut Batch<'_>, Record) -> Result<()>,
) -> Result<()> {
    let mut records = records.peekable();
    while records.peek().is_some() {
        let mut batch = Batch::new(engine);
        for record in records.by_ref().take(BATCH_RECORDS) {
            change(&mut batch, record?)?;
        }
        engine.write(batch.into_writes())?;
    }
    Ok(())
}

/// Copies a directory, durably. RocksDB never changes a table, so tables become hard links if the file
/// system has them.
pub(super) fn copy_database(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let (source, target) = (from.join(&name), to.join(&name));
        let is_table = source.extension().is_some_and(|it| it == "sst");
        if source.is_dir() {
            copy_database(&source, &target)?;
        } else if !is_table || fs::hard_link(&source, &target).is_err() {
            fs::copy(&source, &target)?;
            File::open(&target)?.sync_all()?;
        }
    }
    File::open(to)?.sync_all()
}
