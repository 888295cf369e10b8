//! Reads and writes through every member.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use common::{
    Client, ClientConfig, Error, Rejection,
    types::{Change, Consistency, Delete, DeletePrefix, Get, List, Operation, Put},
};
use futures::{TryStreamExt, future::join_all};

use crate::harness::{
    cluster::{Cluster, Direct, FAST_ELECTIONS, contents, wait_for},
    resp,
};

#[tokio::test]
async fn every_member_serves_reads_and_writes() {
    let cluster = Cluster::start(&[]).await;
    for index in 0..3 {
        let client = cluster.client_of(index).await;
        assert_eq!(client.members().len(), 3, "discovered from one endpoint");
        let direct = cluster.direct(index).await;
        let key = format!("key of n{}", index + 1);
        let put = direct
            .put("default", key.clone(), "one")
            .await
            .expect("put");
        assert_eq!(put.version, 1);
        let second = direct
            .put("default", key.clone(), "two")
            .await
            .expect("put");
        assert_eq!(second.version, 2);
        assert!(second.revision > put.revision);
        for other in 0..3 {
            let other = cluster.direct(other).await;
            let found = other
                .get("default", key.clone(), Consistency::Linearizable)
                .await
                .expect("get");
            let entry = found.entry.expect("key");
            assert_eq!(entry.value, "two");
            assert_eq!(entry.create_revision, put.revision);
            assert_eq!(entry.revision, second.revision);
            assert_eq!(entry.version, 2);
            assert!(found.revision >= second.revision);
            let listed = contents(&other, "default", Consistency::Linearizable).await;
            assert_eq!(listed.len(), index + 1);
            let counted = other.count("default", Consistency::Linearizable).await;
            assert_eq!(counted.expect("count").count, index as u64 + 1);
        }
    }
    for index in 0..3 {
        let direct = cluster.direct(index).await;
        let key = format!("key of n{}", (index + 1) % 3 + 1);
        let gone = direct.delete("default", &key).await.expect("delete");
        assert_eq!(gone.deleted, 1);
        let again = direct.delete("default", &key).await.expect("delete");
        assert_eq!(again.deleted, 0);
        for other in 0..3 {
            let other = cluster.direct(other).await;
            let found = other
                .get("default", key.clone(), Consistency::Linearizable)
                .await
                .expect("get");
            assert_eq!(found.entry, None);
        }
    }
    cluster.assert_replicas_equal("default").await;
}

async fn a_client_that_follows_the_leader_is_redirected() {
    let cluster = Cluster::start(&[]).await;
    let follower = cluster.follower().await;
    let leader = cluster.leader().await;
    let (direct, welcomed) = wait_for("a welcome that names the leader", async || {
        let direct = Direct::open(cluster.address(follower), true).await.ok()?;
        let welcomed = direct.welcome.leader.clone()?;
        Some((direct, welcomed))
    })
    .await;
    let expected = (leader as u64 + 1, cluster.address(leader).to_owned());
    assert_eq!((welcomed.id, welcomed.address), expected);
    let refused = direct.put("default", "k", "v").await;
    let Err(Error::NotLeader {
        leader: Some(redirect),
    }) = refused
    else {
        panic!("{refused:?}");
    };
    assert_eq!((redirect.id, redirect.address), expected);
    let refused = direct.get("default", "k", Consistency::Linearizable).await;
    assert!(
        matches!(refused, Err(Error::NotLeader { .. })),
        "{refused:?}"
    );
    let stale = direct.get("default", "k", Consistency::STALE).await;
    assert!(
        matches!(
            stale,
            Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) | Ok(_)
        ),
        "{stale:?}"
    );
}

simulated!(a_client_that_follows_the_leader_is_redirected);

/// Repeats a request until its reply is in time. A member gives up only just before the deadline.
async fn replied<T>(request: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    wait_for("a reply in time", async || match request().await {
        Err(Error::OutcomeUnknown { reason }) if reason.starts_with("no reply") => None,
        reply => Some(reply),
    })
    .await
}

