//! Writes, reads and watches.

pub(super) mod admission;
pub(super) mod bitmap_events;
pub(super) mod cache_reads;
pub(super) mod compat;
pub(super) mod erasure;
pub(super) mod history;
pub(super) mod large_change;
pub(super) mod large_read;
pub(super) mod query;
pub(super) mod read;
pub(super) mod script;
pub(super) mod watch;
pub(super) mod write;
