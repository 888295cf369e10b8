//! The stored form of a collection.
//!
//! ```text
//! entry                            00, Record
//! 24 <id> 00 <hash of the name>    Element        set, sorted set, hash
//! 24 <id> 01 <position: u64>       Element        list
//! 24 <id> 01 <score> <member>      nothing        sorted set
//! 24 <id> 01 <item id: u128>       Element        stream
//! 24 <id> 01 <position: u128>      Element        bitmap
//! ```
//!
//! A stream may also have [groups](crate::state_machine::commands::collections::group).
//!
//! Names are hashed for three reasons. Keys stay short, however long a member is. A position among them is a
//! number, so every member can continue a scan. And a random position has a random element.

use std::{num::NonZeroU64, ops::Range};

use bytes::Bytes;
use common::{
    protocol::{End, StreamCounters},
    types::{CollectionKind, Element, Score, StreamId},
};
use raftnoded_base::engine::{EngineError, RawKey, Slice};
use raftnoded_base::limits::SHORT_BITMAP;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{keys::Key, record};

/// The records that are found by name.
pub(crate) const NAMED: u8 = 0;

/// The records in the order of the collection.
pub(crate) const ORDERED: u8 = 1;

/// The size of the hash of a name. The key then fits in a node of the engine's trees.
const HASH_BYTES: usize = 14;

pub(crate) type NameHash = [u8; HASH_BYTES];

/// The part of a member that is in its key. The key of a longer one ends with its hash, and its record has the whole
/// element.
pub(crate) const ORDERED_BYTES: usize = 1024;

/// The first position of a new list. It can grow in both directions.
const LIST_START: u128 = 1 << 48;

/// The content of a collection's entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub id: u64,
    pub kind: CollectionKind,
    pub length: u64,
    /// The size of the elements, and of the consumer groups.
    pub bytes: u64,
    /// The first position of a list. Otherwise, the [`edge`] of the first ordered record. Scans start there, because
    /// an LSM tree would otherwise walk over its own tombstones.
    pub low: u128,
    /// The [`edge`] of the last ordered record. A list has its [uses](Self::note_use) here instead.
    pub high: u128,
    /// For a bitmap, `added` is the size of its value. The last block ends there. `last` has the limit on values at its
    /// last change, or 0.
    pub counters: StreamCounters,
    /// The number of consumer groups.
    #[serde(
        skip_serializing_if = "Option::is_none",
        deserialize_with = "record::appended"
    )]
    pub groups: Option<NonZeroU64>,
}

/// The place of the newer elements in a list that an undo has merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Added {
    pub end: End,
    pub count: u64,
}

/// An operation at one end of a list.
#[derive(Clone, Copy)]
pub(crate) enum Use {
    Push,
    Pop,
}

impl Use {
    fn bit(self, end: End) -> u128 {
        1 << (2 * self as u8 + u8::from(end == End::Back))
    }
}

impl Record {
    /// Returns an empty collection.
    pub(crate) fn new(id: u64, kind: CollectionKind) -> Self {
        Self {
            id,
            kind,
            length: 0,
            bytes: 0,
            low: if kind == CollectionKind::List {
                LIST_START
            } else {
                0
            },
            high: 0,
            counters: StreamCounters::default(),
            groups: None,
        }
    }

    /// Returns the value of the entry. That of a Bloom filter starts with its id, which is never 0.
    pub(crate) fn encode(&self) -> Bytes {
        Bytes::copy_from_slice(&record::encode(self))
    }

    /// Decodes the value of an entry with parts. Returns `None` for a Bloom filter.
    pub fn decode(key: Key<'_>, value: &[u8]) -> Result<Option<Self>, EngineError> {
        let is_collection = value.first() == Some(&0);
        is_collection
            .then(|| record::decode(key, value))
            .transpose()
    }

    /// Returns the size up to which this bitmap is [short](SHORT_BITMAP).
    pub(crate) fn short_limit(&self) -> u64 {
        self.counters.last.ms().max(SHORT_BITMAP)
    }

    /// Notes the limit on values in a bitmap. Members may have different settings, but must agree on what is short.
    pub(crate) fn set_value_limit(&mut self, bytes: u64) {
        self.counters.last = StreamId::new(bytes, 0);
    }

    /// Returns the size of the value, if this is a [short bitmap](SHORT_BITMAP).
    pub(crate) fn value_size(&self) -> Option<u64> {
        let size = self.counters.added;
        (self.kind == CollectionKind::Bitmap && size <= self.short_limit()).then_some(size)
    }

    /// Notes that a client has used an end of a list.
    pub(crate) fn note_use(&mut self, kind: Use, end: End) {
        debug_assert_eq!(self.kind, CollectionKind::List);
        self.high |= kind.bit(end);
    }

    /// Returns whether a client has used the front of a list in this way, and whether one has used its back.
    pub(crate) fn uses(&self, kind: Use) -> [bool; 2] {
        [End::Front, End::Back].map(|end| self.high & kind.bit(end) != 0)
    }

    /// Returns how far the ends of a list have moved towards its back, in sum.
    pub(crate) fn drift(&self) -> i128 {
        2 * (self.low as i128 - LIST_START as i128) + i128::from(self.length)
    }

    pub(crate) fn has_names(&self) -> bool {
        !matches!(
            self.kind,
            CollectionKind::List | CollectionKind::Stream | CollectionKind::Bitmap
        )
    }

    pub(crate) fn has_order(&self) -> bool {
        !matches!(self.kind, CollectionKind::Set | CollectionKind::Hash)
    }

    pub(crate) fn place(&self, section: u8, rest: &[u8]) -> RawKey {
        Key::Element(self.id, section, rest).encode()
    }