async fn without_a_majority_only_stale_reads_work() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    let client = cluster.client().await;
    client
        .write(Put::new("default", "k", "v"))
        .await
        .expect("put");
    cluster.settled().await;
    let leader = cluster.leader().await;
    let last = (leader + 1) % 3;
    for index in (0..3).filter(|index| *index != last && *index != leader) {
        cluster.member(index).kill();
    }
    cluster.member(leader).kill();

    let direct = cluster
        .direct(last)
        .await
        .with_timeout(Duration::from_secs(3));
    let found = direct.get("default", "k", Consistency::STALE).await;
    assert_eq!(found.expect("stale read").entry.expect("key").value, "v");
    let counted = direct.count("default", Consistency::STALE).await;
    assert_eq!(counted.expect("stale count").count, 1);
    wait_for("the survivor notices that there is no leader", async || {
        cluster.status(last).await?.leader.is_none().then_some(())
    })
    .await;

    // A client with one endpoint finds the survivor even though there is no leader.
    let mut config = ClientConfig::new([cluster.address(last)]);
    config.timeout = Duration::from_secs(3);
    let client = Client::connect(config).await.expect("client");
    let stale = Get::new("default", "k");
    let found = client
        .read(stale, Consistency::STALE)
        .await
        .expect("stale read");
    assert_eq!(found.entry.expect("key").value, "v");

    // Each waits for its timeout, so they run at the same time.
    let (read, written, retried) = tokio::join!(
        replied(async || direct.get("default", "k", Consistency::Linearizable).await),
        replied(async || direct.put("default", "k", "other").await),
        client.read(Get::new("default", "k"), Consistency::Linearizable),
    );
    for refused in [read.map(drop), written.map(drop), retried.map(drop)] {
        assert!(
            matches!(refused, Err(Error::NoLeader { .. })),
            "{refused:?}"
        );
    }

    // The rejected write was not applied, and the cluster works again with a second member.
    cluster.member(leader).start();
    cluster.leader().await;
    let found = cluster.direct(last).await;
    let found = found.get("default", "k", Consistency::Linearizable).await;
    let entry = found.expect("get").entry.expect("key");
    assert_eq!((entry.value, entry.version), ("v".into(), 1));
}

simulated!(without_a_majority_only_stale_reads_work);

async fn keys_and_values_are_arbitrary_bytes(store: &str) {
    let mut cluster = Cluster::single(&["--store", store]).await;
    let every: Bytes = (0..=255).collect();
    let mut pairs: Vec<(Bytes, Bytes)> = (0..=255_u8)
        .map(|byte| (vec![byte].into(), vec![255 - byte, byte, 0].into()))
        .collect();
    pairs.push((every.clone(), every.clone()));
    pairs.push(("a key\nof two lines".into(), "a value\r\nof\ntwo\n".into()));
    pairs.push(("the empty value".into(), Bytes::new()));
    pairs.push((vec![0; 4096].into(), vec![0xff; 3].into()));
    let direct = cluster.direct(0).await;
    for (key, value) in &pairs {
        direct
            .put("default", key.clone(), value.clone())
            .await
            .expect("put");
    }
    for restarted in [false, true] {
        if restarted {
            cluster.member(0).kill();
            cluster.member(0).start();
            cluster.leader().await;
        }
        let direct = cluster.direct(0).await;
        for (key, value) in &pairs {
            let found = direct
                .get("default", key.clone(), Consistency::Linearizable)
                .await
                .expect("get");
            let entry = found.entry.expect("key");
            assert_eq!((&entry.key, &entry.value), (key, value));
        }
        let listed = direct
            .list(List {
                namespace: "default".to_owned(),
                keys_only: true,
                ..List::default()
            })
            .await
            .expect("listing");
        let keys: Vec<Bytes> = listed.entries.into_iter().map(|entry| entry.key).collect();
        let mut expected: Vec<Bytes> = pairs.iter().map(|(key, _)| key.clone()).collect();
        expected.sort();
        assert_eq!(keys, expected, "sorted by bytes");
    }
}

