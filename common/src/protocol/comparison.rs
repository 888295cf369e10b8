//! The comparison of the members' data.

use serde::{Deserialize, Serialize};

/// Asks a member for its [`Comparison`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compare {
    /// Only reports.
    Progress,
    /// Starts a new one first.
    Start,
    /// Starts a new one first, at the pace of the regular one.
    StartSlowly,
}

/// The latest comparison that a member has started. Members are given by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    pub is_running: bool,
    /// The records that were compared, and their size.
    pub records: u64,
    pub bytes: u64,
    /// An estimate of the size of all records.
    pub expected_bytes: u64,
    /// The members that have missed some of the records, each with the reason.
    pub absent: Vec<(String, String)>,
    /// Why it has ended early.
    pub failure: Option<String>,
}
