//! Members: their status, and changes of the membership.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{FeatureLevel, NodeId, Problem};

/// The leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The id.
    pub id: NodeId,
    /// The name.
    pub name: String,
    /// The address for clients.
    pub address: String,
}

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The id.
    pub id: NodeId,
    /// The name.
    pub name: String,
    /// Whether it votes. A learner only receives the log.
    pub voter: bool,
    /// Whether it remains a learner, which may be a [spare](MemberDetails::spares). Other learners are promoted when
    /// they have caught up.
    pub stays_learner: bool,
    /// The member that is removed when this one is promoted.
    pub replaces: Option<NodeId>,
    /// The address for clients.
    pub client_address: String,
    /// The address for other members.
    pub peer_address: String,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It orders all writes.
    Leader,
    /// It receives the log and votes.
    Follower,
    /// It runs for leader.
    Candidate,
    /// It receives the log and does not vote.
    Learner,
    /// It has no cluster yet, and waits for the other members of `--peers`.
    #[default]
    Forming,
    /// It has no cluster yet, and waits to join one (`--wait`, `--join`).
    Joining,
    /// It is stopping.
    Stopping,
}

impl Role {
    /// Returns the name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Forming => "forming",
            Self::Joining => "joining",
            Self::Stopping => "stopping",
        }
    }
}

/// The status of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The cluster, as 32 hexadecimal digits. Empty without a cluster.
    pub cluster_id: String,
    /// The id. 0 without a cluster.
    pub id: NodeId,
    /// The name.
    pub name: String,
    /// The role.
    pub role: Role,
    /// The current term.
    pub term: u64,
    /// The leader that it follows.
    pub leader: Option<NodeId>,
    /// The index of its last log entry.
    pub last_log: u64,
    /// The commit index that it knows.
    pub commit: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The last index in its latest snapshot, or 0.
    pub snapshot: u64,
    /// The last index that was removed from its log, or 0.
    pub purged: u64,
    /// The store: "memory" or "rocksdb".
    pub store: String,
    /// Whether acknowledged writes are on disk: not with `--fsync never`.
    pub durable: bool,
    /// The address for clients.
    pub client_address: String,
    /// The address for other members.
    pub peer_address: String,
    /// The version of the program.
    pub version: String,
    /// The time since the start of the process.
    pub uptime: Duration,
    /// The size of the log on disk.
    pub log_bytes: u64,
    /// The size of the state on disk: of RocksDB, or of the snapshot of the memory store.
    pub state_bytes: u64,
    /// The 99th percentile of the time to sync the log.
    pub fsync_p99: Duration,
    /// For the leader, the time since it last heard from a majority.
    pub since_quorum: Option<Duration>,
    /// The time since it last heard from a leader, if it ever did. For a leader, `since_quorum`.
    pub since_leader: Option<Duration>,
    /// Whether it has read its data and serves requests.
    pub ready: bool,
    /// Why it rejects writes, if its disk or memory is full.
    pub read_only: Option<String>,
    /// The file system of its data directory.
    pub disk: Option<Disk>,
    /// Snapshots that are being sent or received.
    pub transfers: Vec<SnapshotTransfer>,
    /// For the leader, how far each other member lags behind.
    pub lags: Vec<Lag>,
    /// The versions of its formats.
    pub formats: Formats,
    /// Problems that an operator should fix.
    pub alarms: Vec<String>,
    /// Possible problems, such as namespaces that use more than 80 % of a quota.
    pub notices: Vec<String>,
    /// The members that it knows, ordered by id.
    pub members: Vec<Member>,
}