on_both_stores!(keys_and_values_are_arbitrary_bytes);

async fn lists_have_bounds_pages_and_both_directions() {
    let cluster = Cluster::single(&[]).await;
    let direct = cluster.direct(0).await;
    for number in 0..250 {
        let key = format!("user/{number:03}");
        direct.put("default", key, "v").await.expect("put");
    }
    for key in ["user", "user0", "\u{ff}"] {
        direct.put("default", key, "v").await.expect("put");
    }
    let all = || List {
        namespace: "default".to_owned(),
        prefix: "user/".into(),
        keys_only: true,
        ..List::default()
    };
    for reverse in [false, true] {
        let mut keys = Vec::new();
        let mut pages = 0;
        let mut request = List {
            limit: 100,
            reverse,
            ..all()
        };
        loop {
            let page = direct.list(request.clone()).await.expect("page");
            assert!(page.entries.len() <= 100);
            assert!(page.entries.iter().all(|entry| entry.value.is_empty()));
            keys.extend(page.entries.into_iter().map(|entry| entry.key));
            pages += 1;
            let Some(next) = page.next else { break };
            request.page = Some(next);
        }
        let mut expected: Vec<Bytes> = (0..250).map(|n| format!("user/{n:03}").into()).collect();
        if reverse {
            expected.reverse();
        }
        assert_eq!(keys, expected);
        assert_eq!(pages, 3);
    }
    let bounded = direct
        .list(List {
            start: Some("user/010".into()),
            end: Some("user/012".into()),
            ..all()
        })
        .await
        .expect("listing");
    let keys: Vec<_> = bounded.entries.iter().map(|entry| &entry.key[..]).collect();
    assert_eq!(keys, [b"user/010", b"user/011"]);

    // Pages are limited by size, too.
    for number in 0..40_u8 {
        let value = vec![number; 200_000];
        direct.put("large", vec![number], value).await.expect("put");
    }
    let first = direct
        .list(List {
            namespace: "large".to_owned(),
            ..List::default()
        })
        .await
        .expect("page");
    assert!(first.next.is_some());
    let bytes: usize = first.entries.iter().map(|entry| entry.value.len()).sum();
    assert!(bytes < 2 * 1024 * 1024, "{bytes}");
    let found = contents(&direct, "large", Consistency::Linearizable).await;
    assert_eq!(found.len(), 40);
    for number in 0..40_u8 {
        assert_eq!(found[&[number][..]], vec![number; 200_000]);
    }
}

simulated!(lists_have_bounds_pages_and_both_directions);

async fn all_pages_show_one_revision_or_fail() {
    let cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    let space = client.namespace("default");
    space
        .set_history(Change::Clear, Change::Keep)
        .await
        .expect("no history");
    for key in ["a", "b", "c", "d"] {
        space.put(key, "old").await.expect("put");
    }

    // Each entry is followed by a new key in the pages that are still to come.
    for consistency in [Consistency::Linearizable, Consistency::STALE] {
        let before = space.list("").await.expect("list").entries;
        let entries = space.list("").limit(2).consistency(consistency).entries();
        let (mut entries, mut listed) = (pin!(entries), Vec::new());
        while let Some(entry) = entries.try_next().await.expect("page") {
            listed.push(entry);
            space
                .put(format!("z{}", listed.len()), "new")
                .await
                .expect("put");
        }
        assert_eq!(listed, before);
    }

    // The last page closes the view. Without a history, only an unchanged state can then stand in for it.
    let next = space.list("").limit(1).await.expect("page").next;
    let rest = space.list("").page(next.expect("token"));
    let in_view = rest.clone().await.expect("page");
    assert_eq!(rest.clone().await.expect("page").entries, in_view.entries);
    space.delete("d").await.expect("delete");
    assert_eq!(rest.await, Err(Error::ViewNotFound));
}

