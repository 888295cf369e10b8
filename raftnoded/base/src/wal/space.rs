//! The segment files: space ahead of the writer, and recycling behind it.
//!
//! The preallocator thread keeps [`AHEAD`] bytes of zeros in front of the writer: first in the active
//! segment, then in the next one. So a new node need not write 64 MiB first, and the writer need
//! not create files.
//!
//! Segments are removed one by one, oldest first, so that a crash leaves no gap. Their space is freed
//! [in steps](crate::process::release), unless the disk is short of it, or the writer needs room first.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::{Mutex, RwLock};

use super::segment::{IoHook, PAGE, Segment, spare_path};
use crate::process::files::{self, ignore_missing};
use crate::process::release::Obsolete;

/// Zero-filled bytes kept in front of the write position.
const AHEAD: u32 = 8 << 20;
/// Zeros are added whenever the writer has used this many. Megabytes at once would delay its syncs.
const STEP: u32 = 256 << 10;
/// Released files kept for reuse.
pub(super) const SPARES: usize = 2;

pub(super) struct Space {
    pub dir: PathBuf,
    pub segment_bytes: u32,
    pub hook: Arc<dyn IoHook>,
    pub fsync: bool,
    segments: RwLock<BTreeMap<u32, Arc<Segment>>>,
    stock: Mutex<Stock>,
    release_before: AtomicU32,
    low: AtomicBool,
    pub has_spare_room: AtomicBool,
}

/// Files that hold no records.
struct Stock {
    next: Option<Arc<Segment>>,
    spares: Vec<PathBuf>,
    /// Segments before this one are not recycled.
    retired_before: u32,
}

impl Space {
    pub fn new(
        dir: PathBuf,
        segment_bytes: u32,
        fsync: bool,
        hook: Arc<dyn IoHook>,
        segments: BTreeMap<u32, Arc<Segment>>,
        spares: Vec<PathBuf>,
    ) -> Self {
        Self {
            dir,
            segment_bytes,
            hook,
            fsync,
            segments: RwLock::new(segments),
            stock: Mutex::new(Stock {
                next: None,
                spares,
                retired_before: 0,
            }),
            release_before: AtomicU32::new(0),
            low: AtomicBool::new(false),
            has_spare_room: AtomicBool::new(false),
        }
    }

    fn ahead(&self) -> u32 {
        AHEAD.min(self.segment_bytes / 2)
    }

    pub fn get(&self, sequence: u32) -> Option<Arc<Segment>> {
        self.segments.read().get(&sequence).cloned()
    }

    /// Returns the segments, oldest first. The last one is active.
    pub fn list(&self) -> Vec<Arc<Segment>> {
        self.segments.read().values().cloned().collect()
    }

    pub fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    pub fn set_low(&self) {
        self.low.store(true, Ordering::Relaxed);
    }

    fn make(&self, stock: &mut Stock, sequence: u32) -> io::Result<Arc<Segment>> {
        let spare = stock.spares.pop();
        let draft = spare
            .clone()
            .unwrap_or_else(|| spare_path(&self.dir, sequence));
        let hook = Arc::clone(&self.hook);
        match Segment::create(&self.dir, sequence, spare, self.segment_bytes, hook) {
            Ok(segment) => Ok(Arc::new(segment)),
            Err(error) => {
                // Its content is unknown, so it must not be reused.
                let _ = std::fs::remove_file(draft);
                Err(error)
            }
        }
    }

    /// Activates the segment with this number.
    pub fn roll(&self, sequence: u32) -> io::Result<Arc<Segment>> {
        let mut stock = self.stock.lock();
        let segment = match stock.next.take() {
            Some(next) => next,
            None => self.make(&mut stock, sequence)?,
        };
        self.segments.write().insert(sequence, Arc::clone(&segment));
        Ok(segment)
    }

