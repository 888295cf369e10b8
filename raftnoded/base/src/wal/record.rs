//! Records and their place in the log.
//!
//! A record on disk, little-endian, 8-aligned, padded with zeros to a multiple of 8:
//!
//! | bytes | field |
//! | --- | --- |
//! | 0..4 | CRC32C over segment sequence, segment nonce, offset, and bytes 4..40 |
//! | 4..6 | magic `0xA15E` |
//! | 6 | role: 0 caller's record, 1 link, 2 close mark |
//! | 7 | kind, the caller's |
//! | 8..12 | payload length in bytes |
//! | 12..16 | `synced_upto`: offset in this segment below which all was durable |
//! | 16..24 | term, the caller's (link: 0) |
//! | 24..32 | index, the caller's (link: the offset at which the previous segment ended) |
//! | 32..36 | CRC32C over payload and padding |
//! | 36..40 | zero |
//!
//! The header has its own checksum, so `synced_upto` is valid even if the payload is torn.

use bytes::Bytes;

/// Bytes of a record's header.
pub(super) const HEADER: usize = 40;
const MAGIC: u16 = 0xA15E;

/// The position of a record: segment and offset, in the order of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordPosition {
    segment: u32,
    offset: u32,
}

impl RecordPosition {
    pub(super) const fn new(segment: u32, offset: u32) -> Self {
        Self { segment, offset }
    }

    pub const fn segment(self) -> u32 {
        self.segment
    }

    pub const fn offset(self) -> u32 {
        self.offset
    }

    /// Packs the position into a number with the same order.
    pub const fn to_u64(self) -> u64 {
        (self.segment as u64) << 32 | self.offset as u64
    }

    pub const fn from_u64(packed: u64) -> Self {
        Self {
            segment: (packed >> 32) as u32,
            offset: packed as u32,
        }
    }
}

impl std::fmt::Display for RecordPosition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.segment, self.offset)
    }
}

/// A record to be written. The log does not interpret it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRef<'a> {
    pub kind: u8,
    pub term: u64,
    pub index: u64,
    pub payload: &'a [u8],
}

/// A record read back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub kind: u8,
    pub term: u64,
    pub index: u64,
    /// A slice of the buffer that the record was read into.
    pub payload: Bytes,
}

/// The purpose of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// A record of the caller.
    Data = 0,
    /// The first record of a segment, with the end of the previous one.
    Link = 1,
    /// Written on close: everything before it is durable.
    Close = 2,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub role: Role,
    pub kind: u8,
    pub length: u32,
    pub synced_upto: u32,
    pub term: u64,
    pub index: u64,
    payload_crc: u32,
}

/// Returns the bytes on disk of a record with a payload of `length` bytes.
pub const fn encoded_size(length: usize) -> usize {
    HEADER + length.next_multiple_of(8)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}

fn header_crc(seed: u32, offset: u32, header: &[u8]) -> u32 {
    let crc = crc32c::crc32c_append(seed, &offset.to_le_bytes());
    crc32c::crc32c_append(crc, &header[4..HEADER])
}

/// Appends a record to `out` without checksums and `synced_upto`. The writer thread adds them
/// ([`stamp`]).
pub(super) fn encode(out: &mut Vec<u8>, role: Role, record: &RecordRef<'_>, length: u32) {
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&MAGIC.to_le_bytes());
    out.extend_from_slice(&[role as u8, record.kind]);
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&record.term.to_le_bytes());
    out.extend_from_slice(&record.index.to_le_bytes());
    out.extend_from_slice(&[0; 8]);
    out.extend_from_slice(record.payload);
    out.resize(out.len().next_multiple_of(8), 0);
}

/// Completes records that will be written at `offset` of the segment with `seed`.
pub(super) fn stamp(run: &mut [u8], seed: u32, mut offset: u32, synced_upto: u32) {
    let mut rest = run;
    while rest.len() >= HEADER {
        let size = encoded_size(u32_at(rest, 8) as usize);
        let (record, behind) = rest.split_at_mut(size);

        // The checksum of the header comes last, because it covers the two other fields.
        record[12..16].copy_from_slice(&synced_upto.to_le_bytes());
        let payload_crc = crc32c::crc32c(&record[HEADER..]);
        record[32..36].copy_from_slice(&payload_crc.to_le_bytes());
        let crc = header_crc(seed, offset, record);
        record[0..4].copy_from_slice(&crc.to_le_bytes());

        offset += size as u32;
        rest = behind;
    }
}

impl Header {
    /// Decodes the header at the start of `bytes`, if its checksum is right for this segment and
    /// offset.
    pub fn decode(bytes: &[u8], seed: u32, offset: u32) -> Option<Self> {
        let header = Self::decode_trusted(bytes)?;
        (header_crc(seed, offset, bytes) == u32_at(bytes, 0)).then_some(header)
    }

    /// Decodes the header of a record that is still in memory, without checksum.
    pub fn decode_trusted(bytes: &[u8]) -> Option<Self> {
        if bytes.len() < HEADER || bytes[4..6] != MAGIC.to_le_bytes() {
            return None;
        }
        let role = match bytes[6] {
            0 => Role::Data,
            1 => Role::Link,
            2 => Role::Close,
            _ => return None,
        };
        Some(Self {
            role,
            kind: bytes[7],
            length: u32_at(bytes, 8),
            synced_upto: u32_at(bytes, 12),
            term: u64_at(bytes, 16),
            index: u64_at(bytes, 24),
            payload_crc: u32_at(bytes, 32),
        })
    }

    pub fn size(&self) -> usize {
        encoded_size(self.length as usize)
    }

    /// Verifies the payload of `record`, which begins with this header.
    pub fn payload_matches(&self, record: &[u8]) -> bool {
        record
            .get(HEADER..self.size())
            .is_some_and(|payload| crc32c::crc32c(payload) == self.payload_crc)
    }

    pub fn view<'a>(&self, record: &'a [u8]) -> RecordRef<'a> {
        RecordRef {
            kind: self.kind,
            term: self.term,
            index: self.index,
            payload: &record[HEADER..HEADER + self.length as usize],
        }
    }

    /// Returns the record at `at`, which shares the buffer.
    pub fn share(&self, buffer: &Bytes, at: usize) -> Record {
        Record {
            kind: self.kind,
            term: self.term,
            index: self.index,
            payload: buffer.slice(at + HEADER..at + HEADER + self.length as usize),
        }
    }
}
