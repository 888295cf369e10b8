//! Appends changes to histories.
//!
//! A history is a series of [chunks](log). Each chunk is stored as two records: one lists the changes, and the other has
//! the entries that they replaced. A [`HistoryRecord`] says which chunks exist.
//!
//! The changes of a log entry wait until it is complete, because a transaction may roll back. The last chunk of
//! each history stays in memory until the end of the batch, so many changes cost only one write of its records.
//!
//! A history is [`Open`] while a batch uses it. That is unrelated to an open *chunk*, which is one that can still grow.
//!
//! The change of a put takes three steps:
//!
//! | when | function | where the change is then |
//! | --- | --- | --- |
//! | during the command | [`Recorder::record`] | in a list that a rollback can cut |
//! | at the end of the log entry | [`Recorder::append_changes`] | in the last chunk, in memory |
//! | at the end of the batch | [`Recorder::flush`] | in the batch |
//!
//! A chunk that is complete goes into the batch at once.
//!
//! # Parts and locked keys
//!
//! The *parts* of a collection or Bloom filter are the records with its elements or blocks. A chunk has no copy of them.
//! Instead, the history [takes them over](Recorder::keep) when their entry is removed.
//!
//! A *large change* is a delete or undo that spans many log entries, and *locks* its keys until it ends. The changes of
//! those keys wait in a separate list, and go into chunks that the large change has reserved.
//!
//! # Gaps
//!
//! The leader gives each log entry some *room*: the memory that its changes may take. A change that does not fit leaves
//! a *gap*. A history promises to have every change after one revision, its *floor*. So a gap clears the history, and
//! raises the floor to the current revision.
//!
//! A running large change needs the history of its namespace. So [`Recorder::record`] leaves no gap there: it refuses a
//! write that does not fit, and records an expiry anyway.
//!
//! # Invariants
//!
//! - All members must store the same bytes, also during an upgrade. So a new field of a change, or a new rule for the
//!   end of a chunk, needs a [`Feature`].
//! - The stored bytes must not depend on where a batch ends, because members split the log differently. So whatever
//!   decides the end of a chunk must be stored, and not only be in [`Open`].
//! - The write of an ordinary key may be rolled back. So recording it changes only the fields that a [`Savepoint`]
//!   covers, and leaves the content of the open histories to [`Recorder::append_changes`].

use std::collections::{BTreeMap, btree_map};

use common::types::{EventKind, KeyName};
use raftnoded_base::engine::{Batch, EngineError, RawKey, Slice};
use raftnoded_base::limits::{
    BUSY_CHUNK_BYTES, BUSY_CHUNK_MS, CHANGE_BYTES, CHUNK_BYTES, CHUNK_OVERHEAD, CHUNKS_PER_AGE,
    DEFAULT_ROOM, ENTRY_HEAD_BYTES, LARGE_VALUE_BYTES, MIN_BUSY_CHUNKS, RESERVED_HISTORY_BYTES,
};

use super::{
    HistoryRecord,
    kept::{self, Handover, Kept},
    large, limits,
    log::{self, Head, Link, Stamp},
    rebuilt,
    retention::{self, Item, Space, Verdict},
};
use crate::state_machine::context::{Context, removals::Removal};
use crate::state_machine::derived::history;
use crate::state_machine::layout::entry;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::record::{self, NamespaceRecord};

/// A change of the current log entry.
pub(super) struct Waiting {
    pub id: NamespaceId,
    kind: EventKind,
    /// The engine's key of the entry.
    place: RawKey,
    /// The record that the change has replaced or removed.
    pub old: Option<Slice>,
    /// See [`Head::gives_parts`].
    gives_parts: bool,
    /// See [`Head::keeps_expiry`].
    keeps_expiry: bool,
    /// The other name of the key, if the change is a side of a move.
    link: Option<Box<OwnedLink>>,
}

/// A [`Link`] that owns its name.
struct OwnedLink {
    is_arrival: bool,
    other: KeyName,
    entry: Stamp,
}

