//! Blocking commands wait on a follower, and other members change their keys.

use std::time::{Duration, Instant};

use crate::harness::{
    cluster::{Cluster, wait_for},
    resp::Client,
};

/// Waits until a member has this many blocked clients.
async fn blocked(address: &str, count: usize) {
    let mut client = Client::connect(address);
    let line = format!("blocked_clients:{count}\r\n");
    wait_for(&line, async || {
        client.run("INFO clients").contains(&line).then_some(())
    })
    .await;
}

/// Returns the only blocked client of a member.
async fn waiting(address: &str, command: &str) -> Client {
    blocked(address, 0).await;
    let mut client = Client::connect(address);
    client.send(command);
    blocked(address, 1).await;
    client
}

/// Returns a cluster, the address of a follower, and a client of the other follower.
async fn start() -> (Cluster, String, Client) {
    let cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let address = cluster.address((leader + 1) % 3).to_owned();
    let other = Client::connect(cluster.address((leader + 2) % 3));
    (cluster, address, other)
}

async fn a_write_through_another_member_wakes_a_client() {
    let (_cluster, address, mut other) = start().await;
    for (command, write, reply) in [
        ("BLPOP empty list 0", "RPUSH list a", "[list a]"),
        ("BLMOVE list taken LEFT LEFT 0", "RPUSH list b", "b"),
        ("BZPOPMIN zset 0", "ZADD zset 2 d 1 c", "[zset c 1]"),
        (
            "XREAD BLOCK 0 STREAMS stream $",
            "XADD stream 1-1 f v",
            "[[stream [[1-1 [f v]]]]]",
        ),
    ] {
        let mut client = waiting(&address, command).await;
        other.run(write);
        assert_eq!(client.receive(), reply, "{command}");
    }
    let left = other.run("EXISTS list; LRANGE taken 0 -1; ZRANGE zset 0 -1; XLEN stream");
    assert_eq!(left, "0; [b]; [d]; 1");
}

simulated!(a_write_through_another_member_wakes_a_client);

async fn each_item_wakes_one_consumer_of_each_group() {
    let (_cluster, address, mut other) = start().await;
    assert_eq!(
        other.run("XGROUP CREATE s a $ MKSTREAM; XGROUP CREATE s b $"),
        "OK; OK"
    );
    let mut consumers = Vec::new();
    for name in ["a first", "a second", "b only"] {
        let mut client = Client::connect(&address);
        client.send(&format!("XREADGROUP GROUP {name} BLOCK 0 STREAMS s >"));
        consumers.push(client);
        blocked(&address, consumers.len()).await;
    }
    other.run("XADD s 1-1 f v");
    for index in [0, 2] {
        assert_eq!(consumers[index].receive(), "[[s [[1-1 [f v]]]]]");
    }
    blocked(&address, 1).await;
    assert_eq!(
        other.run("XPENDING s a; XGROUP DESTROY s a"),
        "[1 1-1 1-1 [[first 1]]]; 1"
    );
    assert!(consumers[1].receive().starts_with("-NOGROUP"));
}

simulated!(each_item_wakes_one_consumer_of_each_group);

async fn a_subscriber_gets_messages_while_it_blocks() {
    let (_cluster, address, mut other) = start().await;
    let mut client = Client::connect(&address);
    client.run("HELLO 3; SUBSCRIBE orders");
    client.send("BLPOP jobs 0");
    blocked(&address, 1).await;
    other.run("PUBLISH orders stop");
    assert!(client.receive().contains("stop"));
    other.run("RPUSH jobs a");
    assert_eq!(client.receive(), "[jobs a]");
}

simulated!(a_subscriber_gets_messages_while_it_blocks);

async fn a_client_that_stopped_waiting_takes_no_element() {
    let (_cluster, address, mut other) = start().await;
    let mut late = Client::connect(&address);
    for command in ["BLPOP list 0.1", "XREAD BLOCK 100 STREAMS stream $"] {
        let began = Instant::now();
        assert_eq!(late.run(command), "nil");
        assert!(began.elapsed() >= Duration::from_millis(100), "{command}");
    }
    drop(waiting(&address, "BLPOP list 0").await);

    // Either of them would be before this one in the line.
    let mut next = waiting(&address, "BLPOP list 0").await;
    assert_eq!(other.run("RPUSH list a b"), "2");
    assert_eq!(next.receive(), "[list a]");
    assert_eq!(late.run("LRANGE list 0 -1"), "[b]");
}

simulated!(a_client_that_stopped_waiting_takes_no_element);

#[tokio::test]
async fn a_client_keeps_waiting_when_the_leader_is_killed() {
    let (mut cluster, address, mut other) = start().await;
    let mut client = waiting(&address, "BLPOP list 0").await;
    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    cluster.leader().await;
    assert_eq!(other.run("RPUSH list a b"), "2");
    assert_eq!(client.receive(), "[list a]");
    assert_eq!(other.run("LRANGE list 0 -1"), "[b]");
}
