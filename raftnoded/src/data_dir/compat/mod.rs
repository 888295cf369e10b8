//! Converts the data directories and backups of the prerelease to the formats of release 0.1, which followed it.
//!
//! ```text
//! directory   builds the new files beside the old ones, and swaps them
//! backup      converts a backup while it is read
//! identity    identity.toml
//! log         the Raft log
//! replay      the effect that each command had in the prerelease
//! command     commands of version 2
//! state       the state of both stores
//! records     records of layout 2
//! members     memberships
//! sweep       makes the last record equal on all members
//! ```
//!
//! Each member converts its own state, and the log entries after it. Terms, indexes and votes stay,
//! so Raft decides about entries that were not committed.
//!
//! # Invariants
//!
//! - A converted entry depends only on the log up to it. So a member may get it from any other.
//! - Applying a converted entry to a converted state gives the conversion of the next old state. So
//!   the members may have snapshots at different indexes. [`mod@sweep`] handles the one exception.
//! - The old files are never changed or deleted.
//!
//! # Caveats
//!
//! - Client sessions are dropped. The clients of the prerelease cannot connect anyway.
//! - The log is purged up to the state, because earlier entries cannot be replayed.
//! - Old entries have no date. Their events have the date 0.

mod backup;
mod command;
mod directory;
mod identity;
mod log;
mod members;
mod records;
mod replay;
mod state;
mod sweep;
#[cfg(test)]
mod tests;

pub(crate) use backup::read_backup;
pub(crate) use directory::{convert_in_place, convert_into, resume};
pub(crate) use identity::{is_old, read_identity};
pub(crate) use sweep::sweep;

/// The result of a step. The entry points add the path and the advice to an error.
type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;
