//! The rights of scripts and subscribers, and the databases of users.

use common::transport::{Credentials, Socket, connect};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    time::timeout,
};

use super::{Connections, start, user};
use crate::harness::cluster::{DEFAULT_TIMEOUT, wait_for};

#[tokio::test]
async fn a_script_needs_its_own_grant_and_those_of_its_keys() {
    let cluster = start().await;
    let address = cluster.address(cluster.follower().await).to_owned();
    let writer = user(&cluster, "writer", &["write:*"]);
    let mut writer = Connections::open(&address, &writer).await;
    for command in [
        "EVAL return 0",
        "EVAL_RO return 0",
        "SCRIPT LOAD return",
        "SCRIPT FLUSH",
    ] {
        let reply = writer.redis(&[command]).await;
        assert!(reply.starts_with("-NOPERM "), "{command}: {reply}");
    }
    let queued = writer.redis(&["MULTI", "EVAL return 0", "EXEC"]).await;
    assert!(queued.contains("NOPERM "), "{queued}");
    let stored = writer.redis(&["SELECT own", "SET secret hidden"]).await;
    assert_eq!(stored, "+OK\r\n+OK\r\n");

    let ada = user(&cluster, "ada", &["script", "write:own/k-"]);
    let mut ada = Connections::open(&address, &ada).await;
    let allowed = ["SELECT own", "EVAL return(redis.call('INCR','k-1')) 0"];
    assert_eq!(ada.redis(&allowed).await, "+OK\r\n:1\r\n");
    for script in [
        "return(redis.call('GET',KEYS[1])) 1 secret",
        "return(redis.call('GET','secret')) 0",
        "return(redis.call('DEL','secret')) 0",
        "return(redis.call('RENAME','secret','k-2')) 0",
        "return(redis.call('KEYS','*')) 0",
        "return(redis.call('PUBLISH','secret','1')) 0",
        "redis.call('SELECT','other')return(redis.call('INCR','k-1')) 0",
    ] {
        let reply = ada.redis(&[&format!("EVAL {script}")]).await;
        assert!(reply.starts_with("-NOPERM "), "{script}: {reply}");
    }
    assert_eq!(writer.redis(&["GET secret"]).await, "$6\r\nhidden\r\n");
}

#[tokio::test]
async fn scan_and_msetnx_in_a_transaction_need_only_the_grants_of_their_keys() {
    let cluster = start().await;
    let address = cluster.address(cluster.follower().await).to_owned();
    let ada = user(&cluster, "ada", &["write:own/k-"]);
    let mut ada = Connections::open(&address, &ada).await;
    for (command, expected) in [
        ("MSETNX k-1 a secret b", "NOPERM "),
        ("MSETNX k-1 a k-2 b", "*1\r\n:1\r\n"),
        ("SCAN 0", "NOPERM "),
        ("SCAN 0 MATCH k-*", "k-2"),
    ] {
        let replies = ada.redis(&["SELECT own", "MULTI", command, "EXEC"]).await;
        assert!(replies.contains(expected), "{command}: {replies}");
    }
}

#[tokio::test]
async fn commands_and_scripts_use_the_databases_of_their_user() {
    let cluster = start().await;
    let follower = cluster.follower().await;
    let ada = user(&cluster, "ada", &["script", "write:own", "write:other"]);
    let arguments = ["user", "set", "ada", "--databases", "other,own"];
    assert_eq!(cluster.raftctl(follower).run(&arguments).code, 0);
    cluster.synced(follower).await;

    let mut ada = Connections::open(cluster.address(follower), &ada).await;
    let replies = ada.redis(&[
        "INCR visits",
        "EVAL redis.call('SELECT','1')return(redis.call('INCRBY','visits',5)) 0",
        "SELECT 1",
        "INCR visits",
        "SELECT other",
        "INCR visits",
    ]);
    assert_eq!(replies.await, ":1\r\n:5\r\n+OK\r\n:6\r\n+OK\r\n:2\r\n");
}