simulated!(all_pages_show_one_revision_or_fail);

async fn many_large_values_come_from_one_state() {
    let cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    let space = client.namespace("default");

    // The value between the two keys fills a whole reply.
    space.put("large", vec![0; 1 << 20]).await.expect("put");
    let write_both = async |round: u8| {
        let put = |key: &'static str| Operation::Put(Put::new("default", key, vec![round]));
        client
            .txn()
            .then(put("a"))
            .then(put("b"))
            .await
            .expect("txn");
    };
    write_both(0).await;

    let writing = async {
        for round in 1..=20 {
            write_both(round).await;
        }
    };
    let reading = async {
        loop {
            let entries = space.get_many(["a", "large", "b"]).await.expect("entries");
            let rounds = Vec::from_iter(entries.iter().flatten().map(|entry| entry.value[0]));
            assert_eq!(rounds[0], rounds[2]);
            if rounds[0] == 20 {
                return;
            }
        }
    };
    tokio::join!(writing, reading);
}

simulated!(many_large_values_come_from_one_state);

async fn deletes_return_counts_and_reset_versions() {
    let cluster = Cluster::start(&[]).await;
    let follower = cluster.follower().await;
    let direct = cluster.direct(follower).await;
    for key in ["a/1", "a/2", "a/3", "b/1"] {
        direct.put("default", key, "v").await.expect("put");
    }
    let keys = ["a/1", "a/2", "no such key", "a/1"];
    let request = Delete::new("default", keys.map(Bytes::from).to_vec());
    let deleted = direct.write(None, request).await;
    assert_eq!(deleted.expect("delete").deleted, 2);
    let put = direct.put("default", "a/1", "again").await.expect("put");
    assert_eq!(put.version, 1, "versions restart after a delete");
    let request = DeletePrefix {
        namespace: "default".to_owned(),
        prefix: "a/".into(),
    };
    let deleted = direct.write(None, request).await;
    assert_eq!(deleted.expect("delete").deleted, 2);
    let left = contents(&direct, "default", Consistency::Linearizable).await;
    assert_eq!(left.into_keys().collect::<Vec<_>>(), ["b/1"]);
    cluster.assert_replicas_equal("default").await;
}

simulated!(deletes_return_counts_and_reset_versions);

/// The client sends concurrent gets as one request, which has other rules.
#[tokio::test]
async fn concurrent_gets_have_the_same_results_as_single_ones() {
    let cluster = Cluster::start(&[]).await;
    let single = cluster.client().await;
    let large = Put::new("default", "large", vec![7; 600 << 10]);
    single.write(large).await.expect("put");
    let mut redis = resp::Client::connect(cluster.address(0));
    let others = "MSET a 1 b 2; RPUSH list x; BF.ADD filter x; SETBIT bits 99999 1; HSET hash f v";
    assert_eq!(redis.run(others), "OK; 1; 1; 0; 1");
    let get = async |client: &Client, namespace: &str, key: &'static str| {
        let reply = client.read(Get::new(namespace, key), Consistency::Linearizable);
        reply.await.map(|it| it.entry)
    };
    for (namespace, keys) in [
        ("default", ["a", "none", "b", "a", "hash"]),
        ("default", ["a", "list", "filter", "bits", "b"]),
        ("default", ["a", "large", "large", "large", "b"]),
        ("default", ["a", "b", "", "a", "b"]),
        ("default", ["none"; 5]),
        ("missing", ["a"; 5]),
    ] {
        // A client stops combining gets after it had to repeat one.
        let client = cluster.client().await;
        get(&client, "default", "a").await.expect("get");
        let together = join_all(keys.map(|key| get(&client, namespace, key))).await;
        for (key, result) in keys.into_iter().zip(together) {
            let expected = get(&single, namespace, key).await;
            assert!(result == expected, "{key} in {keys:?} of {namespace}");
        }
    }
}
