//! Every catch-up ends: a member gets one snapshot and the log after it, or `health` names the obstacle. The time is
//! simulated.

use std::{fs, time::Duration};

use common::types::MemberStatus;
use simulator::Machine;
use tokio::time::{interval, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::harness::{
    cluster::{Cluster, wait_at_most, wait_for},
    simulation::{self, change_link, compact_often, machine},
};

/// The members keep nearly no log.
const SETTINGS: [&str; 6] = [
    "--snapshot-every",
    "1MiB",
    "--log-retain",
    "0",
    "--log-segment",
    "2MiB",
];

const NAMESPACE: &str = "bulk";

/// The size of a value, and the values per second that a slow link carries.
const VALUE: usize = 100_000;
const LINK: u32 = 6;

/// A member continues within this time after its obstacle is gone.
const PROMPTLY: Duration = Duration::from_secs(5);

/// A cluster of three, and its member that has to catch up.
struct Scene {
    cluster: Cluster,
    leader: usize,
    late: usize,
}

impl Scene {
    async fn start() -> Self {
        compact_often();
        let cluster = Cluster::start(&SETTINGS).await;
        cluster.turn_off_history(NAMESPACE).await;
        cluster.settled().await;
        let (leader, late) = (cluster.leader().await, cluster.follower().await);
        Self {
            cluster,
            leader,
            late,
        }
    }

    /// Stops a follower, and stores values until it needs a snapshot.
    async fn with_missed(values: usize) -> Self {
        let mut scene = Self::start().await;
        scene.cluster.member(scene.late).kill();
        let space = scene.cluster.client().await.namespace(NAMESPACE);
        for number in 0..values {
            let put = space.put(format!("key/{number}"), vec![1; VALUE]);
            put.await.unwrap();
        }
        scene.await_purge(scene.status().await.applied / 2).await;
        scene
    }

    fn start_late(&mut self) {
        self.cluster.member(self.late).start();
    }

    fn machine(&self, index: usize) -> &'static Machine {
        machine(&self.cluster.members()[index])
    }

    fn slow_down_link(&self) {
        let members = self.cluster.members();
        change_link(&members[self.leader], &members[self.late], |it| {
            it.rate = Some(u64::from(LINK) * VALUE as u64)
        });
    }

    /// Overwrites one key, until the result is dropped.
    async fn write(&self, per_second: u32) -> AbortOnDropHandle<()> {
        let client = self.cluster.client_of(self.leader).await;
        let space = client.namespace(NAMESPACE);
        AbortOnDropHandle::new(tokio::spawn(async move {
            let mut pace = interval(Duration::from_secs(1) / per_second);
            loop {
                pace.tick().await;
                space.put("busy", vec![2; VALUE]).await.unwrap();
            }
        }))
    }

    async fn status(&self) -> MemberStatus {
        self.cluster.status(self.leader).await.unwrap()
    }

    fn events(&self, message: &str) -> usize {
        self.cluster.members()[self.late].events(message).len()
    }

    fn snapshots(&self) -> usize {
        self.events("receiving a snapshot")
    }

    async fn await_snapshots(&self, count: usize, within: Duration) {
        let has_begun = async || (self.snapshots() == count).then_some(());
        wait_at_most(within, "a snapshot is sent", has_begun).await;
    }

    async fn await_purge(&self, index: u64) {
        let is_purged = async || (self.status().await.purged > index).then_some(());
        wait_for("the log is purged", is_purged).await;
    }

    async fn problems(&self) -> String {
        let client = self.cluster.client_of(self.leader).await;
        let endpoints = [self.cluster.address(self.leader).to_owned()];
        let problems = raftctl::problems(&client, &endpoints).await;
        problems.unwrap().join("; ")
    }

    async fn await_problem(&self, words: &str) {
        let is_named = async || {
            sleep(Duration::from_millis(500)).await;
            self.problems().await.contains(words).then_some(())
        };
        wait_for(words, is_named).await;
    }

    /// Waits until the member votes, has caught up, and causes no alarm.
    async fn await_health(&self) {
        wait_for("all is well", async || {
            sleep(Duration::from_millis(500)).await;
            let members = self.status().await.members;
            let all_vote = members.iter().all(|it| it.voter);
            let is_well = members.len() == self.cluster.members().len() && all_vote;
            (is_well && self.problems().await.is_empty()).then_some(())
        })
        .await;
    }

    /// Asserts that `health` names an obstacle, and that no snapshot is sent while it lasts.
    async fn assert_waits_for(&self, obstacle: &str) {
        self.await_problem(obstacle).await;
        let before = self.snapshots();
        sleep(Duration::from_secs(20)).await;
        assert_eq!(self.snapshots(), before);
        assert!(self.problems().await.contains(obstacle));
    }
}

