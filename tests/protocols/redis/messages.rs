//! Subscribers and publishers on different members.

use std::thread;

use crate::harness::{
    cluster::{Cluster, wait_for},
    resp::{Client, command, eval},
};

/// The number of messages from each member.
const MESSAGES: usize = 50;

fn subscribers(cluster: &Cluster) -> [Client; 3] {
    [0, 1, 2].map(|index| {
        let mut client = Client::connect(cluster.address(index));
        assert_eq!(client.run("SUBSCRIBE news"), "[subscribe news 1]");
        client
    })
}

#[tokio::test]
async fn all_members_deliver_messages_in_one_order() {
    let cluster = Cluster::start(&[]).await;
    let subscribers = subscribers(&cluster);
    thread::scope(|scope| {
        for index in 0..3 {
            let mut client = Client::connect(cluster.address(index));
            scope.spawn(move || {
                for number in 0..MESSAGES {
                    // It counts only the subscriber on this member.
                    assert_eq!(client.run(&format!("PUBLISH news {index}:{number}")), "1");
                }
            });
        }
    });
    let [first, second, third] =
        subscribers.map(|mut client| Vec::from_iter((0..3 * MESSAGES).map(|_| client.receive())));
    assert_eq!([&second, &third], [&first; 2]);
    for index in 0..3 {
        let start = format!("[message news {index}:");
        let own = first.iter().filter_map(|it| it.strip_prefix(&start));
        let sent = (0..MESSAGES).map(|number| format!("{number}]"));
        assert_eq!(Vec::from_iter(own), Vec::from_iter(sent));
    }
}

async fn only_a_transaction_that_runs_publishes() {
    let cluster = Cluster::start(&[]).await;
    let mut subscriber = Client::connect(cluster.address(0));
    assert_eq!(subscriber.run("PSUBSCRIBE n*"), "[psubscribe n* 1]");
    let mut client = Client::connect(cluster.address(1));
    let mut last_reply = |commands: &str| {
        let commands = Vec::from_iter(commands.split("; ").map(command));
        client.pipeline(&commands).pop().expect("reply")
    };
    assert_eq!(
        last_reply("WATCH k; SET k 1; MULTI; PUBLISH news aborted; EXEC"),
        "nil"
    );
    assert_eq!(
        last_reply("MULTI; PUBLISH news a; INCR k; PUBLISH notes b; EXEC"),
        "[0 2 0]"
    );
    assert_eq!(subscriber.receive(), "[pmessage n* news a]");
    assert_eq!(subscriber.receive(), "[pmessage n* notes b]");
}

simulated!(only_a_transaction_that_runs_publishes);

#[tokio::test]
async fn numbered_databases_share_their_channels() {
    let cluster = Cluster::single(&[]).await;
    let [mut numbered, mut named, mut client] = [0; 3].map(|_| Client::connect(cluster.address(0)));
    numbered.run("SELECT 3; SUBSCRIBE news; PSUBSCRIBE n*");
    named.run("SELECT carts; SUBSCRIBE news");

    assert_eq!(
        client.run("PUBSUB NUMSUB news; PUBSUB NUMPAT; PUBLISH news first"),
        "[news 1]; 1; 2"
    );
    assert_eq!(
        client.run("SELECT carts; PUBLISH news private; SELECT 15"),
        "OK; 1; OK"
    );
    let scripted = eval("return redis.call('PUBLISH', 'news', 'second')");
    assert_eq!(client.pipeline(&[scripted]), ["2"]);

    for content in ["first", "second"] {
        assert_eq!(numbered.receive(), format!("[message news {content}]"));
        assert_eq!(numbered.receive(), format!("[pmessage n* news {content}]"));
    }
    assert_eq!(named.receive(), "[message news private]");

    numbered.run("UNSUBSCRIBE; PUNSUBSCRIBE");
    assert_eq!(client.run("PUBLISH news third"), "0");
}

async fn pubsub_counts_the_subscribers_of_all_members() {
    let cluster = Cluster::start(&[]).await;
    let [_first, _second, third] = subscribers(&cluster);
    let mut client = Client::connect(cluster.address(0));
    let counted = client.run("PUBSUB NUMSUB news other; PUBSUB CHANNELS");
    assert_eq!(counted, "[news 3 other 0]; [news]");
    drop(third);
    wait_for("a closed connection does not count", async || {
        (client.run("PUBSUB NUMSUB news") == "[news 2]").then_some(())
    })
    .await;
}

simulated!(pubsub_counts_the_subscribers_of_all_members);

async fn notifications_reach_a_subscriber_of_any_database_and_member() {
    let cluster = Cluster::start(&[]).await;
    let (mut subscriber, mut client) = (
        Client::connect(cluster.address(0)),
        Client::connect(cluster.address(1)),
    );
    subscriber.run("SUBSCRIBE __keyevent@2__:expired; PSUBSCRIBE __keyspace@*__:cart:*");
    let replies = client.run(
        "SET cart:0 unannounced; CONFIG SET notify-keyspace-events KEghx; CONFIG GET notify-keyspace-events; \
         SELECT 2; SET cart:1 unannounced; HSET cart:2 tea 1; HSET other tea 1; PEXPIRE cart:2 1",
    );
    assert_eq!(
        replies,
        "OK; OK; [notify-keyspace-events ghxKE]; OK; OK; 1; 1; 1"
    );
    for event in ["hset", "expire", "expired"] {
        assert_eq!(
            subscriber.receive(),
            format!("[pmessage __keyspace@*__:cart:* __keyspace@2__:cart:2 {event}]")
        );
    }
    assert_eq!(
        subscriber.receive(),
        "[message __keyevent@2__:expired cart:2]"
    );
}

simulated!(notifications_reach_a_subscriber_of_any_database_and_member);

#[tokio::test]
async fn a_pattern_that_starts_with_a_wildcard_gets_notifications() {
    let cluster = Cluster::single(&[]).await;
    let [mut subscriber, mut client] = [0; 2].map(|_| Client::connect(cluster.address(0)));
    subscriber.run("PSUBSCRIBE *:del");
    client.run("CONFIG SET notify-keyspace-events EA; SELECT 2; SET k v; DEL k");
    assert_eq!(
        subscriber.receive(),
        "[pmessage *:del __keyevent@2__:del k]"
    );
}

async fn notifications_have_the_names_and_the_order_of_redis() {
    let cluster = Cluster::single(&[]).await;
    let [mut subscriber, mut client] = [0; 2].map(|_| Client::connect(cluster.address(0)));
    client.run("RPUSH l 2 1; MSET a 1 b 2; XADD s * f v; CONFIG SET notify-keyspace-events KAn");
    subscriber.run("PSUBSCRIBE __keyspace@0__:*");
    for (command, events) in [
        ("SORT l STORE a", "a sortstore"),
        ("SORT l STORE c", "c new, c sortstore"),
        ("SORT missing STORE c", "c del"),
        ("XADD s MAXLEN 2 * f v", "s xadd"),
        ("XADD s MAXLEN 2 * f v", "s xadd, s xtrim"),
        ("RENAME a b", "b new, a rename_from, b rename_to"),
        ("SETBIT c 99999 1", "c new, c setbit"),
    ] {
        client.run(command);
        for event in events.split(", ") {
            assert_eq!(
                subscriber.receive(),
                format!("[pmessage __keyspace@0__:* __keyspace@0__:{event}]"),
                "{command}"
            );
        }
    }
}

simulated!(notifications_have_the_names_and_the_order_of_redis);
