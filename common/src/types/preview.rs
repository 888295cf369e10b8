//! What a delete or an undo would do, how two states differ, and how far a large change has come.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Revision, Staleness, UndoNote, UndoReply};

/// The maximum number of authors in an [`UndoPreview`].
pub const MAX_UNDO_AUTHORS: usize = 20;

/// What an undo would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UndoPreview {
    /// The effects on keys.
    pub effects: UndoReply,
    /// The number of changes that it covers, without expiries.
    pub changes: u64,
    /// The users with the most of these changes, and their number: at most [`MAX_UNDO_AUTHORS`]. See
    /// [`PastChange::user`](super::PastChange::user).
    pub authors: Vec<(Option<String>, u64)>,
    /// Whether the history is about to drop these changes, because memory or disk space is low.
    pub is_at_risk: bool,
    /// Moves, deleted collections, fallen counters and further skipped keys. There are at most
    /// [`MAX_UNDO_KEYS`](super::MAX_UNDO_KEYS) of each of the first kinds.
    #[serde(skip)]
    pub notes: Vec<UndoNote>,
}

impl UndoPreview {
    /// Returns whether the undo [removes](UndoNote::RemovesRestored) what an earlier one has restored.
    pub fn removes_restored(&self) -> bool {
        self.notes
            .iter()
            .any(|note| matches!(note, UndoNote::RemovesRestored { .. }))
    }

    /// Returns whether a note names the reverted revision as the [delete](UndoNote::delete) of a collection.
    pub fn is_of_delete(&self) -> bool {
        let undone = Some(self.effects.undone);
        self.notes.iter().any(|note| note.delete() == undone)
    }
}

/// What a delete would remove, and whether an undo could restore it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeletePreview {
    /// The revision of the state that was read.
    pub revision: Revision,
    /// The number of keys.
    pub keys: u64,
    /// Why none of them could be restored, if that is so.
    pub irreversible: Option<Irreversible>,
    /// The number of collections and Bloom filters among them whose contents the history would not keep.
    pub not_kept: u64,
    /// The first of those: at most [`MAX_UNDO_KEYS`](super::MAX_UNDO_KEYS).
    pub not_kept_keys: Vec<Bytes>,
}

/// Why a delete cannot be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Irreversible {
    /// The history of the namespace is off.
    NoHistory,
    /// Memory or disk space is low, so the history would not keep the values.
    NoRoom,
}

/// A page of the differences between two states of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DiffPage {
    /// The revision of the earlier state.
    pub from: Revision,
    /// The revision of the later state. All pages have the same one.
    pub to: Revision,
    /// The differences, ordered by key. It may be empty although more pages follow.
    pub differences: Vec<Difference>,
    /// Where the next page starts; `None` at the end.
    pub next: Option<Bytes>,
    /// The staleness of a stale read.
    pub staleness: Option<Staleness>,
}

/// A key that was added or removed, or has another value. A key whose values are not kept counts as changed if it
/// was written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Difference {
    /// The key.
    pub key: Bytes,
    /// Its entry in the earlier state, unless it was added.
    pub before: Option<DiffEntry>,
    /// Its entry in the later state, unless it was removed.
    pub after: Option<DiffEntry>,
    /// The revision of its last change between the two states.
    pub revision: Revision,
    /// The date of that change, in milliseconds since 1970.
    pub at_ms: u64,
    /// The user that made that change. See [`PastChange::user`](super::PastChange::user).
    pub user: Option<String>,
    /// Whether that change was an expiry.
    pub has_expired: bool,
}

impl Difference {
    /// Returns `added`, `changed`, `removed` or `expired`. These names never change.
    pub fn kind(&self) -> &'static str {
        match (&self.before, &self.after) {
            (None, _) => "added",
            (_, Some(_)) => "changed",
            _ if self.has_expired => "expired",
            _ => "removed",
        }
    }
}

/// One side of a [`Difference`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DiffEntry {
    /// The revision that wrote it.
    pub revision: Revision,
    /// The size of its value.
    pub size: u64,
    /// Its value. It is empty unless it was requested, and is kept.
    pub value: Bytes,
    /// Whether the value is not kept: it was purged, or belongs to a sketch or a collection.
    pub lacks_value: bool,
}

/// A delete by prefix or an undo that runs in pieces. Requests for its keys wait until it is complete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LargeChange {
    /// The revision of all its changes.
    pub revision: Revision,
    /// Its key, or the prefix of its keys.
    pub prefix: Bytes,
    /// Whether it is an undo, and not a delete.
    pub is_undo: bool,
    /// The number of keys that it has changed.
    pub done: u64,
    /// The number of all its keys. It is unknown while an undo is planned, and for a delete with a prefix that is not
    /// empty.
    pub total: Option<u64>,
}
