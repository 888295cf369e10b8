//! An append-only write-ahead log of checksummed records in recycled segment files.
//!
//! The log does not interpret records: a record is a kind, two numbers and bytes. The caller
//! rebuilds its state from all of them when the log is opened.
//!
//! # Writing
//!
//! [`Wal::append`] assigns positions and copies the records into a queue. One writer thread takes
//! the whole queue, writes it, syncs once, and calls the callbacks in order (group commit). When a
//! callback gets `Ok`, everything appended before it is durable, too. Records can be read as soon
//! as `append` returns.
//!
//! A failed write or sync is permanent. After a failed `fdatasync`, the kernel may have dropped the
//! dirty pages, and a second call would succeed (Rebello et al., "Can Applications Recover from
//! fsync Failures?", USENIX ATC 2020). So every later callback gets an error, and the failure hook
//! ends the process, or restarts it if the sync has found no space. The next open may still read
//! such pages from the cache. So it writes each record again that no later one proves to be durable.
//!
//! A full disk is no failed write. The next file is created ahead of time. If that fails,
//! [`Wal::is_space_low`] says so while the active file still has room. A writer that reaches the
//! end of that file waits for space, and so does one whose blocks could not be reserved.
//!
//! # Files
//!
//! `segment-NNNNNNNNNN.wal` holds a header page of 4 KiB and then records, aligned to 8 bytes
//! (`record.rs`). The checksum of a record covers sequence number, nonce and offset. A file gets a
//! new nonce each time it is recycled, so old bytes never look valid. `spare-NNNNNNNNNN.wal` is a
//! file to be recycled. `space.rs` fills files with zeros ahead of the writer, so that a sync
//! writes no metadata.
//!
//! The first record of a segment is its *link*: the offset at which the previous segment ended. All
//! of a segment is durable before the link of the next one is written, and a link is durable before
//! any other record of its segment is written.
//!
//! # Recovery
//!
//! A write of many sectors is not atomic: later ones may survive without earlier ones. Each record
//! therefore has `synced_upto`, the offset in its segment below which everything was durable before
//! the record was written. (With `synced_upto >= 4096`, that includes all earlier segments.)
//!
//! Reading stops at the first bad record, at X. There are two cases:
//!
//! - **Damage**, if a valid header after X proves that X was durable. The disk lost data. Opening
//!   fails and names file and offset.
//! - **A torn write** otherwise. Everything from X on is removed and that is synced before new
//!   records are written.
//!
//! A crash alone never looks like damage, and a torn write never holds an acknowledged record.
//!
//! Only a later record proves a sync. So a record that a callback appends is written within
//! milliseconds. Without such a record, [`Wal::close`] appends a mark.
//!
//! [`Salvage`] reads a log that has damage.
//!
//! Recovery holds one record and 64 KiB in memory, whatever the size of the files.
//!
//! # Caveats
//!
//! - No later block confirms the last one, so damage to it looks like a torn write. A caller that keeps
//!   a proof elsewhere uses [`Wal::open_checked`].
//! - The log does not notice if somebody removes the oldest segments, or all of them.
//! - With `fsync: false`, nothing proves anything. After a power cut, the log ends at its first bad
//!   record.
//! - The directory is not locked.

mod error;
#[cfg(test)]
mod fuzz;
mod queue;
mod read;
mod record;
mod recovery;
mod salvage;
mod segment;
mod space;
mod stats;
#[cfg(any(test, feature = "failpoints"))]
mod unsynced;
mod window;
mod writer;

use std::io;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use common::types::Latencies;
use parking_lot::Mutex;
use record::Role;
use segment::{IoHook, NoHook, PAGE};
use space::Space;
use writer::{Shared, Writer};

use crate::limits::MAX_PAYLOAD;
use crate::process::files;

pub use error::{OpenError, RecordTooLarge};
pub use record::{Record, RecordPosition, RecordRef, encoded_size};
pub use recovery::inspect;
pub use salvage::{Found, Salvage};

/// Called on the writer thread when everything appended so far is durable, or when the log has
/// failed. It must not block.
pub type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Called once, on the first failed write or sync, before any callback.
pub type OnFailure = Box<dyn Fn(&io::Error) + Send + Sync>;

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Size of a segment file in bytes: 16 KiB to 1 GiB, rounded up to a page. It may change from one
    /// start to the next. A larger record gets a larger file for itself.
    pub segment_bytes: u32,
    /// Whether to sync before callbacks.
    pub fsync: bool,
}

