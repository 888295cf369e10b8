//! The writer thread.
//!
//! It swaps the queue for empty buffers, completes the checksums, writes each contiguous range,
//! syncs once, and calls the callbacks in order. Records stay readable in `flight` until they are
//! in the file.
//!
//! Callers keep appending while the writer waits for the disk. So the slower a sync is, the more appends share the next:
//!
//! ```text
//! callers   append a   append b   append c
//! writer       write a, sync, answer a        write b and c, sync, answer b and c
//! ```
//!
//! Each record says how much of its segment was durable before it was written. It is thus the *proof* of the syncs
//! before it, with which recovery tells damage from a torn write.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard, RwLock};

use super::{
    Done, OnFailure,
    error::copy_of,
    queue::{Batch, Queue, Run},
    record::{self, HEADER, RecordPosition, RecordRef, Role},
    segment::{PAGE, Segment},
    space::Space,
    stats::Stats,
};
use crate::process::disk::{is_disk_full, may_get_space};

/// Records without a callback are written, unsynced, when there are this many bytes.
const LAZY_BYTES: usize = 1 << 20;

/// Records that prove the last sync are written, unsynced, if no other write follows within this time.
const PROOF_DELAY: Duration = Duration::from_millis(5);

/// The pause before the writer tries again on a full disk.
const DISK_FULL_PAUSE: Duration = Duration::from_millis(50);

/// The shared state of callers, the writer thread and the preallocator thread.
pub(super) struct Shared {
    pub queue: Mutex<Queue>,
    wake: Condvar,
    /// The batch that the writer has taken from the queue.
    pub flight: RwLock<Batch>,
    pub space: Space,
    pub stats: Stats,
    /// The size of the records in the queue and in the flight.
    pub queued_bytes: AtomicUsize,
    /// Packed positions: records before them are in the files, or durable.
    pub written: AtomicU64,
    pub durable: AtomicU64,
    failure: OnceLock<io::Error>,
    on_failure: OnFailure,
}

