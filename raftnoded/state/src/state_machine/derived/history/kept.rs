//! The [`parts`] of deleted and overwritten entries, which a history keeps for an undo.
//!
//! Nothing is copied: the records stay under their id, and an index of the history becomes their owner. That index
//! consists of parts, too, so clearing a history takes constant time.
//!
//! ```text
//! 24 <id of the index> 09 <revision: u64> <id of the parts: u64>   their size, flags, the optional fields, their last entry
//! ```
//!
//! Kept parts have the size limit of their history once more. So they never push other changes out, however large they
//! are. The leader proposes [`Upkeep::Release`](crate::state_machine::Upkeep::Release) for those beyond the limit or
//! below the floor. [`rebuilt`] ones go first, and then the oldest.
//!
//! # Invariants
//!
//! - Each id has exactly one owner: something live, a record of such an index, or a mark of dropped parts.
//! - No parts are released while a large undo runs in their namespace, because its plan counts on them.

use std::ops::{Bound, Range};

use raftnoded_base::engine::{EngineError, RawKey, Reader, Slice};
use raftnoded_base::limits::{
    KEPT_RECORD_BYTES, MAX_SPARED_PARTS, RELEASED_PARTS, RESERVED_HISTORY_BYTES,
};
use serde::{Deserialize, Serialize};

use super::{
    HistoryRecord,
    large::{Spared, spare},
    limits, rebuilt,
    recorder::Recorder,
    retention::{self, Item, Space, Verdict},
};
use crate::state_machine::context::Context;
use crate::state_machine::context::removals::Removals;
use crate::state_machine::derived::parts;
use crate::state_machine::layout::collection::Added;
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::large_change::large_changes;
use crate::state_machine::layout::record::{self, scan};

pub(crate) const SECTION: u8 = 9;

/// The flags in a record of the index.
const IS_MERGED: u8 = 1;
const HAS_KEY: u8 = 2;
const IS_UNMERGED: u8 = 4;
const HAS_ADDED: u8 = 8;
const HAS_REMOVED: u8 = 16;

/// The order of the index: the revision that removed some parts, and their id.
pub(super) type Position = (u64, u64);

/// The part of a history's record that came with [`Feature::TracedParts`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Released {
    /// The latest revision whose parts were released before its changes.
    pub revision: u64,
    /// The numbers in the queue of [`rebuilt`] parts.
    pub(super) queue: Range<u64>,
}

/// The part of a history's record that concerns kept parts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeptParts {
    /// The id of the index, or 0 before the first use.
    pub index: u64,
    /// The size of all kept parts.
    pub bytes: u64,
    /// The recent revisions with large parts, in order. They do not count against the limit, and outlast a mild shortage.
    pub spared: Vec<Spared>,
    /// The largest revision that is no longer spared. It does not count against the limit, either.
    largest: Option<Spared>,
    /// No record that counts is before this one. Scans start there, because an LSM tree would otherwise walk over its own
    /// tombstones.
    from: Position,
}

/// The parts of one entry.
#[derive(Clone)]
pub(crate) struct Kept {
    /// The revision that removed them.
    pub revision: u64,
    pub id: u64,
    pub bytes: u64,
    /// Whether an undo has copied the elements into another collection. They must not be added to that again.
    pub is_merged: bool,
    /// Whether they are the result of a merge that an undo has reverted. Their newer elements have then stayed in use.
    pub is_unmerged: bool,
    /// The place of the newer elements in the result of that merge, if it is a list. It needs [`Feature::TracedParts`].
    pub added: Option<Added>,
    /// The hash of their key, with [`Feature::TracedParts`].
    pub key_hash: Option<u64>,
    /// The elements that clients have removed from their key since.
    pub removed: Removals,
    /// The last record of their entry. The history has earlier ones with the same id, but their elements are gone.
    pub entry: Slice,
}

/// A change of ownership in the current log entry. It waits in the [`Recorder`], because a transaction may roll back.
pub(super) enum Handover {
    ToHistory(Kept),
    FromHistory(Kept),
}

impl Kept {
    /// Returns the parts of an entry that a revision removes, if it has any.
    pub(crate) fn of(found: &Found, revision: u64, is_merged: bool) -> Option<Self> {
        let records = found.collection().map_or(0, |it| it.length) + 1;
        Some(Self {
            revision,
            id: found.parts_id()?,
            bytes: found.size() + records * KEPT_RECORD_BYTES,
            is_merged,
            is_unmerged: false,
            added: None,
            key_hash: None,
            removed: Removals::default(),
            entry: Slice::clone(&found.stored),
        })
    }

