//! The state of a member.

use serde::Serialize;
use utoipa::ToSchema;

use super::{Id, millis};
use crate::types::{self, Disk, Formats, MemberStatus, TransferDirection};

/// A member and its state.
#[derive(Debug, Serialize, ToSchema)]
pub struct Member<'a> {
    /// The id of the cluster; empty until the member belongs to one.
    pub cluster_id: &'a str,
    /// The id of the member; `0` until it belongs to a cluster.
    pub id: Id,
    /// The name of the member.
    pub name: &'a str,
    /// The address for clients.
    pub client_address: &'a str,
    /// The address for other members.
    pub peer_address: &'a str,
    /// `leader`, `follower`, `candidate`, `learner`, `forming`, `joining` or `stopping`.
    pub role: &'static str,
    /// The current term.
    pub term: Id,
    /// The id of the leader, if the member knows one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<Id>,
    /// The index of the last log entry.
    pub last_log: Id,
    /// The commit index.
    pub commit: Id,
    /// The applied index.
    pub applied: Id,
    /// The last log index in the latest snapshot.
    pub snapshot: Id,
    /// The last log index that was removed from the log.
    pub purged: Id,
    /// Whether the member has read its data and is not stopping.
    pub ready: bool,
    /// Why the member accepts no writes, if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only: Option<&'a str>,
    /// `memory` or `rocksdb`.
    pub store: &'a str,
    /// Whether an acknowledged write is on disk.
    pub durable: bool,
    /// The version of the program.
    pub version: &'a str,
    /// The versions of files and protocols.
    pub formats: Formats,
    /// The age of the process.
    pub uptime_seconds: u64,
    /// The size of the log on disk.
    pub log_bytes: u64,
    /// The size of the state on disk.
    pub state_bytes: u64,
    /// The disk of the data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<Disk>,
    /// The 99th percentile of the duration of a log sync, in microseconds.
    pub fsync_p99_us: u64,
    /// For a leader: the time since a majority last responded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_quorum_ms: Option<u64>,
    /// The time since the member last heard from a leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_leader_ms: Option<u64>,
    /// Snapshots that are being sent or received.
    pub transfers: Vec<Transfer>,
    /// Problems that need attention.
    pub alarms: &'a [String],
    /// Limits that will soon be reached.
    pub notices: &'a [String],
}

impl<'a> From<&'a MemberStatus> for Member<'a> {
    fn from(status: &'a MemberStatus) -> Self {
        Self {
            cluster_id: &status.cluster_id,
            id: status.id.into(),
            name: &status.name,
            client_address: &status.client_address,
            peer_address: &status.peer_address,
            role: status.role.as_str(),
            term: status.term.into(),
            leader: status.leader.map(Id),
            last_log: status.last_log.into(),
            commit: status.commit.into(),
            applied: status.applied.into(),
            snapshot: status.snapshot.into(),
            purged: status.purged.into(),
            ready: status.ready,
            read_only: status.read_only.as_deref(),
            store: &status.store,
            durable: status.durable,
            version: &status.version,
            formats: status.formats,
            uptime_seconds: status.uptime.as_secs(),
            log_bytes: status.log_bytes,
            state_bytes: status.state_bytes,
            disk: status.disk,
            fsync_p99_us: u64::try_from(status.fsync_p99.as_micros()).unwrap_or(u64::MAX),
            since_quorum_ms: status.since_quorum.map(millis),
            since_leader_ms: status.since_leader.map(millis),
            transfers: status.transfers.iter().map(Transfer::from).collect(),
            alarms: &status.alarms,
            notices: &status.notices,
        }
    }
}

/// A snapshot that is being sent or received.
#[derive(Debug, Serialize, ToSchema)]
pub struct Transfer {
    /// `sending` or `receiving`.
    pub direction: &'static str,
    /// The id of the other member.
    pub peer: Id,
    /// The bytes that were transferred.
    pub bytes: u64,
    /// The size of the snapshot, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_bytes: Option<u64>,
}

impl From<&types::SnapshotTransfer> for Transfer {
    fn from(transfer: &types::SnapshotTransfer) -> Self {
        Self {
            direction: match transfer.direction {
                TransferDirection::Sending => "sending",
                TransferDirection::Receiving => "receiving",
            },
            peer: transfer.peer.into(),
            bytes: transfer.bytes,
            total_bytes: transfer.total,
        }
    }
}
