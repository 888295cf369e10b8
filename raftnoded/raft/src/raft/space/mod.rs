//! Free disk space and memory, which decide whether a leader accepts writes that add data.

pub(super) mod free;
pub(super) mod memory;
mod reclaim;
pub(super) mod voters;
