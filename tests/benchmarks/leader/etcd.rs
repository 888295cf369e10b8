//! The same benchmark for etcd, if `etcd` and `etcdctl` are installed.
//!
//! The writers run `etcdctl`, so each gap includes some milliseconds to start a process.

use std::{
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use super::{AROUND, longest_gap, print};
use crate::harness::{etcd::Etcd, skip};

/// Number of leader changes. Each takes more than a second.
const ROUNDS: usize = 5;

/// Number of concurrent writers.
const WRITERS: usize = 2;

/// Timeout of a write. Afterwards, the next member is used.
const ATTEMPT: &str = "250ms";

/// Writes continuously, and uses the next member after an error.
fn write(endpoints: &[String], stop: &AtomicBool) -> Vec<Instant> {
    let mut acknowledged = Vec::new();
    let mut next = 0;
    while !stop.load(Ordering::Relaxed) {
        let put = Command::new("etcdctl")
            .args(["--endpoints", &endpoints[next % endpoints.len()]])
            .args(["--command-timeout", ATTEMPT, "--dial-timeout", ATTEMPT])
            .args(["put", "figure", "x"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .expect("etcdctl runs");
        if put.success() {
            acknowledged.push(Instant::now());
        } else {
            next += 1;
        }
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark: run `make bench-failover`"]
async fn kill_of_the_leader() {
    if Etcd::version().is_none() {
        return skip("this machine has no etcd and etcdctl");
    }
    let mut etcd = Etcd::start(3).await;
    let mut gaps = Vec::new();
    for _ in 0..ROUNDS {
        let leader = etcd.leader().await;
        let stop = Arc::new(AtomicBool::new(false));
        let writers: Vec<_> = (0..WRITERS)
            .map(|_| {
                let (endpoints, stop) = (etcd.addresses.clone(), Arc::clone(&stop));
                tokio::task::spawn_blocking(move || write(&endpoints, &stop))
            })
            .collect();
        tokio::time::sleep(AROUND).await;
        let from = Instant::now();
        etcd.kill(leader);
        tokio::time::sleep(AROUND + Duration::from_secs(4)).await;
        stop.store(true, Ordering::Relaxed);
        let mut acknowledged = Vec::new();
        for writer in writers {
            acknowledged.push(writer.await.expect("writer"));
        }
        gaps.push(longest_gap(&acknowledged, from));
        etcd.start_missing();
    }
    print("etcd, kill -9 of the leader", gaps);
}
