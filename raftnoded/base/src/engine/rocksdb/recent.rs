//! The records that were read last, and the keys that were not found.
//!
//! A lookup in RocksDB takes microseconds even if its block is in memory, and each request needs several. A write
//! updates or removes the records that are here, and adds none: most of what it writes is never read.
//!
//! Eviction follows the CLOCK algorithm: a hand goes round, and spares the records that were read since its last visit.
//! A list in the order of use would make each read wait for the memory of two other records.
//!
//! # Invariants
//!
//! - Readers see all of a write or nothing. Its records count only after it has ended; until then, RocksDB is asked.
//! - A reader adds a record only if no write has been in progress since its lookup began, or its view was taken.
//! - A record has not changed since its version. So it is also right for a view of a later version.

use std::{
    cell::Cell,
    hash::BuildHasher,
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};

use arrayvec::ArrayVec;
use foldhash::fast::RandomState;
use indexmap::{IndexMap, map::RawEntryApiV1};
use parking_lot::Mutex;

use crate::{
    engine::{EngineError, Numbered, Prefetched, RawKey, Slice, prefetch},
    limits::LARGE_VALUE_BYTES,
};

/// The number of parts with separate locks.
const SHARDS: usize = 16;

/// The memory of a record besides its key and value.
const RECORD_BYTES: usize = 128;

/// A record takes at most this fraction of its shard. A larger one would evict too many others.
const RECORD_FRACTION: usize = 4;

/// The number of lookups that [`Recent::prefetch`] runs together.
const PREFETCHED: usize = 32;

pub(super) struct Recent {
    shards: [Mutex<Shard>; SHARDS],
    /// The shards use it, too, so a lookup needs only one hash.
    hasher: RandomState,
    /// Rises at the start and at the end of each write. So it is odd during one.
    version: AtomicU64,
}

struct Shard {
    records: IndexMap<RawKey, Cached, RandomState>,
    /// The position of the next record that may be evicted.
    hand: usize,
    bytes: usize,
    max_bytes: usize,
}

struct Cached {
    value: Option<Slice>,
    /// The version from which it counts.
    since: u64,
    /// Whether it was read since the hand passed it.
    is_used: Cell<bool>,
}

fn size(key: &[u8], value: Option<&Slice>) -> usize {
    RECORD_BYTES + key.len() + value.map_or(0, |value| value.len())
}

/// Returns the number of the shard for a hash. The table of a shard uses the bits at both ends.
fn shard_of(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}

impl Shard {
    /// Returns a record if it counts for a version, and notes the use.
    fn get(&self, hash: u64, key: &[u8], version: u64) -> Option<&Option<Slice>> {
        let found = self
            .records
            .raw_entry_v1()
            .from_key_hashed_nocheck(hash, key);
        let (_, cached) = found.filter(|(_, cached)| cached.since <= version)?;
        cached.is_used.set(true);
        Some(&cached.value)
    }

    /// Adds or replaces a record, and evicts others.
    fn set(&mut self, key: &[u8], value: Option<Slice>, since: u64) {
        let bytes = size(key, value.as_ref());
        if bytes > self.max_bytes / RECORD_FRACTION {
            return self.remove(key);
        }

        // It has no mark of use yet, so room is made first.
        self.bytes += bytes;
        self.evict();

        let is_used = Cell::new(false);
        let cached = Cached {
            value,
            since,
            is_used,
        };
        if let Some(old) = self.records.insert(key.into(), cached) {
            self.bytes -= size(key, old.value.as_ref());
        }
    }

