//! The types of requests and replies.
//!
//! Keys and values are bytes. Sizes are in bytes, revisions are Raft log indexes.

mod access;
mod activity;
mod backup;
mod clients;
mod cluster;
mod collection;
mod command;
mod history;
mod member;
mod preview;
mod problem;
mod query;
mod rejection;
mod scrub;
mod selection;
mod support;
mod undo_notes;
mod value_type;
mod watch;

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::BloomFilter;
#[doc(inline)]
pub use crate::protocol::{Command, Outcome, Query, QueryReply, Step, StepResult};
pub use access::*;
pub use activity::{
    Activity, ActivityRequest, Election, ElectionCause, Latencies, LogLine, MAX_LOG_TAIL,
    NamespaceActivity, OperationActivity, OperationKind,
};
pub use backup::{
    BACKUP_IDLE, BackupFile, BackupId, ChangeSchedule, CloseBackupRequest, FailedBackup,
    FinishedBackup, KeptLog, ListSchedules, OpenBackupReply, OpenBackupRequest, ReadBackupReply,
    ReadBackupRequest, RestorablePeriod, Retention, RunningBackup, Schedule, ScheduleChange,
    ScheduleInfo, ScheduleSettings, Timing, TriggerSnapshotReply, VerifyBackupReply,
    VerifyBackupRequest,
};
pub use clients::{ConnectedClient, MAX_LISTED_CLIENTS};
pub use cluster::{ClusterSettings, GetClusterSettings, SetClusterSettings};
pub use collection::*;
pub use command::*;
pub use history::*;
pub use member::{
    AddMemberRequest, AssignRoleRequest, AssignedRole, ComingTakeover, Disk, Formats, Lag, Leader,
    Member, MemberDetails, MemberStatus, RedisMaster, RemoveMemberRequest, Role, SetMemberRequest,
    SnapshotTransfer, Takeover, TransferDirection, TransferLeaderRequest,
};
pub use preview::*;
pub use problem::{Problem, ProblemCode, Severity};
pub use query::*;
pub use scrub::ScrubStatus;
pub use selection::{ChangeSelection, draft_of, is_draft, parse_revisions};
pub use support::{Diagnostics, SetLogLevelRequest, SlowRequest};
pub use undo_notes::*;
pub use value_type::ValueType;
pub use watch::{
    Cursor, Event, EventKind, MAX_WATCH_WAIT, PreviousValue, WatchReply, WatchRequest, WatchTarget,
};

/// The id of a member. It is never reused in a cluster.
pub type NodeId = u64;

/// The Raft log index of a write. A later write has a greater one, in whatever namespace.
pub type Revision = u64;

/// The id of a lease: the revision that granted it.
pub type LeaseId = u64;

/// The id of a session: the revision that opened it.
pub type SessionId = u64;

/// The commands and formats that a cluster uses. Levels 5 and 6 are raftnode 0.6 and 0.7.
pub type FeatureLevel = u8;

/// The maximum size of a key. It is fixed, because indexes and caches keep keys in memory.
pub const MAX_KEY_BYTES: usize = 4096;

/// The maximum size of all keys in one [`Delete`], which is one entry in the log.
pub const MAX_DELETE_BYTES: usize = 1024 * 1024;

/// The maximum length of the name of a namespace.
pub const MAX_NAMESPACE_NAME_BYTES: usize = 64;

/// The default of the server's `--max-value-bytes`.
pub const DEFAULT_MAX_VALUE_BYTES: usize = 1024 * 1024;

/// The maximum size of a value that an undo takes for a lock, if its key has no lease.
pub const MAX_LOCK_VALUE_BYTES: usize = 1024;

/// The size of the blocks of a [`BloomFilter`].
pub const BLOOM_BLOCK_BYTES: usize = 1024;

/// The maximum number of items of a Bloom filter in one command or read.
pub const MAX_ITEMS: usize = 1000;

/// The maximum number of entries in the reply to a [`GetMany`].
pub const MAX_GET_KEYS: usize = 50_000;

/// The longest TTL: ten years.
pub const MAX_TTL: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The shortest TTL of a lease. A shorter one could expire while a new leader is elected.
pub const MIN_LEASE_TTL: Duration = Duration::from_secs(1);

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The value; empty if only keys were requested. A [collection](Self::collection) has a description instead.
    pub value: Bytes,
    /// The size of the value, even if it was omitted.
    pub size: u64,
    /// The revision that created the key.
    pub create_revision: Revision,
    /// The revision that last wrote the key.
    pub revision: Revision,
    /// The number of writes since the key was created.
    pub version: u64,
    /// The time until the key expires, if it does.
    pub ttl: Option<Duration>,
    /// The lease of the key, if it has one.
    pub lease: Option<LeaseId>,
    /// The Bloom filter, if the key is one. It has no value, and `size` is that of its blocks.
    pub bloom: Option<Box<BloomFilter>>,
}

/// A lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseInfo {
    /// The id.
    pub id: LeaseId,
    /// How long the lease lasts without being kept alive.
    pub ttl: Duration,
    /// The time until the lease expires.
    pub remaining: Duration,
    /// The number of keys attached to the lease.
    pub keys: u64,
}

/// The settings of a namespace. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceSettings {
    /// The maximum number of keys.
    pub max_keys: Option<u64>,
    /// The maximum size of all keys and values.
    pub max_bytes: Option<u64>,
    /// The maximum size of a value, if it is below the server's `--max-value-bytes`.
    pub max_value_bytes: Option<u64>,
    /// The TTL of keys that are written with [`Lifetime::Default`].
    pub default_ttl: Option<Duration>,
}

/// The size and settings of a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceInfo {
    /// The name.
    pub name: String,
    /// The id. It is never reused, not even for a new namespace with the same name.
    pub id: u32,
    /// The revision that created the namespace.
    pub create_revision: Revision,
    /// The number of keys.
    pub keys: u64,
    /// The size of all keys and values.
    pub bytes: u64,
    /// The settings.
    pub settings: NamespaceSettings,
}
