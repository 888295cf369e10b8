//! Background tasks that measure and free space.

pub(crate) mod compaction;
pub(crate) mod monitor;
pub(crate) mod reclaim;
pub(crate) mod retention;
pub(crate) mod voters;
