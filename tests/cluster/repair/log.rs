//! A member repairs its damaged log, and takes no part until then.

use std::{fs, path::Path, time::Duration};

use common::types::ProblemCode;

use super::{KEYS, await_exit, filled, stop, value};
use crate::harness::{
    cluster::{Access, Cluster, DEFAULT_TIMEOUT, copy_directory, wait_for},
    faults::disks::{
        log::{Segment, damage_entry},
        state::damage_state,
    },
};

/// Stores keys that are also their values.
async fn put(cluster: &Cluster, texts: &[&'static str]) {
    let space = cluster.client().await.namespace("default");
    for text in texts {
        space.put(*text, *text).await.expect("put");
    }
    cluster.settled().await;
}

async fn await_log_repair(cluster: &Cluster, index: usize, keys: u64) {
    wait_for("the log is repaired", async || {
        cluster.members()[index].events("log repaired").pop()
    })
    .await;
    cluster.assert_replicas_equal("default").await;
    assert_eq!(cluster.replica(index, "default").await.len() as u64, keys);
    cluster
        .await_problem(index, ProblemCode::Repaired, true)
        .await;
}

simulated!(members_that_have_lost_different_entries_repair_each_other);

async fn members_that_have_lost_different_entries_repair_each_other() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    let texts = ["first-order", "second-order", "third-order"];
    put(&cluster, &texts).await;
    for (index, text) in texts.iter().enumerate() {
        stop(&mut cluster, index).await;
        damage_entry(cluster.members()[index].data(), text);
    }
    cluster.start_all();
    for index in 0..3 {
        await_log_repair(&cluster, index, 3).await;
    }
}

simulated!(a_member_does_not_vote_without_an_entry_that_it_has_acknowledged);

async fn a_member_does_not_vote_without_an_entry_that_it_has_acknowledged() {
    waits_for_the_other_copy(|data| damage_entry(data, "paid-order")).await;
}

simulated!(a_member_does_not_vote_without_the_end_of_its_log);

async fn a_member_does_not_vote_without_the_end_of_its_log() {
    waits_for_the_other_copy(|data| Segment::all(data).remove(0).cut()).await;
}

/// Damages one of the two logs that have some writes. Its member starts first, with the one that lacks them.
async fn waits_for_the_other_copy(damage: impl FnOnce(&Path)) {
    let mut cluster = Cluster::start(&[]).await;
    cluster.member(2).kill();
    put(&cluster, &["paid-order", "next-order"]).await;
    // The guarantees allow for this window.
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.kill_all();
    damage(cluster.members()[1].data());
    cluster.member(1).start();
    cluster.member(2).start();
    cluster.await_problem(1, ProblemCode::Repairing, true).await;
    // No leader may appear, so there is no condition to wait for. The time is simulated.
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_eq!(cluster.leader_now().await, None);
    cluster.member(0).start();
    await_log_repair(&cluster, 1, 2).await;
}

simulated!(a_damaged_log_and_a_damaged_state_make_a_majority);

async fn a_damaged_log_and_a_damaged_state_make_a_majority() {
    let mut cluster = filled(Access::Closed, 3, "memory", "0").await;
    put(&cluster, &["paid-order"]).await;
    for index in 0..3 {
        stop(&mut cluster, index).await;
    }
    damage_entry(cluster.members()[0].data(), "paid-order");
    damage_state(cluster.members()[1].data());
    cluster.member(0).start();
    cluster.member(1).start();
    await_log_repair(&cluster, 0, KEYS + 1).await;
}

on_both_stores!(a_state_takes_the_place_of_an_entry_that_the_others_have_purged);

async fn a_state_takes_the_place_of_an_entry_that_the_others_have_purged(store: &str) {
    let mut cluster = filled(Access::Open, 3, store, "0").await;
    let (hurt, client) = (cluster.follower().await, cluster.client().await);
    put(&cluster, &["paid-order"]).await;
    cluster.synced(hurt).await;
    put(&cluster, &["next-order"]).await;
    cluster.synced(hurt).await;
    cluster.member(hurt).kill();
    damage_entry(cluster.members()[hurt].data(), "paid-order");
    let revision = client.revision().await.expect("revision");
    for index in cluster.running() {
        wait_for("a purge", async || {
            let saved = client.trigger_snapshot_of(cluster.address(index), DEFAULT_TIMEOUT);
            (saved.await.ok()?.purged >= Some(revision)).then_some(())
        })
        .await;
    }
    cluster.member(hurt).start();
    await_log_repair(&cluster, hurt, KEYS + 2).await;
    let health = cluster.raftctl(hurt).run(&["health", "--wait", "60s"]);
    let note = format!("note: n{} has repaired damaged files once", hurt + 1);
    assert!(
        health.code == 0 && health.text().contains(&note),
        "{health:?}"
    );
}

#[tokio::test]
async fn a_leader_that_meets_damage_for_a_follower_repairs_itself() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.member(2).kill();
    put(&cluster, &["paid-order"]).await;
    // This pushes the entry out of the memory.
    let space = cluster.client().await.namespace("default");
    for _ in 0..10 {
        space.put("large", vec![1; 1_000_000]).await.expect("put");
    }
    for index in 0..2 {
        damage_entry(cluster.members()[index].data(), "paid-order");
    }
    cluster.member(2).start();
    cluster.assert_replicas_equal("default").await;
    assert_eq!(cluster.replica(2, "default").await.len(), 2);
}

#[tokio::test]
async fn a_single_member_drops_a_covered_entry_and_keeps_the_only_copy_of_another() {
    let mut cluster = filled(Access::Open, 1, "memory", "64MiB").await;
    let data = cluster.members()[0].data().to_owned();
    put(&cluster, &["paid-order"]).await;
    stop(&mut cluster, 0).await;
    damage_entry(&data, &value(7));
    cluster.member(0).start();
    await_log_repair(&cluster, 0, KEYS + 1).await;

    // A crash has interrupted the exchange of the files.
    stop(&mut cluster, 0).await;
    fs::rename(data.join("wal"), data.join("snapshot/log.repaired")).expect("log");
    copy_directory(&data.join("damaged-state/wal"), &data.join("wal"));
    cluster.member(0).start();
    await_log_repair(&cluster, 0, KEYS + 1).await;
    assert_eq!(cluster.members()[0].events("log repaired").len(), 1);

    stop(&mut cluster, 0).await;
    damage_entry(&data, "paid-order");
    cluster.member(0).start();
    await_exit(&mut cluster, 0, &["no other member", "raftnoded extract"]).await;
    fs::remove_dir_all(data.join("wal")).expect("log");
    cluster.member(0).start();
    await_exit(&mut cluster, 0, &["is gone", "raftnoded extract"]).await;
    assert!(!cluster.members()[0].stderr().contains("--join"));
}