    /// Changes or removes a record, if it is here. That takes one lookup, and does not count as a use.
    fn update(&mut self, key: &[u8], value: Option<&Slice>, since: u64) {
        // Each write reads the old value first. Large values that nobody else reads would push out all other records.
        let bytes = size(key, value);
        let most = LARGE_VALUE_BYTES.min(self.max_bytes / RECORD_FRACTION);

        if value.is_none() || bytes > most {
            self.remove(key);
        } else if let Some(cached) = self.records.get_mut(key) {
            self.bytes = self.bytes + bytes - size(key, cached.value.as_ref());
            (cached.value, cached.since) = (value.cloned(), since);
            self.evict();
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some(old) = self.records.swap_remove(key) {
            self.bytes -= size(key, old.value.as_ref());
        }
    }

    fn evict(&mut self) {
        while self.bytes > self.max_bytes && !self.records.is_empty() {
            let position = self.hand % self.records.len();
            self.hand = position + 1;

            // The newest record takes the place of an evicted one, right behind the hand. So it stays for a whole round.
            if !self.records[position].is_used.take()
                && let Some((key, old)) = self.records.swap_remove_index(position)
            {
                self.bytes -= size(&key, old.value.as_ref());
            }
        }
    }
}

impl Recent {
    pub(super) fn new(bytes: usize) -> Self {
        let hasher = RandomState::default();
        let shard = |_| {
            Mutex::new(Shard {
                records: IndexMap::with_hasher(hasher.clone()),
                hand: 0,
                bytes: 0,
                max_bytes: bytes / SHARDS,
            })
        };
        Self {
            shards: std::array::from_fn(shard),
            hasher,
            version: AtomicU64::new(0),
        }
    }

    /// Loads records into the cache of the processor, and passes on the values that are right for `version`.
    ///
    /// A lookup waits for memory several times. The waits of these overlap, because no lock is taken between them.
    pub(super) fn prefetch(
        &self,
        keys: &mut Numbered<'_>,
        version: u64,
        found: &mut Prefetched<'_>,
    ) {
        loop {
            let group: ArrayVec<_, PREFETCHED> = keys.take(PREFETCHED).collect();
            if group.is_empty() {
                return;
            }

            // The lookups follow each other closely, so the hashes come first.
            let hash = |(_, key): &(usize, RawKey)| self.hasher.hash_one(key);
            let hashes: ArrayVec<_, PREFETCHED> = group.iter().map(hash).collect();

            let shards = self.shards.each_ref().map(Mutex::lock);
            let find = |((number, key), hash): (&(usize, RawKey), u64)| {
                let value = shards[shard_of(hash)].get(hash, key, version)?;
                Some((*number, value.as_ref()?))
            };
            let values: ArrayVec<_, PREFETCHED> =
                group.iter().zip(hashes).filter_map(find).collect();
            prefetch::values(&values, found);
        }
    }

    /// Returns the version for a lookup or a view that begins after this call.
    pub(super) fn version(&self) -> u64 {
        self.version.load(SeqCst)
    }

    /// Returns a value from here, or from `read`.
    pub(super) fn get(
        &self,
        key: &[u8],
        version: u64,
        read: impl FnOnce() -> Result<Option<Slice>, EngineError>,
    ) -> Result<Option<Slice>, EngineError> {
        let hash = self.hasher.hash_one(key);
        let shard = &self.shards[shard_of(hash)];
        if let Some(value) = shard.lock().get(hash, key, version) {
            return Ok(value.clone());
        }

        // Read without the lock. Then cache the value, unless a write was in progress at `version` or has begun since. Such
        // a write may have made the value stale.
        let value = read()?;
        let mut shard = shard.lock();
        if version.is_multiple_of(2) && self.version() == version {
            shard.set(key, value.clone(), version);
        }
        Ok(value)
    }

    /// Updates the cache, and runs `write` to store the changes. Writes must not overlap.
    pub(super) fn write<'a>(
        &self,
        changes: impl Iterator<Item = (&'a [u8], Option<&'a Slice>)>,
        write: impl FnOnce() -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        // Make the version odd, so that readers add no records. The updated records count only from `end` on.
        let end = self.version.fetch_add(1, SeqCst) + 2;
        for (key, value) in changes {
            let shard = &self.shards[shard_of(self.hasher.hash_one(key))];
            shard.lock().update(key, value, end);
        }

