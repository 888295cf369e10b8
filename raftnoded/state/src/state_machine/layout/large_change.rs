//! The records of [large changes](crate::state_machine::commands::large_change).

use bytes::Bytes;
use common::{
    Error,
    protocol::Revert,
    types::{self, UndoReply, WatchTarget},
};
use raftnoded_base::engine::{EngineError, Lock, Reader};
use serde::{Deserialize, Serialize};

use super::{
    keys::{self, Key, NamespaceId},
    record::{self, Life},
};
use crate::state_machine::range::KeyRange;

/// The changes that one log entry reverts, in the order of the history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece(pub(crate) Vec<Span>);

/// Adjacent changes that an undo reverts in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    /// The chunk of the first change, and its number in that chunk.
    pub(crate) first: (u64, u32),
    pub(crate) count: u32,
    #[serde(rename = "life", with = "as_life")]
    pub(crate) reversal: Reversal,
}

/// How an undo reverts a change. The first two variants have the bytes of the released `Option<Life>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reversal {
    /// The key gets the entry that the change replaced, or is deleted if there was no live one.
    Restore,
    /// The key gets that entry with another life, even if it had expired.
    Revive(Life),
    /// One of the above, but only if the key is missing. An earlier piece has tried to move it back.
    Refill(Option<Life>),
    /// The key gets the elements of its deleted collection, and counts as newer. The same revision has created it again,
    /// or has reverted a merge whose newer elements were in use since.
    Merge,
    /// The change is a move, and the key moves back. A piece with such spans has no others.
    MoveBack {
        /// The span counts only this side of moves, because both sides may alternate.
        is_arrival: bool,
        /// The change that gave the key its current name, if it has moved again.
        last: Option<(u64, u32)>,
        /// Whether that name also gets back what the move has overwritten, because no other span covers it.
        refills: bool,
        /// Whether the old name may have an entry. The undo has locked it, and discards that.
        overwrites: bool,
    },
}

impl Reversal {
    /// Returns the life that replaces that of the restored entry.
    pub(crate) fn life(self) -> Option<Life> {
        match self {
            Self::Revive(life) => Some(life),
            Self::Refill(life) => life,
            Self::Restore | Self::Merge | Self::MoveBack { .. } => None,
        }
    }
}

/// Gives a [`Reversal`] the JSON of an `Option<Life>`, which the recorded logs of releases have.
mod as_life {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::state_machine::layout::{large_change::Reversal, record::Life};

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Json {
        Released(Option<Life>),
        Newer(Reversal),
    }

    pub(super) fn serialize<S: Serializer>(
        reversal: &Reversal,
        output: S,
    ) -> Result<S::Ok, S::Error> {
        let is_released = matches!(reversal, Reversal::Restore | Reversal::Revive(_));
        match is_released && output.is_human_readable() {
            true => Json::Released(reversal.life()).serialize(output),
            false => reversal.serialize(output),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Reversal, D::Error> {
        if !input.is_human_readable() {
            return Reversal::deserialize(input);
        }
        Ok(match Json::deserialize(input)? {
            Json::Released(life) => life.map_or(Reversal::Restore, Reversal::Revive),
            Json::Newer(reversal) => reversal,
        })
    }
}

impl LargeChange {
    pub(crate) fn locked(&self) -> EngineError {
        EngineError::Locked {
            revision: self.revision,
        }
    }

    pub(crate) fn lock(&self) -> Lock {
        Lock {
            revision: self.revision,
            range: keys::entries(self.id, self.keys()),
        }
    }

    pub(crate) fn keys(&self) -> KeyRange<'_> {
        KeyRange::from(&self.target)
    }

    pub(crate) fn has_key(&self, id: NamespaceId, key: &[u8]) -> bool {
        id == self.id && self.keys().contains(key)
    }

    pub(crate) fn is_delete(&self) -> bool {
        matches!(self.task, Task::Delete(_))
    }

    /// Returns the bytes that its pieces have removed from the namespace.
    pub fn removed_bytes(&self) -> u64 {
        self.growth.1.min(0).unsigned_abs()
    }

    /// Returns whether it has locked keys of a range.
    pub fn locks(&self, namespace: &str, keys: KeyRange<'_>) -> bool {
        self.namespace == namespace && self.keys().overlaps(keys)
    }

    /// Returns the undo that the leader must plan next, if there is one.
    pub fn unplanned(&self) -> Option<&Revert> {
        match &self.task {
            Task::Plan(revert) => Some(revert),
            Task::Delete(_) | Task::Restore(_) | Task::Postpone { .. } => None,
        }
    }

    /// Returns its progress.
    pub fn describe(&self) -> types::LargeChange {
        let mut change = types::LargeChange::default();
        (change.revision, change.prefix) = (self.revision, self.target.prefix().clone());
        change.is_undo = !self.is_delete();
        (change.done, change.total) = (self.done, self.total);
        change
    }
}

/// A change that runs in pieces.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LargeChange {
    /// The index of its first log entry.
    pub revision: u64,
    pub(crate) date: u64,
    /// The id of its author.
    pub user: u64,
    pub id: NamespaceId,
    pub(crate) namespace: String,
    pub(crate) target: WatchTarget,
    pub(crate) task: Task,
    pub(crate) done: u64,
    pub(crate) total: Option<u64>,
    /// The keys and the bytes that its pieces have added to the namespace. Descriptions subtract them.
    pub(crate) growth: (i64, i64),
}

/// The work that a large change has left.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Task {
    /// Deletes the keys after this one.
    Delete(Option<Bytes>),
    /// Waits for a [`Decision`].
    Plan(Revert),
    /// Applies the stored pieces with these numbers.
    Restore(std::ops::Range<u32>),
    /// Has its outcome. [Postpones](crate::state_machine::commands::large_change::postpone) the deadlines before a
    /// time, from a key of their index on.
    Postpone { until: u64, next: Bytes },
}

/// Returns the running large changes, oldest first.
pub fn large_changes(reader: &dyn Reader) -> Result<Vec<LargeChange>, EngineError> {
    Ok(record::find(reader, Key::LargeChanges)?.unwrap_or_default())
}

/// The leader's decision on a large undo.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// The large change ends, and has changed nothing.
    Refuse(Error),
    /// The large change runs.
    Run {
        /// The reply to its command.
        reply: UndoReply,
        /// Its changes.
        pieces: Vec<Piece>,
        /// The first revision that it reverts.
        first: u64,
        /// Whether the history has room for it.
        is_recorded: bool,
    },
}
