//! The queue of the writer: encoded records with their positions, and callbacks.
//!
//! Callers copy their records into it under a short lock. It decides where a segment ends, and
//! writes links.
//!
//! So each record has its position before the writer sees it. The records of a [`Batch`] are in one buffer, and a
//! [`Run`] says where a part of that buffer belongs. Here, record `c` did not fit into segment 7:
//!
//! ```text
//! bytes   | a | b | link | c | d |
//! runs    |-------|--------------|
//!         segment 7   segment 8, from the end of its header page
//! ```

use std::ops::Range;

use super::Done;
use super::record::{self, HEADER, RecordPosition, RecordRef, Role};
use super::segment::PAGE;

/// The capacity that a buffer keeps after a burst.
const KEEP_BYTES: usize = 4 << 20;

/// Contiguous records in one segment.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub sequence: u32,
    pub offset: u32,
    /// The range in [`Batch::bytes`].
    pub bytes: Range<usize>,
}

/// Encoded records that are not in the files yet.
#[derive(Default)]
pub(super) struct Batch {
    pub bytes: Vec<u8>,
    pub runs: Vec<Run>,
}

impl Batch {
    /// Returns up to `limit` bytes of records from `position`, and at least one record. Empty at
    /// the end of a run.
    pub fn read(&self, position: RecordPosition, limit: usize) -> Option<Vec<u8>> {
        self.runs.iter().find_map(|run| {
            // Skip the run unless it has the position.
            let is_same_segment = run.sequence == position.segment();
            let offset_in_run = position.offset().checked_sub(run.offset);
            let offset_in_run = offset_in_run.filter(|_| is_same_segment)?;
            let records = self.bytes.get(run.bytes.clone())?;
            let rest = records.get(offset_in_run as usize..)?;

            let first_size = record::Header::decode_trusted(rest).map_or(0, |header| header.size());
            let length = limit.max(first_size).min(rest.len());
            Some(rest[..length].to_vec())
        })
    }

    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(KEEP_BYTES);
        self.runs.clear();
    }
}

/// The work that waits for the writer.
pub(super) struct Queue {
    pub batch: Batch,
    /// The position of the next record.
    pub end: RecordPosition,
    pub callbacks: Vec<Done>,
    /// Segments before this one are removed once the batch is durable.
    pub release_before: u32,
    /// Segments before this one take no more records.
    pub retired_before: u32,
    /// Whether there is a reason to sync now.
    pub urgent: bool,
    pub closing: bool,
}

impl Queue {
    pub fn new(end: RecordPosition) -> Self {
        Self {
            batch: Batch::default(),
            end,
            callbacks: Vec::new(),
            release_before: 0,
            retired_before: 0,
            urgent: false,
            closing: false,
        }
    }

    /// Encodes a record at the next position, and returns that. An empty segment takes a record of any size.
    pub fn push(
        &mut self,
        role: Role,
        record: &RecordRef<'_>,
        segment_bytes: u32,
    ) -> RecordPosition {
        let size = record::encoded_size(record.payload.len()) as u32;

        // Every segment starts with a link. That of a new log has no previous segment to name.
        let is_empty = self.end.offset() == PAGE;
        if is_empty {
            self.link(0);
        }

        // Continue in the next segment if the record does not fit, or if this one is retired.
        let is_full = !is_empty && self.end.offset() + size > segment_bytes;
        if is_full || self.end.segment() < self.retired_before {
            let previous_end = u64::from(self.end.offset());
            self.end = RecordPosition::new(self.end.segment() + 1, PAGE);
            self.link(previous_end);
        }

        self.encode(role, record, size)
    }

    /// Encodes the first record of a segment, which says where the previous segment ends.
    fn link(&mut self, previous_end: u64) {
        debug_assert_eq!(self.end.offset(), PAGE, "a link starts its segment");
        let link = RecordRef {
            kind: 0,
            term: 0,
            index: previous_end,
            payload: &[],
        };
        self.encode(Role::Link, &link, HEADER as u32);
    }

    /// Appends a record that takes `size` bytes on disk, and returns its position.
    fn encode(&mut self, role: Role, record: &RecordRef<'_>, size: u32) -> RecordPosition {
        let position = self.end;
        let Batch { bytes, runs } = &mut self.batch;

        let start = bytes.len();
        record::encode(bytes, role, record, record.payload.len() as u32);
        debug_assert_eq!(
            bytes.len() - start,
            size as usize,
            "a record takes as many bytes in the queue as in its file"
        );

        // Extend the last run, or start one for a new batch or segment.
        match runs.last_mut() {
            Some(run) if run.sequence == position.segment() => run.bytes.end = bytes.len(),
            _ => runs.push(Run {
                sequence: position.segment(),
                offset: position.offset(),
                bytes: start..bytes.len(),
            }),
        }

        self.end = RecordPosition::new(position.segment(), position.offset() + size);
        position
    }
}
