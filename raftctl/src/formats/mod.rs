//! The formats of `raftctl import` and `raftctl export`, one file each.
//!
//! A reader yields [`Item`]s, and [`Batches`] groups them into transactions. A writer collects bytes, and the
//! command decides where they go.

pub(crate) mod cell;
mod collection;
#[cfg(test)]
mod fuzz;
pub(crate) mod jsonl;
pub(crate) mod read;
pub(crate) mod shape;
#[cfg(test)]
mod tests;
pub(crate) mod write;

use std::collections::HashSet;

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    BloomFilter,
    types::{BloomBlock, Lifetime, MAX_DELETE_BYTES, ValueType},
};

pub(crate) use collection::{CollectionPart, Parts};

/// No server accepts a key and value that need more text.
const MAX_RECORD_BYTES: usize = 128 * 1024 * 1024;

/// The size of an operation in a transaction, without its key and value.
const OVERHEAD: usize = 64;

/// The size to which a batch may grow, so that a list stays in one.
const MAX_LIST_BYTES: usize = 16 * MAX_DELETE_BYTES;

/// The maximum number of blocks of a Bloom filter in a batch.
const MAX_BLOCKS: usize = 500;

/// What to do if a key exists, or comes twice in a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OnConflict {
    Skip,
    Overwrite,
    Fail,
}

/// A key to write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Item {
    /// Its line in the input, or its number in a source without lines.
    pub(crate) line: u64,
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) value_type: Option<ValueType>,
    /// Whether it comes from a document with types, where a value without one is a string.
    pub(crate) is_leaf: bool,
    /// Whether it comes from an export as JSON lines, where a value without a type has none.
    pub(crate) is_exported: bool,
    /// The stem of the outermost list that it belongs to: the start of the keys of the elements, such as `hosts/`.
    pub(crate) list: Option<Bytes>,
    /// A lease is one of etcd.
    pub(crate) lifetime: Lifetime,
    /// The time from which its TTL counts, if it comes from a running server.
    pub(crate) read_at: Option<Instant>,
    /// A part of a Bloom filter, which has no value.
    pub(crate) filter: Option<FilterPart>,
    /// A part of a collection, which has no value.
    pub(crate) collection: Option<CollectionPart>,
    /// Whether the key is known to come earlier in the source.
    pub(crate) is_repeat: bool,
    /// The key that it copies, if that is in the same cluster. Its contents may then be omitted.
    pub(crate) origin: Option<Origin>,
}

/// The state of a key when it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    /// The size of its value, elements or blocks.
    pub(crate) size: u64,
    /// Whether it is a collection or a Bloom filter.
    pub(crate) has_parts: bool,
}

/// A part of a Bloom filter: the first one has no blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FilterPart {
    pub(crate) filter: BloomFilter,
    pub(crate) blocks: Vec<BloomBlock>,
}

impl Item {
    /// Creates a key with the default TTL.
    pub(crate) fn new(line: u64, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self {
            line,
            key: key.into(),
            value: value.into(),
            ..Self::default()
        }
    }

    /// Creates a value of a nested document. A literal is any value but a string.
    fn leaf(line: u64, key: String, value: impl Into<Bytes>, is_literal: bool) -> Self {
        let value = value.into();
        let value_type = match is_literal {
            true => Some(ValueType::Json),
            false => shape::is_empty_container(&value).then_some(ValueType::Text),
        };
        Self {
            value_type,
            is_leaf: true,
            ..Self::new(line, key, value)
        }
    }

    /// Returns the lifetime that is left. A key that has expired on its way does so as it arrives.
    pub(crate) fn lifetime_now(&self) -> Lifetime {
        let (Lifetime::Ttl(ttl), Some(read_at)) = (self.lifetime, self.read_at) else {
            return self.lifetime;
        };
        let left = ttl.saturating_sub(read_at.elapsed());
        Lifetime::Ttl(left.max(Duration::from_millis(1)))
    }

    /// Whether no further elements of the key follow.
    pub(crate) fn ends_key(&self) -> bool {
        self.collection.as_ref().is_none_or(|part| part.is_last)
    }

    /// Whether this has further blocks of a Bloom filter.
    pub(crate) fn is_block(&self) -> bool {
        self.filter
            .as_ref()
            .is_some_and(|part| !part.blocks.is_empty())
    }

    /// Whether this is a Bloom filter or a collection, or a part of one.
    pub(crate) fn is_part(&self) -> bool {
        self.filter.is_some() || self.collection.is_some()
    }

    /// Whether this needs a separate batch.
    fn is_alone(&self) -> bool {
        self.is_part()
            && !self
                .collection
                .as_ref()
                .is_some_and(CollectionPart::can_join)
    }

    /// Returns the size of the value, even if it is omitted.
    pub(crate) fn value_size(&self) -> usize {
        let plain = self.origin.filter(|origin| !origin.has_parts);
        plain.map_or(self.value.len(), |origin| origin.size as usize)
    }

    /// Returns the size in a transaction that compares, writes or reads each key.
    fn size(&self) -> usize {
        let elements = self.collection.iter().flat_map(|part| &part.elements);
        let elements: usize = elements.map(|it| OVERHEAD + it.size() as usize).sum();
        3 * (OVERHEAD + self.key.len()) + self.value_size() + elements
    }
}

/// Groups items into batches that each fit into a transaction.
#[derive(Default)]
pub(crate) struct Batches {
    /// The maximum number of keys in a batch.
    limit: usize,
    batch: Vec<Item>,
    keys: HashSet<Bytes>,
    size: usize,
}

impl Batches {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    /// Adds an item. Returns the batch before it if it does not fit. No key comes twice in a batch.
    pub(crate) fn push(&mut self, item: Item) -> Option<Vec<Item>> {
        if let ([first], Some(next)) = (&mut self.batch[..], &item.filter)
            && let Some(part) = &mut first.filter
            && !part.blocks.is_empty()
            && !next.blocks.is_empty()
            && part.blocks.len() < MAX_BLOCKS
        {
            part.blocks.extend_from_slice(&next.blocks);
            first.line = item.line;
            return None;
        }

        // A list is one value, so it exceeds the limits. The writer splits a batch that the cluster refuses.
        let last = self.batch.last();
        let has_room = match item.list.is_some() && last.is_some_and(|last| last.list == item.list)
        {
            true => self.size + item.size() <= MAX_LIST_BYTES,
            false => self.batch.len() < self.limit && self.size + item.size() <= MAX_DELETE_BYTES,
        };
        let fits = !item.is_alone()
            && !self.batch.first().is_some_and(Item::is_alone)
            && has_room
            && !self.keys.contains(&item.key);
        let full = (!fits && !self.batch.is_empty()).then(|| self.take());
        self.size += item.size();
        self.keys.insert(item.key.clone());
        self.batch.push(item);
        full
    }

    /// Ends the current batch.
    pub(crate) fn take(&mut self) -> Vec<Item> {
        self.keys.clear();
        self.size = 0;
        std::mem::take(&mut self.batch)
    }
}
