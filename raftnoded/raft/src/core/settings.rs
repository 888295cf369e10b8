//! The settings of consensus.

use std::{sync::Arc, time::Duration};

use common::token::KeyHash;
use openraft::{Config, SnapshotPolicy};
use raftnoded_base::{process::failure::Failure, tls::Keys};

use crate::types::MemberId;

#[derive(Clone, Debug)]
pub struct Settings {
    pub member: MemberId,
    /// See [`NodeInfo::boot`](crate::NodeInfo::boot).
    pub boot: u64,
    pub client_address: String,
    pub peer_address: String,
    /// Addresses where other members may be, besides those in the membership.
    pub hints: Vec<String>,
    /// The keys of this member, if the cluster is closed.
    pub keys: Option<Arc<Keys>>,
    /// The keys of other members, as last known.
    pub member_keys: Vec<(u64, KeyHash)>,
    pub heartbeat: Duration,
    /// The lower bound of the election timeout. See [`timing`](crate::timing).
    pub election_timeout: Duration,
    /// How many append requests may be unanswered on one connection.
    pub append_in_flight: usize,
    pub compaction: Compaction,
}

impl Settings {
    /// Returns the configuration of openraft.
    pub(crate) fn to_config(&self) -> Result<Config, Failure> {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let election = millis(self.election_timeout);

        let config = Config {
            cluster_name: format!("{:032x}", self.member.cluster),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: election,
            election_timeout_max: election.saturating_mul(2),
            enable_pre_vote: Some(true),
            quorum_loss_probe_interval: Some(election.saturating_mul(4)),
            max_payload_entries: 4096,
            // A restarted leader would raise the term without a pre-vote, and could split the votes of a failover.
            enable_leader_restore: Some(false),
            // `compaction` triggers snapshots and purges by bytes.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            purge_batch_size: 1,
            install_snapshot_timeout: 600_000,
            ..Config::default()
        };

        config
            .validate()
            .map_err(|error| Failure::new(1, format!("the Raft settings are invalid: {error}")))
    }
}

/// The most log between two flushes of RocksDB. It fills the buffer, and a restart replays it in about a second.
const FLUSH_BYTES: u64 = 32 << 20;

/// When to take a snapshot, and what to keep of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// Whether a snapshot writes only what changed since the last one.
    pub incremental: bool,
    /// Bytes of log after which a snapshot is taken.
    pub snapshot_every: u64,
    /// Bytes of log kept although a snapshot covers them.
    pub retain: u64,
}

impl Compaction {
    /// Returns the bytes of log after which the next snapshot is due; `size` is that of the last
    /// one.
    pub(crate) fn due(&self, size: u64) -> u64 {
        if self.incremental {
            self.snapshot_every.min(FLUSH_BYTES)
        } else {
            self.snapshot_every.max(size)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_snapshot_waits_for_as_much_log() {
        let full = Compaction {
            incremental: false,
            snapshot_every: 64 << 20,
            retain: 0,
        };
        assert_eq!(
            [0, 10 << 30].map(|size| full.due(size)),
            [64 << 20, 10 << 30]
        );
        let incremental = Compaction {
            incremental: true,
            ..full
        };
        assert_eq!(
            [0, 10 << 30].map(|size| incremental.due(size)),
            [32 << 20; 2]
        );
    }
}
