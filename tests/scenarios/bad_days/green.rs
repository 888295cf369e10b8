//! Green means working: a member that cannot serve says so.

use std::time::Duration;

use common::{
    Error,
    types::{Consistency, Cursor, Put, WatchRequest, WatchTarget},
};
use hyper::Method;
use tokio::time::sleep;

use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, Http, wait_for, within},
    simulation::{cut, heal},
};

async fn is_ready(cluster: &Cluster, index: usize) -> bool {
    let mut http = Http::new(cluster.address(index));
    let response = http.send(Method::GET, "/readyz", &[], "").await;
    response.expect("response").status().is_success()
}

async fn a_member_that_stores_nothing_is_not_fresh() {
    let mut cluster = Cluster::start(&[]).await;
    let small = cluster.follower().await;
    cluster.member(small).kill();
    cluster.member(small).set(&["--max-memory", "16MiB"]);
    cluster.member(small).start();
    cluster.turn_off_history("default").await;
    cluster.settled().await;
    assert!(is_ready(&cluster, small).await);
    let client = cluster.client().await;
    for number in 0..55_u8 {
        let put = Put::new("default", vec![number], vec![0; 1_000_000]);
        client.write(put).await.expect("put");
    }
    let last = client.write(Put::new("default", "k", "new")).await;
    sleep(Duration::from_secs(5)).await;

    let max_age = Some(Duration::from_secs(4));
    let direct = cluster.direct(small).await;
    let read = direct
        .get("default", "k", Consistency::Stale { max_age })
        .await;
    assert!(matches!(read, Err(Error::TooStale { .. })), "{read:?}");
    assert!(!is_ready(&cluster, small).await);
    let watch = WatchRequest {
        namespace: "default".to_owned(),
        target: WatchTarget::Key("k".into()),
        from: Cursor::at(last.expect("put").revision),
        previous: false,
        keys_only: false,
        max_wait: Duration::ZERO,
    };
    let watched = direct
        .data
        .watch(within(DEFAULT_TIMEOUT), None, watch)
        .await;
    assert!(!watched.expect("reply").expect("watch").in_contact);

    // The steps of docs/memory.md. The leader still has the log that the member cannot store.
    client
        .namespace("default")
        .delete_prefix("")
        .await
        .expect("delete");
    let leader = cluster.address(cluster.leader().await);
    client
        .trigger_snapshot_of(leader, DEFAULT_TIMEOUT)
        .await
        .expect("snapshot");
    cluster.assert_replicas_equal("default").await;
    wait_for("the member is ready", async || {
        is_ready(&cluster, small).await.then_some(())
    })
    .await;
}

simulated!(a_member_that_stores_nothing_is_not_fresh);

async fn a_member_reports_a_broken_link() {
    let cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let [one, other] = [1, 2].map(|step| (leader + step) % 3);
    let unreachable = async || Some(cluster.details(one).await?.unreachable_voters);
    let id = cluster.status(other).await.expect("status").id;
    cut(&cluster.members()[one], &cluster.members()[other]);
    wait_for("the link is reported", async || {
        unreachable().await.filter(|it| *it == [id])
    })
    .await;
    assert!(is_ready(&cluster, one).await);
    heal();
    wait_for("the report ends", async || {
        unreachable().await.filter(Vec::is_empty)
    })
    .await;
}

simulated!(a_member_reports_a_broken_link);
