//! Closed clusters, users and rights.

mod access;
mod audited_requests;
pub(crate) mod closed;
mod many_tokens;

/// Settings for tests that need the same leader throughout. A short stall then causes no election.
const STEADY: [&str; 2] = ["--election-timeout", "3s"];
