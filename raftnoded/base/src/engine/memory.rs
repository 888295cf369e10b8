//! An engine in RAM: a [`Tree`] for each first byte of a key, behind a lock.
//!
//! The first byte of a key tells the kind of its record. With a tree for each kind, the few records that every request
//! reads are in shallow trees, however many entries there are.
//!
//! A view is a clone of one pointer, so it costs the same for any size. While a view exists, a
//! write copies the nodes on its path and not the tree.
//!
//! Nothing is written to disk: the caller writes snapshot files and replays its log.
//!
//! # Loading a snapshot
//!
//! Two large states may not fit into memory. So the caller can [release](Engine::release) most of the old state before it
//! [replaces](Engine::replace) it. Between these calls, a read of a released key fails, the sizes still count the released
//! records, and the caller must not write.

use std::ops::{Bound, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::RwLock;

use super::{
    Aborted, Engine, EngineError, LARGE_BATCH, Numbered, Prefetched, Reader, Record, ReplaceError,
    Scan, Slice, View, Writes, is_empty_range,
    tree::{self, Tree},
};

/// The memory of a record besides its key and value: its place in a node that deletes have left a third full, and the
/// header of its value.
const RECORD_BYTES: u64 = 128;

/// The bytes of a record in a snapshot besides its key and value.
const STORED_RECORD_BYTES: u64 = 8;

/// The least memory that is worth a release. A smaller state stays readable until it is replaced.
const MIN_RELEASED_BYTES: u64 = 16 << 20;

/// The engine. It expects one writer at a time, so its counters need no lock.
#[derive(Default)]
pub struct Memory {
    content: RwLock<Content>,
    /// The memory of the records.
    bytes: AtomicU64,
    /// The number of records.
    records: AtomicU64,
}

/// The trees, by the first byte of their keys. The empty key is in the first one.
#[derive(Clone)]
struct Trees(Arc<[Option<Tree>; 256]>);

impl Default for Trees {
    fn default() -> Self {
        Self(Arc::new([const { None }; 256]))
    }
}

/// Returns the index of the tree that has a key.
fn index_of(key: &[u8]) -> usize {
    key.first().map_or(0, |first| usize::from(*first))
}

impl Trees {
    /// Returns the tree of a key, to change it. This first copies the array of trees if a view shares it.
    fn tree_for(&mut self, key: &[u8]) -> &mut Tree {
        Arc::make_mut(&mut self.0)[index_of(key)].get_or_insert_default()
    }

    /// Scans the trees between the bounds, one after the other. The range must not be empty.
    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'static> {
        let index = |bound, if_unbounded| match bound {
            Bound::Included(key) | Bound::Excluded(key) => index_of(key),
            Bound::Unbounded => if_unbounded,
        };
        let trees = self.0[index(start, 0)..=index(end, 255)].iter().flatten();

        let mut scans: Vec<_> = trees.map(|tree| tree.scan(start, end, reverse)).collect();
        if reverse {
            scans.reverse();
        }
        Box::new(scans.into_iter().flatten().map(Ok))
    }
}

/// The records at one moment. A clone is a view.
#[derive(Clone, Default)]
struct Content {
    trees: Trees,
    /// The first bytes of the keys that were released.
    released: Option<Range<u8>>,
}

impl Content {
    /// Like [`Reader::scan`], but the result borrows nothing, so it can outlive the lock of the engine.
    fn records(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'static> {
        if is_empty_range(start, end) {
            return Box::new(std::iter::empty());
        }
        match self.require_unreleased(start, end) {
            Ok(()) => self.trees.scan(start, end, reverse),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }

    /// Fails if there may have been released records between the bounds.
    fn require_unreleased(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
    ) -> Result<(), EngineError> {
        let Some(released) = &self.released else {
            return Ok(());
        };

        // The bounds are safe if they end before the first released key, or start after the last one.
        let is_before = is_empty_range(Bound::Included(&[released.start]), end);
        let is_after = is_empty_range(start, Bound::Excluded(&[released.end]));
        match is_before || is_after {
            true => Ok(()),
            false => Err(EngineError::Released),
        }
    }
}

/// Returns the memory of records whose keys and values have `bytes` in total. It adds an eighth, because the allocator
/// rounds sizes up.
fn memory_for(records: u64, bytes: u64) -> u64 {
    records * RECORD_BYTES + bytes + bytes / 8
}

/// Returns the memory of one record.
fn record_memory(key_length: usize, value: &[u8]) -> u64 {
    memory_for(1, (key_length + value.len()) as u64)
}

/// The effect of some writes on the size of the content.
#[derive(Default)]
struct Growth {
    added_bytes: u64,
    removed_bytes: u64,
    /// The change in the number of records.
    records: i64,
}

/// Makes the writes in the trees, and returns how the size has changed.
fn apply(trees: &mut Trees, writes: Writes) -> Growth {
    let mut growth = Growth::default();
    for (key, value) in writes {
        let key_length = key.len();
        let old = match value {
            Some(value) => {
                growth.added_bytes += record_memory(key_length, &value);
                growth.records += 1;
                trees.tree_for(&key).insert(&key, value)
            }
            None => trees.tree_for(&key).remove(&key),
        };

        if let Some(old) = old {
            growth.removed_bytes += record_memory(key_length, &old);
            growth.records -= 1;
        }
    }
    growth
}

impl Memory {
    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces the content. Freeing the old one may take long, so it happens without the lock.
    fn set(&self, trees: Trees, released: Option<Range<u8>>) {
        let old = std::mem::replace(&mut *self.content.write(), Content { trees, released });
        drop(old);
    }
}

impl Reader for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        self.content.read().get(key)
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        self.content.read().records(start, end, reverse)
    }

    fn is_vacant(&self, first: &[u8], last: &[u8]) -> bool {
        self.content.read().is_vacant(first, last)
    }

    fn prefetch(&self, keys: &mut Numbered<'_>, found: &mut Prefetched<'_>) {
        self.content.read().prefetch(keys, found);
    }
}

