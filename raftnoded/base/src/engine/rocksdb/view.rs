//! Views and scans. Each keeps its database open, even if that is replaced.

#![allow(unsafe_code)] // Two self-references that the crate's lifetimes cannot express; see each.

use std::{
    iter, mem,
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use ::rocksdb as rdb;

use super::{
    buffer::Buffer,
    handle::Handle,
    presence::Epoch,
    values::{
        Files,
        index::{self, PLACEHOLDER, RESERVED},
    },
};
use crate::engine::{
    EngineError, Numbered, Prefetched, RawKey, Reader, Record, Scan, Slice, Stretch, Visitor,
    is_empty_range,
};

/// The number of tombstones after which [`Reader::is_vacant`] gives up.
const MAX_TOMBSTONES: u64 = 100;

/// The number of records that a quick view may read from RocksDB.
const QUICK_READS: u32 = 8;

/// A scan that has returned this many bytes reads as many with each system call. That takes half the time of single
/// blocks, but a short scan would not use them.
const READAHEAD_BYTES: usize = 64 << 10;

/// The purpose of a view.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    Ordinary,
    /// It adds nothing to the cache of records, and its scans bypass the block cache.
    Bulk,
    /// It reads at most [`QUICK_READS`] records that are not in the cache of records.
    Quick,
    /// It returns placeholders as they are. [`Pinned::salvage`] reads their values.
    Salvage,
}

pub struct Pinned {
    // Declared before `handle`, so that it is released while the database is open.
    snapshot: rdb::SnapshotWithThreadMode<'static, rdb::DB>,
    handle: Arc<Handle>,
    buffer: Buffer,
    files: Files,
    /// See [`Recent::version`](super::recent::Recent::version).
    version: u64,
    epoch: Epoch,
    usage: Usage,
    reads: AtomicU32,
}

impl Pinned {
    pub fn new(handle: Arc<Handle>, usage: Usage) -> Self {
        let (version, epoch) = (handle.recent.version(), handle.presence.epoch());
        let (buffer, files, snapshot) = {
            let (buffer, files) = (handle.buffer.read(), handle.values.files.read());
            (buffer.clone(), files.clone(), handle.db.snapshot())
        };
        // SAFETY: the snapshot borrows from the database in `handle`. The `Arc` in this struct
        // keeps it alive and in place, and is dropped later. No method returns the snapshot.
        let snapshot = unsafe {
            mem::transmute::<
                rdb::SnapshotWithThreadMode<'_, rdb::DB>,
                rdb::SnapshotWithThreadMode<'static, rdb::DB>,
            >(snapshot)
        };
        Self {
            snapshot,
            handle,
            buffer,
            files,
            version,
            epoch,
            usage,
            reads: AtomicU32::new(0),
        }
    }

    fn options(&self) -> rdb::ReadOptions {
        let mut options = rdb::ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        options
    }

    /// Returns the value that a record of RocksDB has or stands for.
    fn resolve(&self, key: &[u8], stored: Slice) -> Result<Slice, EngineError> {
        if *stored != *PLACEHOLDER || self.usage == Usage::Salvage {
            return Ok(stored);
        }

        // Without a place, it is a value that only looks like a placeholder.
        Ok(self.large_value(key)?.unwrap_or(stored))
    }

    /// The same for a damaged database, which may have lost a place. Returns `None` if the value cannot be read.
    pub fn salvage(&self, key: &[u8], stored: Slice) -> Option<Slice> {
        match *stored == *PLACEHOLDER {
            true => self.large_value(key).ok()?,
            false => Some(stored),
        }
    }

    /// Returns the value of a key that has a place.
    fn large_value(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        let Some(record) = self.handle.get(&index::place_key(key), &self.options())? else {
            return Ok(None);
        };

        let value = index::decode(&record).and_then(|(place, _)| self.files.read(place));
        self.handle.damage.remember(value).map(Some)
    }

    /// Reads all large values from the disk. The engine does not note their damage, because it may still heal that.
    pub fn verify_values(&self) -> Result<(), EngineError> {
        for owned in index::owners(&self.handle.db, self.options(), 0..u64::MAX) {
            let (place, _) = owned?;
            self.files.of(place)?.verify(place)?;
        }
        Ok(())
    }

