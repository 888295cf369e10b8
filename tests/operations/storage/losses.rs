//! A storage that loses files, and members that cannot reach it.

use std::fs;

use common::types::ProblemCode;

use super::{
    BUCKET, Server,
    log::{assert_restorable, await_stored, keep_log, kill, log_files, put, start_with_folder},
    ok, s3_environment, schedule, start,
    wire::{Fault, Wire},
};
use crate::harness::{
    cluster::{Cluster, wait_for},
    faults::disks::state,
};

/// Waits until the leader reports a loss, or no longer does.
async fn await_loss(cluster: &Cluster, is_reported: bool) {
    let leader = cluster.leader().await;
    let code = ProblemCode::BackupLost;
    cluster.await_problem(leader, code, is_reported).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loss_outlasts_the_next_base_and_the_next_leader_until_it_is_accepted() {
    let (mut cluster, shared, url) = start_with_folder(3, &[]).await;
    let (_, base) = keep_log(&cluster, &url, &["--keep-log", "3d"]).await;
    let client = cluster.client().await;
    let files = state::files(shared.path());
    let path = files
        .iter()
        .find(|it| it.ends_with(&base.name))
        .expect("base");
    let content = fs::read(path).expect("base");

    fs::remove_file(path).expect("base");
    put(&client, "a").await;
    wait_for("the members replace the base", async || {
        (schedule(&client).await?.schedule.last?.file != base).then_some(())
    })
    .await;
    let old = cluster.leader().await;
    cluster.member(old).kill();
    await_loss(&cluster, true).await;

    let raftctl = cluster.raftctl(cluster.follower().await);
    let listed = raftctl.run(&["backup", "ls", "nightly"]);
    assert!(listed.stderr.contains(&base.name), "{listed:?}");
    let verified = raftctl.run(&["backup", "verify", "nightly"]);
    assert!(
        verified.stderr.contains("backup accept-loss nightly"),
        "{verified:?}"
    );

    fs::write(path, content).expect("the base is back");
    await_loss(&cluster, false).await;

    fs::remove_file(path).expect("base");
    await_loss(&cluster, true).await;
    let accepted = ok(&raftctl, &["backup", "accept-loss", "nightly"]);
    assert!(accepted.text().contains(&base.name), "{accepted:?}");
    await_loss(&cluster, false).await;
    ok(&raftctl, &["backup", "verify", "nightly"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_before_the_newest_base_is_found_and_remembered() {
    let (cluster, shared, url) = start_with_folder(1, &["--log-retain", "0"]).await;
    let (raftctl, client) = (cluster.raftctl(0), cluster.client().await);
    keep_log(&cluster, &url, &["--keep-log", "3d"]).await;

    // This fills a file, so the upload is due at once.
    let large = client.namespace("default").put("large", vec![0; 500_000]);
    await_stored(&cluster, large.await.expect("put").revision).await;
    let files = log_files(&cluster, shared.path()).await;
    let size = |file: &&std::path::PathBuf| fs::metadata(file).expect("file").len();
    let file = files.iter().max_by_key(size).expect("file");
    ok(&raftctl, &["backup", "run", "nightly"]);
    ok(&raftctl, &["backup", "verify", "nightly"]);

    state::flip(file, 1000);
    let damaged = raftctl.run(&["backup", "verify", "nightly"]);
    assert!(damaged.stderr.contains("the log between"), "{damaged:?}");
    await_loss(&cluster, true).await;

    state::flip(file, 1000);
    ok(&raftctl, &["backup", "verify", "nightly"]);
    await_loss(&cluster, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_continues_under_a_leader_that_cannot_reach_the_storage() {
    let (mut cluster, shared, url) = start_with_folder(3, &[]).await;
    keep_log(&cluster, &url, &["--keep-log", "3d"]).await;

    let blind = cluster.follower().await;
    cluster.member(blind).kill();
    cluster.member(blind).unset("--backup-dir");
    cluster.member(blind).start();
    cluster
        .await_problem(blind, ProblemCode::BackupStorageUnusable, true)
        .await;

    cluster.settled().await;
    let name = cluster.members()[blind].name();
    ok(
        &cluster.raftctl(blind),
        &["leader", "transfer", name, "--yes"],
    );
    let revision = put(&cluster.client().await, "a").await;
    wait_for("another member has uploaded the write", async || {
        let file = log_files(&cluster, shared.path()).await.pop()?;
        let (last, _) = file.file_name()?.to_str()?.split_once('-')?;
        (last.parse::<u64>().ok()? >= revision).then_some(())
    })
    .await;
    ok(&cluster.raftctl(blind), &["backup", "verify", "nightly"]);
    assert_restorable(cluster, kill, &url, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_base_lands_on_an_empty_mount_point() {
    // This path leads each member to its own working directory, so they have one URL and share nothing.
    let directory = tempfile::tempdir().expect("temporary directory");
    let mut cluster = Cluster::prepare(2, &["--backup-dir", "/proc/self/cwd"]);
    let folders = ["share", "mount point"].map(|name| directory.path().join(name));
    for (index, folder) in folders.iter().enumerate() {
        fs::create_dir(folder).expect("folder");
        cluster.member(index).set_working_directory(folder);
    }
    let cluster = cluster.started().await;

    let set = [
        "backup",
        "schedule",
        "set",
        "nightly",
        "file:///proc/self/cwd",
    ];
    ok(
        &cluster.raftctl(0),
        &[&set[..], &["--every", "366d", "--keep-log", "3d"]].concat(),
    );
    let client = cluster.client().await;
    let failed = wait_for("both members have given up", async || {
        Some(schedule(&client).await?.schedule).filter(|it| it.failures.len() == 2)
    });
    let failed = failed.await;

    assert!(
        failed.last.is_none() && failed.failures[0].reason.contains("mounted"),
        "{failed:?}"
    );

    // A first backup without a log counts. All later ones follow it, whoever is asked first.
    let raftctl = cluster.raftctl(0);
    ok(&raftctl, &[&set[..], &["--every", "366d"]].concat());
    let maker =
        || ok(&raftctl, &["backup", "run", "nightly", "-o", "json"]).objects()[0]["member"].clone();
    let first = maker();
    ok(
        &raftctl,
        &["leader", "transfer", first.as_str().expect("name"), "--yes"],
    );
    assert_eq!(maker(), first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs Python"]
async fn a_member_gives_up_a_base_if_its_storage_hangs() {
    let server = Server::start().await;
    let wire = Wire::to(server.port).await;
    let cluster = start(1, &[], &s3_environment(wire.port())).await;
    wire.set(Fault::Hold);

    let url = format!("s3://{BUCKET}/a");
    let set = ["backup", "schedule", "set", "nightly", &url, "--no-test"];
    ok(
        &cluster.raftctl(0),
        &[&set[..], &["--every", "366d", "--keep-log", "3d"]].concat(),
    );
    for code in [
        ProblemCode::BackupStorageUnusable,
        ProblemCode::BackupFailed,
    ] {
        cluster.await_problem(0, code, true).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs Python"]
async fn a_bucket_gets_the_log_although_a_request_is_lost() {
    let server = Server::start().await;
    let wire = Wire::to(server.port).await;
    let cluster = start(1, &[], &s3_environment(wire.port())).await;
    let url = format!("s3://{BUCKET}/a");
    keep_log(&cluster, &url, &["--keep-log", "1h"]).await;

    // The lost request would time out only after minutes.
    wire.set(Fault::Lose(b".log HTTP"));
    await_stored(&cluster, put(&cluster.client().await, "a").await).await;
    assert_eq!(wire.fault(), Fault::None, "no request was lost");
    assert_restorable(cluster, kill, &url, &s3_environment(server.port)).await;
}
