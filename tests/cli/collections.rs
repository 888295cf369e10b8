//! Collections as ordinary data: exports, imports and backups. The script `collections` reads them.

use ::redis::cmd;
use serde_json::{Value, json};

use crate::harness::{
    cluster::{Cluster, Raftctl, daemon, finish},
    resp::Client,
};

/// The length of a list that an import writes in several parts.
const LONG: usize = 2500;

/// Starts a member with a collection of each type.
async fn filled() -> (Cluster, Raftctl) {
    let cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let large = ["-q", "ns", "set", "default", "--large-hashes"];
    raftctl.run(&large).prints("");
    let (mut jobs, mut hash, mut tags) = (cmd("RPUSH"), cmd("HSET"), cmd("SADD"));
    jobs.arg("jobs").arg((0..LONG).collect::<Vec<_>>());
    hash.arg("hash").arg((0..400).collect::<Vec<_>>());
    tags.arg("tags").arg(&b"\xff\n"[..]);
    let mut redis = Client::connect(cluster.address(0));
    assert_eq!(redis.pipeline(&[jobs, hash, tags]), ["2500", "200", "1"]);
    let replies = redis.run(
        "EXPIRE jobs 3600; ZADD ranks -inf low 0.1 middle inf high; XADD log 1-1 a 1 b 2; \
         XADD idle 7-7 a 1; XTRIM idle MAXLEN 0; SET plain 1",
    );
    assert_eq!(replies, "1; 3; 1-1; 7-7; 1; OK");
    (cluster, raftctl)
}

/// Returns the lines of an export without its first one. Each TTL becomes `true`, and the fields of the hash are sorted.
fn content(mut lines: Vec<Value>) -> Vec<Value> {
    lines.remove(0);
    for ttl in lines.iter_mut().filter_map(|line| line.get_mut("ttl_ms")) {
        assert!(ttl.as_u64().is_some_and(|ms| ms > 3_000_000), "{ttl}");
        *ttl = json!(true);
    }
    assert_eq!(
        lines[0]["collection"],
        json!({"type": "hash", "length": 200})
    );
    lines[1..=200].sort_by_key(Value::to_string);
    lines
}

fn exported(raftctl: &Raftctl, namespace: &str) -> Vec<Value> {
    content(raftctl.run(&["export", namespace]).objects())
}

#[tokio::test]
async fn collections_survive_an_export_and_an_import() {
    let (cluster, raftctl) = filled().await;
    let export = raftctl.run(&["export", "default"]);
    let expected = content(export.objects());
    let idle =
        json!({"key": "idle", "collection": {"type": "stream", "length": 0}, "last_id": "7-7"});
    let jobs =
        json!({"key": "jobs", "collection": {"type": "list", "length": LONG}, "ttl_ms": true});
    assert_eq!(expected[201..203], [idle, jobs]);
    let import = |more: &[&str]| {
        let arguments = [&["-o", "json", "import", "copy"], more].concat();
        raftctl.run_with_input(&export.stdout, &arguments)
    };
    assert_eq!(import(&["--dry-run"]).objects().len(), 7);
    assert_eq!(import(&[]).objects()[0]["imported"], 7);
    assert_eq!(exported(&raftctl, "copy"), expected);

    assert_eq!(import(&[]).code, 4);
    assert_eq!(
        import(&["--on-conflict", "skip"]).objects()[0]["skipped"],
        7
    );
    let changes = import(&["--on-conflict", "overwrite", "--dry-run"]);
    assert_eq!(changes.objects().len(), 6, "{changes:?}");
    assert_eq!(
        import(&["--on-conflict", "overwrite"]).objects()[0]["imported"],
        7
    );
    assert_eq!(exported(&raftctl, "copy"), expected);

    let url = format!("redis://{}/0", cluster.address(0));
    let copied = raftctl.run(&["import", "from-redis", &url]);
    assert_eq!(copied.code, 0, "{copied:?}");
    for key in ["jobs", "tags", "ranks", "log"] {
        let all = |namespace| raftctl.run(&["get", namespace, key, "--all", "-o", "json"]);
        assert_eq!(
            all("from-redis").objects(),
            all("default").objects(),
            "{key}"
        );
    }
}

#[tokio::test]
async fn short_collections_are_imported_together_with_values() {
    let cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let mut redis = Client::connect(cluster.address(0));
    redis.run("RPUSH a 1 2; SET b 1; SADD c 1; ZADD d 1 x");
    let export = raftctl.run(&["export", "default"]);
    let import = |namespace: &str, more: &[&str]| {
        let arguments = [&["-o", "json", "import", namespace], more].concat();
        raftctl.run_with_input(&export.stdout, &arguments)
    };
    assert_eq!(import("1", &[]).objects()[0]["imported"], 4);
    let listed = raftctl.run(&["-o", "json", "ls", "1"]).objects();
    let is_one_write = listed
        .iter()
        .all(|it| it["revision"] == listed[0]["revision"]);
    assert!(
        is_one_write && !listed[0]["revision"].is_null(),
        "{listed:?}"
    );

    // The batch shrinks to one collection.
    redis.run("SELECT 1; DEL a; SET b new");
    let resumed = &import("1", &["--on-conflict", "skip"]).objects()[0];
    assert_eq!(
        (&resumed["imported"], &resumed["skipped"]),
        (&json!(1), &json!(3))
    );
    assert_eq!(redis.run("LRANGE a 0 -1; GET b"), "[1 2]; new");
}

#[tokio::test]
async fn a_backup_has_the_elements() {
    let (cluster, raftctl) = filled().await;
    let expected = exported(&raftctl, "default");
    let file = cluster.directory().join("backup.snap");
    let file = file.to_str().expect("path in UTF-8");
    let saved = raftctl.run(&["snapshot", "save", file]);
    assert_eq!(saved.code, 0, "{saved:?}");
    let extracted = finish(
        daemon().args(["extract", file, "--namespace", "default"]),
        None,
    );
    assert_eq!(content(extracted.objects()), expected);

    let mut restored = Cluster::prepare(1, &[]);
    let mut restore = daemon();
    restore.args(["restore", file, "--name", "n1", "--data-dir"]);
    let run = finish(restore.arg(restored.members()[0].data()), None);
    assert_eq!(run.code, 0, "{run:?}");
    restored.start_all();
    restored.leader().await;
    assert_eq!(exported(&restored.raftctl(0), "default"), expected);
}
