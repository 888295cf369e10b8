//! JSON as `raftctl -o json` and the HTTP API write it.
//!
//! - Ids, revisions and log indexes are strings: many programs read numbers as doubles, which lose
//!   precision above 2^53. Counts, sizes and durations are numbers, with the unit in the name.
//! - A key is `key` if it is UTF-8, else `key_b64` in base64. The same holds for values and
//!   prefixes.
//! - A field without a value is omitted.
//! - New releases add fields, but never remove or rename them.

mod bloom;
mod collection;
mod diff;
mod entry;
mod error;
pub mod export;
mod fields;
mod group;
mod history;
mod lease;
mod member;
mod settings;
pub mod time;
mod txn;
mod watch;

use std::{
    fmt::{self, Display, Formatter},
    time::Duration,
};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Serialize, Serializer};
use utoipa::ToSchema;

use crate::types::{self, Rejection};

pub use bloom::Bloom;
pub use collection::{Collection, Element};
pub use diff::{DiffEntry, Difference};
pub use entry::{Entry, EntryState, Staleness};
#[doc(hidden)]
pub use error::cause;
#[doc(hidden)]
pub use fields::Fields;
pub use history::{
    Author, Available, DeletePreview, History, HistoryFailure, LargeChange, Note, OtherName,
    PastChange, Undone, UndoneKey,
};
pub use lease::{AttachedKey, Lease, LeaseWithKeys};
pub use member::{Member, Transfer};
pub use txn::{DocumentError, OperationOutcome, OperationResult, Place, Transaction, TxnReply};
pub use watch::{Change, PreviousValue, change_type};

/// An id, a revision or a log index: a 64-bit integer as a string.
#[derive(Clone, Copy, Debug, ToSchema)]
#[schema(value_type = String, pattern = "^[0-9]{1,19}$", examples("1200"))]
pub struct Id(pub u64);

impl Display for Id {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl From<u64> for Id {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

/// Serializes a number as a string, for `#[serde(serialize_with)]`.
pub fn as_string<T: Display, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

/// Returns a duration in whole milliseconds, for a field whose name ends in `_ms`.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A key, to be flattened into an object. One of the fields is set.
#[derive(Debug, Serialize, ToSchema)]
pub struct Key<'a> {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<&'a str>,
    /// Any other key, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_b64: Option<String>,
}

impl<'a> Key<'a> {
    /// Creates the JSON form of a key.
    pub fn new(bytes: &'a [u8]) -> Self {
        let (key, key_b64) = text_or_base64(bytes);
        Self { key, key_b64 }
    }
}

/// A prefix of keys, to be flattened into an object. One of the fields is set.
#[derive(Debug, Serialize, ToSchema)]
pub struct Prefix<'a> {
    /// The prefix, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<&'a str>,
    /// Any other prefix, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix_b64: Option<String>,
}

impl<'a> Prefix<'a> {
    /// Creates the JSON form of a prefix.
    pub fn new(bytes: &'a [u8]) -> Self {
        let (prefix, prefix_b64) = text_or_base64(bytes);
        Self { prefix, prefix_b64 }
    }
}

/// A value, to be flattened into an object. One field is set, or none if only keys were requested.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct Value<'a> {
    /// The value, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<&'a str>,
    /// Any other value, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_b64: Option<String>,
    /// The value in hexadecimal, if the user requested it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_hex: Option<String>,
}

impl<'a> Value<'a> {
    /// Creates the JSON form of a value.
    pub fn new(bytes: &'a [u8]) -> Self {
        let (value, value_b64) = text_or_base64(bytes);
        Self {
            value,
            value_b64,
            value_hex: None,
        }
    }
}

fn text_or_base64(bytes: &[u8]) -> (Option<&str>, Option<String>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text), None),
        Err(_) => (None, Some(BASE64_STANDARD.encode(bytes))),
    }
}

/// The key that did not meet a condition.
#[derive(Debug, Serialize, ToSchema)]
pub struct Conflict<'a> {
    /// The key.
    #[serde(flatten)]
    pub key: Key<'a>,
    /// Its current version and revision, if it exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<Current>,
}

impl<'a> Conflict<'a> {
    /// Creates the JSON form of a conflict.
    pub fn new(key: &'a [u8], current: Option<types::Current>) -> Self {
        Self {
            key: Key::new(key),
            current: current.map(Current::from),
        }
    }

    /// Returns the conflict that an error reports, if its code is `condition_failed`.
    pub fn of(error: &'a crate::Error) -> Option<Self> {
        match error {
            crate::Error::Rejected(Rejection::ConditionFailed { key, current, .. }) => {
                Some(Self::new(key, *current))
            }
            _ => None,
        }
    }
}

/// The current version and revision of a key.
#[derive(Debug, Serialize, ToSchema)]
pub struct Current {
    /// The number of writes since the key was created.
    pub version: u64,
    /// The revision of the last write.
    pub revision: Id,
}

impl From<types::Current> for Current {
    fn from(current: types::Current) -> Self {
        Self {
            version: current.version,
            revision: current.revision.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Pair<'a> {
        #[serde(flatten)]
        key: Key<'a>,
        #[serde(flatten)]
        value: Value<'a>,
        #[serde(serialize_with = "as_string")]
        revision: u64,
    }

    fn pair(key: &[u8], value: &[u8]) -> String {
        let pair = Pair {
            key: Key::new(key),
            value: Value::new(value),
            revision: u64::MAX,
        };
        serde_json::to_string(&pair).unwrap()
    }

    #[test]
    fn text_stays_text_bytes_become_base64_and_revisions_strings() {
        assert_eq!(
            pair(b"a\n", b""),
            r#"{"key":"a\n","value":"","revision":"18446744073709551615"}"#
        );
        assert_eq!(
            pair(b"\xff", b"\xfe"),
            r#"{"key_b64":"/w==","value_b64":"/g==","revision":"18446744073709551615"}"#
        );
    }
}
