//! Feature levels and protocol versions, with the programs of this release alone.

use std::fs;

use bytes::BytesMut;
use common::{
    Error,
    protocol::{BASE_LEVEL, Command, Outcome},
    transport::{Hello, HelloReply, LATEST_PROTOCOL, Service, Wire, write_postcard},
    types::{Consistency, FeatureLevel, Put},
};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, Member, Raftctl, finish, greet, wait_for, within},
    wire::{frame, message},
};

/// The feature level of this release.
pub(crate) const LATEST: FeatureLevel = 6;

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

/// Returns the identity file of a member, without its checksum.
fn identity(member: &Member) -> String {
    let text = fs::read_to_string(member.data().join("identity.toml")).expect("identity");
    text.split_once('\n').expect("checksum").1.to_owned()
}

/// Replaces a text in the identity file of a member.
fn change_identity(member: &Member, from: &str, to: &str) {
    let body = identity(member);
    let changed = body.replace(from, to);
    assert_ne!(body, changed);

    let checksum = crc32c::crc32c(changed.as_bytes());
    let file = member.data().join("identity.toml");
    fs::write(file, format!("# checksum {checksum:08x}\n{changed}")).expect("identity");
}

/// Changes the level that a data directory requires.
fn change_level(member: &Member, from: FeatureLevel, to: FeatureLevel) {
    let [from, to] = [from, to].map(|level| format!("format = {}", level + 1));
    change_identity(member, &from, &to);
}

