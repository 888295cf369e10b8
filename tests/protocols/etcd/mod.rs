//! etcd's v3 API. The scenarios, the bad days and the budgets also use it.
//!
//! ```text
//! calls        keys, errors, malformed requests and JSON
//! health       alarms and probes
//! locks        the services for locks and elections
//! replies      the reply to each call, in gRPC and in JSON
//! tenants      tokens, grants and quotas
//! watches      events, progress and compaction
//!
//! programs     etcdctl, a library for Node.js, and the move from a real etcd
//! kubernetes   API servers, while leaders are killed
//! patroni      PostgreSQL, while leaders are killed
//! ```

mod calls;
mod health;
mod kubernetes;
mod locks;
mod patroni;
mod programs;
mod replies;
mod tenants;
mod watches;

use std::fmt::Debug;

use crate::harness::{
    cluster::Cluster,
    grpc::{Failed, Grpc},
    packages,
};

/// Returns three members with an etcd namespace, and a client of a follower.
async fn start(settings: &[&str]) -> (Cluster, Grpc) {
    let cluster = Cluster::start(settings).await.with_etcd().await;
    let client = cluster.grpc(cluster.follower().await);
    (cluster, client)
}

#[track_caller]
fn assert_fails<T: Debug>(result: Result<T, Failed>, code: u8, text: &str) {
    let is_expected = matches!(&result, Err(Failed::Status(own, message)) if *own == code && message.contains(text));
    assert!(is_expected, "{:.300}", format!("{result:?}"));
}

/// Runs raftctl, which must succeed, and returns its output.
fn raftctl(cluster: &Cluster, words: &[&str]) -> String {
    let output = packages::run(cluster.raftctl(0).command().args(words));
    output.trim().to_owned()
}

fn urls(cluster: &Cluster, scheme: &str) -> String {
    let urls = cluster
        .members()
        .iter()
        .map(|it| format!("{scheme}://{}", it.client()));
    Vec::from_iter(urls).join(",")
}

/// Kills the leader ten times. Runs `check` while it is missing, and then starts it again.
async fn kill_ten_leaders(cluster: &mut Cluster, mut check: impl AsyncFnMut(usize)) {
    for round in 0..10 {
        cluster.followers_connected().await;
        let leader = cluster.leader().await;
        cluster.member(leader).kill();
        check(round).await;
        cluster.member(leader).start();
        cluster.settled().await;
    }
}
