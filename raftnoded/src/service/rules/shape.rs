//! The shapes of writes, and their prerequisites. The path of a write knows these instead of single commands.

use common::{protocol::etcd, types::LeaseId};

/// How the leader [admits](crate::service::requests::admission) a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Its cost alone decides.
    Plain,
    /// If its cost does not fit, a rehearsal may still admit it by its net effect.
    Whole,
    /// It may be larger than other requests. It counts as `Whole` if its steps belong together.
    Run { is_whole: bool },
    /// It runs in pieces if it is large, so the stored data cannot make it take much memory.
    Divisible,
}

/// Something that must happen before a write enters the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prerequisite<'a> {
    /// The user must have the right to delete each key of a lease.
    Revocation(RevokedLease<'a>),
    /// Its scripts must run in a rehearsal.
    Scripts,
    /// A rehearsal must check its watched keys.
    WatchedKeys,
    /// Expired keys must be removed. A purge would miss their values, and a history would get them later.
    Expiry,
}

impl Prerequisite<'_> {
    /// Returns whether the write enters the log only through a rehearsal.
    pub(crate) fn is_rehearsal(self) -> bool {
        matches!(self, Self::Scripts | Self::WatchedKeys)
    }
}

/// A lease that a command revokes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RevokedLease<'a> {
    Native(LeaseId),
    /// A lease in an etcd namespace.
    Etcd(&'a str, etcd::LeaseId),
}
