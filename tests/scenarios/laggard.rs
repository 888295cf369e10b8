//! Scenario 11: a follower is cut off until it needs a snapshot. It is killed before and after it
//! installs the snapshot.

use common::types::Put;

use crate::harness::{
    cluster::{DEFAULT_TIMEOUT, wait_at_most, wait_for},
    run::{Plan, Run},
};

/// Number of acknowledged calls before the cut.
const CALLS: usize = 100;

const CUT_OFF: &str = "follower cut off until the log is purged";
const KILLED_BEFORE: &str = "killed before the snapshot is installed";
const KILLED_AFTER: &str = "killed after the snapshot is installed";

/// Large values, so that the log is purged and the transfer of a snapshot takes a while.
const BALLAST: usize = 32;
const BALLAST_BYTES: usize = 1 << 20;

/// Maximum number of attempts to kill the follower during a transfer.
const ATTEMPTS: usize = 5;

fn receiving(run: &Run, index: usize) -> usize {
    let member = &run.cluster.members()[index];
    member.events("receiving a snapshot").len()
}

fn installed(run: &Run, index: usize) -> usize {
    let member = &run.cluster.members()[index];
    member.events("snapshot installed").len()
}

async fn s11_killed_while_installing_a_snapshot(store: &'static str) {
    let plan = Plan::new(store);
    let (cluster, links) = plan.prepare_behind_links();
    let mut run = Run::start_prepared(cluster, plan).await;
    run.wait_for_calls(CALLS).await;
    let client = run.cluster.client().await;
    let behind = run.cluster.follower().await;
    let name = run.cluster.members()[behind].name().to_owned();
    let mut caught = false;
    for attempt in 0..ATTEMPTS {
        let has = run.cluster.status(behind).await.expect("status").last_log;
        let already = links.total_stats().held;
        run.start_fault(CUT_OFF, &name);
        links.isolate(behind);
        for number in 0..BALLAST {
            let value = vec![u8::try_from(attempt).unwrap_or(0); BALLAST_BYTES];
            let put = Put::new("ballast", format!("{number}"), value);
            client
                .write(put)
                .await
                .expect("put with the majority of two");
        }
        let leader = run.leader().await;
        wait_for("the log is purged beyond what it has", async || {
            (run.cluster.status(leader).await?.purged > has).then_some(())
        })
        .await;
        if links.total_stats().held > already {
            run.confirm_fault(CUT_OFF);
        }

        let (received, before) = (receiving(&run, behind), installed(&run, behind));
        links.heal();
        wait_for("it receives a snapshot", async || {
            (receiving(&run, behind) > received).then_some(())
        })
        .await;
        run.kill(behind).await;
        // Try again if the snapshot was installed before the kill.
        caught = installed(&run, behind) == before;
        if caught {
            run.start_fault(KILLED_BEFORE, &name);
            run.confirm_fault(KILLED_BEFORE);
            break;
        }
        run.restart(behind).await;
        run.recover().await;
    }
    assert!(caught, "every snapshot was installed before the kill");

    let before = installed(&run, behind);
    run.start_fault(KILLED_AFTER, &name);
    run.restart(behind).await;
    wait_at_most(DEFAULT_TIMEOUT, "it installs the snapshot", async || {
        (installed(&run, behind) > before).then_some(())
    })
    .await;
    run.kill(behind).await;
    run.confirm_fault(KILLED_AFTER);
    run.restart(behind).await;
    run.recover().await;
    run.finish(300).await;
}

scenario!(s11_killed_while_installing_a_snapshot);
