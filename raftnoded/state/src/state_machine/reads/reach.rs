//! Tells how far back an undo reaches.
//!
//! A history may hold more than its limits allow, until the leader's next steps remove that. So the reach is read from
//! a scratch state, to which those steps were applied.

use common::{
    protocol::Retention,
    types::{Revision, UndoReach},
};
use raftnoded_base::engine::Reader;

use crate::state_machine::context::Context;
use crate::state_machine::derived::history::{
    self, kept, limits,
    log::{Log, STOP},
    recorder::Recorder,
};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::namespace;
use crate::state_machine::refusal::StoreError;

/// The most steps of each kind that a description takes. They cover the default limit of a history.
const MAX_STEPS: usize = 32;

/// Returns the reach of a namespace's history at the date `now_ms`. An earlier feature level does not know it.
///
/// # Errors
/// If the namespace does not exist, or has no history.
pub fn undo_reach(
    view: &dyn Reader,
    name: &str,
    now_ms: u64,
) -> Result<Option<UndoReach>, StoreError> {
    let mut scratch = Context::new(view)?;
    if !scratch.has(Feature::TracedParts) {
        return Ok(None);
    }
    scratch.date = now_ms;

    // Take the steps until one changes nothing.
    let id = namespace::require(view, name)?.id;
    let mut recorder = Recorder::default();
    for _ in 0..MAX_STEPS {
        let before = history::find(&scratch.batch, id)?;
        limits::trim(&mut recorder, &mut scratch, id, 0)?;
        kept::release(&mut recorder, &mut scratch, id, u64::MAX)?;

        if history::find(&scratch.batch, id)? == before {
            break;
        }
    }

    let log = Log::of_view(&scratch.batch, name)?;
    let mut reach = UndoReach::default();
    (reach.oldest, reach.since_ms) = (log.history.floor, log.history.floor_ms);
    (reach.collections_oldest, reach.collections_since_ms) = (reach.oldest, reach.since_ms);

    // The history still has the delete of the last collection that it has released, and so the date.
    let released = log.history.released.revision;
    if released > reach.oldest {
        reach.collections_oldest = released;
        log.after(released - 1, |delete| {
            reach.collections_since_ms = delete.head.date;
            STOP
        })?;
    }
    Ok(Some(reach))
}

/// Returns whether the history of a namespace has the changes of a revision now.
///
/// # Errors
/// If the namespace does not exist.
pub fn retention_of(
    view: &dyn Reader,
    name: &str,
    revision: Revision,
) -> Result<Retention, StoreError> {
    let id = namespace::require(view, name)?.id;
    Ok(match history::find(view, id)? {
        Some(history) if history.floor < revision => Retention::Kept,
        Some(_) => Retention::Dropped,
        None => Retention::NoHistory,
    })
}