#[test]
fn a_new_member_becomes_a_voter_under_steady_writes() {
    simulation::run(async || {
        let mut scene = Scene::with_missed(60).await;
        scene.start_late();
        scene.cluster.settled().await;
        let peer = scene.cluster.members()[scene.leader].peer().to_owned();
        let settings = [&["--join", &peer], &SETTINGS[..]].concat();
        scene.late = scene.cluster.add(&settings);
        scene.slow_down_link();
        let _writer = scene.write(LINK * 2 / 3).await;
        scene.start_late();
        // An erasure does not take the log away either.
        scene.await_snapshots(1, PROMPTLY).await;
        let client = scene.cluster.client_of(scene.leader).await;
        let space = client.with_timeout(20 * PROMPTLY).namespace(NAMESPACE);
        space.scrub(|_| ()).await.unwrap();
        scene.await_health().await;
        assert_eq!(scene.snapshots(), 1);
        scene.await_purge(scene.status().await.applied).await;
    });
}

#[test]
fn a_member_that_is_slower_than_the_writes_waits_and_does_not_keep_the_log() {
    simulation::run(async || {
        let scene = Scene::start().await;
        scene.slow_down_link();
        let writer = scene.write(LINK * 2).await;
        scene.await_problem("but clients write").await;
        let leader = &scene.cluster.members()[scene.leader];
        wait_for("the leader gives up after a snapshot", async || {
            sleep(Duration::from_millis(500)).await;
            let before = scene.snapshots();
            let failures = leader.events("the log is no longer kept for a member");
            (before > 0 && failures.len() > before).then_some(())
        })
        .await;
        scene.assert_waits_for("but clients write").await;
        let status = scene.status().await;
        assert!(status.log_bytes < 12 << 20, "{status:?}");
        let before = scene.snapshots();
        drop(writer);
        scene.await_snapshots(before + 1, 2 * PROMPTLY).await;
        scene.await_health().await;
    });
}

#[test]
fn the_log_is_not_kept_for_a_member_that_freezes() {
    simulation::run(async || {
        let mut scene = Scene::with_missed(60).await;
        scene.slow_down_link();
        let _writer = scene.write(LINK / 2).await;
        scene.start_late();
        let is_installed = async || (scene.events("snapshot installed") > 0).then_some(());
        wait_for("the snapshot is installed", is_installed).await;
        sleep(Duration::from_secs(1)).await;
        scene.cluster.member(scene.late).pause();
        scene.await_purge(scene.status().await.applied).await;
    });
}

#[test]
fn a_leader_does_not_fill_its_disk_for_a_member() {
    simulation::run(async || {
        let mut scene = Scene::with_missed(100).await;
        scene.slow_down_link();
        let _writer = scene.write(LINK / 2).await;
        // The disk is low on space, but not full.
        scene.machine(scene.leader).set_free_space(400 << 20);
        let before = scene.status().await.applied;
        scene.start_late();
        scene.assert_waits_for("the leader has no disk space").await;
        assert!(scene.status().await.purged > before + 20);
        let disk = scene.machine(scene.leader);
        disk.set_free_space(Machine::DISK_BYTES);
        scene.await_snapshots(2, PROMPTLY).await;
        scene.await_health().await;
    });
}

#[test]
fn a_snapshot_that_exceeds_the_memory_is_sent_again_only_after_a_change() {
    simulation::run(async || {
        let mut scene = Scene::with_missed(600).await;
        let late = scene.late;
        scene.cluster.member(late).set(&["--max-memory", "16MiB"]);
        scene.start_late();
        scene.assert_waits_for("snapshot needs").await;
        assert_eq!(scene.snapshots(), 1);

        let space = scene.cluster.client().await.namespace(NAMESPACE);
        for number in 0..30 {
            space.delete(format!("key/{number}")).await.unwrap();
        }
        scene.await_snapshots(2, PROMPTLY).await;
        scene.assert_waits_for("snapshot needs").await;

        scene.cluster.member(late).kill();
        scene.cluster.member(late).unset("--max-memory");
        scene.start_late();
        scene.await_snapshots(3, PROMPTLY).await;
        scene.await_health().await;
    });
}

#[test]
fn a_member_gets_no_snapshot_until_it_can_store_it() {
    simulation::run(async || {
        let mut scene = Scene::with_missed(30).await;
        scene.machine(scene.late).set_free_space(0);
        scene.start_late();
        scene.assert_waits_for("no space for the snapshot").await;

        let folder = scene.cluster.members()[scene.late].data().join("snapshot");
        let aside = folder.with_extension("aside");
        fs::rename(&folder, &aside).unwrap();
        let disk = scene.machine(scene.late);
        disk.set_free_space(Machine::DISK_BYTES);
        scene.assert_waits_for("snapshot is not installed").await;
        assert_eq!(scene.snapshots(), 0);

        fs::rename(&aside, &folder).unwrap();
        scene.await_snapshots(1, PROMPTLY).await;
        scene.await_health().await;
    });
}
