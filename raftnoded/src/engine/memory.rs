//! An engine in RAM: a persistent B+ tree behind a lock.
//!
//! A view is a clone of the root pointer, so it costs the same for any size. While a view exists, a
//! write copies the nodes on its path and not the tree.
//!
//! Nothing is written to disk: the caller writes snapshot files and replays its log.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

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

type Map = OrdMap<Key, Slice>;

#[derive(Default)]
pub struct Memory(RwLock<Map>);

fn apply(map: &mut Map, writes: Writes) {
    for (key, value) in writes {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}

impl Memory {
    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces the content. Freeing the old one may take long, so it happens without the lock.
    fn set(&self, map: Map) {
        let old = std::mem::replace(&mut *self.0.write(), map);
        drop(old);
    }
}

impl Reader for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        Ok(self.0.read().get(&Key::new(key)).cloned())
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        if is_empty_range(start, end) {
            return Box::new(std::iter::empty());
        }
        Box::new(Cursor {
            map: self.0.read().clone(),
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
        if writes.len() > LARGE_BATCH {
            // Readers must not wait long. Small batches are cheaper in place.
            let mut map = self.0.read().clone();
            apply(&mut map, writes);
            self.set(map);
        } else {
            apply(&mut self.0.write(), writes);
        }
        Ok(())
    }

    fn snapshot(&self) -> View {
        Arc::new(Pinned(self.0.read().clone()))
    }

    fn persist(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn replace(
        &self,
        records: &mut dyn Iterator<Item = Result<Record, Aborted>>,
    ) -> Result<(), ReplaceError> {
        let mut map = Map::default();
        for record in records {
            let (key, value) = record.map_err(|Aborted| ReplaceError::Aborted)?;
            map.insert(Key::new(key), value);
        }
        self.set(map);
        Ok(())
    }

    fn may_block(&self) -> bool {
        false
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}

struct Pinned(Map);

impl Reader for Pinned {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        Ok(self.0.get(&Key::new(key)).cloned())
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        if is_empty_range(start, end) {
            return Box::new(std::iter::empty());
        }
        let range = self.0.range((start.map(Key::new), end.map(Key::new)));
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
