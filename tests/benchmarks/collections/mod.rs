//! Collections and scripts, beside one Redis that syncs each write. `redis-benchmark` sends the requests.
//!
//! ```text
//! BENCH_SUBJECTS   `redis`, or see `Raftnode::start` (each benchmark has its own default)
//! BENCH_ROUNDS     the number of turns of each subject (5; 7 for the lengths)
//! BENCH_REQUESTS   the requests of a turn (50000)
//! BENCH_QUEUED     the values that pass through the queue (5000000)
//! BENCH_BITMAP     the size of the bitmap (16777216)
//! ```

mod caches;
mod queues;

use std::{process::Command, thread, time::Instant};

use futures::future::join_all;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    runtime,
};

use super::{list, quartiles, setup::Raftnode};
use crate::harness::{
    packages::run,
    redis_server::Redis,
    resp::{Client, command},
    variable,
};

/// Counts the calls in a window of a minute.
const RATE_LIMIT: &str = "local calls = redis.call('INCR', KEYS[1])
    if calls == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end
    return calls";

/// Commands that add a random element.
const ADDITIONS: [&str; 3] = [
    "LPUSH KEY __rand_int__",
    "SADD KEY __rand_int__",
    "ZADD KEY __rand_int__ __rand_int__",
];

struct Subject {
    name: String,
    address: String,
    _redis: Option<(Redis, TempDir)>,
    raftnode: Option<Raftnode>,
}

impl Subject {
    async fn start(name: String) -> Self {
        if name == "redis" {
            let directory = tempfile::tempdir().expect("temporary directory");
            let durable = ["--appendonly", "yes", "--appendfsync", "always"];
            let started = Redis::start(directory.path(), &durable).await;
            let redis = started.expect("redis-server is installed").0;
            let address = format!("127.0.0.1:{}", redis.port);
            return Self {
                name,
                address,
                _redis: Some((redis, directory)),
                raftnode: None,
            };
        }
        let raftnode = Raftnode::start(&name).await;
        let cluster = &raftnode.cluster;
        let target = cluster.leader().await + usize::from(raftnode.options.uses_follower);
        let address = cluster.address(target % cluster.members().len()).to_owned();
        Self {
            name,
            address,
            _redis: None,
            raftnode: Some(raftnode),
        }
    }

    async fn start_all(default: &str) -> Vec<Self> {
        let mut subjects = Vec::new();
        for name in list("BENCH_SUBJECTS", default) {
            subjects.push(Self::start(name).await);
        }
        subjects
    }

    fn client(&self) -> Client {
        Client::connect(&self.address)
    }

    /// Sends a command over 64 connections, each with pipelines of `depth`. Returns the requests per second.
    fn rate(&self, words: &str, requests: u64, depth: u64) -> f64 {
        let (host, port) = self.address.split_once(':').expect("port");
        let line = format!(
            "-h {host} -p {port} -c 64 -r 2000000000 -n {requests} -P {depth} --csv {words}"
        );
        let text = run(Command::new("redis-benchmark").args(line.split(' ')));
        let field = text.lines().last().and_then(|line| line.split('"').nth(3));
        field.and_then(|it| it.parse().ok()).expect("rate")
    }
}

/// Takes and acknowledges items, one at a time. `redis-benchmark` cannot use a reply in its next command.
async fn consume(address: &str, consumer: u64, items: u64) {
    let mut socket = TcpStream::connect(address).await.expect("connection");
    let mut exchange = async |words: String, end: &[u8]| {
        let mut reply = Vec::with_capacity(256);
        socket
            .write_all(&command(&words).get_packed_command())
            .await
            .expect("command");
        while !reply.ends_with(end) {
            let read = socket.read_buf(&mut reply).await.expect("reply");
            assert!(
                read > 0 && !reply.starts_with(b"-") && !reply.starts_with(b"*-1"),
                "{}",
                reply.escape_ascii()
            );
        }
        String::from_utf8(reply).expect("text")
    };
    for _ in 0..items {
        let reply = exchange(
            format!("XREADGROUP GROUP g {consumer} COUNT 1 STREAMS s >"),
            b"value\r\n",
        )
        .await;
        let id = reply.lines().nth(7).expect("id");
        assert_eq!(exchange(format!("XACK s g {id}"), b"\r\n").await, ":1\r\n");
    }
}

