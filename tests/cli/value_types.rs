//! Values keep their types across protocols, edits, exports and backups.

use std::{io::Write, os::unix::fs::PermissionsExt, path::Path};

use serde_json::{Value, json};

use crate::harness::{
    cluster::{Cluster, daemon, finish},
    resp::Client,
    wire::connect,
};

/// Sends a message of the Python package, and returns the `data` of the reply.
fn original(cluster: &Cluster, message: &Value) -> Value {
    let mut socket = connect(cluster.address(0));
    socket
        .write_all(message.to_string().as_bytes())
        .expect("message");
    let reply: Value = serde_json::from_reader(socket).expect("reply");
    reply["data"].clone()
}

fn put(cluster: &Cluster, key: &str, value: &Value) -> Value {
    original(cluster, &json!({"type": "put", "key": key, "value": value}))
}

fn get(cluster: &Cluster, namespace: &str, key: &str) -> Value {
    let message = json!({"type": "get", "namespace": namespace, "key": key});
    original(cluster, &message)["value"].clone()
}

/// Each way to store a string in Redis, and a hash.
const WRITES: &str = "SET s:1 {}; SET s:2 {} KEEPTTL; SET s:3 {} EXAT $DATE; SETEX s:4 999 {}; SETNX s:5 {}; \
    GETSET s:6 {}; MSET s:7 {} other 1; MSETNX s:8 {}; SET s:9 {; APPEND s:9 }; \
    EVAL redis.call('set','s:0','{}') 0; HSET s:hash a b";

fn write_with_redis(cluster: &Cluster) -> Client {
    let mut redis = Client::connect(cluster.address(0));
    let tomorrow = std::time::UNIX_EPOCH.elapsed().expect("date").as_secs() + 86_400;
    assert_eq!(
        redis.run(&WRITES.replace("$DATE", &tomorrow.to_string())),
        "OK; OK; OK; OK; 1; nil; OK; 1; OK; 2; nil; 1"
    );
    redis
}

#[tokio::test]
async fn types_survive_an_export_and_a_backup() {
    let cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let values = json!({"null": null, "no": false, "number": 1.5, "digits": "5", "text": "[1]", "list": [1]});
    let values = values.as_object().expect("object");
    for (key, value) in values {
        assert_eq!(put(&cluster, key, value), true);
    }
    let mut redis = write_with_redis(&cluster);
    raftctl.run(&["get", "default", "null"]).prints("null");
    assert_eq!(redis.run("GET no; GET s:hash"), r#"false; {"a":"b"}"#);

    let file = cluster.directory().join("backup.snap");
    let file = file.to_str().expect("path in UTF-8");
    assert_eq!(raftctl.run(&["snapshot", "save", file]).code, 0);
    let extract = ["extract", file, "--namespace", "default"];
    for (namespace, export) in [
        ("exported", raftctl.run(&["export", "default"])),
        ("past", raftctl.run(&["export", "default", "--at", "0s"])),
        ("extracted", finish(daemon().args(extract), None)),
    ] {
        let imported = raftctl.run_with_input(&export.stdout, &["-q", "import", namespace]);
        assert_eq!(imported.code, 0, "{export:?} {imported:?}");
    }
    for namespace in ["default", "exported", "past", "extracted"] {
        for (key, value) in values {
            assert_eq!(get(&cluster, namespace, key), *value, "{namespace}");
        }
        assert_eq!(redis.run(&format!("SELECT {namespace}")), "OK");
        assert_eq!(redis.run("TYPE s:1; TYPE s:hash"), "string; hash");
        let scans = "SCAN 0 COUNT 99 TYPE hash; EVAL return(redis.call('scan',0,'count',99,'type','hash')) 0";
        assert_eq!(
            redis.run(scans),
            "[0 [s:hash]]; [0 [s:hash]]",
            "{namespace}"
        );
    }
}

/// Creates a script that edits the file in its argument.
fn editor(path: &Path, script: &str) -> String {
    std::fs::write(path, format!("#!/bin/sh\n{script}\n")).expect("script");
    let mode = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(path, mode).expect("executable script");
    path.to_str().expect("path in UTF-8").to_owned()
}

#[tokio::test]
async fn put_names_a_type_and_an_edit_keeps_it() {
    let cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let put = |value| raftctl.run(&["-q", "put", "default", "k", value, "--type", "json"]);
    let refused = put("no");
    assert!(refused.stderr.contains("not valid JSON"), "{refused:?}");
    put("false").prints("");
    assert_eq!(get(&cluster, "default", "k"), false);
    let dry_run = |line: &str| {
        let arguments = ["-o", "plain", "import", "default", "--dry-run"];
        let arguments = [&arguments[..], &["--on-conflict", "overwrite"]].concat();
        raftctl.run_with_input(line.as_bytes(), &arguments).text()
    };
    assert_eq!(
        dry_run(r#"{"key":"k","value":"false","value_type":"json"}"#),
        ""
    );
    assert!(dry_run(r#"{"key":"k","value":"false"}"#).starts_with("change"));
    let typed = super::revision(&cluster.direct(0).await, "k")
        .await
        .to_string();
    raftctl
        .run(&["-q", "put", "default", "k", "false", "--type", "text"])
        .prints("");
    let diff = raftctl.run(&["diff", "default", "--from", &typed]);
    assert!(diff.text().contains("only the type"), "{diff:?}");
    put("false").prints("");
    let edit = |text: &str| {
        let script = editor(
            &cluster.directory().join("editor"),
            &format!("echo {text} > $1"),
        );
        let mut command = raftctl.command();
        command
            .env("EDITOR", script)
            .env("TMPDIR", cluster.directory());
        finish(command.args(["-q", "edit", "default", "k"]), None)
    };
    edit("true").prints("");
    assert_eq!(get(&cluster, "default", "k"), true);
    let refused = edit("yes");
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(refused.stderr.contains("your text is kept"), "{refused:?}");
    assert_eq!(get(&cluster, "default", "k"), true);
}
