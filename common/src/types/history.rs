//! The history of a namespace: its recent changes, with the entries that they replaced.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Event, Moved, Revision, Staleness};

/// How long a new namespace keeps its changes.
pub const DEFAULT_HISTORY_AGE: Duration = Duration::from_secs(24 * 3600);

/// The default limit of the size of a history.
pub const DEFAULT_HISTORY_BYTES: u64 = 64 << 20;

/// The limit of all histories with the default limit together.
pub const SHARED_HISTORY_BYTES: u64 = 256 << 20;

/// The lowest limit of the age. The leader trims about this often.
pub const MIN_HISTORY_AGE: Duration = Duration::from_secs(1);

/// The lowest limit of the size.
pub const MIN_HISTORY_BYTES: u64 = 64 << 10;

/// The highest limit of the size. A request may have to search all of it.
pub const MAX_HISTORY_BYTES: u64 = 1 << 30;

/// The maximum number of changed keys in an [`UndoReply`], and that of skipped keys.
pub const MAX_UNDO_KEYS: usize = 100;

/// A past state of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Moment {
    /// The state after this revision.
    Revision(Revision),
    /// The state at this date by the leader's clock, in milliseconds since 1970.
    Date(u64),
    /// The state this long before the cluster gets the request. The clock of the client has no effect.
    Ago(Duration),
}

impl From<Revision> for Moment {
    fn from(revision: Revision) -> Self {
        Self::Revision(revision)
    }
}

impl From<std::time::SystemTime> for Moment {
    fn from(time: std::time::SystemTime) -> Self {
        let since = time.duration_since(std::time::UNIX_EPOCH);
        Self::Date(u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX))
    }
}

/// The limits and the extent of a history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HistoryInfo {
    /// The namespace.
    pub namespace: String,
    /// How long changes are kept.
    pub max_age: Duration,
    /// The maximum size, without the largest revision. `None` means [`DEFAULT_HISTORY_BYTES`], as a part of
    /// [`SHARED_HISTORY_BYTES`].
    pub max_bytes: Option<u64>,
    /// The oldest revision that can be read. All later changes are kept.
    pub oldest: Revision,
    /// The oldest date that can be read, in milliseconds since 1970.
    pub since_ms: u64,
    /// The size.
    pub bytes: u64,
    /// How far an undo reaches. Only [`describe_histories`](crate::Client::describe_histories) and
    /// [`describe_history`](crate::client::Namespace::describe_history) have it.
    #[serde(skip)]
    pub reach: Option<UndoReach>,
}

/// The changes that an undo can revert, without those that the history is about to drop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UndoReach {
    /// All changes after this revision are kept.
    pub oldest: Revision,
    /// The date of that revision, in milliseconds since 1970.
    pub since_ms: u64,
    /// All collections that were deleted after this revision are kept. It is at least `oldest`.
    pub collections_oldest: Revision,
    /// The date of that revision, in milliseconds since 1970.
    pub collections_since_ms: u64,
}

/// A page of a history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HistoryPage {
    /// The changes, newest first.
    pub changes: Vec<PastChange>,
    /// Where the next page starts; `None` at the end.
    pub next: Option<Bytes>,
    /// The oldest revision that can be read. All later changes are kept.
    pub oldest: Revision,
    /// The oldest date that can be read, in milliseconds since 1970.
    pub since_ms: u64,
    /// The revision of the state that was read.
    pub revision: Revision,
    /// The staleness of a stale read.
    pub staleness: Option<Staleness>,
}

/// A change in a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PastChange {
    /// The change, as a watch with previous entries shows it. Its values are empty unless they were requested.
    pub event: Event,
    /// The user that made the change, or `#ID` after that user was removed. `None` for expiry, for an open
    /// cluster, and for clients with the key of a member.
    pub user: Option<String>,
    /// Whether the new value is not kept: it was purged, or belongs to a sketch.
    pub lacks_value: bool,
    /// Whether the previous value is not kept.
    pub lacks_previous: bool,
    /// Its side of a move or a rename, if it is part of one.
    #[serde(skip)]
    pub moved: Option<Moved>,
}

impl From<Event> for PastChange {
    fn from(event: Event) -> Self {
        Self {
            event,
            user: None,
            lacks_value: false,
            lacks_previous: false,
            moved: None,
        }
    }
}

/// The result of an undo, or of its dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UndoReply {
    /// The revision that was reverted. For an undo to a moment, the revision whose state was restored.
    pub undone: Revision,
    /// The date of the first reverted change, in milliseconds since 1970.
    pub at_ms: u64,
    /// The user of that change. See [`PastChange::user`].
    pub user: Option<String>,
    /// The revision of the undo. For a dry run, that of the state that was read.
    pub revision: Revision,
    /// The number of keys that got their previous value back.
    pub restored: u64,
    /// The number of keys that were deleted, because the revision had created them.
    pub deleted: u64,
    /// The number of keys that were left as they are.
    pub skipped: u64,
    /// The first changed keys and the first skipped keys, in order: at most [`MAX_UNDO_KEYS`] of each.
    pub keys: Vec<(Bytes, UndoEffect)>,
}

/// The effect of an undo on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum UndoEffect {
    /// The deleted key is created again.
    Recreate,
    /// The key gets its previous value back.
    Revert,
    /// The created key is deleted.
    Delete,
    /// The key is skipped, because its previous entry would have expired.
    SkipExpired,
    /// The key is skipped, because the history lacks its previous contents, or because it has a collection now that the
    /// undo must not remove.
    SkipNotKept,
    /// The key is skipped, because it is or was a lock: it has a lease, or a client has claimed it until it expires.
    SkipLock,
    /// The key is skipped, because it has changed again. See [`keep_newer`](crate::client::UndoRequest::keep_newer).
    SkipNewer,
    /// The newer collection gets the old elements back. See [`merge`](crate::client::UndoRequest::merge).
    Merge,
    /// The key is skipped, because it was moved and cannot move back. See
    /// [`UndoNote::CannotMoveBack`](super::UndoNote::CannotMoveBack).
    SkipMoved,
}

impl UndoEffect {
    /// Returns the name, which never changes.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Recreate => "recreate",
            Self::Revert => "revert",
            Self::Delete => "delete",
            Self::SkipExpired => "skip_expired",
            Self::SkipNotKept => "skip_not_kept",
            Self::SkipLock => "skip_lock",
            Self::SkipNewer => "skip_newer",
            Self::Merge => "merge",
            Self::SkipMoved => "skip_moved",
        }
    }

    /// Whether the key is left as it is.
    pub fn is_skip(self) -> bool {
        !matches!(
            self,
            Self::Recreate | Self::Revert | Self::Delete | Self::Merge
        )
    }
}
