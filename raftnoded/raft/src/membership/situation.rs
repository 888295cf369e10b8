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
        matched >= *membership.log_id()
            && matched.is_some_and(|last| replication.has_caught_up(last.index()))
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
    let has_stopped = !situation.majority_acknowledges(&situation.voters());
    if has_stopped {
        situation.acknowledging = replication.acknowledging(Level::Exhausted);
    }

    // Only a sound learner gets a vote, so that a change ends with the tolerance that it has announced. While writes
    // have stopped, any learner may, but never in the place of a sound voter.
    let sound = replication.sound();
    let replaces_sound = |id| {
        situation
            .replaced_by(id)
            .is_some_and(|old| sound.contains(&old))
    };
    let may_vote = |id: &u64| sound.contains(id) || (has_stopped && !replaces_sound(*id));
    situation.caught_up = situation
        .caught_up
        .iter()
        .copied()
        .filter(may_vote)
        .collect();
    situation
}