/// Sees each record when the log is opened. `Break` stops the opening, and the log is unchanged.
pub type Visit<'a> = dyn FnMut(RecordPosition, RecordRef<'_>) -> ControlFlow<()> + 'a;

/// An open log. Dropping it closes it.
pub struct Wal {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    preallocator: Option<std::thread::Thread>,
}

impl Wal {
    /// Opens or creates the log in `dir`, and calls `visit` with each record in order. Blocks.
    pub fn open(
        dir: impl Into<PathBuf>,
        options: Options,
        on_failure: OnFailure,
        visit: &mut Visit<'_>,
    ) -> Result<Self, OpenError> {
        Self::open_checked(dir, options, on_failure, visit, &|| true)
    }

    /// Like [`open`](Self::open), for a caller that knows how far the log must reach. `is_whole` is called after the last
    /// record. If it returns false, the end of the log is damaged, and stays unchanged.
    pub fn open_checked(
        dir: impl Into<PathBuf>,
        options: Options,
        on_failure: OnFailure,
        visit: &mut Visit<'_>,
        is_whole: &dyn Fn() -> bool,
    ) -> Result<Self, OpenError> {
        let hook = Arc::new(NoHook);
        Self::open_through(dir.into(), options, hook, true, on_failure, visit, is_whole)
    }

    /// Opens the log with a `hook` before each write and sync, which tests use to inject faults. Without `background`,
    /// there is no preallocator thread, and the writer prepares the next file itself.
    fn open_through(
        dir: PathBuf,
        options: Options,
        hook: Arc<dyn IoHook>,
        background: bool,
        on_failure: OnFailure,
        visit: &mut Visit<'_>,
        is_whole: &dyn Fn() -> bool,
    ) -> Result<Self, OpenError> {
        let segment_bytes = options
            .segment_bytes
            .clamp(16 << 10, 1 << 30)
            .next_multiple_of(PAGE);
        let fsync = options.fsync;

        // Sync the parent of a new directory, so that a crash cannot remove the whole log.
        if !dir.is_dir() {
            std::fs::create_dir_all(&dir).map_err(OpenError::io("create", &dir))?;
            if let Some(parent) = dir.parent().filter(|p| !p.as_os_str().is_empty()) {
                files::sync(parent).map_err(OpenError::io("sync", parent))?;
            }
        }

        let log = recovery::recover(&dir, segment_bytes, fsync, &hook, visit, is_whole)?;
        let space = Space::new(dir, segment_bytes, fsync, hook, log.segments, log.spares);
        let mut wal = Self {
            shared: Arc::new(Shared::new(space, log.end, on_failure)),
            threads: Mutex::new(Vec::new()),
            preallocator: None,
        };

        // Start the preallocator first, because the writer needs its thread to wake it.
        wal.preallocator = if background {
            let shared = Arc::clone(&wal.shared);
            Some(wal.spawn("wal-prealloc", move || {
                if catch_unwind(AssertUnwindSafe(|| preallocate(&shared))).is_err() {
                    shared.fail(io::Error::other("the log's preallocator thread panicked"));
                }
            })?)
        } else {
            None
        };
        let writer = Writer::new(
            Arc::clone(&wal.shared),
            log.active,
            wal.preallocator.clone(),
        );
        if let Err(error) = wal.spawn("wal-writer", move || writer.run()) {
            // Dropping the log waits for the preallocator. There is no writer to wake it, so do that here.
            wal.shared.close();
            wal.make_room();
            return Err(error);
        }
        Ok(wal)
    }

    fn spawn(
        &self,
        name: &'static str,
        body: impl FnOnce() + Send + 'static,
    ) -> Result<std::thread::Thread, OpenError> {
        let handle = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(body)
            .map_err(OpenError::io("start a thread for", &self.shared.space.dir))?;
        let thread = handle.thread().clone();
        let mut threads = self.threads.lock();
        threads.push(handle);
        Ok(thread)
    }

    /// Returns the bytes of the segments on disk, without asking the file system, which may hang.
    pub fn disk_bytes(&self) -> u64 {
        let space = &self.shared.space;

        // A file counts with its full size, even if its records end earlier.
        let sizes = space.list().into_iter().map(|segment| segment.end());
        sizes
            .map(|end| u64::from(end.max(space.segment_bytes)))
            .sum()
    }

    /// Returns how long the current write or sync has taken so far.
    pub fn waiting(&self) -> Duration {
        self.shared.stats.waiting()
    }

