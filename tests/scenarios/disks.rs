//! Scenarios 6 and 9: power cuts and full disks.

use std::time::Duration;

use common::{Error, types::Put};
use rand::seq::SliceRandom;

use crate::harness::{
    cluster::wait_for,
    faults::disks::Disks,
    run::{Plan, Run},
};

/// Number of acknowledged calls between two faults.
const CALLS: usize = 100;

/// Size of each disk: room for several segments, the state and snapshots.
const DISK: u64 = 128 << 20;

/// More than one segment.
const RESERVE: [&str; 2] = ["--disk-reserve", "16MiB"];

/// Number of power cuts of one, of two and of all members.
const ROUNDS: usize = 3;

/// Starts a run on separate disks. Returns `None` and prints a message if this machine cannot do that.
async fn start(mut plan: Plan, what: &str) -> Option<(Disks, Run)> {
    plan.settings.extend(RESERVE.map(str::to_owned));
    let mut cluster = plan.prepare();
    match Disks::under(&mut cluster, DISK) {
        Ok(disks) => Some((disks, Run::start_prepared(cluster, plan).await)),
        Err(why) => {
            drop(cluster);
            let mut run = Run::start(plan).await;
            run.skip(what, &why);
            run.finish(0).await;
            None
        }
    }
}

/// Scenario 6: one, two and all members lose power under load.
async fn s06_power_is_cut(store: &'static str) {
    let plan = Plan::new(store).with_fast_elections();
    let Some((disks, mut run)) = start(plan, "power cuts").await else {
        return;
    };
    for _ in 0..ROUNDS {
        for count in 1..=3 {
            run.wait_for_calls(CALLS).await;
            let mut dark = [0, 1, 2];
            dark.shuffle(&mut run.rng);
            let dark = &dark[..count];
            disks.cut_power(&mut run, dark);
            if count == 1 {
                run.wait_for_calls(CALLS).await;
            }
            disks.restore_power(&mut run, dark).await;
            run.recover().await;
        }
    }
    // The leader must be among the victims at least once.
    let leader = run.leader().await;
    disks.cut_power(&mut run, &[leader]);
    run.wait_for_calls(CALLS).await;
    disks.restore_power(&mut run, &[leader]).await;
    run.finish(ROUNDS * 4 * CALLS).await;
}

/// Scenario 9: the disk of one member is full, then those of a majority. No member exits.
async fn s09_disks_are_full(store: &'static str) {
    let Some((disks, mut run)) = start(Plan::new(store), "full disks").await else {
        return;
    };
    let processes = processes(&run);
    run.wait_for_calls(CALLS).await;
    let leader = run.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];

    // The other members continue without a follower.
    let full = disks.fill(&mut run, &followers[..1], 0).await;
    run.wait_for_calls(CALLS).await;
    disks.empty(&mut run, &followers[..1], full).await;
    run.recover().await;

    // A full leader transfers leadership.
    let leader = run.leader().await;
    let full = disks.fill(&mut run, &[leader], 0).await;
    wait_for("another member becomes leader", async || {
        let now = run.cluster.leader_now().await?;
        (now != leader).then_some(())
    })
    .await;
    run.wait_for_calls(CALLS).await;
    disks.empty(&mut run, &[leader], full).await;
    run.recover().await;

    // Without a majority, writes are rejected.
    let majority = [leader, (leader + 1) % 3];
    let full = disks.fill(&mut run, &majority, 0).await;
    refused(&run).await;
    disks.empty(&mut run, &majority, full).await;
    run.recover().await;

    assert_eq!(self::processes(&run), processes, "a member restarted");
    for member in run.cluster.members() {
        let failed = member.events("failed");
        assert!(
            failed.is_empty(),
            "{} has failed: {failed:?}",
            member.name()
        );
    }
    run.finish(3 * CALLS).await;
}

fn processes(run: &Run) -> Vec<u32> {
    let members = run.cluster.members().iter();
    members.map(|member| member.process_id()).collect()
}

/// Waits until a write is rejected because of full disks. Earlier writes may succeed or time out.
async fn refused(run: &Run) {
    let client = run.cluster.client().await;
    let client = client.with_timeout(Duration::from_secs(2));
    wait_for("a write is rejected", async || {
        let put = Put::new("default", "probe", "x");
        matches!(client.write(put).await, Err(Error::ReadOnly { .. })).then_some(())
    })
    .await;
}

scenario!(s06_power_is_cut);

scenario!(s09_disks_are_full);
