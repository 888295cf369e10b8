//! Checks that each voter can connect to each other one.
//!
//! Only the links of the leader are in use, and those only in one direction. A firewall that blocks another link would
//! go unnoticed until the next election fails.

use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;

use super::protocol::{self, Expected, Request};
use crate::raft::Consensus;

/// The pause between two checks. It is also their timeout.
const INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a failure, so that a report ends soon after its cause.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A link is broken after this many failures in a row.
const FAILURES: u32 = 3;

impl Consensus {
    /// Checks the links to the other voters. Ends with consensus.
    pub(crate) async fn check_links(self) {
        let mut metrics = self.raft.server_metrics();
        let stopped = async { while metrics.changed().await.is_ok() {} };
        let checking = async {
            let mut pause = INTERVAL;
            loop {
                tokio::time::sleep(pause).await;
                let checks = self
                    .other_voters()
                    .into_iter()
                    .map(|id| self.check_link(id));
                let all_work = !join_all(checks).await.contains(&false);
                pause = if all_work { INTERVAL } else { RETRY_INTERVAL };
            }
        };
        tokio::select! {
            () = stopped => {}
            () = checking => {}
        }
    }

    fn other_voters(&self) -> Vec<u64> {
        let membership = self
            .raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .clone();
        membership
            .voter_ids()
            .filter(|id| *id != self.id.node)
            .collect()
    }

    async fn check_link(&self, id: u64) -> bool {
        let Some(address) = self.peers.address(id) else {
            return true;
        };
        let expected = self.key_of(id).map_or(Expected::Certified, Expected::Key);
        let asked = protocol::ask(self.keys(), &address, expected, Request::Identify, INTERVAL);
        let works = asked.await.is_ok();
        self.peers.note_check(id, works);
        works
    }

    /// Returns the voters to which this member cannot connect. They may also be down.
    pub fn unreachable_voters(&self) -> Vec<u64> {
        let mut voters = self.other_voters();
        voters.retain(|id| self.peers.failed_checks(*id) >= FAILURES);
        voters
    }
}
