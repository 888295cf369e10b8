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
    handle::{Damage, Handle},
};
use crate::engine::{
    EngineError, RawKey, Reader, Record, Scan, Slice, Stretch, Visitor, is_empty_range,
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
}

pub struct Pinned {
    // Declared before `handle`, so that it is released while the database is open.
    snapshot: rdb::SnapshotWithThreadMode<'static, rdb::DB>,
    handle: Arc<Handle>,
    buffer: Buffer,
    /// See [`Recent::version`](super::recent::Recent::version).
    version: u64,
    usage: Usage,
    reads: AtomicU32,
}

impl Pinned {
    pub fn new(handle: Arc<Handle>, usage: Usage) -> Self {
        let version = handle.recent.version();
        let (buffer, snapshot) = {
            let buffer = handle.buffer.read();
            (buffer.clone(), handle.db.snapshot())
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
            version,
            usage,
            reads: AtomicU32::new(0),
        }
    }

    fn options(&self) -> rdb::ReadOptions {
        let mut options = rdb::ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        options
    }

    /// Scans RocksDB without the buffer.
    fn scan_stored(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        // A snapshot stream reads everything once. It must not evict the blocks of requests, whose scans are narrow.
        let fills_cache = self.usage != Usage::Bulk && is_narrow(start, end);
        let end = end.map(RawKey::from);
        let open = move |start: Bound<&[u8]>, readahead| {
            let mut options = self.options();
            options.fill_cache(fills_cache);
            options.set_readahead_size(readahead);
            Rows::new(
                &self.handle,
                options,
                start,
                end.as_ref().map(AsRef::as_ref),
                reverse,
            )
        };
        let (mut rows, mut bytes) = (open(start, 0), 0);
        // RocksDB reads ahead only in ascending order.
        if reverse {
            return Box::new(rows);
        }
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
            let is_quick = self.usage == Usage::Quick;
            match is_quick && self.reads.fetch_add(1, Ordering::Relaxed) >= QUICK_READS {
                true => Err(EngineError::Interrupted),
                false => self.handle.get(key, &self.options()),
            }
        };
        match self.usage {
            Usage::Bulk => read(),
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
                    Some((key, value)) if *key < *stretch.keys.end => visitor(index, key, value)?,
                    _ => break,
                }
            }
            rows.status()
                .map_err(|error| self.handle.damage.note("scan", error))?;
        }
        Ok(())
    }

    fn is_vacant(&self, first: &[u8], last: &[u8]) -> bool {
        let (start, end) = (Bound::Included(first), Bound::Included(last));
        let mut options = self.options();
        options.set_max_skippable_internal_keys(MAX_TOMBSTONES);
        self.usage != Usage::Quick
            && !self.buffer.touches(start, end)
            && Rows::new(&self.handle, options, start, end, false)
                .next()
                .is_none()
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

pub struct Rows<'a> {
    // Declared before `_owner`, so that it is released while the database is open.
    rows: rdb::DBRawIteratorWithThreadMode<'a, rdb::DB>,
    reverse: bool,
    place: Place,
    damage: Damage,
    _owner: Option<Arc<Handle>>,
}

/// The state of a scan.
enum Place {
    Before,
    On,
    End,
}

impl Rows<'static> {
    /// Scans with its own reference to the database.
    pub fn owned(
        handle: Arc<Handle>,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        reverse: bool,
    ) -> Self {
        let Rows {
            rows,
            reverse,
            place,
            damage,
            ..
        } = Rows::new(&handle, rdb::ReadOptions::default(), start, end, reverse);
        // SAFETY: the iterator borrows from the database in `handle`. `_owner` keeps it alive and
        // in place, and is dropped later. Records are copied, so nothing else borrows from it.
        let rows = unsafe {
            mem::transmute::<
                rdb::DBRawIteratorWithThreadMode<'_, rdb::DB>,
                rdb::DBRawIteratorWithThreadMode<'static, rdb::DB>,
            >(rows)
        };
        Rows {
            rows,
            reverse,
            place,
            damage,
            _owner: Some(handle),
        }
    }
}

impl<'a> Rows<'a> {
    fn new(
        handle: &'a Handle,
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
        match end {
            Bound::Unbounded => {}
            Bound::Included(key) => options.set_iterate_upper_bound([key, &[0]].concat()),
            Bound::Excluded(key) => options.set_iterate_upper_bound(key),
        }
        Rows {
            rows: handle.db.raw_iterator_opt(options),
            reverse,
            place: Place::Before,
            damage: handle.damage.clone(),
            _owner: None,
        }
    }
}

impl Iterator for Rows<'_> {
    type Item = Result<Record, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        match (&self.place, self.reverse) {
            (Place::Before, false) => self.rows.seek_to_first(),
            (Place::Before, true) => self.rows.seek_to_last(),
            (Place::On, false) => self.rows.next(),
            (Place::On, true) => self.rows.prev(),
            (Place::End, _) => return None,
        }
        if let Some((key, value)) = self.rows.item() {
            self.place = Place::On;
            return Some(Ok((key.into(), value.into())));
        }
        self.place = Place::End;
        let status = self.rows.status().err();
        status.map(|error| Err(self.damage.note("scan", error)))
    }
}