impl Engine for Memory {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn write(&self, writes: Writes) -> Result<(), EngineError> {
        // Readers wait while a batch is applied in place. So apply a large one to a clone, and lock only for the switch.
        // There is one writer, so the content cannot change in between.
        let growth = if writes.len() > LARGE_BATCH {
            let mut trees = self.content.read().trees.clone();
            let growth = apply(&mut trees, writes);
            self.set(trees, None);
            growth
        } else {
            apply(&mut self.content.write().trees, writes)
        };

        let bytes = self.memory_bytes() + growth.added_bytes - growth.removed_bytes;
        self.bytes.store(bytes, Relaxed);

        let records = self.records.load(Relaxed);
        let records = records.saturating_add_signed(growth.records);
        self.records.store(records, Relaxed);
        Ok(())
    }

    fn snapshot(&self) -> View {
        Arc::new(self.content.read().clone())
    }

    fn persist(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn replace(
        &self,
        records: &mut dyn Iterator<Item = Result<Record, Aborted>>,
    ) -> Result<(), ReplaceError> {
        // Build the new trees beside the old ones, so that an abort changes nothing.
        let (mut trees, mut bytes, mut count) = (Trees::default(), 0, 0);
        for record in records {
            let (key, value) = record.map_err(|Aborted| ReplaceError::Aborted)?;
            bytes += record_memory(key.len(), &value);
            count += 1;
            trees.tree_for(&key).insert(&key, value);
        }

        self.set(trees, None);
        self.bytes.store(bytes, Relaxed);
        self.records.store(count, Relaxed);
        Ok(())
    }

    fn release(&self, first_bytes: Range<u8>) {
        if self.memory_bytes() < MIN_RELEASED_BYTES {
            return;
        }

        // Drop the trees of these bytes, and note their range. A read there must fail, and not report a missing key.
        let mut kept = self.content.read().trees.clone();
        let indexes = usize::from(first_bytes.start)..usize::from(first_bytes.end);
        Arc::make_mut(&mut kept.0)[indexes].fill(None);
        self.set(kept, Some(first_bytes));
    }

    fn persist_bytes(&self) -> u64 {
        let records = self.records.load(Relaxed);

        // Estimate the size of a snapshot file. Invert `memory_for` to get the bytes of the keys and values.
        let padded_bytes = self.memory_bytes().saturating_sub(records * RECORD_BYTES);
        let data_bytes = padded_bytes / 9 * 8;

        // `memory_for` rounds its eighth down, so that result may be short by up to a byte for each record.
        data_bytes + records * (STORED_RECORD_BYTES + 1)
    }

    fn memory_bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    fn memory_for(&self, records: u64, bytes: u64) -> u64 {
        memory_for(records, bytes)
    }

    fn may_block(&self) -> bool {
        false
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}

impl Reader for Content {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        self.require_unreleased(Bound::Included(key), Bound::Included(key))?;
        let tree = self.trees.0[index_of(key)].as_ref();
        Ok(tree.and_then(|tree| tree.get(key)).cloned())
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        self.records(start, end, reverse)
    }

    fn is_vacant(&self, first: &[u8], last: &[u8]) -> bool {
        let mut records = self.records(Bound::Included(first), Bound::Included(last), false);
        records.next().is_none()
    }

    fn prefetch(&self, keys: &mut Numbered<'_>, found: &mut Prefetched<'_>) {
        let lookups = keys.filter_map(|(number, key)| {
            let tree = self.trees.0[index_of(&key)].as_ref()?;
            Some((tree, number, key))
        });
        tree::prefetch(lookups, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Batch;

    fn write(engine: &Memory, key: u8, value: Option<usize>) {
        let mut batch = Batch::new(engine);
        match value {
            Some(length) => batch.put(&[key][..], vec![0; length]),
            None => batch.delete(&[key][..]),
        }
        engine.write(batch.into_writes()).unwrap();
    }

    #[test]
    fn deleting_everything_frees_everything() {
        let engine = Memory::new();
        write(&engine, 1, Some(5000));
        write(&engine, 1, Some(799));
        write(&engine, 2, None);
        assert_eq!(engine.memory_bytes(), engine.memory_for(1, 800));
        write(&engine, 1, None);
        assert_eq!(engine.memory_bytes(), 0);
    }

    #[test]
    fn released_records_are_never_reported_as_missing() {
        let engine = Memory::new();
        for (key, length) in [(1, 1), (2, MIN_RELEASED_BYTES as usize), (3, 1)] {
            write(&engine, key, Some(length));
        }
        let large = Arc::downgrade(&engine.get(&[2]).unwrap().unwrap());
        engine.release(2..3);
        assert!(large.upgrade().is_none());
        let view = engine.snapshot();
        for reader in [&engine as &dyn Reader, &*view] {
            let scan = |start: u8, end: u8| {
                let scan = reader.scan(Bound::Included(&[start]), Bound::Excluded(&[end]), false);
                scan.collect::<Result<Vec<_>, _>>()
                    .ok()
                    .map(|all| all.len())
            };
            assert_eq!(
                [scan(0, 2), scan(0, 4), scan(3, 9)],
                [Some(1), None, Some(1)]
            );
            assert!(reader.get(&[1]).unwrap().is_some());
            assert!(matches!(reader.get(&[2, 7]), Err(EngineError::Released)));
        }
        engine.replace(&mut std::iter::empty()).unwrap();
        assert_eq!(
            (engine.get(&[2]).unwrap(), engine.memory_bytes()),
            (None, 0)
        );
    }
}