    /// Scans with its own reference to the view. It fills the block cache, and does not read ahead.
    pub fn into_scan(
        self: Arc<Self>,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        reverse: bool,
    ) -> Scan<'static> {
        if is_empty_range(start, end) {
            return Box::new(iter::empty());
        }

        let rows = Rows::new(&self, self.options(), start, end, reverse);
        // SAFETY: the rows borrow from the view. `_view` keeps it alive and in place, and is dropped later. Records are
        // copied, so nothing else borrows from it.
        let rows = unsafe { mem::transmute::<Rows<'_>, Rows<'static>>(rows) };
        let stored = Box::new(OwnedRows {
            rows,
            _view: Arc::clone(&self),
        });
        self.buffer.scan_over(stored, start, end, reverse)
    }

    /// Scans RocksDB without the buffer.
    fn scan_stored(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        // Only narrow scans, such as those of requests, fill the cache. A snapshot stream reads everything once, and
        // would evict the blocks that requests need.
        let fills_cache = self.usage != Usage::Bulk && is_narrow(start, end);

        let end = end.map(RawKey::from);
        let open = move |start: Bound<&[u8]>, readahead| {
            let mut options = self.options();
            options.fill_cache(fills_cache);
            options.set_readahead_size(readahead);
            Rows::new(
                self,
                options,
                start,
                end.as_ref().map(AsRef::as_ref),
                reverse,
            )
        };
        let (mut rows, mut bytes) = (open(start, 0), 0);

        // RocksDB reads ahead only in ascending order, so a scan in reverse keeps its first iterator.
        if reverse {
            return Box::new(rows);
        }

        // Once the scan has returned `READAHEAD_BYTES`, continue after the current key with an iterator that reads
        // ahead.
        Box::new(iter::from_fn(move || {
            let record = rows.next()?;
            if let Ok((key, value)) = &record
                && bytes < READAHEAD_BYTES
            {
                bytes += key.len() + value.len();
                if bytes >= READAHEAD_BYTES {
                    rows = open(Bound::Excluded(key), READAHEAD_BYTES);
                }
            }
            Some(record)
        }))
    }
}

impl Reader for Pinned {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        let read = || {
            if let Some(written) = self.buffer.get(key) {
                return Ok(written);
            }

            // The lookup may wait for the disk. A quick view gives up after a few of those.
            let is_quick = self.usage == Usage::Quick;
            if is_quick && self.reads.fetch_add(1, Ordering::Relaxed) >= QUICK_READS {
                return Err(EngineError::Interrupted);
            }

            let stored = self.handle.look_up(key, self.epoch, || self.options())?;
            stored.map(|stored| self.resolve(key, stored)).transpose()
        };

        // A view that reads everything once bypasses the cache, where it would displace the records of requests.
        match self.usage {
            Usage::Bulk | Usage::Salvage => read(),
            Usage::Ordinary | Usage::Quick => self.handle.recent.get(key, self.version, read),
        }
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        if is_empty_range(start, end) {
            return Box::new(iter::empty());
        }
        if self.usage == Usage::Quick {
            return Box::new(iter::once(Err(EngineError::Interrupted)));
        }
        let stored = self.scan_stored(start, end, reverse);
        self.buffer.scan_over(stored, start, end, reverse)
    }

    /// Uses one iterator for all stretches, because opening one costs more than reading a few records.
    fn visit(&self, stretches: &[Stretch], visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
        if self.usage == Usage::Quick {
            return Err(EngineError::Interrupted);
        }
        let mut rows = self.handle.db.raw_iterator_opt(self.options());

        for (index, stretch) in stretches.iter().enumerate() {
            // Only a scan sees the writes that RocksDB does not have yet.
            let (start, end) = stretch.bounds();
            if self.buffer.touches(start, end) {
                stretch.visit(self, index, visitor)?;
                continue;
            }

            // The iterator never steps beyond the last record, where it might walk over many tombstones.
            for record in 0..stretch.records {
                match record {
                    0 => rows.seek(&stretch.keys.start),
                    _ => rows.next(),
                }
                match rows.item() {
                    Some((key, _)) if *key >= *stretch.keys.end => break,
                    Some((key, PLACEHOLDER)) => {
                        visitor(index, key, &self.resolve(key, PLACEHOLDER.into())?)?;
                    }
                    Some((key, value)) => visitor(index, key, value)?,
                    None => break,
                }
            }
            rows.status()
                .map_err(|error| self.handle.damage.note("scan", error))?;
        }
        Ok(())
    }

    fn prefetch(&self, keys: &mut Numbered<'_>, found: &mut Prefetched<'_>) {
        if let Usage::Ordinary | Usage::Quick = self.usage {
            self.handle.recent.prefetch(keys, self.version, found);
        }
    }

    fn is_vacant(&self, first: &[u8], last: &[u8]) -> bool {
        let (start, end) = (Bound::Included(first), Bound::Included(last));
        let mut options = self.options();
        options.set_max_skippable_internal_keys(MAX_TOMBSTONES);
        self.usage != Usage::Quick
            && !self.buffer.touches(start, end)
            && Rows::new(self, options, start, end, false).next().is_none()
    }
}

