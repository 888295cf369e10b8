//! `raftctl register`, and the commands of `lock` and `elect`.

use std::fs;

use common::{client::Namespace, types::Entry};
use rustix::process::Signal;

use super::{
    exec::{Running, done},
    single,
};
use crate::harness::cluster::{Access, FAST_ELECTIONS, Raftctl, wait_for};

/// A service with a worker. It reports signals, and exits with 7.
const SERVICE: &str = "trap 'echo reload' HUP; trap 'echo dump' QUIT; trap 'exit 7' TERM; \
    sleep 300 & echo $! up; while kill -0 $!; do wait; done";

fn start(raftctl: &Raftctl, line: &str) -> Running {
    let words = line.split(' ').chain(["--", "sh", "-c", SERVICE]);
    Running::start(raftctl, &words.collect::<Vec<_>>())
}

async fn worker_ends(service: &Running) {
    let stdout = service.stdout();
    let path = format!("/proc/{}/cmdline", stdout.split(' ').next().expect("id"));
    let ended = async || fs::read(&path).unwrap_or_default().is_empty().then_some(());
    wait_for("the worker ends", ended).await;
}

async fn stored(space: &Namespace, value: &str) -> Entry {
    wait_for("the key is stored", async || {
        space
            .get("web/1")
            .await
            .ok()?
            .filter(|it| it.value == value)
    })
    .await
}

#[tokio::test]
async fn a_registration_lasts_as_long_as_its_service() {
    let mut cluster = Access::Closed.start(3, &FAST_ELECTIONS).await;
    let token = done(&cluster.raftctl(0), "user add web write:default/web/");
    let token = token.trim().parse().expect("token");
    let raftctl = Raftctl::new(&cluster.endpoints()).with_token(Some(&token));
    let client = cluster.client().await;
    let space = client.namespace("default");
    let mut service = start(&raftctl, "register default web/1 a:80 --ttl 3s");
    service.shows("up").await;

    cluster.kill_all();
    service.notes("is interrupted").await;
    cluster.start_all();
    service.notes("has resumed").await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    let lease = stored(&space, "a:80").await.lease.expect("lease");
    client.revoke_lease(lease).await.expect("revoke");
    assert_ne!(stored(&space, "a:80").await.lease, Some(lease));
    done(&raftctl, "del default web/1");
    stored(&space, "a:80").await;

    service.send(Signal::HUP);
    service.shows("reload").await;
    service.send(Signal::TERM);
    assert_eq!(service.exit_code().await, Some(7));
    assert_eq!(space.get("web/1").await.expect("get"), None);
}

#[tokio::test]
async fn a_service_removes_only_its_own_registration() {
    let (cluster, raftctl, _) = single().await;
    let space = cluster.client().await.namespace("default");
    let mut old = start(&raftctl, "register default web/1 old");
    old.shows("up").await;
    let mut new = start(&raftctl, "register default web/1 --value=-n --ttl 3s");
    new.shows("up").await;
    let revision = stored(&space, "-n").await.revision;
    old.send(Signal::TERM);
    assert_eq!(old.exit_code().await, Some(7));
    assert_eq!(stored(&space, "-n").await.revision, revision);

    new.send(Signal::KILL);
    worker_ends(&new).await;
    let expired = async || space.get("web/1").await.ok()?.is_none().then_some(());
    wait_for("the key expires", expired).await;

    let run = raftctl.run(&["register", "default", "web/1", "x", "--", "/missing"]);
    assert_eq!(run.code, 127, "{run:?}");
    assert_eq!(done(&raftctl, "lease ls -o plain"), "");
}

#[tokio::test]
async fn only_the_holder_runs_its_command() {
    let (cluster, raftctl, _) = single().await;
    let space = cluster.client().await.namespace("default");
    for line in ["lock default job", "elect default job a:80"] {
        let mut first = start(&raftctl, line);
        first.shows("up").await;
        first.send(Signal::QUIT);
        first.shows("dump").await;
        assert_eq!(
            start(&raftctl, &format!("{line} --wait 0s"))
                .exit_code()
                .await,
            Some(4)
        );

        let [mut second, mut cancelled] = [(); 2].map(|()| start(&raftctl, line));
        second.notes("waiting").await;
        cancelled.notes("waiting").await;
        cancelled.send(Signal::TERM);
        assert_eq!(cancelled.exit_code().await, Some(143));
        assert_eq!(cancelled.stdout() + &second.stdout(), "");

        let key = space
            .holder(b"job")
            .await
            .expect("read")
            .expect("holder")
            .key;
        done(&raftctl, &format!("del default {}", key.escape_ascii()));
        assert_eq!(first.exit_code().await, Some(1));
        worker_ends(&first).await;
        second.shows("up").await;
        second.send(Signal::TERM);
        assert_eq!(second.exit_code().await, Some(7));
        assert_eq!(space.holder(b"job").await.expect("read"), None);
    }
}

#[tokio::test]
async fn two_dashes_before_the_value_of_a_candidate_only_end_the_options() {
    let (_cluster, raftctl, _) = single().await;
    for line in [
        "elect default a -- --yes",
        "elect -- default b --yes",
        "elect default c --value=--yes",
    ] {
        let words: Vec<_> = line.split(' ').collect();
        Running::start(&raftctl, &words).shows("--yes").await;
    }
    assert_eq!(
        start(&raftctl, "elect default d").exit_code().await,
        Some(2)
    );
}

#[tokio::test]
async fn a_service_is_no_longer_listed_when_it_gets_sigterm() {
    let (cluster, raftctl, _) = single().await;
    let space = cluster.client().await.namespace("default");
    let script =
        "trap 'echo draining' TERM; trap 'exit 7' USR1; echo up; while :; do sleep 0.05; done";
    let mut service = Running::start(
        &raftctl,
        &[
            "register", "default", "web/1", "a", "--", "sh", "-c", script,
        ],
    );
    service.shows("up").await;
    service.send(Signal::TERM);
    service.shows("draining").await;
    assert_eq!(space.get("web/1").await.expect("get"), None);
    service.send(Signal::USR1);
    assert_eq!(service.exit_code().await, Some(7));
}

#[tokio::test]
async fn commands_can_wait_for_the_cluster() {
    let (mut cluster, raftctl, _) = single().await;
    cluster.kill_all();
    let mut impatient = start(&raftctl, "lock default a --wait-for-cluster 100ms");
    assert_ne!(impatient.exit_code().await, Some(0));
    let lines = [
        "exec default --watch --allow-empty",
        "lock default a",
        "elect default b v",
        "register default c v",
    ];
    let mut all = lines.map(|line| start(&raftctl, &format!("{line} --wait-for-cluster 2m")));
    for waiting in &all {
        waiting.notes("for the cluster").await;
    }
    cluster.start_all();
    for started in &mut all {
        started.shows("up").await;
    }
}
