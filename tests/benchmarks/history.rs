//! The cost of a history: memory and disk, and the undo of a large delete.
//!
//! ```text
//! BENCH_STORES          the stores ("memory rocksdb")
//! BENCH_VALUE_BYTES     the size of a value (256)
//! BENCH_HISTORY_BYTES   the limit of the history (its default)
//! BENCH_LIVE_KEYS       the number of keys that are overwritten (100000)
//! BENCH_OVERWRITES      the number of overwrites for memory and disk (10000000)
//! BENCH_DELETES         the number of keys that are deleted and restored (1000000)
//! ```

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Client,
    types::{Change, Consistency, HistoryInfo, Put, Run, Step, StepResult},
};
use futures::{Stream, StreamExt, stream};

use super::{list, mix, resident_mib};
use crate::harness::{cluster::Cluster, variable};

/// The namespace of `raftctl bench`.
const NAMESPACE: &str = "bench";

/// The size of the keys and values in one command.
const BATCH_BYTES: usize = 256 << 10;

/// The number of commands in flight.
const BATCHES: usize = 4;

/// The number of lines for memory and disk.
const INTERVALS: u64 = 20;

const MIB: f64 = (1 << 20) as f64;

fn stores() -> Vec<String> {
    list("BENCH_STORES", "memory rocksdb")
}

fn value_bytes() -> usize {
    variable("BENCH_VALUE_BYTES", 256)
}

fn live_keys() -> u64 {
    variable("BENCH_LIVE_KEYS", 100_000)
}

/// Returns a key of `raftctl bench`.
fn key(number: u64) -> String {
    format!("k{number:011}")
}

/// A cluster with the namespace.
struct Subject {
    cluster: Cluster,
    client: Client,
    value_bytes: usize,
}

impl Subject {
    async fn start(members: usize, store: &str, value_bytes: usize) -> Self {
        let cluster = Cluster::start_many(members, &["--store", store]).await;
        let client = cluster.client().await;
        let client = client.with_timeout(Duration::from_secs(300));
        client.create_namespace(NAMESPACE).await.expect("namespace");
        if let limit @ 1.. = variable("BENCH_HISTORY_BYTES", 0) {
            let space = client.namespace(NAMESPACE);
            let set = space.set_history(Change::Keep, Change::Set(limit));
            set.await.expect("limit");
        }
        Self {
            cluster,
            client,
            value_bytes,
        }
    }

    async fn history(&self) -> HistoryInfo {
        let info = self.client.namespace(NAMESPACE).describe_history().await;
        info.expect("description").expect("the history is on")
    }

    /// Writes random values to the keys that `select` returns. Yields after each batch.
    fn write(&self, numbers: Range<u64>, select: impl Fn(u64) -> u64) -> impl Stream<Item = ()> {
        let size = self.value_bytes;
        let noise: Bytes = (0..(1 << 20) + size as u64).map(|n| mix(n) as u8).collect();
        let puts = stream::iter(numbers).map(move |number| {
            let value = noise
                .slice(mix(number) as usize % (1 << 20)..)
                .split_to(size);
            Step::Put(Put::new(NAMESPACE, key(select(number)), value))
        });
        let batches = puts.chunks(BATCH_BYTES.div_ceil(key(0).len() + size));
        let runs = batches.map(async |steps| {
            let run = Run {
                steps,
                all_or_none: true,
                ..Run::default()
            };
            let results = self.client.write(run).await.expect("batch").results;
            let is_put = |result: &StepResult| matches!(result, StepResult::Put(_));
            assert!(results.expect("results").iter().all(is_put));
        });
        runs.buffer_unordered(BATCHES)
    }

    async fn create_keys(&self, count: u64) {
        self.write(0..count, |number| number).collect::<()>().await;
    }

    async fn terms(&self) -> Vec<u64> {
        self.cluster.settled().await;
        let mut terms = Vec::new();
        for index in self.cluster.running() {
            terms.push(self.cluster.status(index).await.expect("status").term);
        }
        terms
    }
}

/// Snapshots and compactions come and go, so each line has the maximum of its interval.
#[tokio::test]
#[ignore = "a benchmark: run `make bench-history`"]
async fn memory_and_disk_through_overwrites() {
    let (keys, overwrites) = (live_keys(), variable("BENCH_OVERWRITES", 10_000_000_u64));
    println!("\nstore    overwrites  seconds  resident MiB  disk MiB  history MiB");
    for store in stores() {
        let subject = Subject::start(1, &store, value_bytes()).await;
        subject.create_keys(keys).await;
        let member = &subject.cluster.members()[0];
        let began = Instant::now();
        for interval in 0..INTERVALS {
            let [from, to] = [interval, interval + 1].map(|it| overwrites * it / INTERVALS);
            let (mut memory, mut disk) = (0.0_f64, 0.0_f64);
            let mut batches = std::pin::pin!(subject.write(from..to, |it| mix(!it) % keys));
            while batches.next().await.is_some() {
                memory = memory.max(resident_mib(member.process_id()));
                disk = disk.max(member.disk_bytes() as f64 / MIB);
            }
            let seconds = began.elapsed().as_secs_f64();
            let history = subject.history().await.bytes as f64 / MIB;
            println!(
                "{store:<7} {to:>11} {seconds:>8.1} {memory:>13.0} {disk:>9.0} {history:>12.1}"
            );
        }
    }
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-history`"]
async fn undo_of_a_large_delete() {
    let keys = variable("BENCH_DELETES", 1_000_000);
    println!("\nstore    prefix       keys    delete   dry run      undo  peak memory");
    for store in stores() {
        for prefix in ["k", ""] {
            let subject = Subject::start(3, &store, value_bytes()).await;
            let Subject {
                cluster, client, ..
            } = &subject;
            subject.create_keys(keys).await;
            let space = client.namespace(NAMESPACE);
            let bytes = async || {
                let info = client.describe_namespace(NAMESPACE).await;
                info.expect("namespace").bytes
            };
            let before = (subject.terms().await, bytes().await);

            let (deleted, delete) = timed(space.delete_prefix(prefix)).await;
            assert_eq!(deleted.deleted, keys);
            let request = space.undo_prefix(prefix).revision(deleted.revision);
            let (plan, dry_run) = timed(request.clone().dry_run()).await;
            let (undone, undo) = timed(request).await;
            let terms = subject.terms().await;
            let peaks = cluster.members().iter().map(|it| it.peak_memory());
            let peak = peaks.max().expect("member") >> 20;
            println!(
                "{store:<7}  {:<6} {keys:>10} {delete:>7.2} s {dry_run:>7.2} s {undo:>7.2} s {peak:>8} MiB",
                format!("{prefix:?}")
            );

            assert_eq!(terms, before.0, "there was an election");
            assert_eq!((plan.restored, undone.restored), (keys, keys));
            assert_eq!(bytes().await, before.1);
            for index in cluster.running() {
                let direct = cluster.direct(index).await;
                let counted = direct.count(NAMESPACE, Consistency::STALE).await;
                assert_eq!(counted.expect("count").count, keys);
            }
        }
    }
}

/// Returns the reply to a request, and its time in seconds.
async fn timed<T>(request: impl IntoFuture<Output = Result<T, common::Error>>) -> (T, f64) {
    let began = Instant::now();
    let reply = request.await.expect("reply");
    (reply, began.elapsed().as_secs_f64())
}
