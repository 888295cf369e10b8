//! Background tasks that keep the disk and the memory from filling up.
//!
//! The log grows with every write, so [`compaction`] replaces its start by a snapshot. [`retention`] spares what a
//! follower still needs. The [`monitor`] stops writes before the space runs out. [`reclaim`] then turns deletes into
//! free space, and [`voters`] says how much caches and histories must give up.

pub(crate) mod compaction;
pub(crate) mod monitor;
pub(crate) mod reclaim;
pub(crate) mod retention;
pub(crate) mod voters;
