//! Killed directories and backups open with all their content.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::TcpListener,
};

use common::{
    Error,
    transport::Credentials,
    types::{Change, Consistency, IncrementReply, Tag},
};
use flate2::read::GzDecoder;
use fuzzing::released::{self, RELEASES};

use super::{
    collections,
    content::{self, PARTS},
    history, level2, level3, level4,
    setup::{Setup, client, connect, install_keys, token},
};
use crate::{
    compatibility::levels::LATEST,
    harness::cluster::{Cluster, Direct, Member, daemon, finish, wait_for},
};

#[track_caller]
fn assert_recorded(release: &str, name: &str, member: &Member, dump: &str) {
    assert!(
        dump == released::read(release, name),
        "{} differs from {release}/{name}:\n{dump}",
        member.name()
    );
}

/// Checks each replica, the stored replies, and that the cluster takes new writes.
async fn check_content(cluster: &Cluster, release: &str, setup: Setup<'_>) {
    for member in cluster.members() {
        let dump = content::dump(&connect(member).await, setup.closed).await;
        assert_recorded(release, &setup.fixture("content.jsonl"), member, &dump);
        if released::level(release) >= 1 && !setup.closed {
            let dump = collections::dump(member);
            assert_recorded(release, &setup.fixture("collections.txt"), member, &dump);
        }
        if released::level(release) >= 2 {
            let dump = level2::dump(member, setup).await;
            assert_recorded(release, &setup.fixture("level2.jsonl"), member, &dump);
        }
    }
    if released::level(release) >= 2 {
        level2::check_writes(&cluster.members()[0]).await;
    }
    if released::level(release) >= 3 {
        level3::check(&client(&cluster.members()[0])).await;
    }
    if released::level(release) >= 4 {
        level4::check(&client(&cluster.members()[0])).await;
    }
    let retries = released::read(release, &setup.fixture("retries.json"));
    let retries: [[(Tag, IncrementReply); 2]; 2] = serde_json::from_str(&retries).expect("JSON");
    let direct = connect(&cluster.members()[0]).await;
    for (part, retries) in PARTS.into_iter().zip(retries) {
        // The leader may change.
        let increment = async |tag| {
            wait_for("a reply", async || {
                match direct.write(Some(tag), content::increment(part)).await {
                    Err(Error::Rejected(rejection)) => panic!("{tag:?}: {rejection}"),
                    reply => reply.ok(),
                }
            })
            .await
        };
        for (tag, first) in retries {
            assert_eq!(increment(tag).await, first);
        }
        assert_eq!(increment(Tag::Once(rand::random())).await.value, 63);
    }
}

/// Checks that the token of each user has exactly the rights of its role.
async fn check_tokens(address: &str) {
    for user in PARTS {
        let credentials = Credentials::new(token(user));
        let direct = Direct::open_as(address, Some(&credentials), false)
            .await
            .expect("login");
        for part in PARTS {
            match direct.get(part, "forever", Consistency::STALE).await {
                Ok(reply) if part == user => assert!(reply.entry.is_some()),
                Err(Error::Forbidden { .. }) if part != user => {}
                other => panic!("{user} reads {part}: {other:?}"),
            }
        }
    }
}

/// Returns the format of `identity.toml` and the names in it. A release rejects unknown ones.
fn identity(member: &Member) -> BTreeSet<String> {
    let text = fs::read_to_string(member.data().join("identity.toml")).expect("identity");
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let names = lines.map(|line| match line.split_once(" = ") {
        Some(("format", _)) | None => line,
        Some((name, _)) => name,
    });
    names.map(str::to_owned).collect()
}

/// Prepares members with their recorded directories. The lock must outlive them.
async fn unpack(release: &str, setup: Setup<'_>) -> (TcpListener, Cluster) {
    let (lock, cluster) = setup.prepare().await;
    let file = File::open(released::path(release, &setup.fixture("killed.tar.gz")));
    let mut archive = tar::Archive::new(GzDecoder::new(file.expect("fixture")));
    archive.unpack(cluster.directory()).expect("directories");
    if setup.closed {
        install_keys(&cluster);
    }
    (lock, cluster)
}

