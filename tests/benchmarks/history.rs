//! The cost of a history: memory and disk, and the undo of a large delete.
//!
//! ```text
//! BENCH_SUBJECTS        the stores, with the options of `Raftnode::start` ("memory rocksdb")
//! BENCH_VALUE_BYTES     the size of a value (256)
//! BENCH_HISTORY_BYTES   the limit of the history (its default)
//! BENCH_LIVE_KEYS       the number of keys that are overwritten (100000)
//! BENCH_OVERWRITES      the number of overwrites for memory and disk (10000000)
//! BENCH_KEYS            the number of keys that are deleted and restored (1000000)
//! ```

use std::{
    fs,
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Client, Error,
    types::{Change, Consistency, HistoryInfo, Put, Run, Step, StepResult},
};
use futures::{Stream, StreamExt, stream};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    list, mix, resident_mib,
    setup::{NAMESPACE, Raftnode},
};
use crate::harness::variable;

/// The TTL of the lease that must survive a large change: the shortest that the documentation recommends.
const LEASE_TTL: Duration = Duration::from_secs(3);

/// The pause between two writes to another namespace.
const PACE: Duration = Duration::from_millis(2);

/// The size of the keys and values in one command.
const BATCH_BYTES: usize = 256 << 10;

/// The number of commands in flight.
const BATCHES: usize = 4;

/// The number of lines for memory and disk.
const INTERVALS: u64 = 20;

const MIB: f64 = (1 << 20) as f64;

fn subjects() -> Vec<String> {
    list("BENCH_SUBJECTS", "memory rocksdb")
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
    raftnode: Raftnode,
    client: Client,
    value_bytes: usize,
}

impl Subject {
    async fn start(setup: &str, value_bytes: usize) -> Self {
        let raftnode = Raftnode::start(setup).await;
        let client = raftnode.cluster.client().await;
        let client = client.with_timeout(Duration::from_secs(300));
        if let limit @ 1.. = variable("BENCH_HISTORY_BYTES", 0) {
            let space = client.namespace(NAMESPACE);
            let set = space.set_history(Change::Keep, Change::Set(limit));
            set.await.expect("limit");
        }
        Self {
            raftnode,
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

    async fn term(&self) -> u64 {
        let cluster = &self.raftnode.cluster;
        cluster
            .status(cluster.leader().await)
            .await
            .expect("status")
            .term
    }

    /// Prints a line for a request. `before` has the resident MiB of each member before the first delete.
    async fn measure<T>(
        &self,
        name: &str,
        before: &[f64],
        request: impl IntoFuture<Output = Result<T, Error>>,
    ) -> T {
        let cluster = &self.raftnode.cluster;
        let other = cluster
            .client()
            .await
            .with_timeout(Duration::from_secs(300));
        let (term, done) = (self.term().await, CancellationToken::new());
        for member in cluster.members() {
            // This resets the peak; see proc_pid_clear_refs(5).
            fs::write(format!("/proc/{}/clear_refs", member.process_id()), "5").expect("reset");
        }
        let lease = other.grant_lease(LEASE_TTL).await.expect("lease").id;
        let renewing = async {
            while !done.is_cancelled() {
                done.run_until_cancelled(sleep(LEASE_TTL / 3)).await;
                if other.keep_alive_lease(lease).await.is_err() {
                    return "lost";
                }
            }
            "kept"
        };
        let writing = async {
            let mut slowest = 0.0_f64;
            while !done.is_cancelled() {
                slowest = slowest.max(timed(other.namespace("other").put("k", "v")).await.1);
                sleep(PACE).await;
            }
            slowest * 1000.0
        };
        let running = async {
            let timed = timed(request).await;
            // The followers count, too.
            cluster.settled().await;
            done.cancel();
            timed
        };
        let (lease, slowest, (reply, seconds)) = tokio::join!(renewing, writing, running);
        let (mut peak, mut ratio) = (0.0_f64, 0.0_f64);
        for (member, before) in cluster.members().iter().zip(before) {
            let own = member.peak_memory() as f64 / MIB;
            (peak, ratio) = (peak.max(own), ratio.max(own / before));
        }
        let elections = self.term().await - term;
        println!(
            "{name:<12} {seconds:>7.2} {slowest:>17.1} {lease:>6} {elections:>10} {peak:>9.0} {ratio:>6.2}"
        );
        reply
    }
}

/// Snapshots and compactions come and go, so each line has the maximum of its interval.
#[tokio::test]
#[ignore = "a benchmark: run `make bench-history`"]
async fn memory_and_disk_through_overwrites() {
    let (keys, overwrites) = (live_keys(), variable("BENCH_OVERWRITES", 10_000_000_u64));
    println!("\nstore    overwrites  seconds  resident MiB  disk MiB  history MiB");
    for store in subjects() {
        let subject = Subject::start(&format!("{store},members=1"), value_bytes()).await;
        subject.create_keys(keys).await;
        let member = &subject.raftnode.cluster.members()[0];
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

/// Each undo gets a new cluster, so that its memory does not include the history of the other one.
#[tokio::test]
#[ignore = "a benchmark: run `make bench-history`"]
async fn undo_of_a_large_delete() {
    let keys = variable("BENCH_KEYS", 1_000_000);
    for setup in subjects() {
        for (prefix, name) in [("k", "undo"), ("", "undo --to")] {
            let subject = Subject::start(&setup, value_bytes()).await;
            let (cluster, client) = (&subject.raftnode.cluster, &subject.client);
            subject.create_keys(keys).await;
            cluster.settled().await;
            let space = client.namespace(NAMESPACE);
            let bytes = async || {
                let info = client.describe_namespace(NAMESPACE).await;
                info.expect("namespace").bytes
            };
            let resident = || {
                Vec::from_iter(
                    cluster
                        .members()
                        .iter()
                        .map(|it| resident_mib(it.process_id())),
                )
            };
            println!("\n{setup}, {keys} keys, prefix {prefix:?}");
            println!("step         seconds  slowest write ms  lease  elections  peak MiB  ratio");
            let idle = async {
                sleep(LEASE_TTL).await;
                Ok(bytes().await)
            };
            let stored = subject.measure("idle", &resident(), idle).await;
            let before = resident();
            let deleted = subject
                .measure("delete", &before, space.delete_prefix(prefix))
                .await;
            let undo = match name {
                "undo" => space.undo_prefix(prefix).revision(deleted.revision),
                _ => space.undo_prefix(prefix).to(deleted.revision - 1),
            };
            let plan = subject
                .measure("preview", &before, undo.clone().dry_run())
                .await;
            let undone = subject.measure(name, &before, undo).await;

            assert_eq!([deleted.deleted, plan.restored, undone.restored], [keys; 3]);
            assert_eq!(bytes().await, stored);
            for index in cluster.running() {
                let direct = cluster.direct(index).await;
                let counted = direct.count(NAMESPACE, Consistency::STALE).await;
                assert_eq!(counted.expect("count").count, keys);
            }
        }
    }
}

/// Returns the reply to a request, and its time in seconds.
async fn timed<T>(request: impl IntoFuture<Output = Result<T, Error>>) -> (T, f64) {
    let began = Instant::now();
    let reply = request.await.expect("reply");
    (reply, began.elapsed().as_secs_f64())
}
