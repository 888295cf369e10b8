//! Watches: changes in the order of the log.
//!
//! A watch is a sequence of requests. Each continues at the position where the last reply ended. A
//! member replies from its memory or from the history of the namespace, and keeps nothing for a watcher between
//! two requests. A watcher that is too far behind gets [`Error::Compacted`](crate::Error).

use std::{
    fmt::{self, Display, Formatter},
    num::ParseIntError,
    str::FromStr,
    time::Duration,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Revision;

/// The maximum time that a member waits for a change.
pub const MAX_WATCH_WAIT: Duration = Duration::from_secs(60);

/// Which keys of a namespace are watched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchTarget {
    /// One key.
    Key(Bytes),
    /// All keys with this prefix.
    Prefix(Bytes),
}

impl WatchTarget {
    /// Returns the key or the prefix.
    pub fn prefix(&self) -> &Bytes {
        let (Self::Key(prefix) | Self::Prefix(prefix)) = self;
        prefix
    }

    /// Whether a key is watched.
    pub fn includes(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(watched) => watched == key,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

/// A position in a watch. It means the same on all members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cursor {
    /// The revision of the next change.
    pub revision: Revision,
    /// The number of changes with this revision that were already delivered. A transaction can make
    /// several.
    pub seen: u64,
}

impl Cursor {
    /// Returns the position before the changes of a revision.
    pub fn at(revision: Revision) -> Self {
        Self { revision, seen: 0 }
    }
}

/// Formats as `REVISION.SEEN`.
impl Display for Cursor {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.revision, self.seen)
    }
}

/// Parses `REVISION.SEEN` or `REVISION`.
impl FromStr for Cursor {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let (revision, seen) = text.split_once('.').unwrap_or((text, "0"));
        Ok(Self {
            revision: revision.parse()?,
            seen: seen.parse()?,
        })
    }
}

/// Waits for changes. The member that receives it replies, even if it does not lead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchRequest {
    /// The namespace. It need not exist yet.
    pub namespace: String,
    /// The keys.
    pub target: WatchTarget,
    /// Where to start.
    pub from: Cursor,
    /// Return the value before each change.
    pub previous: bool,
    /// Omit all values.
    pub keys_only: bool,
    /// How long to wait for a change: at most [`MAX_WATCH_WAIT`].
    pub max_wait: Duration,
}

/// Changes in the order of the log, or none if there were none in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchReply {
    /// The changes: at most about 1 MiB.
    pub events: Vec<Event>,
    /// The [`WatchRequest::from`] of the next request.
    pub next: Cursor,
    /// Whether the member leads or hears from a leader. If not, it may miss changes.
    pub in_contact: bool,
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// A key was written.
    Put,
    /// A key was deleted.
    Delete,
    /// A key expired.
    Expire,
    /// The namespace was deleted. This event stands for all its keys, and its key is empty.
    NamespaceDeleted,
    /// A collection, HyperLogLog or Bloom filter was changed or created. This happens so often that the event has no value.
    Change,
}

/// A change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The kind.
    pub kind: EventKind,
    /// The key.
    pub key: Bytes,
    /// The revision of the change. Changes made together share it.
    pub revision: Revision,
    /// The date by the leader's clock, in milliseconds since 1970.
    pub at_ms: u64,
    /// The new value of an [`EventKind::Put`], unless only keys were requested.
    pub value: Bytes,
    /// The size of the new value, even if it was omitted.
    pub size: u64,
    /// The new version of the key, for an [`EventKind::Put`] or [`EventKind::Change`].
    pub version: u64,
    /// The revision that created the key, for the same kinds.
    pub create_revision: Revision,
    /// The value before, if it was requested and the key existed. An [`EventKind::Change`] has none.
    pub previous: Option<PreviousValue>,
}

/// The value before a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousValue {
    /// The value, unless only keys were requested.
    pub value: Bytes,
    /// The revision that wrote it.
    pub revision: Revision,
    /// The version of the key.
    pub version: u64,
}
