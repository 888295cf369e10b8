//! Collections expire and count for quotas like other keys.

use crate::harness::{
    cluster::{Cluster, wait_for},
    resp::Client,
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

#[tokio::test]
async fn elements_count_for_the_quotas() {
    let cluster = Cluster::start(&[]).await;
    let quotas = [
        "ns",
        "create",
        "small",
        "--max-keys",
        "1",
        "--max-bytes",
        "10KiB",
    ];
    let created = cluster.raftctl(0).run(&quotas);
    assert_eq!(created.code, 0, "{}", created.stderr);
    let mut client = Client::connect(cluster.address(cluster.follower().await));
    let value = "v".repeat(4000);
    let push = format!("RPUSH list {value}");
    assert_eq!(
        client.run(&format!("SELECT small; {push}; {push}")),
        "OK; 1; 2"
    );
    for command in [
        format!("RPUSH list short {value}"),
        format!("EVAL redis.call('RPUSH','list',ARGV[1]) 0 {value}"),
        "SADD set a".to_owned(),
    ] {
        let reply = client.run(&command);
        assert!(reply.starts_with("-OOM "), "{command:.40}: {reply}");
    }
    let replies = client.run(&format!("LLEN list; LPOP list; {push}"));
    assert_eq!(replies, "2; 4000 bytes; 2");
}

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
