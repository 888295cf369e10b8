//! Finds the deletes of collections that an undo leaves out.
//!
//! A busy queue is emptied and created again all the time, so the delete that lost its jobs is one among thousands of
//! changes. But only that delete has given a collection to the history. The preview names it, and the client can undo it
//! instead.
//!
//! The search for one key never passes over a loss. If the queue was renamed, the preview names the other key. If the
//! history has dropped its elements, the preview says so. An earlier delete may have been intended.

use std::{cmp::Reverse, collections::BTreeSet};

use bytes::Bytes;
use common::{
    protocol::{Revert, Reverted},
    types::{MoveObstacle, Moved, UndoNote},
};
use raftnoded_base::engine::EngineError;

use super::tally::Plan;
use crate::state_machine::derived::history::log::{CONTINUE, Change, Log, Replaced, STOP, Visited};
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::keys::Key;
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
    let has_unnamed_skips = effects.skipped > skipped.len() as u64;

    let mut search = Search {
        log,
        plan,
        rights,
        range,
        first,
        wants_all: wants_all || has_unnamed_skips,
        skipped,
        replaced: Replaced::new(log.space.id),
        arrived: BTreeSet::new(),
        used_later: BTreeSet::new(),
        largest: Vec::new(),
        notes: Vec::new(),
    };
    if let Some(key) = range.as_key() {
        let current = Found::get(log.reader, Key::Entry(log.space.id, key))?;
        search
            .used_later
            .extend(current.and_then(|found| found.parts_id()));
    }
    log.visit(u64::MAX, true, |change| search.visit(change))?;

    let deletes = search.largest.into_iter().map(|(_, note)| note);
    Ok(search.notes.into_iter().chain(deletes).collect())
}

/// A search from the latest change backwards.
struct Search<'a> {
    log: &'a Log<'a>,
    plan: &'a Plan,
    rights: &'a KeyRights<'a>,
    range: KeyRange<'a>,
    /// The oldest revision to search.
    first: u64,
    /// Whether the deletes of all keys count, and not only those of the skipped ones.
    wants_all: bool,
    skipped: BTreeSet<&'a [u8]>,
    replaced: Replaced,
    /// The skipped keys that have a later move.
    arrived: BTreeSet<&'a [u8]>,
    /// The ids of the parts that the undo's only key had later. An undo has restored those, so they were not dropped.
    used_later: BTreeSet<u64>,
    /// The notes on the largest deletes, each with its length.
    largest: Vec<(u64, UndoNote)>,
    notes: Vec<UndoNote>,
}

impl Search<'_> {
    fn visit(&mut self, change: &Change<'_>) -> Visited {
        if change.head.revision < self.first {
            return STOP;
        }

        let is_found = self.find_departure(change)? || self.find_delete(change)?;
        if is_found && self.is_for_key() {
            STOP
        } else {
            CONTINUE
        }
    }

    fn is_for_key(&self) -> bool {
        self.range.as_key().is_some()
    }

    /// Notes a change that has moved a skipped collection away. Returns whether it is one.
    fn find_departure(&mut self, change: &Change<'_>) -> Result<bool, EngineError> {
        let (Some(link), Some(&key)) = (change.link, self.skipped.get(change.key)) else {
            return Ok(false);
        };

        // A queue that has moved away and back, as BullMQ's does for a pause, has lost nothing by that.
        let has_returned = !self.arrived.insert(key);
        if link.is_arrival || has_returned || link.entry.parts_id.is_none() {
            return Ok(false);
        }

        if !is_explained(self.plan, key) {
            self.notes.push(UndoNote::CannotMoveBack {
                key: Bytes::copy_from_slice(key),
                moved: Moved::To(self.rights.shown(link.name(self.log.name))?),
                obstacle: MoveObstacle::Changed,
            });
        }
        Ok(true)
    }

    /// Notes a change that has deleted a collection. Returns whether it is one.
    fn find_delete(&mut self, change: &Change<'_>) -> Result<bool, EngineError> {
        let (log, revision, is_for_key) = (self.log, change.head.revision, self.is_for_key());
        let is_wanted = self.range.contains(change.key)
            && (self.wants_all || self.skipped.contains(change.key))
            && (is_for_key || log.history.kept.bytes > 0);
        let Some(old) = change.old.filter(|_| is_wanted) else {
            return Ok(false);
        };

        let old = self.replaced.read(log.reader, old)?;
        let place = Key::Entry(log.space.id, change.key);
        let parts_id = entry::parts_id(place, old)?;
        let was_restored = is_for_key && parts_id.is_some_and(|id| !self.used_later.insert(id));

        let Some(kept) = log.history.kept.find(log.reader, revision, old)? else {
            let is_dropped = is_for_key && change.head.gives_parts && !was_restored;
            if is_dropped {
                let key = Bytes::copy_from_slice(change.key);
                self.notes.push(UndoNote::Dropped { key, revision });
            }
            return Ok(is_dropped);
        };

        // Only the change that has removed the parts has their last entry. A merged collection must not come back twice.
        let is_planned = self.plan.restored_parts.contains(&kept.id) && self.first > 0;
        if *kept.entry != *old || kept.is_merged || is_planned {
            return Ok(false);
        }

        let found = kept.read(log.reader)?;
        let length = found.collection().map_or(0, |collection| collection.length);
        let note = UndoNote::Deleted {
            key: Bytes::copy_from_slice(change.key),
            revision,
            length,
        };

        self.largest.push((length, note));
        self.largest.sort_by_key(|(length, _)| Reverse(*length));
        self.largest.truncate(MAX_DELETES);
        Ok(true)
    }
}

/// Returns whether a plan already says why a key cannot move back.
fn is_explained(plan: &Plan, skipped: &[u8]) -> bool {
    let mut notes = plan.preview.notes.iter();
    notes.any(|note| matches!(note, UndoNote::CannotMoveBack { key, .. } if key == skipped))
}
