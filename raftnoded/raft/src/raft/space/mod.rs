//! Free disk space and memory, which decide whether a leader accepts writes that add data.

pub(super) mod free;
pub(super) mod memory;
mod reclaim;

/// How much of the reserve of a full cluster a write may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// None of it: the write adds data.
    Data,
    /// A quarter of it: the write looks like a lock of Redis, but may come from a producer.
    Lock,
    /// Half of it: the write moves a job, takes a lock with a lease, or lets a key expire.
    Work,
    /// All of it: the write frees space, or an operator needs it.
    Control,
}
