//! etcdctl, a library for Node.js, and the move from a real etcd.

use std::{fs, process::Command};

use serde_json::Value;
use tokio::time::timeout;

use super::{raftctl, start, urls};
use crate::harness::{
    cluster::{Access, Cluster, DEFAULT_TIMEOUT, daemon, finish},
    etcd::Etcd,
    grpc::{Grpc, messages::*},
    packages,
};

#[tokio::test]
#[ignore = "test-all: needs etcdctl"]
async fn etcdctl_logs_in_with_a_password_or_a_certificate() {
    let cluster = Access::Closed.start(3, &[]).await.with_etcd().await;
    let folder = cluster.directory().join("app").display().to_string();
    let token = raftctl(&cluster, &["user", "add", "app", "write:etcd"]);
    let files = raftctl(
        &cluster,
        &[
            "token",
            "new",
            "app",
            "--certificate",
            &folder,
            "-o",
            "plain",
        ],
    );
    let [id, ca, certificate, key] = Vec::from_iter(files.split('\t'))[..] else {
        panic!("{files}");
    };
    let again = cluster
        .raftctl(0)
        .run(&["token", "new", "app", "--certificate", &folder]);
    assert!(
        again.stderr.contains("a program may be using it"),
        "{again:?}"
    );
    let etcdctl = |login: &[&str], words: &str| {
        let mut command = Command::new("etcdctl");
        command.args(["--endpoints", &urls(&cluster, "https"), "--cacert", ca]);
        finish(command.args(login).args(words.split(' ')), None)
    };
    let password = ["--user", "app", "--password", &token];
    let certified = ["--cert", certificate, "--key", key];
    etcdctl(&password, "put greeting hello").prints("OK\n");
    etcdctl(&certified, "get greeting").prints("greeting\nhello\n");
    assert_eq!(raftctl(&cluster, &["get", "etcd", "greeting"]), "hello");
    etcdctl(&certified, "lock report echo locked").prints("locked\n");

    let status = etcdctl(&certified, "endpoint status --cluster -w json");
    let status: Vec<Value> = serde_json::from_slice(&status.stdout).unwrap();
    let leads = |it: &&Value| it["Status"]["leader"] == it["Status"]["header"]["member_id"];
    assert_eq!((status.len(), status.iter().filter(leads).count()), (3, 1));
    for words in ["endpoint health", "alarm list", "defrag", "lease list"] {
        assert_eq!(etcdctl(&certified, words).code, 0, "{words}");
    }

    raftctl(&cluster, &["token", "rm", id]);
    cluster.settled().await;
    for login in [&certified[..], &[]] {
        let refused = etcdctl(login, "get greeting");
        assert!(
            refused.code != 0 && refused.stdout.is_empty(),
            "{refused:?}"
        );
    }
}

#[tokio::test]
#[ignore = "test-clients: needs Node.js"]
async fn a_library_for_node_works() {
    let (cluster, _) = start(&[]).await;
    let mut node = tokio::process::Command::new("node");
    node.arg(packages::node("protocols/etcd").join("library.mjs"));
    let running = node
        .args([0, 1].map(|index| cluster.address(index)))
        .kill_on_drop(true)
        .output();
    let output = timeout(DEFAULT_TIMEOUT, running).await.unwrap().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[tokio::test]
#[ignore = "test-clients: needs etcd"]
async fn a_move_from_etcd_never_lowers_the_revision() {
    let etcd = Etcd::start(1).await;
    let old = Grpc::new(&etcd.addresses[0]);
    let lease = old.call(Grant { id: 0, ttl: 600 }).await.unwrap().id;
    for number in 0..50 {
        old.call(Put::new(format!("k{}", number % 5), vec![0xff, number]))
            .await
            .unwrap();
    }
    // Only etcd clients can store a value of this size.
    old.call(Put::new("k-large", vec![7; 1_400_000]))
        .await
        .unwrap();
    let last = old
        .call(Put::new("leased", "v").with_lease(lease))
        .await
        .unwrap()
        .header
        .revision;
    let file = etcd
        .etcdctl(0, b"", &["get", "--from-key", "", "-w", "json"])
        .stdout;
    let import = |cluster: &Cluster| {
        cluster
            .raftctl(0)
            .run_with_input(&file, &["import", "etcd", "--skip-unfit"])
    };

    let low = Cluster::single(&[]).await.with_etcd().await;
    let refused = import(&low);
    let advice = format!("`raftnoded init --bump-revision {last}`");
    assert!(
        refused.code != 0 && refused.stderr.contains(&advice),
        "{refused:?}"
    );
    assert_eq!(raftctl(&low, &["count", "etcd"]), "0");
    drop(low);

    let mut cluster = Cluster::prepare(1, &[]);
    let data = cluster.member(0).data().to_owned();
    let init = [
        "init",
        "--name",
        "n1",
        "--bump-revision",
        &last.to_string(),
        "--data-dir",
    ];
    packages::run(daemon().args(init).arg(&data));
    assert!(
        fs::read_dir(&data)
            .unwrap()
            .flatten()
            .all(|it| !it.file_name().to_string_lossy().starts_with(".tmp"))
    );
    let cluster = cluster.started().await.with_etcd().await;
    let imported = import(&cluster);
    assert!(
        imported.code == 0 && imported.stderr.contains("it has a lease"),
        "{imported:?}"
    );

    let new = cluster.grpc(0);
    let (before, after) = (
        old.call(Range::prefix("k")).await.unwrap(),
        new.call(Range::prefix("")).await.unwrap(),
    );
    let contents = |page: &Page| {
        Vec::from_iter(
            page.pairs
                .iter()
                .map(|it| (it.key.clone(), it.value.clone())),
        )
    };
    assert!(contents(&before) == contents(&after));
    assert!(after.pairs.iter().all(|it| it.revision > last));
    // A client of the old cluster learns that it must list the keys again.
    let mut stream = new
        .watch(Watch {
            start: last + 1,
            ..Watch::prefix("")
        })
        .await
        .unwrap();
    assert!(stream.next().await.unwrap().compacted > last);
}
