//! Consensus: one ordered log of commands on a majority of the members (Ongaro and Ousterhout, "In
//! Search of an Understandable Consensus Algorithm", 2014), by openraft. Only this crate names
//! openraft.
//!
//! This crate has no stable interface. `raftnoded/src/lib.rs` lists the layers of the daemon.
//!
//! Each layer imports only those below it.
//!
//! | layer | job |
//! | --- | --- |
//! | [`member`] | Creates all parts, runs their tasks, and passes them the requests of other nodes. |
//! | [`integrity`] | Compares, receives, repairs and erases data. |
//! | [`housekeeping`] | Compacts the log, watches the free space, and wins it back. |
//! | [`membership`] | Adds and removes members, hands leadership over, and raises the feature level. |
//! | [`core`] | Runs openraft: writes, reads and elections. |
//! | [`peer`] | Calls other members, and keeps what is known about them. |
//! | [`space`] | Decides what fits on the disk and in memory. |
//! | [`storage`] | Gives openraft its log and its state machine. |
//! | [`types`] | Defines and encodes entries, votes and memberships. |
//! | [`timing`] | Measures round trips and syncs, and gives the timeouts between members. |
//!
//! # Writes
//!
//! A command is [proposed](membership::proposals) if the feature level allows it. [`core::batching`]
//! gives all waiting commands to openraft as one batch. [`log`] appends it to the write-ahead log while
//! [`peer::network`] sends it to the other members. After a majority has synced it, [`machine`] applies it, and the
//! caller gets the reply.
//!
//! # Reads
//!
//! [`Consensus::read_barrier`] returns when a majority has confirmed that this member leads, and
//! when the state contains everything acknowledged before the call. Then the caller reads the
//! engine. [`core::reads`] has that queue. A stale read skips it. A follower gets its read index with a
//! [proof of its term](core::term_proof).
//!
//! # Invariants
//!
//! - [`storage`] asserts those of the log, the vote and the snapshot.
//! - A node id belongs to one data directory ([`formation`]) and one process ([`peer::discovery`]), and
//!   is never reused.
//! - A member votes only after it has caught up ([`membership`]).
//! - The log has only entries that every member can apply ([`membership::upgrade`]).
//! - No two leaders share a [term](types::term), and no channel crosses a [fork](peer::forks).
//! - A member whose data differs from that of a majority stops ([`integrity::comparison`]).
//!
//! # Caveats
//!
//! - Reads use the read index and not leases. A lease needs clocks with bounded drift, and a
//!   [failover](core::failover) drops it early.

// An item is public only so that the layers above can use it.
#![allow(missing_docs)]

#[macro_use(bug, failpoint)]
extern crate raftnoded_base;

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
mod space;
mod storage;
mod timing;
pub mod types;

pub use core::{
    batching::LateAnswer,
    consensus::Consensus,
    settings::{Compaction, Settings},
};
pub use integrity::{comparison::verdicts::announce_difference, erase::SetAside, repair, salvage};
pub use member::{
    RaftMember, formation,
    server::{PeerServer, Repairing},
};
pub use membership::{
    predecessor::remember_predecessor,
    upgrade::{UpgradeStep, nodes::RequiredLevel},
};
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
    log::{self, Content, EntryInfo, RawEntry},
    machine,
};
pub use timing::Timeouts;
pub use types::{
    codec::{is_closed, stored_members},
    errors::{ProposeError, ReadError, StopReason},
};
