//! An engine in RAM: a persistent B+ tree behind a lock.
//!
//! A view is a clone of the root pointer, so it costs the same for any size. While a view exists, a
//! write copies the nodes on its path and not the tree.
//!
//! Two large states may not fit into memory, so the old one can be released before it is replaced.
//!
//! Nothing is written to disk: the caller writes snapshot files and replays its log.

use std::collections::VecDeque;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use imbl::OrdMap;
use parking_lot::RwLock;

use super::{
    Aborted, Engine, EngineError, Reader, Record, ReplaceError, Scan, Slice, View, Writes,
    is_empty_range, key::Key,
};

/// A larger batch blocks readers for more than about ten milliseconds.
const LARGE_BATCH: usize = 10_000;

/// How many records a scan of the live engine reads at once, at first and at most.
const FIRST_CHUNK: usize = 16;
const LARGEST_CHUNK: usize = 512;

/// The memory of a record besides its key and value: its place in a node that is half full, and the
/// header of its value.
const RECORD_BYTES: u64 = 128;

/// A smaller state stays readable until it is replaced.
const MIN_RELEASED_BYTES: u64 = 16 << 20;

type Map = OrdMap<Key, Slice>;

#[derive(Default)]
pub struct Memory {
    content: RwLock<Content>,
    /// The memory of the records.
    bytes: AtomicU64,
}

#[derive(Clone, Default)]
struct Content {
    map: Map,
    /// The first bytes of the keys that were released.
    released: Option<Range<u8>>,
}

impl Content {
    /// Fails if there may have been released records between the bounds.
    fn check(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<(), EngineError> {
        let Some(released) = &self.released else {
            return Ok(());
        };
        let is_before = is_empty_range(Bound::Included(&[released.start]), end);
        let is_after = is_empty_range(start, Bound::Excluded(&[released.end]));
        match is_before || is_after {
            true => Ok(()),
            false => Err(EngineError::Released),
        }
    }
}

/// Returns the memory of records. The allocator rounds sizes up.
fn memory_for(records: u64, bytes: u64) -> u64 {
    records * RECORD_BYTES + bytes + bytes / 8
}

fn size(key: usize, value: &[u8]) -> u64 {
    memory_for(1, (key + value.len()) as u64)
}

/// Returns the bytes that were added and removed.
fn apply(map: &mut Map, writes: Writes) -> (u64, u64) {
    let (mut added, mut removed) = (0, 0);
    for (key, value) in writes {
        let length = key.len();
        let old = match value {
            Some(value) => {
                added += size(length, &value);
                map.insert(key, value)
            }
            None => map.remove(&key),
        };
        removed += old.map_or(0, |old| size(length, &old));
    }
    (added, removed)
}

impl Memory {
    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces the content. Freeing the old one may take long, so it happens without the lock.
    fn set(&self, map: Map, released: Option<Range<u8>>) {
        let old = std::mem::replace(&mut *self.content.write(), Content { map, released });
        drop(old);
    }
}

impl Reader for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        self.content.read().get(key)
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        if is_empty_range(start, end) {
            return Box::new(std::iter::empty());
        }
        let content = self.content.read().clone();
        if let Err(error) = content.check(start, end) {
            return Box::new(std::iter::once(Err(error)));
        }
        Box::new(Cursor {
            map: content.map,
            start: start.map(Slice::from),
            end: end.map(Slice::from),
            reverse,
            chunk: FIRST_CHUNK,
            ready: VecDeque::new(),
        })
    }
}

impl Engine for Memory {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn write(&self, writes: Writes) -> Result<(), EngineError> {
        let (added, removed) = if writes.len() > LARGE_BATCH {
            // Readers must not wait long. Small batches are cheaper in place.
            let mut map = self.content.read().map.clone();
            let change = apply(&mut map, writes);
            self.set(map, None);
            change
        } else {
            apply(&mut self.content.write().map, writes)
        };
        self.bytes
            .store(self.memory_bytes() + added - removed, Relaxed);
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
        let (mut map, mut bytes) = (Map::default(), 0);
        for record in records {
            let (key, value) = record.map_err(|Aborted| ReplaceError::Aborted)?;
            bytes += size(key.len(), &value);
            map.insert(Key::new(key), value);
        }
        self.set(map, None);
        self.bytes.store(bytes, Relaxed);
        Ok(())
    }

    fn release(&self, first_bytes: Range<u8>) {
        if self.memory_bytes() < MIN_RELEASED_BYTES {
            return;
        }
        let kept = {
            let all = self.content.read().map.clone();
            let first = |byte: u8| Key::new(&[byte][..]);
            let before = all.range(..first(first_bytes.start));
            let kept = before.chain(all.range(first(first_bytes.end)..));
            kept.map(|(key, value)| (key.clone(), value.clone()))
                .collect()
        };
        self.set(kept, Some(first_bytes));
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
        self.check(Bound::Included(key), Bound::Included(key))?;
        Ok(self.map.get(&Key::new(key)).cloned())
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        if is_empty_range(start, end) {
            return Box::new(std::iter::empty());
        }
        if let Err(error) = self.check(start, end) {
            return Box::new(std::iter::once(Err(error)));
        }
        let range = self.map.range((start.map(Key::new), end.map(Key::new)));
        let record = |(key, value): (&Key, &Slice)| Ok((key.to_slice(), value.clone()));
        if reverse {
            Box::new(range.rev().map(record))
        } else {
            Box::new(range.map(record))
        }
    }
}

/// A scan of the live engine. It has its own clone of the map, so it holds no lock. It reads in
/// chunks, because an iterator cannot borrow from a map next to it.
struct Cursor {
    map: Map,
    start: Bound<Slice>,
    end: Bound<Slice>,
    reverse: bool,
    chunk: usize,
    ready: VecDeque<Record>,
}

impl Cursor {
    fn refill(&mut self) {
        let (start, end) = (as_bytes(&self.start), as_bytes(&self.end));
        if is_empty_range(start, end) {
            return;
        }
        let range = self.map.range((start.map(Key::new), end.map(Key::new)));
        let record = |(key, value): (&Key, &Slice)| (key.to_slice(), value.clone());
        if self.reverse {
            self.ready.extend(range.rev().take(self.chunk).map(record));
        } else {
            self.ready.extend(range.take(self.chunk).map(record));
        }
        self.chunk = (self.chunk * 2).min(LARGEST_CHUNK);
        if let Some((last, _)) = self.ready.back() {
            let edge = Bound::Excluded(last.clone());
            if self.reverse {
                self.end = edge;
            } else {
                self.start = edge;
            }
        }
    }
}

impl Iterator for Cursor {
    type Item = Result<Record, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ready.is_empty() {
            self.refill();
        }
        self.ready.pop_front().map(Ok)
    }
}

fn as_bytes(bound: &Bound<Slice>) -> Bound<&[u8]> {
    bound.as_ref().map(|key| key.as_ref())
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
