//! `ns delete` says whether a backup has the namespace, and prints the way back. So does an undo that lacks a history.

use std::{env, fs, process::Command};

use common::types::Consistency;

use super::{ok, schedule, start};
use crate::harness::cluster::{
    Cluster, Kind, Run, Screen, Terminal, contents, finish, program, wait_for,
};

/// Runs the command that a delete has printed.
fn follow(deleted: &Run, cluster: &Cluster) -> Run {
    let printed = deleted.stderr.split_once("to bring it back: ");
    let (_, command) = printed.unwrap_or_else(|| panic!("{deleted:?}"));
    paste(command, cluster)
}

fn paste(command: &str, cluster: &Cluster) -> Run {
    let programs = program("raftctl").with_file_name("");
    let path = format!("{}:{}", programs.display(), env::var("PATH").expect("PATH"));
    let mut shell = Command::new("bash");
    shell.args(["-c", command]).env_clear();
    shell.env("PATH", path);
    finish(shell.env("RAFTCTL_ENDPOINTS", cluster.address(0)), None)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_names_only_a_backup_that_has_the_namespace() {
    let directory = tempfile::tempdir().expect("directory");
    let shared = directory.path().join("it's shared");
    fs::create_dir(&shared).expect("folder");
    let cluster = start(1, &["--backup-dir", shared.to_str().unwrap()], &[]).await;
    cluster.settled().await;
    let raftctl = cluster.raftctl(0);
    let delete = || ok(&raftctl, &["ns", "delete", "my shop", "--yes"]);
    let url = format!("file://{}", shared.display());
    let set = ["backup", "schedule", "set", "nightly", &url];
    ok(&raftctl, &[&set[..], &["--every", "366d"]].concat());
    ok(&raftctl, &["ns", "create", "my shop", "--max-keys", "7"]);
    ok(&raftctl, &["put", "my shop", "k", "saved"]);
    ok(&raftctl, &["backup", "run", "nightly"]);
    ok(&raftctl, &["put", "my shop", "k", "later"]);

    let mut terminal = Terminal::raftctl(cluster.address(0), &["ns", "delete", "my shop"]);
    terminal.expect("to confirm");
    terminal.expect("backup schedule nightly has namespace");
    terminal.expect("del 'my shop' --prefix ''");
    terminal.press("no\r");
    assert_eq!(terminal.finish().1, 10);
    let mut screen = Screen::open(&cluster.endpoints(), &[], &Kind::default());
    screen.press("4");
    screen.expect("my shop");
    screen.press("\x04");
    screen.expect("Backups: backup schedule nightly has");
    drop(screen);

    let deleted = delete();
    assert!(
        deleted.stderr.contains("without later writes"),
        "{deleted:?}"
    );
    let restored = follow(&deleted, &cluster);
    assert_eq!(restored.code, 0, "{restored:?}");
    assert_eq!(
        ok(&raftctl, &["get", "my shop", "k"]).text().trim(),
        "saved"
    );
    let described = ok(&raftctl, &["ns", "describe", "my shop", "-o", "json"]);
    assert_eq!(described.objects()[0]["max_keys"], 7);

    // The backup has only an earlier namespace with this name.
    let said = delete().stderr;
    assert!(said.contains("no scheduled backup has"), "{said}");
    assert!(!said.contains("extract"), "{said}");

    ok(&raftctl, &["put", "my shop", "k", "v"]);
    ok(&raftctl, &["backup", "run", "nightly"]);
    fs::remove_dir_all(&shared).expect("folder");
    let failed = follow(&deleted, &cluster);
    assert!(failed.code == 1 && failed.stdout.is_empty(), "{failed:?}");
    let said = delete().stderr;
    assert!(!said.contains("nightly has"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kept_log_brings_a_namespace_back_with_its_last_write() {
    let shared = tempfile::tempdir().expect("directory");
    let place = shared.path().to_str().unwrap();
    let cluster = start(1, &["--backup-dir", place], &[]).await;
    cluster.settled().await;
    let (raftctl, client) = (cluster.raftctl(0), cluster.client().await);
    let url = format!("file://{place}");
    let set = ["backup", "schedule", "set", "nightly", &url];
    let rest = ["--every", "366d", "--keep-log", "1d"];
    ok(&raftctl, &[&set[..], &rest].concat());
    wait_for("the first backup is made", async || {
        schedule(&client).await?.schedule.last
    })
    .await;
    ok(&raftctl, &["ns", "create", "shop", "--default-ttl", "1h"]);
    let shop = client.namespace("shop");
    let first = shop
        .put("old", "1")
        .await
        .expect("put")
        .revision
        .to_string();
    ok(&raftctl, &["put", "shop", "old", "2"]);
    let refused = raftctl.run(&["undo", "shop", "--to", &first, "--yes"]);
    ok(&raftctl, &["put", "shop", "last", "3"]);
    let direct = cluster.direct(0).await;
    let before = contents(&direct, "shop", Consistency::default()).await;

    let deleted = ok(&raftctl, &["ns", "delete", "shop", "--yes"]);
    // The command waits for the upload.
    let restored = follow(&deleted, &cluster);
    assert_eq!(restored.code, 0, "{restored:?}");
    let after = contents(&direct, "shop", Consistency::default()).await;
    assert_eq!(after, before);
    let described = ok(&raftctl, &["ns", "describe", "shop", "-o", "json"]);
    assert_eq!(described.objects()[0]["default_ttl_ms"], 3_600_000);

    let mut hint = refused.stderr.lines();
    let copy = hint.find_map(|line| Some(&line[line.find("raftnoded extract")?..]));
    let copied = paste(copy.unwrap_or_else(|| panic!("{refused:?}")), &cluster);
    let old = raftctl.run(&["get", "shop-restored", "old"]);
    assert_eq!(old.text().trim(), "1", "{copied:?}");

    // The last upload is recent, so only the pause stores this write.
    let next = shop.put("paused", "4").await.expect("put").revision + 1;
    ok(&raftctl, &["backup", "schedule", "pause", "nightly"]);
    let extract = format!("raftnoded extract {url} --before {next} --namespace shop");
    let extracted = paste(&extract, &cluster);
    assert!(extracted.text().contains("paused"), "{extracted:?}");
}
