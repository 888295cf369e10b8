//! How well this member is in contact with its cluster.
//!
//! A leader is in contact while a majority replies. A follower must hear the leader, and must also
//! [apply what it hears](super::freshness). Stale reads and waiting clients depend on both.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use openraft::async_runtime::WatchReceiver;

use super::{consensus::Consensus, freshness::Freshness};
use crate::{peer::leadership::quorum_age, types::majority::is_majority};

/// The contact of this member with its leader, or with its majority.
pub struct Contact {
    consensus: Arc<Consensus>,
    freshness: Freshness,
}

impl Contact {
    pub(crate) fn new(consensus: &Arc<Consensus>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            freshness: Freshness::default(),
        })
    }

    /// Notes the commit index in a message from the leader of a term.
    pub(crate) fn note_commit(&self, term: u64, index: u64) {
        self.freshness
            .heard(term, index, self.consensus.applied(), Instant::now());
    }

    /// Returns the time since a majority replied to this member.
    pub(crate) fn since_quorum(&self) -> Option<Duration> {
        quorum_age(
            self.consensus.node_id(),
            &self.consensus.raft().metrics().borrow_watched(),
        )
    }

    /// Returns the time since this member last heard from a leader, or for a leader, since a
    /// majority replied.
    pub fn since_leader(&self) -> Option<Duration> {
        if self.consensus.leads() {
            self.since_quorum()
        } else {
            self.consensus.peers().since_leader()
        }
    }

    /// Returns the time since the state had everything that was committed, if it ever had. See
    /// [`freshness`](super::freshness).
    pub fn state_age(&self) -> Option<Duration> {
        // A new leader may still apply what its predecessor has committed.
        let has_taken_over = || {
            let metrics = self.consensus.raft().metrics();
            let metrics = metrics.borrow_watched();
            metrics
                .last_applied
                .map(|id| id.committed_leader_id().term.0)
                == Some(metrics.current_term.0)
        };
        if self.consensus.leads() && has_taken_over() {
            self.since_quorum()
        } else {
            self.freshness.age(self.consensus.applied(), Instant::now())
        }
    }

    /// Returns whether this member has long known of an entry that it has not applied or stored.
    pub fn is_behind(&self) -> bool {
        // A follower whose disk hangs still applies entries, but only each time that the leader reconnects.
        self.freshness
            .behind(self.consensus.applied(), Instant::now())
            > Some(self.consensus.timeouts().commit())
            || (self.consensus.disk_hangs() && !self.consensus.leads())
    }

    /// Returns whether several heartbeats are overdue. This is known long before an election.
    pub fn misses_heartbeats(&self) -> bool {
        let Some(age) = self.since_leader() else {
            return true;
        };
        let limit = 3 * self.consensus.settings().heartbeat;
        if !self.consensus.leads() {
            // The leader sends a heartbeat only after the reply to the previous one.
            return age > limit && age > limit + self.consensus.timeouts().round_trip();
        }
        if age <= limit || self.consensus.has_lost_quorum() {
            return age > limit;
        }
        // A leader counts from when it sent the request, so on a slow link even a new reply exceeds the limit. The next
        // heartbeat leaves after that reply, and is overdue only after another round trip.
        let is_in_time = |since_reply: Duration| {
            let round_trip = age.saturating_sub(since_reply);
            since_reply <= round_trip + limit
        };
        let membership = self.consensus.server_state().membership_config;
        let mut heard = Vec::from_iter(membership.voter_ids());
        heard.retain(|&id| {
            self.consensus
                .peers()
                .since_reply(id)
                .is_some_and(is_in_time)
        });
        heard.push(self.consensus.node_id());
        !is_majority(&membership, &heard)
    }
}
