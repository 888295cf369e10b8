//! Hashes by which members compare their data.
//!
//! They are FNV-1a with 64 bits. That finds members that differ by accident, and does not resist an attacker. Members
//! of different releases compare a [`Digest`], so its value and its extent must never change.

use std::ops::Bound;

use raftnoded_base::engine::{EngineError, RawKey, Reader};
use serde::{Deserialize, Serialize};

use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::record::scan;

/// A part ends after this many bytes.
const PART_BYTES: u64 = 16 << 20;

/// Each record counts as this many more bytes, because reading it takes time.
const RECORD_BYTES: u64 = 100;

/// The start of a part must fit in a handshake.
const MAX_START: usize = 16 << 10;

const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0000_0100_0000_01b3;

/// Adds bytes to a hash, with their length.
fn feed(hash: u64, bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
    let length = (bytes.len() as u64).to_le_bytes();
    bytes.iter().fold(length.iter().fold(hash, step), step)
}

/// Returns the hash of some bytes.
pub fn hash_bytes(bytes: &[u8]) -> u64 {
    feed(OFFSET_BASIS, bytes)
}

/// Returns a hash of the replicated data, without the applied position and the membership. Members
/// that applied the same log entries have the same hash. It reads all data.
pub fn hash(reader: &dyn Reader) -> Result<u64, EngineError> {
    scan(reader, keys::data(), false).try_fold(OFFSET_BASIS, |hash, record| {
        record.map(|(key, value)| feed(feed(hash, &key), &value))
    })
}

/// The summary of a part of the data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    hash: u64,
    /// The number of records.
    pub records: u64,
    /// The size of their keys and values.
    pub bytes: u64,
    /// The start of the next part, unless this is the last one.
    pub next: Option<Vec<u8>>,
}

/// Returns the digest of the part that begins at `start`. The first part has an empty start.
pub fn digest(reader: &dyn Reader, start: &[u8]) -> Result<Digest, EngineError> {
    digest_up_to(reader, start, PART_BYTES)
}

pub(crate) fn digest_up_to(
    reader: &dyn Reader,
    start: &[u8],
    limit: u64,
) -> Result<Digest, EngineError> {
    let mut range = keys::data();
    if !start.is_empty() {
        range.0 = Bound::Included(start.into());
    }
    // Members that were converted from the prerelease may differ in it. No reply depends on it.
    let exempt = Key::Swept.encode();
    let mut digest = Digest {
        hash: OFFSET_BASIS,
        ..Digest::default()
    };
    let mut last = RawKey::default();
    for record in scan(reader, range, false) {
        let (key, value) = record?;
        if key == exempt {
            continue;
        }
        if digest.bytes + digest.records * RECORD_BYTES >= limit {
            let shared = last.iter().zip(key.iter()).take_while(|(a, b)| a == b);
            let shared = shared.count();
            if shared < MAX_START {
                digest.next = Some(key.iter().take(shared + 1).copied().collect());
                break;
            }
        }
        digest.hash = feed(feed(digest.hash, &key), &value);
        digest.records += 1;
        digest.bytes += (key.len() + value.len()) as u64;
        last = key;
    }
    Ok(digest)
}
