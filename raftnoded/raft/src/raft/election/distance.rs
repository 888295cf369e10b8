//! Replaces a leader whose round trips take longer than the election timeout.
//!
//! Its heartbeats time out, so an idle cluster elects another leader. But under steady writes, the replies to its
//! entries keep it in office. It then refuses most requests, because its majority is nearly always overdue.

use std::time::{Duration, Instant};

use crate::raft::{Consensus, witness::is_majority};

/// The least time between two handovers of a member. Congestion may follow the leader.
const PAUSE: Duration = Duration::from_secs(10);

impl Consensus {
    /// Hands leadership over if this member stays too far from a majority. Ends with consensus.
    pub(crate) async fn watch_distance(self) {
        let (timeout, silence) = (self.settings.election_timeout, self.settings.silence());
        let mut in_time = Instant::now();
        while self.is_running() {
            tokio::time::sleep(timeout / 2).await;
            if !self.leads() || self.since_quorum() <= Some(timeout) {
                in_time = Instant::now();
            } else if in_time.elapsed() > silence && self.should_yield() {
                tracing::warn!(
                    "the other members are further away than --election-timeout: another member should lead"
                );
                self.hand_over(None, timeout).await;
                tokio::time::sleep(PAUSE).await;
                in_time = Instant::now();
            }
        }
    }

    /// Returns whether each majority has a distant member, and the others are enough to elect a leader.
    ///
    /// Slow disks also delay replies, and would do so for any leader. So the handshakes tell the distance: each
    /// heartbeat that times out is followed by one.
    fn should_yield(&self) -> bool {
        let (membership, recently) = (
            self.metrics().membership_config,
            2 * self.settings.election_timeout,
        );
        let replies = |id: &u64| self.peers.since_reply(*id).is_some_and(|it| it < recently);
        let others = Vec::from_iter(membership.voter_ids().filter(replies));
        let near = others
            .iter()
            .copied()
            .filter(|id| !self.peers.has_slow_handshake(*id));
        let near = Vec::from_iter(near.chain([self.id.node]));
        is_majority(&membership, &others) && !is_majority(&membership, &near)
    }
}
