//! `raftctl bench`: measures throughput and latency, as seen from here.
//!
//! Each of `--clients` tasks sends a request, waits for the reply, and sends the next one, over
//! `--connections` shared connections. Keys are drawn uniformly. Values are random bytes, so that no
//! store can compress them.
//!
//! # Caveats
//!
//! - Clients wait while the cluster stalls. So the percentiles describe these clients, not an open
//!   stream of requests (coordinated omission).
//! - `raftctl` uses one thread. On the machine of a member, it takes its share of the processor.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use clap::ValueEnum;
use common::{
    Client, Error, Rejection,
    client::{Start, Watch, WatchItem, WatchOptions},
    types::{Consistency, Get, Operation, Put, Txn, WatchTarget},
};
use futures::{StreamExt, TryStreamExt, future::join_all, stream};
use hdrhistogram::Histogram;
use serde_json::json;

use super::Invocation;
use crate::{
    args::{ReadArgs, duration, parse_duration},
    output::{
        Failure, Output, PROGRESS, Record, Tone, Value,
        text::{counted, grouped, size},
    },
};

/// The first byte of every key.
const KEY_PREFIX: &str = "k";

/// A prefix that no key has.
const OTHER_PREFIX: &str = "other/";

/// The number of keys that are read to check whether all exist.
const SAMPLE: u64 = 128;

/// The number of connections that are opened at the same time.
const CONNECTING: usize = 32;

/// The number of concurrent writes that load the keys.
const LOADING: usize = 256;

/// Longer latencies are recorded as this.
const MAX_LATENCY: Duration = Duration::from_secs(600);

/// The pause of a client after an error.
const PAUSE: Duration = Duration::from_millis(10);

const DETAILS: &str = "\
The keys k00000000000 and up stay in the namespace; `raftctl ns delete bench` removes them. Before \
it reads, the command writes missing keys.

Plain output: OPERATION, COUNT, PER_SECOND, P50_US, P99_US, P999_US, MAX_US. A transaction counts \
as one operation.";

/// The subcommands of `raftctl bench`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Measure writes
    #[command(after_help = DETAILS)]
    Put {
        #[command(flatten)]
        load: LoadArgs,
        #[command(flatten)]
        write: WriteArgs,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Measure reads
    #[command(after_help = DETAILS)]
    Get {
        #[command(flatten)]
        load: LoadArgs,
        #[command(flatten)]
        read: GetArgs,
    },
    /// Measure reads and writes together
    #[command(after_help = DETAILS)]
    Mixed {
        #[command(flatten)]
        load: LoadArgs,
        #[command(flatten)]
        read: GetArgs,
        #[command(flatten)]
        write: WriteArgs,
        /// Percentage of reads
        #[arg(long, value_name = "PERCENT", default_value_t = 80, value_parser = clap::value_parser!(u8).range(0..=100))]
        ratio: u8,
    },
    /// Measure transactions
    #[command(after_help = DETAILS)]
    Txn {
        #[command(flatten)]
        load: LoadArgs,
        #[command(flatten)]
        write: WriteArgs,
        /// Number of writes per transaction
        #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
        ops: u32,
    },
}

/// The options of all measurements.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct LoadArgs {
    /// Number of concurrent requests
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    clients: u32,
    /// Number of connections that the clients share [default: one per client]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=16_384))]
    connections: Option<u32>,
    /// Size of a value in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256)]
    value_size: usize,
    /// How long to measure
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration(Duration::from_millis(1)..=Duration::MAX))]
    duration: Duration,
    /// How long to run before measuring
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_duration)]
    warmup: Duration,
    /// Number of different keys
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=99_999_999_999))]
    keys: u64,
    /// Namespace; created if it does not exist
    #[arg(long, value_name = "NS", default_value = "bench")]
    namespace: String,
}

/// The options of writes.
#[derive(clap::Args, Debug)]
pub(crate) struct WriteArgs {
    /// Apply each write exactly once, as the other commands do
    #[arg(long)]
    exactly_once: bool,
}

/// The options of reads.
#[derive(clap::Args, Debug)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    level: ReadArgs,
    /// When to write all keys first; auto writes them if some are missing
    #[arg(long, value_enum, value_name = "WHEN", default_value = "auto")]
    fill: Fill,
}

