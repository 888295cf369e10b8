//! Clients that keep running while their cluster is restored.

use std::time::Duration;

use common::{Error, client::WatchItem};
use futures::StreamExt;
use hyper::StatusCode;
use tokio::time::timeout;

use crate::harness::cluster::{Access, Cluster, DEFAULT_TIMEOUT, Http, daemon, finish, wait_for};

/// No lease with this TTL is due for a renewal during a test.
const LONG: Duration = Duration::from_secs(3600);

async fn a_holder_learns_whether_the_backup_has_its_lock() {
    let mut cluster = Access::Closed.start(1, &[]).await;
    let space = cluster.client().await.namespace("default");
    let lock = async |name: &'static str| space.lock(name).ttl(LONG).await.expect("lock");
    let (saved, keyless) = (lock("saved").await, lock("keyless").await);
    space.delete(keyless.key().clone()).await.expect("delete");
    let backup = cluster.save_backup().await;
    let later = lock("later").await;
    cluster.restore(&backup).await;
    for lost in [&keyless, &later] {
        timeout(DEFAULT_TIMEOUT, lost.lost())
            .await
            .expect("the holder notices");
    }
    assert!(lock("later").await.token() > later.token());
    assert_eq!(saved.is_held().await, Ok(true));
    assert!(timeout(Duration::ZERO, saved.lost()).await.is_err());
}

simulated!(a_holder_learns_whether_the_backup_has_its_lock);

async fn revisions_grow_through_backups_of_any_generation() {
    let mut cluster = Cluster::single(&[]).await;
    let space = cluster.client().await.namespace("default");
    let (mut backups, mut highest) = (Vec::new(), 0);
    for generation in [0, 1, 1, 0, 3] {
        backups.push(cluster.save_backup().await);
        cluster.restore(&backups[generation]).await;
        let revision = space.put("key", "value").await.expect("put").revision;
        assert!((highest + 1..10_u64.pow(14)).contains(&revision));
        highest = revision;
    }
}

simulated!(revisions_grow_through_backups_of_any_generation);

async fn a_client_moves_only_after_its_cluster_has_lost_the_majority() {
    let mut cluster = Cluster::start(&[]).await;
    let space = cluster.client().await.namespace("default");
    let backup = cluster.save_backup().await;
    space.put("key", "later").await.expect("put");
    // The client finds the restored member while the others elect a leader.
    let restored = cluster.leader().await;
    cluster.member(restored).kill();
    cluster.member(restored).restore(&backup);
    cluster.member(restored).start();
    assert!(space.get("key").await.expect("get").is_some());
    cluster.member((restored + 1) % 3).kill();
    wait_for("the client moves", async || {
        space.get("key").await.ok()?.is_none().then_some(())
    })
    .await;
    // It never returns to lower revisions.
    cluster.member(restored).kill();
    let read = space.get("key").await;
    assert!(matches!(read, Err(Error::OtherCluster { .. })), "{read:?}");
}

simulated!(a_client_moves_only_after_its_cluster_has_lost_the_majority);

async fn a_node_that_waits_to_join_ends_no_watch() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    let client = cluster.client().await.with_timeout(Duration::from_secs(1));
    let mut watch = client.namespace("default").watch("").initial();
    assert_eq!(watch.next().await, Some(Ok(WatchItem::Ready)));
    let backup = cluster.save_backup().await;
    cluster.kill_all();
    cluster.prepare_to_join_first(1);
    cluster.member(1).start();
    wait_for("the client names the node", async || {
        let error = client.revision().await.expect_err("no leader");
        assert!(error.is_retryable(), "{error}");
        error.to_string().contains("has not joined").then_some(())
    })
    .await;
    let error = watch.next().await.expect("item").expect_err("no leader");
    assert!(error.is_retryable(), "{error}");
    cluster.restore(&backup).await;
    assert_eq!(watch.next().await, Some(Ok(WatchItem::Resync)));
}

simulated!(a_node_that_waits_to_join_ends_no_watch);

async fn the_backup_of_another_cluster_is_refused() {
    let mut cluster = Cluster::single(&[]).await;
    let backup = cluster.save_backup().await;
    cluster.kill_all();
    cluster.member(0).wipe();
    let mut cluster = cluster.started().await;
    let client = cluster.client().await;
    cluster.restore(&backup).await;
    let read = client.revision().await;
    assert!(matches!(read, Err(Error::OtherCluster { .. })), "{read:?}");
}

simulated!(the_backup_of_another_cluster_is_refused);

#[tokio::test]
async fn a_watch_follows_a_recovered_survivor() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    let space = cluster.client().await.namespace("default");
    let mut watch = space.watch("").initial();
    assert_eq!(watch.next().await, Some(Ok(WatchItem::Ready)));
    cluster.settled().await;
    let survivor = cluster.leader().await;
    cluster.kill_all();
    let (mut command, member) = (daemon(), cluster.member(survivor));
    command.args(["recover", "--confirm", member.name(), "--data-dir"]);
    assert_eq!(finish(command.arg(member.data()), None).code, 0);
    member.start();
    let item = timeout(DEFAULT_TIMEOUT, watch.next()).await;
    assert_eq!(item, Ok(Some(Ok(WatchItem::Resync))));
}

#[tokio::test]
async fn a_stream_over_http_starts_over() {
    let mut cluster = Cluster::single(&[]).await;
    let backup = cluster.save_backup().await;
    let space = cluster.client().await.namespace("later");
    let seen = space
        .put("lost", "")
        .await
        .expect("put")
        .revision
        .to_string();
    cluster.restore(&backup).await;
    space.put("new", "").await.expect("put");
    let watch = async |path| {
        let response = Http::new(cluster.address(0))
            .events(path, Some(&seen))
            .await;
        response.expect("response")
    };
    assert_eq!(watch("/v1/watch/later").await.status(), StatusCode::GONE);
    let mut events = watch("/v1/watch/later?resync").await.into_body();
    for name in ["", "resync", "entry", "ready"] {
        assert_eq!(
            events.next().await.expect("stream").expect("event").name,
            name
        );
    }
}
