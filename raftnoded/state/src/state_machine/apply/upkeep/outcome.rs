//! The outcomes of large changes.
//!
//! The reply that is kept for a retry is [`Outcome::Started`](common::protocol::Outcome::Started), which only names
//! the large change. The real one is here, because a large change may outlast the session of its client.

use common::Error;
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::KEPT_OUTCOMES;

use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::large_change::{LargeChange, large_changes};
use crate::state_machine::layout::record::{self, scan};
use crate::state_machine::refusal::{self, Reply, StoredReply};
use crate::state_machine::store::Store;

/// Stores the outcome of a running large change, and removes the oldest ones.
pub(crate) fn store(
    store: &mut Store<'_>,
    large: &LargeChange,
    reply: &Reply,
) -> Result<(), EngineError> {
    let mut complete = Vec::new();
    for found in scan(&store.batch, keys::all(keys::LARGE_CHANGE_OUTCOME), false) {
        let (place, stored) = found?;
        let key = Key::decode(&place)?;
        let mut running = store.locks.holders().iter();
        if running.all(|it| key != Key::LargeChangeOutcome(it.revision)) {
            let (index, _): (u64, _) = record::split(key, &stored)?;
            complete.push((index, place));
        }
    }
    // A slow change has an early revision, but its client still waits.
    complete.sort_unstable();
    for (_, place) in complete.into_iter().rev().skip(KEPT_OUTCOMES - 1) {
        store.batch.delete(place);
    }
    let outcome = (store.index, large.user, refusal::to_stored(reply));
    let key = Key::LargeChangeOutcome(large.revision);
    record::put(&mut store.batch, key, &outcome);
    Ok(())
}

/// Returns the stored outcome of a large change of a user.
pub(crate) fn find(
    reader: &dyn Reader,
    revision: u64,
    user: u64,
) -> Result<Option<Reply>, EngineError> {
    let found: Option<(u64, u64, StoredReply)> =
        record::find(reader, Key::LargeChangeOutcome(revision))?;
    let own = found.filter(|(_, author, _)| *author == user);
    Ok(own.map(|(.., reply)| refusal::from_stored(reply)))
}

/// Returns the outcome of a large change of a user, or `None` while anybody's change with this revision runs.
pub fn large_change_outcome(
    reader: &dyn Reader,
    revision: u64,
    user: u64,
) -> Result<Option<Reply>, EngineError> {
    if large_changes(reader)?
        .iter()
        .any(|large| large.revision == revision)
    {
        return Ok(None);
    }
    let unknown = || Error::OutcomeUnknown {
        reason: format!("the reply of revision {revision} is no longer kept"),
    };
    Ok(Some(
        find(reader, revision, user)?.unwrap_or_else(|| Err(unknown().into())),
    ))
}
