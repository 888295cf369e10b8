//! The lowest layers of `raftnoded`. They know nothing about commands or consensus.
//!
//! | layer | job |
//! | --- | --- |
//! | [`engine`] | Stores ordered bytes in memory or in RocksDB. |
//! | [`wal`] | Writes and recovers the write-ahead log. |
//! | [`tls`] | Manages the certificate authority and the keys of a member. |
//! | [`limits`] | Defines the limits, and checks their relations. |
//! | [`process`] | Manages connections, disk, memory, tasks, logging and metrics. |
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
