//! Scenarios 1 and 2: killed and paused processes.

use std::time::Duration;

use rand::RngExt;

use crate::harness::run::{Plan, Run};

/// Number of acknowledged calls between two faults.
const CALLS: usize = 250;

/// Scenario 1: kills the leader three times.
async fn s01_leader_is_killed(store: &'static str) {
    let mut run = Run::start(Plan::new(store)).await;
    for _ in 0..3 {
        run.wait_for_calls(CALLS).await;
        let leader = run.leader().await;
        run.kill(leader).await;
        run.wait_for_calls(CALLS).await;
        run.restart(leader).await;
        run.recover().await;
    }
    run.finish(6 * CALLS).await;
}

on_both_stores!(s01_leader_is_killed, "test-all: a fault scenario");

/// Scenario 2: pauses the leader for 2 to 4 s, long enough for an election. Clients keep sending reads to
/// all members. When the old leader resumes, it must not serve them from its own state.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s02_leader_is_paused() {
    let mut run = Run::start(Plan::new("rocksdb").with_fast_elections()).await;
    run.probe_reads().await;
    run.wait_for_calls(CALLS).await;
    let leader = run.leader().await;
    run.pause(leader).await;
    let successor = run.leader().await;
    assert_ne!(successor, leader, "the paused member leads");
    let millis = run.rng.random_range(2000..4000);
    run.wait(Duration::from_millis(millis)).await;
    run.resume(leader).await;
    run.wait_for_calls(CALLS).await;
    run.finish(2 * CALLS).await;
}