#[tokio::test]
async fn a_subscriber_needs_the_right_to_read_its_channels() {
    let cluster = start().await;
    let address = cluster.address(cluster.follower().await).to_owned();
    let ada = user(&cluster, "ada", &["read:own/k-"]);
    let mut ada = Connections::open(&address, &ada).await;
    for (namespace, command, is_allowed) in [
        ("own", "SUBSCRIBE k-1", true),
        ("own", "SUBSCRIBE k-1 l", false),
        ("other", "SUBSCRIBE k-1", false),
        ("own", "SSUBSCRIBE k-1", true),
        ("own", "SSUBSCRIBE l", false),
        ("own", "PSUBSCRIBE k-*", true),
        ("own", "PSUBSCRIBE k*", false),
        ("own", "SUBSCRIBE +4930123456", false),
        ("own", "SSUBSCRIBE +switch-master", false),
        ("own", "PUBSUB NUMSUB k-1", true),
        ("own", "PUBSUB NUMSUB l", false),
        ("own", "PUBSUB CHANNELS k-*", true),
        ("own", "PUBSUB CHANNELS", false),
    ] {
        let select = format!("SELECT {namespace}");
        // A connection with subscriptions accepts no other commands.
        let commands = [
            &select,
            command,
            "UNSUBSCRIBE",
            "PUNSUBSCRIBE",
            "SUNSUBSCRIBE",
        ];
        let replies = ada.redis(&commands).await;
        let expected = if is_allowed {
            "+OK\r\n*"
        } else {
            "+OK\r\n-NOPERM "
        };
        assert!(replies.starts_with(expected), "{command}: {replies}");
    }
}

/// Reads lines until one is `last`, and returns them.
async fn read_until(socket: &mut BufReader<Socket>, last: &str) -> String {
    let mut lines = String::new();
    while !lines.ends_with(&format!("\n{last}\r\n")) {
        let read = timeout(DEFAULT_TIMEOUT, socket.read_line(&mut lines)).await;
        assert!(matches!(read, Ok(Ok(1..))), "no {last} in {lines}");
    }
    lines
}

#[tokio::test]
async fn any_user_hears_of_a_failover_and_of_nothing_else() {
    let mut cluster = start().await;
    cluster.settled().await;
    let owner = user(&cluster, "owner", &["write:own"]);
    let ada = user(&cluster, "ada", &["read:own/k-"]);
    let address = cluster.address(0).to_owned();
    let mut owner = Connections::open(&address, &owner).await;
    let notify = ["CONFIG SET notify-keyspace-events KEA"];
    assert_eq!(owner.redis(&notify).await, "+OK\r\n");

    // These are the subscriptions of go-redis, node-redis and Lettuce.
    let mut subscribers = Vec::new();
    for (command, event) in [
        (
            "SUBSCRIBE +switch-master +replica-reconf-done",
            "+switch-master",
        ),
        (
            "PSUBSCRIBE switch-master [-+]sdown +slave +sentinel [-+]odown +slave-reconf-done",
            "+sdown",
        ),
        ("PSUBSCRIBE *", "+switch-master"),
    ] {
        let socket = connect(&address, Some(&Credentials::new(ada.clone()))).await;
        let mut socket = BufReader::new(socket.expect("connection"));
        let request = format!("AUTH {}\r\n{command}\r\nPING end\r\n", ada.reveal());
        socket.write_all(request.as_bytes()).await.expect("request");

        let replies = read_until(&mut socket, "end").await;
        assert!(!replies.contains("NOPERM"), "{replies}");
        subscribers.push((socket, event));
    }

    for channel in ["news", "+replica-reconf-done", "+slave", "+odown"] {
        let reply = owner.redis(&[&format!("PUBLISH {channel} secret")]).await;
        assert_eq!(reply, ":0\r\n");
    }
    assert_eq!(owner.redis(&["SET secret 1"]).await, "+OK\r\n");

    // The last member is the master.
    cluster.member(2).kill();
    for (mut socket, event) in subscribers {
        let heard = read_until(&mut socket, event).await;
        assert!(!heard.contains("secret"), "{heard}");
    }
}

