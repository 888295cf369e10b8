//! Entries as the engine stores them, and as users see them.
//!
//! A [`Found`] is a stored record with its decoded head. It may have expired, because the leader removes expired entries
//! only a little later. So a reader asks [`Found::is_live`] before it turns the record into an [`Entry`] for a user.
//!
//! A record is a head and some content. The field [`EntryHead::sketch`] tells what that content is:
//!
//! | `sketch` | content | the record is |
//! | --- | --- | --- |
//! | `None` | the value | an ordinary entry |
//! | the size of the parts | a [`FilterRecord`] or a [`CollectionRecord`] | a Bloom filter or a collection |
//! | the size of the value | nothing | a [brief](record::brief) entry, which only events and histories have |
//!
//! So the record of a Bloom filter or collection has no value. It has the id of its *parts*: the records with its blocks or
//! elements.
//!
//! A bitmap is a collection of blocks. While it is small enough for a value, it is *short*, and users see it as one.

use std::time::Duration;

use bytes::{Buf, Bytes};
use common::{
    BloomFilter,
    protocol::etcd::Pair,
    types::{Collection, CollectionKind, Condition, Current, Entry, Rejection, ValueType},
};
use raftnoded_base::engine::{EngineError, Reader, Slice};
use serde::{Deserialize, Serialize};

use super::{
    collection::Record as CollectionRecord,
    keys::Key,
    lease,
    record::{self, EntryHead, Life},
    time::{Epoch, Times},
};

/// A stored entry. It may have expired.
pub struct Found {
    pub head: EntryHead,
    /// The whole record: the encoded head, and then the content.
    pub stored: Slice,
    /// Where the value starts in the record.
    value_at: usize,
    /// When its TTL or its lease ends, by the clock of the cluster.
    end: Option<u64>,
    /// The decoded content, if the entry is a Bloom filter or a collection.
    parts: Option<Box<Parts>>,
}

/// The content of an entry that stands for other records.
enum Parts {
    Filter(FilterRecord),
    Collection(CollectionRecord),
}

impl Parts {
    /// Decodes the content of a record. Returns `None` for an ordinary or brief entry.
    #[inline]
    fn decode(
        key: Key<'_>,
        head: &EntryHead,
        value: &[u8],
    ) -> Result<Option<Box<Self>>, EngineError> {
        if head.sketch.is_none() || value.is_empty() {
            return Ok(None);
        }

        // The first byte marks a collection. Everything else is a filter.
        let parts = match CollectionRecord::decode(key, value)? {
            Some(collection) => Self::Collection(collection),
            None => Self::Filter(decode_filter(key, value)?),
        };
        Ok(Some(Box::new(parts)))
    }

    fn id(&self) -> u64 {
        match self {
            Self::Filter(filter) => filter.id,
            Self::Collection(collection) => collection.id,
        }
    }
}

/// Returns the id of the Bloom filter or collection in the record of an entry, if it is one.
pub(crate) fn parts_id(key: Key<'_>, stored: &[u8]) -> Result<Option<u64>, EngineError> {
    let (head, value) = record::decode_entry(key, stored)?;
    Ok(Parts::decode(key, &head, value)?.map(|parts| parts.id()))
}

/// Returns about the size that an entry takes in a history when it is removed.
#[inline]
pub(crate) fn kept_size(stored: &[u8]) -> u64 {
    // The key appears only in errors, and those are ignored here.
    let key = Key::Entry(0, &[]);
    let decode_collection = |stored| {
        let (_, value) = record::decode_entry(key, stored).ok()?;
        CollectionRecord::decode(key, value).ok()?
    };

    // The history copies the blocks of a short bitmap, so they count, too.
    let short_bitmap = Some(stored)
        .filter(|stored| record::is_sketch(stored))
        .and_then(decode_collection)
        .filter(|collection| collection.value_size().is_some());
    stored.len() as u64 + short_bitmap.map_or(0, |bitmap| bitmap.bytes)
}

impl Found {
    /// Reads an entry, even if it has expired. It is always inlined, to avoid a copy of the large result.
    #[inline(always)]
    pub(crate) fn get(reader: &dyn Reader, key: Key<'_>) -> Result<Option<Self>, EngineError> {
        let Some(stored) = reader.get(&key.encode())? else {
            return Ok(None);
        };
        Ok(Some(Self::read(reader, key, stored)?))
    }

    /// Decodes the record of an entry. It uses `reader` only to find its [end](end_of).
    pub fn read(reader: &dyn Reader, key: Key<'_>, stored: Slice) -> Result<Self, EngineError> {
        let (head, value) = record::decode_entry(key, &stored)?;
        Ok(Self {
            parts: Parts::decode(key, &head, value)?,
            value_at: stored.len() - value.len(),
            end: end_of(reader, head.life)?,
            head,
            stored,
        })
    }

