//! Data directories and backups of the prerelease. `fixtures/prerelease/record.rs` describes them.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use common::types::{Consistency, List, ListLeases, ListNamespaces};

use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, Run, daemon, finish, wait_for},
    run::state,
};

/// Prepares members with their recorded directories. Also returns the folder with the other files.
fn prepare(count: usize, store: &str) -> (Cluster, PathBuf) {
    let mut cluster = Cluster::prepare(count, &["--log-segment", "4MiB"]);
    let file = File::open("compatibility/fixtures/prerelease/data.tar.gz").unwrap();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file));
    archive.unpack(cluster.directory()).unwrap();
    let recorded = cluster.directory().join(store);
    for index in 0..count {
        cluster.set_data(index, &recorded.join(format!("n{}", index + 1)));
    }
    (cluster, recorded)
}

/// Starts all members, and asserts that they have what a client of the prerelease read, and accept writes.
async fn assert_opens_whole(cluster: &mut Cluster, recorded: &Path) {
    cluster.start_all();
    cluster.settled().await;
    let member = cluster.direct(0).await;
    let mut lines = Vec::new();
    let spaces = member.read(ListNamespaces, Consistency::STALE).await;
    // The election decides about the entry that creates this namespace.
    for space in spaces.unwrap().iter().filter(|it| it.name != "uncommitted") {
        lines.push(format!("{space:?}"));
        let list = List {
            namespace: space.name.clone(),
            ..List::default()
        };
        for it in member.read(list, Consistency::STALE).await.unwrap().entries {
            let numbers = (it.create_revision, it.revision, it.version);
            lines.push(format!(
                "{:?}",
                (it.key, it.value, numbers, it.ttl.is_some(), it.lease)
            ));
        }
    }
    let leases = member.read(ListLeases::default(), Consistency::STALE).await;
    for lease in leases.unwrap().leases {
        lines.push(format!("{:?}", (lease.id, lease.ttl, lease.keys)));
    }
    let expected = fs::read_to_string(recorded.join("contents")).unwrap();
    assert_eq!(lines, expected.lines().collect::<Vec<_>>());
    succeeded(cluster.raftctl(0).run(&["put", "alive", "new", "value"]));
}

#[track_caller]
fn succeeded(run: Run) -> Run {
    assert_eq!(run.code, 0, "{}", run.stderr);
    run
}

/// Runs a command of `raftnoded` in a folder.
#[track_caller]
fn offline(folder: &Path, line: &str) -> Run {
    succeeded(finish(
        daemon().current_dir(folder).args(line.split(' ')),
        None,
    ))
}

on_both_stores!(all_members_end_with_the_same_state);
async fn all_members_end_with_the_same_state(store: &str) {
    let (mut cluster, recorded) = prepare(4, store);
    // Without n1, its uncommitted entry is truncated.
    cluster.member(1).start();
    cluster.member(2).start();
    cluster.settled().await;
    assert_opens_whole(&mut cluster, &recorded).await;
    // One record may differ until the first expiry, which the leader causes.
    wait_for("equal states", async || {
        state::equal(&cluster, DEFAULT_TIMEOUT).await.ok()
    })
    .await;

    let members = cluster.status(3).await.unwrap().members;
    let roles: Vec<_> = members.iter().map(|it| (&*it.name, it.voter)).collect();
    assert_eq!(
        roles,
        [("n1", true), ("n2", true), ("n3", true), ("n4", false)]
    );
    for member in cluster.members() {
        let kept = member.data().join("before-migration-1");
        assert!(member.stderr().contains(kept.to_str().unwrap()));
    }
}

on_both_stores!(a_backup_is_restored);
async fn a_backup_is_restored(store: &str) {
    let (mut cluster, recorded) = prepare(1, store);
    cluster.member(0).wipe();
    offline(
        &recorded,
        &format!("restore backup.snap --data-dir n1 --name n1 --store {store}"),
    );
    assert_opens_whole(&mut cluster, &recorded).await;
}

#[tokio::test]
async fn a_backup_is_restored_from_a_pipe() {
    let (mut cluster, recorded) = prepare(1, "memory");
    cluster.member(0).wipe();
    let backup = fs::read(recorded.join("backup.snap")).unwrap();
    let mut restore = daemon();
    restore.args(["restore", "/dev/stdin", "--name", "n1", "--data-dir", "n1"]);
    restore.current_dir(&recorded).stdin(Stdio::piped());
    succeeded(finish(&mut restore, Some(&backup)));
    assert_opens_whole(&mut cluster, &recorded).await;
}

on_both_stores!(a_restored_directory_starts_for_the_first_time);
async fn a_restored_directory_starts_for_the_first_time(store: &str) {
    let (mut cluster, recorded) = prepare(1, store);
    cluster.set_data(0, &recorded.join("restored"));
    assert_opens_whole(&mut cluster, &recorded).await;
}

on_both_stores!(a_survivor_is_recovered);
async fn a_survivor_is_recovered(store: &str) {
    let (mut cluster, recorded) = prepare(1, store);
    let identity = |name| fs::read(recorded.join(name).join("identity.toml")).unwrap();
    let before = identity("n1");
    offline(&recorded, "recover --data-dir n1 --confirm n1");
    assert_eq!(identity("n1.before-recovery-1"), before);
    assert_opens_whole(&mut cluster, &recorded).await;
}

#[test]
fn a_backup_is_verified_and_extracted() {
    let (cluster, recorded) = prepare(1, "memory");
    let file = recorded.join("backup.snap");
    let verify = ["snapshot", "verify", file.to_str().unwrap(), "-o", "json"];
    let verified = succeeded(cluster.raftctl(0).run(&verify));
    assert_eq!(verified.objects()[0]["layout"], 2);
    let extracted = offline(&recorded, "extract backup.snap --namespace alive");
    assert_eq!(extracted.objects()[1]["value"], "value");
}

#[test]
fn the_old_default_directory_is_found() {
    let (cluster, recorded) = prepare(1, "memory");
    fs::rename(recorded, cluster.directory().join("raftnoded")).unwrap();
    let mut show = daemon();
    show.env("XDG_STATE_HOME", cluster.directory());
    let shown = succeeded(finish(show.args(["--name", "n2", "config", "show"]), None)).text();
    assert!(shown.contains("/raftnoded/n2\""), "{shown}");
}

#[tokio::test]
async fn a_failed_write_loses_nothing() {
    let (mut cluster, recorded) = prepare(1, "memory");
    cluster.set_data(0, &recorded.join("restored"));
    let member = cluster.member(0).command();
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 1 && exec \"$@\"", "sh"]);
    let run = finish(
        limited.arg(member.get_program()).args(member.get_args()),
        None,
    );
    assert_eq!(run.code, 3, "{}", run.stderr);
    assert!(
        run.stderr.contains("The old files are unchanged"),
        "{}",
        run.stderr
    );
    assert_opens_whole(&mut cluster, &recorded).await;
}
