//! Reads a segment from front to back, with only a part of it in memory.

use super::error::OpenError;
use super::record::{HEADER, Header};
use super::segment::Segment;

/// Bytes that are read beyond the requested ones, so that small records share a system call.
pub(super) const READ_AHEAD: usize = 64 << 10;

/// The part of a segment that was read last.
pub(super) struct Window<'a> {
    segment: &'a Segment,
    /// The offset of `bytes` in the segment.
    start: u32,
    bytes: Vec<u8>,
}

impl<'a> Window<'a> {
    pub fn new(segment: &'a Segment) -> Self {
        Self {
            segment,
            start: 0,
            bytes: Vec::new(),
        }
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

    fn read(&mut self, offset: u32, length: usize) -> Result<(), OpenError> {
        if length > self.bytes.capacity() {
            // Growing would double the buffer, and keep the old one during the copy.
            self.bytes = Vec::new();
            self.bytes.reserve_exact(length);
        }
        self.bytes.resize(length, 0);
        self.start = offset;
        self.segment
            .read_at(&mut self.bytes, offset)
            .map_err(OpenError::io("read", &self.segment.path))
    }
}
