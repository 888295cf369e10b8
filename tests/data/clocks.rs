//! Keys expire on time, although the clocks of members are wrong.

use std::time::{Duration, Instant};

use common::client::Namespace;

use crate::harness::{
    cluster::{Cluster, wait_for},
    simulation::machine,
};

const TTL: Duration = Duration::from_secs(3);

const TEN_MINUTES: Duration = Duration::from_secs(600);

/// Starts three members whose clocks are ten minutes apart, and stores a key that expires in five minutes.
async fn start() -> (Cluster, Namespace) {
    let cluster = Cluster::prepare(3, &[]);
    for (steps, member) in (0..).zip(cluster.members()) {
        machine(member).jump(steps * TEN_MINUTES);
        machine(member).set_date_ahead(i64::from(steps) * 600);
    }
    let cluster = cluster.started().await;
    let space = cluster.client().await.namespace("default");
    let put = space.put("kept", "v").ttl(TEN_MINUTES / 2);
    put.await.expect("put");
    (cluster, space)
}

/// Asserts that a key expires neither early, nor much later than after a leader change.
async fn assert_expiry(space: &Namespace, key: &'static str, began: Instant, earliest: Duration) {
    wait_for("the key expires", async || {
        space.get(key).await.expect("get").is_none().then_some(())
    })
    .await;
    let time = began.elapsed();
    assert!((earliest..2 * TTL).contains(&time), "{key}: {time:?}");
    assert!(space.get("kept").await.expect("get").is_some());
}

async fn keys_expire_on_time_if_clocks_differ_by_ten_minutes() {
    let (mut cluster, space) = start().await;
    for (key, kill) in [("with a leader change", true), ("without", false)] {
        let (leader, began) = (cluster.leader().await, Instant::now());
        space.put(key, "v").ttl(TTL).await.expect("put");
        if kill {
            cluster.member(leader).kill();
        }
        assert_expiry(&space, key, began, TTL).await;
    }
}

simulated!(keys_expire_on_time_if_clocks_differ_by_ten_minutes);

async fn a_new_leader_whose_clock_jumped_expires_no_key_early() {
    let (mut cluster, space) = start().await;
    let (leader, began) = (cluster.leader().await, Instant::now());
    space.put("k", "v").ttl(TTL).await.expect("put");
    for follower in (0..3).filter(|index| *index != leader) {
        machine(&cluster.members()[follower]).jump(TEN_MINUTES);
    }
    // The next command corrects their clocks. If the leader changes before it, a part of the jump counts.
    space.put("another", "v").ttl(TTL).await.expect("put");
    cluster.member(leader).kill();
    assert_expiry(&space, "k", began, TTL / 2).await;
}

simulated!(a_new_leader_whose_clock_jumped_expires_no_key_early);