async fn killed_directories_open(store: &str) {
    for release in RELEASES {
        for closed in [false, true] {
            let setup = Setup { store, closed };
            let (_lock, mut cluster) = unpack(release, setup).await;
            let mut known = identity(cluster.member(0));
            cluster.start_all();
            // This comes first, because the next check writes.
            if released::level(release) >= 1 {
                let member = &cluster.members()[0];
                connect(member).await;
                let dump = history::dump(&client(member)).await;
                assert_recorded(release, &setup.fixture("history.jsonl"), member, &dump);
            }
            check_content(&cluster, release, setup).await;
            if released::level(release) >= 2 {
                level2::undo_large_change(&cluster.members()[0]).await;
            }
            if released::level(release) >= 3 {
                level3::undo_bit(&client(&cluster.members()[0])).await;
            }
            if released::level(release) >= 4 {
                level4::undo_deletes(&client(&cluster.members()[0])).await;
            }
            if closed {
                check_tokens(cluster.address(0)).await;
            }

            // A member that stops writes the file again, with a field that a killed one lacks.
            let member = cluster.member(0);
            member.terminate();
            assert!(member.exited().await.success());
            known.extend(["[membership.must_hold]", "term", "index"].map(str::to_owned));
            assert_eq!(identity(member), known);
        }
    }
}
on_both_stores!(killed_directories_open);

async fn upgraded_namespaces_have_no_history_until_it_is_turned_on(store: &str) {
    let closed = false;
    let (_lock, mut cluster) = unpack("0.1", Setup { store, closed }).await;
    cluster.start_all();
    cluster.settled().await;
    let client = cluster.client().await;
    let space = client.namespace("default");
    let turn_on = async || space.set_history(Change::Keep, Change::Keep).await;
    let assert_no_history = async || {
        let put = space.put("overwritten", "unrecorded").await.expect("put");
        let past = space.get("overwritten").at(put.revision - 1).await;
        assert!(matches!(past, Err(Error::NoHistory { .. })), "{past:?}");
        let all = client.describe_histories(None, Consistency::Linearizable);
        assert_eq!(all.await, Ok(Vec::new()));
    };
    client.create_namespace("before").await.expect("namespace");
    assert_no_history().await;
    let early = turn_on().await;
    assert!(
        matches!(early, Err(Error::UpgradeRequired { .. })),
        "{early:?}"
    );

    wait_for("the upgrade is finished", async || {
        client.finish_upgrade(LATEST).await.ok()
    })
    .await;
    assert_no_history().await;
    client.create_namespace("after").await.expect("namespace");
    let new = client.namespace("after").describe_history().await;
    assert!(matches!(new, Ok(Some(_))), "{new:?}");

    turn_on().await.expect("history");
    // An entry that the release wrote comes back.
    let recorded = space.get("tail").await.expect("get").expect("key");
    space.delete_prefix("").await.expect("delete");
    space.undo_prefix("").await.expect("undo");
    let restored = space.get("tail").await.expect("get").expect("key");
    assert_eq!(restored.value, recorded.value);
    cluster.assert_replicas_equal("default").await;
}
on_both_stores!(upgraded_namespaces_have_no_history_until_it_is_turned_on);

/// Each backup is restored once: that of an open cluster to the other store.
async fn backups_are_restored(store: &str) {
    let other = if store == "memory" {
        "rocksdb"
    } else {
        "memory"
    };
    for release in RELEASES {
        for (source, closed) in [(other, false), (store, true)] {
            let setup = Setup {
                store: source,
                closed,
            };
            let mut cluster = Cluster::prepare(1, &["--store", store]);
            let mut restore = daemon();
            restore
                .arg("restore")
                .arg(released::path(release, &setup.fixture("backup.snap")));
            restore.args(["--name", "n1", "--store", store, "--data-dir"]);
            let restored = finish(restore.arg(cluster.member(0).data()), None);
            assert_eq!(restored.code, 0, "{}", restored.stderr);
            cluster.start_all();
            check_content(&cluster, release, setup).await;
        }
    }
}
on_both_stores!(backups_are_restored);
