//! The reads and watches of etcd clients. Each member answers them from its own state. Writes are
//! commands, and have their own [rules](super::rules::etcd).
//!
//! - [`ranges`]: ranges, and transactions that only read.
//! - [`leases`]: the state of leases.
//! - [`watches`]: the watches of one stream.
//! - [`sifting`]: the scans that the watches of all streams share.
//!
//! # Invariants
//!
//! A member shows no state that is older than a revision that it has told a client, unless it is cut off from the
//! leader. A follower replies to a write before it has applied it, so it waits in the next read instead. Most
//! writes then wait for nothing.

mod leases;
mod ranges;
mod sifting;
mod watches;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use common::{
    Error, Rejection,
    protocol::etcd::{DEFAULT_NAMESPACE, Txn},
    types::{Member, NodeId, Revision, Role},
};
use raftnoded_state::state_machine::etcd::{self, Counts};

use super::{
    Call, Identity, Other, Replica, Service,
    access::Need,
    budget::{ALLOWANCE, Account, Reserved, size},
};

pub(crate) use watches::{Update, WatchId, WatchOptions, Watches};

/// How often a read that waits for a revision checks that the leader is still heard.
const CONTACT_CHECK: Duration = Duration::from_millis(100);

/// The state that all etcd clients of a member share.
#[derive(Default)]
pub(super) struct Shared {
    /// The highest revision in a reply.
    announced: AtomicU64,
    counts: Arc<Counts>,
    sifting: sifting::Sifting,
}

/// The fields that each reply has.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Header {
    pub(crate) cluster: u64,
    pub(crate) member: NodeId,
    pub(crate) revision: Revision,
    pub(crate) term: u64,
}

/// A member as the etcd clients of one namespace see it.
pub(crate) struct MemberState {
    pub(crate) leader: Option<NodeId>,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) is_learner: bool,
    /// The size of the namespace. It is full, too, if the cluster is.
    pub(crate) size: etcd::Size,
}

impl Service {
    /// Returns the namespace of a sender's etcd requests. It need not exist.
    pub(crate) async fn etcd_namespace(&self, sender: Identity) -> Result<String, Error> {
        let permit = self.permit(sender, Need::Token).await?;
        Ok(permit.etcd().unwrap_or(DEFAULT_NAMESPACE).to_owned())
    }

    /// Reserves the memory of a decoded transaction. The bytes of a large one are counted as an upload.
    pub(crate) fn admit_etcd(account: &Account, txn: &Txn) -> Result<Reserved, Error> {
        account.reserve_request(size::encoded(txn).min(ALLOWANCE) + txn.parts() * size::PART_BYTES)
    }

    /// Returns the header of a reply with this revision. Later reads on this member will include the revision.
    pub(crate) fn etcd_header(&self, revision: Revision) -> Header {
        self.etcd.announced.fetch_max(revision, Relaxed);
        let of = |replica: &Arc<Replica>| Header {
            // To clients, 0 means that the id is unknown.
            cluster: ((replica.cluster_id >> 64) as u64 ^ replica.cluster_id as u64).max(1),
            member: replica.consensus.node_id(),
            revision,
            term: replica.consensus.term(),
        };
        self.lifecycle.joined().map(of).unwrap_or_default()
    }

    /// Returns the highest revision that this member has applied, or has told a client.
    pub(crate) fn etcd_revision(&self) -> Revision {
        let applied = self
            .lifecycle
            .joined()
            .map_or(0, |it| it.consensus.applied());
        applied.max(self.etcd.announced.load(Relaxed))
    }

    /// Waits until this member has applied what it has told its clients, unless it is cut off.
    async fn await_announced(&self, call: &Call) -> Result<(), Error> {
        let (consensus, wanted) = (&self.replica()?.consensus, self.etcd_revision());
        while consensus.applied() < wanted && !self.is_stalled() {
            if !call.has_time() {
                return Err(call.timed_out());
            }
            let until = call.reply_deadline().min(Instant::now() + CONTACT_CHECK);
            consensus.wait_for_applied(wanted, until).await;
        }
        Ok(())
    }

    /// Returns whether the leader rejects new data for lack of memory or disk space.
    pub(crate) async fn is_full(&self) -> Result<bool, Error> {
        let consensus = &self.replica()?.consensus;
        let Some(leader) = consensus.leader().filter(|_| !consensus.leads()) else {
            return Ok(consensus.free_space().read_only().is_some());
        };
        let found = self.census.survey(|it| it.id == leader.id).await?;
        let report = found.first().and_then(Other::current);
        Ok(report.is_some_and(|it| it.status.read_only.is_some()))
    }

    /// Returns the members. Each client needs them, so that takes no grant.
    pub(crate) async fn etcd_members(&self, is_linearizable: bool) -> Result<Vec<Member>, Error> {
        if is_linearizable {
            self.catch_up().await?;
        }
        Ok(self.replica()?.consensus.members())
    }

    /// Returns the state of this member. The size is 0 unless the sender may see the namespace.
    pub(crate) async fn etcd_member_state(
        &self,
        (sender, namespace): (Identity, &str),
    ) -> Result<MemberState, Error> {
        let (permit, replica) = (self.permit(sender, Need::Token).await?, self.replica()?);
        let mut size = match etcd::size(&*replica.engine.snapshot(), namespace) {
            Ok(size) if permit.shows(namespace) => size,
            // Its writes would tell that anyway.
            Ok(size) if permit.writes_in(namespace) => etcd::Size { bytes: 0, ..size },
            Err(error) if !error.is_refusal() => return Err(error.into()),
            Ok(_) | Err(_) => etcd::Size::default(),
        };
        size.is_full |= self.is_full().await?;
        let view = replica.consensus.view();
        Ok(MemberState {
            leader: replica.consensus.leader().map(|it| it.id),
            committed: view.committed,
            applied: view.applied,
            is_learner: view.role == Role::Learner,
            size,
        })
    }
}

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
