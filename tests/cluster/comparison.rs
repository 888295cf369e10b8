//! `raftctl members compare`. The simulation has members that differ.

use crate::harness::cluster::Cluster;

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
