//! Scenarios 1, 2 and 7: killed and paused processes.

use std::time::Duration;

use rand::{RngExt, seq::SliceRandom};

use crate::harness::run::{Plan, Run};

/// Number of acknowledged calls between two faults.
const CALLS: usize = 250;

/// Scenario 1: kills the leader five times.
async fn s01_leader_is_killed(store: &'static str) {
    let mut run = Run::start(Plan::new(store)).await;
    for _ in 0..5 {
        run.wait_for_calls(CALLS).await;
        let leader = run.leader().await;
        run.kill(leader).await;
        run.wait_for_calls(CALLS).await;
        run.restart(leader).await;
        run.recover().await;
    }
    run.finish(10 * CALLS).await;
}

scenario!(s01_leader_is_killed);

/// Scenario 2: pauses the leader for 2 to 4 s, long enough for an election. Clients keep sending reads to
/// all members. When the old leader resumes, it must not serve them from its own state.
async fn s02_leader_is_paused(store: &'static str) {
    let mut run = Run::start(Plan::new(store).with_fast_elections()).await;
    run.probe_reads().await;
    for _ in 0..3 {
        run.wait_for_calls(CALLS).await;
        let leader = run.leader().await;
        run.pause(leader).await;
        let successor = run.leader().await;
        assert_ne!(successor, leader, "the paused member leads");
        let millis = run.rng.random_range(2000..4000);
        run.wait(Duration::from_millis(millis)).await;
        run.resume(leader).await;
        run.wait_for_calls(CALLS).await;
        run.recover().await;
    }
    run.finish(6 * CALLS).await;
}

scenario!(s02_leader_is_paused);

/// Scenario 7: two members are paused, and the third is cut off or killed. Then they return in random
/// order.
async fn s07_majority_is_unavailable(store: &'static str) {
    let mut plan = Plan::new(store).with_fast_elections();
    plan.links = true;
    let mut run = Run::start(plan).await;
    for third in 0..3 {
        run.wait_for_calls(CALLS).await;
        let killed = run.rng.random_bool(0.5);
        let mut others = [(third + 1) % 3, (third + 2) % 3];
        others.shuffle(&mut run.rng);
        run.pause(others[0]).await;
        if killed {
            run.kill(third).await;
        } else {
            run.isolate(third).await;
        }
        run.pause(others[1]).await;
        let millis = run.rng.random_range(500..1500);
        run.wait(Duration::from_millis(millis)).await;
        let mut back = [0, 1, 2];
        back.shuffle(&mut run.rng);
        for index in back {
            if index != third {
                run.resume(index).await;
            } else if killed {
                run.restart(index).await;
            } else {
                run.heal_network();
            }
        }
        run.recover().await;
    }
    run.finish(3 * CALLS).await;
}

scenario!(s07_majority_is_unavailable);
