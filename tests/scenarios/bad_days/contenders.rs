//! An attempt to take or release an etcd lock reaches the leader after the retry of its client.

use std::time::Duration;

use tokio::{task::JoinHandle, time::sleep};

use crate::harness::{
    cluster::{Access, Cluster, wait_for},
    grpc::{Grpc, messages::*},
    simulation::{cut, heal},
};

/// The lease of the first holder, and that of the client that retries.
const HOLDER: i64 = 1;
const WAITER: i64 = 2;

/// Enough simulated time for all that is not held back.
const SETTLE: Duration = Duration::from_millis(200);

/// Starts to wait for the lock. The result says whether it was granted.
async fn lock(client: &Grpc, lease: i64) -> JoinHandle<bool> {
    let (client, name) = (client.clone(), "l".into());
    let task = tokio::spawn(async move { client.call(Lock { name, lease }).await.is_ok() });
    sleep(SETTLE).await;
    task
}

async fn contenders(client: &Grpc) -> i64 {
    client.call(Range::prefix("l/")).await.unwrap().count
}

/// Returns a cluster with both leases, its leader, and a follower whose requests to the leader are held back.
async fn start() -> (Cluster, usize, usize) {
    let cluster = Access::Open.start(3, &[]).await.with_etcd().await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    for id in [HOLDER, WAITER] {
        let grant = Grant { id, ttl: 600 };
        cluster.grpc(follower).call(grant).await.unwrap();
    }
    cut(&cluster.members()[follower], &cluster.members()[leader]);
    (cluster, leader, follower)
}

async fn a_late_attempt_leaves_the_place_of_its_retry() {
    let (cluster, leader, follower) = start().await;
    let client = cluster.grpc(leader);
    lock(&client, HOLDER).await;
    lock(&cluster.grpc(follower), WAITER).await.abort();
    let retry = lock(&client, WAITER).await;
    heal();
    sleep(10 * SETTLE).await;
    assert_eq!(contenders(&client).await, 2);

    retry.abort();
    wait_for("the retry withdraws", async || {
        (contenders(&client).await == 1).then_some(())
    })
    .await;
}

simulated!(a_late_attempt_leaves_the_place_of_its_retry);

async fn a_late_attempt_leaves_the_lock_of_its_retry() {
    let (cluster, leader, follower) = start().await;
    let client = cluster.grpc(leader);
    lock(&client, HOLDER).await;
    let late = lock(&cluster.grpc(follower), WAITER).await;
    let retry = lock(&client, WAITER).await;
    heal();
    sleep(10 * SETTLE).await;

    // The follower learns that its client has left before it learns that the lock is granted.
    cut(&cluster.members()[leader], &cluster.members()[follower]);
    client.call(Revoke { id: HOLDER }).await.unwrap();
    assert!(retry.await.unwrap());
    late.abort();
    sleep(SETTLE).await;
    heal();
    sleep(10 * SETTLE).await;
    assert_eq!(contenders(&client).await, 1);
}

simulated!(a_late_attempt_leaves_the_lock_of_its_retry);

async fn a_late_attempt_keeps_no_lock_for_a_client_that_has_left() {
    let (cluster, leader, follower) = start().await;
    lock(&cluster.grpc(follower), WAITER).await.abort();
    sleep(SETTLE).await;
    heal();
    sleep(10 * SETTLE).await;
    assert_eq!(contenders(&cluster.grpc(leader)).await, 0);
}

simulated!(a_late_attempt_keeps_no_lock_for_a_client_that_has_left);

async fn a_late_unlock_leaves_the_next_lock_of_its_client() {
    let (cluster, leader, follower) = start().await;
    let (client, hasty) = (
        cluster.grpc(leader),
        cluster.grpc(follower).with_timeout(SETTLE),
    );
    let unlock = || Unlock {
        key: format!("l/{HOLDER:x}").into(),
    };
    lock(&client, HOLDER).await;
    hasty.call(unlock()).await.unwrap_err();
    client.call(unlock()).await.unwrap();
    assert_eq!(contenders(&client).await, 0);
    lock(&client, HOLDER).await;
    heal();
    sleep(10 * SETTLE).await;
    assert_eq!(contenders(&client).await, 1);
}

simulated!(a_late_unlock_leaves_the_next_lock_of_its_client);
