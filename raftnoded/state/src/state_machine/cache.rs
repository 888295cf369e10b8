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
//! and a refusal evicts nothing. Members differ in their memory, so the leader proposes [`Upkeep::Evict`] when it needs some.
//!
//! # Invariants
//!
//! - The index has exactly the stored keys, except that it may lack some from [`CacheRecord::unindexed`] on.
//! - A cache has a [`Key::Cache`], so that finding all caches reads no other namespace.
//!
//! # Caveats
//!
//! A cache exceeds its quota until upkeep has caught up if one log entry cannot evict enough, or while it has a job.

use std::ops::Bound;

use bytes::Bytes;
use common::{
    protocol::{Cache, SetEviction},
    types::{NamespaceSettings, Quota, Rejection},
};
use serde::{Deserialize, Serialize};

use super::{
    Applier, KeyRange, StoreError, Upkeep,
    commands::{delete, namespace, parts},
    history,
    job::jobs,
    layout::{
        entry::{self, Found},
        keys::{self, Key, NamespaceId},
        record::{self, EntryHead, Life, NamespaceRecord},
    },
    scan,
};
use crate::{
    engine::{EngineError, RawKey, Reader},
    limits::{MAX_CHANGED, MAX_EVICTED, PIECE_KEYS, PREFETCH_FROM, RESERVE_DIVISOR},
};

/// The first section of an index.
pub(super) const SECTION: u8 = 5;

/// The positions of the sections after [`SECTION`].
const BY_END: usize = 0;
const BY_DATE: usize = 1;
const BY_AGE: usize = 2;

/// A cache that exceeds its quota frees this fraction of it ahead, so that most writes need no scan ...
const AHEAD_DIVISOR: u64 = 1024;

/// ... but no more than this many keys, because larger groups are slower. Both numbers decide which keys a log entry evicts,
/// so a change needs a new feature level.
const AHEAD_KEYS: usize = 32;

/// The memory of a key in a cache without its name and value, approximately.
const KEY_BYTES: u64 = 300;

/// The part of the record of a namespace that makes it a cache.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheRecord {
    /// The id of its index.
    pub index: u64,
    /// No record of a section has a lower time. Scans start there, because an LSM tree would otherwise walk over its own
    /// tombstones.
    pub floors: [u64; 3],
    pub evicted: u64,
    /// Where upkeep continues to add the keys that the namespace had before it became a cache.
    pub unindexed: Option<Bytes>,
}

/// Returns the section of an entry in the index, and its time.
pub(super) fn rank(head: &EntryHead) -> (usize, u64) {
    match head.life {
        Life::Until(end) => (BY_END, end),
        Life::Date(date) => (BY_DATE, date),
        Life::Forever | Life::Lease(_) | Life::EtcdLease { .. } => (BY_AGE, head.revision),
    }
}

impl CacheRecord {
    /// Returns a cache with an empty index.
    fn new(applier: &mut Applier<'_>, evicted: u64) -> Result<Self, EngineError> {
        let index = parts::next_id(&applier.batch)?;
        parts::take_id(applier, index);
        Ok(Self {
            index,
            floors: [u64::MAX; 3],
            evicted,
            unindexed: None,
        })
    }

    pub(super) fn place(&self, (section, time): (usize, u64), key: &[u8]) -> RawKey {
        let start = Key::Element(self.index, SECTION + section as u8, &[]).encode();
        RawKey::join(&[&start, &time.to_be_bytes(), key])
    }

    fn add(&mut self, applier: &mut Applier<'_>, rank: (usize, u64), key: &[u8]) {
        applier.batch.put(self.place(rank, key), &[][..]);
        self.floors[rank.0] = self.floors[rank.0].min(rank.1);
    }

    /// Returns the times and the keys of a section, in order.
    fn section<'r>(
        &self,
        reader: &'r dyn Reader,
        section: usize,
    ) -> impl Iterator<Item = Result<(u64, Bytes), EngineError>> + use<'r> {
        let start = Bound::Included(self.place((section, self.floors[section]), &[]));
        let end = Key::Element(self.index, SECTION + section as u8 + 1, &[]).encode();
        scan(reader, (start, Bound::Excluded(end)), false).map(|found| {
            let (place, _) = found?;
            match place[Key::ELEMENT_PREFIX..].split_first_chunk() {
                Some((time, key)) => Ok((u64::from_be_bytes(*time), Bytes::copy_from_slice(key))),
                None => Err(record::corrupt(Key::decode(&place)?, "it has no time")),
            }
        })
    }
}