    pub(crate) fn decode(place: &[u8], stored: &[u8]) -> Result<Self, EngineError> {
        let key = Key::decode(place)?;
        let (revision, id) =
            position(key).ok_or_else(|| record::corrupt(key, "it is among the kept parts"))?;
        let ((bytes, flags), mut entry): ((u64, u8), _) = record::split(key, stored)?;

        let mut key_hash = None;
        if flags & HAS_KEY != 0 {
            let (hash, rest) = entry
                .split_first_chunk()
                .ok_or_else(|| record::corrupt(key, "it is too short"))?;
            (key_hash, entry) = (Some(u64::from_le_bytes(*hash)), rest);
        }

        let mut added = None;
        if flags & HAS_ADDED != 0 {
            let (place, rest) = record::split(key, entry)?;
            (added, entry) = (Some(place), rest);
        }

        let mut removed = Removals::default();
        if flags & HAS_REMOVED != 0 {
            (removed, entry) = record::split(key, entry)?;
        }

        Ok(Self {
            revision,
            id,
            bytes,
            added,
            is_merged: flags & IS_MERGED != 0,
            is_unmerged: flags & IS_UNMERGED != 0,
            key_hash,
            removed,
            entry: entry.into(),
        })
    }

    fn encode(&self) -> Slice {
        let mut flags = if self.is_merged { IS_MERGED } else { 0 };
        if self.is_unmerged {
            flags |= IS_UNMERGED;
        }

        let mut tail = Vec::new();
        if let Some(hash) = self.key_hash {
            flags |= HAS_KEY;
            tail.extend(hash.to_le_bytes());
        }
        if let Some(added) = &self.added {
            flags |= HAS_ADDED;
            tail.extend_from_slice(&record::encode(added));
        }
        if !self.removed.is_empty() {
            flags |= HAS_REMOVED;
            tail.extend_from_slice(&record::encode(&self.removed));
        }

        tail.extend_from_slice(&self.entry);
        record::encode_with_tail(&(self.bytes, flags), &tail)
    }

    /// Writes their record in an index.
    pub(super) fn store(&self, cx: &mut Context<'_>, index: u64) {
        cx.batch.put(place(index, self.position()), self.encode());
    }

    /// Reads their entry.
    pub(crate) fn read(&self, reader: &dyn Reader) -> Result<Found, EngineError> {
        Found::read(reader, Key::Entry(0, &[]), Slice::clone(&self.entry))
    }

    /// Returns the number of their elements that clients have removed since.
    pub(crate) fn count_removed(&self, reader: &dyn Reader) -> Result<u64, EngineError> {
        let old = self.read(reader)?.collection().copied();
        old.map_or(Ok(0), |old| self.removed.count(reader, &old))
    }

    pub(super) fn position(&self) -> Position {
        (self.revision, self.id)
    }
}

fn place(index: u64, (revision, id): Position) -> RawKey {
    let rest = u128::from(revision) << 64 | u128::from(id);
    Key::Element(index, SECTION, &rest.to_be_bytes()).encode()
}

fn position(key: Key<'_>) -> Option<Position> {
    let Key::Element(_, SECTION, rest) = key else {
        return None;
    };
    let rest = u128::from_be_bytes(rest.try_into().ok()?);
    Some(((rest >> 64) as u64, rest as u64))
}

/// Returns the id of kept parts, if this is the place of their record in an index.
pub(crate) fn id_in(place: &[u8]) -> Result<Option<u64>, EngineError> {
    Ok(position(Key::decode(place)?).map(|(_, id)| id))
}

/// Returns the records of an index from a position on.
pub(crate) fn listed(
    reader: &dyn Reader,
    index: u64,
    from: Position,
) -> impl Iterator<Item = Result<Kept, EngineError>> {
    let [start, end] = [from, (u64::MAX, u64::MAX)].map(|it| Bound::Included(place(index, it)));
    scan(reader, (start, end), false).map(|found| {
        let (place, stored) = found?;
        Kept::decode(&place, &stored)
    })
}

impl KeptParts {
    /// Returns the parts of an entry that a revision has replaced, if that revision has removed them and they are kept.
    pub(crate) fn find(
        &self,
        reader: &dyn Reader,
        revision: u64,
        replaced: &[u8],
    ) -> Result<Option<Kept>, EngineError> {
        if self.bytes == 0 {
            return Ok(None);
        }
        let Some(id) = entry::parts_id(Key::Entry(0, &[]), replaced)? else {
            return Ok(None);
        };
        self.get(reader, (revision, id))
    }

    /// Returns the parts at a position of the index, if they are still kept.
    pub(super) fn get(
        &self,
        reader: &dyn Reader,
        position: Position,
    ) -> Result<Option<Kept>, EngineError> {
        let place = place(self.index, position);
        let stored = reader.get(&place)?;
        stored.map(|it| Kept::decode(&place, &it)).transpose()
    }

