//! Exporting and importing namespaces.

use std::{
    fs,
    io::Write,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use common::types::{Consistency, Lifetime, Operation, Put, Txn};
use serde_json::Value;

use crate::harness::cluster::{Cluster, contents, wait_for};

#[tokio::test]
async fn an_import_restores_an_export_exactly() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let keys: Vec<Bytes> = (0..=255_u8)
        .map(|byte| vec![b'k', byte, 0, byte].into())
        .collect();
    for (number, key) in keys.iter().enumerate() {
        let value = vec![u8::try_from(number).expect("byte"); number];
        let mut put = Put::new("source", key.clone(), value);
        if number == 7 {
            put.lifetime = Lifetime::Ttl(Duration::from_secs(3600));
        }
        client.write(put).await.expect("put");
    }
    let raftctl = cluster.raftctl(cluster.follower().await);
    let exported = raftctl.run(&["export", "source"]);
    assert_eq!(exported.code, 0, "{}", exported.stderr);
    let lines = exported.objects();
    assert_eq!(lines[0]["raftnode_export"], 1);
    assert_eq!(lines.last().expect("last line")["keys"], "256");
    let imported =
        raftctl.run_with_input(&exported.stdout, &["import", "copy", "-", "-o", "plain"]);
    assert_eq!(imported.code, 0, "{}", imported.stderr);
    assert!(
        imported.text().starts_with("256\t0\t"),
        "{}",
        imported.text()
    );
    let direct = cluster.direct(0).await;
    let source = contents(&direct, "source", Consistency::Linearizable).await;
    assert_eq!(
        source,
        contents(&direct, "copy", Consistency::Linearizable).await
    );
    // TTLs are preserved, too.
    let found = direct
        .get("copy", keys[7].clone(), Consistency::Linearizable)
        .await;
    let ttl = found.expect("get").entry.expect("key").ttl;
    assert!(
        ttl.is_some_and(|ttl| ttl > Duration::from_secs(3000)),
        "{ttl:?}"
    );

    // The three ways to handle existing keys.
    let again = |how: &str| {
        raftctl.run_with_input(
            &exported.stdout,
            &["import", "copy", "-", "--on-conflict", how, "-o", "plain"],
        )
    };
    assert_eq!(again("fail").code, 4);
    let skipped = again("skip");
    assert!(skipped.text().starts_with("0\t256\t"), "{}", skipped.text());
    let overwritten = again("overwrite");
    assert!(
        overwritten.text().starts_with("256\t0\t"),
        "{}",
        overwritten.text()
    );

    // Truncated and damaged input is reported with the number of imported keys.
    let text = exported.text();
    let cut: Vec<&str> = text.lines().take(100).collect();
    let cut = raftctl.run_with_input(cut.join("\n").as_bytes(), &["import", "cut", "-"]);
    assert_eq!(cut.code, 1, "{}", cut.stderr);
    assert!(cut.stderr.contains("99"), "{}", cut.stderr);
    let damaged = text.replacen("\"key_b64\"", "\"kee\"", 1);
    let damaged = raftctl.run_with_input(damaged.as_bytes(), &["import", "damaged", "-"]);
    assert_eq!(damaged.code, 1, "{damaged:?}");
    assert!(damaged.stderr.contains("line 130: "), "{damaged:?}");
}

#[tokio::test]
async fn an_import_survives_a_restart_of_all_members() {
    let mut cluster = Cluster::start(&[]).await;
    let raftctl = cluster.raftctl(0);
    let mut import = raftctl
        .command()
        .args(["import", "default", "--batch", "5", "-o", "plain"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("raftctl starts");
    let mut lines = import.stdin.take().expect("pipe");
    let writing = std::thread::spawn(move || {
        for number in 0..5_000 {
            writeln!(lines, r#"{{"key":"{number:05}","value":"v"}}"#).expect("line");
        }
    });
    wait_for("some keys are imported", async || {
        (raftctl.run(&["get", "default", "00100"]).code == 0).then_some(())
    })
    .await;
    cluster.kill_all();
    cluster.start_all();
    let output = tokio::task::spawn_blocking(|| import.wait_with_output());
    let output = output.await.expect("task").expect("it ends");
    writing.join().expect("all lines are written");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{stderr}");
    // The import fails for existing keys, so no batch was applied twice.
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.starts_with("5000\t0\t"), "{stdout}");
    assert_eq!(
        raftctl.run(&["count", "default", "-o", "plain"]).text(),
        "5000\n"
    );
}

#[tokio::test]
async fn an_export_is_a_snapshot_of_one_revision() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let padding = "v".repeat(2_000);
    // Several pages. Each transaction writes the same value to two distant keys.
    let write = move |key: String, round: u32| {
        Operation::Put(Put {
            namespace: "default".to_owned(),
            key: key.into(),
            value: format!("{round} {padding}").into(),
            lifetime: Lifetime::Default,
            previous: false,
            condition: None,
        })
    };
    let pair = move |number: u32, round: u32| Txn {
        then: vec![
            write(format!("a{number:04}"), round),
            write(format!("z{number:04}"), round),
        ],
        ..Txn::default()
    };
    for number in 0..1000 {
        client.write(pair(number, 0)).await.expect("transaction");
    }
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let writing = tokio::spawn(async move {
        let mut round = 0;
        while !stopped.load(Ordering::Relaxed) {
            round += 1;
            for number in (0..1000).step_by(7) {
                let written = client.write(pair(number, round)).await;
                written.expect("transaction");
            }
        }
    });
    let file = cluster.directory().join("export.jsonl");
    for _ in 0..2 {
        let raftctl = cluster.raftctl(0);
        let path = file.display().to_string();
        let exported =
            tokio::task::spawn_blocking(move || raftctl.run(&["export", "default", &path]));
        let exported = exported.await.expect("task");
        assert_eq!(exported.code, 0, "{}", exported.stderr);
        let text = fs::read_to_string(&file).expect("file");
        let mut values = std::collections::BTreeMap::new();
        for line in text.lines() {
            let line: Value = serde_json::from_str(line).expect("JSON");
            if let (Some(key), Some(value)) = (line["key"].as_str(), line["value"].as_str()) {
                values.insert(key.to_owned(), value.to_owned());
            }
        }
        assert_eq!(values.len(), 2000);
        for number in 0..1000 {
            assert_eq!(
                values[&format!("a{number:04}")],
                values[&format!("z{number:04}")],
                "{number}"
            );
        }
    }
    stop.store(true, Ordering::Relaxed);
    writing.await.expect("writer");
}
