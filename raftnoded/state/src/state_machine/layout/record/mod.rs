//! The format of the engine's values: one byte for the form, then the fields in postcard.
//!
//! An entry ends with its value, which needs no length. So a read can return a part of the record without a copy. This
//! is the value `hi`, which revision 5 has created and revision 9 has written as version 2:
//!
//! ```text
//! 00     05                09         02        68 69
//! form   create_revision   revision   version   value
//! ```
//!
//! Other forms add fields before the value, such as the [`Life`] of an entry that can expire.

use std::time::Duration;

use bytes::Bytes;
use common::{
    protocol::{EvictionPolicy, etcd::LeaseId},
    token::TokenHash,
    types::{Grant, NamespaceSettings, ValueType},
};
use postcard::ser_flavors::Size;
use raftnoded_base::engine::{Batch, EngineError, Reader, Scan, Slice, join};
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};

use super::keys::{Key, NamespaceId, Range};

const FORM: u8 = 0;

/// An entry that can expire: its [`Life`] follows the numbers.
const FORM_EXPIRING: u8 = 1;

/// A sketch or collection: its [`Life`] and its size follow the numbers.
const FORM_SKETCH: u8 = 2;

/// A [`reference()`]: the fields of a sketch, then a revision.
const FORM_REFERENCE: u8 = 3;

/// A [`patch()`]: the fields of a sketch, then whether it is whole, then its spans.
const FORM_PATCH: u8 = 4;

/// An entry with a value adds one of these to its form, so a type takes no space.
const TYPE_BITS: [(u8, ValueType); 3] = [
    (0x10, ValueType::Text),
    (0x20, ValueType::Json),
    (0x30, ValueType::Hash),
];

/// An entry with a value adds this to its form if it [is claimed](EntryHead::is_claimed).
const CLAIMED: u8 = 0x40;

/// A namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceRecord {
    pub id: NamespaceId,
    pub create_revision: u64,
    /// The number of stored entries. Some may have expired.
    pub keys: u64,
    /// The size of their keys and values.
    pub bytes: u64,
    pub settings: NamespaceSettings,
    /// Its eviction, if it is a cache.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "appended")]
    pub cache: Option<Box<CacheRecord>>,
}

/// The fields of an entry before its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryHead {
    pub create_revision: u64,
    pub revision: u64,
    pub version: u64,
    pub life: Life,
    /// The size of a sketch or collection, if its content is not shown as a value.
    pub sketch: Option<u64>,
    /// The type of the value. It is stored only together with the value.
    pub value_type: Option<ValueType>,
    /// Whether a client created the key as clients take a lock: only if it was absent, or in a script and with a TTL.
    /// It is stored only together with the value.
    pub is_claimed: bool,
}

impl EntryHead {
    /// Returns the size of the value that users see, for counts and quotas.
    pub fn size(&self, value: &[u8]) -> u64 {
        self.sketch.unwrap_or(value.len() as u64)
    }

    /// Returns whether the entry is a lock without a lease: it was claimed, and it expires, in case its holder dies.
    pub(crate) fn is_timed_lock(&self) -> bool {
        self.is_claimed && matches!(self.life, Life::Until(_) | Life::Date(_))
    }
}

/// When an entry expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Life {
    Forever,
    /// At this [TTL time](super::time).
    Until(u64),
    /// Together with this lease.
    Lease(u64),
    /// At this [date](crate::state_machine::context::date), in milliseconds since 1970.
    Date(u64),
    /// When this [lease of etcd](crate::state_machine::commands::etcd) is removed. The history keeps its second
    /// id, too.
    EtcdLease {
        lease: u64,
        id: i64,
    },
}

impl Life {
    /// Returns the native id of the lease, if there is one.
    pub fn lease(self) -> Option<u64> {
        match self {
            Self::Lease(lease) | Self::EtcdLease { lease, .. } => Some(lease),
            Self::Forever | Self::Until(_) | Self::Date(_) => None,
        }
    }
}

/// A lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRecord {
    /// The id of the user that granted it.
    pub owner: u64,
    pub ttl: Duration,
    /// When it expires, by the clock.
    pub ends: u64,
    /// The number of its entries.
    pub keys: u64,
    /// The last entry that was removed after the lease expired. See [`DroppedRecord`].
    pub removed_to: Option<(NamespaceId, Bytes)>,
    /// Its id for etcd clients, if one has granted it.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "appended")]
    pub etcd: Option<EtcdLease>,
}

/// The id of a lease for etcd clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdLease {
    /// The revision that created its namespace. Unlike the id of a namespace, that never changes.
    pub namespace: u64,
    pub id: i64,
}

