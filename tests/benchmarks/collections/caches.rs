//! Caches: their hit rate beside that of Redis, and the cost of their reads and writes.
//!
//! ```text
//! BENCH_KEYS       the size of the cache for hits and reads (10000)
//! BENCH_CACHED     the values that pass through the cache for writes (10000000)
//! ```

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{Subject, list, print_ratios};
use crate::{
    harness::{
        resp::{Client, command},
        variable,
    },
    protocols::hostile::memory_bytes,
};

const VALUE: &[u8] = &[b'v'; 1000];

/// The number of keys in a pipeline.
const PIPELINE: usize = 100;

/// Returns visits of ten times as many pages as a cache holds, with a Zipf distribution whose exponent is 1. With
/// `scans`, other pages that would fill half of the cache are visited once in between.
fn visits(keys: usize, scans: bool) -> Vec<usize> {
    let (mut rng, pages) = (StdRng::seed_from_u64(1), 10 * keys);
    let page = |turn: usize| match scans && turn % (4 * keys) < keys / 2 {
        true => pages + turn,
        false => (pages as f64).powf(rng.random()) as usize,
    };
    (0..20 * keys).map(page).collect()
}

/// Reads each page through the next client, and stores it if it is missing. Returns the hit rate of the second half.
fn hit_rate(clients: &mut [Client], visits: &[usize], has_ttls: bool, at_least: Duration) -> f64 {
    let (turns, began, mut misses) = (visits.len() / PIPELINE, Instant::now(), 0);
    for (turn, pages) in visits.chunks(PIPELINE).enumerate() {
        let client = &mut clients[turn % clients.len()];
        let replies = client.pipeline(&Vec::from_iter(
            pages.iter().map(|page| command(&format!("GET {page}"))),
        ));
        let missing = pages
            .iter()
            .zip(replies)
            .filter(|(_, reply)| reply == "nil");
        let sets = Vec::from_iter(missing.map(|(page, _)| {
            let ttl = (has_ttls && page % 3 > 0).then_some(("EX", 600 + page % 7 * 3600));
            command("SET").arg(page).arg(VALUE).arg(ttl).to_owned()
        }));
        assert!(client.pipeline(&sets).iter().all(|it| it == "OK"));
        misses += if turn >= turns / 2 { sets.len() } else { 0 };
        sleep((at_least * turn as u32 / turns as u32).saturating_sub(began.elapsed()));
    }
    1.0 - 2.0 * misses as f64 / visits.len() as f64
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-collections`"]
async fn hits() {
    let (keys, redis) = (
        variable("BENCH_KEYS", 10_000),
        Subject::start("redis".to_owned()).await,
    );
    let (subjects, mut peer) = (Subject::start_all("memory rocksdb").await, [redis.client()]);
    let memory = 1100 * keys + 1_000_000;
    peer[0].run(&format!(
        "CONFIG SET appendonly no maxmemory-policy allkeys-lru maxmemory {memory}"
    ));
    println!("\n| load | keys | server | hit rate | times Redis |");
    println!("|{}", " --- |".repeat(5));
    for (load, has_ttls, scans) in [
        ("zipf", false, false),
        ("ttls", true, false),
        ("scans", true, true),
    ] {
        let visits = visits(keys, scans);
        peer[0].run("FLUSHALL");
        // Redis notes a use in whole seconds, so it would evict at random in a quicker run.
        let expected = hit_rate(&mut peer, &visits, has_ttls, Duration::from_secs(30));
        let held = peer[0].run("DBSIZE");
        for subject in &subjects {
            let cluster = &subject.raftnode.as_ref().expect("cluster").cluster;
            cluster
                .raftctl(0)
                .run(&["-q", "ns", "create", load, "--max-keys", &held, "--evict"])
                .prints("");
            let leader = cluster.leader().await;
            let mut followers =
                [1, 2].map(|step| Client::connect(cluster.address((leader + step) % 3)));
            followers
                .iter_mut()
                .for_each(|it| drop(it.run(&format!("SELECT {load}"))));
            let found = hit_rate(&mut followers, &visits, has_ttls, Duration::ZERO);
            println!(
                "| {load} | {held} | {} | {found:.3} | {:.3} |",
                subject.name,
                found / expected
            );
        }
    }
}

/// Both namespaces have their own cluster, and the same keys.
#[tokio::test]
#[ignore = "a benchmark: run `make bench-collections`"]
async fn reads() {
    let keys = variable("BENCH_KEYS", 10_000_u64);
    println!("\n| server | pipeline | gets from a full cache, per second | times other gets |");
    println!("|{}", " --- |".repeat(4));
    for name in list("BENCH_SUBJECTS", "memory rocksdb") {
        let both = [
            Subject::start(name.clone()).await,
            Subject::start(name.clone()).await,
        ];
        for (subject, evict) in both.iter().zip(["on", "off"]) {
            let raftctl = subject
                .raftnode
                .as_ref()
                .expect("cluster")
                .cluster
                .raftctl(0);
            raftctl
                .run(&[
                    "-q",
                    "ns",
                    "create",
                    "1",
                    "--max-keys",
                    &keys.to_string(),
                    "--history",
                    "off",
                    "--evict",
                    evict,
                ])
                .prints("");
            subject.rate(
                &format!("--dbnum 1 -r {keys} SET __rand_int__ {}", "v".repeat(100)),
                8 * keys,
                16,
            );
        }
        for (depth, requests) in [(1, 50_000), (16, 300_000)] {
            let rate = |it: &Subject| {
                it.rate(
                    &format!("--dbnum 1 -r {keys} GET __rand_int__"),
                    requests,
                    depth,
                )
            };
            let rounds = (0..variable("BENCH_ROUNDS", 9)).map(|_| (rate(&both[0]), rate(&both[1])));
            print_ratios(&format!("{name} | {depth}"), &Vec::from_iter(rounds));
        }
    }
}

/// Each cache has its own cluster, because the snapshots of a full one take longer. They fall into few turns, so the ratio
/// is that of the total times. The default turns span two snapshots.
#[tokio::test]
#[ignore = "a benchmark: run `make bench-collections`"]
async fn writes() {
    let requests = variable("BENCH_REQUESTS", 25_000);
    let writes = variable("BENCH_CACHED", 10_000_000);
    let set = format!("--dbnum 1 SET key:__rand_int__ {}", "v".repeat(100));
    println!(
        "\n| server | full, per second | times an empty one | MiB of data, and of the process, after each fifth |"
    );
    println!("|{}", " --- |".repeat(4));
    for name in list("BENCH_SUBJECTS", "memory")
        .into_iter()
        .filter(|it| it != "redis")
    {
        let both = [
            Subject::start(name.clone()).await,
            Subject::start(name.clone()).await,
        ];
        let clusters = both
            .each_ref()
            .map(|it| &it.raftnode.as_ref().expect("cluster").cluster);
        for cluster in clusters {
            let create = ["-q", "ns", "create", "1", "--max-bytes", "64MiB", "--evict"];
            cluster.raftctl(0).run(&create).prints("");
        }
        let ([full, empty], mut sizes) = (&both, Vec::new());
        for _ in 0..5 {
            full.rate(&set, writes / 5, 16);
            let data = clusters[0].details(0).await.expect("details").memory_bytes;
            sizes.push(format!(
                "{} {}",
                data >> 20,
                memory_bytes(clusters[0]) >> 20
            ));
        }
        let (rounds, mut seconds) = (variable("BENCH_ROUNDS", 52), [0.0; 2]);
        for _ in 0..rounds {
            for (subject, total) in both.iter().zip(&mut seconds) {
                *total += requests as f64 / subject.rate(&set, requests, 1);
            }
            assert_eq!(empty.client().run("SELECT 1; FLUSHDB"), "OK; OK");
        }
        let rate = (rounds * requests) as f64 / seconds[0] / 1000.0;
        println!(
            "| {name} | {rate:.1}k | {:.2} | {} |",
            seconds[1] / seconds[0],
            sizes.join(", ")
        );
    }
}
