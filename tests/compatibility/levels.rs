//! Feature levels and protocol versions, with the programs of this release alone.

use std::fs;

use common::{
    Error,
    protocol::{Command, HistoryQuery, Outcome, PreviewDelete},
    transport::{Hello, HelloReply, LATEST_PROTOCOL, Service},
    types::{Consistency, Delete, FeatureLevel, Put},
};
use serde_json::Value;

use crate::harness::cluster::{
    Cluster, DEFAULT_TIMEOUT, Member, Raftctl, finish, greet, wait_for, within,
};

/// The feature level of this release.
pub(crate) const LATEST: FeatureLevel = 5;

/// Returns `raftctl upgrade status` as JSON.
pub(super) fn upgrade_status(raftctl: &Raftctl) -> Option<Value> {
    raftctl
        .run(&["-o", "json", "upgrade", "status"])
        .objects()
        .pop()
}

pub(super) async fn wait_for_step(raftctl: &Raftctl, step: &str) {
    wait_for(&format!("the next step is {step}"), async || {
        (upgrade_status(raftctl)?["next_step"] == step).then_some(())
    })
    .await;
}

/// Waits until the states and the directories of all running members have a level.
pub(crate) async fn wait_for_level(cluster: &Cluster, level: FeatureLevel) {
    for index in cluster.running() {
        wait_for(&format!("level {level}"), async || {
            (cluster.details(index).await?.level == level).then_some(())
        })
        .await;
        let file = cluster.members()[index].data().join("identity.toml");
        let identity = fs::read_to_string(file).expect("identity");
        assert!(
            identity.contains(&format!("format = {}\n", level + 1)),
            "{identity}"
        );
    }
}

/// Changes the level that a data directory requires.
fn change_level(member: &Member, from: FeatureLevel, to: FeatureLevel) {
    let [from, to] = [from, to].map(|level| format!("format = {}", level + 1));
    let file = member.data().join("identity.toml");
    let text = fs::read_to_string(&file).expect("identity");
    let (_, body) = text.split_once('\n').expect("checksum");
    let changed = body.replace(&from, &to);
    assert_ne!(body, changed);
    let checksum = crc32c::crc32c(changed.as_bytes());
    fs::write(file, format!("# checksum {checksum:08x}\n{changed}")).expect("identity");
}

pub(crate) async fn join(cluster: &mut Cluster, settings: &[&str]) -> usize {
    let first = cluster.members()[0].peer().to_owned();
    let index = cluster.add(&[&["--join", &first], settings].concat());
    cluster.member(index).start();
    wait_for("the node follows the leader", async || {
        cluster.status(index).await?.leader
    })
    .await;
    index
}

/// Starts one member at a level, as after `raftnoded init` of an earlier release.
pub(crate) async fn found_at_level(
    level: FeatureLevel,
    closed: bool,
    settings: &[&str],
) -> Cluster {
    let mut cluster = Cluster::prepare(1, settings);
    if closed {
        cluster.close();
    }
    let first = &cluster.members()[0];
    first.init();
    change_level(first, LATEST, level);
    cluster.start_all();
    cluster.leader().await;
    cluster
}

/// Starts a voter and a learner at a level.
async fn at_level(level: FeatureLevel, closed: bool) -> Cluster {
    let mut cluster = found_at_level(level, closed, &[]).await;
    join(&mut cluster, &["--learner"]).await;
    wait_for_level(&cluster, level).await;
    cluster
}

#[tokio::test]
async fn a_new_cluster_has_the_latest_level_before_its_first_write() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.start_all();
    let client = cluster.client().await;
    client
        .write(Put::new("default", "a", "1"))
        .await
        .expect("put");
    let details = cluster.details(cluster.leader().await).await;
    assert_eq!(details.expect("status").level, LATEST);
    wait_for_level(&cluster, LATEST).await;
    wait_for_step(&cluster.raftctl(0), "none").await;
}

#[tokio::test]
async fn no_preview_predicts_what_the_level_cannot_do() {
    let cluster = found_at_level(1, false, &[]).await;
    let client = cluster.client().await;
    client
        .write(Put::new("default", "a", "1"))
        .await
        .expect("put");

    let delete = Delete::new("default", vec!["a".into()]);
    let preview = HistoryQuery::PreviewDelete(PreviewDelete::Keys(delete));
    let reply = client
        .run_history(&preview, Consistency::Linearizable)
        .await;
    assert!(
        matches!(reply, Err(Error::UpgradeRequired { .. })),
        "{reply:?}"
    );
}

#[tokio::test]
async fn a_move_between_namespaces_works_before_the_cluster_can_move_keys() {
    let cluster = found_at_level(4, false, &[]).await;
    let mut redis = crate::harness::resp::Client::connect(cluster.address(0));
    assert_eq!(redis.run("SET a 1; RPUSH queue x y"), "OK; 2");

    let moved = cluster.raftctl(0).run(&["mv", "default", "1"]);
    assert_eq!(moved.code, 0, "{moved:?}");
    assert_eq!(
        redis.run("DBSIZE; SELECT 1; GET a; LLEN queue"),
        "0; OK; 1; 2"
    );
}

