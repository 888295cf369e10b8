//! Caches: namespaces that evict keys instead of refusing writes.
//!
//! An index has the keys that a cache may evict, in the order of their last use. The time of a use is a log index. Each
//! member [reports](note_reads) the keys that it has served now and then, so a read never waits for the log.
//!
//! ```text
//! 24 <id> 07 <time: u64> <key>   nothing
//! 24 <id> 08 <key>               its time, if that is later than its revision
//! ```
//!
//! The index of feature level 2 knows no reads, and has the keys that expire in two more sections. The leader replaces
//! it after an upgrade.
//!
//! ```text
//! 24 <id> 05 <end: u64> <key>    a key with a TTL
//! 24 <id> 06 <date: u64> <key>   a key that expires at a date
//! ```
//!
//! All these records are [`parts`], so dropping the index takes constant time.
//!
//! A log entry may exceed the quota of a cache, and evicts at its end. So no key vanishes within a transaction or a script,
//! and a refusal evicts nothing. Members differ in their memory, so the leader proposes
//! [`Upkeep::Evict`](crate::state_machine::Upkeep::Evict) when it needs some.
//!
//! # Invariants
//!
//! - The index has exactly the keys that the policy evicts, but may lack some from [`CacheRecord::unindexed`] on.
//! - A cache has a [`Key::Cache`], so that finding all caches reads no other namespace.
//!
//! # Caveats
//!
//! A cache exceeds its quota until upkeep has caught up if one log entry cannot evict enough, or while it has a large
//! change.

use std::{collections::BTreeSet, ops::Bound};

use bytes::Bytes;
use common::protocol::{CacheInfo, CacheInfos, EvictionPolicy, NoteReads};
use raftnoded_base::engine::{Batch, EngineError, RawKey, Reader};
use raftnoded_base::limits::{CACHED_KEY_BYTES, MAX_CHANGED, PIECE_KEYS};

use super::parts;
use crate::state_machine::context::Context;
use crate::state_machine::layout::entry::Found;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{self, Key, NamespaceId};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{
    self, CacheRecord, EntryHead, Life, LruRecord, NamespaceRecord, scan,
};
use crate::state_machine::range::KeyRange;

/// The first section of an index.
pub(crate) const SECTION: u8 = 5;

/// The positions of the sections after [`SECTION`].
pub(crate) const BY_END: usize = 0;

pub(crate) const BY_DATE: usize = 1;

pub(crate) const BY_AGE: usize = 2;

/// The section with the times of reads.
pub(crate) const USES: u8 = 8;

/// Returns the section and the time of an entry that was not used since its revision, unless it is never evicted.
pub(crate) fn rank(cache: &CacheRecord, head: &EntryHead) -> Option<(usize, u64)> {
    match (cache.lru.map(|lru| lru.policy), head.life) {
        (None, Life::Until(end)) => Some((BY_END, end)),
        (None, Life::Date(date)) => Some((BY_DATE, date)),
        (Some(EvictionPolicy::Volatile), Life::Forever | Life::Lease(_)) => None,
        _ => Some((BY_AGE, head.revision)),
    }
}

/// Returns the time of the last use of a key, if that was no write.
pub(crate) fn last_use(
    cache: &CacheRecord,
    reader: &dyn Reader,
    key: &[u8],
) -> Result<Option<u64>, EngineError> {
    match cache.lru {
        Some(_) => record::find(reader, Key::Element(cache.index, USES, key)),
        None => Ok(None),
    }
}

/// Returns a cache with an empty index, and the counts of the `old` one. The old index is dropped.
pub(crate) fn new_index(
    cx: &mut Context<'_>,
    old: Option<&CacheRecord>,
) -> Result<Box<CacheRecord>, EngineError> {
    if let Some(old) = old {
        parts::store_dropped(cx, old.index, None);
    }
    let index = parts::next_id(&cx.batch)?;
    parts::take_id(cx, index);
    Ok(Box::new(CacheRecord {
        index,
        floors: [u64::MAX; 3],
        evicted: old.map_or(0, |old| old.evicted),
        unindexed: None,
        lru: cx.has(Feature::LruCaches).then(|| LruRecord {
            kept_keys: 0,
            kept_bytes: 0,
            ..old.and_then(|old| old.lru).unwrap_or_default()
        }),
    }))
}

/// Starts to index the keys of a namespace for a policy. The caller stores the record of the namespace.
pub(crate) fn start_index(
    cx: &mut Context<'_>,
    space: &mut NamespaceRecord,
    policy: EvictionPolicy,
) -> Result<(), EngineError> {
    let mut cache = new_index(cx, space.cache.as_deref())?;
    cache.unindexed = Some(Bytes::new());
    if let Some(lru) = &mut cache.lru {
        lru.policy = policy;
    }
    space.cache = Some(cache);
    fill_index(cx, space)
}

pub(crate) fn place(cache: &CacheRecord, (section, time): (usize, u64), key: &[u8]) -> RawKey {
    let start = Key::Element(cache.index, SECTION + section as u8, &[]).encode();
    RawKey::join(&[&start, &time.to_be_bytes(), key])
}

fn add(cache: &mut CacheRecord, batch: &mut Batch<'_>, rank: (usize, u64), key: &[u8]) {
    batch.put(place(cache, rank, key), &[][..]);
    cache.floors[rank.0] = cache.floors[rank.0].min(rank.1);
}

/// The head of an entry, and the size of its value.
pub(crate) type Measured<'a> = (&'a EntryHead, u64);

