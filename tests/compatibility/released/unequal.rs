//! Members that a release has left with unequal logs keep every acknowledged write.
//!
//! `scripts/record-unequal-logs` has stopped them one after the other. n3 lacks the last acknowledged writes, and n1 has
//! an entry that no other member has.

use std::{collections::BTreeMap, net::TcpListener};

use bytes::Bytes;
use common::{Client, protocol::BASE_LEVEL};
use fuzzing::released;

use super::{
    content::PARTS,
    setup::{prepare_in_subnet, unpack},
};
use crate::{
    compatibility::levels::{LATEST, wait_for_level},
    harness::cluster::{Cluster, wait_for},
};

/// The releases with these fixtures: one below the base level, and one at it.
const RELEASES: [&str; 2] = ["0.4", "0.6"];

/// The subnet of the script's addresses.
const SUBNET: u8 = 2;

const NAMESPACE: &str = "acknowledged";

/// The key of the write that only n1 has.
const DOUBTFUL: &[u8] = b"doubtful";

async fn prepare(release: &str, store: &str) -> (TcpListener, Cluster) {
    let (lock, cluster) = prepare_in_subnet(SUBNET, store).await;
    let archive = format!("{store}-unequal.tar.gz");
    unpack(release, &archive, cluster.directory());
    (lock, cluster)
}

/// Asserts that each running member has the base level and all acknowledged writes. Returns whether they have the
/// doubtful one.
async fn assert_whole(cluster: &Cluster, release: &str) -> bool {
    wait_for_level(cluster, BASE_LEVEL).await;
    cluster.assert_replicas_equal(NAMESPACE).await;

    let mut found = cluster.replica(cluster.running()[0], NAMESPACE).await;
    let has_doubtful = found.remove(DOUBTFUL).is_some();
    let pair = |key: u8| (key.to_string().into(), format!("value {key}").into());
    let acknowledged: BTreeMap<Bytes, Bytes> = (1..=30).map(pair).collect();
    assert_eq!(found, acknowledged, "{release}");
    has_doubtful
}

/// Reverts the recorded changes of level 5: a move, and a write to a value file of RocksDB.
async fn undo_level_5(client: &Client) {
    for part in PARTS {
        let space = client.namespace(part);
        let value = async |key: &'static str| {
            let entry = space.get(key).await.expect("get");
            entry.map(|entry| entry.value)
        };

        assert!(value("large").await == Some(vec![b'b'; 20_000].into()));
        space.undo("large").await.expect("undo");
        assert!(value("large").await == Some(vec![b'a'; 20_000].into()));

        space.undo("new").await.expect("undo");
        assert_eq!(value("old").await, Some("moved".into()), "{part}");
        assert_eq!(value("new").await, None, "{part}");
    }
}

async fn all_members_start(store: &str) {
    for release in RELEASES {
        let (_lock, mut cluster) = prepare(release, store).await;
        cluster.start_all();
        // The election decides about the doubtful write.
        assert_whole(&cluster, release).await;

        let client = cluster.client().await;
        if released::level(release) >= 5 {
            undo_level_5(&client).await;
        }
        wait_for("the upgrade is finished", async || {
            client.finish_upgrade(LATEST).await.ok()
        })
        .await;
        wait_for_level(&cluster, LATEST).await;
    }
}
on_both_stores!(all_members_start);

async fn the_most_advanced_member_is_dead(store: &str) {
    let release = RELEASES[0];
    let (_lock, mut cluster) = prepare(release, store).await;
    cluster.member(1).start();
    cluster.member(2).start();
    assert!(!assert_whole(&cluster, release).await);

    // The entries of the new leader replace the doubtful one.
    cluster.member(0).start();
    assert!(!assert_whole(&cluster, release).await);
}
on_both_stores!(the_most_advanced_member_is_dead);