    /// Returns when reads start to hide the entry. An entry of an etcd lease stays visible until it is removed.
    pub fn expires(&self) -> Option<u64> {
        let is_hidden_at_end = !matches!(self.head.life, Life::EtcdLease { .. });
        self.end.filter(|_| is_hidden_at_end)
    }

    /// Returns whether its TTL or its lease has ended.
    pub(crate) fn has_ended(&self, clock: u64) -> bool {
        self.end.is_some_and(|end| end <= clock)
    }

    /// Returns the date of its expiry, if that was given as a date.
    pub(crate) fn date(&self) -> Option<u64> {
        match self.head.life {
            Life::Date(date) => Some(date),
            Life::Forever | Life::Until(_) | Life::Lease(_) | Life::EtcdLease { .. } => None,
        }
    }

    /// Returns whether reads and commands see the entry at this time.
    pub(crate) fn is_live(&self, clock: u64) -> bool {
        self.expires().is_none_or(|end| clock < end)
    }

    /// Returns the value, or the record of a Bloom filter or collection.
    pub(crate) fn stored_value(&self) -> &[u8] {
        &self.stored[self.value_at..]
    }

    /// Returns the value.
    ///
    /// # Errors
    /// [`Rejection::NoValue`]
    pub fn value(&self, namespace: &str, key: &Bytes) -> Result<&[u8], Rejection> {
        match self.parts {
            None => Ok(self.stored_value()),
            Some(_) => Err(Rejection::NoValue {
                namespace: namespace.to_owned(),
                key: key.clone(),
            }),
        }
    }

    /// Returns the Bloom filter.
    ///
    /// # Errors
    /// [`Rejection::NotABloomFilter`]
    pub fn filter(&self, namespace: &str, key: &Bytes) -> Result<&FilterRecord, Rejection> {
        self.as_filter().ok_or_else(|| not_a_filter(namespace, key))
    }

    pub(crate) fn as_filter(&self) -> Option<&FilterRecord> {
        match self.parts.as_deref()? {
            Parts::Filter(filter) => Some(filter),
            Parts::Collection(_) => None,
        }
    }

    /// Returns the collection, if it is one.
    pub fn collection(&self) -> Option<&CollectionRecord> {
        match self.parts.as_deref()? {
            Parts::Filter(_) => None,
            Parts::Collection(collection) => Some(collection),
        }
    }

    /// Returns the record of a bitmap, if it is one.
    pub(crate) fn bitmap(&self) -> Option<&CollectionRecord> {
        self.collection()
            .filter(|collection| collection.kind == CollectionKind::Bitmap)
    }

    /// Returns the record of a [short bitmap](raftnoded_base::limits::SHORT_BITMAP), if it is one.
    pub(crate) fn short_bitmap(&self) -> Option<&CollectionRecord> {
        self.collection()
            .filter(|collection| collection.value_size().is_some())
    }

    /// Returns whether the change that replaces it is enough to restore it. That holds for a value and a short bitmap. Any
    /// other entry comes back only if the history also takes over its parts.
    pub(crate) fn is_restorable(&self) -> bool {
        self.parts.is_none() || self.short_bitmap().is_some()
    }

    /// Returns the same entry with a value instead of its parts.
    pub(crate) fn with_value(&self, value: &[u8]) -> Self {
        let head = EntryHead {
            sketch: None,
            value_type: ValueType::of_string(value),
            ..self.head
        };
        let stored = record::encode_entry(&head, value);
        Self {
            value_at: stored.len() - value.len(),
            end: self.end,
            parts: None,
            head,
            stored,
        }
    }

    /// Returns the id of the Bloom filter or collection, if it is one.
    pub(crate) fn parts_id(&self) -> Option<u64> {
        self.parts.as_deref().map(Parts::id)
    }

    /// Returns the size of the value, or of all blocks or elements.
    pub fn size(&self) -> u64 {
        self.head.size(self.stored_value())
    }

    /// Returns the [`entry`](Self::entry) for a listing without values. A short bitmap looks like a value there.
    pub(crate) fn listed(&self, key: Bytes, now: u64) -> Entry {
        let mut entry = self.entry(key, true, now);
        if let Some(size) = self.collection().and_then(CollectionRecord::value_size) {
            entry.size = size;
            entry.value = Bytes::new();
        }
        entry
    }

