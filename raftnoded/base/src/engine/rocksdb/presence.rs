//! A Bloom filter of all keys in RocksDB.
//!
//! The first write of a key looks it up. RocksDB asks the filter of each table that might have it, so that takes longer
//! as the store grows. This filter answers with one read of memory.
//!
//! It is not stored, and it cannot forget a deleted key. So a thread builds it from a scan, and again whenever the
//! lookups that found nothing have cost as much as another scan. Until then, and during a build, RocksDB is asked.
//!
//! # Invariants
//!
//! - A key enters the filter before it enters RocksDB.
//! - A reader trusts only an [`Epoch`] that was complete before the reader began, and has not ended since. A later
//!   build would lack the keys that only an old view has.

use std::{
    hash::BuildHasher,
    iter,
    sync::{
        OnceLock,
        atomic::{
            AtomicU64,
            Ordering::{Acquire, Relaxed, Release, SeqCst},
        },
    },
};

use ::rocksdb as rdb;
use arrayvec::ArrayVec;
use foldhash::quality::RandomState;

use super::handle::Handle;
use crate::engine::EngineError;

/// The bits that a key sets. They are in one word.
const BITS_PER_KEY: u32 = 4;

/// With less room for each key, the filter would let more than a quarter of the absent keys pass.
const MIN_ROOM_BITS: u64 = 4;

/// A lookup that finds nothing takes about as long as the scan of this many bytes of tables.
const BYTES_PER_MISS: u64 = 4 << 10;

/// Fewer misses are not worth the memory, or a look at the size of the store.
const MIN_MISSES: u64 = 20_000;

/// A scan keeps its tables from being deleted. So it starts again after this many bytes.
const SCAN_BYTES: usize = 4 << 20;

/// The number of words that are loaded together.
const PREFETCHED: usize = 32;

/// Identifies the content of the filter between two builds. It is odd while there is none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Epoch(u64);

pub(super) struct Presence {
    /// They take no memory until the first build.
    words: OnceLock<Box<[AtomicU64]>>,
    word_count: usize,
    hasher: RandomState,
    epoch: AtomicU64,
    /// The lookups in RocksDB that have found nothing since the last build.
    misses: AtomicU64,
    /// The number of misses at which a build is considered again.
    next_review: AtomicU64,
}

/// The bits of a key in the filter.
#[derive(Clone, Copy)]
pub(super) struct Spot<'a> {
    word: &'a AtomicU64,
    bits: u64,
}

impl Spot<'_> {
    fn is_clear(self) -> bool {
        self.word.load(Acquire) & self.bits != self.bits
    }
}

/// Enters keys into the filter.
pub(super) fn insert(spots: &[Spot<'_>]) {
    // An atomic change waits for its word alone. Plain reads of a group wait together.
    for group in spots.chunks(PREFETCHED) {
        let clear: ArrayVec<_, PREFETCHED> = group.iter().filter(|it| it.is_clear()).collect();
        for spot in clear {
            spot.word.fetch_or(spot.bits, Relaxed);
        }
    }
}

/// Returns whether a build pays off for a store with this many keys and bytes of tables.
fn is_worth_a_scan(misses: u64, keys: u64, table_bytes: u64, filter_bits: u64) -> bool {
    let fits = keys <= filter_bits / MIN_ROOM_BITS;
    fits && misses >= table_bytes / BYTES_PER_MISS
}

impl Presence {
    pub(super) fn new(bytes: usize) -> Self {
        Self {
            words: OnceLock::new(),
            word_count: (bytes / size_of::<u64>()).max(1),
            hasher: RandomState::default(),
            epoch: AtomicU64::new(1),
            misses: AtomicU64::new(0),
            next_review: AtomicU64::new(MIN_MISSES),
        }
    }

    /// Returns the epoch for a lookup or a view that begins after this call.
    pub(super) fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(SeqCst))
    }

    /// Returns the word of a key, and its bits in that. There is none before the first build.
    pub(super) fn locate(&self, key: &[u8]) -> Option<Spot<'_>> {
        let words = self.words.get()?;
        let hash = self.hasher.hash_one(key);

        // The upper half of the hash chooses the word. Each bit takes six bits of the lower half.
        let index = ((hash >> 32) * words.len() as u64) >> 32;
        let bits = (0..BITS_PER_KEY).map(|number| 1 << ((hash >> (6 * number)) % 64));
        Some(Spot {
            word: &words[index as usize],
            bits: bits.fold(0, |all, bit| all | bit),
        })
    }

    /// Returns true only if RocksDB has not had the key at any time in an epoch.
    pub(super) fn excludes(&self, key: &[u8], epoch: Epoch) -> bool {
        // The epoch is checked last, because a build ends it before it clears the words.
        epoch.0.is_multiple_of(2)
            && self.locate(key).is_some_and(Spot::is_clear)
            && self.epoch() == epoch
    }

    /// Notes a lookup in RocksDB that has found nothing.
    pub(super) fn count_miss(&self) {
        self.misses.fetch_add(1, Relaxed);
    }

    pub(super) fn needs_review(&self) -> bool {
        self.misses.load(Relaxed) >= self.next_review.load(Relaxed)
    }

    /// Ends the epoch, and removes all keys.
    fn clear(&self) {
        self.epoch.fetch_or(1, SeqCst);

        let empty = || {
            iter::repeat_with(AtomicU64::default)
                .take(self.word_count)
                .collect()
        };
        for word in self.words.get_or_init(empty) {
            word.store(0, Release);
        }
    }
}

