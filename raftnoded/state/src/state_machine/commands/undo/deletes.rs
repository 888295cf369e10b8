//! Finds the deletes of collections that an undo leaves out.
//!
//! A busy queue is emptied and created again all the time, so the delete that lost its jobs is one among thousands of
//! changes. But only that delete has left a kept collection. The preview names it, and the client can undo it instead.
//!
//! If the queue was renamed, its jobs are under the other name. The preview then names that, and no earlier delete.

use std::{cmp::Reverse, collections::BTreeSet};

use bytes::Bytes;
use common::{
    protocol::{Revert, Reverted},
    types::{MoveObstacle, Moved, UndoNote},
};

use super::tally::Plan;
use crate::engine::EngineError;
use crate::state_machine::derived::history::log::{CONTINUE, Log, Replaced, STOP};
use crate::state_machine::layout::user::KeyRights;
use crate::state_machine::range::KeyRange;

/// The number of deletes that the preview of a prefix names.
const MAX_DELETES: usize = 5;

/// Returns the notes for a plan: the latest delete of its key, or the largest ones with its prefix.
pub(super) fn notes(
    log: &Log<'_>,
    revert: &Revert,
    plan: &Plan,
    rights: &KeyRights<'_>,
) -> Result<Vec<UndoNote>, EngineError> {
    let (range, effects) = (KeyRange::from(&revert.target), &plan.preview.effects);
    let is_key = range.as_key().is_some();

    // A delete before the reverted changes may have been intended. A queue that was empty at a moment has no skipped key.
    let (first, wants_all) = match revert.changes {
        Reverted::Latest if is_key => (
            0,
            !plan.restored_parts.is_empty() || plan.preview.removes_restored(),
        ),
        Reverted::Latest | Reverted::Revision(_) | Reverted::RevisionBeside(..) => {
            (effects.undone, false)
        }
        Reverted::After(_) => (effects.undone + 1, is_key),
        Reverted::AfterBeside(..) => (effects.undone + 1, true),
    };
    if effects.skipped == 0 && !(wants_all && log.history.kept.bytes > 0) {
        return Ok(Vec::new());
    }

    let skips = effects.keys.iter().filter(|(_, effect)| effect.is_skip());
    let skipped = BTreeSet::from_iter(skips.map(|(key, _)| &key[..]));
    let is_wanted =
        |key: &[u8]| wants_all || effects.skipped > skipped.len() as u64 || skipped.contains(key);

    let (mut found, mut replaced) = (Vec::new(), Replaced::new(log.space.id));
    let (mut notes, mut arrived) = (Vec::new(), BTreeSet::new());
    log.visit(u64::MAX, true, |change| {
        let revision = change.head.revision;
        if revision < first {
            return STOP;
        }

        // A queue that has moved away and back, as BullMQ's does for a pause, has lost nothing by that.
        if let Some(link) = change.link
            && let Some(&key) = skipped.get(change.key)
        {
            let has_returned = !arrived.insert(key);
            if !link.is_arrival && !has_returned && link.entry.parts_id.is_some() {
                let note = UndoNote::CannotMoveBack {
                    key: Bytes::copy_from_slice(key),
                    moved: Moved::To(rights.shown(link.name(log.name))?),
                    obstacle: MoveObstacle::Changed,
                };
                notes.extend((!is_explained(plan, key)).then_some(note));
                return if is_key { STOP } else { CONTINUE };
            }
        }

        let Some(old) = change
            .old
            .filter(|_| range.contains(change.key) && is_wanted(change.key))
        else {
            return CONTINUE;
        };

        if log.history.kept.bytes == 0 {
            return CONTINUE;
        }

        // Only the change that has removed the parts has their last entry. A merged collection must not come back twice.
        let old = replaced.read(log.reader, old)?;
        let kept = log.history.kept.find(log.reader, revision, old)?;
        let Some(kept) = kept.filter(|kept| *kept.entry == *old && !kept.is_merged) else {
            return CONTINUE;
        };
        if plan.restored_parts.contains(&kept.id) && first > 0 {
            return CONTINUE;
        }

        let length = kept
            .read(log.reader)?
            .collection()
            .map_or(0, |collection| collection.length);
        found.push((length, revision, Bytes::copy_from_slice(change.key)));
        found.sort_by_key(|(length, ..)| Reverse(*length));
        found.truncate(MAX_DELETES);
        if is_key { STOP } else { CONTINUE }
    })?;

    let note = |(length, revision, key)| UndoNote::Deleted {
        key,
        revision,
        length,
    };
    notes.extend(found.into_iter().map(note));
    Ok(notes)
}

/// Returns whether a plan already says why a key cannot move back.
fn is_explained(plan: &Plan, skipped: &[u8]) -> bool {
    let mut notes = plan.preview.notes.iter();
    notes.any(|note| matches!(note, UndoNote::CannotMoveBack { key, .. } if key == skipped))
}
