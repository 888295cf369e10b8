//! Keys, errors, malformed requests and JSON.

use bytes::Bytes;
use common::types::Moment;
use hyper::Method;
use serde_json::{Value, json};

use super::{assert_fails, start};
use crate::harness::{
    cluster::{Cluster, Http},
    grpc::{Call, NAMESPACE, framed, messages::*},
};

async fn each_member_shows_a_write_at_once_and_to_other_protocols() {
    let (cluster, client) = start(&[]).await;
    let space = cluster.client().await.namespace(NAMESPACE);
    for round in 0..20 {
        let value = Bytes::from(round.to_string());
        let revision = client
            .call(Put::new("k", value.clone()))
            .await
            .unwrap()
            .header
            .revision;
        let own = Range {
            serializable: true,
            ..Range::key("k")
        };
        let named = Range {
            revision,
            ..own.clone()
        };
        let other = cluster.grpc(round % 3);
        for page in [client.call(own).await, other.call(named).await] {
            assert_eq!(page.unwrap().pairs[0].value, value);
        }
        assert_eq!(
            space.get("k").await.unwrap().unwrap().revision,
            revision.cast_unsigned()
        );
    }
    space.put("k", "native").await.unwrap();
    assert_eq!(
        client.call(Range::key("k")).await.unwrap().pairs[0].value,
        "native"
    );
}

simulated!(each_member_shows_a_write_at_once_and_to_other_protocols);

async fn a_read_in_a_transaction_names_the_revision_that_it_saw() {
    let (_cluster, client) = start(&[]).await;
    client.call(Put::new("k", "old")).await.unwrap();
    let operations: [Operation; 3] = [
        Range::key("k").into(),
        Put::new("k", "new").into(),
        Range::key("k").into(),
    ];
    let ran = client.call(Txn::of(operations)).await.unwrap();

    for (position, value) in [(0, "old"), (2, "new")] {
        let page = ran.answers[position].page.as_ref().unwrap();
        assert_eq!(page.pairs[0].value, value);
        let again = Range {
            revision: page.header.revision,
            ..Range::key("k")
        };
        assert_eq!(client.call(again).await.unwrap().pairs[0].value, value);
    }
    let last = ran.answers[2].page.as_ref().unwrap();
    assert_eq!(ran.header.revision, last.pairs[0].revision);
}

simulated!(a_read_in_a_transaction_names_the_revision_that_it_saw);

async fn a_compaction_refuses_etcd_clients_and_keeps_the_history() {
    let (cluster, client) = start(&[]).await;
    let first = client
        .call(Put::new("k", "old"))
        .await
        .unwrap()
        .header
        .revision;
    let revision = client
        .call(Put::new("k", "new"))
        .await
        .unwrap()
        .header
        .revision;
    client.call(Compact { revision }).await.unwrap();
    let at = |revision| {
        client.call(Range {
            revision,
            ..Range::key("k")
        })
    };
    assert_fails(at(first).await, 11, "required revision has been compacted");
    assert_fails(
        at(revision + 1000).await,
        11,
        "required revision is a future revision",
    );
    assert_fails(
        client.call(Compact { revision }).await,
        11,
        "has been compacted",
    );
    let space = cluster.client().await.namespace(NAMESPACE);
    let kept = space
        .get("k")
        .at(Moment::Revision(first.cast_unsigned()))
        .await;
    assert_eq!(kept.unwrap().unwrap().value, "old");
}

simulated!(a_compaction_refuses_etcd_clients_and_keeps_the_history);

async fn pages_are_never_shortened() {
    let (_cluster, client) = start(&[]).await;
    // The largest object of Kubernetes has 1 MiB of data, and metadata.
    let value = Bytes::from(vec![b'v'; 1_400_000]);
    for number in 0..10 {
        client
            .call(Put::new(format!("k{number}"), value.clone()))
            .await
            .unwrap();
    }
    let mut lengths = Vec::new();
    let range = Range {
        limit: 7,
        ..Range::prefix("k")
    };
    client
        .pages(range, |page| lengths.push(page.pairs.len()))
        .await
        .unwrap();
    assert_eq!(lengths, [7, 3]);
}

simulated!(pages_are_never_shortened);

async fn an_error_says_how_to_create_the_namespace() {
    let cluster = Cluster::single(&[]).await;
    let (client, advice) = (cluster.grpc(0), "`raftctl ns create etcd --etcd`");
    assert_fails(client.call(Put::new("k", "v")).await, 9, advice);
    assert_fails(client.call(Range::key("k")).await, 9, advice);
    assert_fails(client.call(Grant { id: 0, ttl: 5 }).await, 9, advice);
    assert_fails(client.watch(Watch::key("k")).await.map(drop), 9, advice);
    // An ordinary namespace with that name is not opened to them.
    cluster
        .client()
        .await
        .namespace(NAMESPACE)
        .put("k", "v")
        .await
        .unwrap();
    assert_fails(client.call(Range::key("k")).await, 9, advice);
}

