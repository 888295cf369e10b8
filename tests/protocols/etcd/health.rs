//! Alarms and probes agree with what a write would get.

use bytes::Bytes;
use common::types::{Change, SetNamespace};
use hyper::Method;

use super::{assert_fails, start};
use crate::harness::{
    cluster::{Cluster, Http, wait_for},
    grpc::{Call, Grpc, NAMESPACE, messages::*},
};

/// Stores values until the cluster refuses one.
async fn fill(client: &Grpc, bytes: usize) {
    let value = Bytes::from(vec![0; bytes]);
    for number in 0.. {
        match client
            .call(Put::new(format!("k{number}"), value.clone()))
            .await
        {
            Ok(_) => {}
            refused => return assert_fails(refused, 8, "space exceeded"),
        }
    }
}

/// Waits until each member has the alarm or lacks it, and has this status at `/health`.
async fn await_health(cluster: &Cluster, has_alarm: bool, query: &str, status: u16) {
    for member in cluster.members() {
        let (mut http, path) = (Http::new(member.client()), format!("/health{query}"));
        wait_for("the member tells the truth", async || {
            let alarms = http.send(Method::POST, "/v3/maintenance/alarm", &[], "");
            let is_listed = String::from_utf8_lossy(alarms.await.ok()?.body()).contains("NOSPACE");
            let health = http.send(Method::GET, &path, &[], "").await.ok()?;
            (is_listed == has_alarm && health.status() == status).then_some(())
        })
        .await;
    }
}

async fn a_quota_raises_the_alarm_before_its_last_byte() {
    let (cluster, client) = start(&[]).await;
    let quota = SetNamespace {
        name: NAMESPACE.to_owned(),
        max_bytes: Change::Set(100_000),
        ..SetNamespace::default()
    };
    cluster.client().await.write(quota).await.unwrap();
    fill(&client, 3000).await;
    await_health(&cluster, true, "", 200).await;
    client.call(Delete::key("k0")).await.unwrap();
    await_health(&cluster, false, "", 200).await;
}

simulated!(a_quota_raises_the_alarm_before_its_last_byte);

async fn a_member_with_room_knows_that_the_cluster_is_full() {
    let mut cluster = Cluster::prepare(3, &[]);
    for (index, limit) in ["64MiB", "16MiB", "16MiB"].into_iter().enumerate() {
        cluster.member(index).set(&["--max-memory", limit]);
    }
    let cluster = cluster.started().await.with_etcd().await;
    let client = cluster.grpc(0);
    fill(&client, 500_000).await;
    await_health(&cluster, true, "", 503).await;
    await_health(&cluster, true, "?exclude=NOSPACE", 200).await;
    client.call(Delete::prefix("k")).await.unwrap();
    await_health(&cluster, false, "", 200).await;
}

simulated!(a_member_with_room_knows_that_the_cluster_is_full);

async fn grpc_over_http_1_is_told_its_cause() {
    let cluster = Cluster::single(&[]).await.with_etcd().await;
    let ((path, body), mut http) = (Put::new("k", "v").encoded(), Http::new(cluster.address(0)));
    let response = http.send(
        Method::POST,
        path,
        &[("content-type", "application/grpc")],
        body,
    );
    let response = response.await.unwrap();
    let message = response.headers()["grpc-message"].to_str().unwrap();
    assert!(message.contains("needs HTTP/2"), "{message}");
}

simulated!(grpc_over_http_1_is_told_its_cause);
