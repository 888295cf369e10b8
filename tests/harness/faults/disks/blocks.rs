//! Damages one whole block in the log files of a stopped member, as a disk does that loses a page.

use std::{
    fs::{self, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use super::{log::Segment, state::files};

/// The size of a block.
const BLOCK: usize = 4096;

const EMPTY: [u8; BLOCK] = [0; BLOCK];

/// The file that tells how far the log was synced. It is outside the directory of the log.
const SEAL: &str = "snapshot/seal";

/// A block of a file.
#[derive(Clone)]
struct Block {
    path: PathBuf,
    number: usize,
}

impl Block {
    fn at(segment: &Segment, offset: usize) -> Self {
        Self {
            path: segment.path().to_owned(),
            number: offset / BLOCK,
        }
    }
}

/// What [`damage`] has done.
pub(crate) struct Damage {
    pub(crate) description: String,
    /// Whether it has hit the header of a segment, without which no record in that file can be read.
    pub(crate) is_header: bool,
}

/// Overwrites a random block of the log with zeros or garbage.
///
/// Most blocks hold only old entries, and are easy to repair. So the end of the log, votes and truncations are hit more
/// often than their share.
pub(crate) fn damage(data: &Path, rng: &mut StdRng) -> Damage {
    let segments = Segment::all(data);
    let (place, candidates) = match rng.random_range(0..4) {
        0 => ("a written block", written(data)),
        1 => ("a vote or a truncation", with_decisions(&segments)),
        _ => ("the last written block", Vec::from_iter(last(&segments))),
    };

    // The records of votes may all have been released with their segments.
    let Some(block) = candidates.choose(rng) else {
        return damage(data, rng);
    };

    let mut bytes = EMPTY;
    let content = if rng.random() {
        rng.fill(&mut bytes[..]);
        "garbage"
    } else {
        "zeros"
    };

    // Damage does not make a file longer.
    let file = OpenOptions::new().write(true).open(&block.path);
    let file = file.expect("a file of the log");
    let start = block.number * BLOCK;
    let length = BLOCK.min(file.metadata().expect("size").len() as usize - start);
    file.write_all_at(&bytes[..length], start as u64)
        .expect("the block is written");

    let name = block.path.file_name().unwrap_or_default().display();
    Damage {
        description: format!("{content} over {place}, number {} of {name}", block.number),
        is_header: block.number == 0 && !block.path.ends_with(SEAL),
    }
}

/// Returns the blocks that are not empty, of any file of the log.
fn written(data: &Path) -> Vec<Block> {
    let mut paths = files(&data.join("wal"));
    paths.extend(Some(data.join(SEAL)).filter(|path| path.exists()));

    let mut blocks = Vec::new();
    for path in paths {
        let bytes = fs::read(&path).expect("a file of the log");
        for (number, content) in bytes.chunks(BLOCK).enumerate() {
            if !EMPTY.starts_with(content) {
                let path = path.clone();
                blocks.push(Block { path, number });
            }
        }
    }
    blocks
}

/// Returns a block for each vote and each truncation.
fn with_decisions(segments: &[Segment]) -> Vec<Block> {
    let mut blocks = Vec::new();
    for segment in segments {
        let offsets = segment.votes_and_truncations();
        blocks.extend(offsets.map(|offset| Block::at(segment, offset)));
    }
    blocks
}

/// Returns the block with the end of the last record.
fn last(segments: &[Segment]) -> Option<Block> {
    let segment = segments.iter().rfind(|segment| segment.len() > 0)?;
    Some(Block::at(segment, segment.used().last()?))
}
