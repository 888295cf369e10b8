//! Collections: keys with elements instead of a value. Clients of the Redis protocol create them.

use std::{cmp::Ordering, fmt, str::FromStr};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Entry, Lifetime, ViewId};
use crate::protocol::{BITMAP_BLOCK_BYTES, GroupRow, MAX_BITS, ROW_BYTES};

/// The type of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CollectionKind {
    /// Values in the order of their insertion.
    #[serde(rename = "list")]
    List,
    /// Distinct values.
    #[serde(rename = "set")]
    Set,
    /// Distinct values in the order of their scores.
    #[serde(rename = "zset")]
    SortedSet,
    /// Fields that are too many for a JSON value.
    #[serde(rename = "hash")]
    Hash,
    /// Items in the order of their ids.
    #[serde(rename = "stream")]
    Stream,
    /// A long value whose bits are changed. Each element is a field with up to 512 of its bytes, and is named after
    /// their position. Missing bytes are 0. For Redis clients, it is a string.
    #[serde(rename = "bitmap")]
    Bitmap,
}

impl CollectionKind {
    /// Returns the name that the Redis command `TYPE` gives, or `bitmap`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Hash => "hash",
            Self::Stream => "stream",
            Self::Bitmap => "bitmap",
        }
    }

    /// Returns the type with this [name](Self::as_str).
    pub fn from_name(name: &str) -> Option<Self> {
        let all = [
            Self::List,
            Self::Set,
            Self::SortedSet,
            Self::Hash,
            Self::Stream,
            Self::Bitmap,
        ];
        all.into_iter().find(|kind| kind.as_str() == name)
    }
}

/// The type and length of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Collection {
    /// The type.
    #[serde(rename = "type")]
    pub kind: CollectionKind,
    /// The number of elements.
    pub length: u64,
}

impl Collection {
    /// Creates a description.
    pub fn new(kind: CollectionKind, length: u64) -> Self {
        Self { kind, length }
    }

    /// Returns the [`Entry::value`] of a collection with this [`Entry::size`].
    ///
    /// `Entry` cannot get a field. So the value describes the collection, and its length differs from the size.
    #[doc(hidden)]
    pub fn to_value(self, size: u64) -> Bytes {
        let (kind, length) = (self.kind.as_str(), self.length);
        let mut json = format!(r#"{{"type":"{kind}","length":{length}}}"#);
        if json.len() as u64 == size {
            json.push(' ');
        }
        json.into()
    }
}

impl Entry {
    /// Returns the type and length, if the key is a collection. Its `value` is then the same as JSON, even if only
    /// keys were requested, and `size` is that of its elements.
    pub fn collection(&self) -> Option<Collection> {
        if self.value.is_empty() || self.value.len() as u64 == self.size || self.bloom.is_some() {
            return None;
        }
        serde_json::from_slice(&self.value).ok()
    }
}

/// A score in a sorted set. It is never NaN or minus zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "f64", into = "f64")]
pub struct Score(f64);

/// The text or number is not a [`Score`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a score is a decimal number, inf or -inf")]
#[non_exhaustive]
pub struct InvalidScore;

impl TryFrom<f64> for Score {
    type Error = InvalidScore;

    fn try_from(number: f64) -> Result<Self, InvalidScore> {
        match number.is_nan() {
            true => Err(InvalidScore),
            false => Ok(Self(number + 0.0)),
        }
    }
}

impl From<Score> for f64 {
    fn from(score: Score) -> Self {
        score.0
    }
}

impl Eq for Score {}

impl Ord for Score {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

impl PartialOrd for Score {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Rejects digits that would round to infinity, as Redis does.
impl FromStr for Score {
    type Err = InvalidScore;

