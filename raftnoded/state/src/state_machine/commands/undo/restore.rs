//! The pieces of a plan, and their effect.
//!
//! A piece has no keys and no values, only places in the history. So the plan for a million keys takes a few kilobytes.

use bytes::Bytes;
use common::types::Put;
use raftnoded_base::engine::{EngineError, Slice};
use raftnoded_base::limits::{PIECE_BYTES, PIECE_CHANGE_BYTES};

use super::parts;
use crate::state_machine::commands::{delete, large_change::postpone};
use crate::state_machine::context::lookup;
use crate::state_machine::derived::history::kept::Kept;
use crate::state_machine::derived::history::log::{self, Change, ChangePosition, Log, stop_if};
use crate::state_machine::layout::entry;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::large_change::{Piece, Reversal, Span};
use crate::state_machine::layout::record::{self, Life};
use crate::state_machine::reads::past::values::Values;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
use crate::state_machine::store::write::{self, Content};

/// Collects the pieces of a plan.
#[derive(Default)]
pub(super) struct Pieces {
    complete: Vec<Piece>,
    open: Piece,
    max_keys: u32,
    keys: u32,
    /// The size of what the open piece reads and writes.
    bytes: u64,
    /// The number of changes since the last one that was added.
    distance: u64,
}

impl Pieces {
    pub(super) fn new(max_keys: u32) -> Self {
        Self {
            max_keys,
            ..Self::default()
        }
    }

    /// Moves on to the next change in the history. A piece also reads those between its spans.
    pub(super) fn pass(&mut self, change: &Change<'_>) {
        self.distance += 1;
        self.bytes += PIECE_CHANGE_BYTES + (change.key.len() + change.head.old_length) as u64;
    }

    /// Adds the current change. Reverting it writes this many bytes.
    pub(super) fn add(&mut self, place: ChangePosition, reversal: Reversal, bytes: u64) {
        self.add_to_span(place, reversal, bytes, self.distance == 1);
    }

    /// The same, but the caller knows whether the change is the next one that the last span would count.
    pub(super) fn add_to_span(
        &mut self,
        place: ChangePosition,
        reversal: Reversal,
        bytes: u64,
        is_next: bool,
    ) {
        if self.keys >= self.max_keys || self.bytes >= PIECE_BYTES {
            self.close();
        }

        match self.open.0.last_mut() {
            Some(last) if is_next && last.reversal == reversal => last.count += 1,
            _ => self.open.0.push(Span {
                first: place,
                count: 1,
                reversal,
            }),
        }
        (self.keys, self.bytes, self.distance) = (self.keys + 1, self.bytes + bytes, 0);
    }

    fn close(&mut self) {
        if self.keys > 0 {
            self.complete.push(std::mem::take(&mut self.open));
        }
        (self.keys, self.bytes) = (0, 0);
    }

    pub(super) fn finish(mut self) -> Vec<Piece> {
        self.close();
        self.complete
    }
}

/// The change of one key.
struct Step {
    place: ChangePosition,
    revision: u64,
    key: Bytes,
    /// The entry to restore, or `None` to delete the key.
    entry: Option<Slice>,
    reversal: Reversal,
}