/// Returns whether all keys between the bounds start with the same byte.
fn is_narrow(start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
    let first = |bound: Bound<&[u8]>| match bound {
        Bound::Included(key) | Bound::Excluded(key) => key.first().copied(),
        Bound::Unbounded => None,
    };
    first(start).is_some_and(|byte| first(end) == Some(byte))
}

/// A scan of RocksDB.
struct Rows<'a> {
    rows: rdb::DBRawIteratorWithThreadMode<'a, rdb::DB>,
    reverse: bool,
    state: ScanState,
    view: &'a Pinned,
}

/// A scan that keeps its view.
struct OwnedRows {
    // Declared before `_view`, so that it is released while the database is open.
    rows: Rows<'static>,
    _view: Arc<Pinned>,
}

impl Iterator for OwnedRows {
    type Item = Result<Record, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.rows.next()
    }
}

/// The state of a scan.
enum ScanState {
    Before,
    On,
    End,
}

impl<'a> Rows<'a> {
    fn new(
        view: &'a Pinned,
        mut options: rdb::ReadOptions,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        reverse: bool,
    ) -> Self {
        // RocksDB includes the lower bound and excludes the upper one. A key with a zero byte
        // appended is the next possible key.
        match start {
            Bound::Unbounded => {}
            Bound::Included(key) => options.set_iterate_lower_bound(key),
            Bound::Excluded(key) => options.set_iterate_lower_bound([key, &[0]].concat()),
        }
        let end = match end {
            Bound::Included(key) if *key < RESERVED[..] => [key, &[0]].concat(),
            Bound::Excluded(key) if *key < RESERVED[..] => key.to_vec(),
            _ => RESERVED.to_vec(),
        };
        let is_empty = is_empty_range(start, Bound::Excluded(&end));
        options.set_iterate_upper_bound(end);

        Rows {
            rows: view.handle.db.raw_iterator_opt(options),
            reverse,
            state: if is_empty {
                ScanState::End
            } else {
                ScanState::Before
            },
            view,
        }
    }
}

impl Iterator for Rows<'_> {
    type Item = Result<Record, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        match (&self.state, self.reverse) {
            (ScanState::Before, false) => self.rows.seek_to_first(),
            (ScanState::Before, true) => self.rows.seek_to_last(),
            (ScanState::On, false) => self.rows.next(),
            (ScanState::On, true) => self.rows.prev(),
            (ScanState::End, _) => return None,
        }

        if let Some((key, stored)) = self.rows.item() {
            let value = self.view.resolve(key, stored.into());
            self.state = if value.is_ok() {
                ScanState::On
            } else {
                ScanState::End
            };
            return Some(value.map(|value| (key.into(), value)));
        }

        self.state = ScanState::End;
        let status = self.rows.status().err();
        status.map(|error| Err(self.view.handle.damage.note("scan", error)))
    }
}
