//! Scenario 5: slow links, and connections that break within a frame.

use std::time::Duration;

use rand::RngExt;

use crate::harness::{
    cluster::wait_at_most,
    faults::links::Delay,
    run::{Plan, Run},
};

/// Number of acknowledged calls between two resets.
const CALLS: usize = 20;

/// Number of connections to reset.
const RESETS: usize = 5;

const DELAY: &str = "delay of 75 +- 50 ms";

const RESET: &str = "reset within a frame";

/// Time to wait for the next frame. There are frequent heartbeats.
const FRAME_WITHIN: Duration = Duration::from_secs(20);

/// Timeouts for a network with a round trip of up to a quarter of a second.
const SETTINGS: [&str; 4] = ["--heartbeat", "300ms", "--election-timeout", "1s"];

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s05_slow_links_and_broken_connections() {
    let mut plan = Plan::new("rocksdb");
    plan.settings.extend(SETTINGS.map(str::to_owned));
    let (cluster, links) = plan.prepare_behind_links();
    let mut run = Run::start_prepared(cluster, plan).await;
    run.wait_for_calls(CALLS).await;
    run.start_fault(DELAY, "all links");
    links.delay(Delay::new(
        Duration::from_millis(75),
        Duration::from_millis(50),
    ));
    for _ in 0..RESETS {
        run.wait_for_calls(CALLS).await;
        let leader = run.leader().await;
        // The leader and its followers always exchange messages.
        let other = (leader + run.rng.random_range(1..3_usize)) % 3;
        let (from, to) = if run.rng.random() {
            (leader, other)
        } else {
            (other, leader)
        };
        let before = links.stats(from, to).resets;
        run.start_fault(RESET, format!("n{} to n{}", from + 1, to + 1));
        links.reset_in_a_frame(from, to);
        wait_at_most(FRAME_WITHIN, "a connection is reset", async || {
            (links.stats(from, to).resets > before).then_some(())
        })
        .await;
        run.confirm_fault(RESET);
    }
    let leader = run.leader().await;
    let late = |other: &usize| {
        let both = [(leader, *other), (*other, leader)];
        both.iter()
            .all(|(from, to)| links.stats(*from, *to).delayed > 0)
    };
    // Followers do not send each other messages.
    if (0..3)
        .filter(|other| *other != leader)
        .all(|other| late(&other))
    {
        run.confirm_fault(DELAY);
    }
    links.heal();
    run.finish(RESETS * CALLS).await;
}
