//! Scenario 19: the clients of etcd under faults.

use std::time::Duration;

use crate::harness::run::{Plan, Run};

/// Number of acknowledged calls between two faults.
const CALLS: usize = 300;

/// Kills, pauses and isolates the leader. Registers stay linearizable over gRPC, and mirrors stay
/// equal to the lists.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: a long fault scenario"]
async fn s19_etcd_clients_meet_faults() {
    let mut plan = Plan::new("rocksdb").with_fast_elections();
    plan.links = true;
    let mut run = Run::start(plan).await;
    run.add_etcd_clients().await;
    for round in 0..3 {
        run.wait_for_calls(CALLS).await;
        let victim = run.leader().await;
        match round {
            0 => run.kill(victim).await,
            1 => run.pause(victim).await,
            _ => run.isolate(victim).await,
        }
        run.wait_for_calls(CALLS).await;
        // The fault lasts long enough for some leases to expire.
        run.wait(Duration::from_secs(1)).await;
        match round {
            0 => run.restart(victim).await,
            1 => run.resume(victim).await,
            _ => run.heal_network(),
        }
        run.recover().await;
    }
    run.finish(6 * CALLS).await;
}
