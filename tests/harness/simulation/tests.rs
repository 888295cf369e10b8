//! Each fault of the simulation has the effect of the real one.

use std::time::{Duration, Instant};

use common::{Error, types::Consistency};
use tokio::time::{sleep, timeout};

use super::{cut, heal, machine};
use crate::harness::{
    cluster::{Access, Cluster, wait_for},
    resp,
};

const MINUTE: Duration = Duration::from_secs(60);

async fn all_clocks_follow_the_simulation() {
    let cluster = Cluster::single(&[]).await;
    let mut redis = resp::Client::connect(cluster.address(0));
    let mut date = || -> i64 {
        let reply = redis.run("TIME");
        let (seconds, _) = reply[1..].split_once(' ').expect("two numbers");
        seconds.parse().expect("seconds")
    };
    let (began, first) = (Instant::now(), date());
    sleep(MINUTE).await;
    assert_eq!(began.elapsed().as_secs(), 60);
    machine(&cluster.members()[0]).set_date_ahead(-3600);
    assert!((-3540..=-3539).contains(&(date() - first)));
}

simulated!(all_clocks_follow_the_simulation);

async fn a_crash_loses_exactly_the_unsynced_writes() {
    let mut cluster = Cluster::single(&[]).await;
    let (direct, machine) = (cluster.direct(0).await, machine(&cluster.members()[0]));
    direct.put("default", "synced", "v").await.expect("put");
    machine.stall_disk(true);
    let put = timeout(Duration::from_secs(1), direct.put("default", "lost", "v")).await;
    assert!(put.is_err(), "{put:?}");
    cluster.member(0).kill();
    machine.stall_disk(false);
    cluster.member(0).start();
    cluster.settled().await;
    let keys = cluster.replica(0, "default").await.into_keys();
    assert_eq!(Vec::from_iter(keys), ["synced"]);
}

simulated!(a_crash_loses_exactly_the_unsynced_writes);

async fn a_full_disk_refuses_writes() {
    let cluster = Cluster::single(&[]).await;
    let direct = cluster.direct(0).await;
    machine(&cluster.members()[0]).set_free_space(1 << 20);
    wait_for("the member notices its disk", async || {
        let put = direct.put("default", "k", "v").await;
        matches!(put, Err(Error::ReadOnly { .. })).then_some(())
    })
    .await;
}

simulated!(a_full_disk_refuses_writes);

async fn a_member_behind_a_cut_catches_up_with_a_snapshot() {
    let settings = ["--snapshot-every", "1MiB", "--log-retain", "0"];
    let cluster = Access::Closed.start(3, &settings).await;
    let (old, members) = (cluster.leader().await, cluster.members());
    for other in members.iter().filter(|it| it.name() != members[old].name()) {
        cut(&members[old], other);
        cut(other, &members[old]);
    }
    let new = wait_for("another leader", async || {
        cluster.leader_now().await.filter(|new| *new != old)
    })
    .await;
    let direct = cluster.direct(new).await;
    for number in 0..100_u8 {
        let put = direct.put("default", vec![number], vec![number; 50_000]);
        put.await.expect("put");
        sleep(Duration::from_millis(200)).await;
    }
    let isolated = cluster.direct(old).await;
    let count = isolated.count("default", Consistency::STALE).await;
    assert_eq!(count.expect("count").count, 0);
    heal();
    cluster.assert_replicas_equal("default").await;
    assert!(!members[old].events("receiving a snapshot").is_empty());
}

simulated!(a_member_behind_a_cut_catches_up_with_a_snapshot);

async fn signals_stop_and_end_a_member() {
    let mut cluster = Cluster::single(&[]).await;
    cluster.member(0).pause();
    assert!(cluster.status(0).await.is_none());
    cluster.member(0).resume();
    assert!(cluster.status(0).await.is_some());
    cluster.member(0).terminate();
    assert_eq!(cluster.member(0).exited().await.code(), Some(0));
    cluster.member(0).start();
    cluster.settled().await;
}

simulated!(signals_stop_and_end_a_member);