impl EtcdLease {
    pub(crate) fn of(space: &NamespaceRecord, id: LeaseId) -> Self {
        let namespace = space.create_revision;
        Self { namespace, id }
    }

    /// Returns the key of the record that has the native id.
    pub(crate) fn key(self) -> Key<'static> {
        Key::EtcdLease(self.namespace, self.id.cast_unsigned())
    }
}

/// Decodes a last field that is stored only if it is set. So the records of earlier levels keep their bytes.
pub(crate) fn appended<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    field: D,
) -> Result<Option<T>, D::Error> {
    /// Tells a damaged field from the end of the record, because both are errors.
    struct Content<T>(Option<T>);

    impl<'de, T: Deserialize<'de>> Deserialize<'de> for Content<T> {
        fn deserialize<D: Deserializer<'de>>(content: D) -> Result<Self, D::Error> {
            Ok(Self(T::deserialize(content).ok()))
        }
    }

    match Option::deserialize(field) {
        Ok(Some(Content(Some(content)))) => Ok(Some(content)),
        Ok(_) => Err(serde::de::Error::custom("the last field is damaged")),
        Err(_) => Ok(None),
    }
}

/// The record that marks an etcd namespace.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct EtcdRecord {
    /// The revision of the last compaction. etcd clients get no earlier state.
    pub compacted: Option<u64>,
}

/// A session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    /// The id of the user that opened it.
    pub owner: u64,
    pub ttl: Duration,
    /// The clock at the last use.
    pub used: u64,
    /// Its deadline in the index: not after its end.
    pub due: u64,
    /// The lowest number of the window.
    pub low: u64,
    /// Which numbers of the window have a reply: bit 0 for `low`.
    pub saved: u64,
}

/// A user or role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GranteeRecord {
    /// The revision that created it.
    pub id: u64,
    pub grants: Vec<Grant>,
    /// The namespaces of a user's first Redis databases. They are missing below level 6, and until the user has a
    /// grant for keys.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "appended")]
    pub databases: Option<Vec<String>>,
}

/// A token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    pub hash: TokenHash,
    /// The name of its user. Without one, a node joins with it.
    pub user: Option<String>,
    pub label: String,
    pub ttl: Option<Duration>,
    /// When it expires, by the [TTL time](super::time).
    pub ends: Option<u64>,
    /// The namespace of its etcd requests, if it names one.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "appended")]
    pub etcd: Option<String>,
}

impl TokenRecord {
    pub fn has_expired(&self, now: u64) -> bool {
        self.ends.is_some_and(|ends| ends <= now)
    }
}

/// A deleted namespace with entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedRecord {
    /// The last entry that was removed. The next scan starts there, because an LSM tree would
    /// otherwise walk over its own tombstones.
    pub reclaimed_to: Option<Bytes>,
}

/// Encodes a record.
pub fn encode<T: Serialize>(record: &T) -> Slice {
    with_tail(FORM, record, &[])
}

/// Encodes a record with bytes that follow it.
pub fn encode_with_tail<T: Serialize>(record: &T, tail: &[u8]) -> Slice {
    with_tail(FORM, record, tail)
}

/// Encodes a record into a buffer, if it fits.
pub fn encode_into<'a, T: Serialize>(record: &T, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
    let (form, rest) = buffer.split_first_mut()?;
    *form = FORM;
    let length = postcard::to_slice(record, rest).ok()?.len();
    Some(&buffer[..=length])
}

/// Returns the length of an encoded record.
pub fn size<T: Serialize>(record: &T) -> usize {
    1 + postcard::serialize_with_flavor(record, Size::default()).unwrap_or_default()
}

/// Decodes a record that was stored under `key`.
pub fn decode<'a, T: Deserialize<'a>>(key: Key<'_>, bytes: &'a [u8]) -> Result<T, EngineError> {
    let (record, rest) = split(key, bytes)?;
    if !rest.is_empty() {
        let reason = format!("{} bytes follow the record", rest.len());
        return Err(corrupt(key, reason));
    }
    Ok(record)
}

/// Reads a record, if it exists.
pub(crate) fn find<T: DeserializeOwned>(
    reader: &dyn Reader,
    key: Key<'_>,
) -> Result<Option<T>, EngineError> {
    let stored = reader.get(&key.encode())?;
    stored.map(|stored| decode(key, &stored)).transpose()
}

/// Returns the bytes of a record that is known to be stored.
pub(crate) fn require(reader: &dyn Reader, key: Key<'_>) -> Result<Slice, EngineError> {
    reader.get(&key.encode())?.ok_or_else(|| missing(key))
}

