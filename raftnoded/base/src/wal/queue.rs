//! The queue of the writer: encoded records with their positions, and callbacks.
//!
//! Callers copy their records into it under a short lock. It decides where a segment ends, and
//! writes links.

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
            let same = run.sequence == position.segment();
            let skip = position.offset().checked_sub(run.offset).filter(|_| same)?;
            let run = self.bytes.get(run.bytes.clone())?;
            let rest = run.get(skip as usize..)?;
            let first = record::Header::decode_trusted(rest).map_or(0, |h| h.size());
            Some(rest[..limit.max(first).min(rest.len())].to_vec())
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
        let is_empty = self.end.offset() == PAGE;
        if is_empty {
            self.link(0);
        }
        let is_full = !is_empty && self.end.offset() + size > segment_bytes;
        if is_full || self.end.segment() < self.retired_before {
            let ended = u64::from(self.end.offset());
            self.end = RecordPosition::new(self.end.segment() + 1, PAGE);
            self.link(ended);
        }
        self.encode(role, record, size)
    }

    fn link(&mut self, previous_end: u64) {
        let link = RecordRef {
            kind: 0,
            term: 0,
            index: previous_end,
            payload: &[],
        };
        self.encode(Role::Link, &link, HEADER as u32);
    }

    fn encode(&mut self, role: Role, record: &RecordRef<'_>, size: u32) -> RecordPosition {
        let at = self.end;
        let Batch { bytes, runs } = &mut self.batch;
        let start = bytes.len();
        record::encode(bytes, role, record, record.payload.len() as u32);
        match runs.last_mut() {
            Some(run) if run.sequence == at.segment() => run.bytes.end = bytes.len(),
            _ => runs.push(Run {
                sequence: at.segment(),
                offset: at.offset(),
                bytes: start..bytes.len(),
            }),
        }
        self.end = RecordPosition::new(at.segment(), at.offset() + size);
        at
    }
}
