//! The format of a history, and scans of it.
//!
//! The log consists of numbered chunks. A chunk has two records:
//!
//! ```text
//! Key::Changes     for each change: a Head in postcard, then the key, and for a move the other name
//! Key::Replaced    for each change: the record of the entry that it replaced, if there was one
//! ```
//!
//! So a scan reads no values. If a value is not kept, its entry is [brief](record::brief). The numbers have a gap
//! after each [large change](super::large).
//!
//! A move is a delete and a write that [name](Link) each other. They are in two histories if the key has changed its
//! namespace.

use std::ops::{ControlFlow, Range};

use common::{
    Error,
    transport::Appender,
    types::{EventKind, KeyName, Moment},
};
use raftnoded_base::engine::{Batch, EngineError, Reader, Slice};
use raftnoded_base::limits::CHUNK_OVERHEAD;
use serde::{Deserialize, Serialize};

use super::{Break, HistoryRecord};
use crate::state_machine::derived::history;
use crate::state_machine::layout::globals;
use crate::state_machine::layout::keys::{self, Key, NamespaceId};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, NamespaceRecord, scan};
use crate::state_machine::refusal::StoreError;

/// The kinds of changes, by their stored number.
const KINDS: [EventKind; 5] = [
    EventKind::Put,
    EventKind::Delete,
    EventKind::Expire,
    EventKind::NamespaceDeleted,
    EventKind::Change,
];

/// A change of a move adds one of these to the number of its kind.
const DEPARTURE: u8 = 8;
const ARRIVAL: u8 = 16;

/// A change that [gives parts](Head::gives_parts) to the history adds this.
const GIVES_PARTS: u8 = 32;

/// A change that [keeps the expiry](Head::keeps_expiry) of its key adds this.
const KEEPS_EXPIRY: u8 = 64;

/// The stored fields of a [`Head`], in their order, and then the length of the key.
type StoredHead = (u64, u64, u64, u8, u64, usize, usize);

/// The other name in a move.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Link<'a> {
    /// Whether the key has come from that name. Otherwise it has left for it.
    pub is_arrival: bool,
    /// It is empty if both names are in one namespace.
    pub namespace: &'a str,
    pub key: &'a [u8],
    pub entry: Stamp,
}

/// Identifies the entry of a moved key at its other name. This history may see no later change of that name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    /// The revision that has written it there.
    pub revision: u64,
    /// The id of its parts, which a collection keeps through all its changes.
    pub parts_id: Option<u64>,
}

impl Link<'_> {
    /// Returns the other name of a change in the namespace `own`.
    pub(crate) fn name(&self, own: &str) -> KeyName {
        let namespace = if self.namespace.is_empty() {
            own
        } else {
            self.namespace
        };
        KeyName::new(namespace, self.key.to_vec())
    }
}

/// The fields of a change before its key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Head {
    pub revision: u64,
    /// In milliseconds since 1970.
    pub date: u64,
    /// The id of the user, or 0.
    pub user: u64,
    pub kind: EventKind,
    /// The revision that wrote the replaced entry.
    pub old_revision: u64,
    /// The size of the replaced entry, or 0 if there was none.
    pub old_length: usize,
    /// Whether it has deleted or overwritten a collection that an undo may want back. The mark stays when the history
    /// drops the elements, and tells such a delete from a queue that has drained.
    pub gives_parts: bool,
    /// Whether it has replaced a value that expires, and left that expiry alone. A history records no later change of only
    /// the TTL. The mark tells an undo that any other expiry comes from such a change.
    pub keeps_expiry: bool,
}

impl Head {
    /// Whether the key exists after the change.
    pub(crate) fn key_exists_after(&self) -> bool {
        matches!(self.kind, EventKind::Put | EventKind::Change)
    }

    pub(crate) fn is_expiry(&self) -> bool {
        self.kind == EventKind::Expire
    }

    /// Appends a change to the first record of a chunk.
    pub(crate) fn append(&self, key: &[u8], link: Option<Link<'_>>, changes: &mut Vec<u8>) {
        const FITS: &str = "numbers, strings and bytes always fit in a vector";

        let side = link.map_or(0, |link| if link.is_arrival { ARRIVAL } else { DEPARTURE });
        let parts = if self.gives_parts { GIVES_PARTS } else { 0 };
        let expiry = if self.keeps_expiry { KEEPS_EXPIRY } else { 0 };
        let stored: StoredHead = (
            self.revision,
            self.date,
            self.user,
            self.kind as u8 | side | parts | expiry,
            self.old_revision,
            self.old_length,
            key.len(),
        );
        postcard::serialize_with_flavor(&stored, Appender(changes)).expect(FITS);
        changes.extend_from_slice(key);

        if let Some(link) = link {
            let name = (link.namespace, link.key, link.entry);
            postcard::serialize_with_flavor(&name, Appender(changes)).expect(FITS);
        }
    }
}