/// When to write all keys before the measurement.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Fill {
    Auto,
    Always,
    Never,
}

/// The options of watches.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct WatchArgs {
    /// Number of open watches; the line "watch" counts the changes received
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=16_384))]
    watchers: u32,
    /// Watch the written keys, or other keys to measure the cost of idle watches
    #[arg(
        long = "watch",
        value_enum,
        value_name = "KEYS",
        default_value = "same"
    )]
    watched: Watched,
}

/// The keys of the watches.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Watched {
    Same,
    Other,
}

/// The requests of the clients.
struct Plan {
    load: LoadArgs,
    reads_percent: u8,
    /// The number of writes in a transaction; 0 for single writes.
    ops: u32,
    consistency: Consistency,
    exactly_once: bool,
    fill: Fill,
    watch: Option<WatchArgs>,
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let plan = Plan::new(command)?;
    let (load, exactly_once) = (&plan.load, plan.exactly_once);
    let connections = load.connections.unwrap_or(load.clients).min(load.clients);

    // Each connection starts with another endpoint. That spreads stale reads over the members, because they stay with
    // the member that was reached first.
    let clients: Vec<Client> = stream::iter(0..connections as usize)
        .map(|first| {
            invocation.connect_with(move |config| {
                let count = config.endpoints.len();
                config.endpoints.rotate_left(first % count);
                config.exactly_once = exactly_once;
            })
        })
        .buffered(CONNECTING)
        .try_collect()
        .await?;

    match clients[0].create_namespace(&load.namespace).await {
        Ok(_) | Err(Error::Rejected(Rejection::NamespaceExists { .. })) => {}
        Err(error) => return Err(error.into()),
    }

    // Writes are concurrent, so the outcome of some is unknown after a failure. `partly` therefore adds that the
    // namespace may have keys.
    let partly = |failure: Failure| {
        let name = &load.namespace;
        let done = format!("namespace {name:?} exists and may have keys of the benchmark");
        failure.after(&done, "run the command again")
    };
    prepare(&plan, &clients, output).await.map_err(partly)?;
    let watchers = match plan.watch {
        Some(args) => watch(args, &load.namespace, &clients)
            .await
            .map_err(partly)?,
        None => Vec::new(),
    };

    // Errors are part of the result. The command fails only if there were errors, and no measured request succeeded.
    let tally = measure(&plan, &clients, watchers, output).await;
    if let Some(error) = tally
        .first_error
        .as_ref()
        .filter(|_| tally.results.is_empty())
    {
        return Err(partly(error.clone().into()));
    }

    let record = tally.record(&plan, connections);
    let style = output.style();
    let text = || {
        format!(
            "{}\n\n{}{}",
            plan.describe(connections),
            record.tables(style),
            tally.remarks(style.color)
        )
    };
    output.print_as(&record, text)
}

