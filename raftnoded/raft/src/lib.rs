//! The consensus of `raftnoded`.
//!
//! This crate has no stable interface. `raftnoded/src/lib.rs` lists the layers of the daemon.

// An item is public only so that the layers above can use it.
#![allow(missing_docs)]

#[macro_use(bug, failpoint)]
extern crate raftnoded_base;

pub mod raft;

use raftnoded_base::{engine, limits, process, tls, wal};
use raftnoded_state::{hub, state_machine};