/// Moves a key in the index, if its namespace is a cache. The caller stores the record of the namespace.
#[inline]
pub(super) fn reindex(
    applier: &mut Applier<'_>,
    space: &mut NamespaceRecord,
    key: &[u8],
    [old, new]: [Option<&EntryHead>; 2],
) {
    let Some(cache) = &mut space.cache else {
        return;
    };
    let (old, new) = (old.map(rank), new.map(rank));
    if let Some(old) = old.filter(|old| Some(*old) != new) {
        applier.batch.delete(cache.place(old, key));
    }
    if let Some(new) = new.filter(|new| Some(*new) != old) {
        cache.add(applier, new, key);
    }
    if new.is_some() {
        applier.grown_caches.insert(space.id);
    }
}

/// Rejects an entry of `size` bytes that would exceed the quotas of a cache even alone.
///
/// With `leaves_reserve`, a part of the quota stays free. A consumer group needs it to deliver the items of a full stream.
pub(super) fn check_fits(
    name: &str,
    settings: &NamespaceSettings,
    size: u64,
    leaves_reserve: bool,
) -> Result<(), Rejection> {
    let reserve = settings.max_bytes.filter(|_| leaves_reserve);
    let size = size + reserve.map_or(0, |limit| limit / RESERVE_DIVISOR);
    for (quota, wanted, limit) in [
        (Quota::Keys, 1, settings.max_keys),
        (Quota::Bytes, size, settings.max_bytes),
    ] {
        if let Some(limit) = limit.filter(|limit| wanted > *limit) {
            let namespace = name.to_owned();
            return Err(Rejection::QuotaExceeded {
                namespace,
                quota,
                wanted,
                limit,
            });
        }
    }
    Ok(())
}

pub(super) fn set(applier: &mut Applier<'_>, set: &SetEviction) -> Result<(), StoreError> {
    let name = &set.namespace;
    let mut space = namespace::require(&applier.batch, name)?;
    if set.is_on == space.cache.is_some() {
        return Ok(());
    }
    applier.refuse_in_etcd(name, space.id, "it cannot evict keys")?;
    applier.require_no_job(space.id)?;
    forget(applier, name, &space);
    space.cache = None;
    if set.is_on {
        space.cache = Some(CacheRecord {
            unindexed: Some(Bytes::new()),
            ..CacheRecord::new(applier, 0)?
        });
        applier.batch.put(Key::Cache(name).encode(), &[][..]);
        fill_index(applier, &mut space)?;
        applier.grown_caches.insert(space.id);
    }
    applier.store_namespace(name, &space);
    Ok(())
}

/// Drops the index and the mark of a namespace that stops being a cache.
pub(super) fn forget(applier: &mut Applier<'_>, name: &str, space: &NamespaceRecord) {
    if let Some(cache) = &space.cache {
        parts::store_dropped(applier, cache.index, None);
        applier.batch.delete(Key::Cache(name).encode());
    }
}

/// Drops the index of a cache whose keys are all gone, and returns its new record.
pub(super) fn clear(
    applier: &mut Applier<'_>,
    old: &CacheRecord,
) -> Result<CacheRecord, EngineError> {
    parts::store_dropped(applier, old.index, None);
    CacheRecord::new(applier, old.evicted)
}

/// Adds some of the keys that the index may lack.
fn fill_index(applier: &mut Applier<'_>, space: &mut NamespaceRecord) -> Result<(), EngineError> {
    let Some(cache) = &mut space.cache else {
        return Ok(());
    };
    let Some(first) = cache.unindexed.take() else {
        return Ok(());
    };
    let range = KeyRange::ALL.within(Bound::Included(&first), Bound::Unbounded);
    let (mut ranks, mut bytes) = (Vec::new(), 0);
    for found in scan(&applier.batch, keys::entries(space.id, range), false) {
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
        cache.add(applier, rank, &key);
    }
    Ok(())
}

/// A number of keys, and the size of their names and values.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Amount {
    keys: u64,
    bytes: u64,
}

impl Amount {
    /// Returns by how much a namespace exceeds its quotas, after `lower` has changed each.
    fn excess(space: &NamespaceRecord, lower: fn(u64) -> u64) -> Self {
        let over =
            |used: u64, limit: Option<u64>| limit.map_or(0, |it| used.saturating_sub(lower(it)));
        Self {
            keys: over(space.keys, space.settings.max_keys),
            bytes: over(space.bytes, space.settings.max_bytes),
        }
    }

    fn covers(self, other: Self) -> bool {
        self.keys >= other.keys && self.bytes >= other.bytes
    }

