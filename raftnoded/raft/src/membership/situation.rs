//! Collects what the leader knows of its members, for the [`plan`](super::plan).

use std::collections::{BTreeMap, BTreeSet};

use raftnoded_base::process::disk::Level;

use super::plan::ClusterView;
use crate::{
    core::{consensus::Consensus, replication::Replication},
    types::MemberInfo,
};

/// Returns the situation of the cluster, as this member sees it now.
pub(super) fn current(consensus: &Consensus, replication: &Replication) -> ClusterView {
    let metrics = consensus.server_state();
    let membership = &metrics.membership_config;
    let term = metrics.vote.leader_id.term.0;
    let members: BTreeMap<u64, MemberInfo> = membership
        .nodes()
        .map(|(id, info)| (*id, info.clone()))
        .collect();

    let replies = |id: &u64| {
        let since = consensus.peers().since_reply(*id);
        let is_recent = since.is_some_and(|since| since < consensus.timeouts().silence());
        *id == consensus.node_id() || (is_recent && !consensus.peers().has_lost_log(*id, term))
    };
    let has_caught_up = |id: &u64| {
        let matched = consensus.peers().matched(*id, term);
        matched.is_some_and(|last| replication.has_caught_up(last.index()))
    };

    let mut situation = ClusterView {
        version: *membership.log_id(),
        me: consensus.node_id(),
        configs: membership.membership().get_joint_config().clone(),
        alive: members.keys().copied().filter(replies).collect(),
        caught_up: members.keys().copied().filter(has_caught_up).collect(),
        acknowledging: replication.acknowledging(Level::Low),
        overdue: BTreeSet::new(),
        members,
    };

    // A member with a full disk does not count, unless the voters lack a majority without such members. Then writes have
    // stopped already, and new members are the way out. Full disks still store the changes that add them.
    if !situation.majority_acknowledges(&situation.voters()) {
        situation.acknowledging = replication.acknowledging(Level::Exhausted);
    }
    situation
}
