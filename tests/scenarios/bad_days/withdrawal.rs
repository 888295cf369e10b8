//! A client that leaves withdraws the write that its member has not sent. One that was sent is audited.

use std::time::{Duration, Instant};

use common::{
    protocol::Command,
    protocol::{DataRequest, DataResponse},
    transport::{Connection, Hello, HelloReply, Service, framed, reframe},
    types::Put,
};
use futures::{SinkExt, StreamExt};
use tarpc::{ClientMessage, Request, Response};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::world::{JOBS, World};
use crate::{
    compatibility::levels::{LATEST, found_at_level},
    harness::{
        cluster::{Access, Cluster, DEFAULT_TIMEOUT, FAST_ELECTIONS, wait_for, within},
        resp::Client,
        seed,
        simulation::{machine, set_apply_time},
    },
};

#[tokio::test]
async fn a_closed_connection_ends_a_write_that_waits_for_a_leader() {
    let mut cluster = Cluster::start_many(2, &FAST_ELECTIONS).await;
    cluster.kill_all();
    cluster.member(0).start();
    wait_for("the member runs without a leader", async || {
        let status = cluster.status(0).await?;
        (status.members.len() == 2 && status.leader.is_none()).then_some(())
    })
    .await;
    let connect = async || {
        TcpStream::connect(cluster.address(0))
            .await
            .expect("connection")
    };

    let mut native: Connection<HelloReply, Hello> = framed(connect().await.into(), 1 << 20);
    native
        .send(Hello::new(Service::Data, false))
        .await
        .expect("hello");
    native.next().await.expect("reply").expect("welcome");
    let mut native: Connection<Response<DataResponse>, ClientMessage<DataRequest>> =
        reframe(native, 1 << 20);
    let request = Request {
        context: within(DEFAULT_TIMEOUT),
        id: 1,
        message: DataRequest::Write {
            on_behalf_of: None,
            tag: None,
            command: Put::new("default", "native", "v").into(),
        },
    };
    native
        .send(ClientMessage::Request(request))
        .await
        .expect("request");
    native.close().await.expect("end");
    // A write that kept waiting would get an error at its deadline.
    let reply = native.next().await;
    assert!(reply.is_none(), "{reply:?}");

    let mut http = connect().await;
    let put = "PUT /v1/kv/default/http?timeout=60s HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nv";
    http.write_all(put.as_bytes()).await.expect("request");
    http.shutdown().await.expect("end");
    let mut response = String::new();
    http.read_to_string(&mut response).await.expect("end");
    assert_eq!(response, "");

    cluster.member(1).start();
    cluster.settled().await;
    let space = cluster.client().await.namespace("default");
    space.put("later", "v").await.expect("put");
    assert_eq!(space.count("").await, Ok(1));
}

async fn a_write_is_audited_after_its_client_has_left() {
    let mut cluster = Access::Closed.start(2, &[]).await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let direct = cluster.direct(leader).await;
    cluster.member(1 - leader).pause();
    let put = direct.put("late", "k", "v");
    let waited = tokio::time::timeout(Duration::from_millis(200), put).await;
    assert!(waited.is_err(), "{waited:?}");
    drop(direct);
    tokio::time::sleep(Duration::from_millis(200)).await;
    cluster.member(1 - leader).resume();
    wait_for("the new namespace has its line", async || {
        let lines = cluster.members()[leader].events("create namespace");
        lines.iter().any(|it| it["subject"] == "late").then_some(())
    })
    .await;
}

simulated!(a_write_is_audited_after_its_client_has_left);

async fn the_finish_of_an_upgrade_is_audited_after_its_timeout() {
    let cluster = found_at_level(LATEST - 1, true, &[]).await;
    cluster.settled().await;
    let member = &cluster.members()[0];
    let data = cluster.direct(0).await.data;

    // The entry reaches the log in time, but is applied only after the request has timed out.
    set_apply_time(machine(member), Duration::from_secs(2));
    let raise = Command::RaiseLevel(LATEST);
    let reply = data
        .write(within(Duration::from_secs(1)), None, None, raise)
        .await;
    assert!(!matches!(reply, Ok(Ok(_))), "{reply:?}");
    set_apply_time(machine(member), Duration::ZERO);

    wait_for("the audit log has the result", async || {
        let lines = member.events("finish upgrade");
        let has_result = lines.iter().any(|line| line["result"] == "ok");
        has_result.then_some(())
    })
    .await;
}

simulated!(the_finish_of_an_upgrade_is_audited_after_its_timeout);

async fn no_command_waits_for_a_leader_that_was_replaced() {
    let mut world = World::start(seed()).await;
    world.reset().await;
    let old = world.cluster.leader().await;
    world.member = (old + 1) % 3;
    let mut workers = Vec::new();
    for _ in 0..4 {
        workers.push(world.redis().await);
    }
    assert_eq!(workers[0].run("INCR a:n0").await, "10");
    let before = world.cluster.status(world.member).await.expect("status");
    world.cluster.member(old).pause();
    wait_for("the member knows the next leader", async || {
        let leader = world.cluster.status(world.member).await?.leader;
        leader.filter(|_| leader != before.leader)
    })
    .await;
    // Each worker leaves after its timeout. The time is simulated.
    let mut taken = 0;
    for mut worker in workers {
        let pop = tokio::time::timeout(Duration::from_millis(500), worker.run("BLPOP a:ready 1"));
        taken += usize::from(pop.await.is_ok());
    }
    let left = world.redis().await.run("LLEN a:ready").await;
    assert_eq!(left, (JOBS - taken).to_string());
}

simulated!(no_command_waits_for_a_leader_that_was_replaced);

async fn a_forwarded_read_moves_to_the_next_leader() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let (old, follower) = (cluster.leader().await, cluster.follower().await);
    let mut redis = Client::connect(cluster.address(follower));
    assert_eq!(redis.run("SET k v"), "OK");
    // The election takes longer than the wait for a read index, so the follower forwards the read.
    cluster.member(old).pause();
    let began = Instant::now();
    assert_eq!(redis.run("GET k"), "v");
    // The time is simulated.
    assert!(began.elapsed() < Duration::from_secs(5));
}

simulated!(a_forwarded_read_moves_to_the_next_leader);
