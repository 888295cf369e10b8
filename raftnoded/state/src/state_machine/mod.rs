//! The state machine: namespaces of ordered keys, changed only by the replicated log.
//!
//! It is a function of the log: it reads no clock, no random numbers and no files. All members that
//! apply the same log have the same bytes, whichever engine they use; [`digest()`] compares them.
//!
//! # Layers
//!
//! A command only decides which entries change. The store writes them, and all else follows from that: the history, the
//! counts for quotas, the indexes of expiry and of caches, and the events. So a new command gets these for free.
//!
//! ```text
//! log entry -> apply -> commands -> store -> derived
//!                          |          |         |
//!                          v          v         v
//!                        reads -> context -> layout -> engine
//! ```
//!
//! Each layer imports only those below it, and never the names that this file exports. Most layers order their own
//! files in the same way. A test in `tests/structure` checks the source against these tables.
//!
//! | layer | job |
//! | --- | --- |
//! | [`snapshot`] | Turns the whole state into a stream or a hash, and back. |
//! | [`apply`] | Applies log entries: a command once, or a step of the leader's upkeep. |
//! | [`commands`] | Checks each command, and decides which entries it changes. |
//! | [`store`] | Writes and removes entries, tells each derived part, and rolls all back together. |
//! | [`reads`] | Reads the current state or a past one. |
//! | [`derived`] | Keeps what follows from the change of an entry. |
//! | [`context`] | Has the batch, the time and the cost of the current log entry. |
//! | [`layout`] | Encodes and finds records. |
//! | [`refusal`] | Says why a command changed nothing. |
//! | [`range`] | Selects keys. |
//!
//! # Invariants
//!
//! - [`initialize`] runs first, and gives each member the same state: the empty namespace `default`.
//! - The revision of a change is the log index of its command. For each entry,
//!   `create_revision <= revision <= applied index`, and `version` starts at 1.
//! - The record of a namespace counts its stored entries and their bytes. Some entries may have
//!   expired; [`quota`](derived::quota) subtracts them.
//! - An id is never reused. A namespace that is created again does not show old entries.
//! - Each entry belongs to a namespace, or to a dropped one that is being reclaimed.
//! - All entries, leases and sessions that can expire are in the index of deadlines, of dates or of their
//!   lease, and nothing else is.
//! - A refused command changes nothing except the reply that is stored for its retries, and has no
//!   events.
//! - The cost of a log entry is limited by its size, its `limit`, or its [cost](context::meter). A larger change runs
//!   in [pieces](commands::large_change). Exceptions are deletes by prefix in a transaction, which
//!   [`estimate`](reads::estimate) limits, commands for namespaces, which grow with the expired keys that are not
//!   removed yet, and purges of a history, which grow with its size.
//!
//! # Caveats
//!
//! - A [`Refusal`] is a reply, the same on all members. After an [`EngineError`](raftnoded_base::engine::EngineError), the node
//!   must stop.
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
mod commands;
mod context;
mod derived;
#[cfg(test)]
mod fuzz;
pub mod layout;
mod range;
mod reads;
mod refusal;
mod snapshot;
mod store;
#[cfg(test)]
mod tests;

pub use apply::actions::has_reply;
pub use apply::applier::Applier;
pub use apply::rehearsal::{Halt, Interpreter, Rehearsal, Stage};

pub use apply::upkeep::{
    evict::due_evictions,
    outage::{Certainty, aged, due_reckoning, has_uncounted_outage, ttl_time},
    outcome::large_change_outcome,
    reclaim::has_dropped,
    relief::{Deleted, Holdings, caches_exceed, deleted, holdings, plan_relief},
};
pub use commands::access::{
    Account, access_list, access_revision, account, etcd_tokens, has_token, user_databases,
};

pub use commands::collections::{
    group::read::{backlog, read_groups},
    hash::has_large_hashes,
    length,
    page::read_elements,
    reread::KnownElements,
    sample::sample_positions,
};
pub use commands::lease::{describe_lease, leased_outside, leases};
pub use commands::run::{read_large, read_steps};
pub use commands::schedule::{
    KeptLogRecord, inventory, is_free, is_wanted, kept_log, schedule, schedules,
};
pub use commands::script::{ScriptId, script_id};
pub use commands::settings::{describe_settings, preview_settings};
pub use commands::undo::{plan_revert, preview_undo, tally::UndoNeeds};
pub use common::{
    protocol::Outcome,
    snapshot::{LAYOUT_VERSION, Position},
    types::{EventKind, Rejection},
};
pub use context::date::{due_jump, is_date_outdated, jump_back_over};
pub use context::locks::{require_unlocked, respecting_locks};
pub use derived::cache::{caches, describe_cache};
pub use derived::class::Class;
pub use derived::erasure::{Erasure, due_sweep};
pub use derived::events::{Applied, Erased, Event, LargeChangeEvents, Popped, Purge, Scope};
pub use derived::history::{
    cut_histories, describe_histories, large::is_recorded_delete, limits::due_trims,
    retention::Shortage,
};
pub use derived::notifications::notified;
pub use derived::queues::first_place;
pub use layout::deadlines::{next_deadline, next_end};
pub use layout::globals::{
    OpenError, SUPPORTED_LEVEL, allows_value_files, applied, clock, cluster_settings,
    count_leases_and_sessions, date, initialize, level, membership, predates_histories, revision,
};
pub use layout::large_change::{Decision, LargeChange, large_changes};
pub use layout::namespace::{DEFAULT_NAMESPACE, created_by, exists};
pub use layout::proposal::{
    Action, COMMAND_VERSION, Policy, Proposal, Upkeep, continuation_of, continuations, date_of,
    encode, is_continuation, level_of, stamp,
};
pub use layout::user::Author;
pub use range::KeyRange;
pub use reads::browse::browse;
pub use reads::filter::read_blocks;
pub use reads::kv::{count, get, get_live, get_many, has_key, list_typed, page_after};
pub use reads::past::{
    Past,
    bitmaps::join_bitmaps,
    changes::{events, list_changes},
    diff::diff,
    sieve::{Sieve, sift},
};
pub use reads::preview::preview_delete;
pub use reads::reach::{retention_of, undo_reach};
pub use reads::usage::{describe, namespaces};
pub use reads::whole::list_whole;
pub use refusal::{Refusal, Reply, StoreError, StoredReply};
pub use snapshot::digest::{Digest, digest, hash, hash_bytes};
pub use snapshot::{
    CopyError, Excerpt, FormatError, Header, SnapshotError, SnapshotWriter, Successor, Summary,
    copy_as, date_of_snapshot, level_of_snapshot, load_draft, namespaces_of_snapshot, records_of,
    restore, restore_as, verify,
};
pub use store::net::NetEffect;

pub use {commands::etcd, derived::notifications};

/// The cost of a command, as the service sees it.
pub mod cost {
    pub use crate::state_machine::reads::estimate;
}
