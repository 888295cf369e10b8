//! A set of writes that reads its own writes.
//!
//! Several commands are applied as one write to the engine, and each must see the ones before it.
//! So a batch merges its writes with the content of the engine.
//!
//! A savepoint lets a command take its writes back. Here, the engine has `a = 1`:
//!
//! | call | writes of the batch | `get(a)` |
//! | --- | --- | --- |
//! | `put(a, 2)` | `a = 2` | 2 |
//! | `set_savepoint()` | `a = 2` | 2 |
//! | `delete(a)` | `a` is deleted | none |
//! | `roll_back()` | `a = 2` | 2 |
//!
//! The engine keeps `a = 1` until it gets the result of [`Batch::into_writes`].
//!
//! A batch also counts its work: the bytes that it reads and writes, and [`RECORD_WORK`] for each record. That
//! is a measure of both its time and its memory.

use std::collections::{BTreeMap, btree_map};
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use foldhash::HashMap;

use super::{EngineError, RawKey, Reader, Scan, Slice, is_empty_range, merge::merge};
use crate::limits::RECORD_WORK;

/// Puts and deletes, at most one per key.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Writes(BTreeMap<RawKey, Option<Slice>>);

impl Writes {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the writes in key order. `None` deletes.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&Slice>)> {
        self.0.iter().map(|(key, value)| (&**key, value.as_ref()))
    }

    /// Puts or deletes a key, instead of an earlier write of it.
    pub fn set(&mut self, key: impl Into<RawKey>, value: Option<Slice>) {
        self.0.insert(key.into(), value);
    }
}

impl IntoIterator for Writes {
    type Item = (RawKey, Option<Slice>);
    type IntoIter = btree_map::IntoIter<RawKey, Option<Slice>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// A record that was written since a savepoint.
pub struct Changed<'a> {
    pub key: &'a [u8],
    /// Its value at the savepoint.
    pub before: Option<Slice>,
    /// Its value now.
    pub after: Option<&'a Slice>,
}

/// A range of records that must not be read, because a revision is changing them.
pub struct Lock {
    pub revision: u64,
    pub range: (Bound<RawKey>, Bound<RawKey>),
}

impl Lock {
    fn overlaps(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
        let (first, last) = &self.range;
        !is_empty_range(start, last.as_ref().map(AsRef::as_ref))
            && !is_empty_range(first.as_ref().map(AsRef::as_ref), end)
    }
}

/// Collects writes over a reader, and reads as if they were written already.
pub struct Batch<'a> {
    base: &'a dyn Reader,
    writes: Writes,
    /// For each savepoint, what `writes` had then for the keys that changed since: `None` for no write, and `Some(None)` for
    /// a delete.
    savepoints: Vec<HashMap<RawKey, Option<Option<Slice>>>>,
    work: AtomicU64,
    max_work: u64,
    locks: Vec<Lock>,
    /// A range in which `base` has no record.
    vacant: Option<RangeInclusive<RawKey>>,
}

impl<'a> Batch<'a> {
    pub fn new(base: &'a dyn Reader) -> Self {
        Self {
            base,
            writes: Writes::default(),
            savepoints: Vec::new(),
            work: AtomicU64::new(0),
            max_work: u64::MAX,
            locks: Vec::new(),
            vacant: None,
        }
    }

