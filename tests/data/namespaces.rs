//! Creating, deleting and reclaiming namespaces.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use bytes::Bytes;
use common::{
    Client, Error, Rejection,
    types::{
        Consistency, CreateNamespace, DeleteNamespace, DescribeNamespace, ListNamespaces,
        NamespaceInfo, Put,
    },
};

use crate::harness::cluster::{Cluster, Direct, wait_for};

async fn create(client: &Client, name: &str) -> Result<NamespaceInfo, Error> {
    let request = CreateNamespace {
        name: name.to_owned(),
        ..CreateNamespace::default()
    };
    client.write(request).await
}

async fn describe(direct: &Direct, name: &str) -> Result<NamespaceInfo, Error> {
    let name = name.to_owned();
    let describe = DescribeNamespace { name };
    direct.read(describe, Consistency::Linearizable).await
}

#[tokio::test]
async fn namespaces_can_be_managed_through_every_member() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let created = create(&client, "orders").await.expect("namespace");
    assert_eq!(
        (created.name.as_str(), created.keys, created.bytes),
        ("orders", 0, 0)
    );
    let again = create(&client, "orders").await;
    let exists = Error::Rejected(Rejection::NamespaceExists {
        namespace: "orders".to_owned(),
    });
    assert_eq!(again, Err(exists));
    for index in 0..3 {
        let direct = cluster.direct(index).await;
        direct
            .put("orders", format!("k{index}"), "12345")
            .await
            .expect("put");
        let info = describe(&direct, "orders").await.expect("namespace");
        assert_eq!(info.id, created.id);
        assert_eq!(info.keys, index as u64 + 1);
        assert_eq!(info.bytes, 7 * info.keys, "size of keys and values");
        let list = direct.read(ListNamespaces, Consistency::Linearizable).await;
        let list = list.expect("list");
        let names: Vec<_> = list.iter().map(|info| info.name.as_str()).collect();
        assert_eq!(names, ["default", "orders"]);
        assert!(list.contains(&info));
    }
    let delete = |name: &str, only_if_empty| DeleteNamespace {
        name: name.to_owned(),
        only_if_empty,
    };
    let refused = client.write(delete("orders", true)).await;
    let not_empty = Error::Rejected(Rejection::NamespaceNotEmpty {
        namespace: "orders".to_owned(),
        keys: 3,
    });
    assert_eq!(refused, Err(not_empty));
    let deleted = client
        .write(delete("orders", false))
        .await
        .expect("deletion");
    assert_eq!(deleted.deleted, 3);
    let not_found = Error::Rejected(Rejection::NamespaceNotFound {
        namespace: "orders".to_owned(),
    });
    for index in 0..3 {
        let direct = cluster.direct(index).await;
        assert_eq!(describe(&direct, "orders").await, Err(not_found.clone()));
        let found = direct.get("orders", "k0", Consistency::Linearizable).await;
        assert_eq!(found, Err(not_found.clone()));
    }
    assert_eq!(client.write(delete("orders", false)).await, Err(not_found));
    // A new namespace with the same name is empty.
    let recreated = create(&client, "orders").await.expect("namespace");
    assert!(recreated.id > created.id);
    let direct = cluster.direct(0).await;
    let found = direct.get("orders", "k0", Consistency::Linearizable).await;
    assert_eq!(found.expect("get").entry, None);
    cluster.assert_replicas_equal("orders").await;
}

async fn a_put_creates_its_namespace_unless_disabled() {
    let open = Cluster::single(&[]).await;
    let direct = open.direct(0).await;
    direct.put("fresh", "k", "v").await.expect("put");
    assert_eq!(describe(&direct, "fresh").await.expect("namespace").keys, 1);
    drop(open);
    let closed = Cluster::single(&["--auto-create-namespaces", "false"]).await;
    let direct = closed.direct(0).await;
    let refused = direct.put("fresh", "k", "v").await;
    let not_found = Error::Rejected(Rejection::NamespaceNotFound {
        namespace: "fresh".to_owned(),
    });
    assert_eq!(refused, Err(not_found));
    create(&closed.client().await, "fresh")
        .await
        .expect("namespace");
    direct.put("fresh", "k", "v").await.expect("put");
}

simulated!(a_put_creates_its_namespace_unless_disabled);

/// Number of keys in the deleted namespace, and the size of each value.
const KEYS: u64 = 30_000;
const VALUE_BYTES: usize = 300;

/// The tests of the state machine show that the work is done in small pieces.
async fn deleting_a_large_namespace_does_not_block_writes(store: &str) {
    let sizes = [
        "--snapshot-every",
        "4MiB",
        "--log-retain",
        "1MiB",
        "--log-segment",
        "4MiB",
    ];
    let cluster = Cluster::start(&[&["--store", store], &sizes[..]].concat()).await;
    let client = cluster.client().await;
    let next = Arc::new(AtomicU64::new(0));
    let writers: Vec<_> = (0..128)
        .map(|_| {
            let (client, next) = (client.clone(), Arc::clone(&next));
            tokio::spawn(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= KEYS {
                        return;
                    }
                    // Values that compress badly.
                    let value: Vec<u8> = (0..VALUE_BYTES as u64)
                        .map(|place| {
                            let mixed = (number * 1009 + place).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                            mixed.to_le_bytes()[7]
                        })
                        .collect();
                    let key = format!("key/{number:06}");
                    let request = Put::new("doomed", key, value);
                    client.write(request).await.expect("put");
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.expect("writer");
    }
    let direct = cluster.direct(cluster.leader().await).await;
    let info = describe(&direct, "doomed").await.expect("namespace");
    assert_eq!(info.keys, KEYS);
    assert_eq!(info.bytes, KEYS * (10 + VALUE_BYTES as u64));

    // Another client keeps writing. Its old values must not count.
    cluster.turn_off_history("default").await;
    let stop = Arc::new(AtomicBool::new(false));
    let working = tokio::spawn({
        let (client, stop) = (client.clone(), Arc::clone(&stop));
        async move {
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                let value = Bytes::from(vec![7; 16 * 1024]);
                let request = Put::new("default", format!("k{}", count % 8), value);
                client
                    .write(request)
                    .await
                    .expect("put during the deletion");
                count += 1;
            }
        }
    });
    let term = async || {
        cluster
            .status(cluster.leader().await)
            .await
            .expect("status")
            .term
    };
    let before = term().await;
    let request = DeleteNamespace {
        name: "doomed".to_owned(),
        only_if_empty: false,
    };
    let deleted = client.write(request).await.expect("deletion");
    assert_eq!(deleted.deleted, KEYS);
    for index in 0..3 {
        wait_for("the space of the namespace is reclaimed", async || {
            let status = cluster.status(index).await?;
            let least = KEYS * VALUE_BYTES as u64 / 4;
            (status.state_bytes < least).then_some(())
        })
        .await;
    }
    stop.store(true, Ordering::Relaxed);
    working.await.expect("task");
    assert_eq!(term().await, before, "there was an election");
    cluster.assert_replicas_equal("default").await;
}

on_both_stores!(
    deleting_a_large_namespace_does_not_block_writes,
    "test-all: heavy load"
);