impl Waiting {
    pub(super) fn link(&self) -> Option<Link<'_>> {
        self.link.as_deref().map(|link| Link {
            is_arrival: link.is_arrival,
            namespace: &link.other.namespace,
            key: &link.other.key,
            entry: link.entry,
        })
    }

    /// Returns the key within its namespace.
    pub(super) fn key(&self) -> &[u8] {
        &self.place[Key::ENTRY_PREFIX..]
    }

    /// Returns the fields that a chunk stores for the change.
    pub(super) fn head(&self, revision: u64, date: u64, user: u64) -> Result<Head, EngineError> {
        let old = self.old.as_deref();
        let old_revision = match old {
            Some(old) => {
                let (old_head, _) = record::decode_entry(Key::Entry(self.id, self.key()), old)?;
                old_head.revision
            }
            None => 0,
        };

        Ok(Head {
            revision,
            date,
            user,
            kind: self.kind,
            old_revision,
            old_length: old.map_or(0, <[u8]>::len),
            gives_parts: self.gives_parts,
            keeps_expiry: self.keeps_expiry,
        })
    }
}

/// Returns the memory that recording a change takes, given the record that it replaces.
pub(crate) fn memory_of(place: &[u8], old: Option<&Slice>) -> u64 {
    CHANGE_BYTES + place.len() as u64 + old.map_or(0, |old| entry::kept_size(old))
}

/// A history that the batch uses.
#[derive(Default)]
struct Open {
    history: HistoryRecord,
    /// The first record of the last chunk. It is empty unless that chunk is in memory.
    changes: Vec<u8>,
    /// The second record of that chunk: the replaced entries.
    replaced: Vec<u8>,
    /// Whether [`Recorder::flush`] must write the history.
    is_changed: bool,
    /// The revision of the last appended change.
    last_revision: u64,
    /// The bytes that this revision has added so far.
    last_revision_bytes: u64,
}

/// The state of the histories during a batch.
#[derive(Default)]
pub(crate) struct Recorder {
    /// The histories that the batch has looked up. A namespace without a history has `None`.
    open: BTreeMap<NamespaceId, Option<Open>>,
    /// The changes of the current log entry, in their order.
    waiting: Vec<Waiting>,
    /// The changes of locked keys. Only upkeep makes them, and it never rolls back.
    pub(super) locked: Vec<Waiting>,
    /// The parts that the current log entry gives to a history, or takes from one.
    pub(super) handovers: Vec<(NamespaceId, Handover)>,
    /// The namespaces that miss changes of the current log entry.
    gaps: Vec<NamespaceId>,
    /// The memory of the changes of the current log entry, including those that were not kept.
    bytes: u64,
    /// The memory that the leader has left for the current log entry.
    room: u64,
    /// The author of the current log entry.
    user: u64,
}

/// A state of the recorder within a log entry: the lengths of its lists, and the memory of its changes.
pub(crate) struct Savepoint {
    waiting: usize,
    handovers: usize,
    gaps: usize,
    bytes: u64,
}

impl Recorder {
    /// Starts a log entry.
    pub fn begin(&mut self, user: u64, room: Option<u64>) {
        debug_assert!(
            self.waiting.is_empty() && self.gaps.is_empty(),
            "the previous log entry has appended its changes"
        );
        self.user = user;
        self.room = room.unwrap_or(DEFAULT_ROOM);
        self.bytes = 0;
    }

    /// Returns the memory that an undo may take.
    pub(crate) fn room_for_undo(&self) -> u64 {
        self.room.max(DEFAULT_ROOM)
    }

    /// Returns whether the changes of the current log entry can grow by `more` bytes.
    fn has_room(&self, more: u64) -> bool {
        retention::fits(self.bytes.saturating_add(more), self.room)
    }

    /// Returns whether memory is so short that histories must not grow.
    pub(crate) fn is_short(&self) -> bool {
        retention::is_short(self.room)
    }

    /// Returns the space for the current log entry.
    pub(super) fn space(&self) -> Space {
        Space::with_room(self.room)
    }

    /// Returns whether the changes so far take more than half of the room. Work that can be split should then leave the
    /// rest to another log entry.
    pub(crate) fn is_half_full(&self) -> bool {
        !self.has_room(self.bytes)
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        Savepoint {
            waiting: self.waiting.len(),
            handovers: self.handovers.len(),
            gaps: self.gaps.len(),
            bytes: self.bytes,
        }
    }

