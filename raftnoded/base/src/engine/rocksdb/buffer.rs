//! The latest writes, before they go to RocksDB.
//!
//! Each batch rewrites the same few records, such as sessions and the end of a history, and a memtable would keep all
//! their versions. Here, only the last one stays. Another thread then fills a memtable in key
//! order, which is faster than random inserts, and no client waits for it.
//!
//! A view keeps the writes that it sees in memory, even after RocksDB has them. They count until the view ends, so
//! open views shrink the buffer instead of growing the process.

use std::{
    mem,
    ops::Bound::{self, Unbounded},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use crate::{
    engine::{
        RawKey, Scan, Slice, Writes,
        merge::merge,
        tree::{NODE_BYTES, Tree},
    },
    limits::LARGE_VALUE_BYTES,
};

/// The memory of a write besides its key and value.
const WRITE_BYTES: usize = 64;

/// A layer of large values is drained at this size, while they are still in the cache of the processor.
const LARGE_LAYER_BYTES: usize = 2 << 20;

/// Such a layer has at most this fraction of other writes. Those gain more from waiting for their next version.
const SMALL_FRACTION: usize = 8;

/// Stands for a delete. Only its address distinguishes it from a value.
static TOMBSTONE: LazyLock<Slice> = LazyLock::new(|| Arc::new([0]));

/// Returns the memory of a write. That is also an upper bound for its size in a batch of RocksDB.
pub(super) fn size(key: &[u8], value: Option<&Slice>) -> usize {
    WRITE_BYTES + key.len() + value.map_or(0, |value| value.len())
}

/// Returns the size of a value if it is large, or else 0.
fn large_size(value: &Slice) -> usize {
    match value.len() {
        ..LARGE_VALUE_BYTES => 0,
        large => large,
    }
}

fn unless_deleted(stored: Slice) -> Option<Slice> {
    Some(stored).filter(|value| !Arc::ptr_eq(value, &TOMBSTONE))
}

/// The memory of a layer and its clones. It is part of the total until the last of them is dropped.
#[derive(Default)]
struct Charge {
    bytes: AtomicUsize,
    total: Arc<AtomicUsize>,
}

impl Charge {
    fn set(&self, bytes: usize) {
        let before = self.bytes.swap(bytes, Relaxed);
        self.total.fetch_add(bytes.wrapping_sub(before), Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The puts and deletes of whole batches, at most one per key.
#[derive(Clone, Default)]
pub(super) struct Layer {
    tree: Tree,
    /// The size of the writes in `tree`.
    bytes: usize,
    /// The size of the large values among them.
    large_bytes: usize,
    /// The memory of replaced writes and nodes that views may have.
    replaced_bytes: usize,
    charge: Arc<Charge>,
}

impl Layer {
    fn new(total: &Arc<AtomicUsize>) -> Self {
        let charge = Charge {
            bytes: AtomicUsize::new(0),
            total: Arc::clone(total),
        };
        Self {
            charge: Arc::new(charge),
            ..Self::default()
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn memory(&self) -> usize {
        self.bytes + self.replaced_bytes
    }

    fn is_full_of_large_values(&self) -> bool {
        let small_bytes = self.bytes - self.large_bytes;
        self.large_bytes >= LARGE_LAYER_BYTES && small_bytes <= self.bytes / SMALL_FRACTION
    }

    fn add(&mut self, writes: &Writes) {
        // Each view shares the charge of its layer. While there is one, a replaced write and its node stay in memory.
        let has_views = Arc::strong_count(&self.charge) > 1;
        if !has_views {
            self.replaced_bytes = 0;
        }

        for (key, value) in writes.iter() {
            let stored = value.unwrap_or(&TOMBSTONE);
            let old = self.tree.insert(key, stored.clone());
            self.large_bytes += large_size(stored);
            self.large_bytes -= old.as_ref().map_or(0, large_size);

            let replaced = old.map_or(0, |old| size(key, Some(&old)));
            self.bytes = self.bytes + size(key, Some(stored)) - replaced;
            if has_views {
                self.replaced_bytes += replaced + NODE_BYTES;
            }
        }

        self.charge.set(self.memory());
    }

    /// Returns all writes in key order.
    pub(super) fn writes(&self) -> impl Iterator<Item = (RawKey, Option<Slice>)> {
        self.range(Unbounded, Unbounded, false)
    }

    fn range(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        reverse: bool,
    ) -> impl Iterator<Item = (RawKey, Option<Slice>)> + use<> {
        let records = self.tree.scan(start, end, reverse);
        records.map(|(key, stored)| (key, unless_deleted(stored)))
    }
}

/// A clone takes constant time, and sees no later writes.
#[derive(Clone, Default)]
pub(super) struct Buffer {
    /// The writes on their way to RocksDB. It may have them already.
    frozen: Option<Layer>,
    /// The writes after those.
    active: Option<Layer>,
    memory: Arc<AtomicUsize>,
}

impl Buffer {
    /// Returns the layers, oldest first.
    fn layers(&self) -> impl DoubleEndedIterator<Item = &Layer> {
        self.frozen.iter().chain(&self.active)
    }

    pub(super) fn layer_count(&self) -> usize {
        self.layers().count()
    }

    pub(super) fn bytes(&self) -> usize {
        self.layers().map(Layer::bytes).sum()
    }

    /// Returns the memory of all layers, also of those that only views have.
    pub(super) fn memory(&self) -> usize {
        self.memory.load(Relaxed)
    }

    /// Returns whether a drain should begin in the background.
    pub(super) fn needs_drain(&self, limit: usize) -> bool {
        // The last quarter of the room takes the writes during the drain.
        let used: usize = self.layers().map(Layer::memory).sum();
        let is_nearly_full = used / 3 > limit.saturating_sub(self.memory());

        is_nearly_full || self.active.iter().any(Layer::is_full_of_large_values)
    }

    pub(super) fn add(&mut self, writes: &Writes) {
        let layer = self.active.get_or_insert_with(|| Layer::new(&self.memory));
        layer.add(writes);
    }

    /// Returns the oldest layer. It takes no more writes, and stays readable until it is [released](Self::release).
    pub(super) fn freeze(&mut self) -> Layer {
        if self.frozen.is_none() {
            mem::swap(&mut self.frozen, &mut self.active);
        }
        self.frozen.clone().unwrap_or_default()
    }

    /// Drops the frozen layer, once RocksDB has it.
    pub(super) fn release(&mut self) {
        self.frozen = None;
    }

    /// Returns the last write of a key, if there is one. `Some(None)` is a delete.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Slice>> {
        // Ask the newest layer first, because its write hides any earlier one.
        let stored = self.layers().rev().find_map(|layer| layer.tree.get(key))?;
        Some(unless_deleted(stored.clone()))
    }

    /// Returns whether there is a write between the bounds.
    pub(super) fn touches(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
        self.layers()
            .any(|layer| layer.range(start, end, false).next().is_some())
    }

    /// Lays the writes over a scan of RocksDB that has the same bounds and direction.
    pub(super) fn scan_over<'a>(
        &self,
        mut scan: Scan<'a>,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        reverse: bool,
    ) -> Scan<'a> {
        for layer in self.layers() {
            let mut written = layer.range(start, end, reverse).peekable();
            if written.peek().is_some() {
                scan = merge(scan, written, reverse);
            }
        }
        scan
    }
}
