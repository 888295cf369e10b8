//! Why a command changed nothing.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{LeaseId, Revision, SessionId};
use crate::error::ErrorCode;

/// Why a command changed nothing. Each member comes to the same result, and a retry gets it again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Rejection {
    /// The namespace does not exist.
    #[error("namespace {namespace:?} does not exist")]
    NamespaceNotFound {
        /// The name.
        namespace: String,
    },
    /// The namespace already exists.
    #[error("namespace {namespace:?} already exists")]
    NamespaceExists {
        /// The name.
        namespace: String,
    },
    /// The command requires an empty namespace.
    #[error("namespace {namespace:?} is not empty (keys: {keys})")]
    NamespaceNotEmpty {
        /// The name.
        namespace: String,
        /// The number of keys.
        keys: u64,
    },
    /// A key does not meet the condition of the command.
    #[error("{} in namespace {namespace:?} {}", .key.escape_ascii(), found(.current.as_ref()))]
    ConditionFailed {
        /// The namespace.
        namespace: String,
        /// The key.
        key: Bytes,
        /// The state of the key, if it exists.
        current: Option<Current>,
    },
    /// The namespace would exceed one of its limits. Deletes still work.
    #[error("namespace {namespace:?} would have {wanted} {quota}, its limit is {limit} ({})", .quota.setting())]
    QuotaExceeded {
        /// The namespace.
        namespace: String,
        /// Which limit.
        quota: Quota,
        /// The value after the command.
        wanted: u64,
        /// The limit.
        limit: u64,
    },
    /// The value of the key is not a decimal 64-bit integer.
    #[error("the value of {} in namespace {namespace:?} is not a 64-bit integer", .key.escape_ascii())]
    NotAnInteger {
        /// The namespace.
        namespace: String,
        /// The key.
        key: Bytes,
    },
    /// The value of the key has no fields.
    #[error("the value of {} in namespace {namespace:?} is not a JSON object of strings", .key.escape_ascii())]
    NoFields {
        /// The namespace.
        namespace: String,
        /// The key.
        key: Bytes,
    },
    /// The value of the key is not a HyperLogLog.
    #[error("the value of {} in namespace {namespace:?} is not a HyperLogLog", .key.escape_ascii())]
    NotAHyperLogLog {
        /// The namespace.
        namespace: String,
        /// The key.
        key: Bytes,
    },
    /// The key is a collection or a Bloom filter.
    #[error("{} in namespace {namespace:?} is a Bloom filter or a collection, which has no value", .key.escape_ascii())]
    NoValue {
        /// The namespace.
        namespace: String,
        /// The key.
        key: Bytes,
    },
    /// The key is not a Bloom filter.
    #[error("{} in namespace {namespace:?} is not a Bloom filter", .key.escape_ascii())]
    NotABloomFilter {
        /// The namespace.
        namespace: String,
        /// The key.
        key: Bytes,
    },
    /// The Bloom filter has all items that it can take.
    #[error(
        "the Bloom filter {} in namespace {namespace:?} is full: it has {capacity} items and cannot grow; \
         create a larger one", .key.escape_ascii()
    )]
    FilterFull {
        /// The namespace.
        namespace: String,
        /// The key.
        key: Bytes,
        /// The number of items.
        capacity: u64,
    },
    /// The new value would exceed the server's `--max-value-bytes`.
    #[error("the new value would have {size} bytes, the limit is {limit} (--max-value-bytes)")]
    ValueTooLarge {
        /// The size of the new value.
        size: u64,
        /// The limit.
        limit: u64,
    },
    /// The sum does not fit in 64 bits.
    #[error("{current} + {by} does not fit in 64 bits; the value is still {current}")]
    IntegerOverflow {
        /// The current value.
        current: i64,
        /// The number to add.
        by: i64,
    },
    /// The lease has expired, was revoked, or never existed.
    #[error("lease {id} does not exist: it expired, was revoked, or was never granted")]
    LeaseNotFound {
        /// The lease.
        id: LeaseId,
    },
    /// The command returns, changes or processes too many bytes of stored values.
    #[error(
        "the request uses {size} bytes of stored values, the limit is {limit}; split it into smaller requests"
    )]
    ReplyTooLarge {
        /// The bytes so far.
        size: u64,
        /// The limit.
        limit: u64,
    },
    /// The session was not used for its TTL. An earlier attempt of this write may have been applied.
    #[error("session {session} has expired; the write may or may not have been applied before")]
    SessionExpired {
        /// The session.
        session: SessionId,
    },
    /// The cluster cannot keep another such reply for retries. Nothing was changed. The client tries again in a
    /// session.
    #[error(
        "the cluster keeps too many replies for retries of recent writes, so it refuses this one; try again in a minute"
    )]
    SessionRequired,
    /// Another write has the same tag.
    #[error("another write has the same tag")]
    TagReused,
    /// The number of the write is outside the window of its session.
    #[error("write {seq} is outside the window of its session, which starts at {low}")]
    TagOutOfWindow {
        /// The number of the write.
        seq: u64,
        /// The lowest number that the session accepts.
        low: u64,
    },
    /// All 4,294,967,295 namespace ids have been used.
    #[error("no more namespaces can be created in this cluster; reuse an existing one")]
    NamespacesExhausted,
    /// The schedule of backups does not exist.
    #[error("there is no backup schedule {name:?}")]
    ScheduleNotFound {
        /// The name.
        name: String,
    },
    /// Another member makes the backup, or it is made already.
    #[error("the backup is complete, or another member is making it")]
    BackupTaken,
    /// The user, role or token does not exist.
    #[error("{what} does not exist")]
    AccessNotFound {
        /// Its kind and name.
        what: String,
    },
    /// The user or role already exists.
    #[error("{what} already exists")]
    AccessExists {
        /// Its kind and name.
        what: String,
    },
    /// The rights of the author may have changed. The member checks them again, so clients never see this.
    #[error("the rights of the author may have changed")]
    AccessChanged,
    /// The page token belongs to another listing.
    #[error("the page token does not belong to this listing; list again without a token")]
    InvalidPage,
}

