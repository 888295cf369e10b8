//! The reads and watches of etcd clients. Each member answers them from its own state. Writes are
//! commands, and have their own [rules](super::rules::etcd).
//!
//! - [`ranges`]: ranges, and transactions that only read.
//! - [`revisions`]: the revisions that replies name.
//! - [`cluster`]: the members and their state.
//! - [`leases`]: the state of leases.
//! - [`watches`]: the watches of one stream.
//! - [`sifting`]: the scans that the watches of all streams share.
//!
//! # Invariants
//!
//! A member shows no state that is older than a revision that it has told a client, unless it is cut off from the
//! leader. A follower replies to a write before it has applied it, so it waits in the next read instead. Most
//! writes then wait for nothing.

pub(super) mod cluster;
pub(super) mod leases;
pub(super) mod ranges;
pub(super) mod revisions;
pub(super) mod sifting;
pub(super) mod watches;

use common::{Error, Rejection};

pub(crate) use cluster::MemberState;
pub(crate) use revisions::Header;
pub(crate) use watches::{Update, WatchId, WatchOptions, Watches};

/// Returns whether a member may fail like this only because it lags.
fn may_be_behind(error: &Error) -> bool {
    matches!(
        error,
        Error::Rejected(Rejection::NamespaceNotFound { .. })
            | Error::RevisionUnavailable {
                is_future: true,
                ..
            }
    )
}
