//! The lowest layers of `raftnoded`. They know nothing about commands or consensus.
//!
//! This crate has no stable interface. `raftnoded/src/lib.rs` lists the layers of the daemon.

// An item is public only so that the layers above can use it.
#![allow(missing_docs)]

#[macro_use]
pub mod process;

pub mod engine;
pub mod limits;
pub mod tls;
pub mod wal;