/// Visits the changes of a piece.
pub(super) fn visit(
    log: &Log<'_>,
    piece: &Piece,
    mut visit: impl FnMut(&Change<'_>, Reversal) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    let mut spans = piece.0.iter().copied().peekable();
    let chunks = spans
        .peek()
        .map_or(0..0, |span| span.first.0..log.history.end);

    // Trimming may have raised the floor since the plan.
    log::visit(log.reader, log.space.id, chunks, false, |change| {
        if let Some(span) = spans.peek_mut().filter(|span| counts(span, change)) {
            visit(change, span.reversal)?;
            span.count = span.count.saturating_sub(1);
            spans.next_if(|span| span.count == 0);
        }
        stop_if(spans.peek().is_none())
    })
}

/// Returns whether a change is the next one of an unfinished span.
fn counts(span: &Span, change: &Change<'_>) -> bool {
    let has_kind = match span.reversal {
        Reversal::MoveBack { is_arrival, .. } => change
            .link
            .is_some_and(|link| link.is_arrival == is_arrival),
        Reversal::Restore | Reversal::Revive(_) | Reversal::Refill(_) | Reversal::Merge => true,
    };
    span.first <= change.place && has_kind
}

fn steps(log: &Log<'_>, piece: &Piece) -> Result<Vec<Step>, EngineError> {
    let (mut steps, mut olds) = (Vec::new(), Vec::new());
    visit(log, piece, |change, reversal| {
        let has_entry = !change.head.is_expiry() || reversal.life().is_some();
        olds.push(change.old.filter(|_| has_entry));
        steps.push(Step {
            place: change.place,
            revision: change.head.revision,
            key: Bytes::copy_from_slice(change.key),
            entry: None,
            reversal,
        });
        Ok(())
    })?;

    // Read all entries together, because each may need a scan of the log.
    let wanted = steps
        .iter()
        .zip(&olds)
        .filter_map(|(step, old)| Some((&step.key[..], (*old)?)));
    let mut values = Values::new(log, wanted)?;
    for (step, old) in steps.iter_mut().zip(olds) {
        step.entry = old.map(|old| values.read(&step.key, old)).transpose()?;
    }
    Ok(steps)
}

/// Applies a piece without moves, and returns the places of its changes. The plan has checked the quotas.
pub(super) fn apply(
    store: &mut Store<'_>,
    name: &str,
    piece: &Piece,
) -> Result<Vec<ChangePosition>, StoreError> {
    let log = Log::open(&store.batch, name, store.index)?;
    let (id, steps) = (log.space.id, steps(&log, piece)?);
    let all_kept = log.history.kept;

    let mut reverted = Vec::with_capacity(steps.len());
    for step in steps {
        postpone::before_change(store, id, &step.key)?;

        // The key could not move back, so it has the only copy of its value.
        if matches!(step.reversal, Reversal::Refill(_))
            && lookup::find_live(store, Key::Entry(id, &step.key))?.is_some()
        {
            continue;
        }
        reverted.push(step.place);

        let Some(stored) = step.entry else {
            delete::one(store, name, &step.key)?;
            continue;
        };
        let kept = all_kept.find(&store.batch, step.revision, &stored)?;
        let past = PastEntry {
            id,
            index: all_kept.index,
            stored,
            kept,
        };
        past.write(store, (name, &step.key), step.reversal)?;
    }
    Ok(reverted)
}

/// An entry from a history.
pub(super) struct PastEntry {
    /// The namespace.
    pub id: NamespaceId,
    /// The id of the index of kept parts.
    pub index: u64,
    pub stored: Slice,
    pub kept: Option<Kept>,
}

impl PastEntry {
    /// Gives the entry back to its key.
    pub(super) fn write(
        &self,
        store: &mut Store<'_>,
        (name, key): (&str, &Bytes),
        reversal: Reversal,
    ) -> Result<(), StoreError> {
        let stored = self.kept.as_ref().map_or(&self.stored, |kept| &kept.entry);
        let (head, value) = record::decode_entry(Key::Entry(self.id, key), stored)?;

        // The entry that held the value has expired during a large change that is not recorded.
        if head.sketch.is_some() && self.kept.is_none() {
            return Ok(());
        }

        // It was live at the revision of the large change, and expires next. Its lease may be gone.
        let mut life = reversal.life().unwrap_or(head.life);
        let has_ended = entry::end_of(&store.batch, life)?.is_some_and(|end| end <= store.clock);
        // As a TTL, a date would be postponed.
        if has_ended && !(matches!(life, Life::Date(_)) && store.has(Feature::Owners)) {
            life = Life::Until(store.ttl_time());
        }

        if let Some(kept) = &self.kept {
            return parts::restore(
                store,
                (name, key),
                (self.id, self.index),
                kept,
                life,
                reversal == Reversal::Merge,
            );
        }
        let put = Put::new(name, key.clone(), Bytes::copy_from_slice(value));
        write::put(store, &put, Content::Restored(head.value_type), Some(life)).map(drop)
    }
}
