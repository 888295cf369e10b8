//! Tests of the checks: three builds with a deliberate bug each.
//!
//! Each test runs the same scenario with and without the bug. The run with the bug must fail because its
//! history is not linearizable.

use std::{any::Any, panic::AssertUnwindSafe};

use futures::FutureExt;

use crate::{
    harness::{
        faults::failpoints::{UNSYNCED, set, set_all},
        run::{Plan, Run},
    },
    scenarios::failpoints::promote,
};

const POWER_CUT: &str = "power cut of all members";
const SLOW: &str = "entries are applied late";

/// The beginning of the checker's report.
const NOT_LINEARIZABLE: &str = "not linearizable";

/// Returns the panic message of a run, if it fails.
async fn result(run: impl Future<Output = ()>) -> Result<(), String> {
    let ended = AssertUnwindSafe(run).catch_unwind().await;
    ended.map_err(|panic| message(&*panic))
}

fn message(panic: &(dyn Any + Send)) -> String {
    let owned = panic.downcast_ref::<String>().cloned();
    let fixed = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    owned.or(fixed).unwrap_or_default()
}

/// Asserts that a scenario passes without the bug, and fails with it.
async fn assert_found(scenario: impl AsyncFn(bool)) {
    assert_eq!(result(scenario(false)).await, Ok(()));
    let found = result(scenario(true)).await.expect_err("bug is found");
    assert!(found.contains(NOT_LINEARIZABLE), "{found}");
}

/// Disables snapshots. A state on disk could be newer than the log.
fn plan() -> Plan {
    let mut plan = Plan::new("memory");
    plan.settings = vec!["--snapshot-every".to_owned(), "1GiB".to_owned()];
    plan
}

/// Writes are acknowledged before they are synced, and all members lose power.
async fn power_cut(broken: bool) {
    let plan = plan().with_fast_elections();
    let mut cluster = plan.prepare();
    set_all(&mut cluster, &[UNSYNCED]);
    let mut run = Run::start_prepared(cluster, plan).await;
    run.expect_failure(broken);
    let bug: &[&str] = if broken { &["broken.skip_sync"] } else { &[] };
    // The first cut happens without the bug, because a log without its first record is rejected.
    for failpoints in [&[&[UNSYNCED], bug].concat()[..], &[UNSYNCED]] {
        run.wait_for_calls(200).await;
        run.start_fault(POWER_CUT, "all members");
        run.cluster.kill_all();
        run.confirm_fault(POWER_CUT);
        set_all(&mut run.cluster, failpoints);
        run.cluster.start_all();
        run.recover().await;
    }
    run.finish(400).await;
}

/// All members serve reads from their local state, and one follower applies entries late.
async fn local_reads(broken: bool) {
    let plan = plan();
    let mut cluster = plan.prepare();
    let bug: &[&str] = if broken { &["broken.local_reads"] } else { &[] };
    set_all(&mut cluster, bug);
    let late = 0;
    set(
        cluster.member(late),
        &[&["apply.before=delay(100ms)"], bug].concat(),
    );
    let mut run = Run::start_prepared(cluster, plan).await;
    run.expect_failure(broken);
    promote(&run, 1).await;
    run.probe_reads().await;
    run.start_fault(SLOW, "on n1");
    let reached = run.cluster.members()[late].events("failpoint reached");
    if reached.len() == 1 {
        run.confirm_fault(SLOW);
    }
    run.wait_for_calls(300).await;
    run.finish(300).await;
}

/// Leaders are killed after they apply writes and before they reply, so clients retry.
async fn forgotten_sessions(broken: bool) {
    let plan = plan();
    let mut cluster = plan.prepare();
    let bug: &[&str] = if broken { &["broken.no_sessions"] } else { &[] };
    set_all(&mut cluster, &[&["apply.after=delay(100ms)"], bug].concat());
    let mut run = Run::start_prepared(cluster, plan).await;
    run.expect_failure(broken);
    for _ in 0..3 {
        run.wait_for_calls(50).await;
        let leader = run.leader().await;
        run.kill(leader).await;
        run.wait_for_calls(50).await;
        run.restart(leader).await;
        run.recover().await;
    }
    run.finish(300).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: needs failpoints"]
async fn a_missing_sync_is_found() {
    assert_found(power_cut).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: needs failpoints"]
async fn stale_local_reads_are_found() {
    assert_found(local_reads).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: needs failpoints"]
async fn duplicated_writes_are_found() {
    assert_found(forgotten_sessions).await;
}
