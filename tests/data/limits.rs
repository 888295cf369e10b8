//! Size, connection and concurrency limits. The server enforces them before it appends to the log.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Error,
    transport::{Hello, HelloReply, Service},
    types::{Consistency, Put, Run, Step},
};
use futures::future::join_all;

use crate::harness::cluster::{Cluster, Direct, greet, wait_for};

const MIB: usize = 1024 * 1024;

async fn a_value_above_the_limit_is_rejected_before_the_log() {
    let cluster = Cluster::start(&[]).await;
    for index in 0..3 {
        let direct = cluster.direct(index).await;
        let value: Bytes = (0..MIB).map(|place| (place % 251) as u8).collect();
        direct
            .put("default", "large", value.clone())
            .await
            .expect("put of 1 MiB");
        let found = direct
            .get("default", "large", Consistency::Linearizable)
            .await;
        assert_eq!(found.expect("get").entry.expect("key").value, value);
        // `Direct` does not check sizes itself.
        let before = cluster
            .status(cluster.leader().await)
            .await
            .expect("status");
        let refused = direct.put("default", "large", vec![0; MIB + 1]).await;
        let expected = Error::too_large("value", MIB + 1, MIB, "--max-value-bytes");
        assert_eq!(refused, Err(expected));
        let text = refused.expect_err("error").to_string();
        assert_eq!(
            text,
            "value of 1048577 bytes exceeds the limit of 1048576 bytes (--max-value-bytes)"
        );
        let after = cluster
            .status(cluster.leader().await)
            .await
            .expect("status");
        assert_eq!(after.last_log, before.last_log, "nothing was appended");
        // The connection can still be used.
        direct.put("default", "small", "v").await.expect("put");
    }
    let client = cluster.client().await;
    let refused = client
        .write(Put::new("default", "k", vec![0; MIB + 1]))
        .await;
    assert_eq!(
        refused,
        Err(Error::too_large("value", MIB + 1, MIB, "--max-value-bytes"))
    );
    cluster.assert_replicas_equal("default").await;
}

simulated!(a_value_above_the_limit_is_rejected_before_the_log);

async fn the_value_limit_is_configurable() {
    let cluster = Cluster::single(&["--max-value-bytes", "100"]).await;
    let direct = cluster.direct(0).await;
    direct.put("default", "k", vec![0; 100]).await.expect("put");
    let refused = direct.put("default", "k", vec![0; 101]).await;
    assert_eq!(
        refused,
        Err(Error::too_large("value", 101, 100, "--max-value-bytes"))
    );
    drop(cluster);
    let cluster = Cluster::single(&["--max-value-bytes", "8MiB"]).await;
    let direct = cluster.direct(0).await;
    direct
        .put("default", "k", vec![7; 8 * MIB])
        .await
        .expect("put");
    let found = direct.get("default", "k", Consistency::Linearizable).await;
    assert_eq!(found.expect("get").entry.expect("key").value.len(), 8 * MIB);
}

simulated!(the_value_limit_is_configurable);

#[tokio::test]
async fn connections_above_the_limit_are_rejected_with_a_reason() {
    let cluster = Cluster::single(&["--max-connections", "8"]).await;
    let mut held = Vec::new();
    for _ in 0..8 {
        held.push(cluster.direct(0).await);
    }
    let hello = Hello::new(Service::Data, false);
    let (_, reply) = greet(cluster.address(0), hello.clone())
        .await
        .expect("reply");
    let HelloReply::Busy {
        message,
        retry_after,
    } = reply
    else {
        panic!("{reply:?}");
    };
    assert!(retry_after > Duration::ZERO);
    assert!(
        message.contains("8 connections") && message.contains("--max-connections"),
        "{message}"
    );
    // The control service stays available.
    let status = cluster.status(0).await.expect("status");
    assert_eq!(status.name, "n1");
    // Existing connections still work, and closing one makes room for another.
    held[0].put("default", "k", "v").await.expect("put");
    drop(held.pop());
    wait_for("a connection is accepted", async || {
        let (_, reply) = greet(cluster.address(0), hello.clone()).await.ok()?;
        matches!(reply, HelloReply::Welcome(_)).then_some(())
    })
    .await;
}

async fn requests_above_the_concurrency_limit_wait() {
    let mut cluster = Cluster::start(&["--max-in-flight", "16"]).await;
    let leader = cluster.leader().await;
    let direct = cluster.direct(leader).await;
    let puts = (0..400).map(|number| direct.put("default", format!("k{number:03}"), "v"));
    for outcome in join_all(puts).await {
        outcome.expect("put");
    }
    let count = cluster.client().await.namespace("default").count("k").await;
    assert_eq!(count, Ok(400));
    // Heartbeats and elections are not limited.
    assert_eq!(cluster.leader().await, leader);
    cluster.member(leader).kill();
    cluster.leader().await;
}

simulated!(requests_above_the_concurrency_limit_wait);

async fn a_write_that_times_out_has_an_unknown_outcome() {
    let mut cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let direct = cluster.direct(leader).await;
    direct.put("default", "k", "v").await.expect("put");
    let direct = direct.with_timeout(Duration::from_millis(500));
    for index in (0..3).filter(|index| *index != leader) {
        cluster.member(index).pause();
    }
    // The write is in the log but cannot commit, so it may still be applied later.
    let outcome = direct.put("default", "k", "later").await;
    assert!(
        matches!(outcome, Err(Error::OutcomeUnknown { .. })),
        "{outcome:?}"
    );
    for index in (0..3).filter(|index| *index != leader) {
        cluster.member(index).resume();
    }
    cluster.leader().await;
    let fresh = Direct::open(cluster.address(leader), false)
        .await
        .expect("connection");
    let found = fresh.get("default", "k", Consistency::Linearizable).await;
    let value = found.expect("get").entry.expect("key").value;
    assert!(value == "v" || value == "later", "{value:?}");
}

simulated!(a_write_that_times_out_has_an_unknown_outcome);

#[tokio::test]
async fn an_entry_may_be_larger_than_the_log_files_of_a_member() {
    let mut cluster = Cluster::prepare(3, &["--log-segment=1MiB", "--max-value-bytes=512KiB"]);
    cluster.start_all();
    let client = cluster.client().await;
    let key = |number: usize| format!("{number:04000}");
    let puts = (0..400).map(|number| Step::Put(Put::new("default", key(number), "v")));
    let run = Run {
        steps: puts.collect(),
        ..Run::default()
    };
    // A new cluster starts at a feature level that rejects it.
    wait_for("the entry is accepted", async || {
        client.write(run.clone()).await.ok()
    })
    .await;
    cluster.kill_all();
    cluster.start_all();
    cluster.assert_replicas_equal("default").await;
    assert_eq!(client.namespace("default").count("").await, Ok(400));
}
