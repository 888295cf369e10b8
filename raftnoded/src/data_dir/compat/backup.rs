//! Converts a backup while it is read, one block at a time.

use std::io::{self, Cursor, Read};

use common::snapshot::{SnapshotEncoder, SnapshotReader};
use raftnoded_state::state_machine::{LAYOUT_VERSION, layout::keys::Key};

use super::{
    Result, members,
    records::{self, OLD_LAYOUT},
};

/// More than the largest header.
const PEEK_BYTES: u64 = 2 << 20;

/// Returns a backup in the current layout. Any stream that is no backup of the prerelease stays as it is.
pub(crate) fn read_backup<'a>(mut stream: impl Read + 'a) -> Result<Box<dyn Read + 'a>> {
    let mut start = Vec::new();
    stream.by_ref().take(PEEK_BYTES).read_to_end(&mut start)?;
    let is_old = SnapshotReader::of_any_release(&start[..])
        .is_ok_and(|reader| reader.header().layout == OLD_LAYOUT);
    let stream = Cursor::new(start).chain(stream);
    if !is_old {
        return Ok(Box::new(stream));
    }
    let old = SnapshotReader::of_any_release(stream)?;
    let mut header = old.header().clone();
    header.layout = LAYOUT_VERSION;
    if let Some(membership) = &mut header.membership {
        *membership = members::convert_applied(membership)?.into();
    }
    let (encoder, chunk) = SnapshotEncoder::new(&header)?;
    Ok(Box::new(Converter {
        old,
        encoder: Some(encoder),
        chunk: Cursor::new(chunk),
    }))
}

struct Converter<R> {
    old: SnapshotReader<R>,
    /// `None` after the end or an error, so that a damaged backup gets no valid trailer.
    encoder: Option<SnapshotEncoder>,
    chunk: Cursor<Vec<u8>>,
}

impl<R: Read> Converter<R> {
    /// Returns the next chunk, which is empty at the end.
    fn next_chunk(&mut self) -> Result<Vec<u8>> {
        let Some(mut encoder) = self.encoder.take() else {
            return Ok(Vec::new());
        };
        for record in &mut self.old {
            let (encoded, value) = record?;
            let key = Key::decode(&encoded)?;
            if !records::is_session(key)
                && let Some(block) = encoder.push(&encoded, &records::convert(key, &value)?)?
            {
                self.encoder = Some(encoder);
                return Ok(block);
            }
        }
        let ending = encoder.finish()?;
        Ok([ending.block.unwrap_or_default(), ending.trailer].concat())
    }
}

impl<R: Read> Read for Converter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.position() == self.chunk.get_ref().len() as u64 {
            self.chunk = Cursor::new(self.next_chunk().map_err(io::Error::other)?);
        }
        self.chunk.read(buffer)
    }
}