    /// Returns the entry as users see it, with its TTL from `now` on. The value shares the memory of
    /// the engine, and is left out with `keys_only`.
    pub fn entry(&self, key: Bytes, keys_only: bool, now: u64) -> Entry {
        // A collection shows a summary instead of a value, and a Bloom filter shows nothing.
        let value = match self.collection() {
            Some(record) => Collection::new(record.kind, record.length).to_value(self.size()),
            None if keys_only || self.parts.is_some() => Bytes::new(),
            None => {
                let mut bytes = Bytes::from_owner(Slice::clone(&self.stored));
                bytes.advance(self.value_at);
                bytes
            }
        };
        let time_left = |end: u64| Duration::from_millis(end.saturating_sub(now));

        Entry {
            key,
            value,
            size: self.size(),
            create_revision: self.head.create_revision,
            revision: self.head.revision,
            version: self.head.version,
            ttl: self.end.map(time_left),
            lease: self.head.life.lease(),
            bloom: self
                .as_filter()
                .map(|record| Box::new(record.filter.clone())),
        }
    }
}

pub(crate) fn not_a_filter(namespace: &str, key: &Bytes) -> Rejection {
    Rejection::NotABloomFilter {
        namespace: namespace.to_owned(),
        key: key.clone(),
    }
}

/// Checks the condition of a write. `live` is the current entry, or `None` if it is absent or has expired.
pub fn check(
    condition: Option<Condition>,
    namespace: &str,
    key: &Bytes,
    live: Option<&Found>,
) -> Result<(), Rejection> {
    let head = live.map(|found| &found.head);
    let holds = match condition {
        None => true,
        Some(Condition::Absent) => head.is_none(),
        Some(Condition::Present) => head.is_some(),
        Some(Condition::Version(version)) => head.is_some_and(|head| head.version == version),
        Some(Condition::Revision(revision)) => head.is_some_and(|head| head.revision == revision),
    };
    if holds {
        return Ok(());
    }

    // Tell the client the current version and revision, so that it can try again without a read.
    Err(Rejection::ConditionFailed {
        namespace: namespace.to_owned(),
        key: key.clone(),
        current: head.map(|head| Current {
            version: head.version,
            revision: head.revision,
        }),
    })
}

/// Returns what an entry adds to the bytes of its namespace.
pub fn size(key: &[u8], found: &Found) -> u64 {
    key.len() as u64 + found.size()
}

/// Returns a stored entry as etcd clients see it. The value shares the memory of the record.
pub(crate) fn pair(key: Bytes, stored: &Slice, with_value: bool) -> Result<Pair, EngineError> {
    // The key appears only in errors, so the id of its namespace does not matter.
    let (head, value) = record::decode_entry(Key::Entry(0, &key), stored)?;

    // The value is the end of the record.
    let value = match with_value && !value.is_empty() {
        true => Bytes::from_owner(Slice::clone(stored)).slice(stored.len() - value.len()..),
        false => Bytes::new(),
    };

    Ok(Pair {
        key,
        value,
        create_revision: head.create_revision,
        revision: head.revision,
        version: head.version,
        lease: match head.life {
            Life::EtcdLease { id, .. } => id,
            Life::Forever | Life::Until(_) | Life::Lease(_) | Life::Date(_) => 0,
        },
    })
}

/// Returns whether an entry is a hash with a record for each field. A small hash is an ordinary value instead.
pub(crate) fn is_large_hash(found: &Found) -> bool {
    found
        .collection()
        .is_some_and(|collection| collection.kind == CollectionKind::Hash)
}

/// The content of a filter's entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FilterRecord {
    pub id: u64,
    pub filter: BloomFilter,
}

/// Returns the record of a filter.
pub(crate) fn decode_filter(key: Key<'_>, value: &[u8]) -> Result<FilterRecord, EngineError> {
    postcard::from_bytes(value).map_err(|error| record::corrupt(key, error.to_string()))
}

/// Returns when the TTL or the lease of an entry ends, by the clock of the cluster.
pub(crate) fn end_of(reader: &dyn Reader, life: Life) -> Result<Option<u64>, EngineError> {
    match life {
        Life::Forever => Ok(None),
        Life::Until(end) => Ok(Some(Times::of(reader)?.ttl_epoch().clock(end))),
        // The epoch is the date at which the clock was zero, so it converts a date to a time of the clock.
        Life::Date(date) => Ok(Some(Epoch::of(reader)?.clock(date))),
        // A missing lease has ended.
        Life::Lease(id) | Life::EtcdLease { lease: id, .. } => {
            let lease = lease::find(reader, id)?;
            Ok(Some(lease.map_or(0, |record| record.ends)))
        }
    }
}