    /// Takes back what was noted after a savepoint.
    pub(crate) fn roll_back(&mut self, to: Savepoint) {
        debug_assert!(to.waiting <= self.waiting.len() && to.gaps <= self.gaps.len());
        self.waiting.truncate(to.waiting);
        self.handovers.truncate(to.handovers);
        self.gaps.truncate(to.gaps);
        self.bytes = to.bytes;

        // Forget the histories that were only read. One may belong to a namespace whose creation was just undone, and
        // whose id is free again.
        self.open
            .retain(|_, open| open.as_ref().is_some_and(|open| open.is_changed));
    }

    /// Notes that the history of a namespace misses changes of the current log entry.
    pub fn skip(&mut self, id: NamespaceId) {
        if self.gaps.last() != Some(&id) {
            self.gaps.push(id);
        }
    }

    /// Returns the history of a namespace, if it has one. Its first use in the batch decodes it.
    fn open(
        &mut self,
        batch: &Batch<'_>,
        id: NamespaceId,
    ) -> Result<Option<&mut Open>, EngineError> {
        let open = match self.open.entry(id) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(new) => {
                new.insert(history::find(batch, id)?.map(|history| Open {
                    history,
                    ..Open::default()
                }))
            }
        };
        Ok(open.as_mut())
    }

    /// Returns the record of a history to change it, at the end of a log entry.
    pub(super) fn change(
        &mut self,
        batch: &Batch<'_>,
        id: NamespaceId,
    ) -> Result<Option<&mut HistoryRecord>, EngineError> {
        Ok(self.open(batch, id)?.map(|open| {
            open.is_changed = true;
            &mut open.history
        }))
    }

    /// Writes everything to the batch, so that histories can be read or changed there. No savepoint may be set.
    pub fn flush(&mut self, batch: &mut Batch<'_>) {
        for (id, open) in std::mem::take(&mut self.open) {
            if let Some(mut open) = open.filter(|open| open.is_changed) {
                debug_assert!(
                    !batch.has_savepoint(),
                    "a rollback would lose the changes of earlier entries"
                );
                open.write_chunk(batch, id);
                limits::store(batch, id, &open.history);
            }
        }
    }

    /// Returns whether the next change in a namespace is recorded.
    pub fn is_recording(&mut self, cx: &Context<'_>, id: NamespaceId) -> Result<bool, EngineError> {
        if self.open(&cx.batch, id)?.is_none() {
            return Ok(false);
        }

        // Without room, the change is not recorded, and leaves a gap. That does not hold while a large change runs,
        // because it may need the history that the gap would clear. See `record`.
        Ok(self.has_room(0) || !cx.locks.holders().is_empty())
    }

    /// Notes that a client has removed elements from a key, in case the history keeps an earlier collection of it.
    pub(crate) fn note_removals(
        &mut self,
        cx: &mut Context<'_>,
        (id, key): (NamespaceId, &[u8]),
        removals: &[Removal],
    ) -> Result<(), EngineError> {
        match self.open(&cx.batch, id)? {
            Some(open) if open.history.kept.bytes > 0 => {
                rebuilt::note_removals(cx, &open.history.kept, key, removals)
            }
            _ => Ok(()),
        }
    }

    /// Offers the parts of a removed entry to the history of its namespace. Returns whether it takes them.
    pub(crate) fn keep(
        &mut self,
        cx: &Context<'_>,
        id: NamespaceId,
        kept: Kept,
    ) -> Result<bool, EngineError> {
        let takes = cx.has(Feature::KeptParts) && self.is_recording(cx, id)?;
        if takes {
            self.handovers.push((id, Handover::ToHistory(kept)));
        }
        Ok(takes)
    }

    /// Returns whether the history has just [taken](Self::keep) the parts of an entry. Merged parts do not count, because
    /// their elements live on.
    fn has_taken(&self, entry: &Slice) -> bool {
        match self.handovers.last() {
            Some((_, Handover::ToHistory(kept))) => kept.entry == *entry && !kept.is_merged,
            Some((_, Handover::FromHistory(_))) | None => false,
        }
    }

    /// Notes a change of an entry, with the record that it replaced.
    pub fn record(
        &mut self,
        cx: &Context<'_>,
        id: NamespaceId,
        kind: EventKind,
        place: &RawKey,
        old: Option<&Slice>,
    ) -> Result<(), EngineError> {
        if !cx.has(Feature::Histories) {
            return Ok(());
        }
        let (earlier_bytes, space) = (self.bytes, self.space());
        let Some(open) = self.open(&cx.batch, id)? else {
            return Ok(());
        };

        // Ask whether the changes of this log entry still fit into memory with this one.
        let bytes = earlier_bytes + memory_of(place, old);
        let verdict = retention::decide(&open.history, Item::NewChanges { bytes }, space);
        self.bytes = bytes;

        let change = Waiting {
            id,
            kind,
            place: place.clone(),
            old: old.cloned(),
            gives_parts: old.is_some_and(|old| self.has_taken(old)) && cx.has(Feature::TracedParts),
            keeps_expiry: false,
            link: None,
        };

        if cx.locks.holder_of(place).is_some() {
            // The change belongs to a large change, so it is recorded whatever the verdict.
            self.locked.push(change);
        } else if verdict != Verdict::Dropped {
            self.waiting.push(change);
        } else {
            // The change does not fit, so it leaves a gap, which clears the history. But a running large change needs
            // the history. In that case, a command is refused until later. An expiry cannot wait, so it is recorded.
            match cx.locks.require_none(id) {
                Ok(()) => self.skip(id),
                Err(_) if kind == EventKind::Expire => self.waiting.push(change),
                Err(locked) => return Err(locked),
            }
        }
        Ok(())
    }

    /// Returns how many ordinary changes wait, and how many of locked keys.
    ///
    /// A write may or may not be recorded. So a caller that wants to mark its change takes these numbers before the
    /// write, and passes them to [`link`](Self::link) or [`note_kept_expiry`](Self::note_kept_expiry) after it.
    pub(crate) fn lengths(&self) -> [usize; 2] {
        [self.waiting.len(), self.locked.len()]
    }

    /// Makes the last change a side of a move, if it was recorded after the [`lengths`](Self::lengths) were taken.
    pub(crate) fn link(&mut self, lengths: [usize; 2], link: Link<'_>) {
        let lists = [&mut self.waiting, &mut self.locked];
        for (changes, length_before) in lists.into_iter().zip(lengths) {
            if let Some(change) = changes[length_before..].last_mut() {
                let other = KeyName::new(link.namespace, link.key.to_vec());
                change.link = Some(Box::new(OwnedLink {
                    is_arrival: link.is_arrival,
                    other,
                    entry: link.entry,
                }));
                self.bytes += (link.namespace.len() + link.key.len()) as u64;
            }
        }
    }

    /// Notes that the last change has [kept the expiry](Head::keeps_expiry) of its key, if it was recorded after the
    /// [`lengths`](Self::lengths) were taken.
    pub(crate) fn note_kept_expiry(&mut self, lengths: [usize; 2]) {
        let lists = [&mut self.waiting, &mut self.locked];
        for (changes, length_before) in lists.into_iter().zip(lengths) {
            if let Some(change) = changes[length_before..].last_mut() {
                change.keeps_expiry = true;
            }
        }
    }

    /// Whether the namespace has a history that can keep the deletion of all its entries.
    pub(crate) fn can_record_all(
        &mut self,
        cx: &Context<'_>,
        space: &NamespaceRecord,
    ) -> Result<bool, EngineError> {
        let per_key = CHANGE_BYTES + ENTRY_HEAD_BYTES;
        let fits = self.has_room(space.keys * per_key + space.bytes);
        Ok(fits && self.open(&cx.batch, space.id)?.is_some())
    }

    /// Appends the changes of the current log entry.
    pub(crate) fn append_changes(&mut self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        // The changes of locked keys go into the chunks that their large change has reserved.
        large::append_changes(self, cx)?;

        // A history must have every change above its floor. So clear each one that misses a change of this log entry.
        for id in std::mem::take(&mut self.gaps) {
            limits::clear(self, cx, id)?;
            limits::note_cut(cx, id)?;
        }

        let mut waiting = std::mem::take(&mut self.waiting);
        let user = self.user;
        let is_short = self.is_short();
        for change in waiting.drain(..) {
            // Skip the change if this log entry has removed or cleared its history.
            let open = self.open(&cx.batch, change.id)?;
            let Some(open) = open.filter(|open| open.history.floor < cx.index) else {
                continue;
            };

            let head = change.head(cx.index, cx.date, user)?;
            let completed = open.append(cx, &change, head)?;

            // Trim at once if memory is short, because writes could fill it before the leader trims. Leave that to
            // the leader if the history spares a large revision for an undo.
            if is_short && open.history.spared().next().is_none() {
                open.trim_in_shortage(cx, change.id, completed)?;
            }
        }

        // Put the empty vector back, so that the next log entry reuses its memory.
        self.waiting = waiting;

        // Count the parts that this log entry has given to a history, or taken from one.
        kept::settle(self, cx)
    }
}

