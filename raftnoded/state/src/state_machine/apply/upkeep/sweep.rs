//! The steps of a [sweep](crate::state_machine::derived::erasure).

use bytes::Bytes;
use raftnoded_base::engine::{EngineError, RawKey};
use raftnoded_base::limits::{SWEEP_BYTES, SWEEP_RECORDS};

use super::reclaim;
use crate::state_machine::apply::retry::blank;
use crate::state_machine::derived::erasure::{Erasure, Mark, Sweep};
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::record::{self, scan};
use crate::state_machine::store::Store;

/// Takes a step of the sweep for a revision, unless another sweep has replaced it.
pub(crate) fn sweep(store: &mut Store<'_>, revision: u64) -> Result<(), EngineError> {
    let mut erasure = Erasure::of(&store.batch)?;
    let Some(sweep) = erasure.sweep.as_mut().filter(|it| it.revision == revision) else {
        return Ok(());
    };
    let is_scrub = sweep.due.is_none();
    if pass_records(store, sweep)? && (!is_scrub || reclaim::reclaim_rest(store, SWEEP_RECORDS)?) {
        erasure.sweep = None;
        if is_scrub {
            erasure.clean = revision;
        }
        if erasure.latest > revision {
            erasure.plan(store.clock);
        }
    }
    erasure.store(store);
    Ok(())
}

/// Blanks the next replies, or removes the next marks, which follow them. Returns whether it has reached the end.
fn pass_records(store: &mut Store<'_>, sweep: &mut Sweep) -> Result<bool, EngineError> {
    let last = sweep.after.as_deref().map(RawKey::from);
    let rest = keys::resume(keys::replies_and_marks(), last);
    let state = &store.batch;

    // A value may have been erased if its reply is older than the sweep, and a later mark covers its key. A value
    // without a key cannot be checked, so it needs no mark.
    let may_be_erased = |revision: u64, key: Option<&[u8]>| {
        Ok(revision < sweep.revision
            && (key.is_none()
                || Mark::Anywhere(None).is_after(state, revision)?
                || Mark::Anywhere(key).is_after(state, revision)?))
    };

    // Collect the changes first, because the batch cannot change during the scan.
    let (mut blanked, mut marks, mut bytes, mut is_complete) = (Vec::new(), Vec::new(), 0, true);
    for (count, found) in (0..).zip(scan(state, rest, false)) {
        if count == SWEEP_RECORDS || bytes >= SWEEP_BYTES {
            is_complete = false;
            break;
        }

        let (place, stored) = found?;
        let key = Key::decode(&place)?;
        blanked.extend(blank::records(state, key, &stored, &may_be_erased)?);
        if matches!(key, Key::Erased(_)) && record::decode::<u64>(key, &stored)? <= sweep.revision {
            marks.push(place.clone());
        }

        bytes += stored.len();
        sweep.after = Some(Bytes::from_owner(place));
    }

    for (place, stored) in blanked {
        store.batch.put(place, stored);
    }
    for place in marks {
        store.batch.delete(place);
    }

    Ok(is_complete)
}
