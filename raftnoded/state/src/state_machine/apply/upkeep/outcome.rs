//! The outcomes of jobs.
//!
//! The reply that is kept for a retry is [`Outcome::Started`](common::protocol::Outcome::Started), which only names
//! the job. The real one is here, because a job may outlast the session of its client.

use common::Error;

use crate::engine::{EngineError, Reader};
use crate::limits::KEPT_OUTCOMES;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::large_change::{Job, jobs};
use crate::state_machine::layout::record::{self, scan};
use crate::state_machine::refusal::{self, Reply, StoredReply};
use crate::state_machine::store::Store;

/// Stores the outcome of a running job, and removes the oldest ones.
pub(crate) fn store(store: &mut Store<'_>, job: &Job, reply: &Reply) -> Result<(), EngineError> {
    let mut complete = Vec::new();
    for found in scan(&store.batch, keys::job_outcomes(), false) {
        let (place, stored) = found?;
        let key = Key::decode(&place)?;
        let mut running = store.locks.holders().iter();
        if running.all(|it| key != Key::JobOutcome(it.revision)) {
            let (index, _): (u64, _) = record::split(key, &stored)?;
            complete.push((index, place));
        }
    }
    // A long job has an early revision, but its client still waits.
    complete.sort_unstable();
    for (_, place) in complete.into_iter().rev().skip(KEPT_OUTCOMES - 1) {
        store.batch.delete(place);
    }
    let stored = record::encode(&(store.index, job.user, refusal::to_stored(reply)));
    store
        .batch
        .put(Key::JobOutcome(job.revision).encode(), stored);
    Ok(())
}

/// Returns the stored outcome of a job of a user.
pub(crate) fn find(
    reader: &dyn Reader,
    revision: u64,
    user: u64,
) -> Result<Option<Reply>, EngineError> {
    let found: Option<(u64, u64, StoredReply)> = record::find(reader, Key::JobOutcome(revision))?;
    let own = found.filter(|(_, author, _)| *author == user);
    Ok(own.map(|(.., reply)| refusal::from_stored(reply)))
}

/// Returns the outcome of a job of a user, or `None` while anybody's job with this revision runs.
pub fn job_outcome(
    reader: &dyn Reader,
    revision: u64,
    user: u64,
) -> Result<Option<Reply>, EngineError> {
    if jobs(reader)?.iter().any(|job| job.revision == revision) {
        return Ok(None);
    }
    let unknown = || Error::OutcomeUnknown {
        reason: format!("the reply of revision {revision} is no longer kept"),
    };
    Ok(Some(
        find(reader, revision, user)?.unwrap_or_else(|| Err(unknown().into())),
    ))
}
