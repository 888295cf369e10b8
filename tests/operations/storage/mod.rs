//! Backups in external storage: schedules, real storage servers, and faults while a backup is made.

mod deleted;
mod failures;
mod log;
mod losses;
mod night;
mod replay;
mod wire;

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
};

use common::{
    Client,
    types::{
        ChangeSchedule, Consistency, ListSchedules, Put, Retention, RunningBackup, Schedule,
        ScheduleChange, ScheduleInfo, ScheduleSettings, Timing,
    },
};

use crate::harness::{
    cluster::{Cluster, Raftctl, Run, contents, daemon, finish, free_port, wait_for},
    curl::curl,
    packages,
};
use wire::{Fault, Wire};

const BUCKET: &str = "backups";

/// A storage server with an empty bucket, until it is dropped.
struct Server {
    process: Child,
    port: u16,
}

impl Server {
    /// Starts a server with the rules of a bucket of Amazon S3 that has Object Lock.
    async fn start() -> Self {
        Self::with_checksums("required").await
    }

    /// Starts a server on which the checksums of uploads are `required` or `refused`.
    async fn with_checksums(rule: &str) -> Self {
        let port = free_port();
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("operations/storage/server.py");
        let process = Command::new("python3")
            .arg(program)
            .args([&port.to_string(), rule])
            .env("PYTHONPATH", packages::python("operations/storage"))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let server = Self {
            process: process.expect("python3 is installed"),
            port,
        };
        wait_for("the server creates a bucket", async || {
            let created = Command::new("curl")
                .args(["--silent", "--fail", "--request", "PUT"])
                .arg(format!("http://127.0.0.1:{port}/{BUCKET}"))
                .output();
            let created = created.expect("curl is installed").status;
            created.success().then_some(())
        })
        .await;
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the environment for an S3 server.
fn s3_environment(port: u16) -> Vec<(&'static str, String)> {
    vec![
        ("AWS_ACCESS_KEY_ID", "test".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "test".to_owned()),
        ("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{port}")),
    ]
}

/// Starts members with these variables.
async fn start(count: usize, settings: &[&str], variables: &[(&str, String)]) -> Cluster {
    let mut cluster = Cluster::prepare(count, settings);
    for member in cluster.members_mut() {
        for (name, value) in variables {
            member.set_variable(name, value);
        }
    }
    cluster.start_all();
    cluster.leader().await;
    cluster
}

/// Restores the newest backup into a new cluster of one.
async fn restore(place: &str, variables: &[(&str, String)]) -> Cluster {
    let mut cluster = Cluster::prepare(1, &[]);
    let mut command = daemon();
    command.args(["restore", place, "--latest", "--name", "n1", "--data-dir"]);
    command.arg(cluster.members()[0].data());
    let run = finish(command.envs(variables.iter().cloned()), None);
    assert_eq!(run.code, 0, "{run:?}");
    cluster.start_all();
    cluster.leader().await;
    cluster
}

/// Asserts that both clusters have the same keys and values.
async fn assert_equal(one: &Cluster, member: usize, two: &Cluster) {
    let all = async |cluster: &Cluster, member| {
        contents(
            &cluster.direct(member).await,
            "default",
            Consistency::default(),
        )
        .await
    };
    let (one, two) = (all(one, member).await, all(two, 0).await);
    assert!(!one.is_empty() && one == two, "{} {}", one.len(), two.len());
}

async fn fill(client: &Client, keys: usize, bytes: usize) {
    for number in 0..keys {
        let put = Put::new("default", format!("k{number}"), vec![number as u8; bytes]);
        client.write(put).await.expect("put");
    }
}

async fn schedule(client: &Client) -> Option<ScheduleInfo> {
    let schedules = client.read(ListSchedules, Consistency::default()).await;
    schedules.ok()?.pop()
}

async fn change(client: &Client, change: ScheduleChange) -> Schedule {
    let name = "nightly".to_owned();
    let changed = client.write(ChangeSchedule { name, change }).await;
    *changed.expect("change")
}

fn ok(raftctl: &Raftctl, arguments: &[&str]) -> Run {
    let run = raftctl.run(arguments);
    assert_eq!(run.code, 0, "{arguments:?}: {run:?}");
    run
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs Python"]
async fn a_backup_is_made_although_its_member_the_leader_and_the_connection_fail() {
    let server = Server::start().await;
    let wire = Wire::to(server.port).await;
    let mut cluster = start(3, &[], &s3_environment(wire.port())).await;
    let client = cluster.client().await;
    fill(&client, 20, 1_000_000).await;
    wire.set(Fault::Hold);
    let settings = ScheduleSettings {
        url: format!("s3://{BUCKET}/a"),
        timing: Timing::Cron("0 3 1 1 *".to_owned()),
        keep: Retention::default(),
    };
    change(&client, ScheduleChange::Set(settings)).await;
    change(&client, ScheduleChange::Run).await;
    // The indexes of the members are their ids less one.
    let worker = async |cluster: &Cluster, not: Option<usize>| {
        let client = cluster.client().await;
        wait_for("a member works on the backup", async || {
            let running: RunningBackup = schedule(&client).await?.schedule.running?;
            let member = running.member as usize - 1;
            (Some(member) != not).then_some(member)
        })
        .await
    };
    let leader = cluster.leader().await;
    let first = worker(&cluster, None).await;
    assert_ne!(first, leader, "a follower makes the backup");
    cluster.member(first).kill();
    let second = worker(&cluster, Some(first)).await;
    assert_ne!(second, leader, "the other follower makes the backup");
    cluster.member(first).start();
    cluster.settled().await;
    cluster.member(leader).kill();
    cluster.leader().await;
    wire.reset_connections().await;
    let client = cluster.client().await;
    let last = wait_for("the backup is verified", async || {
        schedule(&client).await?.schedule.last
    })
    .await;
    assert_eq!(last.file.member, cluster.members()[second].name());
    assert!(last.file.bytes > 20_000_000, "{last:?}");

    let url = format!("s3://{BUCKET}");
    let restored = restore(&url, &s3_environment(server.port)).await;
    assert_equal(&cluster, second, &restored).await;
    // A test restore does not write to the storage.
    let copy = schedule(&restored.client().await).await.expect("schedule");
    assert!(copy.schedule.paused && copy.next.is_none(), "{copy:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs Python"]
async fn a_damaged_backup_does_not_count() {
    let server = Server::start().await;
    let wire = Wire::to(server.port).await;
    let cluster = start(3, &[], &s3_environment(wire.port())).await;
    let client = cluster.client().await;
    fill(&client, 10, 100_000).await;
    let raftctl = cluster.raftctl(0);
    let url = format!("s3://{BUCKET}/deep/er");
    let set = ["backup", "schedule", "set", "nightly"];
    // A scheduled backup would be a second file.
    let rest = [url.as_str(), "--cron", "0 0 29 2 *"];
    ok(&raftctl, &[&set[..], &rest].concat());
    wire.set(Fault::Flip);
    let run = ok(&raftctl, &["backup", "run", "nightly", "-o", "json"]);
    let second = run.objects().remove(0);
    let mut members = cluster.members().iter();
    assert!(members.any(|member| member.stderr().contains("the snapshot is damaged")));
    let list = ok(&raftctl, &["backup", "ls", "nightly", "-o", "json"]).objects();
    assert_eq!(list, [second]);
    ok(&raftctl, &["backup", "verify", "nightly"]);

    // Without the storage, nothing is set, and the reason is clear.
    drop(server);
    let refused = raftctl.run(&[&set[..], &rest].concat());
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(refused.stderr.contains("members cannot use"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs Python"]
async fn the_bucket_encrypts_with_the_key_of_the_environment() {
    let server = Server::start().await;
    let mut variables = s3_environment(server.port);
    variables.extend([
        ("AWS_SERVER_SIDE_ENCRYPTION", "aws:kms".to_owned()),
        ("AWS_SSE_KMS_KEY_ID", "the-key".to_owned()),
    ]);
    let cluster = start(1, &[], &variables).await;
    fill(&cluster.client().await, 3, 10).await;
    let (raftctl, url) = (cluster.raftctl(0), format!("s3://{BUCKET}"));
    let set = [
        "backup", "schedule", "set", "nightly", &url, "--every", "1d",
    ];
    ok(&raftctl, &set);
    let made = ok(&raftctl, &["backup", "run", "nightly", "-o", "json"]).objects();
    let (port, file) = (server.port, made[0]["file"].as_str().expect("name"));
    let cluster_id = cluster.status(0).await.expect("status").cluster_id;
    let mut head = Command::new("curl");
    head.args(["--silent", "--head", "--user", "test:test"]);
    head.args(["--aws-sigv4", "aws:amz:us-east-1:s3"]);
    head.arg(format!(
        "http://127.0.0.1:{port}/{BUCKET}/{cluster_id}/nightly/{file}"
    ));
    let headers = finish(&mut head, None).text();
    assert!(headers.contains("aws-kms-key-id: the-key"), "{headers}");
    let restored = restore(&url, &s3_environment(port)).await;
    assert_equal(&cluster, 0, &restored).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs Python"]
async fn only_the_right_secret_and_checksum_reach_a_bucket() {
    let server = Server::with_checksums("refused").await;
    let url = format!("s3://{BUCKET}");
    let without_checksums = ("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required");
    let wrong_secret = ("AWS_SECRET_ACCESS_KEY", "wrong");

    for (further, code) in [
        (&[][..], 1),
        (&[without_checksums, wrong_secret], 1),
        (&[without_checksums], 0),
    ] {
        let mut variables = s3_environment(server.port);
        variables.extend(further.iter().map(|&(name, value)| (name, value.into())));
        let cluster = start(1, &[], &variables).await;
        let set = ["backup", "schedule", "set", "a", &url, "--every", "1d"];
        let run = cluster.raftctl(0).run(&set);
        assert_eq!(run.code, code, "{further:?}: {run:?}");
    }
}

/// The XML API of Google is that of S3, with another authentication.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs Python"]
async fn google_cloud_storage_works() {
    let server = Server::start().await;
    let variables = [
        (
            "GOOGLE_BASE_URL",
            format!("http://127.0.0.1:{}", server.port),
        ),
        ("GOOGLE_BEARER_TOKEN", "test".to_owned()),
    ];
    back_up_and_restore("gs", &variables).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs Node.js"]
async fn azure_works() {
    let (port, key) = (free_port(), "dGVzdA==");
    let packages = packages::node("operations/storage");
    let process = Command::new(packages.join("node_modules/.bin/azurite-blob"))
        .args(["--inMemoryPersistence", "--disableTelemetry", "--blobPort"])
        .arg(port.to_string())
        .env("AZURITE_ACCOUNTS", format!("tests:{key}"))
        .stdout(Stdio::null())
        .spawn();
    let process = process.expect("node is installed");
    let _server = Server { process, port };
    let endpoint = format!("http://127.0.0.1:{port}/tests");
    let variables = [
        ("AZURE_STORAGE_ACCOUNT_NAME", "tests".to_owned()),
        ("AZURE_STORAGE_ACCOUNT_KEY", key.to_owned()),
        ("AZURE_STORAGE_ENDPOINT", endpoint.clone()),
    ];
    wait_for("the server listens", async || curl(&[&endpoint])).await;
    let mut create = Command::new("node");
    create
        .arg(packages.join("create_container.mjs"))
        .arg(format!("{endpoint}/{BUCKET}"));
    packages::run(create.envs(variables.clone()));
    back_up_and_restore("az", &variables).await;
}

/// Makes two backups with several parts each, keeps one, and restores it. Then it does that with the log.
async fn back_up_and_restore(scheme: &str, variables: &[(&str, String)]) {
    let cluster = start(1, &[], variables).await;
    fill(&cluster.client().await, 12, 1_000_000).await;
    let raftctl = cluster.raftctl(0);
    let url = format!("{scheme}://{BUCKET}/a");
    let set = ["backup", "schedule", "set", "nightly", &url];
    ok(
        &raftctl,
        &[&set[..], &["--every", "1d", "--keep-last", "1"]].concat(),
    );
    for _ in 0..2 {
        ok(&raftctl, &["backup", "run", "nightly"]);
    }
    let list = ok(&raftctl, &["backup", "ls", "nightly", "-o", "json"]).objects();
    assert_eq!(list.len(), 1, "{list:?}");
    let restored = restore(&url, variables).await;
    assert_equal(&cluster, 0, &restored).await;
    log::keep_and_restore(cluster, &url, variables).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schedule_makes_backups_and_reports_when_they_are_overdue() {
    let directory = tempfile::tempdir().expect("directory");
    let shared = directory.path().join("shared");
    let settings = ["--backup-dir", shared.to_str().unwrap()];
    let cluster = start(3, &settings, &[]).await;
    let client = cluster.client().await;
    fill(&client, 3, 10).await;
    let raftctl = cluster.raftctl(0);
    let url = format!("file://{}/a", shared.display());
    let set = ["backup", "schedule", "set", "often", &url];
    let rest = ["--every", "10s", "--keep-last", "1"];
    // The folder is missing, and a folder elsewhere is not permitted.
    let refused = raftctl.run(&[&set[..], &rest].concat());
    assert_eq!(refused.code, 1, "{refused:?}");
    let elsewhere = ["backup", "schedule", "set", "often", "file:///tmp"];
    let refused = raftctl.run(&[&elsewhere[..], &rest].concat());
    assert!(refused.stderr.contains("--backup-dir"), "{refused:?}");
    ok(&raftctl, &[&set[..], &rest, &["--no-test"]].concat());
    wait_for("the backup is overdue", async || {
        let health = raftctl.run(&["health"]);
        (health.code == 1 && health.text().contains("backup often is overdue")).then_some(())
    })
    .await;
    fs::create_dir(&shared).expect("folder");
    let saved = async || schedule(&client).await?.schedule.last;
    let first = wait_for("a backup is made", saved).await;
    wait_for("the cluster is healthy", async || {
        (raftctl.run(&["health"]).code == 0).then_some(())
    })
    .await;
    let leader = cluster.address(cluster.leader().await).to_owned();
    let metrics = curl(&[&format!("http://{leader}/metrics")]).expect("response");
    let metrics = String::from_utf8(metrics.expect(200).body).expect("text");
    for sample in [
        "overdue{schedule=\"often\"} 0",
        "last_size_bytes{schedule=\"often\"} ",
    ] {
        assert!(
            metrics.contains(&format!("raftnode_backup_{sample}")),
            "{metrics}"
        );
    }
    wait_for("another backup replaces the first", async || {
        (saved().await?.file != first.file).then_some(())
    })
    .await;
    // A running backup adds its file before it deletes the old one.
    ok(&raftctl, &["backup", "schedule", "pause", "often"]);
    wait_for("no backup runs", async || {
        let running = schedule(&client).await?.schedule.running;
        running.is_none().then_some(())
    })
    .await;
    let list = ok(&raftctl, &["backup", "ls", "often", "-o", "json"]).objects();
    assert_eq!(list.len(), 1, "{list:?}");
    // A manual backup leaves the scheduled one.
    let manual = ok(&raftctl, &["backup", "run", "often", "-o", "json"]).objects();
    let both = ok(&raftctl, &["backup", "ls", "often", "-o", "json"]).objects();
    assert_eq!(both, [manual, list].concat());

    extract(&shared, &cluster).await;
}

/// Brings one namespace back into the running cluster.
async fn extract(shared: &Path, cluster: &Cluster) {
    let place = shared.to_str().unwrap();
    let run = |arguments: &[&str]| finish(daemon().args(arguments), None);
    let extracted = run(&["extract", place, "--latest", "--namespace", "default"]);
    assert_eq!(extracted.code, 0, "{extracted:?}");
    let raftctl = cluster.raftctl(0);
    let imported = raftctl.run_with_input(&extracted.stdout, &["import", "copy"]);
    assert_eq!(imported.code, 0, "{imported:?}");
    let direct = cluster.direct(0).await;
    let copy = contents(&direct, "copy", Consistency::default()).await;
    assert_eq!(
        copy,
        contents(&direct, "default", Consistency::default()).await
    );
    let unknown = run(&["extract", place, "--latest", "--namespace", "x"]);
    assert!(unknown.stderr.contains("it has default"), "{unknown:?}");
    let ambiguous = run(&["restore", place, "--data-dir", "/nowhere"]);
    assert!(ambiguous.stderr.contains("--latest"), "{ambiguous:?}");
    let list = run(&["restore", place, "--list"]);
    assert!(list.text().contains("/often/2"), "{list:?}");
}
