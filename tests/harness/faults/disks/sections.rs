//! Offsets in the sections of a snapshot file (see `common::snapshot`).

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Size of magic number, version and length.
const PREFIX: usize = 16;

const CHECKSUM: usize = 4;

/// Size of a block header.
const BLOCK_HEAD: usize = 17;

const TRAILER: usize = 25;

/// Returns the path of the memory store's snapshot.
pub(crate) fn snapshot(data: &Path) -> PathBuf {
    data.join("snapshot/current.snap")
}

/// Returns an offset in each section of a snapshot file.
pub(crate) fn offsets(path: &Path) -> Vec<(&'static str, usize)> {
    let bytes = fs::read(path).expect("snapshot");
    let body = bytes[12..PREFIX].try_into().expect("four bytes");
    let first_block = PREFIX + u32::from_le_bytes(body) as usize + CHECKSUM;
    assert!(
        bytes.len() > first_block + BLOCK_HEAD + TRAILER,
        "a snapshot with a block"
    );
    vec![
        ("the magic number", 3),
        ("the header", PREFIX + 2),
        ("the checksum of the header", first_block - 1),
        ("the head of a block", first_block + 6),
        ("the content of a block", first_block + BLOCK_HEAD + 5),
        ("the trailer", bytes.len() - TRAILER + 3),
        ("the last byte", bytes.len() - 1),
    ]
}

/// Flips a bit of a file.
pub(crate) fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).expect("file");
    bytes[offset] ^= 1;
    fs::write(path, bytes).expect("file is written");
}