impl Open {
    /// Moves the last chunk from memory into the batch, if it is in memory.
    fn write_chunk(&mut self, batch: &mut Batch<'_>, id: NamespaceId) {
        if !self.changes.is_empty() {
            let chunk = self.history.end - 1;
            log::write(batch, id, chunk, &self.changes, &self.replaced[..]);
            self.changes.clear();
            self.replaced.clear();
        }
    }

    /// Appends a change, and trims the history if it is too large. Returns the size of the chunk that the change has
    /// completed, or 0.
    fn append(
        &mut self,
        cx: &mut Context<'_>,
        change: &Waiting,
        head: Head,
    ) -> Result<u64, EngineError> {
        let has_value_files = cx.has(Feature::ValueFiles);
        let (batch, id) = (&mut cx.batch, change.id);
        let bytes_before = self.history.bytes;

        // Reserve a whole chunk at the first use, because growing would copy the buffers several times.
        if self.replaced.capacity() == 0 {
            self.replaced.reserve(CHUNK_BYTES + CHUNK_BYTES / 4);
            self.changes.reserve(CHUNK_BYTES / 4);
        }

        // A large replaced entry gets a chunk for itself. The chunk then has the same bytes as the entry, so RocksDB can
        // leave them where they are.
        let is_large = |old: &&Slice| has_value_files && old.len() >= LARGE_VALUE_BYTES;
        let large_entry = change.old.as_ref().filter(is_large);

        // Start a new chunk, or continue the last one. Only whole chunks are trimmed, so each covers a limited time.
        // `open_ms` is the date of the first change in the last chunk, or `None` if that chunk is complete.
        let max_span_ms = (self.history.max_age / CHUNKS_PER_AGE).as_millis();
        let is_recent = |first_ms: u64| u128::from(head.date.abs_diff(first_ms)) <= max_span_ms;
        if large_entry.is_some() || !self.history.open_ms.is_some_and(is_recent) {
            self.start_chunk(batch, id, head.date);
        } else if self.changes.is_empty() {
            self.load_last_chunk(batch, id)?;
        }

        // Add the change to the first record of the chunk, and count it together with its replaced entry.
        let changes_before = self.changes.len();
        head.append(change.key(), change.link(), &mut self.changes);
        self.history.bytes += (self.changes.len() - changes_before + head.old_length) as u64;
        self.history.newest_ms = head.date;
        self.is_changed = true;

        // Add the replaced entry to the second record, and write the chunk if that completes it.
        let mut completed = 0;
        if let Some(large) = large_entry {
            completed = (self.changes.len() + large.len()) as u64;
            let chunk = self.history.end - 1;
            log::write(batch, id, chunk, &self.changes, Slice::clone(large));
            self.changes.clear();
        } else {
            let replaced = change.old.as_deref().unwrap_or_default();
            self.replaced.extend_from_slice(replaced);

            let chunk_bytes = self.changes.len() + self.replaced.len();
            if chunk_bytes >= CHUNK_BYTES && !(has_value_files && self.is_busy()) {
                completed = chunk_bytes as u64;
                self.write_chunk(batch, id);
            }
        }
        if completed > 0 {
            self.history.open_ms = None;
        }

        let added = self.history.bytes - bytes_before;
        self.count_revision(head.revision, added);

        // Trim the history if it is too large. Removing up to twice the added bytes lets it shrink, and keeps each write
        // cheap. A write enforces only the size, and the leader removes what is too old or below the floor. So ask about
        // changes that are neither, and assume ample space.
        let recorded = Item::Changes {
            revision: u64::MAX,
            is_too_old: false,
        };
        self.trim(cx, id, |history, removed| {
            removed < 2 * added
                && retention::decide(history, recorded, Space::AMPLE) == Verdict::Dropped
        })?;
        Ok(completed)
    }

