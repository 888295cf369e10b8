//! Damages the log of a stopped member.
//!
//! This is a second implementation of the format in `raftnoded/base/src/wal/record.rs`: a header page, and
//! records with checksums that cover the segment and the offset. Old records in a recycled file are
//! therefore invalid.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Size of the header page.
const PAGE: usize = 4096;
/// The used part of that page.
const HEADER: usize = 28;

/// Size of a record without its payload.
const HEAD: usize = 40;

/// The kind of a vote. Entries have lower ones.
#[cfg(feature = "simulation")]
const VOTE: u8 = 16;

/// The kind of a truncation.
#[cfg(feature = "simulation")]
const TRUNCATE: u8 = 18;

/// A segment of the log.
pub(crate) struct Segment {
    path: PathBuf,
    bytes: Vec<u8>,
    /// Offsets of the records.
    records: Vec<usize>,
    /// End of the last record.
    end: usize,
}

impl Segment {
    /// Returns all segments, oldest first.
    pub(crate) fn all(data: &Path) -> Vec<Self> {
        let mut paths: Vec<PathBuf> = fs::read_dir(data.join("wal"))
            .expect("log")
            .map(|entry| entry.expect("entry").path())
            .filter(|path| name_of(path).starts_with("segment-"))
            .collect();
        paths.sort();
        paths.into_iter().map(Self::read).collect()
    }

    /// Returns the current segment.
    pub(crate) fn last(data: &Path) -> Self {
        Self::all(data).pop().expect("segment")
    }

    fn read(path: PathBuf) -> Self {
        let bytes = fs::read(&path).expect("segment");
        let mut segment = Self {
            path,
            bytes,
            records: Vec::new(),
            end: PAGE,
        };
        while let Some(size) = segment.record_at(segment.end) {
            segment.records.push(segment.end);
            segment.end += size;
        }
        segment
    }

    /// Returns the size of the record at an offset, if it is valid.
    fn record_at(&self, offset: usize) -> Option<usize> {
        let head = self.bytes.get(offset..offset + HEAD)?;
        let size = HEAD + (word(head, 8) as usize).next_multiple_of(8);
        let whole = self.bytes.get(offset..offset + size)?;
        let right = word(head, 0) == self.head_checksum(offset, head)
            && word(head, 32) == crc32c::crc32c(&whole[HEAD..]);
        right.then_some(size)
    }

    fn head_checksum(&self, offset: usize, head: &[u8]) -> u32 {
        let life = crc32c::crc32c(&self.bytes[12..24]);
        let place = crc32c::crc32c_append(life, &(offset as u32).to_le_bytes());
        crc32c::crc32c_append(place, &head[4..HEAD])
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn name(&self) -> String {
        name_of(&self.path)
    }

    /// Returns the offsets of all bytes that have a meaning.
    pub(crate) fn used(&self) -> impl Iterator<Item = usize> {
        (0..HEADER).chain(PAGE..self.end)
    }

    /// Returns the offsets of the used part of the header page.
    #[cfg(feature = "simulation")]
    pub(crate) fn header(&self) -> impl Iterator<Item = usize> {
        0..HEADER
    }

    /// Returns the number of records.
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// Flips a bit in the middle, followed by many synced records.
    pub(crate) fn flip_in_the_middle(mut self) {
        let middle = self.records[self.records.len() / 2];
        self.bytes[middle + HEAD / 2] ^= 1;
        self.write();
    }

    /// Flips a bit in the header page.
    pub(crate) fn flip_in_the_header(mut self) {
        self.bytes[17] ^= 1;
        self.write();
    }

    /// Overwrites the header page, without which no record can be read.
    pub(crate) fn lose_header(mut self) {
        self.bytes[..PAGE].fill(0);
        self.write();
    }

    /// Returns the index and the bytes of each entry that a later seal proves to be synced.
    #[cfg(feature = "simulation")]
    pub(crate) fn sealed_entries(&self) -> Vec<(u32, std::ops::Range<usize>)> {
        let head = |at: usize| &self.bytes[at..at + HEAD];
        let numbered = self
            .records
            .iter()
            .copied()
            .filter(|at| head(*at)[6] == 0 && word(head(*at), 24) > 0);
        let seal = numbered.clone().rfind(|at| head(*at)[7] == VOTE);
        let synced = seal.map_or(0, |at| word(head(at), 12) as usize);
        numbered
            .filter(|at| *at < synced && head(*at)[7] < VOTE)
            .map(|at| {
                (
                    word(head(at), 24),
                    at..at + HEAD + word(head(at), 8) as usize,
                )
            })
            .collect()
    }

    /// Returns the offsets of the votes and truncations. Seals repeat the vote, and are left out.
    #[cfg(feature = "simulation")]
    pub(crate) fn votes_and_truncations(&self) -> impl Iterator<Item = usize> {
        self.records.iter().copied().filter(|offset| {
            let head = &self.bytes[*offset..*offset + HEAD];
            let (role, kind, index) = (head[6], head[7], word(head, 24));
            role == 0 && (kind == TRUNCATE || (kind == VOTE && index == 0))
        })
    }

    /// Appends an incomplete record, as a power cut may leave it. It was never acknowledged.
    pub(crate) fn tear(mut self) {
        let (begin, end) = (*self.records.last().expect("record"), self.end);
        let payload = 64;
        let mut torn = self.bytes[begin..begin + HEAD].to_vec();
        torn[8..12].copy_from_slice(&(payload as u32).to_le_bytes());
        torn[32..36].copy_from_slice(&0xdead_beef_u32.to_le_bytes());
        let checksum = self.head_checksum(end, &torn);
        torn[..4].copy_from_slice(&checksum.to_le_bytes());
        torn.resize(HEAD + payload / 2, 0xaa);
        self.bytes.resize(self.bytes.len().max(end + torn.len()), 0);
        self.bytes[end..end + torn.len()].copy_from_slice(&torn);
        self.write();
    }

    /// Removes the second half of the records, as if they had never been written.
    pub(crate) fn cut(mut self) {
        let from = self.records[self.records.len() / 2];
        self.bytes[from..self.end].fill(0);
        self.write();
    }

    fn write(self) {
        fs::write(&self.path, self.bytes).expect("segment is written");
    }
}

/// Flips a bit of a text in the log. Its member may be running.
pub(crate) fn damage_entry(data: &Path, text: &str) {
    let found = Segment::all(data).into_iter().find_map(|segment| {
        let offset = segment.bytes[..segment.end]
            .windows(text.len())
            .position(|it| it == text.as_bytes())?;
        Some((segment.path, offset))
    });
    let (path, offset) = found.expect("the log has the text");
    super::state::flip(&path, offset);
}

fn name_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

fn word(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}
