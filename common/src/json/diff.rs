//! The differences between two states of a namespace.

use std::ops::Not;

use serde::Serialize;
use utoipa::ToSchema;

use super::{Id, Key, Value, time::date};
use crate::types;

/// A key that was added or removed, or has another value.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Difference<'a> {
    /// `added`, `changed`, `removed` or `expired`.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// The namespace.
    pub namespace: &'a str,
    /// The key.
    #[serde(flatten)]
    pub key: Key<'a>,
    /// Its entry in the earlier state, unless it was added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<DiffEntry<'a>>,
    /// Its entry in the later state, unless it was removed or has expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<DiffEntry<'a>>,
    /// The revision of its last change between the two states.
    pub revision: Id,
    /// The date of that change, as in RFC 3339.
    pub time: String,
    /// The user that made that change, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
}

impl<'a> Difference<'a> {
    /// Creates the JSON form of a difference. A value that was not requested or is not kept is absent.
    pub fn new(namespace: &'a str, difference: &'a types::Difference, with_values: bool) -> Self {
        let side = |entry: &'a types::DiffEntry| DiffEntry {
            revision: Id(entry.revision),
            size: entry.size,
            value: match with_values && !entry.lacks_value {
                true => Value::new(&entry.value),
                false => Value::default(),
            },
            lacks_value: entry.lacks_value,
        };
        Self {
            kind: difference.kind(),
            namespace,
            key: Key::new(&difference.key),
            before: difference.before.as_ref().map(side),
            after: difference.after.as_ref().map(side),
            revision: Id(difference.revision),
            time: date(difference.at_ms),
            user: difference.user.as_deref(),
        }
    }
}

/// One side of a difference.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DiffEntry<'a> {
    /// The revision that wrote it.
    pub revision: Id,
    /// The size of its value.
    pub size: u64,
    /// Its value, if it was requested and is kept.
    #[serde(flatten)]
    pub value: Value<'a>,
    /// Present if the value is not kept: it was purged, or belongs to a sketch or a collection.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lacks_value: bool,
}
