//! The keys of the contenders for a lock, and the query for its holder.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::{LeaseId, Revision};

/// Asks for the first place in the queue of a lock. A place lasts as long as its lease, even if its key is gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstPlace {
    pub namespace: String,
    /// The name of the lock, and a slash.
    pub prefix: Bytes,
}

/// A place in the queue of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The revision that has created the key of the contender.
    pub token: Revision,
    pub lease: LeaseId,
}

/// Returns the key of a contender, `NAME/LEASE`, from the prefix `NAME/`.
pub fn contender_key(prefix: &[u8], lease: LeaseId) -> Bytes {
    [prefix, digits_of(lease).as_bytes()].concat().into()
}

/// Returns the prefix `NAME/`, if a key with this lease is that of a contender.
pub fn lock_prefix(key: &[u8], lease: LeaseId) -> Option<&[u8]> {
    let prefix = key.strip_suffix(digits_of(lease).as_bytes())?;
    prefix.ends_with(b"/").then_some(prefix)
}

fn digits_of(lease: LeaseId) -> String {
    format!("{lease:016x}")
}
