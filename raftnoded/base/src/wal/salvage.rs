//! Reads all that is left of a damaged log, without changing it.
//!
//! The checksum of a header covers its place, so reading can resume at the next valid one. As in a
//! [recovery](super::recovery), the log ends at a bad record that no later one proves to be durable.

use std::{collections::BTreeMap, fs, io, path::Path};

use super::{
    error::OpenError,
    record::{HEADER, Header, Record, RecordPosition, RecordRef, Role},
    segment::{Name, PAGE, Segment, segment_path},
    window::Window,
};

/// A part of a damaged log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found<'a> {
    Record(RecordPosition, RecordRef<'a>),
    /// A record whose payload is lost.
    Header {
        kind: u8,
        term: u64,
        index: u64,
    },
    /// Any number of unknown records.
    Gap,
}

/// The files of a damaged log. All methods block.
pub struct Salvage {
    /// A segment that is lost has no value.
    segments: BTreeMap<u32, Option<Segment>>,
}

impl Salvage {
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        let mut segments = BTreeMap::new();
        for entry in fs::read_dir(dir).map_err(OpenError::io("list", dir))? {
            let name = entry.map_err(OpenError::io("list", dir))?.file_name();
            if let Some(Name::Segment(sequence)) = name.to_str().and_then(Name::parse) {
                let opened = Segment::open_damaged(dir, sequence);
                segments.insert(
                    sequence,
                    opened.map_err(OpenError::io("open", segment_path(dir, sequence)))?,
                );
            }
        }
        // One lost segment stands for all that are missing in a row.
        for sequence in Vec::from_iter(segments.keys().skip(1).copied()) {
            segments.entry(sequence - 1).or_default();
        }
        Ok(Self { segments })
    }

    /// Visits all parts in order.
    pub fn scan(&self, visit: &mut dyn FnMut(Found<'_>)) -> Result<(), OpenError> {
        let proven = self.proven()?;
        for segment in self.segments.values() {
            match segment {
                None => visit(Found::Gap),
                Some(segment) if self.scan_segment(segment, proven, visit)? => {}
                Some(_) => break,
            }
        }
        Ok(())
    }

    /// Returns the position before which all records may have been durable.
    fn proven(&self) -> Result<RecordPosition, OpenError> {
        for (&sequence, segment) in self.segments.iter().rev() {
            let Some(segment) = segment else {
                return Ok(RecordPosition::new(sequence, PAGE));
            };
            let mut window = Window::lenient(segment);
            let (mut offset, mut synced) = (PAGE, 0);
            while let Some((found, header)) = window.next_header(offset)? {
                synced = synced.max(header.synced_upto);
                offset = found + HEADER as u32;
            }
            // An unreadable page may have had a later proof.
            synced = synced.max(window.unreadable_upto());
            if synced >= PAGE {
                return Ok(RecordPosition::new(sequence, synced));
            }
        }
        Ok(RecordPosition::new(0, 0))
    }

    /// Returns where a segment ends, if the link of the next one tells that.
    fn end_of(&self, segment: &Segment) -> Option<u64> {
        let next = self
            .segments
            .get(&segment.sequence.checked_add(1)?)?
            .as_ref()?;
        Some(next.link().ok()??.index)
    }

    /// Visits the parts of a segment. Returns whether the log continues after it.
    fn scan_segment(
        &self,
        segment: &Segment,
        proven: RecordPosition,
        visit: &mut dyn FnMut(Found<'_>),
    ) -> Result<bool, OpenError> {
        let mut window = Window::lenient(segment);
        let (mut offset, end) = (PAGE, self.end_of(segment));

        while Some(u64::from(offset)) != end {
            let position = RecordPosition::new(segment.sequence, offset);
            let header = window.header(offset)?;

            if let Some(header) = header
                && let Some(bytes) = window.get(offset, header.size())?
                && header.payload_matches(bytes)
            {
                // The record is sound.
                if header.role == Role::Data {
                    visit(Found::Record(position, header.view(bytes)));
                }
                offset += header.size() as u32;
            } else if position >= proven {
                // The record is bad, and nothing proves that it was durable. So the log ends here.
                return Ok(false);
            } else if let Some(
                header @ Header {
                    kind, term, index, ..
                },
            ) = header
            {
                // Only the payload is lost. The header tells where the next record starts.
                visit(Found::Header { kind, term, index });
                offset = offset.saturating_add(header.size() as u32);
            } else {
                // The header is lost, so resume at the next valid one.
                visit(Found::Gap);
                match window.next_header(offset)? {
                    Some((next, _)) => offset = next,
                    None => break,
                }
            }
        }

        Ok(true)
    }

    /// Reads a record that a scan has found.
    pub fn read(&self, position: RecordPosition) -> io::Result<Record> {
        let changed = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the record at {position} has changed"),
            )
        };
        let segment = self
            .segments
            .get(&position.segment())
            .and_then(Option::as_ref)
            .ok_or_else(changed)?;
        let mut bytes = vec![0; HEADER];
        segment.read_at(&mut bytes, position.offset())?;
        let header = Header::decode(&bytes, segment.seed, position.offset()).ok_or_else(changed)?;
        bytes.resize(header.size(), 0);
        segment.read_at(&mut bytes, position.offset())?;
        if !header.payload_matches(&bytes) {
            return Err(changed());
        }
        Ok(header.share(&bytes.into(), 0))
    }
}
