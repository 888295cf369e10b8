//! The state machine: namespaces of ordered keys, changed only by the replicated log.
//!
//! It is a function of the log: it reads no clock, no random numbers and no files. All members that
//! apply the same log have the same bytes, whichever engine they use; [`digest()`] compares them.
//!
//! # Invariants
//!
//! - [`initialize`] runs first, and gives each member the same state: the empty namespace `default`.
//! - The revision of a change is the log index of its command. For each entry,
//!   `create_revision <= revision <= applied index`, and `version` starts at 1.
//! - The record of a namespace counts its stored entries and their bytes. Some entries may have
//!   expired; [`quota`] subtracts them.
//! - An id is never reused. A namespace that is created again does not show old entries.
//! - Each entry belongs to a namespace, or to a dropped one that is being reclaimed.
//! - All entries, leases and sessions that can expire are in the index of deadlines, of dates or of their
//!   lease, and nothing else is.
//! - A refused command changes nothing except the reply that is stored for its retries, and has no
//!   events.
//! - The cost of a log entry is limited by its size, its `limit`, or [`cost`]. Larger changes are a [`job`].
//!   Exceptions are deletes by prefix in a transaction, which [`cost::estimate`] limits, commands for namespaces, which
//!   grow with the expired keys that are not removed yet, and purges of a [`history`], which grow with its size.
//!
//! # Caveats
//!
//! - A [`Refusal`] is a reply, the same on all members. After an [`EngineError`], the node must stop.
//! - The service checks names and sizes before it proposes a command. The state machine checks only
//!   what depends on the state.

#![deny(clippy::disallowed_methods)]
// A wildcard would decide for a variant that is added later.
#![cfg_attr(
    not(test),
    deny(
        clippy::wildcard_enum_match_arm,
        clippy::match_wildcard_for_single_variants
    )
)]

mod apply;
mod cache;
mod collections;
mod commands;
pub mod cost;
mod date;
mod digest;
mod erase;
pub mod etcd;
mod event;
mod executor;
#[cfg(test)]
mod fuzz;
mod history;
mod job;
pub mod layout;
mod level;
mod lookups;
mod net;
mod notices;
pub mod notifications;
mod proposal;
mod quota;
mod range;
mod refusal;
mod rehearsal;
mod retry;
mod snapshot;
#[cfg(test)]
mod tests;

pub use apply::{Applied, Applier};
pub use cache::{CacheShortage, caches, caches_exceed, due_evictions, evicted};
pub use collections::{
    group::read::{backlog, read_groups},
    hash::has_large_hashes,
    length,
    page::read_elements,
    sample_positions,
};
pub use commands::{
    access::{Account, Author, access_list, access_revision, account, etcd_tokens, has_token},
    bloom::read_blocks,
    browse::browse,
    expiry::{next_deadline, next_end},
    kv::{count, get, get_live, get_many, list, list_typed},
    lease::{describe_lease, leased_outside, leases},
    namespace::{created_by, describe, exists, has_dropped, namespaces},
    run::read_steps,
    schedule::{is_free, is_wanted, schedule, schedules},
    script::{ScriptId, script_id},
    settings::{describe_settings, preview_settings},
};
pub use common::{
    protocol::Outcome,
    snapshot::{LAYOUT_VERSION, Position},
    types::{EventKind, Rejection},
};
pub use date::{due_jump, is_date_outdated};
pub use digest::{Digest, digest, hash, hash_bytes};
pub use erase::{Erased, Erasure, due_sweep};
pub use event::Event;
pub use history::{
    changes::{events, list_changes},
    describe_histories,
    diff::diff,
    limits::{Purge, Shortage, due_trims},
    past::Past,
    preview::preview_delete,
    undo::{check_level1_undo, level1::plan_undo, plan::UndoNeeds, plan_revert, preview_undo},
};
pub use job::{
    Decision, Job, JobEvents, jobs,
    lock::{require_unlocked, respecting_locks},
    outcome::job_outcome,
};
pub use layout::fields::Fields;
pub use level::{SUPPORTED_LEVEL, level};
pub use net::{NetEffect, Popped};
pub use notices::notified;
pub use proposal::{Action, COMMAND_VERSION, Policy, Proposal, Upkeep, encode, level_of, stamp};
pub use quota::Share;
pub use range::KeyRange;
pub use refusal::{Refusal, Reply, StoredReply};
pub use rehearsal::{Halt, Interpreter, Rehearsal, Stage};
pub use retry::has_reply;
pub use snapshot::{
    CopyError, Excerpt, FormatError, Header, SnapshotError, SnapshotWriter, Successor, Summary,
    copy_as, level_of_snapshot, records_of, restore, restore_as, verify,
};

