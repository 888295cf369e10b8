//! Keeps commands and reads away from the keys of jobs.
//!
//! The locks are on the batch through which they read, so no command or query can forget them. They fail with
//! [`EngineError::Locked`]. That is no reply, so it is not kept for retries.

use common::Error;

use crate::engine::{Batch, EngineError, Reader};
use crate::state_machine::apply::applier::Applier;
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::large_change::{Job, jobs};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::Reply;

/// Runs a read that fails if it meets a locked entry.
pub fn respecting_locks<T, E: From<EngineError>>(
    state: &dyn Reader,
    read: impl FnOnce(&dyn Reader) -> Result<T, E>,
) -> Result<T, E> {
    let jobs = jobs(state)?;
    if jobs.is_empty() {
        return read(state);
    }
    let mut locked = Batch::new(state);
    locked.set_locks(jobs.iter().map(Job::lock).collect());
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

impl Applier<'_> {
    /// Makes reads of locked entries fail.
    pub(crate) fn set_locks(&mut self) {
        self.batch
            .set_locks(self.jobs.iter().map(Job::lock).collect());
    }

    /// Runs a command. Undoes and refuses it if it meets a lock.
    #[inline]
    pub(crate) fn respecting_locks(
        &mut self,
        command: impl FnOnce(&mut Self) -> Result<Reply, EngineError>,
    ) -> Result<Reply, EngineError> {
        if self.jobs.is_empty() {
            return command(self);
        }
        self.set_locks();
        let reply = self.tentatively(command, Result::is_ok);
        self.batch.set_locks(Vec::new());
        match reply {
            Err(EngineError::Locked { revision }) => Ok(Err(Error::Locked { revision }.into())),
            reply => reply,
        }
    }

    /// Fails if a namespace has a job.
    pub(crate) fn require_no_job(&self, id: NamespaceId) -> Result<(), EngineError> {
        let job = self.jobs.iter().find(|job| job.id == id);
        job.map_or(Ok(()), |job| Err(job.locked()))
    }

    /// Returns the job that has locked an entry.
    pub(crate) fn job_at(&self, place: &[u8]) -> Option<&Job> {
        self.jobs.iter().find(
            |job| matches!(Key::decode(place), Ok(Key::Entry(id, key)) if job.has_key(id, key)),
        )
    }
}
