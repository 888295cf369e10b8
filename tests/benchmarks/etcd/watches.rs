//! The time from the start of a put at the leader until a watch on a follower has its event.
//!
//! `BENCH_WATCHES` (10000) watches share 100 connections. The subjects take turns.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use bytes::Buf;
use tokio::{sync::mpsc, task::JoinSet, time::interval};

use super::{SUBJECTS, Subject};
use crate::{
    benchmarks::{await_idle, list},
    harness::{
        grpc::messages::{Put, Watch},
        variable,
    },
};

const CONNECTIONS: usize = 100;

const TURN: Duration = Duration::from_secs(2);

/// A value starts with the nanoseconds since this time.
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Watches that are spread over some keys.
struct Watchers {
    delays: mpsc::UnboundedReceiver<Duration>,
    _streams: JoinSet<()>,
}

impl Watchers {
    async fn start(subject: &Subject, watches: usize, keys: usize) -> Self {
        let follower = (subject.leader().await + 1) % 3;
        let ((sender, delays), mut streams) = (mpsc::unbounded_channel(), JoinSet::new());
        for first in 0..CONNECTIONS {
            let watch = |number| Watch::key(format!("{keys}/{}", number % keys));
            let client = subject
                .client(follower)
                .with_timeout(Duration::from_secs(3600));
            let (mut stream, sender) = (
                client.watch(watch(first)).await.expect("watch"),
                sender.clone(),
            );
            for number in (first..watches).step_by(CONNECTIONS).skip(1) {
                stream.send(watch(number).into());
                assert!(stream.next().await.expect("watch").created);
            }
            streams.spawn(async move {
                loop {
                    for mut event in stream.next().await.expect("event").events {
                        let sent = Duration::from_nanos(event.pair.value.get_u64());
                        sender.send(EPOCH.elapsed() - sent).expect("receiver");
                    }
                }
            });
        }
        Self {
            delays,
            _streams: streams,
        }
    }
}

/// Puts random keys at a fixed rate for one turn. Returns the number of puts.
async fn put(subject: &Subject, keys: usize, per_second: u32) -> usize {
    let client = subject.client(subject.leader().await);
    client.call(Put::new("connected", "")).await.expect("put");
    let (mut ticks, mut puts) = (
        interval(Duration::from_secs(1) / per_second),
        JoinSet::new(),
    );
    for _ in 0..TURN.as_secs() * u64::from(per_second) {
        ticks.tick().await;
        let value = [
            &(EPOCH.elapsed().as_nanos() as u64).to_be_bytes()[..],
            &[0; 248],
        ]
        .concat();
        let (client, put) = (
            client.clone(),
            Put::new(format!("{keys}/{}", rand::random_range(0..keys)), value),
        );
        puts.spawn(async move { client.call(put).await.expect("put") });
    }
    puts.join_all().await.len()
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-etcd`"]
async fn delay_of_events() {
    let (names, mut subjects) = (list("BENCH_SUBJECTS", SUBJECTS), Vec::new());
    for name in &names {
        subjects.push(Subject::start(name).await);
    }
    println!(
        "\n| keys | puts per second | server | median ms | p99 ms |\n|{}",
        " --- |".repeat(5)
    );
    let watches = variable("BENCH_WATCHES", 10_000);
    for (keys, per_second) in [(watches, 1000), (1, 2)] {
        let mut all = Vec::new();
        for subject in &subjects {
            all.push((
                subject,
                Watchers::start(subject, watches, keys).await,
                Vec::new(),
            ));
        }
        for _ in 0..variable("BENCH_ROUNDS", 7) {
            for (subject, watchers, delays) in &mut all {
                for _ in 0..put(subject, keys, per_second).await * watches / keys {
                    delays.push(watchers.delays.recv().await.expect("event"));
                }
                await_idle(&subject.processes()).await;
            }
        }
        for (name, (_, _, mut delays)) in names.iter().zip(all) {
            delays.sort();
            let [median, p99] =
                [50, 99].map(|it| delays[delays.len() * it / 100].as_secs_f64() * 1000.0);
            println!("| {keys} | {per_second} | {name} | {median:.1} | {p99:.1} |");
        }
    }
}
