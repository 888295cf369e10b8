//! `raftctl members compare`. The simulation has members that differ.

use common::protocol::Compare;

use crate::harness::cluster::{Cluster, wait_for};

async fn members_compare_equal_whatever_their_stores(store: &str) {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.member(0).set(&["--store", store]);
    let mut cluster = cluster.started().await;
    let space = cluster.client().await.namespace("default");
    for number in 0..200 {
        let put = space.put(format!("k{}", number % 150), vec![7; number]);
        put.await.expect("put");
    }
    cluster.settled().await;
    let raftctl = cluster.raftctl(cluster.leader().await);
    let run = raftctl.run(&["members", "compare", "--json"]);
    assert_eq!(run.code, 0, "{run:?}");
    let result = &run.objects()[0];
    assert_eq!(result["members"], 3, "{result}");
    assert!(result["records"].as_u64() > Some(150), "{result}");

    let down = cluster.follower().await;
    cluster.member(down).kill();
    let raftctl = cluster.raftctl(cluster.leader().await);
    let run = raftctl.run(&["members", "compare"]);
    let reason = format!("incomplete: n{} does not answer", down + 1);
    assert!(run.code == 1 && run.stderr.contains(&reason), "{run:?}");
}

on_both_stores!(members_compare_equal_whatever_their_stores);

#[tokio::test]
async fn a_leader_that_is_lost_during_a_comparison_is_named() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let (leader, frozen) = (cluster.leader().await, cluster.follower().await);
    let (client, address) = (cluster.client().await, cluster.address(leader).to_owned());
    let is_running = async || {
        let progress = client.compare_at(address.as_str().into(), Compare::Progress);
        Some(progress.await.ok()?.is_running)
    };
    wait_for("the comparison after the start", async || {
        cluster.members()[leader].events("data compared").pop()?;
        (!is_running().await?).then_some(())
    })
    .await;
    // The leader waits for its answer.
    cluster.member(frozen).pause();
    let raftctl = cluster.raftctl(leader);
    let compare = move || raftctl.run(&["members", "compare", "--timeout", "2s"]);
    let running = tokio::task::spawn_blocking(compare);
    wait_for("the next one", async || is_running().await?.then_some(())).await;
    cluster.member(leader).kill();
    cluster.member(frozen).resume();
    let run = running.await.expect("thread");
    let reason = format!("incomplete: n{} no longer answers", leader + 1);
    assert!(run.code == 1 && run.stderr.contains(&reason), "{run:?}");
}