/// The part of a member's status that grows with new releases. A field has its default value if the
/// member does not know it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "json", derive(utoipa::ToSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct MemberDetails {
    /// The feature level of the cluster, as far as the member has applied the log.
    #[cfg_attr(feature = "json", schema(value_type = u8))]
    pub level: FeatureLevel,
    /// The highest feature level that its program supports.
    #[cfg_attr(feature = "json", schema(value_type = u8))]
    pub supported_level: FeatureLevel,
    /// The feature level that a program must support to open its data directory.
    #[cfg_attr(feature = "json", schema(value_type = u8))]
    pub required_level: FeatureLevel,
    /// The memory that its data takes.
    pub memory_bytes: u64,
    /// The memory that its data may take: `--max-memory`. 0 if it is unknown.
    pub max_memory_bytes: u64,
    /// The requests that have been waiting for memory for more than a second.
    pub waiting_for_memory: u64,
    /// The voters to which it cannot connect: the id of each, and the address that fails. They may also be down.
    pub unreachable_voters: Vec<(u64, String)>,
    /// Its files have no value that was erased up to this revision.
    pub scrubbed: u64,
    /// Its progress in removing erased values from its files.
    pub scrub_stage: Option<String>,
    /// Why it cannot remove them.
    pub scrub_problem: Option<String>,
    /// The ids of up to 1,000 tokens that no longer work, because this member was restored with a new CA.
    pub dead_tokens: Vec<String>,
    /// Why it sends waiting clients to other members, if it does.
    pub unfit: Option<String>,
    /// The address of its port for Redis clients only, if it has one.
    pub redis_address: Option<String>,
    /// The ids of the members that were stopped, because their data differs from that of a majority.
    pub differing: Vec<u64>,
    /// The ids of members whose data differs, while no majority tells which is right.
    pub disputing: Vec<u64>,
    /// The milliseconds that it adds to its timeouts, because of the round trips and syncs that it has measured.
    pub allowance_ms: u64,
    /// The ids of the voters after the change in progress; empty if there is none. Until it is complete, the cluster
    /// needs a majority of the current voters and of these.
    pub next_voters: Vec<u64>,
    /// Its alarms and notices, each with a code and a remedy.
    #[cfg_attr(feature = "json", schema(inline))]
    pub problems: Vec<Problem>,
    /// Whether it has named a replica to a Redis client since its start. The replica then reports the role `slave`.
    pub has_redis_readers: bool,
    /// The master that it names to Redis clients, once it has been used as a Sentinel.
    #[cfg_attr(feature = "json", schema(inline))]
    pub redis_master: Option<RedisMaster>,
    /// The ids of the spares: learners that take the vote of a voter that stays away.
    pub spares: Vec<u64>,
    /// For the leader, the ids of the spares that could take a vote now.
    pub ready_spares: Vec<u64>,
    /// The last takeover by a spare, while the member that it has replaced is a spare.
    #[cfg_attr(feature = "json", schema(inline))]
    pub takeover: Option<Takeover>,
    /// For the leader, the takeovers that follow if the absent voters stay away.
    #[cfg_attr(feature = "json", schema(inline))]
    pub coming_takeovers: Vec<ComingTakeover>,
}

/// A spare has taken the vote of a member that stayed away.
// A membership stores it as postcard, so it cannot get more fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "json", derive(utoipa::ToSchema))]
pub struct Takeover {
    /// The id of the member that has lost its vote.
    pub of: u64,
    /// The id of the member that has got it.
    pub by: u64,
    /// The date, in milliseconds since 1970.
    pub at_ms: u64,
}

/// A spare will take the vote of a member, unless that member returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "json", derive(utoipa::ToSchema))]
pub struct ComingTakeover {
    /// The id of the voter that is away.
    pub of: u64,
    /// The id of the spare.
    pub by: u64,
    /// The least number of milliseconds until then.
    pub in_ms: u64,
}

/// A choice of the master for Redis clients. All members adopt the greatest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "json", derive(utoipa::ToSchema))]
pub struct RedisMaster {
    /// The number of earlier choices.
    pub epoch: u64,
    /// The id of the member.
    pub id: u64,
}

/// A file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "json", derive(utoipa::ToSchema))]
pub struct Disk {
    /// The size.
    #[serde(rename = "total_bytes")]
    pub total: u64,
    /// The free space for this process.
    #[serde(rename = "free_bytes")]
    pub free: u64,
}