/// Prints the median rate of each subject. They take turns, because the speed of a machine drifts.
fn compare(what: &str, subjects: &[Subject], turn: impl Fn(&Subject) -> f64) {
    let rounds =
        (0..variable("BENCH_ROUNDS", 5)).map(|_| Vec::from_iter(subjects.iter().map(&turn)));
    let rounds = Vec::from_iter(rounds);
    for (index, subject) in subjects.iter().enumerate() {
        let rate = quartiles(rounds.iter().map(|it| it[index]))[1] / 1000.0;
        let [low, ratio, high] = quartiles(rounds.iter().map(|it| it[index] / it[0]));
        println!(
            "| {what} | {} | {rate:.1}k | {ratio:.2} ({low:.2} to {high:.2}) |",
            subject.name
        );
    }
}

fn print_head(subjects: &[Subject]) {
    println!(
        "\n| command | server | per second | times {} |",
        subjects[0].name
    );
    println!("|{}", " --- |".repeat(4));
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-collections`"]
async fn commands() {
    let subjects = Subject::start_all("redis memory rocksdb").await;
    let requests = variable("BENCH_REQUESTS", 50_000);
    let load = [command("SCRIPT LOAD").arg(RATE_LIMIT).to_owned()];
    let mut id = String::new();
    for subject in &subjects {
        id = subject.client().pipeline(&load).remove(0);
    }
    print_head(&subjects);
    for (what, words) in [
        ("LPUSH", "LPUSH list __rand_int__"),
        // It takes as many values as LPUSH has left.
        ("LPOP", "LPOP list"),
        ("SADD", "SADD set __rand_int__"),
        ("ZADD", "ZADD zset __rand_int__ __rand_int__"),
        ("rate limit", &format!("EVALSHA {id} 1 limit")),
    ] {
        compare(what, &subjects, |it| it.rate(words, requests, 1));
    }
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-collections`"]
async fn short_and_long_collections() {
    let subjects = Subject::start_all("memory rocksdb").await;
    println!("\n| command | server | time at 1,000,000 over that at 1,000 |");
    println!("|{}", " --- |".repeat(3));
    for words in ADDITIONS {
        let (name, element) = words.split_once(" KEY").expect("key");
        let fill = |subject: &Subject, key: &str, length: u64| {
            assert!(
                subject
                    .client()
                    .run(&format!("DEL {key}"))
                    .parse::<u8>()
                    .is_ok()
            );
            subject.rate(
                &format!("{name} {key}{}", element.repeat(100)),
                length / 100,
                1,
            );
        };
        let add = |subject: &Subject, key: &str| subject.rate(&words.replace("KEY", key), 5000, 1);
        for subject in &subjects {
            fill(subject, "long", 1_000_000);
            // Both lengths take turns, so snapshots and compactions slow both. A turn is short, so that it does not
            // make the short collection a long one.
            let ratios = (0..variable("BENCH_ROUNDS", 7)).map(|_| {
                fill(subject, "short", 1000);
                add(subject, "short") / add(subject, "long")
            });
            let [low, ratio, high] = quartiles(ratios);
            println!(
                "| {name} | {} | {ratio:.2} ({low:.2} to {high:.2}) |",
                subject.name
            );
        }
    }
}

/// Pops leave tombstones in RocksDB, which must not slow later ones.
#[tokio::test]
#[ignore = "a benchmark: run `make bench-collections`"]
async fn an_old_queue() {
    const TURN: u64 = 51_200;
    let turns = variable("BENCH_QUEUED", 5_000_000_u64).div_ceil(TURN);
    println!("\n| server | command | per second in the first tenth | in the last tenth |");
    println!("|{}", " --- |".repeat(4));
    for subject in Subject::start_all("rocksdb").await {
        // The list must never be empty: a new one would have no tombstones.
        subject.rate("RPUSH queue __rand_int__", TURN, 16);
        let commands = ["RPUSH queue __rand_int__", "LPOP queue"];
        let rates =
            Vec::from_iter((0..turns).map(|_| commands.map(|it| subject.rate(it, TURN, 16))));
        assert_eq!(subject.client().run("EXISTS queue"), "1");
        let tenth = rates.len().div_ceil(10);
        for (index, name) in ["RPUSH", "LPOP"].into_iter().enumerate() {
            let [first, last] = [&rates[..tenth], &rates[rates.len() - tenth..]]
                .map(|part| quartiles(part.iter().map(|it| it[index]))[1] / 1000.0);
            println!("| {} | {name} | {first:.1}k | {last:.1}k |", subject.name);
        }
    }
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-collections`"]
async fn streams() {
    let subjects = Subject::start_all("redis memory rocksdb").await;
    let each = variable("BENCH_REQUESTS", 50_000) / 64;
    for subject in &subjects {
        assert_eq!(subject.client().run("XGROUP CREATE s g $ MKSTREAM"), "OK");
    }
    print_head(&subjects);
    compare("XADD", &subjects, |it| {
        it.rate("XADD s * field value", 64 * each, 1)
    });
    // It takes the items that XADD has left.
    compare(
        "XREADGROUP and XACK",
        &subjects,
        |Subject { address, .. }| {
            let consumers = || {
                let runtime = runtime::Builder::new_current_thread().enable_all().build();
                let all = join_all((0..64).map(|consumer| consume(address, consumer, each)));
                runtime.expect("runtime").block_on(all);
            };
            let began = Instant::now();
            thread::scope(|scope| scope.spawn(consumers).join()).expect("consumers");
            (64 * each) as f64 / began.elapsed().as_secs_f64()
        },
    );
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-collections`"]
async fn bitmaps() {
    let (requests, bytes) = (
        variable("BENCH_REQUESTS", 50_000),
        variable("BENCH_BITMAP", 16_u64 << 20),
    );
    println!("\n| server | SETBIT, per second | times SET |");
    println!("|{}", " --- |".repeat(3));
    for subject in Subject::start_all("memory rocksdb").await {
        let mut client = subject.client();
        client.run(&format!("SETBIT bits {} 1", 8 * bytes - 1));
        for start in (0..bytes).step_by(1 << 20) {
            let fill = command(&format!("SETRANGE bits {start}"))
                .arg(vec![1_u8; 1 << 20])
                .to_owned();
            assert_eq!(client.pipeline(&[fill]), [bytes.to_string()]);
        }
        // `redis-benchmark` pads its numbers with zeros, which is no valid offset.
        let rate = async |words: fn(u64) -> String| {
            let began = Instant::now();
            let connections = (0..64).map(async |_| {
                let (mut socket, mut reply) = (
                    TcpStream::connect(&subject.address)
                        .await
                        .expect("connection"),
                    [0; 256],
                );
                for _ in 0..requests / 64 {
                    let request =
                        command(&words(rand::random_range(0..8 * bytes))).get_packed_command();
                    socket.write_all(&request).await.expect("command");
                    assert!(socket.read(&mut reply).await.expect("reply") > 0 && reply[0] != b'-');
                }
            });
            join_all(connections).await;
            requests as f64 / began.elapsed().as_secs_f64()
        };
        let mut rounds = Vec::new();
        for _ in 0..variable("BENCH_ROUNDS", 5) {
            rounds.push((
                rate(|it| format!("SETBIT bits {it} 1")).await,
                rate(|it| format!("SET {} 1", it % 100_000)).await,
            ));
        }
        print_ratios(&subject.name, &rounds);
    }
}

/// Prints the median of the first rate of each round, and its ratio to the second.
fn print_ratios(what: &str, rounds: &[(f64, f64)]) {
    let rate = quartiles(rounds.iter().map(|it| it.0))[1] / 1000.0;
    let [low, ratio, high] = quartiles(rounds.iter().map(|it| it.0 / it.1));
    println!("| {what} | {rate:.1}k | {ratio:.2} ({low:.2} to {high:.2}) |");
}
