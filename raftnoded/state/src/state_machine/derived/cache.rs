//! Caches: namespaces that evict keys instead of refusing writes.
//!
//! An index has the keys of a cache in the order of their eviction. Reads do not change it, so they stay out of the log.
//!
//! ```text
//! 24 <id> 05 <end: u64> <key>        a key with a TTL
//! 24 <id> 06 <date: u64> <key>       a key that expires at a date
//! 24 <id> 07 <revision: u64> <key>   any other key
//! ```
//!
//! Its records are [`parts`], so dropping the index takes constant time.
//!
//! A log entry may exceed the quota of a cache, and evicts at its end. So no key vanishes within a transaction or a script,
//! and a refusal evicts nothing. Members differ in their memory, so the leader proposes
//! [`Upkeep::Evict`](crate::state_machine::Upkeep::Evict) when it needs some.
//!
//! # Invariants
//!
//! - The index has exactly the stored keys, except that it may lack some from [`CacheRecord::unindexed`] on.
//! - A cache has a [`Key::Cache`], so that finding all caches reads no other namespace.
//!
//! # Caveats
//!
//! A cache exceeds its quota until upkeep has caught up if one log entry cannot evict enough, or while it has a large
//! change.

use std::{collections::BTreeSet, ops::Bound};

use bytes::Bytes;
use common::protocol::Cache;

use super::parts;
use crate::engine::{Batch, EngineError, RawKey, Reader};
use crate::limits::{CACHED_KEY_BYTES, MAX_CHANGED, PIECE_KEYS};
use crate::state_machine::context::Context;
use crate::state_machine::layout::keys::{self, Key, NamespaceId};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{
    self, CacheRecord, EntryHead, Life, NamespaceRecord, scan,
};
use crate::state_machine::range::KeyRange;

/// The first section of an index.
pub(crate) const SECTION: u8 = 5;

/// The positions of the sections after [`SECTION`].
pub(crate) const BY_END: usize = 0;

pub(crate) const BY_DATE: usize = 1;

pub(crate) const BY_AGE: usize = 2;

/// Returns the section of an entry in the index, and its time.
pub(crate) fn rank(head: &EntryHead) -> (usize, u64) {
    match head.life {
        Life::Until(end) => (BY_END, end),
        Life::Date(date) => (BY_DATE, date),
        Life::Forever | Life::Lease(_) | Life::EtcdLease { .. } => (BY_AGE, head.revision),
    }
}

/// Returns a cache with an empty index.
pub(crate) fn new_index(cx: &mut Context<'_>, evicted: u64) -> Result<CacheRecord, EngineError> {
    let index = parts::next_id(&cx.batch)?;
    parts::take_id(cx, index);
    Ok(CacheRecord {
        index,
        floors: [u64::MAX; 3],
        evicted,
        unindexed: None,
    })
}

pub(crate) fn place(cache: &CacheRecord, (section, time): (usize, u64), key: &[u8]) -> RawKey {
    let start = Key::Element(cache.index, SECTION + section as u8, &[]).encode();
    RawKey::join(&[&start, &time.to_be_bytes(), key])
}

fn add(cache: &mut CacheRecord, batch: &mut Batch<'_>, rank: (usize, u64), key: &[u8]) {
    batch.put(place(cache, rank, key), &[][..]);
    cache.floors[rank.0] = cache.floors[rank.0].min(rank.1);
}

/// Returns the times and the keys of a section, in order.
pub(crate) fn section<'r>(
    cache: &CacheRecord,
    reader: &'r dyn Reader,
    section: usize,
) -> impl Iterator<Item = Result<(u64, Bytes), EngineError>> + use<'r> {
    let start = Bound::Included(place(cache, (section, cache.floors[section]), &[]));
    let end = Key::Element(cache.index, SECTION + section as u8 + 1, &[]).encode();
    scan(reader, (start, Bound::Excluded(end)), false).map(|found| {
        let (place, _) = found?;
        match place[Key::ELEMENT_PREFIX..].split_first_chunk() {
            Some((time, key)) => Ok((u64::from_be_bytes(*time), Bytes::copy_from_slice(key))),
            None => Err(record::corrupt(Key::decode(&place)?, "it has no time")),
        }
    })
}

/// The caches that the current log entry may have filled.
#[derive(Default)]
pub(crate) struct Caches(BTreeSet<NamespaceId>);