#[tokio::test]
async fn a_subscriber_gets_messages_only_from_databases_that_it_may_read() {
    let cluster = start().await;
    let address = cluster.address(cluster.follower().await).to_owned();
    let writer = user(&cluster, "writer", &["write:*"]);
    let ada = user(&cluster, "ada", &["read:default", "read:1/k-", "read:2/l-"]);
    let mut writer = Connections::open(&address, &writer).await;
    let mut ada = Connections::open(&address, &ada).await;
    // Only version 3 of the protocol lets a subscriber send other commands.
    ada.redis(&["HELLO 3", "SUBSCRIBE k-1"]).await;

    let commands = [
        "SELECT 2",
        "PUBLISH k-1 secret",
        "SELECT 1",
        "PUBLISH k-1 public",
    ];
    assert_eq!(writer.redis(&commands).await, "+OK\r\n:0\r\n+OK\r\n:1\r\n");

    // The name of the channel is for those who may read the subscriber's own database.
    let guest = user(&cluster, "guest", &["read:1"]);
    let mut guest = Connections::open(&address, &guest).await;
    assert_eq!(guest.redis(&["PUBSUB CHANNELS"]).await, "*0\r\n");
    assert!(writer.redis(&["PUBSUB CHANNELS"]).await.contains("k-1"));

    let received = ada.redis(&["UNSUBSCRIBE"]).await;
    assert!(
        received.contains("public") && !received.contains("secret"),
        "{received}"
    );
}

#[tokio::test]
async fn open_connections_follow_the_grants_and_the_databases_of_their_user() {
    let cluster = start().await;
    let follower = cluster.follower().await;
    let address = cluster.address(follower).to_owned();
    let writer = user(&cluster, "writer", &["write:*"]);
    let ada = user(&cluster, "ada", &["write:default", "write:other"]);
    let change = |arguments: &str| {
        let arguments = Vec::from_iter("user set ada".split(' ').chain(arguments.split(' ')));
        let run = cluster.raftctl(follower).run(&arguments);
        assert_eq!(run.code, 0, "{run:?}");
    };

    let socket = connect(&address, Some(&Credentials::new(ada.clone()))).await;
    let mut socket = BufReader::new(socket.expect("connection"));
    let request = format!("AUTH {}\r\nSUBSCRIBE news\r\nPING end\r\n", ada.reveal());
    socket.write_all(request.as_bytes()).await.expect("request");
    read_until(&mut socket, "end").await;

    // The subscriber sends nothing more.
    change("write:default write:other read:1");
    wait_for(
        "the subscriber gets a message from database 1",
        async || {
            let mut writer = Connections::open(&address, &writer).await;
            let replies = writer.redis(&["SELECT 1", "PUBLISH news granted"]).await;
            replies.ends_with(":1\r\n").then_some(())
        },
    )
    .await;
    read_until(&mut socket, "granted").await;

    let mut by_number = Connections::open(&address, &ada).await;
    let mut by_name = Connections::open(&address, &ada).await;
    assert_eq!(by_number.redis(&["INCR visits"]).await, ":1\r\n");
    assert_eq!(by_name.redis(&["SELECT default"]).await, "+OK\r\n");
    let socket = connect(&address, Some(&Credentials::new(ada.clone()))).await;
    let mut watcher = BufReader::new(socket.expect("connection"));
    let request = format!("AUTH {}\r\nWATCH visits\r\nPING end\r\n", ada.reveal());
    watcher
        .write_all(request.as_bytes())
        .await
        .expect("request");
    read_until(&mut watcher, "end").await;

    change("--databases other");
    cluster.synced(follower).await;
    let request = b"MULTI\r\nSET visits 100\r\nEXEC\r\n";
    watcher.write_all(request).await.expect("request");
    let read = watcher.read_line(&mut String::new()).await;
    assert!(!matches!(read, Ok(1..)), "the connection is closed");
    assert_eq!(by_number.redis(&["INCRBY visits 5"]).await, ":5\r\n");
    assert_eq!(by_name.redis(&["INCR visits"]).await, ":2\r\n");
}
