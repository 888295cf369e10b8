//! What only a member of 0.6 sends. It must be readable, but this release compares [lineages](super::Side) instead.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::MemberId;

/// A log entry, with hashes of its content and of how its term began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub index: u64,
    pub term: u64,
    pub hash: Option<u64>,
    pub origin: Option<u64>,
}

/// The last membership that a member has applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestry {
    pub asker: MemberId,
    pub membership: u64,
    pub entry: Option<Mark>,
    pub highest_id: u64,
    pub seats: BTreeMap<u64, Seat>,
}

/// The node that has an id in a membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    pub incarnation: u64,
    pub votes: bool,
}
