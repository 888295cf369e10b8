//! Data directories that a member must not use.

use std::{fs, os::unix::fs::PermissionsExt, process::Command};

use common::types::Consistency;

use crate::{
    cluster::membership::wait_for_members,
    harness::{
        cluster::{Access, Cluster, program, wait_for},
        skip,
    },
};

#[tokio::test]
async fn a_member_without_its_log_is_rejected() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    let index = cluster.follower().await;
    cluster
        .direct(index)
        .await
        .put("default", "k", "v")
        .await
        .expect("put");
    cluster.settled().await;
    let member = cluster.member(index);
    member.kill();
    fs::remove_dir_all(member.data().join("wal")).expect("log is removed");
    let (code, stderr) = member.refused().await;
    assert_eq!(code, Some(3), "{stderr}");
    assert!(stderr.contains("its log in"), "{stderr}");
    assert!(
        stderr.contains("must not come back under its old id"),
        "{stderr}"
    );
}

#[tokio::test]
async fn a_directory_in_use_is_rejected() {
    let mut cluster = Cluster::prepare(2, &[]);
    for index in [0, 1] {
        cluster.member(index).forget_settings();
    }
    let data = cluster.members()[0].data().to_owned();
    cluster.member(0).start();
    wait_for("the first member responds", async || {
        cluster.status(0).await
    })
    .await;
    cluster.member(1).set_data(&data);
    let (code, stderr) = cluster.member(1).refused().await;
    assert_eq!(code, Some(3), "{stderr}");
    let expected = format!(
        "the data directory {} is in use by another process; stop that one, or give this one a \
         separate --data-dir",
        data.display()
    );
    assert!(stderr.contains(&expected), "{stderr}");
    // A killed process releases the lock.
    cluster.leader().await;
    cluster
        .direct(0)
        .await
        .put("default", "k", "v")
        .await
        .expect("put");
    cluster.member(0).kill();
    cluster.member(0).start();
    wait_for("the directory can be used again", async || {
        cluster.status(0).await
    })
    .await;
}

#[tokio::test]
async fn a_directory_of_another_cluster_does_not_leak_into_this_one() {
    let mut cluster = Cluster::start(&[]).await;
    let mut foreign = Cluster::start(&[]).await;
    let writer = foreign.direct(0).await;
    writer.put("default", "foreign", "x").await.expect("put");
    foreign.settled().await;
    let direct = cluster.direct(0).await;
    direct.put("default", "own", "v").await.expect("put");
    cluster.settled().await;
    let own_id = cluster.status(0).await.expect("status").cluster_id;
    let foreign_id = foreign.status(0).await.expect("status").cluster_id;
    assert_ne!(own_id, foreign_id);

    let index = cluster.follower().await;
    foreign.kill_all();
    cluster.member(index).kill();
    let data = foreign.members()[index].data().to_owned();
    cluster.member(index).set_data(&data);
    cluster.member(index).start();
    // The settings may be wrong instead of the directory, so the member logs the mismatch.
    let logged = wait_for("the mismatch is logged", async || {
        let events = cluster.members()[index].stderr();
        let mut lines = events.lines().map(str::to_owned);
        lines.find(|line| line.contains("belongs to another cluster"))
    })
    .await;
    assert!(logged.contains(&own_id), "{logged}");
    assert!(logged.contains(&foreign_id), "{logged}");

    // No data reached the cluster.
    let leader = cluster.leader().await;
    let found = cluster.replica(leader, "default").await;
    assert_eq!(found.into_keys().collect::<Vec<_>>(), ["own"]);
}

#[tokio::test]
async fn a_copied_directory_is_rejected_under_another_name() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let index = (leader + 1) % 3;
    cluster.member(index).kill();
    // A running member may rename a file while it is copied.
    cluster.member(leader).kill();
    let copy = cluster.directory().join("copy");
    cluster.members()[leader].copy_data(&copy);
    cluster.member(index).set_data(&copy);
    let (code, stderr) = cluster.member(index).refused().await;
    assert_eq!(code, Some(3), "{stderr}");
    let belongs = format!("belongs to n{}, not to n{}", leader + 1, index + 1);
    assert!(stderr.contains(&belongs), "{stderr}");
}