#[tokio::test]
async fn an_operator_finishes_when_every_member_confirms() {
    let mut cluster = at_level(LATEST - 1, true).await;
    let admin = cluster.raftctl(0);
    let user = |name, grant| {
        let added = admin
            .run(&["-o", "json", "user", "add", name, grant])
            .objects();
        let token = added[0]["token"]
            .as_str()
            .expect("token")
            .parse()
            .expect("token");
        cluster.raftctl(1).with_token(Some(&token))
    };
    let (monitor, operator) = (user("viewer", "monitor"), user("ops", "operate"));
    wait_for_step(&monitor, "finish").await;
    let status = monitor.run(&["-o", "table", "status"]).text();
    assert!(status.contains("`raftctl upgrade finish`"), "{status}");
    assert_eq!(monitor.run(&["upgrade", "finish", "--yes"]).code, 8);
    assert_eq!(operator.run(&["upgrade", "finish"]).code, 10);

    cluster.member(1).kill();
    wait_for_step(&admin, "start_members").await;
    assert_eq!(admin.run(&["upgrade", "finish", "--yes"]).code, 4);
    let client = cluster.client().await;
    for (level, code) in [
        (0, "invalid"),
        (LATEST, "upgrade_blocked"),
        (LATEST + 1, "upgrade_required"),
    ] {
        let error = client.finish_upgrade(level).await.expect_err(code);
        assert_eq!(error.code().as_str(), code, "{error}");
    }
    wait_for_level(&cluster, LATEST - 1).await;

    cluster.member(1).start();
    wait_for_step(&admin, "finish").await;
    for changed in [true, false] {
        let run = operator.run(&["-o", "json", "upgrade", "finish", "--yes"]);
        assert_eq!(run.code, 0, "{run:?}");
        assert_eq!(run.objects()[0]["changed"], changed);
    }
    // Another thread writes the log.
    wait_for("the finish is audited", async || {
        let audited = cluster.members()[0].events("finish upgrade");
        let is_ours = |it: &Value| it["user"] == "ops" && it["result"] == "ok";
        audited.iter().any(is_ours).then_some(())
    })
    .await;
    join(&mut cluster, &[]).await;
    wait_for_level(&cluster, LATEST).await;
}

#[tokio::test]
async fn an_interrupted_finish_is_reported_and_resumes() {
    let mut cluster = at_level(0, false).await;
    cluster.kill_all();
    change_level(&cluster.members()[0], 0, LATEST);
    cluster.member(0).start();
    let raftctl = cluster.raftctl(0);
    wait_for("the alarm", async || {
        let health = raftctl.run(&["health"]).text();
        health
            .contains(&format!("cannot move to feature level {LATEST}: n2"))
            .then_some(())
    })
    .await;
    let url = format!("http://{}/metrics", cluster.address(0));
    let mut curl = std::process::Command::new("curl");
    let metrics = finish(curl.args(["-s", "--noproxy", "*", &url]), None).text();
    for line in [
        "raftnode_feature_level 0",
        "raftnode_upgrade_next_step{step=\"start_members\"} 1",
    ] {
        assert!(metrics.contains(line), "{line} is not in {metrics}");
    }
    assert_eq!(raftctl.run(&["put", "default", "a", "1"]).code, 0);

    cluster.member(1).start();
    wait_for_level(&cluster, LATEST).await;
    wait_for("the alarm ends", async || {
        (raftctl.run(&["health"]).code == 0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_follower_forwards_the_finish() {
    let cluster = at_level(0, false).await;
    let data = cluster.latest(1).await;
    for level in 1..=LATEST {
        let raise = Command::RaiseLevel(level);
        let reply = data.write(within(DEFAULT_TIMEOUT), None, None, raise);
        assert_eq!(reply.await.expect("reply"), Ok(Outcome::Level(level)));
        wait_for_level(&cluster, level).await;
    }
}

#[tokio::test]
async fn a_connection_has_the_lower_version_of_both_sides() {
    let cluster = Cluster::single(&[]).await;
    for (protocol, expected) in [(8, 8), (LATEST_PROTOCOL + 1, LATEST_PROTOCOL)] {
        let hello = Hello {
            magic: u32::from_be_bytes(*b"RNC1"),
            protocol,
            ..Hello::new(Service::Data, true)
        };
        match greet(cluster.address(0), hello).await.expect("reply") {
            (_, HelloReply::Welcome(welcome)) => assert_eq!(welcome.protocol, expected),
            (_, reply) => panic!("{reply:?}"),
        }
    }
}
