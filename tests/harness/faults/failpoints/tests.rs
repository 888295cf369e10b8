//! Tests of the failpoints themselves.

use std::{fs, time::Duration};

use common::types::Put;

use super::{PROGRAM, UNSYNCED, VARIABLE, is_killed, reached, set};
use crate::harness::{
    cluster::{Cluster, program, wait_for},
    has_text,
};

#[tokio::test]
#[ignore = "test-all: needs failpoints"]
async fn invalid_failpoints_are_rejected() {
    let mut cluster = Cluster::prepare(1, &[]);
    for wrong in ["wal.sink.before=eio", "wal.sync.before=panic", "unsynced"] {
        set(cluster.member(0), &["apply.before=kill@1000", wrong]);
        let (code, stderr) = cluster.member(0).refused().await;
        assert_eq!(code, Some(2), "{stderr}");
        for part in [wrong, "wal.sync.before", "broken.skip_sync", "delay(TIME)"] {
            assert!(stderr.contains(part), "{part}: {stderr}");
        }
    }
}

#[tokio::test]
#[ignore = "test-all: needs failpoints"]
async fn a_member_is_killed_at_its_failpoint() {
    let mut cluster = Cluster::prepare(1, &[]);
    set(cluster.member(0), &[UNSYNCED, "apply.after=kill@5"]);
    cluster.start_all();
    cluster.leader().await;
    let client = cluster.client().await.with_timeout(Duration::from_secs(1));
    let mut done = 0;
    wait_for("a write fails", async || {
        let put = client.write(Put::new("default", "k", "v")).await;
        done += usize::from(put.is_ok());
        put.is_err().then_some(())
    })
    .await;
    let status = cluster.member(0).exited().await;
    assert!(is_killed(status), "{status:?}");
    assert_eq!(reached(&cluster.members()[0], "apply.after"), 1);
    // Entries that are applied at startup count, too.
    assert!((1..5).contains(&done), "{done}");
}

#[test]
#[ignore = "test-all: needs failpoints"]
fn only_the_faulty_program_reads_the_variable() {
    let contains = |name| has_text(&fs::read(program(name)).expect("program"), VARIABLE);
    assert!(contains(PROGRAM));
    assert!(!contains("raftnoded"));
}