/// The head, the key and the link of a change.
type StoredChange<'a> = (Head, &'a [u8], Option<Link<'a>>);

/// Decodes the first change in the record of a chunk, and returns the bytes after it.
fn take_change(stored: &[u8]) -> Option<(StoredChange<'_>, &[u8])> {
    let (fields, rest): (StoredHead, _) = postcard::take_from_bytes(stored).ok()?;
    let (revision, date, user, number, old_revision, old_length, key_length) = fields;
    let (side, mark) = (
        number & (DEPARTURE | ARRIVAL),
        number & (GIVES_PARTS | KEEPS_EXPIRY),
    );
    let head = Head {
        revision,
        date,
        user,
        kind: *KINDS.get(usize::from(number ^ side ^ mark))?,
        old_revision,
        old_length,
        gives_parts: mark & GIVES_PARTS != 0,
        keeps_expiry: mark & KEEPS_EXPIRY != 0,
    };

    let (key, rest) = rest.split_at_checked(key_length)?;
    if side == 0 {
        return Some(((head, key, None), rest));
    }

    let ((namespace, other, entry), rest) = postcard::take_from_bytes(rest).ok()?;
    let link = Link {
        is_arrival: side == ARRIVAL,
        namespace,
        key: other,
        entry,
    };
    Some(((head, key, Some(link)), rest))
}

/// The position of a change in the log: the number of its chunk, and its number within that chunk.
pub(crate) type ChangePosition = (u64, u32);

/// The place of a replaced entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Old {
    pub chunk: u64,
    offset: usize,
    pub length: usize,
}

/// A change in the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Change<'a> {
    pub head: Head,
    pub key: &'a [u8],
    pub place: ChangePosition,
    pub old: Option<Old>,
    /// The other name, if the change is a side of a move.
    pub link: Option<Link<'a>>,
}

/// Returns the changes of a chunk. It has at least one.
pub(crate) fn decode(
    id: NamespaceId,
    chunk: u64,
    mut rest: &[u8],
) -> Result<Vec<Change<'_>>, EngineError> {
    let damaged = || record::corrupt(Key::Changes(id, chunk), "a change is incomplete");
    let mut changes = Vec::with_capacity(rest.len() / 24);

    // The second record has the replaced entries in the same order, so their offsets are the sums of their lengths.
    let mut offset = 0usize;
    while !rest.is_empty() || changes.is_empty() {
        let ((head, key, link), after) = take_change(rest).ok_or_else(damaged)?;
        rest = after;

        let length = head.old_length;
        changes.push(Change {
            head,
            key,
            link,
            place: (chunk, changes.len() as u32),
            old: (length > 0).then_some(Old {
                chunk,
                offset,
                length,
            }),
        });
        offset = offset.checked_add(length).ok_or_else(damaged)?;
    }
    Ok(changes)
}

/// Stores the two records of a chunk.
pub(crate) fn write(
    batch: &mut Batch<'_>,
    id: NamespaceId,
    chunk: u64,
    changes: &[u8],
    replaced: impl Into<Slice>,
) {
    batch.put(Key::Changes(id, chunk).encode(), changes);
    batch.put(Key::Replaced(id, chunk).encode(), replaced);
}

/// Returns the chunks that are stored in a range: their numbers, and their first records.
pub(crate) fn chunks(
    reader: &dyn Reader,
    id: NamespaceId,
    numbers: Range<u64>,
    reverse: bool,
) -> impl Iterator<Item = Result<(u64, Slice), EngineError>> {
    scan(reader, keys::changes(id, numbers), reverse).map(|found| {
        let (place, stored) = found?;
        let key = Key::decode(&place)?;
        let Key::Changes(_, chunk) = key else {
            return Err(record::corrupt(key, "it is among the changes"));
        };
        Ok((chunk, stored))
    })
}

