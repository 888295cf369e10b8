//! The upload of the log: through failovers, outages of the storage and erasures, and its retention.

use std::{
    fs,
    path::{Path, PathBuf},
};

use common::{
    Client,
    types::{BackupFile, Consistency, ProblemCode, RestorablePeriod},
};
use tempfile::TempDir;

use super::{
    BUCKET, Server, ok, restore, s3_environment, schedule, start,
    wire::{Fault, Wire},
};
use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, Run, contents, copy_directory, daemon, finish, wait_for},
    curl::curl,
};

const SET: [&str; 6] = [
    "backup",
    "schedule",
    "set",
    "nightly",
    "--cron",
    "0 0 29 2 *",
];

/// Starts members that share a folder for backups. Returns that folder and its URL, too.
pub(super) async fn start_with_folder(
    count: usize,
    settings: &[&str],
) -> (Cluster, TempDir, String) {
    let shared = tempfile::tempdir().expect("temporary directory");
    let path = shared.path().to_str().expect("text").to_owned();
    let cluster = start(count, &[settings, &["--backup-dir", &path]].concat(), &[]).await;
    (cluster, shared, format!("file://{path}"))
}

/// Sets a schedule with these options, and waits for its first base.
pub(super) async fn keep_log(cluster: &Cluster, url: &str, options: &[&str]) -> (Run, BackupFile) {
    let run = ok(&cluster.raftctl(0), &[&SET[..], &[url], options].concat());
    let client = cluster.client().await;
    let base = wait_for("the first base is verified", async || {
        let file = schedule(&client).await?.schedule.last?.file;
        file.name.contains(".base-").then_some(file)
    });
    (run, base.await)
}

/// Writes a key, and returns its revision.
pub(super) async fn put(client: &Client, key: &str) -> u64 {
    let space = client.namespace("default");
    space
        .put(key.to_owned(), "value")
        .await
        .expect("put")
        .revision
}

/// Waits until a revision can be restored, and returns all periods.
pub(super) async fn await_stored(cluster: &Cluster, revision: u64) -> Vec<RestorablePeriod> {
    let client = cluster.client().await;
    let member = cluster.address(cluster.running()[0]);
    wait_for("the revision can be restored", async || {
        let periods = client.list_periods_from(member, "nightly", DEFAULT_TIMEOUT);
        let periods = periods.await.ok()?;
        (periods.first()?.to_revision >= revision).then_some(periods)
    })
    .await
}

/// Asserts that a restore has the current keys of a cluster, after `end` has stopped it.
pub(super) async fn assert_restorable(
    mut cluster: Cluster,
    end: impl AsyncFnOnce(&mut Cluster),
    url: &str,
    variables: &[(&str, String)],
) {
    let all = async |cluster: &Cluster| {
        let leader = cluster.direct(cluster.leader().await).await;
        contents(&leader, "default", Consistency::default()).await
    };
    let expected = all(&cluster).await;
    end(&mut cluster).await;
    let restored = all(&restore(url, variables).await).await;
    assert!(restored == expected, "{:?}", restored.keys());
}

pub(super) async fn kill(cluster: &mut Cluster) {
    cluster.kill_all();
}

/// Stops a cluster of one.
pub(super) async fn stop(cluster: &mut Cluster) {
    cluster.member(0).terminate();
    assert!(cluster.member(0).exited().await.success());
}

/// Waits until the only member has logged a message.
async fn await_logged(cluster: &Cluster, message: &str) {
    let is_logged = async || {
        cluster.members()[0]
            .stderr()
            .contains(message)
            .then_some(())
    };
    wait_for(message, is_logged).await;
}

/// Returns the log files of the schedule, oldest first.
pub(super) async fn log_files(cluster: &Cluster, shared: &Path) -> Vec<PathBuf> {
    let cluster_id = cluster.status(0).await.expect("status").cluster_id;
    let entries = fs::read_dir(shared.join(cluster_id).join("nightly/log")).expect("folder");
    let mut files = Vec::from_iter(entries.map(|entry| entry.expect("entry").path()));
    files.retain(|file| file.extension().is_some_and(|it| it == "log"));
    files.sort();
    files
}