/// Turns a stopped founder into one of release 0.1 that has not begun its log yet.
fn reset_to_level_0(member: &Member) {
    change_level(member, LATEST, 0);
    change_identity(member, "log_begun = true", "log_begun = false");

    let file = member.data().join("identity.toml");
    let identity = fs::read(&file).expect("identity");
    fs::remove_dir_all(member.data()).expect("data directory");
    fs::create_dir(member.data()).expect("data directory");
    fs::write(file, identity).expect("identity");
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

/// Starts one member at a level, as after `raftnoded init` of an earlier release. It rises to at least the base level.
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

async fn a_low_level_rises_by_itself_with_one_member_dead() {
    let mut cluster = Cluster::start(&[]).await;
    wait_for_level(&cluster, LATEST).await;
    cluster.kill_all();
    cluster.members().iter().for_each(reset_to_level_0);

    // A founder that came late does not know the first entry, so start with one that does.
    let knows_founders = |member| identity(member).contains("[[membership.founders]]");
    let first = cluster.members().iter().position(knows_founders);
    let first = first.expect("founder");
    let (second, dead) = ((first + 1) % 3, (first + 2) % 3);

    // A minority cannot raise the level, and serves not even stale reads. But it already bars older programs.
    cluster.member(first).start();
    wait_for("the member has opened its data", async || {
        let status = cluster.status(first).await?;
        (!status.members.is_empty()).then_some(())
    })
    .await;
    let stale = Consistency::Stale { max_age: None };
    let read = cluster.direct(first).await.get("default", "a", stale).await;
    assert!(matches!(read, Err(Error::NoLeader { .. })), "{read:?}");
    assert_eq!(cluster.details(first).await.expect("status").level, 0);
    assert!(identity(&cluster.members()[first]).contains("format = 6\n"));

    cluster.member(second).start();
    wait_for_level(&cluster, BASE_LEVEL).await;
    let client = cluster.client_of(first).await;
    let put = client.write(Put::new("default", "a", "1")).await;
    put.expect("put");

    cluster.member(dead).start();
    wait_for_level(&cluster, BASE_LEVEL).await;
    cluster.assert_replicas_equal("default").await;
}

simulated!(a_low_level_rises_by_itself_with_one_member_dead);

async fn read_frame(socket: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; socket.read_u32().await? as usize];
    socket.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// Answers hellos as a member of 0.5 does, whose protocol between members ends at version 9.
async fn refuse_newer_members(listener: TcpListener) {
    loop {
        let (mut socket, _) = listener.accept().await.expect("connection");
        let Ok(hello) = read_frame(&mut socket).await else {
            continue;
        };
        let ((_magic, version, request), _) =
            postcard::take_from_bytes::<(u32, u32, u8)>(&hello).expect("hello");
        let identify = 1;
        assert!(
            version > 9 || request == identify,
            "0.5 would accept the hello {hello:?}"
        );

        // Both ports encode a refusal in the same way.
        let refusal = HelloReply::Refused {
            message: "upgrade the older member".to_owned(),
        };
        let _ = socket.write_all(&message(&refusal)).await;
    }
}

/// Sends a hello to a peer port. Returns the reason if it is refused.
async fn refusal_of(address: &str, hello: &[u8]) -> Option<String> {
    let mut socket = TcpStream::connect(address).await.ok()?;
    socket.write_all(&frame(hello)).await.ok()?;
    match HelloReply::read(&read_frame(&mut socket).await.ok()?) {
        Ok(HelloReply::Refused { message }) => Some(message),
        _ => None,
    }
}

#[tokio::test]
async fn a_member_of_an_old_release_gets_no_entries_and_learns_why() {
    let mut cluster = Cluster::start(&[]).await;
    let (own, old) = (cluster.status(0).await, cluster.status(2).await);
    let (own, old) = (own.expect("status"), old.expect("status"));
    cluster.member(2).kill();

    // Build the hello with which the old member opens its channel for votes.
    let cluster_id = u128::from_str_radix(&old.cluster_id, 16).expect("cluster id");
    let identity = identity(&cluster.members()[2]);
    let incarnation = identity
        .lines()
        .find_map(|line| line.strip_prefix("incarnation = "));
    let incarnation: u64 = incarnation.expect("incarnation").parse().expect("number");
    let (magic, version, open, control) = (0x524e_5031_u32, 5_u32, 0_u8, 1_u8);
    let from = (cluster_id, old.id, incarnation);
    let mut hello = BytesMut::new();
    write_postcard(&(magic, version, open, from, own.id, control), &mut hello).expect("hello");

    let listener = TcpListener::bind(&old.peer_address).await.expect("port");
    let refusal = wait_for("the old member is refused", async || {
        refusal_of(&own.peer_address, &hello).await
    });
    let refusal = tokio::select! {
        refusal = refusal => refusal,
        () = refuse_newer_members(listener) => unreachable!("it accepts connections forever"),
    };
    assert!(refusal.contains("0.6 or later; stop n3"), "{refusal}");
}

async fn a_client_of_an_old_release_learns_why_it_is_refused() {
    let cluster = Cluster::single(&[]).await;

    // A client of 0.5 offers its own version, and then the first one.
    for protocol in [12, 8] {
        let hello = Hello {
            protocol,
            ..Hello::new(Service::Data, true)
        };
        let (_, reply) = greet(cluster.address(0), hello).await.expect("reply");
        let HelloReply::Refused { message } = reply else {
            panic!("{reply:?}");
        };
        assert!(
            message.ends_with("upgrade the client to 0.6 or later"),
            "{message}"
        );
    }
}

simulated!(a_client_of_an_old_release_learns_why_it_is_refused);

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
    let mut cluster = at_level(BASE_LEVEL, false).await;
    cluster.kill_all();
    change_level(&cluster.members()[0], BASE_LEVEL, LATEST);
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
        "raftnode_feature_level 5",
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
async fn spares_are_refused_until_the_upgrade_is_finished() {
    let mut cluster = at_level(BASE_LEVEL, false).await;
    let client = cluster.client().await;
    for refused in [
        client.set_spare(2, true).await,
        client.replace_member(1, 2).await,
    ] {
        assert!(
            matches!(refused, Err(common::Error::UpgradeRequired { .. })),
            "{refused:?}"
        );
    }

    let peer = cluster.members()[0].peer().to_owned();
    let spare = cluster.add(&["--join", &peer, "--spare"]);
    let (_, stderr) = cluster.member(spare).refused().await;
    assert!(stderr.contains("raftctl upgrade finish"), "{stderr}");
    assert_eq!(cluster.status(0).await.expect("status").members.len(), 2);
}

#[tokio::test]
async fn a_follower_forwards_the_finish() {
    let cluster = at_level(BASE_LEVEL, false).await;
    let data = cluster.direct(1).await.data;
    let raise = Command::RaiseLevel(LATEST);
    let reply = data.write(within(DEFAULT_TIMEOUT), None, None, raise);
    assert_eq!(reply.await.expect("reply"), Ok(Outcome::Level(LATEST)));
    wait_for_level(&cluster, LATEST).await;
}

#[tokio::test]
async fn a_connection_has_the_lower_version_of_both_sides() {
    let cluster = Cluster::single(&[]).await;
    for (protocol, expected) in [(13, 13), (LATEST_PROTOCOL + 1, LATEST_PROTOCOL)] {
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