    /// Returns the revisions that do not count against the limit.
    fn exempt(&self) -> impl Iterator<Item = &Spared> {
        self.spared.iter().chain(&self.largest)
    }

    /// Returns whether the parts of a revision do not count against the limit.
    pub(super) fn is_exempt(&self, revision: u64) -> bool {
        self.exempt().any(|exempt| exempt.revision == revision)
    }

    /// Returns the size that counts against the limit.
    pub(crate) fn counted(&self) -> u64 {
        let exempt = self.exempt().map(|it| it.bytes);
        exempt.fold(self.bytes, u64::saturating_sub)
    }

    /// Returns the size of the revisions that are spared.
    pub(crate) fn spared_bytes(&self) -> u64 {
        self.spared.iter().map(|it| it.bytes).sum()
    }

    /// Ends the exemption of the revisions that `is_over` accepts.
    fn end_exemption(&mut self, is_over: impl Fn(&Spared) -> bool) {
        let first = self.exempt().filter(|it| is_over(it));
        if let Some(revision) = first.map(|it| it.revision).min() {
            self.from = self.from.min((revision, 0));
            self.spared.retain(|it| !is_over(it));
            self.largest.take_if(|it| is_over(it));
        }
    }

    pub(super) fn raise_floor(&mut self, floor: u64) {
        self.end_exemption(|it| it.revision <= floor);
    }

    /// Stops sparing a revision. It stays exempt if it is the largest.
    pub(super) fn unspare(&mut self, revision: u64) {
        let Some(&ended) = self.spared.iter().find(|it| it.revision == revision) else {
            return;
        };
        self.end_exemption(|it| it.revision == revision);
        if self.largest.is_none_or(|it| it.bytes <= ended.bytes) {
            let former = self.largest;
            self.end_exemption(|it| Some(*it) == former);
            self.largest = Some(ended);
        }
    }

    /// Counts the parts that one log entry has removed. It spares them if it has a date for that.
    fn add(&mut self, revision: u64, bytes: u64, spared_since: Option<u64>) {
        self.bytes += bytes;
        if let Some(known) = self.spared.iter_mut().find(|it| it.revision == revision) {
            known.bytes += bytes;
            return;
        }
        self.from = self.from.min((revision, 0));
        if let Some(date) = spared_since {
            let new = Spared {
                revision,
                date,
                bytes,
            };
            if let Some(displaced) = spare(&mut self.spared, new, MAX_SPARED_PARTS) {
                self.from = self.from.min((displaced.revision, 0));
            }
        }
    }

    fn subtract(&mut self, kept: &Kept) {
        self.bytes = self.bytes.saturating_sub(kept.bytes);
        let exempt = self.spared.iter_mut().chain(&mut self.largest);
        for own in exempt.filter(|it| it.revision == kept.revision) {
            own.bytes = own.bytes.saturating_sub(kept.bytes);
        }
        self.end_exemption(|it| it.bytes == 0);
    }

    /// Returns the oldest parts that count against the limit.
    fn first_counted(&self, reader: &dyn Reader) -> Result<Option<Kept>, EngineError> {
        let mut from = self.from;
        while self.bytes > 0
            && let Some(kept) = listed(reader, self.index, from).next().transpose()?
        {
            if !self.is_exempt(kept.revision) {
                return Ok(Some(kept));
            }
            from = (kept.revision + 1, 0);
        }
        Ok(None)
    }
}

/// Takes parts out of the index. The caller gives them to an entry.
pub(crate) fn take(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    (id, index): (NamespaceId, u64),
    kept: &Kept,
) -> Result<(), EngineError> {
    cx.batch.delete(place(index, kept.position()));
    rebuilt::forget(cx, index, kept)?;

    let handover = Handover::FromHistory(kept.clone());
    recorder.handovers.push((id, handover));
    Ok(())
}

/// Completes the handovers of the current log entry, after its changes were appended.
pub(super) fn settle(recorder: &mut Recorder, cx: &mut Context<'_>) -> Result<(), EngineError> {
    if recorder.handovers.is_empty() {
        return Ok(());
    }
    let mut handovers = std::mem::take(&mut recorder.handovers);
    handovers.sort_by_key(|(id, _)| *id);
    let space = recorder.space();
    for own in handovers.chunk_by(|a, b| a.0 == b.0) {
        let mut history = recorder.change(&cx.batch, own[0].0)?;
        let (mut revision, mut bytes) = (0, 0);
        for (_, handover) in own {
            match (handover, &mut history) {
                (Handover::ToHistory(kept), Some(history)) if history.floor < kept.revision => {
                    store(cx, history, kept)?;
                    (revision, bytes) = (kept.revision, bytes + kept.bytes);
                }
                (Handover::ToHistory(kept), _) => parts::store_dropped(cx, kept.id, None),
                (Handover::FromHistory(kept), Some(history)) => history.kept.subtract(kept),
                (Handover::FromHistory(_), None) => {}
            }
        }
        if let Some(history) = history.filter(|_| bytes > 0) {
            let is_piece = revision != cx.index;
            let verdict =
                retention::decide(history, Item::NewCollections { bytes, is_piece }, space);

            // Parts that are dropped count, too, until the leader releases them.
            let spared_since = (verdict == Verdict::Spared).then_some(cx.date);
            history.kept.add(revision, bytes, spared_since);
        }
    }
    Ok(())
}