    pub(crate) fn named(&self, name: &[u8]) -> RawKey {
        self.place(NAMED, &hash(name))
    }

    /// Returns the key of a rank in a list.
    pub(crate) fn ranked(&self, rank: u64) -> RawKey {
        let position = (self.low as u64).wrapping_add(rank);
        self.place(ORDERED, &position.to_be_bytes())
    }

    /// Returns the keys around all ordered records.
    pub(crate) fn edges(&self) -> (RawKey, RawKey) {
        if self.kind == CollectionKind::List {
            return (self.ranked(0), self.ranked(self.length));
        }
        // A key may be shorter than its edge.
        let low = self.low.to_be_bytes();
        let low = &low[..low.len() - self.low.trailing_zeros() as usize / 8];
        (self.place(ORDERED, low), self.above(self.high))
    }

    /// Returns the first key whose [`edge`] is higher.
    pub(crate) fn above(&self, edge: u128) -> RawKey {
        match edge.checked_add(1) {
            Some(next) => self.place(ORDERED, &next.to_be_bytes()),
            None => self.place(ORDERED + 1, &[]),
        }
    }

    /// Returns the key of the block of a bitmap that starts at a position.
    pub(crate) fn block(&self, start: u64) -> RawKey {
        self.place(ORDERED, &u128::from(start).to_be_bytes())
    }

    /// Returns the key of an item of a stream.
    pub(crate) fn item(&self, id: StreamId) -> RawKey {
        self.place(ORDERED, &u128::from(id).to_be_bytes())
    }

    /// Returns the ordered record of a member of a sorted set, of an item, or of a block.
    pub(crate) fn ordered(&self, element: &Element) -> Option<(RawKey, bool)> {
        if self.kind == CollectionKind::Bitmap {
            return Some((self.block(element.block()?.0), true));
        }
        if let Element::Item(id, _) = element {
            return Some((self.item(*id), true));
        }
        let (name, score) = (element.name(), element.score()?);
        let is_long = name.len() > ORDERED_BYTES;
        let mut rest = scored(score, name);
        if is_long {
            rest.extend(hash(name));
        }
        Some((self.place(ORDERED, &rest), is_long))
    }
}

/// Returns the hash that stands for the name of an element.
pub(crate) fn hash(name: &[u8]) -> NameHash {
    let mut start = [0; HASH_BYTES];
    start.copy_from_slice(&Sha256::digest(name)[..HASH_BYTES]);
    start
}

/// Returns a number with the order of the scores.
pub(crate) fn sortable(score: Score) -> u64 {
    let bits = f64::from(score).to_bits();
    if bits >> 63 == 0 {
        bits | 1 << 63
    } else {
        !bits
    }
}

pub(crate) fn unsortable(number: u64) -> Option<Score> {
    let bits = if number >> 63 == 1 {
        number & !(1 << 63)
    } else {
        !number
    };
    f64::from_bits(bits).try_into().ok()
}

/// Returns the start of the ordered key of a member.
pub(crate) fn scored(score: Score, name: &[u8]) -> Vec<u8> {
    let name = &name[..name.len().min(ORDERED_BYTES)];
    [&sortable(score).to_be_bytes()[..], name].concat()
}

/// Returns the keys of all long members with the same score and start, if this is the key of one.
pub(crate) fn tie_of(place: &[u8]) -> Option<Range<RawKey>> {
    let (shared, hash) =
        place.split_at_checked(Key::ELEMENT_PREFIX + size_of::<u64>() + ORDERED_BYTES)?;
    let followed_by = |suffix: &[u8]| RawKey::from([shared, suffix].concat());
    (!hash.is_empty()).then(|| followed_by(&[0])..followed_by(&[u8::MAX; HASH_BYTES + 1]))
}

/// Returns the part of a key after the id and the section.
pub(crate) fn rest_of(place: &[u8]) -> &[u8] {
    place.get(Key::ELEMENT_PREFIX..).unwrap_or_default()
}

/// Returns the first 16 bytes of [`rest_of`] as a number.
pub(crate) fn edge(place: &[u8]) -> u128 {
    let (rest, mut bytes) = (rest_of(place), [0; 16]);
    let length = rest.len().min(bytes.len());
    bytes[..length].copy_from_slice(&rest[..length]);
    u128::from_be_bytes(bytes)
}

pub(crate) fn encode(element: &Element) -> Slice {
    record::encode(element)
}

pub(crate) fn decode(place: &[u8], stored: &[u8]) -> Result<Element, EngineError> {
    let key = Key::decode(place)?;
    if !stored.is_empty() {
        return record::decode(key, stored);
    }
    let member = rest_of(place)
        .split_first_chunk()
        .and_then(|(score, name)| {
            let score = unsortable(u64::from_be_bytes(*score))?;
            Some(Element::Scored(Bytes::copy_from_slice(name), score))
        });
    member.ok_or_else(|| record::corrupt(key, "it has no score"))
}

/// Returns the value of a field without copying it.
pub(crate) fn borrow_value<'a>(place: &[u8], stored: &'a [u8]) -> Result<&'a [u8], EngineError> {
    let (_variant, _name, value): (u32, &[u8], _) = record::decode(Key::decode(place)?, stored)?;
    Ok(value)
}

/// Returns the name of a long member without copying it.
pub(crate) fn borrow_name<'a>(place: &[u8], stored: &'a [u8]) -> Result<&'a [u8], EngineError> {
    let (_variant, name, _score): (u32, _, f64) = record::decode(Key::decode(place)?, stored)?;
    Ok(name)
}

pub(crate) fn value_of(field: Element) -> Option<Bytes> {
    let Element::Field(_, value) = field else {
        return None;
    };
    Some(value)
}
