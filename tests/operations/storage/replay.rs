//! Restores to any moment, from the backups and the log of a lost cluster.

use std::time::{SystemTime, UNIX_EPOCH};

use common::{json::time, types::Consistency};

use super::{ok, schedule};
use crate::harness::cluster::{Cluster, Run, contents, daemon, finish, wait_for};

fn raftnoded(arguments: &[&str]) -> Run {
    finish(daemon().args(arguments), None)
}

fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("date").as_millis() as u64
}

async fn a_lost_cluster_returns(store: &str) {
    let shared = tempfile::tempdir().expect("folder");
    let place = shared.path().to_str().expect("text");
    let mut cluster = Cluster::start(&["--store", store, "--backup-dir", place]).await;
    let (client, leader) = (cluster.client().await, cluster.leader().await);
    let raftctl = cluster.raftctl((leader + 1) % 3);
    ok(&raftctl, &["put", "orders", "1", "paid"]);
    ok(&raftctl, &["put", "orders", "1", "wrong"]);
    let url = format!("file://{place}");
    let set = ["backup", "schedule", "set", "daily", &url];
    let options = ["--every", "24h", "--keep-log", "3d"];
    ok(&raftctl, &[&set[..], &options].concat());
    let saved = async || schedule(&client).await?.schedule.last;
    wait_for("a base is made", saved).await;
    ok(&raftctl, &["put", "orders", "2", "paid"]);
    cluster.member(leader).kill();
    // This needs the history in the base.
    ok(&raftctl, &["undo", "orders", "1", "--yes"]);
    ok(&raftctl, &["put", "carts", "ada", "book"]);
    // The date of the cluster may differ a little from that of this process.
    let moment = now() + 100;
    wait_for("the moment has passed", async || {
        (now() > moment + 100).then_some(())
    })
    .await;
    ok(&raftctl, &["ns", "delete", "carts", "--yes"]);
    ok(&raftctl, &["put", "orders", "3", "paid"]);
    let latest = ["extract", place, "--latest", "--namespace", "orders"];
    wait_for("the storage has the last order", async || {
        (raftnoded(&latest).text().matches("paid").count() == 3).then_some(())
    })
    .await;
    cluster.kill_all();

    let list = raftnoded(&["restore", place, "--list"]);
    assert!(list.text().contains("any moment from"), "{list:?}");
    let extract =
        |before: &str| raftnoded(&["extract", place, "--before", before, "--namespace", "carts"]);
    let carts = extract(&time::date(moment));
    assert!(carts.text().contains("book"), "{carts:?}");
    assert!(carts.stderr.contains("reached revision"), "{carts:?}");
    let beyond = extract("1000000");
    let advice = format!("raftnoded extract {place} --namespace carts --before ");
    assert!(beyond.stderr.contains(&advice), "{beyond:?}");

    let mut restored = Cluster::prepare(1, &["--store", store]);
    let data = restored.members()[0].data().to_str().expect("text");
    let settings = ["--name", "n1", "--store", store, "--data-dir", data];
    let run = raftnoded(&[&["restore", place, "--latest"][..], &settings].concat());
    assert!(run.text().contains("reached revision"), "{run:?}");
    assert_eq!(run.code, 0, "{run:?}");
    restored.start_all();
    restored.leader().await;
    let direct = restored.direct(0).await;
    let orders = contents(&direct, "orders", Consistency::default()).await;
    assert_eq!(Vec::from_iter(orders.into_values()), ["paid"; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_cluster_returns_in_memory() {
    a_lost_cluster_returns("memory").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs RocksDB"]
async fn a_lost_cluster_returns_on_rocksdb() {
    a_lost_cluster_returns("rocksdb").await;
}
