//! Keys that expire, and keys and values with any bytes. The scripts `keys` and `data` have the other cases.

use super::single;
use crate::harness::cluster::wait_for;

#[tokio::test]
async fn a_key_expires_after_its_ttl() {
    let (_cluster, raftctl, _) = single().await;
    let quiet = |arguments: &[&str]| raftctl.run(&[&["-q"], arguments].concat()).prints("");
    let ttl = |key: &str| {
        let object = &raftctl
            .run(&["get", "default", key, "-o", "json"])
            .objects()[0];
        object.get("ttl_ms").and_then(serde_json::Value::as_u64)
    };
    quiet(&["put", "default", "k", "v", "--ttl", "1h"]);
    assert!(ttl("k").is_some_and(|ttl| ttl > 3_500_000 && ttl <= 3_600_000));
    quiet(&["put", "default", "k", "w", "--keep-ttl"]);
    assert!(ttl("k").is_some_and(|ttl| ttl > 3_500_000 && ttl <= 3_600_000));
    // This text is right for only one second.
    let table = wait_for("the table shows 59m 59s", async || {
        quiet(&["touch", "default", "k", "--ttl", "1h"]);
        let table = raftctl.run(&["ls", "default"]).text();
        table.contains("  59m 59s  w\n").then_some(table)
    })
    .await;
    assert!(table.contains("  TTL      VALUE\n"), "{table}");
    quiet(&["touch", "default", "k", "--no-ttl"]);
    assert_eq!(ttl("k"), None);
    quiet(&["touch", "default", "k", "--ttl", "20ms"]);
    wait_for("the key expires", async || {
        (raftctl.run(&["get", "default", "k"]).code == 3).then_some(())
    })
    .await;
    raftctl.run(&["touch", "default", "k", "--ttl", "1h"]).is(
        3,
        "",
        "error: key \"k\" not found in namespace \"default\"\n",
    );
}

#[tokio::test]
async fn a_pipe_or_a_file_is_stored_exactly() {
    let (cluster, raftctl, _) = single().await;
    let every: Vec<u8> = (0..=255).chain(*b"\n").collect();
    for arguments in [&["piped"][..], &["piped", "-"]] {
        let arguments = [&["-q", "put", "default"], arguments].concat();
        raftctl.run_with_input(&every, &arguments).prints("");
        raftctl.run(&["get", "default", "piped"]).prints(&every);
    }
    let file = cluster.directory().join("value");
    std::fs::write(&file, &every).expect("file");
    let path = file.to_str().expect("path in UTF-8");
    let put = ["-q", "put", "default", "file", "--file", path];
    raftctl.run(&put).prints("");
    raftctl.run(&["get", "default", "file"]).prints(&every);
}

#[tokio::test]
async fn keys_need_not_be_utf8() {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt};
    let (_cluster, raftctl, _) = single().await;
    let every: Vec<u8> = (1..=255).collect();
    let key = OsStr::from_bytes(&every);
    let word = OsStr::new;
    let put = [word("-q"), word("put"), word("default"), key, word("v")];
    raftctl.run(&put).prints("");
    raftctl
        .run(&[word("get"), word("default"), key])
        .prints("v");
    let object = &raftctl.run(&["ls", "default", "-o", "json"]).objects()[0];
    assert!(object["key_b64"].is_string() && object.get("key").is_none());
    raftctl
        .run(&["-q", "put", "default", "two\nlines", "x"])
        .prints("");
    raftctl.run(&["get", "default", "two\nlines"]).prints("x");
}