    fn memory(self) -> u64 {
        self.bytes + self.bytes / 8 + self.keys * KEY_BYTES
    }
}

/// The keys that a log entry evicts.
#[derive(Default)]
struct Victims {
    all: Vec<(Bytes, Found)>,
    freed: Amount,
    /// The size of their records, which stay in memory until the end of the batch.
    held: u64,
}

impl Victims {
    fn add(&mut self, key: Bytes, found: Found) {
        self.freed.keys += 1;
        self.freed.bytes += entry::size(&key, &found);
        self.held += found.stored.len() as u64;
        self.all.push((key, found));
    }

    fn is_full(&self) -> bool {
        self.all.len() >= MAX_EVICTED || self.held >= MAX_CHANGED
    }
}

/// Reads ahead in a section, and prefetches the entries. Those of a large cache lie far apart.
fn prefetched<'r>(
    reader: &'r dyn Reader,
    space: &NamespaceRecord,
    mut section: impl Iterator<Item = Result<(u64, Bytes), EngineError>> + 'r,
) -> impl Iterator<Item = Result<(u64, Bytes), EngineError>> + 'r {
    let (id, count) = (
        space.id,
        if space.keys < PREFETCH_FROM {
            1
        } else {
            AHEAD_KEYS
        },
    );
    let part = move || {
        let part = Vec::from_iter(section.by_ref().take(count));
        reader.prefetch(
            &mut part
                .iter()
                .flatten()
                .map(|(_, key)| Key::Entry(id, key).encode()),
        );
        Some(part).filter(|it| !it.is_empty())
    };
    std::iter::from_fn(part).flatten()
}

/// Chooses keys until the cache is within its quotas, and `memory` is free. Also returns the floors of the index.
fn choose(
    applier: &Applier<'_>,
    space: &NamespaceRecord,
    cache: &CacheRecord,
    memory: u64,
) -> Result<(Victims, [u64; 3]), EngineError> {
    let needed = Amount::excess(space, |limit| limit);
    let useful = Amount::excess(space, |limit| limit - limit / AHEAD_DIVISOR);
    let reader = &applier.batch;
    let mut sections = [BY_END, BY_DATE, BY_AGE]
        .map(|it| prefetched(reader.base(), space, cache.section(reader, it)));
    let mut firsts = [None, None, None];
    for (first, section) in firsts.iter_mut().zip(&mut sections) {
        *first = section.next().transpose()?;
    }
    let floors = firsts
        .each_ref()
        .map(|it| it.as_ref().map_or(u64::MAX, |(time, _)| *time));
    let (mut victims, mut own) = (Victims::default(), Vec::new());
    loop {
        let freed = victims.freed;
        let has_room = freed.covers(needed) && freed.memory() >= memory;
        if victims.is_full()
            || (has_room && (freed.covers(useful) || victims.all.len() >= AHEAD_KEYS))
        {
            return Ok((victims, floors));
        }
        let section = match &firsts {
            [Some((end, _)), Some((date, _)), _] if applier.epoch.clock(*date) < *end => BY_DATE,
            [Some(_), ..] => BY_END,
            [None, Some(_), _] => BY_DATE,
            [None, None, _] => BY_AGE,
        };
        let next = sections[section].next().transpose()?;
        let Some((_, key)) = std::mem::replace(&mut firsts[section], next) else {
            break;
        };
        let found = entry::require(applier, Key::Entry(space.id, &key))?;
        // A client expects to find what it has just written.
        match found.head.revision == applier.index {
            true => own.push(key),
            false => victims.add(key, found),
        }
    }
    for key in own.into_iter().filter(|_| cache.unindexed.is_none()) {
        if victims.is_full() || victims.freed.covers(needed) {
            break;
        }
        let found = entry::require(applier, Key::Entry(space.id, &key))?;
        victims.add(key, found);
    }
    Ok((victims, floors))
}

/// Evicts keys until a cache is within its quotas, and about `memory` bytes are free, as far as one log entry can.
fn evict(
    applier: &mut Applier<'_>,
    (name, mut space): (String, NamespaceRecord),
    memory: u64,
) -> Result<(), EngineError> {
    let is_due = memory > 0 || Amount::excess(&space, |limit| limit) != Amount::default();
    let Some(cache) = space.cache.as_ref().filter(|_| is_due) else {
        return Ok(());
    };
    // The plan of an undo must stay valid.
    if applier.require_no_job(space.id).is_err() {
        return Ok(());
    }
    let (victims, floors) = choose(applier, &space, cache, memory)?;
    let (mut evicted, notices) = (0, applier.notices.len());
    for (key, found) in victims.all {
        // The history would have a gap. Upkeep evicts the rest.
        if evicted > 0 && applier.recorder.is_half_full() {
            break;
        }
        evicted += u64::from(found.is_live(applier.clock));
        delete::remove(applier, &name, &mut space, &key, &found)?;
    }
    applier.notices.call_evicted(notices);
    if let Some(cache) = &mut space.cache {
        (cache.floors, cache.evicted) = (floors, cache.evicted + evicted);
    }
    applier.store_namespace(&name, &space);
    Ok(())
}

