//! Members that fell behind the log catch up by snapshot, and disk usage stays bounded.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use common::{
    Client,
    types::{Change, Consistency, Put},
};

use crate::harness::{
    background::BackgroundClient,
    cluster::{Cluster, wait_for},
};

/// Writes while the member is down. They fill more than one segment.
const WRITES: u64 = 10_000;

/// Concurrent writers, and the connections that they share.
const TASKS: u64 = 256;
const CONNECTIONS: usize = 4;

/// Returns the value of a key: its number with 700 digits.
fn value_of(number: u64) -> Bytes {
    format!("{number:0>700}").into()
}

fn key_of(number: u64) -> Bytes {
    format!("key/{number:06}").into()
}

/// Writes keys 0 to `count`. Panics if a write fails.
async fn fill(clients: &[Client], count: u64) {
    let next = Arc::new(AtomicU64::new(0));
    let tasks: Vec<_> = (0..TASKS)
        .map(|task| {
            let client = clients[task as usize % clients.len()].clone();
            let next = Arc::clone(&next);
            tokio::spawn(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= count {
                        return;
                    }
                    let request = Put::new("bulk", key_of(number), value_of(number));
                    client.write(request).await.expect("put");
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.expect("writer");
    }
}

async fn a_member_catches_up_by_snapshot(store: &str) {
    let sizes = [
        "--snapshot-every",
        "2MiB",
        "--log-retain",
        "1MiB",
        "--log-segment",
        "4MiB",
    ];
    let mut cluster = Cluster::start(&[&["--store", store], &sizes[..]].concat()).await;
    let behind = cluster.follower().await;
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(cluster.client().await);
    }
    clients[0]
        .write(Put::new("bulk", "first", "1"))
        .await
        .expect("put");
    cluster.settled().await;
    let before = cluster.status(behind).await.expect("status");
    cluster.member(behind).kill();

    fill(&clients, WRITES).await;
    let leader = cluster.leader().await;
    let purged = wait_for(
        "the log is purged beyond the entries of the stopped member",
        async || {
            let purged = cluster.status(leader).await?.purged;
            (purged > before.last_log + 1000).then_some(purged)
        },
    )
    .await;

    // The leader serves requests while it sends the snapshot.
    let serving = BackgroundClient::start_in("bulk", clients[0].clone());
    serving.makes_progress().await;
    cluster.member(behind).start();
    let status = wait_for("the member catches up", async || {
        let goal = cluster.status(leader).await?.commit;
        let status = cluster.status(behind).await?;
        (status.applied + 100 >= goal && status.applied > purged).then_some(status)
    })
    .await;
    serving.finish().await;

    assert!(status.snapshot > before.last_log, "{status:?}");
    // Another thread writes the log.
    let what = format!("a snapshot of at least {purged} was installed");
    wait_for(&what, async || {
        let installed = cluster.members()[behind].events("snapshot installed");
        (installed.last()?["index"].as_u64()? >= purged).then_some(())
    })
    .await;

    cluster.settled().await;
    let direct = cluster.direct(behind).await;
    let counted = direct.count("bulk", Consistency::STALE).await;
    assert_eq!(counted.expect("count").count, WRITES + 2);
    cluster.assert_replicas_equal("bulk").await;
    let held = cluster.replica(behind, "bulk").await;
    for number in 0..WRITES {
        assert_eq!(held[&key_of(number)], value_of(number));
    }

    // The cluster now needs this member for a majority. The leader may have changed under the load.
    let leader = cluster.leader().await;
    let other = (0..3).find(|index| *index != behind && *index != leader);
    cluster.member(other.expect("third member")).kill();
    direct
        .put("bulk", "last", "x")
        .await
        .expect("put with the majority of two");
    // The installed snapshot survives a restart.
    cluster.member(behind).kill();
    cluster.member(behind).start();
    cluster.settled().await;
    let counted = cluster
        .direct(behind)
        .await
        .count("bulk", Consistency::STALE)
        .await;
    assert_eq!(counted.expect("count").count, WRITES + 3);
}

on_both_stores!(a_member_catches_up_by_snapshot);

/// Maximum size of the log: entries since the last snapshot, entries for followers that are behind,
/// and preallocated segments.
const LOG_BOUND: u64 = 24 << 20;

/// Maximum size of the data directory, including a snapshot in progress.
const DISK_BOUND: u64 = 48 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: heavy load"]
async fn overwriting_keys_does_not_grow_the_disk_usage() {
    let sizes = [
        "--snapshot-every",
        "2MiB",
        "--log-retain",
        "1MiB",
        "--log-segment",
        "4MiB",
    ];
    let cluster = Cluster::start(&[&["--store", "rocksdb"], &sizes[..]].concat()).await;
    let client = cluster.client().await;
    // The default limit of a history exceeds the bounds.
    let space = client.namespace("default");
    let limited = space.set_history(Change::Keep, Change::Set(1 << 20));
    limited.await.expect("limit");
    let value = Bytes::from(vec![7; 16 * 1024]);
    // Write four times the limit to 32 keys of 16 KiB.
    let writes = 4 * LOG_BOUND / value.len() as u64;
    let next = Arc::new(AtomicU64::new(0));
    let writers: Vec<_> = (0..16)
        .map(|_| {
            let (client, value, next) = (client.clone(), value.clone(), Arc::clone(&next));
            tokio::spawn(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= writes {
                        return;
                    }
                    let key = format!("k{}", number % 32);
                    let request = Put::new("default", key, value.clone());
                    client.write(request).await.expect("put");
                }
            })
        })
        .collect();
    // The usage must be bounded at all times.
    let mut most = 0;
    while writers.iter().any(|writer| !writer.is_finished()) {
        for index in 0..3 {
            most = most.max(cluster.members()[index].disk_bytes());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    for writer in writers {
        writer.await.expect("writer");
    }
    eprintln!("at most {most} bytes on disk");
    assert!(most < 2 * DISK_BOUND, "{most} bytes on disk while writing");
    for index in 0..3 {
        wait_for("disk usage falls below its limit", async || {
            let status = cluster.status(index).await?;
            let disk = cluster.members()[index].disk_bytes();
            (status.log_bytes < LOG_BOUND && disk < DISK_BOUND && status.purged > 0).then_some(())
        })
        .await;
    }
    cluster.assert_replicas_equal("default").await;
}