        let written = write();
        if written.is_err() {
            // Empty the cache, because the updated records were not stored, and must never count.
            for shard in &self.shards {
                let mut shard = shard.lock();
                shard.records.clear();
                shard.bytes = 0;
            }
        }

        self.version.store(end, SeqCst);
        written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(byte: u8) -> Option<Slice> {
        Some([byte; 100].into())
    }

    /// Returns the value for a key that has `stored` in RocksDB.
    fn get(recent: &Recent, key: &[u8], stored: u8) -> Option<Slice> {
        recent
            .get(key, recent.version(), || Ok(value(stored)))
            .unwrap()
    }

    fn put(recent: &Recent, key: &[u8], byte: u8, during: impl FnOnce()) {
        let value = value(byte);
        let write = || {
            during();
            Ok(())
        };
        recent
            .write([(key, value.as_ref())].into_iter(), write)
            .unwrap();
    }

    #[test]
    fn a_write_counts_only_after_its_end() {
        let recent = Recent::new(1 << 20);
        get(&recent, b"k", 1);
        put(&recent, b"k", 2, || {
            assert_eq!(get(&recent, b"k", 1), value(1))
        });
        assert_eq!(get(&recent, b"k", 0), value(2));
    }

    #[test]
    fn a_failed_write_never_counts() {
        let recent = Recent::new(1 << 20);
        get(&recent, b"k", 1);
        let changed = value(2);
        let changes = [(&b"k"[..], changed.as_ref())].into_iter();
        let reason = String::new();
        recent
            .write(changes, || Err(EngineError::Full { reason }))
            .unwrap_err();
        put(&recent, b"other", 3, || {});
        assert_eq!(get(&recent, b"k", 1), value(1));
    }

    #[test]
    fn a_lookup_that_overlaps_a_write_adds_nothing() {
        let recent = Recent::new(1 << 20);
        let overtaken = || {
            put(&recent, b"a", 2, || {});
            Ok(value(1))
        };
        recent.get(b"a", recent.version(), overtaken).unwrap();
        put(&recent, b"b", 2, || drop(get(&recent, b"b", 1)));
        assert_eq!(
            [get(&recent, b"a", 2), get(&recent, b"b", 2)],
            [value(2), value(2)]
        );
    }

    #[test]
    fn a_view_uses_only_records_that_are_no_newer() {
        let recent = Recent::new(1 << 20);
        get(&recent, b"same", 1);
        get(&recent, b"changed", 1);
        let view = recent.version();
        put(&recent, b"changed", 2, || {});
        put(&recent, b"unknown", 2, || {});
        let in_view = |key: &[u8], stored| recent.get(key, view, || Ok(value(stored))).unwrap();
        assert_eq!(in_view(b"same", 0), value(1));
        for key in [b"changed", b"unknown"] {
            assert_eq!(in_view(key, 1), value(1));
            assert_eq!(get(&recent, key, 2), value(2));
            assert_eq!(in_view(key, 1), value(1));
        }
    }

    #[test]
    fn the_size_is_limited() {
        let recent = Recent::new(1 << 16);
        for key in 0..10_000_u32 {
            get(&recent, &key.to_be_bytes(), 1);
        }
        let records = recent.shards.iter().map(|it| it.lock().records.len());
        let most = (1 << 16) / size(&[0; 4], value(1).as_ref());
        assert!((most - SHARDS..=most).contains(&records.sum::<usize>()));
    }

    #[test]
    fn a_record_that_grows_too_large_is_dropped() {
        let recent = Recent::new(1 << 20);
        get(&recent, b"k", 1);
        let large = Slice::from(vec![2; (1 << 20) / SHARDS / RECORD_FRACTION]);
        let changes = [(&b"k"[..], Some(&large))];
        recent.write(changes.into_iter(), || Ok(())).unwrap();
        assert_eq!(get(&recent, b"k", 2), value(2));
    }
}