    /// Deletes the files that hold no records, and recycles none of the others. Returns the number of the next segment,
    /// which gets a new file.
    pub fn retire(&self) -> io::Result<u32> {
        let stock = &mut *self.stock.lock();
        let sequence = self.list().last().map_or(0, |active| active.sequence) + 1;
        stock.retired_before = sequence;
        while let Some(spare) = stock.spares.last() {
            ignore_missing(std::fs::remove_file(spare))?;
            stock.spares.pop();
        }
        if let Some(next) = &stock.next {
            ignore_missing(std::fs::remove_file(&next.path))?;
            stock.next = None;
        }
        stock.next = Some(self.make(stock, sequence)?);
        Ok(sequence)
    }

    /// Marks the segments before `before` for removal by the preallocator.
    pub fn release(&self, before: u32) {
        self.release_before.fetch_max(before, Ordering::AcqRel);
    }

    /// Returns whether there is work for [`Space::preallocate`]. Does not block.
    pub fn needs_preallocation(&self, active: &Segment) -> bool {
        let oldest = self.segments.read().keys().next().copied();
        let release = self.release_before.load(Ordering::Acquire);
        oldest.is_some_and(|it| it < release.min(active.sequence))
            || self.needs_room(active)
            || self.lacks_step(active)
    }

    /// Returns whether a [`STEP`] of zeros is missing, in the active segment or in the next one.
    fn lacks_step(&self, active: &Segment) -> bool {
        let due = active
            .end()
            .saturating_add(self.ahead())
            .saturating_sub(STEP);
        let next = || Some(self.stock.try_lock()?.next.as_ref()?.filled());
        match due.checked_sub(self.segment_bytes) {
            None => active.filled() < due,
            Some(spill) => next().is_some_and(|filled| filled < spill),
        }
    }

    fn needs_room(&self, active: &Segment) -> bool {
        let end = active.end();
        let near = end.saturating_add(self.ahead() / 2);
        active.filled() < near.min(self.segment_bytes)
            || end.saturating_add(self.ahead()) > self.segment_bytes
                && self.stock.try_lock().is_some_and(|r| r.next.is_none())
    }

    /// Removes released segments, and makes room. A full disk is not an error, but sets [`Space::is_low`].
    ///
    /// Once `has_time` returns `false`, space is no longer freed in steps.
    pub fn preallocate(&self, has_time: impl Fn() -> bool) -> io::Result<()> {
        let has_time = || self.has_spare_room.load(Ordering::Relaxed) && has_time();
        let needs_room = || self.list().last().is_some_and(|it| self.needs_room(it));
        while self.release_oldest(|| !needs_room() && has_time())? {
            // The writer must not wait until a long log is removed.
            if needs_room() && has_time() {
                self.prepare()?;
            }
        }
        self.prepare()
    }

    /// Makes room, and notes whether that worked.
    fn prepare(&self) -> io::Result<()> {
        let Some(active) = self.list().pop() else {
            return Ok(());
        };
        let low = match self.make_room(&active)? {
            Ok(()) => false,
            Err(error) => {
                if !self.is_low() {
                    let dir = self.dir.display();
                    tracing::warn!(%dir, %error, "wal: cannot preallocate the log; free disk space");
                }
                true
            }
        };
        self.low.store(low, Ordering::Relaxed);
        Ok(())
    }

    /// Fills files with zeros. The outer error is a failed sync, the inner one any other failure.
    fn make_room(&self, active: &Segment) -> io::Result<io::Result<()>> {
        let target = active.end().saturating_add(self.ahead());
        let filled = self.fill(active, target.min(self.segment_bytes))?;
        if filled.is_err() || target <= self.segment_bytes {
            return Ok(filled);
        }
        let next = {
            let mut stock = self.stock.lock();
            // The writer may have activated another segment.
            if self.list().last().map(|s| s.sequence) != Some(active.sequence) {
                return Ok(Ok(()));
            }
            match &stock.next {
                Some(next) => Arc::clone(next),
                None => match self.make(&mut stock, active.sequence + 1) {
                    Ok(next) => Arc::clone(stock.next.insert(next)),
                    Err(error) => return Ok(Err(error)),
                },
            }
        };
        let spill = PAGE.saturating_add(target - self.segment_bytes);
        self.fill(&next, spill.min(self.segment_bytes))
    }

