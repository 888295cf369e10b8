//! Killed directories and backups open with all their content.

use std::{collections::BTreeSet, fs};

use common::{
    Error,
    protocol::BASE_LEVEL,
    transport::Credentials,
    types::{Consistency, IncrementReply, Tag},
};
use fuzzing::released::{self, PREVIOUS, RELEASES};

use super::{
    collections,
    content::{self, PARTS},
    history, level2, level3, level4,
    setup::{Setup, client, connect, install_keys, token, unpack},
};
use crate::{
    compatibility::levels::wait_for_level,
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
///
/// The tokens with the label `laptop` expire, so a restore with `--keep-expired` lacks them.
async fn check_content(cluster: &Cluster, release: &str, setup: Setup<'_>, has_tokens: bool) {
    let recorded = released::read(release, &setup.fixture("content.jsonl"));
    let lines = recorded.split_inclusive('\n');
    let expected =
        String::from_iter(lines.filter(|line| has_tokens || !line.contains(r#""label":"laptop""#)));
    for member in cluster.members() {
        let dump = content::dump(&connect(member).await, setup.closed).await;
        assert!(
            dump == expected,
            "{} differs from {release}:\n{dump}",
            member.name()
        );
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

/// Checks that the histories can revert what the release has done. Backups omit them.
async fn check_undos(member: &Member, release: &str) {
    let (client, level) = (client(member), released::level(release));
    if level == 0 {
        history::turn_on(&client).await;
    }
    if level >= 2 {
        level2::undo_large_change(member).await;
    }
    if level >= 3 {
        level3::undo_bit(&client).await;
    }
    if level >= 4 {
        level4::undo_deletes(&client).await;
    }
}

async fn killed_directories_open(setup: Setup<'_>) {
    for release in RELEASES {
        let (_lock, mut cluster) = setup.prepare().await;
        unpack(
            release,
            &setup.fixture("killed.tar.gz"),
            cluster.directory(),
        );
        if setup.closed {
            install_keys(&cluster);
        }
        let mut known = identity(cluster.member(0));
        cluster.start_all();

        // The history comes first, because the next checks write.
        let first = &cluster.members()[0];
        connect(first).await;
        if released::level(release) >= 1 {
            let dump = history::dump(&client(first)).await;
            assert_recorded(release, &setup.fixture("history.jsonl"), first, &dump);
        }
        check_content(&cluster, release, setup, true).await;
        check_undos(first, release).await;
        match setup.closed {
            true => check_tokens(cluster.address(0)).await,
            false => wait_for_level(&cluster, BASE_LEVEL).await,
        }

        // A rollback needs a file that the release can read. A member that stops writes it again, with fields that a
        // killed one lacks.
        if *release == PREVIOUS {
            let member = cluster.member(0);
            member.terminate();
            assert!(member.exited().await.success());
            known.extend(["[membership.must_hold]", "term", "index"].map(str::to_owned));
            assert_eq!(identity(member), known);
        }
    }
}

// These tests mostly wait for elections. Each has its own addresses, so they run at the same time.
async fn directories_of_open_clusters(store: &str) {
    let closed = false;
    killed_directories_open(Setup { store, closed }).await;
}
on_both_stores!(directories_of_open_clusters);

async fn directories_of_closed_clusters(store: &str) {
    let closed = true;
    killed_directories_open(Setup { store, closed }).await;
}
on_both_stores!(directories_of_closed_clusters);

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
            restore.args([
                "--name",
                "n1",
                "--store",
                store,
                "--keep-expired",
                "--data-dir",
            ]);
            let restored = finish(restore.arg(cluster.member(0).data()), None);
            assert_eq!(restored.code, 0, "{}", restored.stderr);
            cluster.start_all();
            check_content(&cluster, release, setup, false).await;
        }
    }
}
on_both_stores!(backups_are_restored);
