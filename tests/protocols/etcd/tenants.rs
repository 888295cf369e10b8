//! Tokens, grants and quotas.

use common::token::Token;
use hyper::Method;

use super::{assert_fails, raftctl};
use crate::harness::{
    cluster::{Access, Cluster, Http},
    grpc::{Grpc, messages::*},
};

/// Adds a user with a token for an etcd namespace.
async fn user(cluster: &Cluster, name: &str, grant: &str, namespace: &str) -> (Token, Grpc) {
    raftctl(
        cluster,
        &["ns", "create", namespace, "--etcd", "--if-not-exists"],
    );
    raftctl(cluster, &["user", "add", name, grant]);
    let token = raftctl(cluster, &["token", "new", name, "--etcd", namespace])
        .parse()
        .unwrap();
    let client = cluster
        .grpc(cluster.follower().await)
        .with_token(Some(&token));
    (token, client)
}

#[tokio::test]
async fn the_token_chooses_the_namespace() {
    let cluster = Access::Closed.start(3, &[]).await;
    let (token, ada) = user(&cluster, "ada", "write:one", "one").await;
    let (_, bob) = user(&cluster, "bob", "write:two", "two").await;
    let mut stream = bob.watch(Watch::prefix("")).await.unwrap();
    for (client, value) in [(&ada, "1"), (&bob, "2")] {
        assert_eq!(client.call(Range::prefix("")).await.unwrap().count, 0);
        client.call(Grant { id: 7, ttl: 600 }).await.unwrap();
        let revision = client
            .call(Put::new("k", value).with_lease(7))
            .await
            .unwrap()
            .header
            .revision;
        client.call(Compact { revision }).await.unwrap();
    }
    assert_eq!(stream.next().await.unwrap().events[0].pair.value, "2");
    bob.call(Revoke { id: 7 }).await.unwrap();
    assert_eq!(raftctl(&cluster, &["get", "one", "k"]), "1");

    raftctl(&cluster, &["ns", "set", "one", "--max-keys", "1"]);
    assert_fails(
        ada.call(Put::new("other", "v")).await,
        8,
        "etcdserver: mvcc: database space exceeded",
    );
    bob.call(Put::new("other", "v")).await.unwrap();

    let stranger = ada.clone().with_token(None);
    assert_fails(
        stranger.call(Range::key("k")).await,
        3,
        "user name is empty",
    );
    let log_in = |password| {
        stranger.call(Authenticate {
            user: "ada".to_owned(),
            password,
        })
    };
    assert_fails(log_in("wrong".to_owned()).await, 3, "authentication failed");
    assert_eq!(log_in(token.reveal()).await.unwrap().token, token.reveal());

    let mut stream = ada.watch(Watch::key("k")).await.unwrap();
    raftctl(&cluster, &["user", "rm", "ada", "--yes"]);
    assert_fails(stream.next().await, 16, "invalid auth token");
    assert_fails(ada.call(Range::key("k")).await, 16, "invalid auth token");

    let mut http = Http::new(cluster.address(cluster.follower().await));
    let metrics = http.send(Method::GET, "/metrics", &[], "").await.unwrap();
    assert!(String::from_utf8_lossy(metrics.body()).contains(r#"protocol="etcd""#));
    let logs = cluster
        .members()
        .iter()
        .map(|it| it.stderr() + &it.stdout());
    assert!(logs.collect::<String>().contains("compact etcd namespace"));
}

#[tokio::test]
async fn each_part_of_a_call_needs_its_grant() {
    let cluster = Access::Closed.start(3, &[]).await;
    let (_, app) = user(&cluster, "app", "write:etcd/app/", "etcd").await;
    let (_, reader) = user(&cluster, "reader", "read:etcd", "etcd").await;
    let id = app.call(Grant { id: 0, ttl: 600 }).await.unwrap().id;
    let revision = app
        .call(Put::new("app/k", "v").with_lease(id))
        .await
        .unwrap()
        .header
        .revision;
    assert_eq!(app.call(Range::prefix("app/")).await.unwrap().count, 1);

    let beyond = Range {
        end: "app1".into(),
        ..Range::key("app/")
    };
    let hidden = Txn {
        otherwise: vec![Txn::of([Put::new("k", "v")]).into()],
        ..Txn::default()
    };
    let compared = Txn {
        compare: vec![Compare::key("k")],
        ..Txn::default()
    };
    for refused in [
        app.call(beyond).await.map(drop),
        app.call(hidden).await.map(drop),
        app.call(compared).await.map(drop),
        app.call(Delete::prefix("ap")).await.map(drop),
        app.call(Compact { revision }).await.map(drop),
        app.call(Lock {
            name: "lock".into(),
            lease: id,
        })
        .await
        .map(drop),
        reader.call(Put::new("app/k", "v")).await.map(drop),
        reader.call(Grant { id: 0, ttl: 600 }).await.map(drop),
    ] {
        assert_fails(refused, 7, "etcdserver: permission denied");
    }
    assert_fails(
        app.watch(Watch::prefix("")).await.map(drop),
        0,
        "permission denied",
    );
    // A reader sees the TTL of a key, but cannot end its lease.
    assert!(
        reader
            .call(TimeToLive { id, keys: false })
            .await
            .unwrap()
            .ttl
            > 0
    );
    assert_fails(reader.call(Revoke { id }).await, 7, "permission denied");
    assert_fails(reader.call(KeepAlive { id }).await, 7, "permission denied");
}

#[tokio::test]
async fn a_lease_neither_names_nor_deletes_other_keys() {
    let cluster = Access::Closed.start(3, &[]).await;
    let (_, app) = user(&cluster, "app", "write:etcd/app/", "etcd").await;
    let (_, other) = user(&cluster, "other", "write:etcd/other/", "etcd").await;
    let id = app.call(Grant { id: 0, ttl: 600 }).await.unwrap().id;
    app.call(Put::new("app/k", "v").with_lease(id))
        .await
        .unwrap();
    let describe = |keys| TimeToLive { id, keys };
    app.call(describe(true)).await.unwrap();
    let admin = cluster.grpc(0);
    admin
        .call(Put::new("secret", "v").with_lease(id))
        .await
        .unwrap();
    assert!(app.call(describe(false)).await.unwrap().ttl > 0);
    let mut refused = vec![
        app.call(describe(true)).await.map(drop),
        app.call(Revoke { id }).await.map(drop),
        other.call(describe(false)).await.map(drop),
        other.call(KeepAlive { id }).await.map(drop),
        other
            .call(Put::new("other/k", "v").with_lease(id))
            .await
            .map(drop),
    ];
    admin.call(Delete::key("secret")).await.unwrap();
    raftctl(&cluster, &["user", "set", "app", "read:default"]);
    refused.push(app.call(KeepAlive { id }).await.map(drop));
    refused.push(app.call(Revoke { id }).await.map(drop));
    for refused in refused {
        assert_fails(refused, 7, "etcdserver: permission denied");
    }
    assert_eq!(admin.call(Range::key("app/k")).await.unwrap().count, 1);
}