    /// Returns the state without the writes of this batch. Its reads count no work.
    pub fn base(&self) -> &'a dyn Reader {
        self.base
    }

    /// Checks whether a range is empty. If so, lookups in it no longer reach the engine. It changes no
    /// result, and counts no work.
    pub fn probe(&mut self, range: RangeInclusive<RawKey>) {
        if self.base.is_vacant(range.start(), range.end()) {
            self.vacant = Some(range);
        }
    }

    /// Makes reads of these ranges, and of no others, fail with [`EngineError::Locked`].
    pub fn set_locks(&mut self, locks: Vec<Lock>) {
        self.locks = locks;
    }

    fn check_locks(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<(), EngineError> {
        match self.locks.iter().find(|lock| lock.overlaps(start, end)) {
            Some(&Lock { revision, .. }) => Err(EngineError::Locked { revision }),
            None => Ok(()),
        }
    }

    /// Returns the work so far.
    pub fn work(&self) -> u64 {
        self.work.load(Relaxed)
    }

    /// Makes reads fail with [`EngineError::Interrupted`] after this much work.
    pub fn interrupt_at(&mut self, work: u64) {
        self.max_work = work;
    }

    /// Counts work.
    ///
    /// # Errors
    /// [`EngineError::Interrupted`]
    pub fn spend(&self, work: u64) -> Result<(), EngineError> {
        let total = self.work.fetch_add(work, Relaxed) + work;
        if total > self.max_work {
            return Err(EngineError::Interrupted);
        }
        Ok(())
    }

    pub fn put(&mut self, key: impl Into<RawKey>, value: impl Into<Slice>) {
        self.set(key.into(), Some(value.into()));
    }

    pub fn delete(&mut self, key: impl Into<RawKey>) {
        self.set(key.into(), None);
    }

    /// Puts a key, or deletes it for `None`. A write counts its work, but is never interrupted.
    fn set(&mut self, key: RawKey, value: Option<Slice>) {
        *self.work.get_mut() += key.len() as u64 + work_of(value.as_ref());

        match self.savepoints.last_mut() {
            None => drop(self.writes.0.insert(key, value)),
            Some(undo) => {
                // Only the first write since the savepoint replaces the state that a rollback must restore.
                let before = self.writes.0.insert(key.clone(), value);
                undo.entry(key).or_insert(before);
            }
        }
    }

    /// Sets a savepoint.
    pub fn set_savepoint(&mut self) {
        self.savepoints.push(HashMap::default());
    }

    /// Returns whether a savepoint is set.
    pub fn has_savepoint(&self) -> bool {
        !self.savepoints.is_empty()
    }

    /// Returns the records in a range that were written since the last savepoint, in key order. It counts no work.
    pub fn changes<'b>(
        &'b self,
        start: Bound<&'b [u8]>,
        end: Bound<&'b [u8]>,
    ) -> impl Iterator<Item = Result<Changed<'b>, EngineError>> {
        let undo = self.savepoints.last().into_iter().flatten();
        let is_within = |key: &[u8]| RangeBounds::<[u8]>::contains(&(start, end), key);
        let mut written = Vec::from_iter(undo.filter(|(key, _)| is_within(key)));
        written.sort_unstable_by_key(|(key, _)| *key);
        written.into_iter().map(|(key, before)| {
            Ok(Changed {
                key,
                before: before.clone().map_or_else(|| self.base.get(key), Ok)?,
                after: self.writes.0.get(key).and_then(Option::as_ref),
            })
        })
    }

    /// Undoes everything since the last savepoint, and removes it.
    pub fn roll_back(&mut self) {
        for (key, before) in self.savepoints.pop().unwrap_or_default() {
            match before {
                Some(value) => self.writes.0.insert(key, value),
                None => self.writes.0.remove(&key),
            };
        }
    }

    /// Removes the last savepoint and keeps the writes.
    pub fn release_savepoint(&mut self) {
        let released = self.savepoints.pop().unwrap_or_default();

        // An outer savepoint must still be able to undo these writes, so it inherits their notes. Its own notes are older,
        // and so take precedence.
        match self.savepoints.last_mut() {
            None => {}
            Some(undo) if undo.is_empty() => *undo = released,
            Some(undo) => {
                for (key, before) in released {
                    undo.entry(key).or_insert(before);
                }
            }
        }
    }

    pub fn writes(&self) -> &Writes {
        &self.writes
    }

    /// Returns the writes for [`Engine::write`](super::Engine::write).
    pub fn into_writes(self) -> Writes {
        self.writes
    }
}

impl Reader for Batch<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        self.check_locks(Bound::Included(key), Bound::Included(key))?;

        // A write of the batch hides the record of the engine. A key in the vacant range is known to have no record.
        let raw = RawKey::from(key);
        let is_vacant = |range: &RangeInclusive<RawKey>| range.contains(&raw);
        let found = match self.writes.0.get(&raw) {
            Some(written) => written.clone(),
            None if self.vacant.as_ref().is_some_and(is_vacant) => None,
            None => self.base.get(key)?,
        };

        self.spend(work_of(found.as_ref()))?;
        Ok(found)
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        if is_empty_range(start, end) {
            return Box::new(std::iter::empty());
        }
        if let Err(locked) = self.check_locks(start, end) {
            return Box::new(std::iter::once(Err(locked)));
        }

        // Count the work before the merge, so that it includes the records that the batch hides.
        let base = Box::new(self.base.scan(start, end, reverse).map(|found| {
            let (key, value) = found?;
            self.spend(work_of(Some(&value)))?;
            Ok((key, value))
        }));
        let written = self
            .writes
            .0
            .range::<[u8], _>((start, end))
            .map(|(key, value)| {
                self.work.fetch_add(RECORD_WORK, Relaxed);
                (key.clone(), value.clone())
            });

        if reverse {
            merge(base, written.rev(), true)
        } else {
            merge(base, written, false)
        }
    }
}

fn work_of(value: Option<&Slice>) -> u64 {
    RECORD_WORK + value.map_or(0, |value| value.len() as u64)
}
