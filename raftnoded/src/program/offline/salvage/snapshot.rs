//! Reads the sound blocks of a damaged [snapshot](common::snapshot), with the memory of one block.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Read},
    mem,
    os::unix::fs::FileExt,
};

use bytes::{Buf, BytesMut};
use common::snapshot::{FormatError, SnapshotEncoder, SnapshotReader};
use raftnoded_base::engine::{RawKey, Record, remains::Gap};
use raftnoded_state::state_machine::{Header, LAYOUT_VERSION, records_of};

/// The first bytes of a block and of the trailer, and the size of the trailer.
const BLOCK: u8 = 1;
const TRAILER: u8 = 2;
const TRAILER_BYTES: usize = 25;

/// The bytes that are read at once. An unreadable sector costs no more than that.
const PIECE_BYTES: usize = 64 << 10;

/// The records that are left of a snapshot, in key order.
pub(super) struct SoundRecords<R> {
    input: Lookahead<R>,
    /// A valid header. Each block has its own checksums, so it can follow any header.
    header: Vec<u8>,
    pending: VecDeque<Record>,
    last: Option<RawKey>,
    /// The bytes that were skipped since the last sound part.
    skipped: usize,
    /// Whether the first of them is that of a trailer.
    skips_trailer: bool,
    gaps: Vec<Gap>,
    has_blocks: bool,
}

impl<R: Read> SoundRecords<R> {
    /// Fails only if a sound header names another layout.
    pub(super) fn new(stream: R) -> Result<Self, FormatError> {
        let mut input = Lookahead {
            stream,
            buffer: BytesMut::new(),
            seen: 0,
            error: None,
        };

        // Read the header, and turn it into the first records. `length` is its size. A damaged header is not consumed
        // here: the search for the first block skips it like any other damage.
        let (pending, length) = match SnapshotReader::new(&mut input) {
            Ok(reader) => (records_of(reader.header()), reader.offset() as usize),
            Err(
                error @ (FormatError::OlderLayout { .. }
                | FormatError::Newer { what: "layout", .. }),
            ) => return Err(error),
            Err(_) => (Vec::new(), 0),
        };
        input.consume(length);

        // Encode a valid header to put before each block, because a `SnapshotReader` can only start at a header.
        let (_, header) = SnapshotEncoder::new(&Header {
            cluster_id: 0,
            layout: LAYOUT_VERSION,
            applied: None,
            membership: None,
        })?;

        Ok(Self {
            input,
            header,
            last: pending.last().map(|it| it.0.clone()),
            pending: pending.into(),
            skipped: 0,
            skips_trailer: false,
            gaps: Vec::new(),
            has_blocks: false,
        })
    }

    /// Omits the records that stand for the header of a state. A log file has none, and its keys sort before them.
    pub(super) fn without_header(mut self) -> Self {
        self.pending.clear();
        self.last = None;
        self
    }

    /// Returns whether any block so far was sound.
    pub(super) fn has_blocks(&self) -> bool {
        self.has_blocks
    }

    /// Returns the ranges of keys that are lost, and the error that has ended the stream early, if any.
    pub(super) fn finish(mut self) -> (Vec<Gap>, Option<io::Error>) {
        if self.skipped != TRAILER_BYTES || !self.skips_trailer {
            self.gaps.push((self.last, None));
        }
        (self.gaps, self.input.error)
    }

    /// Takes the next bytes if they are a sound block.
    fn take_block(&mut self) -> Option<()> {
        let mut reader =
            SnapshotReader::new(Read::chain(&self.header[..], &mut self.input)).ok()?;
        let (key, value) = reader.next()?.ok()?;
        let (first, end) = (RawKey::from(&key[..]), reader.offset());
        // A value may contain a snapshot.
        if self.last.as_ref() >= Some(&first) {
            return None;
        }
        if mem::take(&mut self.skipped) > 0 {
            self.gaps.push((self.last.take(), Some(first.clone())));
        }
        self.pending.push_back((first, value));
        while let Some(Ok((key, value))) = reader.next()
            && reader.offset() == end
        {
            self.pending.push_back((key[..].into(), value));
        }
        self.last = self.pending.back().map(|it| it.0.clone());
        self.has_blocks = true;
        self.input.consume(end as usize - self.header.len());
        Some(())
    }
}

impl<R: Read> Iterator for SoundRecords<R> {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        while self.pending.is_empty() {
            let tag = *self.input.unseen().first()?;
            if tag != BLOCK || self.take_block().is_none() {
                if self.skipped == 0 {
                    self.skips_trailer = tag == TRAILER;
                }
                self.skipped += 1;
                self.input.consume(1);
            }
        }
        self.pending.pop_front()
    }
}

/// A stream whose bytes can be read again until they are consumed. It ends at its first error.
struct Lookahead<R> {
    stream: R,
    buffer: BytesMut,
    seen: usize,
    error: Option<io::Error>,
}

impl<R: Read> Lookahead<R> {
    /// Drops the first bytes, and returns to the one after them.
    fn consume(&mut self, length: usize) {
        self.buffer.advance(length);
        self.seen = 0;
    }

    fn unseen(&mut self) -> &[u8] {
        if self.seen == self.buffer.len() && self.error.is_none() {
            let mut piece = Vec::with_capacity(PIECE_BYTES);
            self.error = self
                .stream
                .by_ref()
                .take(PIECE_BYTES as u64)
                .read_to_end(&mut piece)
                .err();
            self.buffer.extend_from_slice(&piece);
        }
        &self.buffer[self.seen..]
    }
}

impl<R: Read> Read for Lookahead<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.unseen().read(buffer)?;
        self.seen += length;
        Ok(length)
    }
}

/// A file that has zeros in the place of unreadable sectors. The checksums reveal what is missing.
pub(super) struct LenientFile {
    file: File,
    offset: u64,
    length: u64,
}

impl LenientFile {
    pub(super) fn new(file: File) -> io::Result<Self> {
        Ok(Self {
            length: file.metadata()?.len(),
            file,
            offset: 0,
        })
    }
}

impl Read for LenientFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = (self.length - self.offset).min(buffer.len() as u64) as usize;
        if self
            .file
            .read_exact_at(&mut buffer[..length], self.offset)
            .is_err()
        {
            buffer[..length].fill(0);
        }
        self.offset += length as u64;
        Ok(length)
    }
}
