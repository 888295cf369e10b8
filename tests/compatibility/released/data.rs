//! Killed directories and backups open with all their content.

use std::{
    collections::BTreeSet,
    fs::{self, File},
};

use common::{
    Error,
    transport::Credentials,
    types::{Consistency, IncrementReply, Tag},
};
use flate2::read::GzDecoder;
use fuzzing::released::{self, RELEASES};

use super::{
    content::{self, PARTS},
    setup::{Setup, connect, install_keys, token},
};
use crate::cluster::{Cluster, Direct, Member, daemon, finish, wait_for};

/// Checks each replica, the stored replies, and that the cluster takes new writes.
async fn check_content(cluster: &Cluster, release: &str, setup: Setup<'_>) {
    let name = setup.fixture("content.jsonl");
    for member in cluster.members() {
        let dump = content::dump(&connect(member).await, setup.closed).await;
        let recorded = released::read(release, &name);
        assert!(
            dump == recorded,
            "{} differs from {release}/{name}:\n{dump}",
            member.name()
        );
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

async fn killed_directories_open(store: &str) {
    for release in RELEASES {
        for closed in [false, true] {
            let setup = Setup { store, closed };
            let (_lock, mut cluster) = setup.prepare().await;
            let file = File::open(released::path(release, &setup.fixture("killed.tar.gz")));
            let mut archive = tar::Archive::new(GzDecoder::new(file.expect("fixture")));
            archive.unpack(cluster.directory()).expect("directories");
            if closed {
                install_keys(&cluster);
            }
            let mut known = identity(cluster.member(0));
            cluster.start_all();
            check_content(&cluster, release, setup).await;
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
