//! Reads a segment from front to back, with only a part of it in memory.

use super::error::OpenError;
use super::record::{HEADER, Header};
use super::segment::{PAGE, Segment};

/// Bytes that are read beyond the requested ones, so that small records share a system call.
pub(super) const READ_AHEAD: usize = 64 << 10;

/// The part of a segment that was read last.
pub(super) struct Window<'a> {
    segment: &'a Segment,
    /// The offset of `bytes` in the segment.
    start: u32,
    bytes: Vec<u8>,
    /// Whether an unreadable page counts as zeros, instead of failing.
    is_lenient: bool,
    /// The end of the last such page, or 0.
    unreadable_upto: u32,
}

impl<'a> Window<'a> {
    pub fn new(segment: &'a Segment) -> Self {
        Self {
            segment,
            start: 0,
            bytes: Vec::new(),
            is_lenient: false,
            unreadable_upto: 0,
        }
    }

    /// Creates a window that reads past unreadable pages.
    pub fn lenient(segment: &'a Segment) -> Self {
        Self {
            is_lenient: true,
            ..Self::new(segment)
        }
    }

    pub fn unreadable_upto(&self) -> u32 {
        self.unreadable_upto
    }

    /// Returns at least `length` bytes from `offset` on, or `None` if the file ends before them.
    pub fn get(&mut self, offset: u32, length: usize) -> Result<Option<&[u8]>, OpenError> {
        debug_assert!(offset >= self.start, "a window only moves forward");
        let left = self.segment.filled().saturating_sub(offset) as usize;
        if length > left {
            return Ok(None);
        }
        if (offset - self.start) as usize + length > self.bytes.len() {
            self.read(offset, left.min(length + READ_AHEAD))?;
        }
        Ok(Some(&self.bytes[(offset - self.start) as usize..]))
    }

    /// Returns the header at `offset`, if it is valid.
    pub fn header(&mut self, offset: u32) -> Result<Option<Header>, OpenError> {
        let seed = self.segment.seed;
        let bytes = self.get(offset, HEADER)?;
        Ok(bytes.and_then(|bytes| Header::decode(bytes, seed, offset)))
    }

    /// Returns the first valid header from `offset` on, with its own offset.
    pub fn next_header(&mut self, mut offset: u32) -> Result<Option<(u32, Header)>, OpenError> {
        let seed = self.segment.seed;
        while let Some(bytes) = self.get(offset, HEADER)? {
            for candidate in bytes.windows(HEADER).step_by(8) {
                if let Some(header) = Header::decode(candidate, seed, offset) {
                    return Ok(Some((offset, header)));
                }
                offset += 8;
            }
        }
        Ok(None)
    }

    fn read(&mut self, offset: u32, length: usize) -> Result<(), OpenError> {
        if length > self.bytes.capacity() {
            // Growing would double the buffer, and keep the old one during the copy.
            self.bytes = Vec::new();
            self.bytes.reserve_exact(length);
        }
        self.bytes.resize(length, 0);
        self.start = offset;
        let read = self.segment.read_at(&mut self.bytes, offset);
        if read.is_ok() || !self.is_lenient {
            return read.map_err(OpenError::io("read", &self.segment.path));
        }
        let mut end = offset;
        for piece in self.bytes.chunks_mut(PAGE as usize) {
            let start = end;
            end += piece.len() as u32;
            if self.segment.read_at(piece, start).is_err() {
                piece.fill(0);
                self.unreadable_upto = end;
            }
        }
        Ok(())
    }
}
