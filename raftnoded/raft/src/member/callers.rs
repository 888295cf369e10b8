//! Checks what another node claims: its cluster, its id, its data directory and its key.
//!
//! Raft counts on each member to remember its votes. A node with an emptied or copied directory does not, so it gets no
//! channel under the old id.

use std::sync::Arc;

use common::transport::Peer;

use crate::{
    core::{consensus::Consensus, keyring::Keyring},
    membership::neighbours::Neighbours,
    peer::protocol::{NodeState, Reply, Side},
    types::{AppliedMembers, LogId, MemberId, StoredMembership, errors::StopReason, position},
};

/// Compares callers with the membership.
pub(crate) struct Callers {
    consensus: Arc<Consensus>,
    keyring: Arc<Keyring>,
    neighbours: Arc<Neighbours>,
}

impl Callers {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        keyring: &Arc<Keyring>,
        neighbours: &Arc<Neighbours>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            keyring: Arc::clone(keyring),
            neighbours: Arc::clone(neighbours),
        })
    }

    /// Describes this member, with the members that it knows and where it reaches them.
    pub(super) fn node_state(&self) -> NodeState {
        let AppliedMembers {
            mut membership,
            highest_id,
            ..
        } = self.consensus.applied_members();
        if membership.nodes().next().is_none() {
            // The first entry cannot be committed before another founder joins.
            membership = StoredMembership::clone(&self.consensus.server_state().membership_config);
        }
        NodeState::Member {
            cluster_id: self.consensus.id().cluster,
            id: self.consensus.node_id(),
            members: self
                .consensus
                .reachable_members(&membership)
                .into_iter()
                .collect(),
            highest_id,
        }
    }

    /// Notes a caller of another cluster, which takes this member for one of its own. Only an introduction has its `address`.
    pub(super) fn note(&self, from: MemberId, peer: Option<&Peer>, address: Option<String>) {
        let keys = self.consensus.keys().zip(peer);
        let is_certified = || keys.is_none_or(|(keys, peer)| peer.is_certified_by(keys.ca()));
        if from.cluster != self.consensus.id().cluster && is_certified() {
            self.neighbours.note_caller(from, address);
        }
    }

    /// Returns the reply to a caller whose history has forked from that of this member.
    pub(super) fn fork(&self, from: MemberId, peer: Option<&Peer>, side: Side) -> Option<Reply> {
        let forks = self.consensus.forks();
        let is_proven = peer.is_none_or(|peer| self.keyring.has_key_of(peer, from.node));
        forks.compare(from, side, is_proven).then(|| Reply::Forked {
            incarnation: self.consensus.id().incarnation,
            side: forks.own_side(),
        })
    }

    /// Returns the name of the member that has the id of a caller, if that is another node.
    ///
    /// Only an applied membership counts. If an addition is never committed, the next node gets the same id.
    fn other_holder_of(&self, caller: MemberId) -> Option<String> {
        let applied = self.consensus.applied_members().membership;
        let known = applied.get_node(&caller.node)?;
        (known.incarnation != caller.incarnation).then(|| known.name.clone())
    }

    /// Returns why a caller may not open a channel to member `to`.
    pub(super) fn rejection(
        &self,
        from: MemberId,
        peer: Option<&Peer>,
        to: u64,
        own_name: &str,
    ) -> Option<Reply> {
        let own = self.consensus.id();

        let message = if from.cluster != own.cluster {
            format!(
                "the caller belongs to cluster {:032x}, this member to {:032x}: check the addresses in \
                 the settings of both",
                from.cluster, own.cluster
            )
        } else if self.consensus.applied_members().removed(from.node) {
            return Some(Reply::Removed {
                by: own_name.to_owned(),
            });
        } else if to != own.node {
            format!(
                "the caller expects member {to}, but this is member {}; correct the addresses",
                own.node
            )
        } else if let Some(name) = self.other_holder_of(from) {
            format!(
                "member {} ({name}) joined with another data directory; one that was emptied or \
                 copied must not come back under the old id: replace the member",
                from.node
            )
        } else if peer.is_some_and(|peer| !self.keyring.has_key_of(peer, from.node)) {
            format!(
                "this member does not know the key of member {}: it joined a moment ago, or it is \
                 another node",
                from.node
            )
        } else {
            return None;
        };

        tracing::warn!(from = from.node, message, "refused a member");
        Some(Reply::Refused { message })
    }

    /// Checks the report of a leader that this member lacks an entry that it has acknowledged. A
    /// later leader may have truncated the log.
    pub(super) fn check_lost_log(&self, leader: u64, term: u64, acknowledged: LogId) {
        let metrics = self.consensus.server_state();
        let acknowledged = position(acknowledged);
        if term < metrics.vote.leader_id.term.0 || self.consensus.log().holds(acknowledged) {
            return;
        }
        let by = metrics.membership_config.get_node(&leader);
        let by = by.map_or_else(|| format!("member {leader}"), |info| info.name.clone());
        let reason = StopReason::LogLost { by, acknowledged };
        self.consensus.request_stop(reason);
    }
}
