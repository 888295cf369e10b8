//! Reading records by position.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Wal;
use super::record::{HEADER, Header, Record, RecordPosition, Role, encoded_size};
use super::segment::{PAGE, Segment};

/// The smallest read.
const MIN_READ: usize = 4096;

/// The size of a read that verifies a segment.
const VERIFY_READ: usize = 1 << 20;

/// Bytes of a segment from a position on.
struct Chunk {
    bytes: Bytes,
    /// The segment they were read from, unless they came from memory and bear no checksums yet.
    source: Option<std::sync::Arc<Segment>>,
}

impl Chunk {
    /// The header at `at`, whose place in the log is `position`; an error if it does not verify.
    fn header(&self, at: usize, position: RecordPosition) -> io::Result<Header> {
        let rest = &self.bytes[at..];
        match &self.source {
            None => Header::decode_trusted(rest),
            Some(segment) => Header::decode(rest, segment.seed, position.offset()),
        }
        .ok_or_else(|| self.unreadable(position))
    }

    fn verify(&self, header: &Header, at: usize, position: RecordPosition) -> io::Result<()> {
        if self.source.is_none() || header.payload_matches(&self.bytes[at..]) {
            Ok(())
        } else {
            Err(self.unreadable(position))
        }
    }

    fn unreadable(&self, position: RecordPosition) -> io::Error {
        let place = match &self.source {
            Some(segment) => format!("{}, offset {}", segment.path.display(), position.offset()),
            None => format!("the queue, position {position}"),
        };
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "no valid record at {place}: the position is wrong, its segment was released and \
                 recycled, or the file is damaged"
            ),
        )
    }
}

impl Wal {
    /// Verifies the first segment after a sequence number, and returns its own number. Blocks.
    pub fn verify_after(&self, sequence: u32) -> io::Result<Option<u32>> {
        let space = &self.shared.space;
        let Some(segment) = space.list().into_iter().find(|it| it.sequence > sequence) else {
            return Ok(None);
        };
        match self.verify(&segment) {
            // A segment may be released and recycled during the read.
            Err(error) if space.get(segment.sequence).is_some() => Err(error),
            _ => Ok(Some(segment.sequence)),
        }
    }

    fn verify(&self, segment: &Segment) -> io::Result<()> {
        segment.verify_file(&self.shared.space.dir)?;
        let (mut at, end) = (RecordPosition::new(segment.sequence, PAGE), segment.end());
        while at.segment() == segment.sequence
            && at.offset() < end
            && let Some((last, record)) = self.read_range(at, VERIFY_READ)?.pop()
        {
            let size = encoded_size(record.payload.len()) as u32;
            at = RecordPosition::new(last.segment(), last.offset() + size);
        }
        Ok(())
    }

    /// Reads records from a position on, up to `max_bytes` and at least one. Queued records are
    /// read from memory. The payloads share buffers.
    pub fn read_range(
        &self,
        from: RecordPosition,
        max_bytes: usize,
    ) -> io::Result<Vec<(RecordPosition, Record)>> {
        let mut records = Vec::new();
        let mut at = from;
        // `left` is the unused part of `max_bytes`, and `want` is the size of the next read.
        let mut left = max_bytes;
        let mut want = max_bytes;

        loop {
            // Get the active segment before the read. If the log has already moved on to a later segment, this one is
            // complete, so skipping to the next one misses no record.
            let active = self.end().segment();
            let limit = want.max(MIN_READ);
            let Some(chunk) = self.chunk(at, limit)? else {
                if at.segment() >= active {
                    return Ok(records);
                }
                at = RecordPosition::new(at.segment() + 1, PAGE);
                continue;
            };

            // Decode the records of the chunk. The first record is returned even if it exceeds `max_bytes`.
            let mut used = 0;
            want = left;
            while chunk.bytes.len() - used >= HEADER {
                let header = chunk.header(used, at)?;
                let size = header.size();
                if size > left && !records.is_empty() {
                    return Ok(records);
                }

                // The chunk ends within this record, so read again from its start.
                if size > chunk.bytes.len() - used {
                    want = size;
                    break;
                }

                chunk.verify(&header, used, at)?;
                if header.role == Role::Data {
                    records.push((at, header.share(&chunk.bytes, used)));
                    left = left.saturating_sub(size);
                }
                used += size;
                at = RecordPosition::new(at.segment(), at.offset() + size as u32);
            }

            // A short chunk ends where a record ends. If it holds no whole record, the position is wrong, and another
            // read would not advance.
            if used == 0 && chunk.bytes.len() < limit {
                return Err(chunk.unreadable(at));
            }

            if left == 0 && !records.is_empty() {
                return Ok(records);
            }
        }
    }

    /// Reads up to `limit` bytes, from memory at least one record. Returns `None` at the end of a
    /// segment.
    fn chunk(&self, position: RecordPosition, limit: usize) -> io::Result<Option<Chunk>> {
        let shared = &self.shared;
        if position.to_u64() >= shared.written.load(Ordering::Acquire) {
            // Records move from the queue to the flight to the file, so this order misses none.
            let queued = shared.lock().batch.read(position, limit);
            let bytes = queued.or_else(|| shared.flight.read().read(position, limit));
            if let Some(bytes) = bytes {
                return Ok((!bytes.is_empty()).then(|| Chunk {
                    bytes: bytes.into(),
                    source: None,
                }));
            }
        }
        let Some(segment) = shared.space.get(position.segment()) else {
            return Err(not_found(position));
        };
        let Some(left) = segment.end().checked_sub(position.offset()) else {
            return Err(not_found(position));
        };
        if left == 0 {
            return Ok(None);
        }
        let mut bytes = vec![0; limit.min(left as usize)];
        segment.read_at(&mut bytes, position.offset())?;
        Ok(Some(Chunk {
            bytes: bytes.into(),
            source: Some(segment),
        }))
    }
}

fn not_found(position: RecordPosition) -> io::Error {
    io::Error::new(
        io::ErrorKind::NotFound,
        format!(
            "the log holds nothing at {position}: the segment was released, or nothing was written there"
        ),
    )
}