/// A snapshot that the leader sends to a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotTransfer {
    /// The direction.
    pub direction: TransferDirection,
    /// The other member.
    pub peer: NodeId,
    /// The bytes sent or received so far.
    pub bytes: u64,
    /// The estimated size, if it is known.
    pub total: Option<u64>,
}

/// See [`SnapshotTransfer::direction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferDirection {
    /// To the other member.
    Sending,
    /// From the other member.
    Receiving,
}

/// How far a member lags behind the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    /// The member.
    pub id: NodeId,
    /// The last log index that it has, if the leader knows it.
    pub matched: Option<u64>,
    /// The time since the leader wrote the first entry that the member lacks.
    pub behind: Duration,
    /// The time since it last responded, if it ever did.
    pub last_contact: Option<Duration>,
}

impl Lag {
    /// A member that lacks an older entry does not keep up. Its disk may hang or be full.
    pub const MAX_BEHIND: Duration = Duration::from_secs(2);

    /// Returns the part of the lag that the [allowance](MemberDetails::allowance_ms) of the leader does not explain.
    #[must_use]
    pub fn beyond(&self, allowance: Duration) -> Self {
        Self {
            behind: self.behind.saturating_sub(allowance),
            last_contact: self
                .last_contact
                .map(|since| since.saturating_sub(allowance)),
            ..*self
        }
    }

    /// Returns whether the member acknowledges entries in time. After `silence` without a reply, it
    /// is considered down.
    pub fn keeps_up(&self, silence: Duration) -> bool {
        self.matched.is_some()
            && self.behind <= Self::MAX_BEHIND
            && self.last_contact.is_some_and(|since| since < silence)
    }
}

/// The highest versions of the formats on disk and on the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "json", derive(utoipa::ToSchema))]
pub struct Formats {
    /// The layout of the data directory.
    pub data_directory: u32,
    /// The client API.
    pub protocol: u32,
    /// The protocol between members.
    pub peer_protocol: u32,
    /// The log entries.
    pub command: u32,
    /// Snapshots and backups.
    pub snapshot: u32,
}

/// Adds a node as a learner. It is promoted when it has caught up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddMemberRequest {
    /// The address of the node for other members (`--peer-listen`). The node must run without a
    /// cluster.
    pub address: String,
    /// Keep it a learner.
    pub learner: bool,
    /// The member to remove when it is promoted.
    pub replaces: Option<NodeId>,
}

/// Changes a member. Absent fields keep their values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetMemberRequest {
    /// The member.
    pub id: NodeId,
    /// Whether it votes. A learner becomes a voter when it has caught up.
    pub voter: Option<bool>,
    /// The address for clients.
    pub client_address: Option<String>,
    /// The address for other members. The member must respond there.
    pub peer_address: Option<String>,
    /// Make the change even if fewer than a majority may be reachable after it.
    pub force: bool,
}

/// Says what becomes of a member that has no vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignRoleRequest {
    /// The member.
    pub id: NodeId,
    /// Its new role.
    pub role: AssignedRole,
}

/// See [`AssignRoleRequest::role`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AssignedRole {
    /// It never gets a vote by itself.
    Learner,
    /// It takes the vote of a voter that stays away.
    Spare,
    /// It takes the vote of a voter when it has caught up.
    Replacement {
        /// The voter, which is then removed.
        of: NodeId,
    },
}

impl AssignedRole {
    /// Returns the role of a spare, or that of a plain learner.
    pub fn of_learner(is_spare: bool) -> Self {
        if is_spare { Self::Spare } else { Self::Learner }
    }
}

/// Removes a member. A leader transfers its leadership first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveMemberRequest {
    /// The member.
    pub id: NodeId,
    /// Make the change even if fewer than a majority may be reachable after it.
    pub force: bool,
}

/// Transfers leadership to another voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferLeaderRequest {
    /// The new leader. By default, the voter with the longest log.
    pub to: Option<NodeId>,
}