/// Makes room in the caches that the current log entry has written to, unless it was refused.
pub(super) fn evict_grown(applier: &mut Applier<'_>, is_refused: bool) -> Result<(), EngineError> {
    while let Some(id) = applier.grown_caches.pop_first() {
        if !is_refused && let Some(found) = namespace::by_id(&applier.batch, id)? {
            evict(applier, found, 0)?;
        }
    }
    Ok(())
}

/// Applies [`Upkeep::Evict`].
pub(super) fn keep_up(
    applier: &mut Applier<'_>,
    id: NamespaceId,
    mut memory: u64,
) -> Result<(), EngineError> {
    // Deleted data goes first. It may be the elements of a key that the last step has evicted.
    if memory > 0 && !namespace::reclaim_rest(applier, MAX_EVICTED as u32)? {
        memory = 0;
    }
    let Some((name, mut space)) = namespace::by_id(&applier.batch, id)? else {
        return Ok(());
    };
    fill_index(applier, &mut space)?;
    applier.store_namespace(&name, &space);
    evict(applier, (name, space), memory)
}

/// Returns the namespaces that are caches, by name.
fn all(
    reader: &dyn Reader,
) -> impl Iterator<Item = Result<(String, NamespaceRecord), EngineError>> {
    let read = |found: Result<crate::engine::Record, EngineError>| {
        let (place, _) = found?;
        let key = Key::decode(&place)?;
        let Key::Cache(name) = key else {
            return Err(record::corrupt(key, "it is among the caches"));
        };
        // Without a view, it may have been deleted in between.
        Ok(namespace::find(reader, name)?.map(|space| (name.to_owned(), space)))
    };
    scan(reader, keys::caches(), false)
        .map(read)
        .filter_map(Result::transpose)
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

fn memory_of(space: &NamespaceRecord) -> u64 {
    let (keys, bytes) = (space.keys, space.bytes);
    Amount { keys, bytes }.memory()
}

/// Returns whether the keys of all caches take more memory than this.
pub fn caches_exceed(reader: &dyn Reader, mut memory: u64) -> Result<bool, EngineError> {
    for found in all(reader) {
        match memory.checked_sub(memory_of(&found?.1)) {
            Some(left) => memory = left,
            None => return Ok(true),
        }
    }
    Ok(false)
}

/// The memory that caches should give up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheShortage {
    pub bytes: u64,
    /// The memory that they keep in any case, together.
    pub spared: u64,
}

/// Returns the next steps for the caches that exceed a quota or have an incomplete index. The largest cache covers a shortage.
pub fn due_evictions(
    reader: &dyn Reader,
    shortage: CacheShortage,
) -> Result<Vec<Upkeep>, EngineError> {
    let mut spaces = all(reader)
        .map(|found| Ok(found?.1))
        .collect::<Result<Vec<_>, EngineError>>()?;
    let spare = spaces
        .iter()
        .map(memory_of)
        .sum::<u64>()
        .saturating_sub(shortage.spared);
    let jobs = jobs(reader)?;
    spaces.retain(|space| jobs.iter().all(|job| job.id != space.id));
    let largest = spaces
        .iter()
        .filter(|it| it.keys > 0)
        .max_by_key(|it| memory_of(it))
        .map(|it| it.id);
    let mut due = Vec::new();
    for space in &spaces {
        let namespace = space.id;
        let mut bytes = shortage.bytes.min(spare) * u64::from(Some(namespace) == largest);
        // A history keeps the evicted values, so it yields first.
        if bytes > 0
            && let kept @ 1.. = history::limits::trimmable(reader, namespace)?
        {
            due.push(Upkeep::Trim { namespace, bytes });
            bytes = bytes.saturating_sub(kept);
        }
        let is_due = bytes > 0
            || Amount::excess(space, |limit| limit) != Amount::default()
            || space
                .cache
                .as_ref()
                .is_some_and(|it| it.unindexed.is_some());
        due.extend(is_due.then_some(Upkeep::Evict { namespace, bytes }));
    }
    Ok(due)
}