impl Rejection {
    /// Returns the kind of the rejection.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NamespaceNotFound { .. } => ErrorCode::NamespaceNotFound,
            Self::NamespaceExists { .. } => ErrorCode::NamespaceExists,
            Self::NamespaceNotEmpty { .. } => ErrorCode::NamespaceNotEmpty,
            Self::ConditionFailed { .. } => ErrorCode::ConditionFailed,
            Self::QuotaExceeded { .. } => ErrorCode::QuotaExceeded,
            Self::NotAnInteger { .. } => ErrorCode::NotAnInteger,
            Self::FilterFull { .. } => ErrorCode::FilterFull,
            Self::NoFields { .. }
            | Self::NotAHyperLogLog { .. }
            | Self::NoValue { .. }
            | Self::NotABloomFilter { .. } => ErrorCode::WrongType,
            Self::IntegerOverflow { .. } => ErrorCode::IntegerOverflow,
            Self::LeaseNotFound { .. } => ErrorCode::LeaseNotFound,
            Self::ValueTooLarge { .. } | Self::ReplyTooLarge { .. } => ErrorCode::TooLarge,
            Self::SessionExpired { .. } => ErrorCode::SessionExpired,
            Self::SessionRequired => ErrorCode::SessionRequired,
            Self::TagReused | Self::TagOutOfWindow { .. } => ErrorCode::InvalidTag,
            Self::ScheduleNotFound { .. } => ErrorCode::ScheduleNotFound,
            Self::BackupTaken => ErrorCode::ChangeInProgress,
            Self::NamespacesExhausted | Self::InvalidPage => ErrorCode::Invalid,
            Self::AccessNotFound { .. } => ErrorCode::AccessNotFound,
            Self::AccessExists { .. } => ErrorCode::AccessExists,
            Self::AccessChanged => ErrorCode::Forbidden,
        }
    }

    /// Whether the rejection is about the tag, and says nothing about earlier attempts.
    pub(crate) fn is_tag_error(&self) -> bool {
        matches!(
            self,
            Self::SessionExpired { .. }
                | Self::SessionRequired
                | Self::TagReused
                | Self::TagOutOfWindow { .. }
        )
    }
}

/// The state of a key that did not meet a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Current {
    /// The version.
    pub version: u64,
    /// The revision that last wrote the key.
    pub revision: Revision,
}

/// A limit of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Quota {
    /// The number of keys.
    Keys,
    /// The size of all keys and values.
    Bytes,
    /// The size of one value.
    Value,
}

impl Quota {
    /// Returns the name of the setting, as `raftctl` has it.
    pub fn setting(self) -> &'static str {
        match self {
            Self::Keys => "max-keys",
            Self::Bytes => "max-bytes",
            Self::Value => "max-value",
        }
    }
}

impl std::fmt::Display for Quota {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Keys => "keys",
            Self::Bytes => "bytes",
            Self::Value => "bytes in one value",
        })
    }
}

fn found(current: Option<&Current>) -> String {
    match current {
        Some(Current { version, revision }) => {
            format!("has version {version} (revision {revision})")
        }
        None => "does not exist".to_owned(),
    }
}
