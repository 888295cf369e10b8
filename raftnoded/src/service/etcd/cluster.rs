//! The state of this member and its cluster, as etcd clients see it.

use std::sync::Arc;

use common::{
    Error,
    types::{NodeId, Role},
};
use raftnoded_state::state_machine::etcd;

use crate::service::{
    access::permit::Permit,
    census::{Census, Other},
    context::replica::Replica,
};

/// A member as the etcd clients of one namespace see it.
pub(crate) struct MemberState {
    pub(crate) leader: Option<NodeId>,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) is_learner: bool,
    /// The size of the namespace. It is full, too, if the cluster is.
    pub(crate) size: etcd::Size,
}

/// Describes the cluster to etcd clients.
pub(crate) struct EtcdCluster {
    replica: Arc<Replica>,
    census: Arc<Census>,
}

impl EtcdCluster {
    pub(crate) fn new(replica: &Arc<Replica>, census: &Arc<Census>) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            census: Arc::clone(census),
        })
    }

    /// Returns whether the leader rejects new data for lack of memory or disk space.
    pub(crate) async fn is_full(&self) -> Result<bool, Error> {
        let consensus = &self.replica.consensus;
        let Some(leader) = consensus.leader().filter(|_| !consensus.leads()) else {
            return Ok(consensus.free_space().read_only().is_some());
        };
        let found = self.census.survey(|member| member.id == leader.id).await?;
        let report = found.first().and_then(Other::current);
        Ok(report.is_some_and(|report| report.status.read_only.is_some()))
    }

    /// Returns the state of this member. The size is 0 unless the sender may see the namespace.
    pub(crate) async fn member_state(
        &self,
        permit: &Permit,
        namespace: &str,
    ) -> Result<MemberState, Error> {
        let replica = &self.replica;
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
            leader: replica.consensus.leader().map(|leader| leader.id),
            committed: view.committed,
            applied: view.applied,
            is_learner: view.role == Role::Learner,
            size,
        })
    }
}
