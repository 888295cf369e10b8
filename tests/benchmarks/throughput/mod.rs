//! Throughput, CPU time and disk writes of several [`Subject`]s, as ratios to the first one.
//!
//! The speed of a shared machine changes within seconds, so the subjects take short turns.
//!
//! ```text
//! BENCH_SUBJECTS      the servers; see `Subject::start`
//! BENCH_LOADS         requests, as OPERATION/CLIENTS/CONNECTIONS
//! BENCH_LIVE_KEYS     the number of keys (100000)
//! BENCH_VALUE_BYTES   the size of a value (256)
//! BENCH_ROUNDS        the number of turns of each subject (7)
//! BENCH_SECONDS       the duration of a turn (2)
//! BENCH_CHART         a file for a chart in SVG
//! ```

mod chart;
mod floor;
pub(super) mod generators;
mod grpc;
mod subject;

use std::{env, fmt, fs, time::Duration};

use super::{list, quartiles};
use crate::harness::variable;
use subject::Subject;

/// The first four speak the protocol of Redis. The others speak their own, with one request for each operation.
const SUBJECTS: &str = "floor redis memory,resp rocksdb,resp memory rocksdb etcd";

const LOADS: &str = "put/1/1 put/64/64 put/256/16 get/1/1 get/64/64 get/256/16";

/// Each client sends a request, waits for its reply, and sends the next one.
#[derive(Clone, Copy)]
pub(super) struct Load {
    pub(super) is_put: bool,
    pub(super) clients: usize,
    pub(super) connections: usize,
    pub(super) keys: u64,
    pub(super) value_bytes: usize,
    pub(super) duration: Duration,
}

impl Load {
    pub(super) fn parse(text: &str) -> Self {
        let [operation @ ("put" | "get"), clients, connections] =
            Vec::from_iter(text.split('/'))[..]
        else {
            panic!("{text} is not put/CLIENTS/CONNECTIONS or get/CLIENTS/CONNECTIONS");
        };
        Self {
            is_put: operation == "put",
            clients: clients.parse().expect("number of clients"),
            connections: connections.parse().expect("number of connections"),
            keys: variable("BENCH_LIVE_KEYS", 100_000),
            value_bytes: variable("BENCH_VALUE_BYTES", 256),
            duration: Duration::from_secs_f64(variable("BENCH_SECONDS", 2.0)),
        }
    }

    /// Returns the loads in `BENCH_LOADS`, or else these.
    pub(super) fn all(default: &str) -> Vec<Self> {
        list("BENCH_LOADS", default)
            .iter()
            .map(|it| Self::parse(it))
            .collect()
    }

    fn operation(self) -> &'static str {
        if self.is_put { "put" } else { "get" }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (clients, connections) = (self.clients, self.connections);
        write!(f, "{} {clients}/{connections}", self.operation())
    }
}

/// The result of a generator.
#[derive(Clone, Copy)]
pub(super) struct Sent {
    pub(super) requests: f64,
    per_second: f64,
}

/// The result of a turn.
struct Turn {
    sent: Sent,
    leader: Duration,
    /// The CPU time of all servers, with the leader.
    servers: Duration,
    generator: Duration,
    /// The bytes that a server has written to its disk, as the mean of all.
    written_bytes: u64,
}

/// The result of a subject for a load.
pub(super) struct Row {
    subject: String,
    per_second: f64,
    ratio: f64,
    /// The quartiles of the ratios in single rounds.
    spread: [f64; 3],
}

/// Prints and returns the rows for a load.
async fn compare(subjects: &[Subject], load: Load) -> Vec<Row> {
    let mut turns: Vec<Vec<Turn>> = subjects.iter().map(|_| Vec::new()).collect();
    for round in 0..variable("BENCH_ROUNDS", 7) {
        // The speed of the machine drifts, so the order alternates.
        let mut order = Vec::from_iter(0..subjects.len());
        if round % 2 == 1 {
            order.reverse();
        }
        for index in order {
            turns[index].push(subjects[index].run(load).await);
        }
    }
    // A median would omit the few turns that pay for a snapshot or a compaction.
    let mean = |turns: &[Turn]| {
        turns.iter().map(|it| it.sent.per_second).sum::<f64>() / turns.len() as f64
    };
    let row = |(subject, own): (&Subject, &Vec<Turn>)| {
        let pairs = own.iter().zip(&turns[0]);
        let row = Row {
            subject: subject.name.clone(),
            per_second: mean(own),
            ratio: mean(own) / mean(&turns[0]),
            spread: quartiles(
                pairs.map(|(own, first)| own.sent.per_second / first.sent.per_second),
            ),
        };
        let requests: f64 = own.iter().map(|it| it.sent.requests).sum();
        let micros = |time: fn(&Turn) -> Duration| {
            own.iter().map(time).sum::<Duration>().as_secs_f64() * 1e6 / requests
        };
        let written: u64 = own.iter().map(|it| it.written_bytes).sum();
        let written_per_byte = written as f64 / (requests * load.value_bytes as f64);

        println!(
            "| {load} | {} | {:.2}k | {:.2} ({:.2} to {:.2}) | {:.1} | {:.1} | {:.1} | {written_per_byte:.2} |",
            row.subject,
            row.per_second / 1000.0,
            row.ratio,
            row.spread[0],
            row.spread[2],
            micros(|it| it.leader),
            micros(|it| it.servers),
            micros(|it| it.generator),
        );
        row
    };
    subjects.iter().zip(&turns).map(row).collect()
}

/// Compares subjects under some loads. Prints and returns the results.
pub(super) async fn take_turns(
    names: impl Iterator<Item = String>,
    loads: Vec<Load>,
) -> Vec<(Load, Vec<Row>)> {
    let mut subjects = Vec::new();
    for name in names {
        subjects.push(Subject::start(&name, loads[0]).await);
    }
    let first = &subjects[0].name;
    println!(
        "\n| clients/connections | server | per second | times {first} | leader µs | all servers µs | generator µs | bytes written per byte |"
    );
    println!("|{}", " --- |".repeat(8));
    let mut groups = Vec::new();
    for load in loads {
        groups.push((load, compare(&subjects, load).await));
    }
    println!("\n| server | resident MiB, at most |\n| --- | --- |");
    for subject in &subjects {
        println!("| {} | {:.0} |", subject.name, subject.resident_mib());
    }
    groups
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench`"]
async fn subjects_take_turns() {
    let groups = take_turns(
        list("BENCH_SUBJECTS", SUBJECTS).into_iter(),
        Load::all(LOADS),
    )
    .await;
    if let Some(path) = env::var_os("BENCH_CHART").filter(|path| !path.is_empty()) {
        fs::write(path, chart::draw(&groups)).expect("chart");
    }
}
