//! Moves in a history, and what the preview of an undo tells besides its effects.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Revision, UndoEffect};

/// The maximum number of skipped keys that a preview names in its [notes](UndoNote::Skipped).
pub const MAX_NOTED_SKIPS: usize = 10_000;

/// A key with its namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyName {
    /// The namespace.
    pub namespace: String,
    /// The key.
    pub key: Bytes,
}

impl KeyName {
    /// Creates the name of a key.
    pub fn new(namespace: impl Into<String>, key: impl Into<Bytes>) -> Self {
        Self {
            namespace: namespace.into(),
            key: key.into(),
        }
    }
}

/// One side of a move or a rename. It has the other name, unless the user may not read that key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Moved {
    /// The key has left for a new name.
    To(Option<KeyName>),
    /// The key has come from an old name.
    From(Option<KeyName>),
}

/// A fact that the user should know before an undo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum UndoNote {
    /// The undo moves a key back.
    MovesBack {
        /// The name that the key has now.
        from: KeyName,
        /// The name that it gets back.
        to: KeyName,
    },

    /// The undo skips a key, because it cannot revert both sides of its move.
    CannotMoveBack {
        /// The skipped key.
        key: Bytes,
        /// Its side of the move.
        moved: Moved,
        /// The reason.
        obstacle: MoveObstacle,
    },

    /// The history has a deleted collection of a key. The undo of `revision` restores it.
    Deleted {
        /// The key.
        key: Bytes,
        /// The revision that deleted or overwrote the collection.
        revision: Revision,
        /// The number of its elements.
        length: u64,
    },

    /// A skipped key has a lower number than it had. If it is a counter, it will repeat the numbers in between.
    Fallen {
        /// The key.
        key: Bytes,
        /// The number before the reverted changes.
        was: i64,
        /// The current number.
        now: i64,
    },

    /// The undo removes a collection that an earlier undo has restored or merged.
    RemovesRestored {
        /// The key.
        key: Bytes,
    },

    /// Some of the skipped keys are newer than the moment of an undo that keeps newer keys, so they have lost nothing.
    /// [`Skipped`](Self::Skipped) then names all others.
    New {
        /// The number of those keys.
        count: u64,
    },

    /// The undo skips a key that [`UndoReply::keys`](super::UndoReply::keys) has no room for, or that is not
    /// [`New`](Self::New).
    Skipped {
        /// The key.
        key: Bytes,
        /// The reason.
        effect: UndoEffect,
    },

    /// The undo repeats a merge, so some elements come back a second time. Only a member of 0.6 says so.
    Repeats {
        /// The key.
        key: Bytes,
    },

    /// A collection has lost elements that the history does not keep. No undo restores them.
    Dropped {
        /// The key.
        key: Bytes,
        /// The revision that deleted or overwrote the collection.
        revision: Revision,
    },
}

impl UndoNote {
    /// Returns the revision that has deleted a collection, if the note names one.
    pub fn delete(&self) -> Option<Revision> {
        match self {
            Self::Deleted { revision, .. } | Self::Dropped { revision, .. } => Some(*revision),
            _ => None,
        }
    }
}

/// Why an undo cannot move a key back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MoveObstacle {
    /// The user may not write the other name.
    Forbidden,
    /// The old name has another value now.
    Taken,
    /// One of the names has changed since, and the history lacks the old contents.
    Changed,
    /// The key has a lease, so a running program owns it.
    Leased,
    /// The old namespace was deleted, or cannot store such a key.
    Namespace,
}

impl MoveObstacle {
    /// Returns the name, which never changes.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Forbidden => "forbidden",
            Self::Taken => "taken",
            Self::Changed => "changed",
            Self::Leased => "leased",
            Self::Namespace => "namespace",
        }
    }
}