    /// Returns whether there is no disk space for the next file.
    pub fn is_space_low(&self) -> bool {
        self.shared.space.is_low()
    }

    /// Sets whether the disk has so much room that deleted segments may be freed slowly.
    pub fn set_spare_room(&self, has_spare_room: bool) {
        let space = &self.shared.space;
        space
            .has_spare_room
            .store(has_spare_room, Ordering::Relaxed);
    }

    /// Tries again to create the next file, in the background. Otherwise only a write does that.
    pub fn make_room(&self) {
        if let Some(preallocator) = &self.preallocator {
            preallocator.unpark();
        }
    }

    /// Continues in a new file, and returns its number. The older files are deleted when they are released, because a
    /// recycled file keeps its bytes. Blocks.
    pub fn retire_files(&self) -> io::Result<u32> {
        let sequence = self.shared.space.retire()?;
        self.shared.lock().retired_before = sequence;
        Ok(sequence)
    }

    /// Returns whether the retired files before a segment are deleted durably. Blocks.
    pub fn has_deleted(&self, before_segment: u32) -> io::Result<bool> {
        let dir = &self.shared.space.dir;
        // The oldest is deleted first.
        match segment::segment_path(dir, before_segment.saturating_sub(1)).try_exists()? {
            true => Ok(false),
            false => files::sync(dir).map(|()| true),
        }
    }

    /// Returns the durations of all syncs.
    pub fn sync_durations(&self) -> Latencies {
        self.shared.stats.counts()
    }

    /// Returns the 99th percentile of the duration of recent syncs.
    pub fn sync_p99(&self) -> Duration {
        self.shared.stats.p99()
    }

    /// Queues records and returns their positions. Does no I/O.
    ///
    /// `done` gets errors. Without `done`, the records wait for the next batch with a callback, for
    /// a release, or for 1 MiB of them.
    pub fn append(
        &self,
        records: &[RecordRef<'_>],
        done: Option<Done>,
    ) -> Result<Vec<RecordPosition>, RecordTooLarge> {
        // Check all records first, so that the queue gets all of them or none.
        let limit = MAX_PAYLOAD;
        if let Some(record) = records.iter().find(|record| record.payload.len() > limit) {
            let size = record.payload.len();
            return Err(RecordTooLarge { size, limit });
        }

        // Queue the records and their callback under one lock, so that the writer takes them together.
        let segment_bytes = self.shared.space.segment_bytes;
        let mut positions = Vec::with_capacity(records.len());
        let refused = {
            let queue = &mut *self.shared.lock();
            let bytes_before = queue.batch.len();
            for record in records {
                positions.push(queue.push(Role::Data, record, segment_bytes));
            }

            let added_bytes = queue.batch.len() - bytes_before;
            self.shared.enqueue(queue, done, added_bytes)
        };

        // A closed log refuses the callback. Call it without the lock, because it may use the log.
        if let Some(done) = refused {
            done(Err(io::Error::other("the log is closed")));
        }
        Ok(positions)
    }

    /// Releases the segments before a sequence number, once everything appended so far is durable.
    pub fn release(&self, before_segment: u32) {
        self.shared.release(before_segment);
    }

    /// Returns the position of the next record, if it fits into the active segment.
    pub fn end(&self) -> RecordPosition {
        self.shared.lock().end
    }

    /// Writes and syncs what is queued, and ends the threads. Reads still work.
    pub fn close(&self) -> io::Result<()> {
        self.shared.close();

        // Join the writer first. It wakes the preallocator when it ends.
        let threads = std::mem::take(&mut *self.threads.lock());
        for handle in threads.into_iter().rev() {
            // A callback may drop the log, and a thread cannot join itself.
            if handle.thread().id() == std::thread::current().id() {
                // Otherwise only the end of this thread would wake the preallocator.
                self.make_room();
            } else {
                let _ = handle.join();
            }
        }
        self.shared.failure().map_or(Ok(()), Err)
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        // Ignore a failure, because `on_failure` and the callbacks have got it already.
        let _ = self.close();
    }
}

/// Runs the preallocator thread, which prepares files when the writer wakes it.
fn preallocate(shared: &Shared) {
    loop {
        std::thread::park();
        if shared.failure().is_some() {
            return;
        }
        let closing = shared.lock().closing;
        let result = if closing {
            shared.space.release_old()
        } else {
            shared.space.preallocate(|| !shared.lock().closing)
        };
        if let Err(error) = result {
            shared.fail(error);
        }
        if closing {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
