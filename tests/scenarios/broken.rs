//! A test of the checks of a [`Run`]: it must fail if its members have a deliberate bug.
//!
//! `make simulate-bugs` tries the other bugs.

use std::panic::AssertUnwindSafe;

use futures::FutureExt;

use crate::{
    harness::{
        faults::failpoints::{set, set_all},
        run::{Plan, Run},
    },
    scenarios::failpoints::promote,
};

const BUG: &str = "broken.local_reads";

/// All members serve reads from their local state, and one follower applies entries late.
async fn read_locally() {
    let mut plan = Plan::new("memory");
    plan.settings = vec!["--snapshot-every".to_owned(), "1GiB".to_owned()];
    let mut cluster = plan.prepare();
    set_all(&mut cluster, &[BUG]);
    set(cluster.member(0), &["apply.before=delay(100ms)", BUG]);

    let mut run = Run::start_prepared(cluster, plan).await;
    run.expect_failure();
    promote(&run, 1).await;
    run.probe_reads().await;
    run.wait_for_calls(300).await;
    run.finish(300).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: needs failpoints"]
async fn stale_local_reads_are_found() {
    let ended = AssertUnwindSafe(read_locally()).catch_unwind().await;
    let panic = ended.expect_err("the bug is found");
    let message = panic.downcast_ref::<String>().expect("a message");
    assert!(message.contains("not linearizable"), "{message}");
}