fn store(
    cx: &mut Context<'_>,
    history: &mut HistoryRecord,
    kept: &Kept,
) -> Result<(), EngineError> {
    if history.kept.index == 0 {
        history.kept.index = parts::next_id(&cx.batch)?;
        parts::take_id(cx, history.kept.index);
    }

    kept.store(cx, history.kept.index);
    rebuilt::note(cx, history, kept)
}

/// Gives up some parts for good.
pub(super) fn discard(
    cx: &mut Context<'_>,
    all: &mut KeptParts,
    kept: &Kept,
) -> Result<(), EngineError> {
    cx.batch.delete(place(all.index, kept.position()));
    rebuilt::forget(cx, all.index, kept)?;
    all.subtract(kept);

    let found = kept.read(&cx.batch)?;
    parts::abandon(cx, &found)
}

/// Gives up all parts of a history, whose record the caller empties or removes.
pub(super) fn discard_all(cx: &mut Context<'_>, all: &KeptParts) {
    if all.index != 0 {
        parts::store_dropped(cx, all.index, None);
    }
}

/// Returns the next parts that must go, if at most `left` bytes may stay.
fn next_due(
    reader: &dyn Reader,
    history: &HistoryRecord,
    left: u64,
) -> Result<Option<Kept>, EngineError> {
    let all = &history.kept;
    // The last small collections would free next to nothing, so they outlast the largest one.
    if let Some(largest) = all.largest
        && all.bytes > left
        && all.counted() <= RESERVED_HISTORY_BYTES
    {
        let mut own = listed(reader, all.index, (largest.revision, 0));
        return own.next().transpose();
    }
    let Some(first) = all.first_counted(reader)? else {
        return Ok(None);
    };
    let oldest = Item::Collection {
        revision: first.revision,
    };
    let space = Space::lacking(all.bytes.saturating_sub(left));
    let verdict = retention::decide(history, oldest, space);
    Ok((verdict == Verdict::Dropped).then_some(first))
}

/// Gives up the parts that are due, at most `limit` of them.
pub(super) fn discard_due(
    cx: &mut Context<'_>,
    history: &mut HistoryRecord,
    left: u64,
    limit: usize,
) -> Result<(), EngineError> {
    for _ in 0..limit {
        let Some(oldest) = next_due(&cx.batch, history, left)? else {
            break;
        };

        // If it is due only for its space, a rebuilt collection goes in its place.
        let may_stay = oldest.revision > history.floor && !history.kept.is_exempt(oldest.revision);
        let kept = match rebuilt::next(cx, history, may_stay)? {
            Some(rebuilt) => rebuilt,
            None => {
                history
                    .kept
                    .end_exemption(|it| it.revision == oldest.revision);
                history.kept.from = oldest.position();
                oldest
            }
        };

        if cx.has(Feature::TracedParts) && kept.revision > history.floor {
            history.released.revision = history.released.revision.max(kept.revision);
            if history.kept.bytes > left {
                history.note_cut(cx);
            }
        }
        discard(cx, &mut history.kept, &kept)?;
    }
    Ok(())
}

/// Returns whether a large undo runs in a namespace.
pub(crate) fn is_pinned(reader: &dyn Reader, id: NamespaceId) -> Result<bool, EngineError> {
    let running = large_changes(reader)?;
    Ok(running.iter().any(|it| it.id == id && !it.is_delete()))
}

/// Returns whether [`release`] would give up anything.
pub(crate) fn is_due(
    reader: &dyn Reader,
    (id, history): (NamespaceId, &HistoryRecord),
    left: u64,
) -> Result<bool, EngineError> {
    Ok(next_due(reader, history, left)?.is_some() && !is_pinned(reader, id)?)
}

/// Gives up the parts that are beyond the limits of a history, and others until at most `left` bytes stay.
pub(crate) fn release(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    id: NamespaceId,
    left: u64,
) -> Result<(), EngineError> {
    if let Some(mut history) = limits::current(recorder, cx, id)?
        && !is_pinned(&cx.batch, id)?
    {
        discard_due(cx, &mut history, left, RELEASED_PARTS)?;
        limits::store(&mut cx.batch, id, &history);
    }
    Ok(())
}
