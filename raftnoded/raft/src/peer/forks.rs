//! Keeps the peers whose history has forked from that of this member.
//!
//! Each greeting between members has the [`Side`] of the caller. If the two [lineages](Lineage) have forked, the caller gets
//! no channel, so no vote, entry or snapshot passes between them. Both note the fork here, and
//! [`integrity`](crate::integrity::comparison::forks) decides which of them stops.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use common::protocol::{Lineage, Relation};
use tokio::sync::watch;

use super::protocol::Side;
use crate::{storage::machine::Progress, types::MemberId};

/// A fork is forgotten after this long without a greeting that shows it. Members that refuse each other call more often.
const MEMORY: Duration = Duration::from_secs(6);

/// The evidence of a fork with one peer.
#[derive(Clone)]
pub(crate) struct Fork {
    /// The side of the peer, if it has proven who it is. Without that, a fork raises an alarm and stops nobody.
    pub(crate) side: Option<Side>,
    seen: Instant,
}

/// The forks that this member has seen lately.
pub struct Forks {
    id: MemberId,
    progress: Arc<Progress>,
    peers: watch::Sender<BTreeMap<MemberId, Fork>>,
}

impl Forks {
    pub(crate) fn new(id: MemberId, progress: Arc<Progress>) -> Self {
        let peers = watch::Sender::default();
        Self {
            id,
            progress,
            peers,
        }
    }

    /// Describes the history that this member has applied.
    pub(crate) fn own_side(&self) -> Side {
        // The members are published before the index, so they cover it.
        let last = *self.progress.applied.borrow();
        let applied = self.progress.members.lock().clone();

        let stored = &applied.membership;
        let member = |node: u64| {
            let incarnation = stored.get_node(&node)?.incarnation;
            Some(MemberId {
                node,
                incarnation,
                ..self.id
            })
        };
        let members_of = |ids: &BTreeSet<u64>| ids.iter().copied().filter_map(member).collect();
        Side {
            lineage: Lineage::new(self.id.cluster, (*applied.terms).clone(), last),
            membership: stored.log_id().map_or(0, |id| id.index()),
            voters: stored.get_joint_config().iter().map(members_of).collect(),
            members: stored.nodes().filter_map(|(id, _)| member(*id)).collect(),
        }
    }

    /// Returns whether the side of a peer has forked from that of this member, and notes that.
    pub(crate) fn compare(&self, peer: MemberId, side: Side, is_proven: bool) -> bool {
        let Relation::Forked { index } = self.own_side().lineage.relate(&side.lineage) else {
            return false;
        };

        self.note(peer, index, is_proven.then_some(side));
        true
    }

    /// Notes that a peer has another entry at an `index` that this member has committed.
    pub(crate) fn note(&self, peer: MemberId, index: u64, side: Option<Side>) {
        self.peers.send_modify(|peers| {
            peers.retain(|_, fork| fork.seen.elapsed() < MEMORY);
            if !peers.contains_key(&peer) {
                tracing::error!(
                    peer = peer.node,
                    index,
                    "another node has committed other entries"
                );
            }

            // Weaker evidence does not replace a proof.
            let side = side.or_else(|| peers.remove(&peer)?.side);
            let seen = Instant::now();
            peers.insert(peer, Fork { side, seen });
        });
    }

    /// Returns the forks, by their peers.
    pub(crate) fn current(&self) -> BTreeMap<MemberId, Fork> {
        let mut peers = self.peers.borrow().clone();
        peers.retain(|_, fork| fork.seen.elapsed() < MEMORY);
        peers
    }

    /// Returns whether this member may have applied entries that the leader lacks.
    pub fn exist(&self) -> bool {
        !self.current().is_empty()
    }

    /// Waits until there is a fork.
    pub(crate) async fn found(&self) {
        // The sender is in `self`.
        let mut peers = self.peers.subscribe();
        while !self.exist() && peers.changed().await.is_ok() {}
    }
}
