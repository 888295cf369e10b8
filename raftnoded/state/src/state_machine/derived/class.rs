//! The class of a write, which decides how far the write may exceed a limit.
//!
//! A full cluster must still finish its jobs and grant its locks. So each limit has an overdraft. Quotas, memory and
//! disks each know the size of theirs, and all divide it by the [one table](Class::overdraft) here.

use common::types::{Condition, Lifetime, Put};
use raftnoded_base::limits::{MAX_CONTENDER_BYTES, MAX_OWNER_BYTES};

/// The purpose of a write. A later class may use more of an overdraft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// It adds data.
    Data,
    /// It looks like a lock of Redis. Producers set such keys to detect duplicates, and must leave room for workers.
    Lock,
    /// It takes or returns a job, takes a lock with a lease, or lets a key expire.
    Work,
    /// It frees space, or an operator needs it.
    Control,
}

impl Class {
    /// Returns the class of a put. One that takes a lock creates a small key that expires.
    ///
    /// That is a key that ends in the id of its lease, or the `SET KEY TOKEN NX PX` of Redis.
    pub fn of(put: &Put) -> Self {
        match put.lifetime {
            _ if put.condition != Some(Condition::Absent) => Self::Data,
            Lifetime::Lease(id)
                if put.value.len() <= MAX_CONTENDER_BYTES && is_contender(&put.key, id) =>
            {
                Self::Work
            }
            Lifetime::Ttl(_) if put.value.len() <= MAX_OWNER_BYTES => Self::Lock,
            Lifetime::Lease(_)
            | Lifetime::Ttl(_)
            | Lifetime::Default
            | Lifetime::Keep
            | Lifetime::Forever
            | Lifetime::Initial(_) => Self::Data,
        }
    }

    /// Returns how far the class may exceed a limit that workers may exceed by `whole`.
    pub fn overdraft(self, whole: u64) -> u64 {
        match self {
            Self::Data => 0,
            Self::Lock => whole / 2,
            Self::Work => whole,
            Self::Control => 2 * whole,
        }
    }
}

/// Returns whether a key of a lease is named like the contender for a lock.
pub(crate) fn is_contender(key: &[u8], lease: u64) -> bool {
    key.ends_with(format!("/{lease:016x}").as_bytes())
}