    /// Ends the last chunk, and starts an empty one whose first change has this date.
    fn start_chunk(&mut self, batch: &mut Batch<'_>, id: NamespaceId, date: u64) {
        self.write_chunk(batch, id);
        self.history.open_ms = Some(date);
        self.history.end += 1;
        self.history.bytes += CHUNK_OVERHEAD;
    }

    /// Reads the last chunk into memory, to append to it.
    fn load_last_chunk(&mut self, batch: &Batch<'_>, id: NamespaceId) -> Result<(), EngineError> {
        debug_assert!(self.changes.is_empty(), "no chunk is in memory yet");
        let chunk = self.history.end.saturating_sub(1);

        let changes = record::require(batch, Key::Changes(id, chunk))?;
        self.changes.extend_from_slice(&changes);

        let replaced = record::require(batch, Key::Replaced(id, chunk))?;
        self.replaced.extend_from_slice(&replaced);
        Ok(())
    }

    /// Removes the oldest chunks while memory is short, down to [`RESERVED_HISTORY_BYTES`].
    ///
    /// With [`Feature::LastingHistories`], it only makes up for the `completed` bytes, so the history just stops growing.
    fn trim_in_shortage(
        &mut self,
        cx: &mut Context<'_>,
        id: NamespaceId,
        completed: u64,
    ) -> Result<(), EngineError> {
        let max_removed = if cx.has(Feature::LastingHistories) {
            completed
        } else {
            u64::MAX
        };

        let floor_before = self.history.floor;
        self.trim(cx, id, |history, removed| {
            removed < max_removed && history.bytes > RESERVED_HISTORY_BYTES
        })?;
        if self.history.floor > floor_before {
            self.history.note_cut(cx);
        }
        Ok(())
    }

