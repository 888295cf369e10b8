//! Entries, and the age of stale reads.

use serde::Serialize;
use utoipa::ToSchema;

use super::{Bloom, Collection, Id, Key, millis};
// utoipa takes a type with the name `Value` for any JSON.
use super::Value as EntryValue;
use crate::types;

/// A key with its value.
#[derive(Debug, Serialize, ToSchema)]
pub struct Entry<'a> {
    /// The namespace of the key.
    pub namespace: &'a str,
    /// The key.
    #[serde(flatten)]
    pub key: Key<'a>,
    /// The value, and how and when it was written.
    #[serde(flatten)]
    pub state: EntryState<'a>,
    /// How old the entry may be, for a stale read.
    #[serde(flatten)]
    pub staleness: Option<Staleness>,
    /// The type and length, if the key is a collection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collection: Option<Collection>,
}

impl<'a> Entry<'a> {
    /// Creates the JSON form of an entry.
    pub fn new(namespace: &'a str, entry: &'a types::Entry) -> Self {
        Self {
            namespace,
            key: Key::new(&entry.key),
            state: EntryState::from(entry),
            staleness: None,
            collection: entry.collection().map(Collection::from),
        }
    }
}

/// An entry without its key.
#[derive(Debug, Serialize, ToSchema)]
pub struct EntryState<'a> {
    /// The value.
    #[serde(flatten)]
    pub value: EntryValue<'a>,
    /// The Bloom filter, if the key is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bloom: Option<Bloom>,
    /// The revision that created the key.
    pub create_revision: Id,
    /// The revision of the last write.
    pub revision: Id,
    /// The number of writes since the key was created.
    pub version: u64,
    /// The time until the key expires; absent if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The lease of the key, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<Id>,
}

impl<'a> From<&'a types::Entry> for EntryState<'a> {
    fn from(entry: &'a types::Entry) -> Self {
        Self {
            value: match entry.bloom.is_some() || entry.collection().is_some() {
                true => EntryValue::default(),
                false => EntryValue::new(&entry.value),
            },
            bloom: entry.bloom.as_deref().map(Bloom::from),
            create_revision: entry.create_revision.into(),
            revision: entry.revision.into(),
            version: entry.version,
            ttl_ms: entry.ttl.map(millis),
            lease: entry.lease.map(Id),
        }
    }
}

/// How old a stale read may be.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub struct Staleness {
    /// The state that was read has every write up to this log index.
    pub applied: Id,
    /// The time since the member last heard from a leader, if it ever did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
}

impl From<types::Staleness> for Staleness {
    fn from(staleness: types::Staleness) -> Self {
        Self {
            applied: staleness.applied.into(),
            age_ms: staleness.age.map(millis),
        }
    }
}
