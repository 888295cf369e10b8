//! Collections expire like other keys, and may be larger than a value.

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
