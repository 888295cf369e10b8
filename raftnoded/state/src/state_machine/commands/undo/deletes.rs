//! Finds the losses of collections that an undo leaves out.
//!
//! A busy queue is emptied and created again all the time, so the delete that lost its jobs is one among thousands of
//! changes. But only that delete has given a collection to the history. The preview names it, and the client can undo it
//! instead.
//!
//! The search for one key names each loss that the user may mean, also those that no undo reverts: a rename, a delete
//! whose elements were dropped, and a later removal of several elements at once. The client chooses only if there is
//! one. The search ends at a delete that was restored, so that a repeated undo does not go on to an earlier one.

use std::{cmp::Reverse, collections::BTreeSet};

use bytes::Bytes;
use common::{
    protocol::{Revert, Reverted},
    types::{MoveObstacle, Moved, UndoNote},
};
use raftnoded_base::engine::EngineError;

use super::tally::Plan;
use crate::state_machine::derived::history::log::{Change, Log, Replaced, STOP, Visited, stop_if};
use crate::state_machine::layout::entry::Found;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::user::KeyRights;
use crate::state_machine::reads::past::selection::Selected;
use crate::state_machine::refusal::StoreError;

/// The number of kept deletes that a preview names, and that of other losses.
const MAX_DELETES: usize = 5;

/// Returns the notes for a plan: the losses of its key, or the largest deletes among its keys.
pub(super) fn notes(
    log: &Log<'_>,
    revert: &Revert,
    plan: &Plan,
    rights: &KeyRights<'_>,
) -> Result<Vec<UndoNote>, StoreError> {
    let (selected, effects) = (Selected::new(log, &revert.target)?, &plan.preview.effects);
    let is_key = selected.range.as_key().is_some();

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
        selected,
        first,
        wants_all: wants_all || has_unnamed_skips,
        skipped,
        replaced: Replaced::new(log.space.id),
        arrived: BTreeSet::new(),
        used_later: BTreeSet::new(),
        length_after: 0,
        largest: Vec::new(),
        notes: Vec::new(),
    };
    if let Some(key) = search.selected.range.as_key()
        && let Some(current) = Found::get(log.reader, Key::Entry(log.space.id, key))?
    {
        search.used_later.extend(current.parts_id());
        search.length_after = current
            .collection()
            .map_or(0, |collection| collection.length);
    }
    log.visit(u64::MAX, true, |change| search.visit(change))?;

    search
        .notes
        .extend(search.largest.into_iter().map(|(_, note)| note));
    if is_key {
        search.notes.sort_by_key(|note| Reverse(note.delete()));
    }
    Ok(search.notes)
}

/// A search from the latest change backwards.
struct Search<'a> {
    log: &'a Log<'a>,
    plan: &'a Plan,
    rights: &'a KeyRights<'a>,
    selected: Selected<'a>,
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
    /// The number of elements that this key had after the next change to visit.
    length_after: u64,
    /// The notes on the largest deletes, each with its length.
    largest: Vec<(u64, UndoNote)>,
    notes: Vec<UndoNote>,
}

impl Search<'_> {
    fn visit(&mut self, change: &Change<'_>) -> Visited {
        if change.head.revision < self.first {
            return STOP;
        }

        let is_last = self.find_departure(change)? || self.find_loss(change)?;
        stop_if(is_last && self.is_for_key())
    }

    fn is_for_key(&self) -> bool {
        self.selected.range.as_key().is_some()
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

    /// Notes a change that has cost a collection its elements. Returns whether an undo has restored those.
    fn find_loss(&mut self, change: &Change<'_>) -> Result<bool, EngineError> {
        let (log, revision, is_for_key) = (self.log, change.head.revision, self.is_for_key());
        let is_wanted = self.selected.has_key(change.key)
            && (self.wants_all || self.skipped.contains(change.key))
            && (is_for_key || log.history.kept.bytes > 0);
        if !is_wanted {
            return Ok(false);
        }
        let length_after = std::mem::take(&mut self.length_after);
        let Some(old) = change.old else {
            return Ok(false);
        };

        let old = self.replaced.read(log.reader, old)?;
        let before = Found::read(log.reader, Key::Entry(log.space.id, change.key), old.into())?;
        let length = before
            .collection()
            .map_or(0, |collection| collection.length);
        let is_used_later = is_for_key
            && before
                .parts_id()
                .is_some_and(|id| !self.used_later.insert(id));
        self.length_after = length;
        if !self.selected.has(change) {
            return Ok(false);
        }

        let key = || Bytes::copy_from_slice(change.key);
        let Some(kept) = log.history.kept.find(log.reader, revision, old)? else {
            // A worker takes one job at a time. A larger removal counts only if it is later than each kept delete.
            let is_bulk = length > length_after + 1 || (change.head.is_expiry() && length > 0);
            let is_bulk = is_bulk && change.link.is_none() && self.largest.is_empty();
            let is_dropped = change.head.gives_parts && !is_used_later;
            if is_for_key
                && (is_dropped || (is_bulk && !change.head.gives_parts))
                && self.notes.len() < MAX_DELETES
            {
                self.notes.push(UndoNote::Dropped {
                    key: key(),
                    revision,
                });
            }
            return Ok(change.head.gives_parts && is_used_later);
        };

        // Only the change that has removed the parts has their last entry. A merged collection must not come back twice.
        let is_planned = self.plan.restored_parts.contains(&kept.id) && self.first > 0;
        if *kept.entry != *old || kept.is_merged || is_planned {
            return Ok(false);
        }

        let note = UndoNote::Deleted {
            key: key(),
            revision,
            length,
        };
        self.largest.push((length, note));
        self.largest.sort_by_key(|(length, _)| Reverse(*length));
        self.largest.truncate(MAX_DELETES);
        Ok(false)
    }
}

/// Returns whether a plan already says why a key cannot move back.
fn is_explained(plan: &Plan, skipped: &[u8]) -> bool {
    let mut notes = plan.preview.notes.iter();
    notes.any(|note| matches!(note, UndoNote::CannotMoveBack { key, .. } if key == skipped))
}
