//! Wrong clocks, wrong settings, foreign files and failing storage.

use std::{fs, net::TcpListener};

use common::types::{ChangeSchedule, ProblemCode, ScheduleChange};

use super::{
    BUCKET, Server, assert_equal, change, fill, ok, restore, s3_environment, start,
    wire::{Fault, Wire},
};
use crate::harness::{
    cluster::{Access, Cluster, Raftctl, daemon, finish, wait_for},
    curl::curl,
    faults::disks::state,
};

/// Sets a schedule that makes only requested backups, and keeps one.
fn set(raftctl: &Raftctl, name: &str, url: &str) {
    let rest = ["--cron", "0 0 29 2 *", "--keep-last", "1", "--no-test"];
    ok(
        raftctl,
        &[&["backup", "schedule", "set", name, url], &rest[..]].concat(),
    );
}

/// Makes a backup, and returns the name of its file.
fn run(raftctl: &Raftctl, name: &str) -> String {
    let made = ok(raftctl, &["backup", "run", name, "-o", "json"]).objects();
    made[0]["file"].as_str().expect("name").to_owned()
}

fn state(raftctl: &Raftctl) -> String {
    let schedules = ok(raftctl, &["backup", "schedule", "ls", "-o", "json"]).objects();
    schedules[0]["state"].as_str().expect("state").to_owned()
}

/// Waits until `health` reports a problem.
async fn wait_for_alarm(raftctl: &Raftctl, text: &str) {
    wait_for(text, async || {
        let health = raftctl.run(&["health"]);
        (health.code == 1 && health.text().contains(text)).then_some(())
    })
    .await;
}

async fn wait_for_health(raftctl: &Raftctl) {
    wait_for("the cluster is healthy", async || {
        (raftctl.run(&["health"]).code == 0).then_some(())
    })
    .await;
}

/// Returns whether a metric of the schedule `nightly` is 1.
fn is_raised(cluster: &Cluster, metric: &str) -> bool {
    let metrics = curl(&[&format!("http://{}/metrics", cluster.address(0))]);
    let metrics = String::from_utf8(metrics.expect("response").expect(200).body).expect("text");
    let has = |value| metrics.contains(&format!("{metric}{{schedule=\"nightly\"}} {value}\n"));
    assert!(has(0) != has(1), "{metrics}");
    has(1)
}

#[tokio::test]
async fn the_new_backup_survives_wrong_clocks_and_other_files() {
    let shared = tempfile::tempdir().expect("directory");
    let cluster = Cluster::single(&["--backup-dir", shared.path().to_str().unwrap()]).await;
    let raftctl = cluster.raftctl(0);
    set(
        &raftctl,
        "nightly",
        &format!("file://{}/ü~%", shared.path().display()),
    );
    let first = run(&raftctl, "nightly");
    let cluster_id = cluster.status(0).await.expect("status").cluster_id;
    let folder = shared.path().join(format!("ü~%/{cluster_id}/nightly"));
    let future = format!("2999{}", &first[4..]);
    fs::rename(folder.join(&first), folder.join(&future)).expect("file");
    fs::create_dir(folder.join("keep")).expect("folder");
    let (unfinished, copy) = (format!("{first}#1"), format!("keep/{future}"));
    for name in [&unfinished, &copy] {
        fs::copy(folder.join(&future), folder.join(name)).expect("copy");
    }

    fill(&cluster.client().await, 3, 10).await;
    let second = run(&raftctl, "nightly");
    let exists = [&second, &copy, &future, &unfinished].map(|name| folder.join(name).exists());
    assert_eq!(exists, [true, true, false, false]);
    let restored = restore(shared.path().to_str().unwrap(), &[]).await;
    assert_equal(&cluster, 0, &restored).await;
}

#[tokio::test]
async fn a_failure_on_a_follower_is_an_alarm_until_a_backup_succeeds() {
    let directory = tempfile::tempdir().expect("directory");
    let shared = directory.path().join("shared");
    let cluster = Access::Closed
        .start(3, &["--backup-dir", shared.to_str().unwrap()])
        .await;
    let raftctl = cluster.raftctl(cluster.follower().await);
    let url = format!("file://{}", shared.display());
    set(&raftctl, "nightly", &url);
    change(&cluster.client().await, ScheduleChange::Run).await;
    wait_for_alarm(&raftctl, "the backup nightly failed on n").await;
    set(&raftctl, "nightly", &url);
    wait_for_alarm(&raftctl, "cannot use --backup-dir").await;
    fs::create_dir(&shared).expect("folder");
    run(&raftctl, "nightly");
    wait_for_health(&raftctl).await;

    ok(&raftctl, &["backup", "schedule", "pause", "nightly"]);
    set(&raftctl, "nightly", &url);
    assert_eq!(state(&raftctl), "paused");
}

