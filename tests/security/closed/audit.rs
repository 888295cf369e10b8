//! The audit log.

use std::{fs, os::unix::fs::PermissionsExt};

use super::{local, start};
use crate::harness::cluster::wait_for;

#[tokio::test]
async fn no_log_level_hides_audit_lines() {
    let cluster = start(1, &["--log-level", "raftnode=info,audit=off"]).await;
    let hidden = local(&cluster, 0, &["log-level", "audit[{result}]=off"]);
    assert!(hidden.text().contains("use TARGET=LEVEL"), "{hidden:?}");
    assert_eq!(local(&cluster, 0, &["ns", "create", "shop"]).code, 0);
    let line = wait_for("the log has the audit line", async || {
        cluster.members()[0].events("create namespace").pop()
    })
    .await;
    assert!(line["revision"].as_u64() > Some(0), "{line}");
}

#[tokio::test]
async fn without_its_audit_log_a_member_rejects_changes() {
    let directory = tempfile::tempdir().expect("directory");
    let file = directory.path().join("audit.log");
    let cluster = start(1, &["--audit-log", file.to_str().expect("path")]).await;
    let add = |user: &str| local(&cluster, 0, &["user", "add", user, "monitor"]);
    let permissions = fs::metadata(&file).expect("file").permissions();
    assert_eq!(permissions.mode() & 0o777, 0o600);

    fs::rename(&file, directory.path().join("rotated")).expect("renamed file");
    let added = add("ada");
    assert_eq!(added.code, 0, "{}", added.stderr);
    wait_for("a new file has two lines for each change", async || {
        let text = fs::read_to_string(&file).expect("file");
        let lines = text.lines().filter(|line| line.contains("user ada"));
        let results = lines.map(|line| {
            let line: serde_json::Value = serde_json::from_str(line).ok()?;
            line["result"].as_str().map(str::to_owned)
        });
        let mut results: Vec<String> = results.collect::<Option<_>>()?;
        results.sort();
        // The user and its token.
        (results == ["ok", "ok", "started", "started"]).then_some(())
    })
    .await;

    fs::remove_file(&file).expect("file");
    fs::create_dir(&file).expect("directory");
    let refused = add("eve");
    assert_eq!(refused.code, 1, "{}", refused.stderr);
    assert!(
        refused.stderr.contains("audit.log: Is a directory"),
        "{}",
        refused.stderr
    );
    let users = local(&cluster, 0, &["user", "ls"]);
    assert!(users.text().contains("ada"), "{users:?}");
    assert!(!users.text().contains("eve"), "{users:?}");
}