impl Caches {
    /// Moves a key in the index, if its namespace is a cache. The caller stores the record of the namespace.
    #[inline]
    pub fn reindex(
        &mut self,
        batch: &mut Batch<'_>,
        space: &mut NamespaceRecord,
        key: &[u8],
        [old, new]: [Option<&EntryHead>; 2],
    ) {
        let Some(cache) = &mut space.cache else {
            return;
        };
        let (old, new) = (old.map(rank), new.map(rank));
        if let Some(old) = old.filter(|old| Some(*old) != new) {
            batch.delete(place(cache, old, key));
        }
        if let Some(new) = new.filter(|new| Some(*new) != old) {
            add(cache, batch, new, key);
        }
        if new.is_some() {
            self.0.insert(space.id);
        }
    }

    /// Notes that a namespace may exceed its quotas, if it is a cache.
    pub fn note_growth(&mut self, space: &NamespaceRecord) {
        self.0.extend(space.cache.as_ref().map(|_| space.id));
    }

    /// Removes and returns a cache that may exceed its quotas.
    pub fn pop_grown(&mut self) -> Option<NamespaceId> {
        self.0.pop_first()
    }
}

/// Drops the index and the mark of a namespace that stops being a cache.
pub(crate) fn forget(cx: &mut Context<'_>, name: &str, space: &NamespaceRecord) {
    if let Some(cache) = &space.cache {
        parts::store_dropped(cx, cache.index, None);
        cx.batch.delete(Key::Cache(name).encode());
    }
}

/// Drops the index of a cache whose keys are all gone, and returns its new record.
pub(crate) fn clear(cx: &mut Context<'_>, old: &CacheRecord) -> Result<CacheRecord, EngineError> {
    parts::store_dropped(cx, old.index, None);
    new_index(cx, old.evicted)
}

/// Adds some of the keys that the index may lack.
pub(crate) fn fill_index(
    cx: &mut Context<'_>,
    space: &mut NamespaceRecord,
) -> Result<(), EngineError> {
    let Some(cache) = &mut space.cache else {
        return Ok(());
    };
    let Some(first) = cache.unindexed.take() else {
        return Ok(());
    };
    let range = KeyRange::ALL.within(Bound::Included(&first), Bound::Unbounded);
    let (mut ranks, mut bytes) = (Vec::new(), 0);
    for found in scan(&cx.batch, keys::entries(space.id, range), false) {
        let (place, stored) = found?;
        let key = Bytes::copy_from_slice(namespace::entry_key(&place)?.1);
        if ranks.len() >= PIECE_KEYS as usize || bytes >= MAX_CHANGED {
            cache.unindexed = Some(key);
            break;
        }
        bytes += stored.len() as u64;
        ranks.push((
            rank(&record::decode_entry(Key::Entry(space.id, &key), &stored)?.0),
            key,
        ));
    }
    for (rank, key) in ranks {
        add(cache, &mut cx.batch, rank, &key);
    }
    Ok(())
}

/// A number of keys, and the size of their names and values.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
}

impl Amount {
    /// Returns by how much a namespace exceeds its quotas, after `lower` has changed each.
    pub(crate) fn excess(space: &NamespaceRecord, lower: fn(u64) -> u64) -> Self {
        let over =
            |used: u64, limit: Option<u64>| limit.map_or(0, |it| used.saturating_sub(lower(it)));
        Self {
            keys: over(space.keys, space.settings.max_keys),
            bytes: over(space.bytes, space.settings.max_bytes),
        }
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        self.keys >= other.keys && self.bytes >= other.bytes
    }

    pub(crate) fn memory(self) -> u64 {
        self.bytes + self.bytes / 8 + self.keys * CACHED_KEY_BYTES
    }
}

/// Returns the namespaces that are caches, by name.
pub(crate) fn all(
    reader: &dyn Reader,
) -> impl Iterator<Item = Result<(String, NamespaceRecord), EngineError>> {
    let caches = record::read_all(reader, keys::all(keys::CACHE), move |key, _| {
        let Key::Cache(name) = key else {
            return Err(record::corrupt(key, "it is among the caches"));
        };
        // Without a view, it may have been deleted in between.
        Ok(namespace::find(reader, name)?.map(|space| (name.to_owned(), space)))
    });
    caches.filter_map(Result::transpose)
}

/// Returns all caches, by name.
pub fn caches(reader: &dyn Reader) -> Result<Vec<Cache>, EngineError> {
    let describe = |(namespace, space): (_, NamespaceRecord)| Cache {
        namespace,
        evicted: space.cache.map_or(0, |it| it.evicted),
    };
    all(reader).map(|found| found.map(describe)).collect()
}

/// Returns the number of keys that a namespace has evicted, if it is a cache.
pub fn evicted(reader: &dyn Reader, name: &str) -> Result<Option<u64>, EngineError> {
    Ok(namespace::find(reader, name)?
        .and_then(|it| it.cache)
        .map(|it| it.evicted))
}