/// Writes a record.
#[inline]
pub(crate) fn put<T: Serialize>(batch: &mut Batch<'_>, key: Key<'_>, record: &T) {
    batch.put(key.encode(), encode(record));
}

pub(crate) fn scan(reader: &dyn Reader, (start, end): Range, reverse: bool) -> Scan<'_> {
    let (start, end) = (start.as_ref(), end.as_ref());
    reader.scan(start.map(AsRef::as_ref), end.map(AsRef::as_ref), reverse)
}

/// Passes the decoded key and the bytes of each record in a range to `read`.
pub(crate) fn read_all<T>(
    reader: &dyn Reader,
    range: Range,
    read: impl Fn(Key<'_>, &[u8]) -> Result<T, EngineError>,
) -> impl Iterator<Item = Result<T, EngineError>> {
    scan(reader, range, false).map(move |found| {
        let (place, stored) = found?;
        read(Key::decode(&place)?, &stored)
    })
}

/// Encodes an entry: its head, then its value.
pub fn encode_entry(head: &EntryHead, value: &[u8]) -> Slice {
    let numbers = (head.create_revision, head.revision, head.version);
    let type_bits = TYPE_BITS
        .iter()
        .find(|(_, value_type)| Some(*value_type) == head.value_type)
        .map_or(0, |(bits, _)| *bits);
    let bits = type_bits | if head.is_claimed { CLAIMED } else { 0 };

    // Use the shortest form that has all the fields.
    match (head.sketch, head.life) {
        (Some(size), life) => with_tail(FORM_SKETCH, &(numbers, life, size), value),
        (None, Life::Forever) => with_tail(FORM | bits, &numbers, value),
        (None, life) => with_tail(FORM_EXPIRING | bits, &(numbers, life), value),
    }
}

/// Decodes an entry.
pub fn decode_entry<'a>(
    key: Key<'_>,
    bytes: &'a [u8],
) -> Result<(EntryHead, &'a [u8]), EngineError> {
    let Some((&first, body)) = bytes.split_first() else {
        return Err(corrupt(key, "it is empty"));
    };

    // Split the first byte into the form, the claim and the type. Only the two forms with a value can have those.
    let is_claimed = first & CLAIMED != 0 && first & 0x0f <= FORM_EXPIRING;
    let first = if is_claimed { first ^ CLAIMED } else { first };
    let typed = TYPE_BITS
        .iter()
        .find(|(bits, _)| *bits == first & !FORM_EXPIRING);
    let (form, value_type) = match typed {
        Some(&(bits, value_type)) => (first ^ bits, Some(value_type)),
        None => (first, None),
    };

    let mut sketch = None;
    let ((numbers, life), value) = match form {
        FORM => take(key, body).map(|(numbers, value)| ((numbers, Life::Forever), value))?,
        FORM_EXPIRING => take(key, body)?,
        FORM_SKETCH | FORM_REFERENCE | FORM_PATCH => {
            let ((numbers, life, size), rest) = take(key, body)?;
            sketch = Some(size);

            // The rest of a reference or a patch is no value. `referred` and `as_patch` decode it.
            let value = if form == FORM_SKETCH { rest } else { &[] };
            ((numbers, life), value)
        }
        _ => return Err(corrupt(key, format!("form {form} is unknown"))),
    };

    let (create_revision, revision, version) = numbers;
    let head = EntryHead {
        create_revision,
        revision,
        version,
        life,
        sketch,
        value_type,
        is_claimed,
    };
    Ok((head, value))
}

/// Returns an entry without its value, but with its size. Only events and histories have such entries.
pub fn brief(key: Key<'_>, stored: &[u8]) -> Result<Slice, EngineError> {
    let (head, value) = decode_entry(key, stored)?;
    let sketch = Some(head.size(value));
    Ok(encode_entry(&EntryHead { sketch, ..head }, &[]))
}

/// Whether an entry is [`brief`].
pub fn is_brief(stored: &[u8]) -> bool {
    let has_no_value = || matches!(decode_entry(Key::Entry(0, &[]), stored), Ok((_, [])));
    is_sketch(stored) && has_no_value()
}

/// Returns whether an entry is a sketch or a collection, or is [`brief`].
pub(crate) fn is_sketch(stored: &[u8]) -> bool {
    stored.first() == Some(&FORM_SKETCH)
}

/// Returns an entry that has the same value as the one that `revision` wrote to its key. Only histories have such
/// entries, and they decode like [`brief`] ones.
pub(crate) fn reference(head: &EntryHead, size: u64, revision: u64) -> Slice {
    let numbers = (head.create_revision, head.revision, head.version);
    with_tail(FORM_REFERENCE, &(numbers, head.life, size, revision), &[])
}