#[tokio::test]
async fn directories_of_other_programs_and_stores_are_rejected() {
    let mut cluster = Cluster::prepare(1, &[]);
    let data = cluster.members()[0].data().to_owned();
    fs::create_dir(&data).expect("directory");
    fs::write(data.join("thesis.tex"), "precious").expect("file");
    let (code, stderr) = cluster.member(0).refused().await;
    assert_eq!(code, Some(3), "{stderr}");
    assert!(
        stderr.contains("is not empty and holds no identity.toml"),
        "{stderr}"
    );
    fs::remove_file(data.join("thesis.tex")).expect("file is removed");

    cluster.member(0).start();
    cluster.leader().await;
    cluster.member(0).kill();
    cluster.member(0).set(&["--store", "rocksdb"]);
    let (code, stderr) = cluster.member(0).refused().await;
    assert_eq!(code, Some(3), "{stderr}");
    assert!(
        stderr.contains("was created with --store memory"),
        "{stderr}"
    );
}

#[tokio::test]
async fn a_directory_can_be_moved() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    cluster
        .direct(0)
        .await
        .put("default", "k", "v")
        .await
        .expect("put");
    cluster.settled().await;
    let index = cluster.follower().await;
    let moved = cluster.directory().join("moved");
    let member = cluster.member(index);
    member.terminate();
    assert!(member.exited().await.success());
    fs::rename(member.data(), &moved).expect("directory moves");
    member.set_data(&moved);
    member.start();
    cluster.settled().await;
    let found = cluster
        .direct(index)
        .await
        .get("default", "k", Consistency::STALE)
        .await;
    assert_eq!(found.expect("get").entry.expect("key").value, "v");
}

async fn members_with_numbers_as_names_start_on_new_volumes(access: Access) {
    let mut cluster = access.prepare(3, &[]);
    let peers = cluster.members().iter().enumerate();
    let peers: Vec<_> = peers
        .map(|(name, it)| format!("{name}={}", it.peer()))
        .collect();
    let authority = cluster.directory().join("cluster.pem");
    for (name, member) in cluster.members_mut().iter_mut().enumerate() {
        fs::create_dir_all(member.data().join("lost+found")).expect("directory");
        member.rename(&name.to_string());
        member.forget_settings();
        member.set(&["--peers", &peers.join(",")]);
        if access == Access::Closed {
            member.set(&["--ca", authority.to_str().unwrap()]);
        }
    }
    cluster.start_all();
    cluster.settled().await;
    // The member with the name 1 has the id 2.
    cluster.member(1).kill();
    let raftctl = cluster.raftctl(cluster.leader().await);
    let removed = raftctl.run(&["members", "remove", "1"]);
    assert_eq!(removed.code, 0, "{removed:?}");
    wait_for_members(&cluster, &["0", "2"], &[]).await;
}

open_and_closed!(members_with_numbers_as_names_start_on_new_volumes);

async fn a_member_keeps_its_name_when_its_host_is_renamed(access: Access) {
    let probe = Command::new("unshare").args(["--uts", "true"]).output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        skip("it needs root and unshare");
        return;
    }
    let mut cluster = access.prepare(1, &[]);
    let script = cluster.directory().join("start");
    // It drops the first two arguments, which are --name and its value.
    let text = r#"#!/bin/sh
shift 2
exec unshare --uts sh -c 'hostname "$HOST" && exec "$PROGRAM" "$@"' - "$@"
"#;
    fs::write(&script, text).expect("file");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("mode");
    cluster.member(0).set_program(script);
    cluster
        .member(0)
        .set_variable("PROGRAM", program("raftnoded"));
    for (host, keys) in [("laptop", 1), ("laptop.home.example", 2)] {
        cluster.member(0).set_variable("HOST", host);
        cluster.start_all();
        cluster.leader().await;
        assert_eq!(cluster.status(0).await.expect("status").name, "laptop");
        let direct = cluster.direct(0).await;
        direct.put("default", host, "v").await.expect("put");
        assert_eq!(cluster.replica(0, "default").await.len(), keys);
        cluster.kill_all();
    }
}

open_and_closed!(
    a_member_keeps_its_name_when_its_host_is_renamed,
    "test-all: needs root"
);