    fn fill(&self, segment: &Segment, target: u32) -> io::Result<io::Result<()>> {
        loop {
            match segment.fill_towards(target) {
                Ok(true) if self.fsync => segment.sync()?,
                Ok(true) => {}
                Ok(false) => return Ok(Ok(())),
                Err(error) => return Ok(Err(error)),
            }
        }
    }

    /// Renames or removes the segments that were released, as fast as possible.
    pub fn release_old(&self) -> io::Result<()> {
        while self.release_oldest(|| false)? {}
        Ok(())
    }

    /// Renames or removes the oldest segment. Returns `false` if it is still needed.
    fn release_oldest(&self, next_step: impl FnMut() -> bool) -> io::Result<bool> {
        let before = self.release_before.load(Ordering::Acquire);
        let oldest = {
            let mut segments = self.segments.write();
            let active = segments.keys().next_back().copied().unwrap_or(0);
            match segments.first_entry() {
                Some(entry) if *entry.key() < before.min(active) => entry.remove(),
                _ => return Ok(false),
            }
        };
        failpoint!(WalReleaseBefore);
        let mut stock = self.stock.lock();
        let is_wanted = stock.spares.len() < SPARES && oldest.sequence >= stock.retired_before;
        let spare = spare_path(&self.dir, oldest.sequence);
        // A full disk may have no room for the new name.
        if is_wanted && std::fs::rename(&oldest.path, &spare).is_ok() {
            files::sync(&self.dir)?;
            stock.spares.push(spare);
        } else {
            let obsolete = Obsolete::open(&oldest.path);
            ignore_missing(std::fs::remove_file(&oldest.path))?;
            // Sync first, so that a crash cannot bring back a truncated segment.
            files::sync(&self.dir)?;
            drop((stock, oldest));
            obsolete.release(next_step);
        }
        failpoint!(WalReleaseAfter);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::wal::segment::{NoHook, segment_path};

    #[test]
    fn zeros_are_added_in_small_steps_also_across_segments() {
        const BYTES: u32 = 2 * AHEAD;

        let dir = tempfile::tempdir().unwrap();
        let (path, hook) = (dir.path().to_owned(), Arc::new(NoHook));
        let space = Space::new(path, BYTES, false, hook, BTreeMap::new(), Vec::new());
        let active = space.roll(1).unwrap();
        space.prepare().unwrap();
        let zeros =
            || active.filled() + space.stock.lock().next.as_ref().map_or(0, |it| it.filled());
        for end in (PAGE..BYTES).step_by(STEP as usize / 4) {
            active.set_end(end);
            assert!(zeros() + 2 * STEP >= end + AHEAD, "{end}");
            if space.needs_preallocation(&active) {
                space.prepare().unwrap();
                assert!(!space.needs_preallocation(&active), "{end}");
            }
        }
    }

    #[test]
    fn a_segment_is_freed_in_steps_after_its_name_is_gone() {
        const BYTES: u32 = 8 << 20;

        let steps = |has_spare_room| {
            let dir = tempfile::tempdir().unwrap();
            let (path, hook) = (dir.path().to_owned(), Arc::new(NoHook));
            let space = Space::new(path, BYTES, false, hook, BTreeMap::new(), Vec::new());
            space.fill(&space.roll(1).unwrap(), BYTES).unwrap().unwrap();
            space.roll(space.retire().unwrap()).unwrap();
            space.prepare().unwrap();
            space.release(2);
            space
                .has_spare_room
                .store(has_spare_room, Ordering::Relaxed);
            let steps = Cell::new(0);
            let has_time = || {
                assert!(!segment_path(dir.path(), 1).exists());
                steps.set(steps.get() + 1);
                true
            };
            space.preallocate(has_time).unwrap();
            assert_eq!(space.list().len(), 1);
            steps.get()
        };
        // A process that another test is starting may have the file open for a moment.
        assert!((0..20).any(|_| steps(true) == 3));
        assert_eq!(steps(false), 0);
    }
}
