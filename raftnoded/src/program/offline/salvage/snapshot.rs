//! Reads the sound blocks of a damaged [snapshot](common::snapshot).

use std::{
    fs::File,
    io::{self, Read},
    mem,
    os::unix::fs::FileExt,
    path::Path,
};

use common::snapshot::{SnapshotEncoder, SnapshotReader};

use crate::{
    engine::{Engine, Memory, RawKey, remains::Remains},
    state_machine::{Header, LAYOUT_VERSION, records_of},
};

/// The first bytes of a block and of the trailer, and the size of the trailer.
const BLOCK: u8 = 1;
const TRAILER: u8 = 2;
const TRAILER_BYTES: usize = 25;

/// The bytes that are read at once. An unreadable sector costs no more than that.
const PIECE_BYTES: usize = 64 << 10;

/// Returns what is left of a snapshot. A member that has no file has taken no snapshot yet.
pub(super) fn remains(path: &Path) -> io::Result<Remains> {
    let bytes = match read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(Remains::with_gaps(Memory::new(), Vec::new()));
        }
        bytes => bytes?,
    };
    // `end` is that of the last sound part.
    let (mut records, mut end) = match SnapshotReader::new(&bytes[..]) {
        Ok(reader) => (records_of(reader.header()), reader.offset() as usize),
        Err(_) => (Vec::new(), 0),
    };
    // Each block has its own checksums, so it can follow any header.
    let header = Header {
        cluster_id: 0,
        layout: LAYOUT_VERSION,
        applied: None,
        membership: None,
    };
    let (_, head) = SnapshotEncoder::new(&header).map_err(io::Error::other)?;
    let mut gaps = Vec::new();
    for (start, tag) in bytes.iter().enumerate() {
        if start < end || *tag != BLOCK {
            continue;
        }
        let stream = Read::chain(&head[..], &bytes[start..]);
        let mut reader = SnapshotReader::new(stream).map_err(io::Error::other)?;
        let mut follows_gap = start > end;
        while let Some(Ok((key, value))) = reader.next() {
            let (key, last) = (RawKey::from(&key[..]), records.last().map(|it| &it.0));
            // A value may contain a snapshot.
            if last >= Some(&key) {
                break;
            }
            if mem::take(&mut follows_gap) {
                gaps.push((last.cloned(), Some(key.clone())));
            }
            records.push((key, value));
            end = start + reader.offset() as usize - head.len();
        }
    }
    if bytes.len() != end + TRAILER_BYTES || bytes[end] != TRAILER {
        gaps.push((records.last().map(|it| it.0.clone()), None));
    }
    drop(bytes);
    let memory = Memory::new();
    let loaded = memory.replace(&mut records.into_iter().map(Ok));
    loaded.map_err(io::Error::other)?;
    Ok(Remains::with_gaps(memory, gaps))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = vec![0; file.metadata()?.len() as usize];
    for (number, piece) in bytes.chunks_mut(PIECE_BYTES).enumerate() {
        // The checksums reveal what is missing.
        let _ = file.read_exact_at(piece, (number * PIECE_BYTES) as u64);
    }
    Ok(bytes)
}
