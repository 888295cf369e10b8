//! Rolling upgrades from the previous release, under checked load. `make test-upgrade` builds that release.

use std::path::PathBuf;

use common::{
    ErrorCode,
    types::{FeatureLevel, Put, TransferLeaderRequest},
};

use super::levels::{LATEST, wait_for_level, wait_for_step};
use crate::{
    cluster::membership::members,
    harness::{
        cluster::{Cluster, Raftctl, program, wait_for},
        resp,
        run::{Plan, Run},
    },
};

/// The feature level of the previous release.
const OLD_LEVEL: FeatureLevel = LATEST - 1;

/// Acknowledged calls between two steps.
const CALLS: usize = 100;

#[derive(Clone, Copy, Debug)]
enum Release {
    Old,
    New,
}
use Release::{New, Old};

impl Release {
    fn program(self, name: &str) -> PathBuf {
        let folder = std::env::var_os("RAFTNODE_PROGRAMS");
        match self {
            Old => {
                PathBuf::from(folder.expect("RAFTNODE_PROGRAMS is a folder of programs")).join(name)
            }
            New => program(name),
        }
    }
}

struct Upgrade {
    run: Run,
    /// The value of the counter that both command lines increment.
    count: u64,
    /// The length of the list that scripts extend, if the cluster needs no TLS.
    pushed: Option<u64>,
}

impl Upgrade {
    fn raftctl(&self, release: Release, index: usize) -> Raftctl {
        let raftctl = self.run.cluster.raftctl(index);
        raftctl.with_program(release.program("raftctl"))
    }

    /// Compares the states of all members, and uses both command lines and a script through each of them.
    async fn check(&mut self) {
        self.run.wait_for_calls(CALLS).await;
        self.run.recover().await;
        for index in self.run.cluster.running() {
            for release in [Old, New] {
                let raftctl = self.raftctl(release, index);
                self.count += 1;
                let sum = raftctl.run(&["-o", "plain", "incr", "default", "count"]);
                assert_eq!(sum.code, 0, "{sum:?}");
                raftctl
                    .run(&["get", "default", "count"])
                    .prints(self.count.to_string());
                wait_for("a healthy cluster", async || {
                    (raftctl.run(&["health"]).code == 0).then_some(())
                })
                .await;

                // The comparison of the states omits histories.
                let local = ["--limit", "1", "--diff", "--consistency", "stale"];
                let history = [&["-o", "json", "history", "default", "count"], &local[..]];
                let count = self.count.to_string();
                wait_for("the history has the increment", async || {
                    let changes = raftctl.run(&history.concat()).objects();
                    (changes.first()?["value"] == count).then_some(())
                })
                .await;
            }
            if let Some(pushed) = &mut self.pushed {
                *pushed += 1;
                let mut redis = resp::Client::connect(self.run.cluster.address(index));
                let length = redis.run("EVAL return(redis.call('rpush','list',math.random())) 0");
                assert_eq!(length, pushed.to_string());
            }
        }
    }

    async fn stop(&mut self, index: usize) {
        let member = self.run.cluster.member(index);
        member.terminate();
        assert!(member.exited().await.success());
    }

    async fn start(&mut self, index: usize, release: Release) {
        self.run.note(format!("n{} runs {release:?}", index + 1));
        self.run
            .cluster
            .member(index)
            .set_program(release.program("raftnoded"));
        self.run.restart(index).await;
        self.check().await;
    }

    /// Kills a member while it leads.
    async fn kill_as_leader(&mut self, index: usize) {
        let cluster = &self.run.cluster;
        let client = cluster.client().await;
        wait_for("the member leads", async || {
            let to = Some(cluster.status(index).await?.id);
            client
                .transfer_leader(TransferLeaderRequest { to })
                .await
                .ok()?;
            (cluster.leader_now().await? == index).then_some(())
        })
        .await;
        self.run.wait_for_calls(CALLS).await;
        self.run.kill(index).await;
    }

    /// Starts a stopped member after the others have purged the entries that it lacks.
    async fn start_by_snapshot(&mut self, index: usize, release: Release) {
        let cluster = &self.run.cluster;
        let client = cluster.client().await;
        let ballast = Put::new("ballast", "key", vec![0; 512 << 10]);
        let lacks = client.write(ballast.clone()).await.expect("put").revision;
        for other in cluster.running() {
            wait_for("the log is purged", async || {
                client.write(ballast.clone()).await.ok()?;
                (cluster.status(other).await?.purged > lacks).then_some(())
            })
            .await;
        }
        let installed = |run: &Run| {
            run.cluster.members()[index]
                .events("snapshot installed")
                .len()
        };
        let before = installed(&self.run);
        self.start(index, release).await;
        assert!(installed(&self.run) > before);
    }

    /// Lets a new member of a release take the place of one that has lost its disk.
    async fn rejoin(&mut self, index: usize, release: Release) {
        let cluster = &self.run.cluster;
        let old_id = cluster.status(index).await.expect("status").id;
        self.run.kill(index).await;

        let member = self.run.cluster.member(index);
        member.wipe();
        member.set_program(release.program("raftnoded"));
        member.unset("--token");
        self.run.cluster.give_token(index);
        self.run.restart(index).await;

        wait_for("the new member has taken the place", async || {
            let all = members(&self.run.cluster).await?;
            let is_done = all.iter().all(|member| member.voter && member.id != old_id);
            is_done.then_some(())
        })
        .await;
        self.check().await;
    }