/// Creates the keys if they are to be read.
async fn prepare(plan: &Plan, clients: &[Client], output: &Output) -> Result<(), Failure> {
    let load = &plan.load;
    let fills = match plan.fill {
        Fill::Auto => plan.reads_percent > 0 && !has_keys(load, &clients[0]).await?,
        Fill::Always => true,
        Fill::Never => false,
    };
    if !fills {
        return Ok(());
    }
    let bar = output.progress(
        Some(load.keys),
        "loading keys {wide_bar} {human_pos}/{human_len}",
    );
    let value = random_bytes(load.value_size);
    let puts = stream::iter(0..load.keys).map(|index| {
        let client = &clients[index as usize % clients.len()];
        client.write(Put::new(&load.namespace, key(index), value.clone()))
    });
    let mut puts = puts.buffer_unordered(LOADING);
    while puts.try_next().await?.is_some() {
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(())
}

/// Whether all keys seem to exist.
async fn has_keys(load: &LoadArgs, client: &Client) -> Result<bool, Error> {
    let space = client.namespace(&load.namespace);
    if space.count(KEY_PREFIX).await? < load.keys {
        return Ok(false);
    }
    // The count includes the keys of an earlier, larger run.
    for index in (0..load.keys).step_by(load.keys.div_ceil(SAMPLE) as usize) {
        if space.get(key(index)).await?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Opens the watches, each on its own connection, spread over the members.
async fn watch(
    args: WatchArgs,
    namespace: &str,
    clients: &[Client],
) -> Result<Vec<Watch>, Failure> {
    let prefix = match args.watched {
        Watched::Same => KEY_PREFIX,
        Watched::Other => OTHER_PREFIX,
    };
    let open = |index: usize| {
        let mut watch = clients[index % clients.len()].watch(WatchOptions {
            namespace: namespace.to_owned(),
            target: WatchTarget::Prefix(prefix.into()),
            start: Start::Now,
            previous: false,
            keys_only: false,
            resync: true,
        });
        async move {
            // First finds the revision to start at, then the member that reports changes.
            watch.reach().await?;
            watch.reach().await?;
            Ok::<_, Failure>(watch)
        }
    };
    let watches = stream::iter((0..args.watchers as usize).map(open));
    watches.buffered(CONNECTING).try_collect().await
}

/// Runs the clients for the warmup and the measurement.
async fn measure(
    plan: &Plan,
    clients: &[Client],
    watchers: Vec<Watch>,
    output: &Output,
) -> Measurements {
    let has_watchers = !watchers.is_empty();
    let began = Instant::now();
    let from = began + plan.load.warmup;
    let until = from + plan.load.duration;
    let tally = RefCell::new(Measurements::default());

    // Each client sends one request at a time, until the measurement ends.
    let send_requests = async |client: &Client| {
        let value = random_bytes(plan.load.value_size);
        loop {
            let sent = Instant::now();
            if sent >= until {
                return;
            }

            let (operation, reply) = send(client, plan, &value).await;
            let now = Instant::now();
            let failed = reply.is_err();
            let latency = now - sent;
            tally
                .borrow_mut()
                .add(operation, reply, latency, now >= from, now < until);

            if failed {
                tokio::time::sleep(PAUSE).await;
            }
        }
    };

    let count_changes = async |mut watch: Watch| {
        loop {
            match watch.next().await {
                Ok(WatchItem::Event(_)) if Instant::now() >= from => {
                    tally.borrow_mut().changes += 1
                }
                Ok(_) => {}
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    };

    let show_progress = async || {
        let length = (until - began).as_millis() as u64;
        let bar = output.progress(Some(length), "{wide_bar} {msg}");
        let mut before = 0;
        loop {
            tokio::time::sleep(PROGRESS).await;
            let sent = tally.borrow().sent;
            let rate = (sent - before) as f64 / PROGRESS.as_secs_f64();
            before = sent;
            bar.set_message(format!("{}/s", grouped(rate as u64)));
            bar.set_position(began.elapsed().as_millis() as u64);
        }
    };

    // The clients take the connections in turn. The watchers and the progress bar never finish, so the `select!` ends
    // with the clients.
    let tasks = clients.iter().cycle().take(plan.load.clients as usize);
    // Everything runs in one task, which Tokio would make yield after some requests. `unconstrained` prevents that.
    tokio::task::unconstrained(async {
        tokio::select! {
            _ = join_all(tasks.map(send_requests)) => {}
            _ = join_all(watchers.into_iter().map(count_changes)), if has_watchers => {}
            () = show_progress() => {}
        }
    })
    .await;

    tally.into_inner()
}

/// Sends a request. Returns false if it found no key.
async fn send(client: &Client, plan: &Plan, value: &Bytes) -> (&'static str, Result<bool, Error>) {
    let namespace = plan.load.namespace.as_str();
    let random_key = || key(rand::random_range(0..plan.load.keys));
    if rand::random_range(0..100) < plan.reads_percent {
        let get = Get::new(namespace, random_key());
        let reply = client.read(get, plan.consistency).await;
        return ("get", reply.map(|reply| reply.entry.is_some()));
    }
    let put = || Put::new(namespace, random_key(), value.clone());
    if plan.ops == 0 {
        return ("put", client.write(put()).await.map(|_| true));
    }
    let txn = Txn {
        then: (0..plan.ops).map(|_| Operation::Put(put())).collect(),
        ..Txn::default()
    };
    ("txn", client.write(txn).await.map(|_| true))
}

fn key(index: u64) -> Bytes {
    format!("{KEY_PREFIX}{index:011}").into()
}

fn random_bytes(length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    rand::fill(&mut bytes[..]);
    bytes.into()
}

/// The measurements of the clients.
#[derive(Default)]
struct Measurements {
    /// All requests, those before the measurement included.
    sent: u64,
    /// The latencies of each operation, in microseconds.
    results: BTreeMap<&'static str, Histogram<u32>>,
    /// Changes that watches reported.
    changes: u64,
    /// Reads that found no key.
    missing: u64,
    /// The number of errors with each code.
    errors: BTreeMap<&'static str, u64>,
    first_error: Option<Error>,
}

impl Measurements {
    /// Adds a reply. One that arrives before or after the measurement does not count, except an error
    /// that outlasts it.
    fn add(
        &mut self,
        operation: &'static str,
        reply: Result<bool, Error>,
        latency: Duration,
        has_started: bool,
        is_measured: bool,
    ) {
        self.sent += 1;
        match reply {
            Ok(found) if has_started && is_measured => {
                self.record_latency(operation, latency);
                self.missing += u64::from(!found);
            }
            Err(error) if has_started => {
                *self.errors.entry(error.code().as_str()).or_default() += 1;
                self.first_error.get_or_insert(error);
            }
            _ => {}
        }
    }

    fn record_latency(&mut self, operation: &'static str, latency: Duration) {
        let histogram = self.results.entry(operation).or_insert_with(|| {
            let histogram = Histogram::new_with_max(MAX_LATENCY.as_micros() as u64, 3);
            histogram.unwrap_or_else(|_| unreachable!("these bounds are valid"))
        });
        let latency = latency.min(MAX_LATENCY);
        histogram.saturating_record(latency.as_micros() as u64);
    }

    fn record(&self, plan: &Plan, connections: u32) -> Record {
        let seconds = plan.load.duration.as_secs_f64();
        let line = |operation: &str, count: u64, latencies: Option<&Histogram<u32>>| {
            let quantile = |quantile: f64| {
                let value = latencies.map(|latencies| latencies.value_at_quantile(quantile));
                value.map(|value| Value::Micros(Duration::from_micros(value)))
            };
            let rate = count as f64 / seconds;
            Record::new()
                .field("operation", operation)
                .field("count", Value::Count(count))
                .field("per_second", Value::Decimal(plan.per_second(count)))
                .shown(grouped(rate.round() as u64))
                .tone(Tone::Accent)
                .field("p50_us", quantile(0.5))
                .field("p99_us", quantile(0.99))
                .field("p999_us", quantile(0.999))
                .title("p99.9")
                .field("max_us", quantile(1.0))
        };

        // The table has a line for each operation, and a total if there are several.
        let results = self.results.iter();
        let mut lines: Vec<Record> = results
            .map(|(operation, latencies)| line(operation, latencies.len(), Some(latencies)))
            .collect();
        let total: u64 = self.results.values().map(Histogram::len).sum();
        if lines.len() > 1 {
            lines.push(line("total", total, None));
        }

        // Watches of other keys receive no changes, but still get their line.
        let is_idle = |watch: WatchArgs| matches!(watch.watched, Watched::Other);
        if self.changes > 0 || plan.watch.is_some_and(is_idle) {
            lines.push(line("watch", self.changes, None));
        }

        Record::new()
            .json("namespace", &plan.load.namespace)
            .json("clients", Value::Count(plan.load.clients.into()))
            .json("connections", Value::Count(connections.into()))
            .json("value_bytes", Value::Size(plan.load.value_size as u64))
            .json("keys", Value::Count(plan.load.keys))
            .json("duration_ms", Value::Millis(plan.load.duration))
            .field("results", lines)
            .json("operations", Value::Count(total))
            .json("per_second", Value::Decimal(plan.per_second(total)))
            .json("missing", Value::Count(self.missing))
            .json("errors", json!(self.errors))
    }

    /// Returns lines about reads that found no key and about errors.
    fn remarks(&self, color: bool) -> String {
        let mut text = String::new();
        if self.missing > 0 {
            text.push_str(&format!(
                "\n{} found no key\n",
                counted(self.missing, "read")
            ));
        }
        if !self.errors.is_empty() {
            let errors = self.errors.iter();
            let errors = errors.map(|(code, count)| format!("{code} {}", grouped(*count)));
            let errors = format!("errors: {}", errors.collect::<Vec<_>>().join(", "));
            text.push_str(&format!("\n{}\n", Tone::Bad.paint(&errors, color)));
        }
        text
    }
}

impl Plan {
    fn new(command: &Command) -> Result<Self, Failure> {
        let base = |load: &LoadArgs, exactly_once| Self {
            load: load.clone(),
            reads_percent: 0,
            ops: 0,
            consistency: Consistency::Linearizable,
            exactly_once,
            fill: Fill::Never,
            watch: None,
        };

        Ok(match command {
            Command::Put { load, write, watch } => Self {
                watch: (watch.watchers > 0).then_some(*watch),
                ..base(load, write.exactly_once)
            },
            Command::Get { load, read } => Self {
                reads_percent: 100,
                consistency: read.level.consistency()?,
                fill: read.fill,
                ..base(load, false)
            },
            Command::Mixed {
                load,
                read,
                write,
                ratio,
            } => Self {
                reads_percent: *ratio,
                consistency: read.level.consistency()?,
                fill: read.fill,
                ..base(load, write.exactly_once)
            },
            Command::Txn { load, write, ops } => Self {
                ops: *ops,
                ..base(load, write.exactly_once)
            },
        })
    }

    /// Returns the rate of a count, rounded to tenths.
    fn per_second(&self, count: u64) -> f64 {
        (count as f64 / self.load.duration.as_secs_f64() * 10.0).round() / 10.0
    }

    /// Describes the load in a line.
    fn describe(&self, connections: u32) -> String {
        let load = &self.load;
        let mut parts = vec![
            counted(load.clients.into(), "client"),
            counted(connections.into(), "connection"),
            counted(load.keys, "key"),
            format!("values of {}", size(load.value_size as u64)),
            format!("{} s", load.duration.as_secs_f64()),
        ];
        if self.ops > 0 {
            parts.push(format!("{} writes per transaction", self.ops));
        }
        if self.consistency != Consistency::Linearizable {
            parts.push("stale reads".to_owned());
        }
        parts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Style;

    #[test]
    fn results_have_a_line_for_each_operation_and_a_total() {
        let plan = Plan {
            load: LoadArgs {
                clients: 64,
                connections: None,
                value_size: 256,
                duration: Duration::from_secs(5),
                warmup: Duration::ZERO,
                keys: 100_000,
                namespace: "bench".to_owned(),
            },
            exactly_once: false,
            fill: Fill::Auto,
            watch: None,
            reads_percent: 80,
            ops: 0,
            consistency: Consistency::Linearizable,
        };
        let mut tally = Measurements::default();
        for _ in 0..1000 {
            tally.record_latency("put", Duration::from_millis(15));
            tally.record_latency("get", Duration::from_micros(250));
        }
        let record = tally.record(&plan, 16);
        let object = json!(record);
        assert_eq!(object["operations"], 2000);
        assert_eq!(object["per_second"], 400.0);
        assert_eq!(object["results"][0]["per_second"], 200.0);
        assert_eq!(object["results"][1]["max_us"], 15_007);
        assert_eq!(
            record.tables(Style::PLAIN),
            "\
OPERATION  COUNT  PER SECOND       P50       P99     P99.9       MAX
get        1 000         200   0.25 ms   0.25 ms   0.25 ms   0.25 ms
put        1 000         200  15.01 ms  15.01 ms  15.01 ms  15.01 ms
total      2 000         400         -         -         -         -
"
        );
        assert_eq!(
            record.plain(),
            "get\t1000\t200.0\t250\t250\t250\t250\nput\t1000\t200.0\t15007\t15007\t15007\t15007\n\
             total\t2000\t400.0\t-\t-\t-\t-\n"
        );
    }
}
