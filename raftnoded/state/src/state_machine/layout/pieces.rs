//! Large replies, stored as several records.
//!
//! RocksDB copies a record whole at each flush and compaction, and caches no large block. Records of 8 MiB
//! took hundreds of MiB there.

use raftnoded_base::engine::{Batch, EngineError, Reader, Record, Slice, join};

use super::keys::Key;

/// The size of each piece except the last one, which is shorter and may be empty.
const PIECE: usize = 256 << 10;

/// Stores bytes under the keys of the numbers from 0 on.
pub fn put(batch: &mut Batch<'_>, key: impl Fn(u32) -> Key<'static>, bytes: &[u8]) {
    records(key, bytes).for_each(|(place, piece)| batch.put(place, piece));
}

/// Returns the records that [`put`] stores.
pub fn records(key: impl Fn(u32) -> Key<'static>, bytes: &[u8]) -> impl Iterator<Item = Record> {
    let (whole, last) = bytes.as_chunks::<PIECE>();
    let pieces = whole.iter().map(|piece| &piece[..]).chain([last]);
    (0..)
        .zip(pieces)
        .map(move |(number, piece)| (key(number).encode(), piece.into()))
}

/// Returns the bytes, unless a piece is missing.
pub fn get(
    reader: &dyn Reader,
    key: impl Fn(u32) -> Key<'static>,
) -> Result<Option<Slice>, EngineError> {
    let mut pieces = Vec::new();
    while pieces.last().is_none_or(|last: &Slice| last.len() == PIECE) {
        match reader.get(&key(pieces.len() as u32).encode())? {
            Some(piece) => pieces.push(piece),
            None => return Ok(None),
        }
    }
    let pieces: Vec<&[u8]> = pieces.iter().map(AsRef::as_ref).collect();
    Ok(Some(join(&pieces)))
}

/// Deletes the pieces of `size` bytes.
pub fn delete(batch: &mut Batch<'_>, key: impl Fn(u32) -> Key<'static>, size: u64) {
    for number in 0..=size / PIECE as u64 {
        batch.delete(key(number as u32).encode());
    }
}

#[cfg(test)]
mod tests {
    use raftnoded_base::engine::Memory;

    use super::*;

    #[test]
    fn pieces_are_read_back_and_deleted() {
        let (engine, key) = (Memory::new(), |number| Key::ReplyPiece(1, 2, number));
        for size in [0, PIECE - 1, PIECE, 2 * PIECE + 1] {
            let mut batch = Batch::new(&engine);
            let bytes: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
            put(&mut batch, key, &bytes);
            assert!(get(&batch, key).unwrap().as_deref() == Some(&bytes[..]));
            delete(&mut batch, key, size as u64);
            assert!(batch.writes().iter().all(|(_, value)| value.is_none()));
        }
    }
}
