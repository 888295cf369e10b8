//! The content of a log file. It is a [snapshot stream](common::snapshot), which gives it checksums.
//!
//! ```text
//! link     key: empty           value: the hash of the entry before the first (u32), or nothing if it is unknown
//! entry*   key: index (u64)     value: kind (u8), term (u64), payload
//! ```
//!
//! Numbers are big-endian. No state has such keys, so no program takes a log file for a backup.

use bytes::Bytes;
use common::snapshot::{
    FormatError, Header, LAYOUT_VERSION, Position, SnapshotEncoder, SnapshotReader,
};
use raftnoded_raft::RawEntry;

use super::LogFile;

/// Returns the hash of an entry. A command has its time in milliseconds, so equal commands of two clusters differ.
pub(crate) fn hash(entry: &RawEntry) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&head(entry)), &entry.payload)
}

/// Returns the bytes of a record before the payload.
fn head(entry: &RawEntry) -> [u8; 9] {
    let mut head = [entry.kind; 9];
    head[1..].copy_from_slice(&entry.position.term.to_be_bytes());
    head
}

/// Encodes a log file in memory.
pub(crate) struct LogWriter {
    encoder: SnapshotEncoder,
    chunks: Vec<Bytes>,
    /// The first index and the last entry.
    range: Option<(u64, RawEntry)>,
    /// The value of the current record.
    value: Vec<u8>,
}

impl LogWriter {
    /// Starts a file. `previous` is the hash of the entry before its first one.
    pub(crate) fn new(cluster_id: u128, previous: Option<u32>) -> Result<Self, FormatError> {
        let (mut encoder, header) = SnapshotEncoder::new(&Header {
            cluster_id,
            layout: LAYOUT_VERSION,
            applied: None,
            membership: None,
        })?;
        let link = previous.map_or_else(Vec::new, |hash| hash.to_be_bytes().to_vec());
        let mut chunks = vec![Bytes::from(header)];
        chunks.extend(encoder.push(&[], &link)?.map(Bytes::from));
        Ok(Self {
            encoder,
            chunks,
            range: None,
            value: Vec::new(),
        })
    }

    /// Adds the next entry.
    pub(crate) fn push(&mut self, entry: RawEntry) -> Result<(), FormatError> {
        let index = entry.position.index;
        self.value.clear();
        self.value.extend_from_slice(&head(&entry));
        self.value.extend_from_slice(&entry.payload);
        let block = self.encoder.push(&index.to_be_bytes(), &self.value)?;
        self.chunks.extend(block.map(Bytes::from));
        let first = self.range.as_ref().map_or(index, |(first, _)| *first);
        self.range = Some((first, entry));
        Ok(())
    }

    /// Returns the size of the complete blocks.
    pub(crate) fn bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }

    /// Returns the file and its content, unless it has no entry. `date` is that of its last entry.
    pub(crate) fn finish(
        mut self,
        date: u64,
    ) -> Result<Option<(LogFile, Vec<Bytes>)>, FormatError> {
        let Some((first, last)) = self.range else {
            return Ok(None);
        };
        let ending = self.encoder.finish()?;
        self.chunks.extend(ending.block.map(Bytes::from));
        self.chunks.push(ending.trailer.into());
        let file = LogFile {
            first,
            last: last.position.index,
            date: date - date % 1000,
            hash: hash(&last),
            bytes: ending.summary.bytes,
        };
        Ok(Some((file, self.chunks)))
    }
}

/// A log file whose checksums are correct, and which has the entries that its name says.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LogContent {
    pub(crate) cluster_id: u128,
    /// The [`hash`] of the entry before the first. It is unknown after a gap.
    pub(crate) previous: Option<u32>,
    pub(crate) entries: Vec<RawEntry>,
}

impl LogContent {
    /// Decodes and checks a file.
    ///
    /// # Errors
    /// If the file is invalid. The message does not include its name.
    pub(crate) fn decode(file: &LogFile, bytes: &[u8]) -> Result<Self, String> {
        let describe = |error: FormatError| error.to_string();
        let not_a_log = || "it is not a log file".to_owned();
        let mut reader = SnapshotReader::new(bytes).map_err(describe)?;
        let cluster_id = reader.header().cluster_id;
        let (key, link) = reader.next().ok_or_else(not_a_log)?.map_err(describe)?;
        let previous = match (&*key, &*link) {
            ([], []) => None,
            ([], &[a, b, c, d]) => Some(u32::from_be_bytes([a, b, c, d])),
            _ => return Err(not_a_log()),
        };
        let entries = reader.map(|record| {
            let (key, value) = record.map_err(describe)?;
            entry_of(&key, &value).ok_or_else(not_a_log)
        });
        let entries: Vec<RawEntry> = entries.collect::<Result<_, _>>()?;
        let indexes = entries.iter().map(|entry| entry.position.index);
        if !indexes.eq(file.first..=file.last) || entries.last().map(hash) != Some(file.hash) {
            return Err("it has other entries than its name says".to_owned());
        }
        Ok(Self {
            cluster_id,
            previous,
            entries,
        })
    }
}

/// Decodes a record of a log file. Returns `None` unless it is an entry.
pub(crate) fn entry_of(key: &[u8], value: &[u8]) -> Option<RawEntry> {
    let index = u64::from_be_bytes(key.try_into().ok()?);
    let (&kind, rest) = value.split_first()?;
    let (term, payload) = rest.split_first_chunk()?;
    let term = u64::from_be_bytes(*term);
    Some(RawEntry {
        position: Position { term, index },
        kind,
        payload: Bytes::copy_from_slice(payload),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(payload: &'static str) -> Vec<RawEntry> {
        let entry = |index| RawEntry::of_command(Position { term: 2, index }, payload.into());
        (255..258).map(entry).collect()
    }

    fn encoded(previous: Option<u32>, entries: &[RawEntry]) -> (LogFile, Vec<u8>) {
        let mut writer = LogWriter::new(9, previous).unwrap();
        for entry in entries {
            writer.push(entry.clone()).unwrap();
        }
        let (file, chunks) = writer.finish(1999).unwrap().unwrap();
        (file, chunks.concat())
    }

    #[test]
    fn a_file_is_read_back() {
        for previous in [None, Some(7)] {
            let (file, bytes) = encoded(previous, &entries("put"));
            assert_eq!((file.first, file.last, file.date), (255, 257, 1000));
            assert_eq!(file.bytes, bytes.len() as u64);
            let expected = LogContent {
                cluster_id: 9,
                previous,
                entries: entries("put"),
            };
            assert_eq!(LogContent::decode(&file, &bytes), Ok(expected));
            assert!(raftnoded_state::state_machine::verify(&bytes[..]).is_err());
        }
    }

    #[test]
    fn a_damaged_or_renamed_file_is_refused() {
        let (file, bytes) = encoded(Some(7), &entries("put"));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(LogContent::decode(&file, &damaged).is_err(), "{at}");
            assert!(LogContent::decode(&file, &bytes[..at]).is_err(), "{at}");
        }
        for other in [&entries("delete"), &entries("put")[1..]] {
            assert!(LogContent::decode(&file, &encoded(None, other).1).is_err());
        }
    }
}
