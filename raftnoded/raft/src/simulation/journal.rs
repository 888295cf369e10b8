//! The content of a disk. It keeps the log in memory, and syncs only when its owner says so.
//!
//! The real log detects and drops a torn record, so a simulated crash cuts between two records. Records are
//! numbered from 0 in the order of their appends.

use std::{collections::VecDeque, io, ops::Range, sync::Arc};

use parking_lot::Mutex;
use raftnoded_base::wal::{
    Done, Journal, Record, RecordPosition, RecordRef, RecordTooLarge, Visit, encoded_size,
};

/// The disk of one member. It survives the member's processes.
#[derive(Default)]
pub(super) struct SimulatedDisk {
    content: Arc<Mutex<Content>>,
}

#[derive(Default)]
struct Content {
    /// Counts the crashes. A log that was opened before the last one writes nothing.
    crashes: u64,
    /// The records, each with the number of bytes before it.
    records: VecDeque<(u64, Record)>,
    /// The number of released records, which came before the first one.
    released: u64,
    /// The number of records that survive a crash.
    durable: u64,
    /// Callbacks, each with the number of records that must be durable first.
    waiting: VecDeque<(u64, Done)>,
    /// Segments to release, each with the number of records that must be durable first.
    releases: VecDeque<(u64, u32)>,
    end: u64,
}

impl Content {
    fn written(&self) -> u64 {
        self.released + self.records.len() as u64
    }

    /// Returns the start of a new record. A record that does not fit starts a new segment.
    fn place(&mut self, payload: usize) -> u64 {
        let size = encoded_size(payload) as u64;
        if self.end % SimulatedDisk::SEGMENT_BYTES + size > SimulatedDisk::SEGMENT_BYTES {
            self.end = self.end.next_multiple_of(SimulatedDisk::SEGMENT_BYTES);
        }
        self.end += size;
        self.end - size
    }

    fn remove_released_segments(&mut self) {
        while let Some((upto, segment)) = self.releases.front().copied()
            && upto <= self.durable
        {
            self.releases.pop_front();
            while let Some((first, _)) = self.records.front()
                && position(*first).segment() < segment
                && self.released < upto
            {
                self.records.pop_front();
                self.released += 1;
            }
        }
    }
}

fn position(linear: u64) -> RecordPosition {
    let segment = linear / SimulatedDisk::SEGMENT_BYTES;
    RecordPosition::from_u64((segment << 32) | (linear % SimulatedDisk::SEGMENT_BYTES))
}

fn linear(position: RecordPosition) -> u64 {
    u64::from(position.segment()) * SimulatedDisk::SEGMENT_BYTES + u64::from(position.offset())
}

impl SimulatedDisk {
    /// The size of a segment of the log. It is small, so that short runs release some.
    pub(super) const SEGMENT_BYTES: u64 = 16 << 10;

    /// Opens the log, and calls `visit` with each record in order.
    pub(super) fn open(&self, visit: &mut Visit<'_>) -> Box<dyn Journal> {
        let content = self.content.lock();
        for (start, record) in &content.records {
            let found = RecordRef {
                kind: record.kind,
                term: record.term,
                index: record.index,
                payload: &record.payload,
            };
            if visit(position(*start), found).is_break() {
                break;
            }
        }
        Box::new(Log {
            content: Arc::clone(&self.content),
            crashes: content.crashes,
        })
    }

    /// Returns the number of crashes so far.
    pub(super) fn crashes(&self) -> u64 {
        self.content.lock().crashes
    }

    /// Returns the numbers of the records that a crash may remove.
    pub(super) fn unsynced(&self) -> Range<u64> {
        let content = self.content.lock();
        content.durable..content.written()
    }

    /// Returns the records with these numbers, except for released ones.
    pub(super) fn records(&self, numbers: Range<u64>) -> Vec<Record> {
        let content = self.content.lock();
        let slot = |number: u64| number.saturating_sub(content.released) as usize;
        let before_end = content.records.iter().take(slot(numbers.end));
        let selected = before_end.skip(slot(numbers.start));
        selected.map(|(_, record)| record.clone()).collect()
    }

    /// Returns whether a callback or a release waits for a sync.
    pub(super) fn needs_sync(&self) -> bool {
        let content = self.content.lock();
        !content.waiting.is_empty() || !content.releases.is_empty()
    }

    /// Makes the records before number `upto` durable, and calls their callbacks.
    pub(super) fn sync(&self, upto: u64) {
        let mut content = self.content.lock();
        content.durable = content.durable.max(upto);
        content.remove_released_segments();
        let due = content.waiting.partition_point(|(count, _)| *count <= upto);
        let due = Vec::from_iter(content.waiting.drain(..due));
        // A callback may use the log.
        drop(content);
        for (_, done) in due {
            done(Ok(()));
        }
    }

    /// Cuts the power. A record survives if its number is below `upto` and `survives` accepts it.
    pub(super) fn crash(&self, upto: u64, survives: impl Fn(&Record) -> bool) {
        let content = &mut *self.content.lock();
        content.crashes += 1;
        content.waiting.clear();
        content.releases.clear();
        let count = upto.saturating_sub(content.released);
        content.records.truncate(count as usize);
        content.records.retain(|(_, record)| survives(record));
        // The real log syncs all records that it finds.
        content.durable = content.written();
        if let Some((start, last)) = content.records.back() {
            content.end = start + encoded_size(last.payload.len()) as u64;
        }
    }
}

/// The log, opened by one process.
struct Log {
    content: Arc<Mutex<Content>>,
    crashes: u64,
}

impl Journal for Log {
    fn append(
        &self,
        records: &[RecordRef<'_>],
        done: Option<Done>,
    ) -> Result<Vec<RecordPosition>, RecordTooLarge> {
        let content = &mut *self.content.lock();
        if content.crashes != self.crashes {
            return Ok(vec![position(content.end); records.len()]);
        }
        let mut positions = Vec::with_capacity(records.len());
        for found in records {
            let start = content.place(found.payload.len());
            let record = Record {
                kind: found.kind,
                term: found.term,
                index: found.index,
                payload: found.payload.to_vec().into(),
            };
            content.records.push_back((start, record));
            positions.push(position(start));
        }
        let written = content.written();
        content.waiting.extend(done.map(|done| (written, done)));
        Ok(positions)
    }

    fn read_range(
        &self,
        from: RecordPosition,
        max_bytes: usize,
    ) -> io::Result<Vec<(RecordPosition, Record)>> {
        let records = &self.content.lock().records;
        let first = records.partition_point(|(start, _)| *start < linear(from));
        let (mut found, mut taken) = (Vec::new(), 0);
        for (start, record) in records.range(first..) {
            taken += encoded_size(record.payload.len());
            if taken > max_bytes && !found.is_empty() {
                break;
            }
            found.push((position(*start), record.clone()));
        }
        Ok(found)
    }

    fn release(&self, before_segment: u32) {
        let content = &mut *self.content.lock();
        if content.crashes == self.crashes {
            let written = content.written();
            content.releases.push_back((written, before_segment));
        }
    }

    fn end(&self) -> RecordPosition {
        position(self.content.lock().end)
    }

    fn close(&self) -> io::Result<()> {
        let content = &mut *self.content.lock();
        if content.crashes == self.crashes {
            content.durable = content.written();
        }
        Ok(())
    }
}
