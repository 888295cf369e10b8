//! The stream format of snapshots and backups.
//!
//! ```text
//! header    magic "RNODSNAP", version u32, length u32, body (postcard: cluster id, layout
//!           version, applied position, membership), CRC32C of all that
//! block*    tag 1, payload length u32, records u32, CRC32C of the payload, CRC32C of the
//!           13 bytes before it; payload: (key length u32, value length u32, key, value)*
//! trailer   tag 2, records u64, blocks u64, CRC32C of the whole, CRC32C of the trailer
//! ```
//!
//! Numbers are little-endian. The records are in ascending key order. A block ends when it has reached
//! 256 KiB. Equal headers and records give equal streams.
//!
//! The CRC32C of the whole covers the header without its checksum, and each block without the checksum
//! of its head. A CRC of bytes together with their own CRC would not depend on the bytes.
//!
//! A stream is valid only if its trailer is. [`SnapshotReader`] reports an error otherwise. Reader and
//! writer need memory for one block.
//!
//! The checksums detect damage, but not manipulation.

mod encoder;
#[cfg(test)]
mod fuzz;
mod reader;
#[cfg(test)]
mod tests;

use std::{
    io::{self, Read},
    sync::Arc,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use encoder::{Ending, SnapshotEncoder};
pub use reader::SnapshotReader;

/// The version of the stream format.
pub const SNAPSHOT_VERSION: u32 = 1;

/// The version of the layout of the records.
pub const LAYOUT_VERSION: u32 = 3;

/// The layout of the prerelease.
const FIRST_LAYOUT: u32 = 2;

const MAGIC: [u8; 8] = *b"RNODSNAP";
const BLOCK: u8 = 1;
const TRAILER: u8 = 2;
const BLOCK_HEAD: usize = 17;
const TRAILER_LEN: usize = 25;
/// A block ends when its payload has reached this size.
const BLOCK_BYTES: usize = 256 << 10;
/// The maximum size of the header. A thousand members need a tenth of it.
const MAX_HEADER: usize = 1 << 20;

/// A key and its value, as the state machine stores them.
pub type Record = (Arc<[u8]>, Arc<[u8]>);

/// A position in the Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The term of the leader that wrote the entry.
    pub term: u64,
    /// The index of the entry.
    pub index: u64,
}

/// The header of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The id of the cluster.
    pub cluster_id: u128,
    /// The version of the layout of the records.
    pub layout: u32,
    /// The position of the last applied log entry.
    pub applied: Option<Position>,
    /// The membership at that position, as the server encodes it.
    pub membership: Option<Bytes>,
}

/// The size and checksum of a valid snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// The number of records.
    pub records: u64,
    /// The number of blocks.
    pub blocks: u64,
    /// The size of the stream in bytes.
    pub bytes: u64,
    /// The CRC32C of the whole.
    pub checksum: u32,
}

/// A part of a snapshot stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The header.
    Header,
    /// A block, counted from 1.
    Block(u64),
    /// The trailer.
    Trailer,
}

impl std::fmt::Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Part::Header => f.write_str("header"),
            Part::Block(number) => write!(f, "block {number}"),
            Part::Trailer => f.write_str("trailer"),
        }
    }
}

/// Why a snapshot cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The stream is not a snapshot.
    #[error("this is not a raftnode snapshot: it does not begin with \"RNODSNAP\"")]
    NotASnapshot,
    /// A newer program wrote the snapshot.
    #[error(
        "the snapshot has {what} version {found}, this program (raftnode {}) reads up to \
         {supported}; run the newer program that wrote it",
        env!("CARGO_PKG_VERSION")
    )]
    Newer {
        /// `format` or `layout`.
        what: &'static str,
        /// The version in the stream.
        found: u32,
        /// The version that this program supports.
        supported: u32,
    },
    /// The snapshot has an older layout than the reader accepts.
    #[error(
        "the snapshot has layout version {found}, this program reads {LAYOUT_VERSION}: it was \
         written by an older program"
    )]
    OlderLayout {
        /// The version in the stream.
        found: u32,
    },
    /// The stream ends early.
    #[error("the snapshot is truncated in its {part}, at byte {offset}; get a complete copy of it")]
    Truncated {
        /// The part of the stream.
        part: Part,
        /// The size of the stream in bytes.
        offset: u64,
    },
    /// A part of the stream is damaged.
    #[error(
        "the snapshot is damaged in its {part}, which begins at byte {offset}: {reason}; use \
         another copy"
    )]
    Corrupt {
        /// The part of the stream.
        part: Part,
        /// The position of the part in bytes.
        offset: u64,
        /// The reason.
        reason: String,
    },
    /// A record is too large for the format.
    #[error("a record of {bytes} bytes is too large for a snapshot; delete or shrink it")]
    RecordTooLarge {
        /// The size of its key or value.
        bytes: usize,
    },
    /// The membership is too large for the header.
    #[error("the snapshot's header would take {bytes} bytes, more than {MAX_HEADER}")]
    HeaderTooLarge {
        /// The size of the header.
        bytes: usize,
    },
    /// The stream could not be read.
    #[error("cannot read the snapshot after byte {offset}: {source}")]
    Io {
        /// The number of bytes read before.
        offset: u64,
        /// The reason.
        source: io::Error,
    },
}

impl FormatError {
    /// Returns the error code. It does not change between releases.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotASnapshot => "not_a_snapshot",
            Self::Newer { .. } => "newer_format",
            Self::OlderLayout { .. } => "older_format",
            Self::Truncated { .. } => "truncated",
            Self::Corrupt { .. } => "corrupt",
            Self::RecordTooLarge { .. } | Self::HeaderTooLarge { .. } => "too_large",
            Self::Io { .. } => "input",
        }
    }
}

/// Reads a snapshot of any release and checks its format, but not what the records mean. The stream
/// need not be buffered.
///
/// # Errors
/// If the snapshot is not valid.
pub fn verify(stream: impl Read) -> Result<(Header, Summary), FormatError> {
    let mut reader = SnapshotReader::of_any_release(stream)?;
    for record in &mut reader {
        record?;
    }
    reader.finish()
}