    fn from_str(text: &str) -> Result<Self, InvalidScore> {
        let number: f64 = text.parse().map_err(|_| InvalidScore)?;
        match number.is_infinite() && text.contains(|it: char| it.is_ascii_digit()) {
            true => Err(InvalidScore),
            false => number.try_into(),
        }
    }
}

/// Formats with the fewest digits that identify the number. Only very large and very small ones have an exponent.
impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.0;
        if number.fract() == 0.0 && number.abs() < 4e18 {
            return write!(f, "{}", number as i64);
        }
        if number.is_infinite() || (1e-6..1e21).contains(&number.abs()) {
            return write!(f, "{number}");
        }
        let text = format!("{number:e}");
        match number.abs() < 1.0 {
            true => f.write_str(&text),
            false => f.write_str(&text.replace('e', "e+")),
        }
    }
}

/// The id of an item in a stream: milliseconds since 1970, and a sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StreamId(u64, u64);

impl StreamId {
    /// The lowest id, which no item has.
    pub const MIN: Self = Self(0, 0);

    /// The highest id.
    pub const MAX: Self = Self(u64::MAX, u64::MAX);

    /// Creates an id.
    pub fn new(ms: u64, sequence: u64) -> Self {
        Self(ms, sequence)
    }

    /// Returns the milliseconds.
    pub fn ms(self) -> u64 {
        self.0
    }

    /// Returns the next id, unless this is the highest.
    pub fn next(self) -> Option<Self> {
        u128::from(self).checked_add(1).map(Self::from)
    }

    /// Returns the previous id, unless this is `0-0`.
    pub fn previous(self) -> Option<Self> {
        u128::from(self).checked_sub(1).map(Self::from)
    }

    /// Parses `MS-SEQUENCE`.
    pub fn parse(text: &str) -> Option<Self> {
        let (ms, sequence) = text.split_once('-')?;
        Some(Self(ms.parse().ok()?, sequence.parse().ok()?))
    }
}

impl From<StreamId> for u128 {
    fn from(id: StreamId) -> Self {
        (u128::from(id.0) << 64) | u128::from(id.1)
    }
}

impl From<u128> for StreamId {
    fn from(number: u128) -> Self {
        Self((number >> 64) as u64, number as u64)
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

/// An element of a collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Element {
    /// A value in a list or set.
    Plain(Bytes),
    /// A member of a sorted set.
    Scored(Bytes, Score),
    /// The name and value of a field in a hash.
    Field(Bytes, Bytes),
    /// An item in a stream, with the names and values of its fields.
    Item(StreamId, Vec<(Bytes, Bytes)>),
    /// A part of the consumer groups of a stream. Only `raftnoded` and `raftctl` get one.
    #[doc(hidden)]
    OfGroup(Box<GroupRow>),
}

impl Element {
    /// Returns the value in a list, the member, or the name of the field. It is empty for an item.
    pub fn name(&self) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        match self {
            Self::Plain(name) | Self::Scored(name, _) | Self::Field(name, _) => name,
            Self::Item(..) | Self::OfGroup(_) => &NONE,
        }
    }

    #[doc(hidden)]
    pub fn of_group(&self) -> Option<&GroupRow> {
        match self {
            Self::OfGroup(row) => Some(row),
            _ => None,
        }
    }

    /// Returns the position and the bytes, if it is a valid block of a bitmap.
    #[doc(hidden)]
    pub fn block(&self) -> Option<(u64, &Bytes)> {
        let Self::Field(name, bytes) = self else {
            return None;
        };
        let start: u64 = str::from_utf8(name).ok()?.parse().ok()?;
        let fits = (1..=BITMAP_BLOCK_BYTES).contains(&(bytes.len() as u64)) && name.len() < 10;
        (fits && start <= MAX_BITS / 8 && start.is_multiple_of(BITMAP_BLOCK_BYTES))
            .then_some((start, bytes))
    }

    /// Returns the score in a sorted set.
    pub fn score(&self) -> Option<Score> {
        match self {
            Self::Scored(_, score) => Some(*score),
            _ => None,
        }
    }

    /// Returns the size that the element counts for quotas: its bytes, and 16 more for itself and for each field
    /// of an item. So empty elements count, too.
    pub fn size(&self) -> u64 {
        const OVERHEAD: usize = 16;
        let pair = |name: &Bytes, value: &Bytes| OVERHEAD + name.len() + value.len();
        (match self {
            Self::Plain(name) | Self::Scored(name, _) => OVERHEAD + name.len(),
            Self::Field(name, value) => pair(name, value),
            Self::Item(_, fields) => {
                OVERHEAD + fields.iter().map(|it| pair(&it.0, &it.1)).sum::<usize>()
            }
            Self::OfGroup(row) => {
                ROW_BYTES as usize + row.names().iter().map(|it| it.len()).sum::<usize>()
            }
        }) as u64
    }

