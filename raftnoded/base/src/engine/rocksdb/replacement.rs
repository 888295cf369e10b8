//! Builds a new database beside the current one, and switches to it.
//!
//! [`Draft::load`] fills the directory `db-N+1` and flushes it, while `db-N` keeps serving reads and writes.
//! [`Draft::commit`] then names the new directory in `CURRENT`. That rename is the one step that decides: a crash before it
//! leaves the old content, and a crash after it the new one.
//!
//! The new database has only the loaded records, so the switch discards the writes that `db-N` took during the load. A
//! caller that must keep them holds the lock of the writer throughout, and uses [`Replacement::switch`].

use std::{
    mem,
    ops::Deref,
    sync::{Arc, atomic::Ordering},
};

use super::{RocksDb, buffer, handle::Handle, options};
use crate::engine::{Aborted, Draft, EngineError, Record, ReplaceError};

/// The size of a batch when a snapshot is loaded.
const LOAD_BATCH_BYTES: usize = 4 << 20;

/// A [`Draft`] of RocksDB. It is loaded once, and then committed or dropped.
///
/// `E` is a reference to the engine, or an `Arc` for a draft that outlives the call.
pub(super) struct Replacement<E> {
    engine: E,
    /// The `N` of the new directory and its database, from the load until the switch.
    loaded: Option<(u64, Handle)>,
}

impl<E: Deref<Target = RocksDb>> Replacement<E> {
    pub(super) fn new(engine: E) -> Self {
        Self {
            engine,
            loaded: None,
        }
    }

    /// Makes the new database the current one. The caller must hold the lock of the writer.
    pub(super) fn switch(&mut self) -> Result<(), EngineError> {
        let engine = &*self.engine;
        engine.check_running()?;

        let (generation, fresh) = self
            .loaded
            .take()
            .expect("a draft is loaded before its commit");

        // Name the new directory in `CURRENT` before any write goes there.
        match engine.directory.switch(generation) {
            Ok(()) => {}
            // Nothing has changed, so keep the draft for another attempt.
            Err(error @ EngineError::Full { .. }) => {
                self.loaded = Some((generation, fresh));
                return Err(error);
            }
            // The rename may be durable or not. So both directories stay, and nothing more is written.
            failed => return engine.stop_on_error(failed),
        }

        let old = mem::replace(&mut *engine.current.write(), Arc::new(fresh));
        // Open views may still read the old database, so only mark it. The last view deletes its files.
        old.make_obsolete();
        Ok(())
    }
}

impl<E: Deref<Target = RocksDb> + Send + Sync> Draft for Replacement<E> {
    fn load(
        &mut self,
        records: &mut dyn Iterator<Item = Result<Record, Aborted>>,
    ) -> Result<(), ReplaceError> {
        let engine = &*self.engine;
        engine.check_running()?;

        // Start in an empty directory with a new number.
        let generation = engine.next_generation.fetch_add(1, Ordering::Relaxed);
        engine.directory.remove(generation)?;
        let options = options(&engine.cache, engine.sizes)?;
        let path = engine.directory.database(generation);

        // After an error, the handle is closed before its directory is removed.
        let filled = Handle::open(&options, path, engine.sizes, engine.limits)
            .map_err(ReplaceError::from)
            .and_then(|handle| fill(&handle, records).map(|()| handle));
        if filled.is_err() {
            // Ignore a failed removal, because the next open deletes what is left.
            let _ = engine.directory.remove(generation);
        }

        self.loaded = Some((generation, filled?));
        Ok(())
    }

    fn commit(&mut self) -> Result<(), EngineError> {
        let writer = Arc::clone(&self.engine.writer);
        let _writer = writer.lock();
        self.switch()
    }
}

impl<E> Drop for Replacement<E> {
    fn drop(&mut self) {
        // The draft was loaded but never committed, so let its handle delete the files.
        if let Some((_, handle)) = &self.loaded {
            handle.make_obsolete();
        }
    }
}

/// Writes all records into a new database, durably. They bypass the buffer, because nobody reads that database yet.
fn fill(
    handle: &Handle,
    records: &mut dyn Iterator<Item = Result<Record, Aborted>>,
) -> Result<(), ReplaceError> {
    let write = |batch: &mut Vec<Record>, bytes: usize| {
        let records = batch.drain(..).map(|(key, value)| (key, Some(value)));
        handle.write_records(records, bytes)
    };

    let (mut batch, mut bytes) = (Vec::new(), 0);
    for record in records {
        let (key, value) = record.map_err(|Aborted| ReplaceError::Aborted)?;

        // Write the batch when it is full, or when this key is out of order. The keys of a batch must ascend.
        let ascends = batch.last().is_none_or(|(last, _): &Record| *last < key);
        if bytes >= LOAD_BATCH_BYTES || !ascends {
            write(&mut batch, mem::take(&mut bytes))?;
        }

        bytes += buffer::size(&key, Some(&value));
        batch.push((key, value));
    }

    write(&mut batch, bytes)?;
    handle.flush()?;
    Ok(())
}
