//! Consensus: one ordered log of commands on a majority of the members (Ongaro and Ousterhout, "In
//! Search of an Understandable Consensus Algorithm", 2014), by openraft. Only this folder names
//! openraft.
//!
//! # Writes
//!
//! [`Consensus::propose`] queues a command. [`batching`] gives all waiting commands to openraft as
//! one batch. [`log`] appends it to the write-ahead log while [`peer::network`] sends it to the other
//! members. After a majority has synced it, [`machine`] applies it, and the caller gets the reply.
//!
//! # Reads
//!
//! [`Consensus::read_barrier`] returns when a majority has confirmed that this member leads, and
//! when the state contains everything acknowledged before the call. Then the caller reads the
//! engine. [`reads`] has that queue. A stale read skips it. A follower gets its read index as a [`witness`].
//!
//! # Time
//!
//! [`timing`] measures round trips and syncs, and gives the timeouts between members.
//!
//! # Invariants
//!
//! ```text
//! purged <= snapshot <= applied <= committed <= last log      (indexes on one member)
//! ```
//!
//! - The state that survives a restart is never behind `purged` ([`machine`]).
//! - A node id belongs to one data directory ([`membership::formation`]) and one process ([`peer::discovery`]), and
//!   is never reused.
//! - A member votes only after it has caught up ([`membership`]).
//! - The log has only entries that every member can apply ([`upgrade`]).
//! - A member whose data differs from that of a majority stops ([`comparison`]).
//!
//! # Caveats
//!
//! - Reads use the read index and not leases. A lease needs clocks with bounded drift, and a
//!   [failover](election::failover) drops it early.

mod core;
#[cfg(test)]
mod fuzz;
mod housekeeping;
mod integrity;
mod member;
mod membership;
pub mod peer;
#[cfg(test)]
mod released;
#[cfg(test)]
mod simulation;
mod space;
mod storage;
mod timing;
pub mod types;

use std::{collections::BTreeMap, sync::Arc};

use common::token::KeyHash;
use parking_lot::Mutex;

use crate::engine::Engine;
use core::{batching::Batcher, failover::VoteRequests, reads::ReadIndex};
use integrity::comparison::Comparisons;
use membership::{changes::Changes, upgrade::Levels};
use peer::{
    leadership::Leadership,
    table::{LogSamples, Peers},
};
use storage::{
    clock::Clock,
    log::LogStore,
    machine::{Progress, RaftHandle, files::SnapshotFiles},
};
use timing::Timing;
use types::{MemberId, errors::StopSender, server_metrics::ServerMetrics};

pub use core::batching::LateAnswer;
pub use core::settings::{Compaction, Settings};
pub use integrity::{comparison::announce_difference, repair, salvage};
pub use member::{formation, server::PeerServer};
pub use membership::upgrade::{RequiredLevel, UpgradeStep};
pub use peer::{
    date::Date,
    protocol::{
        JoinGrant, JoinRequest, NodeInfo, NodeState, PEER_PROTOCOL, is_from_node, redirect,
    },
};
pub use space::{
    free::FreeSpace,
    memory::{MemorySpace, Reservation},
};
pub use storage::{
    clock,
    log::{self, Content, EntryInfo},
    machine,
};
pub use timing::Timeouts;
pub use types::codec::is_closed;
pub use types::errors::{ProposeError, ReadError, StopReason};

/// A running member.
#[derive(Clone)]
pub struct Consensus {
    id: MemberId,
    settings: Arc<Settings>,
    raft: RaftHandle,
    server_metrics: ServerMetrics,
    log: LogStore,
    files: SnapshotFiles,
    space: Arc<FreeSpace>,
    progress: Arc<Progress>,
    clock: Clock,
    date: Date,
    batcher: Batcher,
    read_index: ReadIndex,
    peers: Peers,
    timing: Arc<Timing>,
    leadership: Arc<Leadership>,
    freshness: Arc<core::freshness::Freshness>,
    samples: Arc<LogSamples>,
    changes: Arc<Changes>,
    levels: Arc<Levels>,
    scrub: Arc<Mutex<integrity::erase::Progress>>,
    comparisons: Arc<Comparisons>,
    refusal: Arc<Mutex<Option<integrity::receive::Refusal>>>,
    vote_requests: Arc<VoteRequests>,
    /// The keys of members that this one does not have in its membership yet. Other members named them.
    new_keys: Arc<Mutex<BTreeMap<u64, KeyHash>>>,
    /// A node of another cluster at an address in the settings.
    stranger: Arc<Mutex<Option<peer::discovery::Stranger>>>,
    engine: Arc<dyn Engine>,
    stop: StopSender,
    file_check: Arc<repair::FileCheck>,
}