/// Visits all changes in a range of chunks, also those below the floor.
pub(crate) fn visit(
    reader: &dyn Reader,
    id: NamespaceId,
    numbers: Range<u64>,
    reverse: bool,
    mut visit: impl FnMut(&Change<'_>) -> Visited,
) -> Result<(), EngineError> {
    for found in chunks(reader, id, numbers, reverse) {
        let (chunk, stored) = found?;
        let mut changes = decode(id, chunk, &stored)?;
        if reverse {
            changes.reverse();
        }
        for change in &changes {
            if visit(change)?.is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Calls `read` with the change at a place.
pub(crate) fn read_change<T>(
    reader: &dyn Reader,
    id: NamespaceId,
    (chunk, number): ChangePosition,
    read: impl FnOnce(&Change<'_>) -> Option<T>,
) -> Result<T, EngineError> {
    let key = Key::Changes(id, chunk);
    let stored = record::require(reader, key)?;
    let changes = decode(id, chunk, &stored)?;

    let found = changes.get(number as usize).and_then(read);
    found.ok_or_else(|| record::corrupt(key, "it lacks a change"))
}

/// The summary of a chunk.
pub(crate) struct Chunk {
    pub number: u64,
    pub last: Head,
    /// The last revision that has removed a key, or 0.
    pub last_removal: u64,
    pub bytes: u64,
}

/// Returns the first chunk that is stored in a range.
pub(crate) fn first_chunk(
    reader: &dyn Reader,
    id: NamespaceId,
    numbers: Range<u64>,
) -> Result<Option<Chunk>, EngineError> {
    if numbers.is_empty() {
        return Ok(None);
    }

    // Try the first number with a lookup, which costs less than a scan. Only a gap in the numbers needs the scan.
    let found = match reader.get(&Key::Changes(id, numbers.start).encode())? {
        Some(stored) => Some((numbers.start, stored)),
        None => chunks(reader, id, numbers, false).next().transpose()?,
    };
    let Some((number, stored)) = found else {
        return Ok(None);
    };

    let changes = decode(id, number, &stored)?;
    let last_removal = changes
        .iter()
        .rfind(|change| !change.head.key_exists_after());
    let replaced: usize = changes.iter().map(|change| change.head.old_length).sum();
    Ok(Some(Chunk {
        number,
        last: changes[changes.len() - 1].head,
        last_removal: last_removal.map_or(0, |change| change.head.revision),
        bytes: (stored.len() as u64 + CHUNK_OVERHEAD).saturating_add(replaced as u64),
    }))
}

/// Reads replaced entries as they are stored. It keeps the last chunk, because neighbours are often read together.
pub(crate) struct Replaced {
    id: NamespaceId,
    last: Option<(u64, Slice)>,
}

impl Replaced {
    pub(crate) fn new(id: NamespaceId) -> Self {
        Self { id, last: None }
    }

    /// Returns the record of an entry.
    pub(crate) fn read(&mut self, reader: &dyn Reader, old: Old) -> Result<&[u8], EngineError> {
        let key = Key::Replaced(self.id, old.chunk);
        let stored = match self.last.take() {
            Some((chunk, stored)) if chunk == old.chunk => stored,
            _ => record::require(reader, key)?,
        };
        let (_, stored) = self.last.insert((old.chunk, stored));
        let entry = stored.get(old.offset..old.offset + old.length);
        entry.ok_or_else(|| record::corrupt(key, "it is too short"))
    }
}

/// The history of a namespace in one state.
pub(crate) struct Log<'a> {
    pub reader: &'a dyn Reader,
    pub name: &'a str,
    pub space: NamespaceRecord,
    pub history: HistoryRecord,
    /// The revision of the state.
    pub newest: u64,
    /// The chunks that scans visit, in order. A reader that knows where its keys are may leave out others.
    pub only: &'a [Range<u64>],
    /// The user who gets its values, or 0. See [`Private`](super::moves::Private).
    pub viewer: u64,
}

impl<'a> Log<'a> {
    /// # Errors
    /// [`Error::NoHistory`], or the namespace does not exist.
    pub(crate) fn open(
        reader: &'a dyn Reader,
        name: &'a str,
        newest: u64,
    ) -> Result<Self, StoreError> {
        let space = namespace::require(reader, name)?;
        let namespace = name.to_owned();
        let history = history::find(reader, space.id)?.ok_or(Error::NoHistory { namespace })?;
        Ok(Self {
            reader,
            name,
            space,
            history,
            newest,
            only: std::slice::from_ref(&(0..u64::MAX)),
            viewer: 0,
        })
    }

    /// Opens the history in a state that has its applied position.
    pub(crate) fn of_view(view: &'a dyn Reader, name: &'a str) -> Result<Self, StoreError> {
        Self::open(view, name, globals::revision(view)?)
    }

    /// Hides the values that have moved to keys which a user may not read.
    pub(crate) fn seen_by(self, viewer: u64) -> Self {
        Self { viewer, ..self }
    }

    pub(crate) fn unavailable(&self, wanted: Moment, is_future: bool) -> StoreError {
        StoreError::from(Error::RevisionUnavailable {
            namespace: self.name.to_owned(),
            wanted,
            is_future,
            oldest: self.history.floor,
            since_ms: self.history.floor_ms,
            newest: self.newest,
        })
    }

    /// Returns the error for a revision that a client of the cluster before a recovery may have named.
    pub(crate) fn interrupted(&self, wanted: u64, by: &Break) -> StoreError {
        StoreError::from(Error::RevisionUnavailable {
            namespace: self.name.to_owned(),
            wanted: wanted.into(),
            is_future: false,
            oldest: by.resumed,
            since_ms: by.date,
            newest: self.newest,
        })
    }

    /// Returns the error for contents that a revision has written to a key, and that the history lacks.
    pub(crate) fn not_kept(&self, key: &[u8], revision: u64) -> StoreError {
        StoreError::from(Error::ValueNotKept {
            namespace: self.name.to_owned(),
            key: key.to_vec().into(),
            revision,
        })
    }

    /// Fails unless the state after a revision can be read.
    pub(crate) fn check_state(&self, revision: u64) -> Result<(), StoreError> {
        let mut breaks = self.history.breaks.iter();
        if let Some(found) = breaks.find(|it| it.last < revision && revision < it.resumed) {
            return Err(self.interrupted(revision, found));
        }
        match (self.history.floor..=self.newest).contains(&revision) {
            true => Ok(()),
            false => Err(self.unavailable(revision.into(), revision > self.newest)),
        }
    }

    /// Fails unless the changes of a revision are kept.
    pub(crate) fn check_changes(&self, revision: u64) -> Result<(), StoreError> {
        self.check_state(revision)?;
        match revision > self.history.floor {
            true => Ok(()),
            false => Err(self.unavailable(revision.saturating_sub(1).into(), false)),
        }
    }

    /// Returns the number after the last chunk that does not end with a late change.
    pub(crate) fn search(&self, is_late: impl Fn(&Head) -> bool) -> Result<u64, EngineError> {
        let (mut low, mut high) = (self.history.first, self.history.end);
        while low < high {
            let middle = low.midpoint(high);
            match first_chunk(self.reader, self.space.id, middle..high)? {
                Some(chunk) if !is_late(&chunk.last) => low = chunk.number + 1,
                _ => high = middle,
            }
        }
        Ok(low)
    }

    /// Visits the changes after a revision, oldest first.
    pub(crate) fn after(
        &self,
        revision: u64,
        mut visit: impl FnMut(&Change<'_>) -> Visited,
    ) -> Result<(), EngineError> {
        let first = self.search(|head| head.revision > revision)?;
        self.visit(first, false, |change| {
            match change.head.revision > revision {
                true => visit(change),
                false => CONTINUE,
            }
        })
    }

    /// Visits the changes after the revision `before`, up to and including those of `last`, oldest first.
    pub(crate) fn between(
        &self,
        before: u64,
        last: u64,
        mut visit: impl FnMut(&Change<'_>) -> Visited,
    ) -> Result<(), EngineError> {
        self.after(before, |change| match change.head.revision > last {
            true => STOP,
            false => visit(change),
        })
    }

    /// Visits the changes above the floor from a chunk on: the later ones, or the earlier ones if `reverse`.
    pub(crate) fn visit(
        &self,
        from: u64,
        reverse: bool,
        mut visit: impl FnMut(&Change<'_>) -> Visited,
    ) -> Result<(), EngineError> {
        let (id, history) = (self.space.id, &self.history);
        let chunks = match reverse {
            true => history.first..history.end.min(from.saturating_add(1)),
            false => history.first.max(from)..history.end,
        };
        debug_assert!(!reverse || self.only.len() == 1);
        let mut flow = ControlFlow::Continue(());
        for only in self.only {
            let chunks = chunks.start.max(only.start)..chunks.end.min(only.end);
            if flow.is_continue() && !chunks.is_empty() {
                self::visit(self.reader, id, chunks, reverse, |change| {
                    if change.head.revision > history.floor {
                        flow = visit(change)?;
                    }
                    Ok(flow)
                })?;
            }
        }
        Ok(())
    }
}

/// Whether a scan continues.
pub(crate) type Visited = Result<ControlFlow<()>, EngineError>;

pub(crate) const CONTINUE: Visited = Ok(ControlFlow::Continue(()));

pub(crate) const STOP: Visited = Ok(ControlFlow::Break(()));

/// Stops a scan if it is done, and continues it otherwise.
pub(crate) fn stop_if(is_done: bool) -> Visited {
    if is_done { STOP } else { CONTINUE }
}
