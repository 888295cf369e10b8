//! Transactions and quotas.

use bytes::Bytes;
use common::{
    Error, Rejection,
    types::{
        Change, Comparison, CreateNamespace, Delete, Get, Lifetime, NamespaceSettings, Operation,
        Operator, Put, SetNamespace, Target, Txn, TxnResult,
    },
};

use crate::harness::cluster::{Cluster, wait_for};

fn write(namespace: &str, key: &str, value: &str) -> Operation {
    Operation::Put(Put {
        namespace: namespace.to_owned(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        lifetime: Lifetime::Default,
        previous: true,
        condition: None,
    })
}

fn read(namespace: &str, key: &str) -> Operation {
    Operation::Get(Get::new(
        namespace.to_owned(),
        Bytes::copy_from_slice(key.as_bytes()),
    ))
}

#[tokio::test]
async fn a_transaction_is_atomic_across_namespaces() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client_of(cluster.follower().await).await;
    let txn = Txn {
        compare: vec![Comparison {
            namespace: "bank".to_owned(),
            key: "alice".into(),
            target: Target::Exists(false),
        }],
        then: vec![
            write("bank", "alice", "100"),
            write("audit", "1", "opened"),
            read("bank", "alice"),
        ],
        otherwise: vec![read("bank", "alice")],
    };
    let done = client.write(txn.clone()).await.expect("transaction");
    assert!(done.succeeded);
    let TxnResult::Get(Some(seen)) = &done.results[2] else {
        panic!("{:?}", done.results);
    };
    assert_eq!(
        (&seen.value[..], seen.revision),
        (&b"100"[..], done.revision)
    );
    // The comparison fails the second time.
    let other = client.write(txn).await.expect("transaction");
    assert!(!other.succeeded);
    assert_eq!(other.results.len(), 1);
    // A transaction that fails half-way changes nothing.
    let lost = Txn {
        then: vec![
            write("bank", "alice", "0"),
            write("fresh", "k", "v"),
            Operation::Delete(Delete::new("no such namespace", vec!["k".into()])),
        ],
        ..Txn::default()
    };
    let refused = client.write(lost).await;
    assert!(
        matches!(
            refused,
            Err(Error::Rejected(Rejection::NamespaceNotFound { .. }))
        ),
        "{refused:?}"
    );
    let check = Txn {
        compare: vec![Comparison {
            namespace: "bank".to_owned(),
            key: "alice".into(),
            target: Target::Value(Operator::Equal, "100".into()),
        }],
        ..Txn::default()
    };
    assert!(client.write(check).await.expect("check").succeeded);
    let unknown = client.describe_namespace("fresh").await;
    assert!(matches!(
        unknown,
        Err(Error::Rejected(Rejection::NamespaceNotFound { .. }))
    ));
    // The total size is limited, too.
    let large = Txn {
        then: (0..3)
            .map(|n| write("bank", &n.to_string(), &"v".repeat(500_000)))
            .collect(),
        ..Txn::default()
    };
    let Err(Error::TooLarge { what, limit, .. }) = client.write(large).await else {
        panic!("the transaction exceeds the limit");
    };
    assert_eq!((what.as_str(), limit), ("transaction", 1 << 20));
    cluster.assert_replicas_equal("bank").await;
}

async fn a_full_namespace_accepts_only_writes_that_do_not_grow_it() {
    let cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    let create = CreateNamespace {
        name: "small".to_owned(),
        settings: NamespaceSettings {
            max_keys: Some(10),
            max_bytes: Some(100),
            max_value_bytes: Some(40),
            default_ttl: None,
        },
    };
    client.write(create).await.expect("created");
    let put = |key: String, value: &str| client.write(Put::new("small", key, value.to_owned()));
    let exceeded = |result: Result<_, Error>, expected: &str, at: u64| {
        let Err(Error::Rejected(Rejection::QuotaExceeded { quota, wanted, .. })) = result else {
            panic!("expected a quota error: {result:?}");
        };
        assert_eq!((quota.setting(), wanted), (expected, at));
    };
    for n in 0..10 {
        put(format!("k{n}"), "v").await.expect("put");
    }
    exceeded(put("one more".to_owned(), "v").await, "max-keys", 11);
    exceeded(put("k0".to_owned(), &"v".repeat(41)).await, "max-value", 41);
    put("k0".to_owned(), &"v".repeat(40)).await.expect("put");
    exceeded(
        put("k1".to_owned(), &"v".repeat(40)).await,
        "max-bytes",
        108,
    );
    let info = client.describe_namespace("small").await.expect("info");
    assert_eq!((info.keys, info.bytes), (10, 69));
    // The status of the member has a notice.
    wait_for("the quota notice", async || {
        let status = cluster.status(0).await?;
        let noticed = status
            .notices
            .iter()
            .any(|notice| notice.contains("small") && notice.contains("max-keys"));
        noticed.then_some(())
    })
    .await;
    let delete = Delete::new("small", vec!["k0".into()]);
    client.write(delete).await.expect("delete");
    put("one more".to_owned(), "v").await.expect("put");
    // Quotas can be lowered below the current usage. Writes that do not grow it are still accepted.
    let set = SetNamespace {
        name: "small".to_owned(),
        max_keys: Change::Set(3),
        max_value_bytes: Change::Clear,
        ..SetNamespace::default()
    };
    let info = client.write(set).await.expect("set");
    assert_eq!(info.settings.max_keys, Some(3));
    assert_eq!(info.settings.max_value_bytes, None);
    assert_eq!(info.settings.max_bytes, Some(100));
    put("k1".to_owned(), "w")
        .await
        .expect("put of the same size");
    exceeded(put("new".to_owned(), "v").await, "max-keys", 11);
}

simulated!(a_full_namespace_accepts_only_writes_that_do_not_grow_it);
