//! Large requests and responses take a limited amount of memory, however many there are.

use bytes::Bytes;
use futures::future::join_all;
use hyper::Method;
use serde_json::json;

use crate::harness::cluster::{Cluster, Http};

/// The most that a member may take.
const MEMORY: u64 = 300 << 20;

async fn send(address: &str, method: Method, path: &str, body: impl Into<Bytes>) -> (u16, Bytes) {
    let response = Http::new(address).send(method, path, &[], body).await;
    let response = response.expect("response");
    (response.status().as_u16(), response.into_body())
}

#[tokio::test]
async fn a_count_reads_each_key_once() {
    let cluster = Cluster::start(&[]).await;
    let follower = cluster.follower().await;
    let space = cluster.client().await.namespace("default");
    space.put("text", vec![b'x'; 1 << 20]).await.expect("put");
    let keys: Vec<String> = (0..300).map(|number| format!("day-{number}")).collect();
    for (key, item) in [(&keys[0], "a"), (&keys[150], "b"), (&keys[299], "c")] {
        space.hll_add(key.clone(), [item]).await.expect("add");
    }
    let count = async |items: Vec<String>| {
        let (path, body) = ("/v1/kv/default/day-0?op=hll-count", json!({"items": items}));
        send(
            cluster.address(follower),
            Method::POST,
            path,
            body.to_string(),
        )
        .await
    };
    assert_eq!(count(keys).await, (200, r#"{"count":3}"#.into()));
    assert_eq!(count(vec!["text".to_owned(); 450]).await.0, 409);
    let too_many = (0..=10_000).map(|number| number.to_string());
    assert_eq!(count(too_many.collect()).await.0, 413);
    let peak = cluster.members()[follower].peak_memory();
    assert!(peak < MEMORY, "{peak} bytes");
}

#[tokio::test]
async fn many_large_uploads_and_downloads_wait_for_their_turn() {
    const CLIENTS: usize = 300;
    let mut cluster = Cluster::prepare(1, &[]);
    // The pools of a larger member may hold all of them.
    cluster.member(0).limit_memory(512 << 20);
    let cluster = cluster.started().await;
    let (address, path) = (cluster.address(0), "/v1/kv/default/k");
    let value = Bytes::from(vec![b'x'; 1 << 20]);
    assert_eq!(send(address, Method::PUT, path, value.clone()).await.0, 201);
    // The member reads each of these bodies, but its log does not grow.
    let invalid = format!("{path}?no_ttl&keep_ttl");
    let uploads = (0..CLIENTS).map(|_| send(address, Method::PUT, &invalid, value.clone()));
    assert!(join_all(uploads).await.iter().all(|it| it.0 == 400));
    let download = async |_| send(address, Method::GET, path, "").await == (200, value.clone());
    let downloads = join_all((0..CLIENTS).map(download)).await;
    assert_eq!(downloads, [true; CLIENTS]);
    let peak = cluster.members()[0].peak_memory();
    assert!(peak < MEMORY, "{peak} bytes");
}