    /// Replaces all members. While the first one alone has the release, the two others send it a snapshot
    /// and take over from it. So both cross from one release to the other. The second one is a new
    /// member, so the membership changes between two releases.
    async fn roll(&mut self, release: Release) {
        self.run.kill(0).await;
        self.start_by_snapshot(0, release).await;
        self.kill_as_leader(0).await;
        self.start(0, release).await;
        self.rejoin(1, release).await;
        self.cannot_finish("upgrade_members", 4).await;
        self.kill_as_leader(2).await;
        self.start(2, release).await;
        wait_for_level(&self.run.cluster, OLD_LEVEL).await;
    }

    /// Checks that the level stays. `code` is the exit code of `raftctl upgrade finish`.
    async fn cannot_finish(&self, step: &str, code: i32) {
        let raftctl = self.raftctl(New, 0);
        wait_for_step(&raftctl, step).await;
        assert_eq!(raftctl.run(&["upgrade", "finish", "--yes"]).code, code);
        let client = self.run.cluster.client().await;
        let error = client
            .finish_upgrade(LATEST)
            .await
            .expect_err("an old member");
        assert!(
            matches!(
                error.code(),
                ErrorCode::UpgradeBlocked | ErrorCode::UpgradeRequired
            ),
            "{error}"
        );
    }

    async fn old_daemons_are_locked_out(&mut self) {
        self.stop(2).await;
        let member = self.run.cluster.member(2);
        member.set_program(Old.program("raftnoded"));
        let (code, stderr) = member.refused().await;
        assert!(
            code == Some(3) && stderr.contains("run the newer program"),
            "{stderr}"
        );
        self.start_by_snapshot(2, New).await;

        let cluster = &mut self.run.cluster;
        let peer = cluster.members()[0].peer().to_owned();
        let joining = cluster.add(&["--join", &peer]);
        cluster
            .member(joining)
            .set_program(Old.program("raftnoded"));
        let (_, stderr) = cluster.member(joining).refused().await;
        assert!(stderr.contains("upgrade it first"), "{stderr}");

        let waiting = cluster.add(&["--wait"]);
        let node = cluster.member(waiting);
        node.set_program(Old.program("raftnoded"));
        node.start();
        let address = node.peer().to_owned();
        let raftctl = self.raftctl(Old, 0);
        wait_for("an old node is not added", async || {
            let added = raftctl.run(&["members", "add", &address, "--yes"]);
            added.stderr.contains("upgrade it first").then_some(())
        })
        .await;
        self.run.cluster.member(waiting).kill();
    }
}

/// Upgrades all members, goes back, upgrades again, and finishes.
async fn upgrade(store: &'static str, closed: bool) {
    let mut plan = Plan::new(store);
    "make test-upgrade".clone_into(&mut plan.command);
    let mut cluster = Cluster::prepare(3, &plan.arguments());
    if closed {
        cluster.close();
    }
    for member in cluster.members_mut() {
        member.set_program(Old.program("raftnoded"));
        member.set(&["--rejoin"]);
    }
    let mut run = Run::start_prepared(cluster, plan).await;
    wait_for_level(&run.cluster, OLD_LEVEL).await;
    run.add_etcd_clients().await;
    let mut upgrade = Upgrade {
        run,
        count: 0,
        pushed: (!closed).then_some(0),
    };
    upgrade.check().await;
    // The command cannot tell this cluster from one that has finished an upgrade.
    upgrade.cannot_finish("none", 0).await;

    for release in [New, Old, New] {
        upgrade.roll(release).await;
    }

    let (old, new) = (upgrade.raftctl(Old, 0), upgrade.raftctl(New, 0));
    wait_for("the old raftctl names the next step", async || {
        let status = old.run(&["-o", "json", "status"]).text();
        status.contains("raftctl upgrade finish").then_some(())
    })
    .await;
    let finished = new.run(&["upgrade", "finish", "--yes"]);
    assert_eq!(finished.code, 0, "{finished:?}");
    wait_for_level(&upgrade.run.cluster, LATEST).await;
    upgrade.kill_as_leader(1).await;
    upgrade.start(1, New).await;

    let file = upgrade.run.cluster.directory().join("backup.snap");
    let saved = old.run(&["snapshot", "save", &file.display().to_string()]);
    assert_eq!(saved.code, 0, "{saved:?}");
    upgrade.old_daemons_are_locked_out().await;
    upgrade.run.finish(20 * CALLS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs the previous release: make test-upgrade"]
async fn memory_closed() {
    upgrade("memory", true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs the previous release: make test-upgrade"]
async fn rocksdb_open() {
    upgrade("rocksdb", false).await;
}

#[tokio::test]
#[ignore = "needs the previous release: make test-upgrade"]
async fn a_cluster_with_an_old_founder_starts_at_its_level() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.member(1).set_program(Old.program("raftnoded"));
    cluster.start_all();
    let client = cluster.client().await;
    client
        .write(Put::new("default", "a", "1"))
        .await
        .expect("put");
    cluster.assert_replicas_equal("default").await;
    wait_for_level(&cluster, OLD_LEVEL).await;
}
