//! Acknowledged writes survive SIGKILL of all members.

use crate::harness::{
    cluster::{Cluster, FAST_ELECTIONS},
    journal::{Journal, Load},
};

/// Kills all members repeatedly while they take snapshots and purge the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: needs RocksDB"]
async fn members_killed_during_compaction_lose_nothing() {
    // Small segments and snapshots, so that a few seconds of load contain many of both.
    let settings = [
        "--store",
        "rocksdb",
        "--snapshot-every",
        "1MiB",
        "--log-retain",
        "0",
    ];
    let small = ["--log-segment", "2MiB"];
    let mut cluster = Cluster::start(&[&settings[..], &small, &FAST_ELECTIONS].concat()).await;
    let mut journal = Journal::default();
    for round in 0..2 {
        let load = Load::start_before_outage(&cluster, &format!("round {round}")).await;
        load.more(6_000).await;
        cluster.kill_all();
        journal.absorb(load.stop().await);
        cluster.start_all();
        cluster.leader().await;
    }
    // One member may still read its log, and rejects requests.
    cluster.settled().await;
    journal.verify(&cluster).await;
    let status = cluster.status(0).await.expect("status");
    assert!(status.purged > 0, "the log was purged: {status:?}");
}

async fn a_single_member_keeps_acknowledged_writes(store: &str) {
    let mut cluster = Cluster::single(&["--store", store]).await;
    let mut journal = Journal::default();
    for round in 0..3 {
        let load = Load::start_before_outage(&cluster, &format!("round {round}")).await;
        load.more(200).await;
        cluster.kill_all();
        journal.absorb(load.stop().await);
        cluster.start_all();
        cluster.leader().await;
        journal.verify(&cluster).await;
    }
}

on_both_stores!(a_single_member_keeps_acknowledged_writes);