/// Makes a cluster of one keep its log, and restores a write that only its last upload has stored.
pub(super) async fn keep_and_restore(cluster: Cluster, url: &str, variables: &[(&str, String)]) {
    keep_log(&cluster, url, &["--keep-log", "1h"]).await;
    put(&cluster.client().await, "last").await;
    assert_restorable(cluster, stop, url, variables).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_has_no_gap_after_an_erasure_and_a_failover() {
    let (mut cluster, _shared, url) = start_with_folder(3, &[]).await;
    let raftctl = cluster.raftctl(0);
    ok(&raftctl, &["ns", "create", "pages", "--evict"]);
    let (set, base) = keep_log(&cluster, &url, &["--keep-log", "3d"]).await;
    assert!(set.stderr.contains("deleted values"), "{set:?}");
    assert!(set.stderr.contains("a cache such as pages"), "{set:?}");
    assert!(!base.name.contains("manual"), "{base:?}");

    let client = cluster.client().await;
    put(&client, "before the erasure").await;
    let purge = ["history", "purge", "default", "--all", "--wait", "--yes"];
    let purged = ok(&raftctl, &purge);
    assert!(
        purged.stderr.contains("schedule nightly keep"),
        "{purged:?}"
    );
    put(&client, "before the failover").await;
    let old = cluster.leader().await;
    cluster.member(old).kill();
    let leader = cluster.leader().await;
    let revision = put(&cluster.client().await, "after the failover").await;
    let periods = await_stored(&cluster, revision).await;
    let starts = Vec::from_iter(periods.iter().map(|it| it.from_revision));
    assert_eq!(starts, [base.revision]);

    // A follower must ask the leader how far the upload is.
    let raftctl = cluster.raftctl(3 - old - leader);
    let files = ok(&raftctl, &["backup", "ls", "nightly", "-o", "json"]).objects();
    let reach = files[0]["reach_revision"].as_str().expect("revision");
    assert!(reach.parse::<u64>().expect("number") >= revision);
    let schedules = ok(&raftctl, &["backup", "schedule", "ls", "-o", "json"]).objects();
    assert_eq!(schedules[0]["keep"], "all, log 3d");
    assert!(schedules[0]["reach"].is_string(), "{schedules:?}");
    wait_for("the metric is later than the base", async || {
        let metrics = curl(&[&format!("http://{}/metrics", cluster.address(leader))])?;
        let metrics = String::from_utf8(metrics.expect(200).body).expect("text");
        let name = "raftnode_backup_restorable_timestamp_seconds{schedule=\"nightly\"} ";
        let seconds = metrics.lines().find_map(|line| line.strip_prefix(name))?;
        (seconds.parse::<u64>().expect("number") > base.date / 1000).then_some(())
    })
    .await;
    assert_restorable(cluster, kill, &url, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_from_an_outage_is_followed_by_a_new_base() {
    let (cluster, shared, url) = start_with_folder(1, &["--log-retain", "0"]).await;
    let (_, base) = keep_log(&cluster, &url, &["--keep-log", "1h"]).await;
    let client = cluster.client().await;
    await_stored(&cluster, put(&client, "stored").await).await;

    let elsewhere = tempfile::tempdir().expect("temporary directory");
    let moved = elsewhere.path().join("backups");
    fs::rename(shared.path(), &moved).expect("the folder is moved");
    // This fills a file, so the upload is due at once.
    let space = client.namespace("default");
    let lost = space.put("lost", vec![0; 500_000]).await.expect("put");
    await_logged(&cluster, "cannot upload the log").await;
    wait_for("the entry is purged", async || {
        put(&client, "later").await;
        let taken = client.trigger_snapshot_of(cluster.address(0), DEFAULT_TIMEOUT);
        (taken.await.ok()?.purged? > lost.revision).then_some(())
    })
    .await;
    fs::rename(&moved, shared.path()).expect("the folder is back");

    await_logged(&cluster, "the stored log has a gap").await;
    let periods = await_stored(&cluster, put(&client, "after the gap").await).await;
    let [new, old] = periods[..] else {
        panic!("{periods:?}");
    };
    assert_eq!(old.from_revision, base.revision);
    assert!(old.to_revision < lost.revision && lost.revision < new.from_revision);
    cluster
        .await_problem(0, ProblemCode::BackupLogGap, false)
        .await;
    cluster
        .await_problem(0, ProblemCode::BackupLost, true)
        .await;
    assert_restorable(cluster, stop, &url, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_was_rolled_back_adds_nothing_to_the_log() {
    let (mut cluster, shared, url) = start_with_folder(1, &[]).await;
    keep_log(&cluster, &url, &["--keep-log", "1h"]).await;
    stop(&mut cluster).await;
    let copy = cluster.directory().join("copy");
    cluster.member(0).copy_data(&copy);
    cluster.member(0).start();
    cluster.leader().await;
    put(&cluster.client().await, "forgotten").await;
    stop(&mut cluster).await;
    cluster.member(0).wipe();
    copy_directory(&copy, cluster.members()[0].data());

    cluster.member(0).start();
    cluster
        .await_problem(0, ProblemCode::BackupLogForeign, true)
        .await;
    let files = log_files(&cluster, shared.path()).await;
    let client = cluster.client().await;
    for key in ["a", "b", "c", "d", "e"] {
        put(&client, key).await;
    }
    // Its log is longer than the stored one now, so only the hash tells them apart.
    stop(&mut cluster).await;
    cluster.member(0).start();
    cluster
        .await_problem(0, ProblemCode::BackupLogForeign, true)
        .await;
    assert_eq!(log_files(&cluster, shared.path()).await, files);
    let schedules = ok(
        &cluster.raftctl(0),
        &["backup", "schedule", "ls", "-o", "json"],
    );
    assert_eq!(schedules.objects()[0]["state"], "failing");

    let other = format!("{url}/other");
    keep_log(&cluster, &other, &["--keep-log", "1h"]).await;
    cluster
        .await_problem(0, ProblemCode::BackupLogForeign, false)
        .await;
    assert_restorable(cluster, stop, &other, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_log_is_verified_and_deleted_with_its_base() {
    let (cluster, shared, url) = start_with_folder(1, &[]).await;
    let (raftctl, client) = (cluster.raftctl(0), cluster.client().await);
    let run = || ok(&raftctl, &["backup", "run", "nightly"]);
    let count = || {
        let list = ok(&raftctl, &["backup", "ls", "nightly", "-o", "json"]);
        list.objects().len()
    };
    let (_, base) = keep_log(&cluster, &url, &["--keep-log", "1h", "--keep-last", "1"]).await;
    await_stored(&cluster, put(&client, "a").await).await;
    let oldest = log_files(&cluster, shared.path()).await.remove(0);
    ok(&raftctl, &["backup", "verify", "nightly"]);
    let newest = log_files(&cluster, shared.path()).await.pop();
    fs::write(newest.expect("file"), [0; 200]).expect("the file is replaced");
    let damaged = raftctl.run(&["backup", "verify", "nightly"]);
    assert!(
        damaged.stderr.contains("only up to revision"),
        "{damaged:?}"
    );
    wait_for("a new base follows the damage", async || {
        (schedule(&client).await?.schedule.last?.file != base).then_some(())
    })
    .await;
    ok(&raftctl, &["backup", "accept-loss", "nightly"]);
    ok(&raftctl, &["backup", "verify", "nightly"]);
    run();
    assert_eq!(count(), 3, "the bases of the last hour stay");

    keep_log(&cluster, &url, &["--keep-log", "1s", "--keep-last", "1"]).await;
    wait_for("the oldest log is deleted", async || {
        run();
        (!oldest.exists()).then_some(())
    })
    .await;

    let plain = ok(&raftctl, &[&SET[..], &[&url, "--keep-last", "1"]].concat());
    assert!(
        plain.stderr.contains("no longer keeps the log"),
        "{plain:?}"
    );
    assert!(!run().text().contains(".base-"));
}

/// No base has the writes, so `restore` and `extract` must replay them from the bucket.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs Python"]
async fn a_bucket_that_hangs_delays_no_write_and_gets_the_log_later() {
    let server = Server::start().await;
    let wire = Wire::to(server.port).await;
    let cluster = start(1, &[], &s3_environment(wire.port())).await;
    let url = format!("s3://{BUCKET}/a");
    let (_, base) = keep_log(&cluster, &url, &["--keep-log", "1h"]).await;
    wire.set(Fault::Hold);
    let client = cluster.client().await;
    let carts = client.namespace("carts");
    carts.put("ada", "pen").await.expect("put");
    // They need several files.
    super::fill(&client, 20, 1_000_000).await;
    carts.put("bob", "book").await.expect("put");
    let mistake = carts.delete_prefix("").await.expect("delete").revision;
    let revision = put(&client, "last").await;
    wire.reset_connections().await;
    let periods = await_stored(&cluster, revision).await;
    assert_eq!(periods[0].from_revision, base.revision);
    let variables = s3_environment(server.port);
    assert_restorable(cluster, kill, &url, &variables).await;

    let mut extract = daemon();
    extract.args(["extract", &url, "--namespace", "carts", "--before"]);
    let extracted = finish(extract.arg(mistake.to_string()).envs(variables), None);
    let reached = format!("reached revision {} ", mistake - 1);
    assert!(extracted.stderr.contains(&reached), "{extracted:?}");
    let lines = extracted.objects();
    let values = Vec::from_iter(lines.iter().filter_map(|it| it["value"].as_str()));
    assert_eq!(values, ["pen", "book"]);
}
