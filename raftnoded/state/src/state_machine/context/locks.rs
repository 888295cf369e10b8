//! Keeps commands and reads away from the keys of jobs.
//!
//! The locks are on the batch through which they read, so no command or query can forget them. They fail with
//! [`EngineError::Locked`]. That is no reply, so it is not kept for retries.

use crate::engine::{Batch, EngineError, Reader};
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::large_change::{Job, jobs};
use crate::state_machine::layout::record;
use crate::state_machine::range::KeyRange;

/// Runs a read that fails if it meets a locked entry.
pub fn respecting_locks<T, E: From<EngineError>>(
    state: &dyn Reader,
    read: impl FnOnce(&dyn Reader) -> Result<T, E>,
) -> Result<T, E> {
    let locks = Locks::of(state)?;
    if locks.0.is_empty() {
        return read(state);
    }
    let mut locked = Batch::new(state);
    locks.enforce(&mut locked);
    read(&locked)
}

/// Fails if keys of a range are locked. A read needs this if it tells about entries without reading them.
pub fn require_unlocked(
    state: &dyn Reader,
    namespace: &str,
    keys: KeyRange<'_>,
) -> Result<(), EngineError> {
    let jobs = jobs(state)?;
    let job = jobs.iter().find(|job| job.locks(namespace, keys));
    job.map_or(Ok(()), |job| Err(job.locked()))
}

/// The running large changes, oldest first. Each holds the lock on its keys.
pub(crate) struct Locks(Vec<Job>);

impl Locks {
    pub fn of(reader: &dyn Reader) -> Result<Self, EngineError> {
        Ok(Self(jobs(reader)?))
    }

    pub fn holders(&self) -> &[Job] {
        &self.0
    }

    /// Returns the large change that has locked an entry.
    pub fn holder_of(&self, place: &[u8]) -> Option<&Job> {
        let has_entry = |job: &&Job| matches!(Key::decode(place), Ok(Key::Entry(id, key)) if job.has_key(id, key));
        self.0.iter().find(has_entry)
    }

    /// Fails if a namespace has a large change.
    pub fn require_none(&self, id: NamespaceId) -> Result<(), EngineError> {
        let job = self.0.iter().find(|job| job.id == id);
        job.map_or(Ok(()), |job| Err(job.locked()))
    }

    /// Makes reads of locked entries fail in a batch.
    pub fn enforce(&self, batch: &mut Batch<'_>) {
        batch.set_locks(self.0.iter().map(Job::lock).collect());
    }

    /// Stores a new large change, or the progress of a running one.
    pub fn put(&mut self, batch: &mut Batch<'_>, job: Job) {
        match self
            .0
            .iter_mut()
            .find(|known| known.revision == job.revision)
        {
            Some(known) => *known = job,
            None => self.0.push(job),
        }
        batch.put(Key::Jobs.encode(), record::encode(&self.0));
    }

    /// Removes a large change that is complete.
    pub fn release(&mut self, batch: &mut Batch<'_>, revision: u64) {
        self.0.retain(|job| job.revision != revision);
        if self.0.is_empty() {
            batch.delete(Key::Jobs.encode());
        } else {
            batch.put(Key::Jobs.encode(), record::encode(&self.0));
        }
    }
}
