//! The rights of scripts and subscribers.

use super::{Connections, start, user};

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
