//! Applies log entries. A run of them becomes one batch for the engine.
//!
//! Each entry first sets the time. It is then either the command of a client, or a step of upkeep: work that nobody
//! waits for, and that the leader cuts into small steps. A command passes the check of its author's rights, the locks
//! of large changes, and the replies that are kept for retries. At the end of the entry, caches evict, and histories
//! get its changes.
//!
//! | layer | job |
//! | --- | --- |
//! | [`rehearsal`] | Applies the leader's next batch to a scratch state, to run scripts and to learn net effects. |
//! | [`applier`] | Takes each entry through these stages. |
//! | [`actions`] | Gives each command of a Redis pipeline its own log entry. |
//! | [`upkeep`] | Expires, evicts, reclaims, and continues large changes. |
//! | [`retry`] | Applies a tagged command once, and gives a retry the first reply. |

pub(super) mod actions;
pub(super) mod applier;
pub(super) mod rehearsal;
pub(super) mod retry;
pub(super) mod upkeep;