/// Returns the revision that has the value of an entry, if the entry is a [`reference()`].
pub(crate) fn referred(key: Key<'_>, stored: &[u8]) -> Result<Option<u64>, EngineError> {
    let Some((&FORM_REFERENCE, body)) = stored.split_first() else {
        return Ok(None);
    };
    let ((.., revision), _) = take::<([u64; 3], Life, u64, u64)>(key, body)?;
    Ok(Some(revision))
}

/// Returns a past bitmap: the spans in which it differs from the next entry of its key, or from zeros if it `is_whole`.
/// Only histories and events have such entries, and they decode like [`brief`] ones.
pub(crate) fn patch(head: &EntryHead, size: u64, is_whole: bool, spans: &[u8]) -> Slice {
    let numbers = (head.create_revision, head.revision, head.version);
    with_tail(FORM_PATCH, &(numbers, head.life, size, is_whole), spans)
}

/// Returns the size of the bitmap, if an entry is a [`patch()`].
#[inline]
pub(crate) fn patched_size(stored: &[u8]) -> Option<u64> {
    if stored.first() != Some(&FORM_PATCH) {
        return None;
    }
    decode_entry(Key::Entry(0, &[]), stored).ok()?.0.sketch
}

/// Returns whether a [`patch()`] is whole, and its spans. Returns `None` for other entries.
pub(crate) fn as_patch<'a>(
    key: Key<'_>,
    stored: &'a [u8],
) -> Result<Option<(bool, &'a [u8])>, EngineError> {
    let Some((&FORM_PATCH, body)) = stored.split_first() else {
        return Ok(None);
    };
    let ((.., is_whole), spans) = take::<([u64; 3], Life, u64, bool)>(key, body)?;
    Ok(Some((is_whole, spans)))
}

/// Returns the error for a record that should exist.
pub(crate) fn missing(key: Key<'_>) -> EngineError {
    corrupt(key, "it is missing")
}

/// Returns the error for a damaged record.
pub fn corrupt(key: Key<'_>, reason: impl Into<String>) -> EngineError {
    EngineError::Corrupt {
        what: format!("the record of {key}"),
        reason: reason.into(),
    }
}

/// Joins the form, the fields of a record, and the bytes that follow them.
fn with_tail<T: Serialize>(form: u8, record: &T, tail: &[u8]) -> Slice {
    // Try a buffer on the stack first. It is large enough for all records without keys and replies.
    let mut short = [0; 96];
    if let Ok(record) = postcard::to_slice(record, &mut short) {
        return join(&[&[form], record, tail]);
    }

    // A reply can have megabytes, so compute the size first. A growing vector would copy them several times.
    let mut long = Vec::with_capacity(size(record) + tail.len());
    long.push(form);
    let mut long = postcard::to_extend(record, long)
        .expect("numbers, strings and bytes always fit in a vector");
    long.extend_from_slice(tail);
    long.into()
}

/// Decodes a record, and returns the bytes that follow it.
pub fn split<'a, T: Deserialize<'a>>(
    key: Key<'_>,
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), EngineError> {
    match bytes.split_first() {
        Some((&FORM, body)) => take(key, body),
        Some((form, _)) => Err(corrupt(key, format!("form {form} is unknown"))),
        None => Err(corrupt(key, "it is empty")),
    }
}

fn take<'a, T: Deserialize<'a>>(
    key: Key<'_>,
    body: &'a [u8],
) -> Result<(T, &'a [u8]), EngineError> {
    postcard::take_from_bytes(body).map_err(|error| corrupt(key, error.to_string()))
}

/// The part of the record of a namespace that makes it a cache.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheRecord {
    /// The id of its index.
    pub index: u64,
    /// No record of a section has a lower time. Scans start there, because an LSM tree would otherwise walk over its own
    /// tombstones.
    pub floors: [u64; 3],
    pub evicted: u64,
    /// The key at which indexing resumes. The leader indexes the keys that existed before the namespace became a cache.
    pub unindexed: Option<Bytes>,
    /// `None` while it has the index of feature level 2.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "appended")]
    pub lru: Option<LruRecord>,
}

/// The part of a cache that came with [`Feature::LruCaches`](crate::state_machine::layout::feature::Feature::LruCaches).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LruRecord {
    pub policy: EvictionPolicy,
    pub hits: u64,
    pub misses: u64,
    /// The number of keys before [`CacheRecord::unindexed`] that the policy never evicts.
    pub kept_keys: u64,
    /// The size of those keys and their values.
    pub kept_bytes: u64,
}

#[cfg(test)]
mod tests;
