//! Caches evict keys at their quota, and when the memory is full.

use std::collections::BTreeSet;

use ::redis::Cmd;
use hyper::Method;

use crate::harness::{
    cluster::{Cluster, Http, wait_for},
    resp::{Client, command, eval},
};

/// Stores new keys in a namespace. Returns the different replies.
fn store(
    client: &mut Client,
    namespace: &str,
    keys: std::ops::Range<usize>,
    size: usize,
) -> BTreeSet<String> {
    let set = |key| command("SET").arg(key).arg("v".repeat(size)).to_owned();
    let commands: Vec<Cmd> = [command(&format!("SELECT {namespace}"))]
        .into_iter()
        .chain(keys.map(set))
        .collect();
    client.pipeline(&commands).into_iter().collect()
}

#[tokio::test]
async fn a_cache_makes_room_at_its_quota() {
    let mut cluster = Cluster::start(&[]).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let raftctl = cluster.raftctl(follower);
    raftctl
        .run(&[
            "-q",
            "ns",
            "create",
            "cache",
            "--max-keys",
            "100",
            "--evict",
        ])
        .prints("");
    let mut client = Client::connect(cluster.address(follower));
    assert_eq!(
        store(&mut client, "cache", 0..100, 10),
        ["OK".into()].into()
    );
    // A follower's read, a script's, and one in a write. Asking for a TTL is no use.
    client.run("GET 0; GET missing; TTL 11");
    client.pipeline(&[eval("return redis.call('GET', 1)"), command("STRLEN 10")]);
    wait_for("the reads are reported", async || {
        let stats = client.run("INFO stats");
        (stats.contains("keyspace_hits:3") && stats.contains("keyspace_misses:1")).then_some(())
    })
    .await;
    cluster.member(leader).kill();
    assert_eq!(
        store(&mut client, "cache", 100..150, 10),
        ["OK".into()].into()
    );
    assert_eq!(
        client.run("DBSIZE; EXISTS 0 1 10 149; EXISTS 11; CONFIG GET maxmemory-policy"),
        "100; 4; 0; [maxmemory-policy allkeys-lru]"
    );
    cluster.member(leader).start();
    cluster.assert_replicas_equal("cache").await;

    let described = raftctl
        .run(&["ns", "describe", "cache", "--json"])
        .objects()
        .remove(0);
    assert_eq!(
        (&described["evicted_keys"], described.get("history")),
        (&50.into(), None)
    );
    let mut http = Http::new(cluster.address(follower));
    for (path, line) in [
        ("/metrics", "raftnode_evicted_keys_total 50"),
        ("/metrics", "raftnode_cache_misses_total 1"),
        (
            "/metrics/namespaces",
            "raftnode_namespace_evicted_keys_total{namespace=\"cache\"} 50",
        ),
        ("/v1/ns/cache", r#""evicted_keys":50"#),
    ] {
        wait_for(line, async || {
            let response = http
                .send(Method::GET, path, &[], "")
                .await
                .expect("response");
            String::from_utf8_lossy(response.body())
                .contains(line)
                .then_some(())
        })
        .await;
    }
    http.send(Method::PATCH, "/v1/ns/cache?evict=false", &[], "")
        .await
        .expect("response");
    assert!(client.run("SET one more").starts_with("-OOM"));
    // Its keys have been safe since, so this needs a confirmation.
    assert_ne!(
        raftctl
            .run(&["--no-input", "ns", "set", "cache", "--evict"])
            .code,
        0
    );
}

#[tokio::test]
async fn an_inspection_is_no_use() {
    let cluster = Cluster::single(&[]).await;
    let create = "-q ns create cache --max-keys 6 --evict";
    cluster
        .raftctl(0)
        .run(&Vec::from_iter(create.split(' ')))
        .prints("");
    let mut client = Client::connect(cluster.address(0));
    store(&mut client, "cache", 0..6, 1);
    assert_eq!(
        client.run("EXISTS 0; MEMORY USAGE 1; CLIENT NO-TOUCH ON; MGET 2 missing; MULTI; STRLEN 3; DEL x; EXEC"),
        "1; 2; OK; [v nil]; OK; QUEUED; QUEUED; [1 0]"
    );
    // As in Redis, TOUCH always uses its keys.
    client.run("TOUCH 4; CLIENT NO-TOUCH OFF; GET 5");
    wait_for("the reads are reported", async || {
        client
            .run("INFO stats")
            .contains("keyspace_hits:2")
            .then_some(())
    })
    .await;
    store(&mut client, "cache", 6..10, 1);
    assert_eq!(client.run("KEYS *"), "[4 5 6 7 8 9]");
}

#[tokio::test]
#[ignore = "test-load: heavy load"]
async fn other_namespaces_take_the_memory_of_a_cache() {
    const SIZE: usize = 10_000;
    let cluster = Cluster::start(&["--max-memory", "16MiB"]).await;
    cluster
        .raftctl(0)
        .run(&["-q", "ns", "create", "cache", "--evict"])
        .prints("");
    let mut client = Client::connect(cluster.address(cluster.follower().await));
    // Three times the memory, and then three quarters of it.
    assert_eq!(
        store(&mut client, "cache", 0..5000, SIZE),
        ["OK".into()].into()
    );
    assert_eq!(client.run("EXISTS 0"), "0");
    assert_eq!(
        store(&mut client, "safe", 0..1150, SIZE),
        ["OK".into()].into()
    );
    assert_eq!(
        store(&mut client, "cache", 0..1000, SIZE),
        ["OK".into()].into()
    );
    assert_eq!(client.run("SELECT safe; DBSIZE"), "OK; 1150");
}

#[tokio::test]
async fn a_stream_that_fills_a_cache_still_delivers() {
    let cluster = Cluster::single(&[]).await;
    let create = [
        "-q",
        "ns",
        "create",
        "cache",
        "--max-bytes",
        "64KiB",
        "--evict",
    ];
    cluster.raftctl(0).run(&create).prints("");
    let mut client = Client::connect(cluster.address(0));
    client.run("SELECT cache; XGROUP CREATE jobs g 0 MKSTREAM");
    let replies = client.pipeline(&vec![command("XADD jobs * f v"); 5000]);
    assert!(replies[4999].starts_with("-OOM"), "{}", replies[4999]);
    client.run("XREADGROUP GROUP g ada COUNT 10 STREAMS jobs >");
    assert!(client.run("XPENDING jobs g").starts_with("[10 "));
}

#[tokio::test]
async fn an_import_and_an_undo_say_what_was_evicted() {
    let cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let run = |words: &str, input: &str| {
        raftctl.run_with_input(input.as_bytes(), &Vec::from_iter(words.split(' ')))
    };
    run(
        "-q ns create cache --max-keys 2000 --evict --history 1h",
        "",
    )
    .prints("");
    let lines = (0..2100).map(|key| format!("{{\"key\":\"k{key}\",\"value\":\"v\"}}\n"));
    let warning = |keys| {
        format!(
            "warning: namespace \"cache\" is a full cache, and has evicted {keys} keys during this command\n"
        )
    };
    run("-q import cache --skip-unfit", &String::from_iter(lines)).is(0, "", &warning("100"));
    run("-q del cache --prefix k --yes", "").prints("");
    run("-q ns set cache --max-keys 500", "").prints("");
    run("-q undo cache --prefix k --yes", "").is(0, "", &warning("1 500"));
}

#[tokio::test]
async fn a_key_that_outgrows_the_room_of_a_volatile_cache_stays() {
    let cluster = Cluster::single(&[]).await;
    let create = "-q ns create 1 --max-bytes 100000 --evict-policy volatile-lru";
    cluster
        .raftctl(0)
        .run(&Vec::from_iter(create.split(' ')))
        .prints("");
    let mut client = Client::connect(cluster.address(0));
    client.run("SELECT 1; SETRANGE kept 60000 v; SETRANGE page 30000 v; EXPIRE page 999");
    assert!(client.run("SETRANGE page 50000 v").starts_with("-OOM"));
    assert_eq!(client.run("STRLEN kept; STRLEN page"), "60001; 30001");
}
