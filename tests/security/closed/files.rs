//! The small files that a start needs get lost.

use std::{fs, path::Path};

use common::types::ProblemCode;
use hyper::Method;

use super::{local, start, wait_for_level};
use crate::harness::cluster::{Http, daemon, finish, wait_for};

const FILES: [&str; 7] = [
    "LOCK",
    "identity.toml",
    "settings.toml",
    "tls/member.key",
    "tls/ca.key",
    "tls/ca.pem",
    "tls/local.token",
];

#[tokio::test]
async fn members_write_lost_files_again_and_survive_a_power_cut() {
    let mut cluster = start(3, &["--max-memory", "64MiB"]).await;
    cluster.settled().await;
    wait_for_level(&cluster).await;
    let paths = |index: usize| FILES.map(|name| cluster.members()[index].data().join(name));
    // The identity changes while a cluster forms, so only the restart shows that it is right.
    let contents = |index| {
        let [lock, identity, rest @ ..] = paths(index).map(|path| fs::read(path).ok());
        let has_identity = identity.is_some_and(|text| text.starts_with(b"# checksum"));
        (lock.is_some(), has_identity, rest)
    };
    let before = [0, 1, 2].map(contents);

    // The first member loses all files, those of the second are emptied, and those of the third have other bytes.
    fs::remove_dir_all(cluster.members()[0].data().join("tls")).expect("folder");
    for path in &paths(0)[..3] {
        fs::remove_file(path).expect("file");
    }
    for (index, content) in [(1, ""), (2, "\0\0damage")] {
        for path in paths(index) {
            fs::write(path, content).expect("file");
        }
    }

    wait_for("the files are back", async || {
        ([0, 1, 2].map(contents) == before).then_some(())
    })
    .await;
    cluster.await_problem(0, ProblemCode::Repaired, true).await;

    cluster.kill_all();
    cluster.start_all();
    cluster.settled().await;
    assert_eq!(local(&cluster, 0, &["put", "default", "k", "v"]).code, 0);
}

#[tokio::test]
async fn a_replacement_of_the_operator_stays_and_is_the_one_that_is_written_again() {
    let cluster = start(1, &["--max-memory", "64MiB"]).await;
    let data = cluster.members()[0].data();
    let new = cluster.directory().join("new.pem");
    assert_eq!(finish(daemon().args(["ca", "new"]).arg(&new), None).code, 0);
    let authority = fs::read_to_string(new).expect("CA");
    let replacements = [
        (data.join("tls/ca.key"), &*authority),
        (data.join("settings.toml"), "max-memory = '32MiB'"),
    ];
    let lose = async |path: &Path| {
        fs::remove_file(path).expect("file");
        wait_for("the file is back", async || fs::read_to_string(path).ok()).await
    };

    for (path, text) in &replacements {
        fs::write(path, text).expect("file");
    }
    // This file is the last of a check, so the second time proves a whole check after the replacement.
    for _ in 0..2 {
        lose(&data.join("tls/local.token")).await;
    }
    for (path, text) in &replacements {
        assert_eq!(lose(path).await, *text);
    }
}

#[tokio::test]
async fn a_voter_that_could_not_restart_does_not_count() {
    let cluster = start(3, &[]).await;
    cluster.settled().await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let await_tolerance = async |failures: u8| {
        let line = format!("\nraftnode_failures_tolerated {failures}\n");
        wait_for(&line, async || {
            let mut http = Http::new(cluster.address(leader));
            let metrics = http.send(Method::GET, "/metrics", &[], "").await.ok()?;
            String::from_utf8_lossy(metrics.body())
                .contains(&line)
                .then_some(())
        })
        .await;
    };
    await_tolerance(1).await;

    // No file can take the place of a folder.
    let key = cluster.members()[follower].data().join("tls/member.key");
    while fs::create_dir(&key).is_err() {
        fs::remove_file(&key).expect("key");
    }
    await_tolerance(0).await;
    let health = local(&cluster, leader, &["health"]);
    assert_eq!(health.code, 1, "{health:?}");
    for words in ["tolerates 0 failures", "a restart would fail", "member.key"] {
        assert!(health.text().contains(words), "{health:?}");
    }

    fs::remove_dir(&key).expect("folder");
    await_tolerance(1).await;
    assert!(key.is_file());
}

#[tokio::test]
async fn a_member_does_not_start_without_its_key() {
    let mut cluster = start(3, &[]).await;
    cluster.settled().await;
    let [key, other] = [0, 1].map(|index| cluster.members()[index].data().join("tls/member.key"));
    cluster.member(0).kill();
    let own = fs::read(&key).expect("key");

    for (content, cause) in [
        (Some(Vec::new()), "is damaged"),
        (fs::read(other).ok(), "is not the key of this member"),
        (None, "is missing"),
    ] {
        match &content {
            Some(content) => fs::write(&key, content).expect("key"),
            None => fs::remove_file(&key).expect("key"),
        }
        let (code, stderr) = cluster.member(0).refused().await;
        assert_eq!(code, Some(3), "{stderr}");
        assert!(
            stderr.contains(cause) && stderr.contains("--rejoin"),
            "{stderr}"
        );
        assert_eq!(fs::read(&key).ok(), content);
    }

    fs::write(&key, own).expect("key");
    cluster.member(0).start();
    cluster.settled().await;
}