#[tokio::test]
#[cfg_attr(not(feature = "cloud"), ignore = "needs the feature cloud")]
async fn a_failing_or_hanging_schedule_stops_no_other() {
    let shared = tempfile::tempdir().expect("directory");
    let silent = TcpListener::bind("127.0.0.1:0").expect("port");
    let mut variables = s3_environment(silent.local_addr().expect("address").port());
    variables.extend([
        ("GOOGLE_BASE_URL", "127.0.0.1:1".to_owned()),
        ("GOOGLE_BEARER_TOKEN", "test".to_owned()),
    ]);
    let settings = ["--backup-dir", shared.path().to_str().unwrap()];
    let cluster = start(1, &settings, &variables).await;
    let (raftctl, client) = (cluster.raftctl(0), cluster.client().await);
    for (name, url) in [("nightly", "gs://backups"), ("silent", "s3://backups")] {
        set(&raftctl, name, url);
        let (name, change) = (name.to_owned(), ScheduleChange::Run);
        let request = ChangeSchedule { name, change };
        client.write(request).await.expect("request");
    }
    wait_for_alarm(&raftctl, "GOOGLE_BASE_URL must be a URL").await;
    assert_eq!(state(&raftctl), "failing");
    assert!(is_raised(&cluster, "raftnode_backup_failed"));
    set(
        &raftctl,
        "works",
        &format!("file://{}", shared.path().display()),
    );
    run(&raftctl, "works");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs Python"]
async fn retention_and_restore_work_in_a_difficult_bucket() {
    let server = Server::start().await;
    let wire = Wire::to(server.port).await;
    let mut variables = s3_environment(wire.port());
    variables.push(("AWS_ACCESS_KEY_ID", "test\n".to_owned()));
    let cluster = start(1, &[], &variables).await;
    fill(&cluster.client().await, 3, 100_000).await;
    let (raftctl, url) = (cluster.raftctl(0), format!("s3://{BUCKET}/shop"));
    let cluster_id = cluster.status(0).await.expect("status").cluster_id;
    for name in ["database//monday.sql", &format!("{cluster_id}/nightly//a")] {
        let object = format!("http://127.0.0.1:{}/{BUCKET}/shop/{name}", server.port);
        let upload = ["--path-as-is", "--request", "PUT", "--json", "{}", &object];
        curl(&upload).expect("response").expect(200);
    }
    set(&raftctl, "nightly", &url);
    run(&raftctl, "nightly");

    wire.set(Fault::Deny(b"DELETE /"));
    run(&raftctl, "nightly");
    wait_for_alarm(&raftctl, "old backups of nightly were not deleted").await;
    assert_eq!(state(&raftctl), "failing");
    assert!(is_raised(&cluster, "raftnode_backup_retention_failed"));

    wire.set(Fault::Deny(b"?delete"));
    run(&raftctl, "nightly");
    let list = ok(&raftctl, &["backup", "ls", "nightly", "-o", "json"]).objects();
    assert_eq!(list.len(), 1, "{list:?}");
    wait_for_health(&raftctl).await;
    assert!(!is_raised(&cluster, "raftnode_backup_retention_failed"));

    let mut list = daemon();
    list.args(["restore", &url, "--list"])
        .envs(variables.clone());
    let refused = finish(list.env("AWS_ALLOW_HTTP", "false"), None);
    assert!(refused.stderr.contains("AWS_ALLOW_HTTP"), "{refused:?}");
    variables.push(("AWS_TIMEOUT", "3s".to_owned()));
    wire.set(Fault::Stall);
    let restored = restore(&url, &variables).await;
    assert_eq!(wire.fault(), Fault::None, "no download stalled");
    assert_equal(&cluster, 0, &restored).await;
}

#[tokio::test]
async fn a_vanished_backup_and_a_paused_schedule_are_reported() {
    let shared = tempfile::tempdir().expect("temporary directory");
    let folder = shared.path().display().to_string();
    let cluster = Cluster::single(&["--backup-dir", &folder]).await;
    let run = |line: &str| {
        let run = cluster.raftctl(0).run(&Vec::from_iter(line.split(' ')));
        assert_eq!(run.code, 0, "{run:?}");
    };
    run(&format!(
        "backup schedule set nightly file://{folder} --every 24h"
    ));
    run("backup run nightly");
    let is_backup = |file: &std::path::PathBuf| file.extension().is_some_and(|it| it == "snap");
    for file in state::files(shared.path()).into_iter().filter(is_backup) {
        fs::remove_file(file).expect("backup");
    }
    cluster
        .await_problem(0, ProblemCode::BackupMissing, true)
        .await;
    run("backup run nightly");
    cluster
        .await_problem(0, ProblemCode::BackupMissing, false)
        .await;

    assert!(!is_raised(&cluster, "raftnode_backup_paused"));
    run("backup schedule pause nightly");
    assert!(is_raised(&cluster, "raftnode_backup_paused"));
}