simulated!(an_error_says_how_to_create_the_namespace);

async fn a_bad_request_changes_nothing_and_keeps_its_connection() {
    let (_cluster, client) = start(&[]).await;
    let put = Put::new("k", "v").encoded().1;
    let changed = |at: usize, byte| Bytes::from([&put[..at], &[byte], &put[at + 1..]].concat());
    for (body, code, text) in [
        (Bytes::new(), 3, "malformed"),
        (put.slice(..put.len() - 1), 3, "malformed"),
        ([&put[..], &put].concat().into(), 3, "more than one message"),
        (changed(6, 100), 3, "malformed"),
        (changed(0, 1), 12, "turn compression off"),
        (changed(1, 0xff), 3, "request is too large"),
        (
            Put::new("k", vec![0; 1_600_000]).encoded().1,
            3,
            "request is too large",
        ),
        (Put::new(vec![b'k'; 5000], "v").encoded().1, 3, "key"),
        (Put::new("", "v").encoded().1, 3, "key is not provided"),
        (
            Put::new("k", "v").with_lease(7).encoded().1,
            5,
            "lease not found",
        ),
    ] {
        assert_fails(client.send(Put::PATH, body).await, code, text);
    }
    let twice = Txn::of([Put::new("k", "1"), Put::new("k", "2")]);
    assert_fails(client.call(twice).await, 3, "duplicate key");
    for (path, advice) in [
        ("Cluster/MemberAdd", "`raftctl members`"),
        ("Auth/UserAdd", "`raftctl user`"),
        ("Maintenance/Snapshot", "`raftctl snapshot save FILE`"),
        ("KV/Unknown", "`raftctl --help`"),
    ] {
        assert_fails(
            client
                .send(&format!("/etcdserverpb.{path}"), framed(&[]))
                .await,
            12,
            advice,
        );
    }
    assert_eq!(client.call(Range::prefix("")).await.unwrap().count, 0);
}

simulated!(a_bad_request_changes_nothing_and_keeps_its_connection);

async fn json_has_the_form_of_the_gateway() {
    let (cluster, _) = start(&[]).await;
    let mut http = Http::new(cluster.address(cluster.follower().await));
    let mut send = async |method, path: &str, body: &str| {
        let response = http.send(method, path, &[], body.to_owned()).await.unwrap();
        let mut reply: Value = serde_json::from_slice(response.body()).unwrap();
        reply.as_object_mut().unwrap().remove("header");
        (response.status().as_u16(), reply)
    };
    let mut post = async |path: &str, body: &str| send(Method::POST, path, body).await;
    let granted = post("/v3/lease/grant", r#"{"TTL": 60, "ID": "7"}"#).await;
    assert_eq!(granted, (200, json!({"ID": "7", "TTL": "60"})));
    let put = r#"{"compare": [{"key": "aw==", "target": "CREATE", "createRevision": 0}],
        "success": [{"requestPut": {"key": "aw==", "value": "dg==", "lease": 7}}]}"#;
    assert_eq!(post("/v3beta/kv/txn", put).await.1["succeeded"], true);
    let found = post("/v3/kv/range", r#"{"key": "aw=="}"#).await.1;
    let (pair, revision) = (&found["kvs"][0], &found["kvs"][0]["mod_revision"]);
    let expected = json!({
        "key": "aw==", "value": "dg==", "version": "1", "lease": "7", "create_revision": revision, "mod_revision": revision,
    });
    assert_eq!((pair, &found["count"]), (&expected, &json!("1")));
    let renewed = post("/v3/lease/keepalive", r#"{"ID": 7}"#).await.1;
    assert_eq!(renewed["result"]["TTL"], "60");
    assert_eq!(
        post("/v3/lease/timetolive", r#"{"ID": 8}"#).await.1["TTL"],
        "-1"
    );
    let members = post("/v3/cluster/member/list", "").await.1;
    assert_eq!(members["members"].as_array().unwrap().len(), 3);

    let (status, error) = post("/v3/kv/put", r#"{"key": "not base64"}"#).await;
    assert_eq!((status, &error["code"]), (400, &json!(3)));
    assert!(
        error["message"]
            .as_str()
            .unwrap()
            .ends_with("key: expected base64"),
        "{error}"
    );
    assert_eq!(send(Method::GET, "/v3/kv/put", "").await.0, 405);
    assert_eq!(
        send(Method::GET, "/version", "").await.1["etcdserver"],
        "3.5.30"
    );
    assert_eq!(send(Method::GET, "/health", "").await.1["health"], "true");
}

simulated!(json_has_the_form_of_the_gateway);