    /// Returns whether a collection of this type can have the element.
    pub fn fits(&self, kind: CollectionKind) -> bool {
        match self {
            Self::Plain(_) => matches!(kind, CollectionKind::List | CollectionKind::Set),
            Self::Scored(..) => kind == CollectionKind::SortedSet,
            Self::Field(..) if kind == CollectionKind::Bitmap => self.block().is_some(),
            Self::Field(..) => kind == CollectionKind::Hash,
            Self::Item(_, fields) => kind == CollectionKind::Stream && !fields.is_empty(),
            Self::OfGroup(_) => kind == CollectionKind::Stream,
        }
    }
}

/// Reads a page of a collection. See [`Client::elements`](crate::Client::elements).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReadElements {
    /// The namespace.
    pub namespace: String,
    /// The key.
    pub key: Bytes,
    /// The maximum number of elements in the page; 0 for as many as fit in 1 MiB.
    pub limit: u32,
    /// Continue a listing: [`ElementPage::next`] of the previous page.
    pub page: Option<Bytes>,
    /// Read from this view.
    pub view: Option<ViewId>,
}

impl ReadElements {
    /// Creates a query for the first page.
    pub fn new(namespace: impl Into<String>, key: impl Into<Bytes>) -> Self {
        Self {
            namespace: namespace.into(),
            key: key.into(),
            ..Self::default()
        }
    }
}

/// The reply to [`ReadElements`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ElementPage {
    /// The entry, if the key exists. A key that is no [collection](Entry::collection) has no value here.
    pub entry: Option<Entry>,
    /// The elements. Those of a set or hash have no meaningful order.
    pub elements: Vec<Element>,
    /// The [`ReadElements::page`] of the next page; `None` at the end.
    pub next: Option<Bytes>,
    /// The highest id that a stream ever had.
    pub last_id: Option<StreamId>,
}

/// Stores elements from an export. See [`Client::load_elements`](crate::Client::load_elements).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoadElements {
    /// The namespace.
    pub namespace: String,
    /// The key.
    pub key: Bytes,
    /// The type.
    pub kind: CollectionKind,
    /// The highest id that a stream ever had.
    pub last_id: Option<StreamId>,
    /// When the key expires.
    pub lifetime: Lifetime,
    /// Replace an existing key.
    pub overwrite: bool,
}

impl LoadElements {
    /// Creates a request for a key that must not exist.
    pub fn new(namespace: impl Into<String>, key: impl Into<Bytes>, kind: CollectionKind) -> Self {
        Self {
            namespace: namespace.into(),
            key: key.into(),
            kind,
            last_id: None,
            lifetime: Lifetime::Default,
            overwrite: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_keep_their_text() {
        for text in [
            "0",
            "-3",
            "0.1",
            "1.5e-7",
            "1e+21",
            "inf",
            "-inf",
            "7000000000000001",
        ] {
            assert_eq!(text.parse::<Score>().unwrap().to_string(), text);
        }
        assert_eq!("-0".parse::<Score>().unwrap().to_string(), "0");
        for text in ["", "nan", " 1", "1e999", "1,5"] {
            assert_eq!(text.parse::<Score>(), Err(InvalidScore), "{text}");
        }
    }

    #[test]
    fn no_value_is_taken_for_a_collection() {
        let collection = Collection::new(CollectionKind::SortedSet, 3);
        let entry = |value: Bytes, size| Entry {
            key: "k".into(),
            value,
            size,
            create_revision: 1,
            revision: 1,
            version: 1,
            ttl: None,
            lease: None,
            bloom: None,
        };
        for size in 0..50 {
            let value = collection.to_value(size);
            assert_eq!(entry(value.clone(), size).collection(), Some(collection));
            assert_eq!(entry(value.clone(), value.len() as u64).collection(), None);
        }
    }
}
