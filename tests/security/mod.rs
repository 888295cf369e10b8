//! Closed clusters, users and rights.

mod access;
mod accounts;
mod audited_requests;
pub(crate) mod closed;
mod many_tokens;
