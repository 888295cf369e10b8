//! The background jobs of a member that has joined, except those of [backups](super::backup).

pub(super) mod cache_reports;
mod histories;
pub(super) mod large_changes;
pub(super) mod pools;
pub(super) mod quota;
pub(super) mod settings;
pub(super) mod takeovers;