impl Handle {
    /// Builds the filter if that pays off. Calls must not overlap.
    pub fn review_presence(&self) -> Result<(), EngineError> {
        let presence = &self.presence;
        let misses = presence.misses.load(Relaxed);
        presence.next_review.store(misses + MIN_MISSES, Relaxed);

        let keys = self.number(rdb::properties::ESTIMATE_NUM_KEYS);
        let table_bytes = self.number(rdb::properties::LIVE_SST_FILES_SIZE);
        let filter_bits = presence.word_count as u64 * u64::from(u64::BITS);
        if !is_worth_a_scan(misses, keys, table_bytes, filter_bits) {
            return Ok(());
        }

        let built = self.build_presence();
        presence.misses.store(0, Relaxed);
        presence.next_review.store(MIN_MISSES, Relaxed);
        built
    }

    pub(super) fn build_presence(&self) -> Result<(), EngineError> {
        // A batch that has entered its keys must be in RocksDB before they are cleared. Then the scan finds them.
        self.values.between_batches(|| self.presence.clear());

        let mut next = Some(Vec::new());
        while let Some(start) = next {
            if self.is_closing() || self.is_obsolete() {
                return Ok(());
            }
            next = self.enter_keys(&start)?;
        }

        self.presence.epoch.fetch_add(1, SeqCst);
        Ok(())
    }

    /// Enters some keys from `start` on into the filter. Returns the next one.
    fn enter_keys(&self, start: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        let mut options = rdb::ReadOptions::default();
        options.fill_cache(false);
        let mut rows = self.db.raw_iterator_opt(options);
        rows.seek(start);

        let (mut spots, mut bytes) = (Vec::new(), 0);
        while bytes < SCAN_BYTES
            && let Some((key, value)) = rows.item()
        {
            spots.extend(self.presence.locate(key));
            bytes += size_of::<Spot<'_>>() + key.len() + value.len();
            rows.next();
        }
        insert(&spots);

        let next = rows.status().map(|()| rows.key().map(<[u8]>::to_vec));
        next.map_err(|error| self.damage.note("scan", error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_waits_until_misses_have_cost_as_much_and_needs_room() {
        const GIB: u64 = 1 << 30;
        const BITS: u64 = 128 << 20;

        assert!(!is_worth_a_scan(100_000, 4_000_000, GIB, BITS));
        assert!(is_worth_a_scan(300_000, 4_000_000, GIB, BITS));
        assert!(!is_worth_a_scan(u64::MAX, 40_000_000, GIB, BITS));
    }

    #[test]
    fn few_absent_keys_pass_at_thirteen_bits_for_each_key() {
        let presence = Presence::new(16 << 10);
        presence.clear();
        let spots = (0..10_000_u32).filter_map(|key| presence.locate(&key.to_be_bytes()));
        insert(&Vec::from_iter(spots));
        presence.epoch.fetch_add(1, SeqCst);

        let passes = |key: &u32| !presence.excludes(&key.to_be_bytes(), presence.epoch());
        assert_eq!((0..10_000).filter(passes).count(), 10_000);
        assert!((10_000..20_000).filter(passes).count() < 300);
    }
}
