//! The daemon of raftnode: one member of a replicated key-value store.
//!
//! Each folder is a layer, and imports only the layers below it. `tests/structure` checks the source
//! against this table, and against each such table in another `lib.rs` or `mod.rs`.
//!
//! | layer | job |
//! | --- | --- |
//! | [`program`] | Parses the command line, runs the subcommands, and sets the exit code. |
//! | [`node`] | Opens, starts, supervises and stops a member. |
//! | [`server`] | Translates RPC, HTTP, Redis, etcd and the classic protocol. It schedules the requests of connections. |
//! | [`service`] | Runs requests, and has all their rules: rights, limits, budgets and audit. |
//! | [`redis`] | Turns the commands and scripts of Redis into steps, and their results into replies. |
//! | [`config`] | Defines and checks the settings. |
//! | [`data_dir`] | Identifies, opens and migrates a data directory. |
//! | [`backup`] | Stores backups, and calculates when they are due and which are kept. |
//!
//! Three crates lie below these layers. They are separate so that an edit compiles less.
//!
//! | crate | job |
//! | --- | --- |
//! | [`raftnoded_raft`] | Replicates the log, elects a leader, and changes the members. Only it uses openraft. |
//! | [`raftnoded_state`] | Applies commands, with the same result on every member, and wakes watchers. |
//! | [`raftnoded_base`] | Stores bytes, writes the log, and manages keys, limits and the process. |
//!
//! A write enters at [`server`], and [`service`] checks it. [`raftnoded_raft`] appends it to the
//! [log](raftnoded_base::wal) and replicates it. When a majority has synced it, the
//! [state machine](raftnoded_state::state_machine) applies it to the [engine](raftnoded_base::engine).
//! The client then gets the outcome, and the [hub](raftnoded_state::hub) gets the event.

mod backup;
mod config;
mod data_dir;
mod node;
pub mod program;
mod redis;
mod server;
mod service;
