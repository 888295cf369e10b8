//! The pieces of a plan, and their effect.
//!
//! A piece has no keys and no values, only places in the history. So the plan for a million keys takes a few kilobytes.

use bytes::Bytes;
use common::{protocol::Feature, types::Put};

use super::parts;
use crate::engine::{EngineError, Slice};
use crate::limits::{PIECE_BYTES, PIECE_CHANGE_BYTES};
use crate::state_machine::commands::{delete, large_change::postpone};
use crate::state_machine::derived::history::log::{self, CONTINUE, Change, Log, Place, STOP};
use crate::state_machine::layout::entry;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::large_change::{Piece, Span};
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
    pub(super) fn add(&mut self, place: Place, life: Option<Life>, bytes: u64) {
        if self.keys >= self.max_keys || self.bytes >= PIECE_BYTES {
            self.close();
        }
        match self.open.0.last_mut() {
            Some(last) if self.distance == 1 && last.life == life => last.count += 1,
            _ => self.open.0.push(Span {
                first: place,
                count: 1,
                life,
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
    place: Place,
    revision: u64,
    key: Bytes,
    /// The entry to restore, or `None` to delete the key.
    entry: Option<Slice>,
    life: Option<Life>,
}

fn steps(log: &Log<'_>, piece: &Piece) -> Result<Vec<Step>, EngineError> {
    let (mut spans, mut found) = (piece.0.iter().copied().peekable(), Vec::new());
    let chunks = spans
        .peek()
        .map_or(0..0, |span| span.first.0..log.history.end);
    // Trimming may have raised the floor since the plan.
    log::visit(log.reader, log.space.id, chunks, false, |change| {
        if let Some(span) = spans.peek_mut().filter(|it| it.first <= change.place) {
            let old = change
                .old
                .filter(|_| !change.head.is_expiry() || span.life.is_some());
            found.push((
                (change.place, change.head.revision),
                Bytes::copy_from_slice(change.key),
                old,
                span.life,
            ));
            span.count = span.count.saturating_sub(1);
            spans.next_if(|it| it.count == 0);
        }
        if spans.peek().is_some() {
            CONTINUE
        } else {
            STOP
        }
    })?;
    let wanted = found
        .iter()
        .filter_map(|(_, key, old, _)| Some((&key[..], (*old)?)));
    let mut values = Values::new(log, wanted)?;
    let steps = found
        .into_iter()
        .map(|((place, revision), key, old, life)| {
            let entry = old.map(|old| values.read(&key, old)).transpose()?;
            Ok(Step {
                place,
                revision,
                key,
                entry,
                life,
            })
        });
    steps.collect()
}

/// Applies a piece, and returns the places of its changes. The plan has checked the quotas.
pub(crate) fn apply(
    store: &mut Store<'_>,
    name: &str,
    piece: &Piece,
) -> Result<Vec<Place>, StoreError> {
    let log = Log::open(&store.batch, name, store.index)?;
    let (id, steps) = (log.space.id, steps(&log, piece)?);
    let all_kept = log.history.kept;
    for Step {
        revision,
        key,
        entry,
        life,
        ..
    } in &steps
    {
        postpone::before_change(store, id, key)?;
        let Some(stored) = entry else {
            delete::one(store, name, key)?;
            continue;
        };
        let kept = all_kept.find(&store.batch, *revision, stored)?;
        let stored = kept.as_ref().map_or(stored, |it| &it.entry);
        let (head, value) = record::decode_entry(Key::Entry(id, key), stored)?;
        // The entry that held the value has expired during a large change that is not recorded.
        if head.sketch.is_some() && kept.is_none() {
            continue;
        }
        let mut life = life.unwrap_or(head.life);
        // It was live at the revision of the large change, and expires next. Its lease may be gone.
        let has_ended = entry::end_of(&store.batch, life)?.is_some_and(|it| it <= store.clock);
        // As a TTL, a date would be postponed.
        if has_ended && !(matches!(life, Life::Date(_)) && store.has(Feature::Owners)) {
            life = Life::Until(store.clock);
        }
        if let Some(kept) = &kept {
            parts::restore(store, (name, key), (id, all_kept.index), kept, life)?;
            continue;
        }
        let put = Put::new(name, key.clone(), Bytes::copy_from_slice(value));
        write::put(store, &put, Content::Restored(head.value_type), Some(life))?;
    }
    Ok(steps.into_iter().map(|step| step.place).collect())
}