    /// Returns whether the last chunk should stay open beyond [`CHUNK_BYTES`]. With [`BUSY_CHUNK_BYTES`], it becomes a large
    /// value, which the compactions of RocksDB do not copy.
    ///
    /// Each batch rewrites an open chunk, so only one that fills quickly may grow. Its list of changes stays short in any
    /// case, because readers decode all of it.
    fn is_busy(&self) -> bool {
        let history = &self.history;
        let is_young = |first_ms: u64| history.newest_ms.abs_diff(first_ms) <= BUSY_CHUNK_MS;

        history.open_ms.is_some_and(is_young)
            && history.limit() >= MIN_BUSY_CHUNKS * BUSY_CHUNK_BYTES as u64
            && self.changes.len() < CHUNK_BYTES
            && self.changes.len() + self.replaced.len() < BUSY_CHUNK_BYTES
    }

    /// Removes the oldest chunks while `is_due` holds for the history and the bytes that were removed.
    fn trim(
        &mut self,
        cx: &mut Context<'_>,
        id: NamespaceId,
        is_due: impl Fn(&HistoryRecord, u64) -> bool,
    ) -> Result<(), EngineError> {
        let (history, mut removed) = (&mut self.history, 0);

        // Keep the chunks that a running large change needs. Keep the last one, too, because it may not be in the batch yet.
        let end = history.unpinned().end.min(history.end - 1);
        while is_due(history, removed)
            && let Some(first) = log::first_chunk(&cx.batch, id, history.first..end)?
        {
            removed += limits::remove_first(cx, id, history, &first);
        }
        Ok(())
    }

    /// Adds to the size of the last revision, and notes that revision in the history if it has become large.
    fn count_revision(&mut self, revision: u64, added: u64) {
        if self.last_revision != revision {
            self.last_revision = revision;
            self.last_revision_bytes = 0;
        }
        self.last_revision_bytes += added;
        let bytes = self.last_revision_bytes;

        // The list has only the revisions that are larger than all later ones, so drop those that this one has reached.
        let history = &mut self.history;
        if retention::is_large(history, bytes) && revision > history.floor {
            history
                .largest
                .retain(|(_, other_bytes)| *other_bytes > bytes);
            history.largest.push((revision, bytes));
        }
    }
}