/// Adds a key that is never evicted to the counts, or subtracts it with a `sign` of -1.
fn count_kept(cache: &mut CacheRecord, key: &[u8], size: u64, sign: i64) {
    let is_counted = cache.unindexed.as_ref().is_none_or(|next| key < &next[..]);
    if let Some(lru) = cache.lru.as_mut().filter(|_| is_counted) {
        let size = (key.len() as u64 + size).cast_signed();
        lru.kept_keys = lru.kept_keys.saturating_add_signed(sign);
        lru.kept_bytes = lru.kept_bytes.saturating_add_signed(sign * size);
    }
}

/// Updates the index for a key that the current log entry uses or removes.
fn update(
    cx: &mut Context<'_>,
    cache: &mut CacheRecord,
    key: &[u8],
    [old, new]: [Option<Measured<'_>>; 2],
) -> Result<(), EngineError> {
    // Find the place of the key in the index before and after the change. A key that is never evicted has none, and is
    // only counted.
    let [mut from, mut to] = [(old, -1), (new, 1)].map(|(entry, sign)| {
        let (head, size) = entry?;
        let rank = rank(cache, head);
        if rank.is_none() {
            count_kept(cache, key, size, sign);
        }
        rank
    });

    // The old entry is indexed under its last use, if that is later than its revision.
    let used = Key::Element(cache.index, USES, key);
    if let Some((_, time)) = &mut from
        && let Some(later) = last_use(cache, &cx.batch, key)?
    {
        *time = later;
        cx.batch.delete(used.encode());
    }

    // The new entry is used now. After a read or a touch, its revision does not tell that, so store the time.
    if let Some((_, time)) = &mut to
        && cache.lru.is_some()
        && *time != cx.index
    {
        *time = cx.index;
        record::put(&mut cx.batch, used, time);
    }

    if from != to {
        if let Some(from) = from {
            cx.batch.delete(place(cache, from, key));
        }
        if let Some(to) = to {
            add(cache, &mut cx.batch, to, key);
        }
    }
    Ok(())
}

/// Makes keys the most recently used ones, and counts reads. The caller stores the record of the namespace.
pub(crate) fn note_reads(
    cx: &mut Context<'_>,
    space: &mut NamespaceRecord,
    reads: &NoteReads,
) -> Result<(), EngineError> {
    let Some(cache) = &mut space.cache else {
        return Ok(());
    };
    let Some(lru) = &mut cache.lru else {
        return Ok(());
    };
    lru.hits = lru.hits.saturating_add(reads.hits);
    lru.misses = lru.misses.saturating_add(reads.misses);
    let mut bytes = 0;
    for key in &reads.keys {
        if bytes < MAX_CHANGED
            && let Some(found) = Found::get(&cx.batch, Key::Entry(space.id, key))?
        {
            bytes += found.stored.len() as u64;
            update(cx, cache, key, [Some((&found.head, found.size())); 2])?;
        }
    }
    Ok(())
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
        cx: &mut Context<'_>,
        space: &mut NamespaceRecord,
        key: &[u8],
        [old, new]: [Option<Measured<'_>>; 2],
    ) -> Result<(), EngineError> {
        let Some(cache) = &mut space.cache else {
            return Ok(());
        };

        // Only a write can fill the cache. It evicts at the end of the log entry.
        if new.is_some() {
            self.0.insert(space.id);
        }
        update(cx, cache, key, [old, new])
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
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for found in scan(&cx.batch, keys::entries(space.id, range), false) {
        let (place, stored) = found?;
        let key = Bytes::copy_from_slice(namespace::entry_key(&place)?.1);
        if entries.len() >= PIECE_KEYS as usize || bytes >= MAX_CHANGED {
            cache.unindexed = Some(key);
            break;
        }
        bytes += stored.len() as u64;
        let (head, value) = record::decode_entry(Key::Entry(space.id, &key), &stored)?;
        entries.push((rank(cache, &head), head.size(value), key));
    }
    for (rank, size, key) in entries {
        match rank {
            None => count_kept(cache, &key, size, 1),
            // Skip a key that was used since the indexing began, because that use has added it to the index.
            Some(_) if last_use(cache, &cx.batch, &key)?.is_some() => {}
            Some(rank) => add(cache, &mut cx.batch, rank, &key),
        }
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

    /// Returns what a namespace may evict.
    pub(crate) fn evictable(space: &NamespaceRecord) -> Self {
        describe(space).map_or_else(Self::default, |cache| Self {
            keys: space.keys.saturating_sub(cache.kept_keys),
            bytes: space.bytes.saturating_sub(cache.kept_bytes),
        })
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

/// Describes a namespace if it is a cache.
pub(crate) fn describe(space: &NamespaceRecord) -> Option<CacheInfo> {
    let cache = space.cache.as_ref()?;
    let lru = cache.lru.unwrap_or_default();
    Some(CacheInfo {
        policy: cache.lru.map(|it| it.policy),
        evicted: cache.evicted,
        hits: lru.hits,
        misses: lru.misses,
        kept_keys: lru.kept_keys,
        kept_bytes: lru.kept_bytes,
    })
}

/// Returns whether a namespace is a cache that may evict any key, and so always has room.
pub(crate) fn evicts_all(space: &NamespaceRecord) -> bool {
    describe(space).is_some_and(|it| it.policy != Some(EvictionPolicy::Volatile))
}

/// Describes all caches.
pub fn caches(reader: &dyn Reader) -> Result<CacheInfos, EngineError> {
    let named = |(name, space)| (name, describe(&space).unwrap_or_default());
    all(reader).map(|found| found.map(named)).collect()
}

/// Describes a namespace if it exists, and is a cache.
pub fn describe_cache(reader: &dyn Reader, name: &str) -> Result<Option<CacheInfo>, EngineError> {
    Ok(namespace::find(reader, name)?.as_ref().and_then(describe))
}
