//! End-to-end tests: real `raftnoded` and `raftctl` processes, driven over the wire.
//!
//! The tests use only `raftnode`, the public client library. They wait for conditions with a
//! deadline, never for a fixed time. A test that needs no process runs its members in a simulation.
//!
//! `tiers.txt` says which command runs which test.

/// Defines a test that runs an async function once with each store. Plain `cargo test` ignores RocksDB. With a
/// reason, it ignores the memory store, too.
macro_rules! on_both_stores {
    ($test:ident $(, $reason:literal)?) => {
        mod $test {
            #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
            $(#[ignore = $reason])?
            async fn memory() {
                super::$test("memory").await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
            #[ignore = "test-all: needs RocksDB"]
            async fn rocksdb() {
                super::$test("rocksdb").await;
            }
        }
    };
}

/// Defines a test that runs an async function once with an open and once with a closed cluster. With a reason,
/// plain `cargo test` ignores both.
macro_rules! open_and_closed {
    ($test:ident $(, $reason:literal)?) => {
        mod $test {
            #[tokio::test]
            $(#[ignore = $reason])?
            async fn open() {
                super::$test(crate::harness::cluster::Access::Open).await;
            }

            #[tokio::test]
            $(#[ignore = $reason])?
            async fn closed() {
                super::$test(crate::harness::cluster::Access::Closed).await;
            }
        }
    };
}

/// Defines a test that runs an async function with its members inside the test, in simulated time. Without the
/// feature `simulation`, they are processes.
macro_rules! simulated {
    ($test:ident) => {
        mod $test {
            #[cfg(feature = "simulation")]
            #[test]
            fn simulated() {
                crate::harness::simulation::run(super::$test);
            }

            #[cfg(not(feature = "simulation"))]
            #[tokio::test]
            async fn processes() {
                super::$test().await;
            }
        }
    };
}

mod benchmarks;
mod cli;
mod cluster;
mod compatibility;
mod data;
mod harness;
mod operations;
mod protocols;
mod scenarios;
mod security;
mod structure;
mod training;