impl Shared {
    pub fn new(space: Space, end: RecordPosition, on_failure: OnFailure) -> Self {
        let durable = if space.fsync { end.to_u64() } else { 0 };
        Self {
            queue: Mutex::new(Queue::new(end)),
            wake: Condvar::new(),
            flight: RwLock::new(Batch::default()),
            space,
            stats: Stats::new(),
            queued_bytes: AtomicUsize::new(0),
            written: AtomicU64::new(end.to_u64()),
            durable: AtomicU64::new(durable),
            failure: OnceLock::new(),
            on_failure,
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Queues the callback for the last records. Returns it if the log is closed.
    pub fn enqueue(&self, queue: &mut Queue, done: Option<Done>, bytes: usize) -> Option<Done> {
        if queue.closing {
            return done;
        }

        // A callback waits for a sync, so start one now. Without a callback, wake the writer only to limit the memory.
        let waiting = self.queued_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if let Some(done) = done {
            queue.callbacks.push(done);
            self.wake_writer(queue);
        } else if waiting >= LAZY_BYTES && !queue.urgent {
            self.wake.notify_one();
        }
        None
    }

    pub fn release(&self, before: u32) {
        let queue = &mut *self.lock();
        queue.release_before = queue.release_before.max(before);
        self.wake_writer(queue);
    }

    pub fn close(&self) {
        let queue = &mut *self.lock();
        queue.closing = true;
        self.wake_writer(queue);
    }

    /// Asks the writer for a sync. Only the first request of a batch needs to wake it.
    fn wake_writer(&self, queue: &mut Queue) {
        if !std::mem::replace(&mut queue.urgent, true) {
            self.wake.notify_one();
        }
    }

    /// Returns the first failure.
    pub fn failure(&self) -> Option<io::Error> {
        self.failure.get().map(copy_of)
    }

    /// Notes a permanent failure.
    pub fn fail(&self, error: io::Error) {
        if self.failure.set(error).is_ok()
            && let Some(error) = self.failure.get()
        {
            tracing::error!(dir = %self.space.dir.display(), %error, "wal: failed for good");
            (self.on_failure)(error);
        }
    }
}

/// The requests that the writer took from the queue, besides the records.
struct Taken {
    callbacks: VecDeque<Done>,
    release_before: u32,
    sync: bool,
    closing: bool,
}

pub(super) struct Writer {
    shared: Arc<Shared>,
    active: Arc<Segment>,
    /// Everything before this offset, and in earlier segments, is durable. With 0, nothing is.
    synced_upto: u32,
    /// Whether the active segment has writes that are not synced.
    dirty: bool,
    /// Whether no record has been written since the last callbacks. Damage to their records would look like a torn write.
    lacks_proof: bool,
    /// Makes room. Without it, the writer does.
    preallocator: Option<Thread>,
    /// An empty vector for the queue, so that each turn reuses the memory of an earlier one.
    spare_callbacks: Vec<Done>,
}

impl Writer {
    pub fn new(shared: Arc<Shared>, active: Arc<Segment>, preallocator: Option<Thread>) -> Self {
        let synced_upto = if shared.space.fsync { active.end() } else { 0 };
        Self {
            shared,
            active,
            synced_upto,
            dirty: false,
            lacks_proof: true,
            preallocator,
            spare_callbacks: Vec::new(),
        }
    }

    /// Works until the log is closed.
    pub fn run(mut self) {
        self.preallocate();
        loop {
            let mut taken = self.take();
            let closing = taken.closing;

            // Catch a panic, for example in a callback. The log then fails, and the other callbacks get that error.
            let turn = catch_unwind(AssertUnwindSafe(|| self.turn(&mut taken)));
            if turn.is_err() {
                let error = io::Error::other("the log's writer thread panicked");
                self.shared.fail(error);
                self.release_batch();
                self.answer(&mut taken);
            }

            if closing {
                break;
            }
        }

        // Wake the preallocator, so that it sees the close and ends, too.
        if let Some(preallocator) = &self.preallocator {
            preallocator.unpark();
        }
    }

    /// Waits for work and takes all of it.
    fn take(&mut self) -> Taken {
        // Wait until someone needs a sync, or many records are queued. If the queued records would prove the last sync,
        // wait only briefly.
        let wake = &self.shared.wake;
        let mut queue = self.shared.lock();
        while !queue.urgent && queue.batch.len() < LAZY_BYTES {
            if !self.lacks_proof || queue.batch.len() == 0 {
                wake.wait(&mut queue);
            } else if wake.wait_for(&mut queue, PROOF_DELAY).timed_out() {
                break;
            }
        }
        debug_assert!(
            queue.urgent || queue.callbacks.is_empty(),
            "each callback has asked for a sync"
        );

        // Swap the buffers under both locks, so that a reader finds each record in one of them.
        let mut flight = self.shared.flight.write();
        debug_assert!(flight.runs.is_empty(), "each turn releases its batch");
        std::mem::swap(&mut queue.batch, &mut flight);

        let spare = std::mem::take(&mut self.spare_callbacks);
        Taken {
            callbacks: std::mem::replace(&mut queue.callbacks, spare).into(),
            release_before: std::mem::take(&mut queue.release_before),
            sync: std::mem::take(&mut queue.urgent),
            closing: queue.closing,
        }
    }

    /// Writes the batch in flight, and answers its callbacks.
    fn turn(&mut self, taken: &mut Taken) {
        // Write nothing after a failure. A later sync could succeed although earlier records are lost.
        if self.shared.failure.get().is_none()
            && let Err(error) = self.persist(taken)
        {
            self.shared.fail(error);
        }

        self.release_batch();
        self.answer(taken);
        self.spare_callbacks = std::mem::take(&mut taken.callbacks).into();

        // Look after the files last, so that no caller of this batch waits for it.
        if self.shared.failure.get().is_none() {
            if taken.release_before > 0 {
                self.shared.space.release(taken.release_before);
            }
            self.preallocate();
        }
    }

    /// Drops the batch, which is in the files unless the log has failed.
    fn release_batch(&self) {
        let flight = &mut *self.shared.flight.write();
        let bytes = flight.bytes.len();
        flight.clear();
        self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Calls the callbacks in order. Each is removed first, so that none is called twice after a panic.
    fn answer(&self, taken: &mut Taken) {
        while let Some(done) = taken.callbacks.pop_front() {
            done(self.shared.failure().map_or(Ok(()), Err));
        }
    }

    fn preallocate(&self) {
        if !self.shared.space.needs_preallocation(&self.active) {
            return;
        }
        if let Some(preallocator) = &self.preallocator {
            preallocator.unpark();
        } else if let Err(error) = self.shared.space.preallocate(|| false) {
            self.shared.fail(error);
        }
    }

    /// Writes the flight, which has one [`Run`] of records for each segment, and syncs if anyone has asked for that.
    fn persist(&mut self, taken: &Taken) -> io::Result<()> {
        // Copy the list of runs, because each write locks the flight again.
        let runs = {
            let flight = self.shared.flight.read();
            flight.runs.clone()
        };
        for run in runs {
            self.write_run(run)?;
        }

        if taken.sync {
            self.sync()?;
        }

        // The callbacks are about to acknowledge records, and only a later record can prove their sync. At a close, none
        // will follow, so write a mark instead.
        self.lacks_proof |= !taken.callbacks.is_empty();
        if taken.closing && self.lacks_proof {
            self.mark_close()?;
        }
        Ok(())
    }

    /// Writes the records of one segment.
    fn write_run(&mut self, run: Run) -> io::Result<()> {
        let Run {
            sequence,
            mut offset,
            mut bytes,
        } = run;

        // Sync the old segment before the next one begins. Its link will claim that everything before it is durable.
        if sequence != self.active.sequence {
            self.sync()?;
            self.active = self.roll(sequence)?;
            self.synced_upto = if self.shared.space.fsync { PAGE } else { 0 };
        }

        // Write and sync the link alone. Recovery takes any other record of the segment as proof that the link is durable.
        if offset == PAGE {
            debug_assert!(bytes.len() >= HEADER, "a segment starts with its link");
            let link = bytes.start..bytes.start + HEADER;
            bytes.start = link.end;
            offset += HEADER as u32;

            self.write(link, PAGE)?;
            self.sync()?;
        }

        self.write(bytes, offset)
    }

    /// Opens the next segment, and waits while the disk has no room for it.
    fn roll(&self, sequence: u32) -> io::Result<Arc<Segment>> {
        loop {
            let roll = || self.shared.space.roll(sequence);
            match self.shared.stats.calling(roll) {
                Err(error) => self.wait_for_space(is_disk_full(&error), error)?,
                rolled => return rolled,
            }
        }
    }

    /// Pauses before another attempt. Returns the error if waiting cannot help.
    fn wait_for_space(&self, lacks_space: bool, error: io::Error) -> io::Result<()> {
        if !lacks_space || self.shared.lock().closing {
            return Err(error);
        }
        self.shared.space.set_low();
        std::thread::sleep(DISK_FULL_PAUSE);
        Ok(())
    }

    /// Completes and writes a range of the flight.
    fn write(&mut self, range: Range<usize>, offset: u32) -> io::Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        let end = offset + range.len() as u32;

        // Add the checksums and `synced_upto`. They depend on the file and on the last sync, so the queue cannot know them.
        {
            let mut flight = self.shared.flight.write();
            let records = &mut flight.bytes[range.clone()];
            record::stamp(records, self.active.seed, offset, self.synced_upto);
        }

        failpoint!(WalWriteBefore);
        let write = || {
            let flight = self.shared.flight.read();
            self.active.write_at(&flight.bytes[range.clone()], offset)
        };
        // Unlike a failed sync, a failed write drops nothing that was written before. So it can be repeated.
        while let Err(error) = self.shared.stats.calling(write) {
            self.wait_for_space(may_get_space(&error), error)?;
        }
        failpoint!(WalWriteAfter);

        // The new records prove the last sync, and readers can now find them in the file.
        self.lacks_proof = false;
        self.dirty = true;
        self.active.set_end(end);
        let position = RecordPosition::new(self.active.sequence, end);
        self.shared
            .written
            .store(position.to_u64(), Ordering::Release);
        Ok(())
    }

    /// Makes all written records durable.
    fn sync(&mut self) -> io::Result<()> {
        if !self.dirty || !self.shared.space.fsync {
            return Ok(());
        }

        let began = Instant::now();
        failpoint!(WalSyncBefore);
        self.shared.stats.calling(|| self.active.sync())?;
        failpoint!(WalSyncAfter);
        self.shared.stats.synced(began.elapsed());

        // Advance `synced_upto` only now, because later records will state it as a fact.
        self.dirty = false;
        self.synced_upto = self.active.end();
        let position = RecordPosition::new(self.active.sequence, self.synced_upto);
        self.shared
            .durable
            .store(position.to_u64(), Ordering::Release);
        Ok(())
    }

    /// Writes a mark that proves that all records are durable. It writes none into a segment that is full or has only its
    /// header page, or if syncs are off.
    fn mark_close(&mut self) -> io::Result<()> {
        let end = self.active.end();
        let fits = end + HEADER as u32 <= self.shared.space.segment_bytes;
        if !self.shared.space.fsync || end == PAGE || !fits {
            return Ok(());
        }
        let mark = RecordRef {
            kind: 0,
            term: 0,
            index: 0,
            payload: &[],
        };
        let mut bytes = Vec::with_capacity(HEADER);
        record::encode(&mut bytes, Role::Close, &mark, 0);
        record::stamp(&mut bytes, self.active.seed, end, self.synced_upto);
        match self.active.write_at(&bytes, end) {
            // The log is complete without the mark.
            Err(error) if may_get_space(&error) => return Ok(()),
            written => written?,
        }
        self.active.set_end(end + HEADER as u32);
        self.dirty = true;
        self.sync()
    }
}
