//! Collections as ordinary data: `get`, exports, imports, backups and HTTP.

use ::redis::cmd;
use hyper::Method;
use serde_json::{Value, json};

use crate::harness::{
    cluster::{Cluster, Http, Raftctl, daemon, finish},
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
async fn get_prints_a_collection_a_page_at_a_time() {
    let (_cluster, raftctl) = filled().await;
    let get = |more: &[&str]| raftctl.run(&[&["-o", "plain", "get", "default"], more].concat());
    let first = get(&["jobs"]);
    assert_eq!(first.text().lines().count(), 100, "{first:?}");
    let token = first.stderr.trim().strip_prefix("next page: --page ");
    let next = get(&["jobs", "--limit", "2", "--page", token.expect("token")]);
    assert_eq!(next.text(), "100\n101\n");
    assert_eq!(get(&["jobs", "--all"]).text().lines().count(), LONG);
    get(&["tags"]).prints("\\xff\\n\n");
    get(&["ranks"]).prints("low\t-inf\nmiddle\t0.1\nhigh\tinf\n");
    get(&["log"]).prints("1-1\ta\t1\tb\t2\n");
    assert_eq!(get(&["hash", "--all"]).text().lines().count(), 200);
    assert_eq!(get(&["plain", "--all"]).code, 1);

    let tags = raftctl.run(&["get", "default", "tags", "-o", "json"]);
    assert_eq!(tags.objects(), [json!({"value_b64": "/wo="})]);
    let meta = raftctl.run(&["get", "default", "tags", "-o", "json", "--meta"]);
    assert_eq!(
        meta.objects()[0]["collection"],
        json!({"type": "set", "length": 1})
    );
    let listed = raftctl.run(&["ls", "default", "-o", "table"]);
    assert!(listed.text().contains("sorted set of 3"), "{listed:?}");
    let config = raftctl.run(&["export", "default", "--format", "env"]);
    assert_eq!(config.text().lines().count(), 1, "{config:?}");
    assert!(config.stderr.contains("it is a collection"), "{config:?}");

    let is_large = || {
        let described = raftctl.run(&["ns", "describe", "default", "-o", "json"]);
        described.objects()[0]["large_hashes"] == true
    };
    assert!(is_large());
    let off = ["-q", "ns", "set", "default", "--large-hashes", "off"];
    raftctl.run(&off).prints("");
    assert!(!is_large());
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

    let url = format!("redis://{}", cluster.address(0));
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

#[tokio::test]
async fn http_lists_elements_a_page_at_a_time() {
    let (cluster, _) = filled().await;
    let mut http = Http::new(cluster.address(0));
    let mut send = async |method, path: &str| {
        let response = http.send(method, path, &[], "").await.expect("response");
        let body: Value = serde_json::from_slice(response.body()).expect("JSON");
        (response.status().as_u16(), body)
    };
    let path = "/v1/elements/default/ranks?limit=2";
    let (_, first) = send(Method::GET, path).await;
    assert_eq!(first["collection"], json!({"type": "zset", "length": 3}));
    assert_eq!(
        first["elements"][0],
        json!({"value": "low", "score": "-inf"})
    );
    let token = first["next"].as_str().expect("token");
    let (_, last) = send(Method::GET, &format!("{path}&page={token}")).await;
    assert_eq!(last["elements"], json!([{"value": "high", "score": "inf"}]));
    assert_eq!(last.get("next"), None);

    let (status, problem) = send(Method::GET, "/v1/kv/default/ranks").await;
    assert_eq!(status, 409);
    assert!(problem.to_string().contains("/v1/elements/"), "{problem}");
    let (_, meta) = send(Method::GET, "/v1/kv/default/ranks?meta").await;
    assert_eq!(
        (&meta["collection"], meta.get("value")),
        (&first["collection"], None)
    );
    assert_eq!(send(Method::GET, "/v1/elements/default/plain").await.0, 409);
    assert_eq!(send(Method::GET, "/v1/elements/default/none").await.0, 404);

    assert_eq!(
        send(Method::GET, "/v1/ns/default").await.1["large_hashes"],
        true
    );
    let (status, changed) = send(Method::PATCH, "/v1/ns/default?large_hashes=false").await;
    assert_eq!((status, changed.get("large_hashes")), (200, None));
}

#[tokio::test]
async fn groups_are_shown_and_survive_exports_imports_and_backups() {
    let cluster = Cluster::single(&[]).await;
    let (raftctl, mut redis) = (cluster.raftctl(0), Client::connect(cluster.address(0)));
    redis.run(
        "XADD log 1-1 a 1; XADD log 2-1 a 2; XADD log 3-1 a 3; XADD log 4-1 a 4; XGROUP CREATE log mail 0; \
         XGROUP CREATE log audit $; XREADGROUP GROUP mail w1 COUNT 2 STREAMS log >; XACK log mail 1-1; \
         XGROUP CREATECONSUMER log mail w2; XDEL log 3-1",
    );
    let file = cluster.directory().join("backup.snap");
    let file = file.to_str().expect("path in UTF-8");
    assert_eq!(raftctl.run(&["snapshot", "save", file]).code, 0);
    let extracted = finish(
        daemon().args(["extract", file, "--namespace", "default"]),
        None,
    );
    for (namespace, export) in [
        ("exported", raftctl.run(&["export", "default"])),
        ("extracted", extracted),
    ] {
        assert_eq!(
            raftctl
                .run_with_input(&export.stdout, &["import", namespace])
                .code,
            0
        );
    }
    let url = format!("redis://{}", cluster.address(0));
    assert_eq!(raftctl.run(&["import", "copied", &url]).code, 0);

    for namespace in ["default", "exported", "extracted", "copied"] {
        let groups = |more: &[&str]| {
            raftctl.run(&[&["-o", "plain", "groups", namespace, "log"], more].concat())
        };
        groups(&[]).prints("audit\t0\t0\t0\t4-1\nmail\t2\t1\t1\t2-1\n");
        assert!(groups(&["mail"]).text().starts_with("w1\t1\t"));
        assert!(
            groups(&["mail", "--pending"])
                .text()
                .starts_with("2-1\tw1\t")
        );
        assert!(groups(&["missing"]).stderr.contains("has no group"));
        let next = redis.run(&format!(
            "SELECT {namespace}; XREADGROUP GROUP mail w2 STREAMS log >"
        ));
        assert_eq!(next, "OK; [[log [[4-1 [a 4]]]]]");
    }
}
