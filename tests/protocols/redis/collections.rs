//! Collections expire like other keys, and may be larger than a value.

use crate::harness::{
    cluster::{Cluster, wait_for},
    resp::{Client, command, eval},
};

async fn an_expired_collection_leaves_no_element_behind() {
    let cluster = Cluster::start(&[]).await;
    let mut client = Client::connect(cluster.address(cluster.follower().await));
    for (add, read, expected) in [
        ("RPUSH k", "LRANGE k 0 -1", "[new]"),
        ("SADD k", "SMEMBERS k", "[new]"),
        ("ZADD k 1", "ZRANGE k 0 -1", "[new]"),
        ("XADD k 1-* f", "XRANGE k - +", "[[1-0 [f new]]]"),
    ] {
        client.run(&format!("DEL k; {add} a; EXPIRE k 1000; {add} b"));
        let ttl: i64 = client.run("TTL k").parse().expect("number");
        assert!((900..=1000).contains(&ttl), "{add} leaves {ttl} s");
        assert_eq!(client.run("PEXPIRE k 20"), "1");
        wait_for("the key expires", async || {
            (client.run(read) == "[]").then_some(())
        })
        .await;
        client.run(&format!("{add} new"));
        assert_eq!(
            client.run(&format!("{read}; TTL k")),
            format!("{expected}; -1")
        );
    }
}

simulated!(an_expired_collection_leaves_no_element_behind);

async fn a_hash_may_be_larger_than_a_value() {
    let cluster = Cluster::start(&[]).await;
    let mut client = Client::connect(cluster.address(cluster.follower().await));
    let value = "v".repeat(600_000);
    let stored = client.run(&format!(
        "HSET h a {value}; EXPIRE h 1000; HSET h b {value}"
    ));
    assert_eq!(stored, "1; 1; 1");
    let found = client.run("TYPE h; HVALS h; PERSIST h");
    assert_eq!(found, "hash; [600000 bytes 600000 bytes]; 1");
}

simulated!(a_hash_may_be_larger_than_a_value);

#[tokio::test]
async fn no_command_changes_a_hash_as_a_string_or_a_string_as_a_hash() {
    let cluster = Cluster::single(&[]).await;
    let mut client = Client::connect(cluster.address(0));
    client.run(r#"HSET hash a 1; SET text {"a":"1"}"#);

    for command in [
        "APPEND hash x",
        "SETRANGE hash 0 x",
        "SETBIT hash 0 1",
        "BITFIELD hash SET u8 0 1",
        "INCR hash",
        "INCRBYFLOAT hash 1",
        "GETSET hash x",
        "SET hash x GET",
        "SET hash x GET EXAT 2100000000",
        "GETDEL hash",
        "BITOP NOT inverted hash",
        "GETEX hash EX 100",
        "GETEX hash EXAT 2100000000",
        "HSET text b 2",
        "HSETNX text b 2",
        "HDEL text a",
        "HINCRBY text a 1",
        "HINCRBYFLOAT text a 1",
    ] {
        let script = format!("return redis.pcall('{}')", command.replace(' ', "', '"));
        for reply in [
            client.run(command),
            client.pipeline(&[eval(&script)]).concat(),
        ] {
            assert!(reply.starts_with("-WRONGTYPE "), "{command}: {reply}");
        }
    }
    assert_eq!(
        client.run("HGETALL hash; TTL hash; GET text"),
        r#"[a 1]; -1; {"a":"1"}"#
    );

    // A plain SET replaces a key of any type.
    assert_eq!(client.run("SET hash x; TYPE hash"), "OK; string");
}

#[tokio::test]
async fn xread_returns_all_items_unless_it_blocks() {
    let cluster = Cluster::single(&[]).await;
    let mut client = Client::connect(cluster.address(0));
    let add = |id| command(&format!("XADD log {id} f v"));
    client.pipeline(&Vec::from_iter((1..=10_001).map(add)));

    let mut count = |command: &str| client.run(command).matches("[f v]").count();
    assert_eq!(count("XREAD STREAMS log 0"), 10_001);
    assert_eq!(count("XREAD COUNT 9000 STREAMS log a b 0 0 0"), 9000);
    assert_eq!(count("XREAD BLOCK 0 STREAMS log 0"), 10_000);
}