use crate::engine::{Batch, EngineError, Reader, Slice};
use crate::process::failure::{DATA, Failure};
use layout::keys::Key;

/// The namespace that exists from the start.
pub const DEFAULT_NAMESPACE: &str = "default";

/// Why a command or a read failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The state does not allow it. This is a reply for the client.
    #[error(transparent)]
    Refused(Refusal),
    /// The engine failed. The node must stop.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl StoreError {
    /// Returns whether this is a reply for the client.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_))
    }
}

impl<R: Into<Refusal>> From<R> for StoreError {
    fn from(refusal: R) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<StoreError> for common::Error {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Refused(refusal) => refusal.into(),
            StoreError::Engine(error) => error.into(),
        }
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Engine(error) => error.into(),
            OpenError::OtherLayout { .. } => Self::new(DATA, error),
        }
    }
}

/// Why the data of a node cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another version of the program wrote the data.
    #[error(
        "the data has layout version {found}, but this program (raftnode {}) reads version \
         {LAYOUT_VERSION}; run the program that wrote it, or start with a new --data-dir",
        env!("CARGO_PKG_VERSION")
    )]
    OtherLayout {
        /// The version of the data.
        found: u32,
    },
    /// The engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Writes the first state into an empty engine, or checks the layout version of its data.
///
/// # Errors
/// [`OpenError::OtherLayout`]. Nothing was changed.
pub fn initialize(batch: &mut Batch<'_>) -> Result<(), OpenError> {
    if let Some(bytes) = batch.get(&Key::Layout.encode())? {
        return match layout::record::decode_number(Key::Layout, &bytes)? {
            LAYOUT_VERSION => Ok(()),
            found => Err(OpenError::OtherLayout { found }),
        };
    }
    batch.put(
        Key::Layout.encode(),
        layout::record::encode_number(LAYOUT_VERSION),
    );
    commands::namespace::initialize(batch);
    Ok(())
}

/// Returns the position of the last applied log entry.
pub fn applied(reader: &dyn Reader) -> Result<Option<Position>, EngineError> {
    match reader.get(&Key::Applied.encode())? {
        Some(bytes) => layout::record::decode(Key::Applied, &bytes).map(Some),
        None => Ok(None),
    }
}

/// Returns the clock of the cluster in milliseconds: the latest time in an applied log entry.
pub fn clock(reader: &dyn Reader) -> Result<u64, EngineError> {
    match reader.get(&Key::Clock.encode())? {
        Some(bytes) => layout::record::decode(Key::Clock, &bytes),
        None => Ok(0),
    }
}

/// Returns the last membership, in the format of the Raft layer.
pub fn membership(reader: &dyn Reader) -> Result<Option<Slice>, EngineError> {
    reader.get(&Key::Membership.encode())
}

/// Returns the number of leases and the number of sessions. It reads all of them.
pub fn count_leases_and_sessions(reader: &dyn Reader) -> [usize; 2] {
    [layout::keys::leases(None), layout::keys::sessions()]
        .map(|range| scan(reader, range, false).map_while(Result::ok).count())
}

fn scan(
    reader: &dyn Reader,
    (start, end): layout::keys::Range,
    reverse: bool,
) -> crate::engine::Scan<'_> {
    reader.scan(
        start.as_ref().map(AsRef::as_ref),
        end.as_ref().map(AsRef::as_ref),
        reverse,
    )
}
