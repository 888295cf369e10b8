//! Replaces a leader whose round trips take longer than the election timeout.
//!
//! Its heartbeats time out, so an idle cluster elects another leader. But under steady writes, the replies to its
//! entries keep it in office. It then refuses most requests, because its majority is nearly always overdue.

use std::time::{Duration, Instant};

use crate::raft::{Consensus, witness::is_majority};

impl Consensus {
    /// Hands leadership over if this member stays too far from a majority. Ends with consensus.
    pub(crate) async fn watch_distance(self) {
        let (timeout, silence) = (self.settings.election_timeout, self.settings.silence());
        let mut in_time = Instant::now();
        while self.is_running() {
            tokio::time::sleep(timeout / 2).await;
            if !self.leads() || self.since_quorum() <= Some(timeout) {
                in_time = Instant::now();
            } else if in_time.elapsed() > silence && self.is_further_than(timeout) {
                tracing::warn!(
                    "the other members are further away than --election-timeout: another member should lead"
                );
                self.hand_over(None, timeout).await;
                in_time = Instant::now();
            }
        }
    }

    /// Returns whether a majority replies, but only with distant members. Slow disks also delay replies, and would do
    /// so for any leader. So the handshakes tell the distance: each heartbeat that times out is followed by one.
    fn is_further_than(&self, timeout: Duration) -> bool {
        let membership = self.metrics().membership_config;
        let replies = |id: &u64| {
            let since = self.peers.since_reply(*id);
            *id == self.id.node || since.is_some_and(|it| it < 2 * timeout)
        };
        let mut members = Vec::from_iter(membership.voter_ids().filter(replies));
        let has_majority = is_majority(&membership, &members);
        members.retain(|id| !self.peers.has_slow_handshake(*id));
        has_majority && !is_majority(&membership, &members)
    }
}
