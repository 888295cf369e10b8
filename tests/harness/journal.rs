//! Writers that record the outcome of every write, and a check against the data of the members.
//!
//! Every write has its own key, is sent once, and ends in one of three ways:
//!
//! - **acknowledged**: every member must have it;
//! - **rejected** with an error that means "not applied": no member may have it;
//! - **unknown**: members may or may not have it.
//!
//! Any other error fails the test, and so does an unexpected key. Half of the writers use the client
//! library, which retries. The others use a connection to one member and see every error.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use common::{
    Client, ClientConfig, Error,
    types::{Consistency, Put},
};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::harness::cluster::{Cluster, Direct, Member, contents, wait_for};

/// The namespace of all writes.
pub(crate) const NAMESPACE: &str = "journal";

/// Timeout of a write.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of the client library if the test kills all members. [`Load::stop`] waits until its retries end.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause of a writer after an error.
const PAUSE: Duration = Duration::from_millis(5);

/// Writes at full speed after those that the test waited for, so that its next fault interrupts some.
const BURST: usize = 200;

/// Pause of a writer between later writes. Each write must be verified, which takes longer than making it.
const SLOW_PACE: Duration = Duration::from_millis(20);

/// Outcomes of the writes.
#[derive(Default)]
pub(crate) struct Journal {
    acknowledged: BTreeSet<String>,
    rejected: BTreeMap<String, Error>,
    unknown: BTreeMap<String, Error>,
    unexpected: Vec<String>,
}

impl Journal {
    fn record(&mut self, key: String, outcome: Result<(), Error>) {
        match outcome {
            Ok(()) => {
                self.acknowledged.insert(key);
            }
            Err(error @ Error::OutcomeUnknown { .. }) => {
                self.unknown.insert(key, error);
            }
            Err(error) if error.is_retryable() => {
                self.rejected.insert(key, error);
            }
            Err(error) => self.unexpected.push(format!("{key}: {error}")),
        }
    }

    /// Asserts that every write was acknowledged.
    pub(crate) fn assert_no_failure(&self) {
        let failed = (&self.rejected, &self.unexpected, &self.unknown);
        let none =
            self.rejected.is_empty() && self.unknown.is_empty() && self.unexpected.is_empty();
        assert!(none, "not every write was acknowledged: {failed:?}");
    }

    /// Adds the outcomes of a later load.
    pub(crate) fn absorb(&mut self, later: Self) {
        self.acknowledged.extend(later.acknowledged);
        self.rejected.extend(later.rejected);
        self.unknown.extend(later.unknown);
        self.unexpected.extend(later.unexpected);
    }

    /// Compares the outcomes with a linearizable list, a linearizable read of each key, and the local
    /// data of every running member.
    pub(crate) async fn verify(&self, cluster: &Cluster) {
        assert!(
            self.unexpected.is_empty(),
            "unexpected errors: {:?}",
            self.unexpected
        );
        for index in cluster.running() {
            let direct = cluster.direct(index).await;
            let place = format!("read through n{}", index + 1);
            let listed = contents(&direct, NAMESPACE, Consistency::Linearizable).await;
            let missing = self.missing(&listed);
            if !missing.is_empty() {
                // Distinguish lost writes from a read that was not linearizable.
                cluster.settled().await;
                let later = contents(&direct, NAMESPACE, Consistency::Linearizable).await;
                panic!(
                    "{} of {} acknowledged keys are missing, {place}, and {} still are after all \
                     entries are applied: {missing:?}",
                    missing.len(),
                    self.acknowledged.len(),
                    self.missing(&later).len()
                );
            }
            self.compare(&listed, &place);
            stream::iter(&self.acknowledged)
                .for_each_concurrent(64, |key| self.read_back(&direct, key, &place))
                .await;
        }
        cluster.assert_replicas_equal(NAMESPACE).await;
        for index in cluster.running() {
            let held = cluster.replica(index, NAMESPACE).await;
            self.compare(&held, &format!("local data of n{}", index + 1));
        }
    }

    fn missing(&self, found: &BTreeMap<Bytes, Bytes>) -> Vec<&String> {
        let gone = |key: &&String| !found.contains_key(key.as_bytes());
        self.acknowledged.iter().filter(gone).collect()
    }

    async fn read_back(&self, direct: &Direct, key: &str, place: &str) {
        let found = direct
            .get(NAMESPACE, key.to_owned(), Consistency::Linearizable)
            .await
            .expect("read of an acknowledged key");
        let value = found.entry.map(|entry| entry.value);
        assert_eq!(value, Some(value_of(key)), "acknowledged, {place}: {key}");
    }

    fn compare(&self, found: &BTreeMap<Bytes, Bytes>, place: &str) {
        for key in &self.acknowledged {
            let value = found.get(key.as_bytes());
            assert_eq!(value, Some(&value_of(key)), "acknowledged, {place}: {key}");
        }
        for (key, error) in &self.rejected {
            let there = found.contains_key(key.as_bytes());
            assert!(!there, "rejected but applied, {place}: {key}: {error}");
        }
        for key in found.keys() {
            let key = std::str::from_utf8(key).expect("our own key");
            let ours = self.acknowledged.contains(key) || self.unknown.contains_key(key);
            assert!(ours, "unexpected key, {place}: {key}");
        }
    }
}

fn value_of(key: &str) -> Bytes {
    format!("the value of {key}").into()
}

/// Writers that run in the background.
pub(crate) struct Load {
    journal: Arc<Mutex<Journal>>,
    /// The number of acknowledged writes that the test last waited for.
    goal: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    writers: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts eight writers: four use the client library, two use one member that forwards their
    /// writes, and two follow the leader. `name` is a unique prefix for their keys.
    pub(crate) async fn start(cluster: &Cluster, name: &str) -> Self {
        Self::spawn(cluster, name, 8, 4, TIMEOUT)
    }

    /// The same for a test that stops the load while all members are down.
    pub(crate) async fn start_before_outage(cluster: &Cluster, name: &str) -> Self {
        Self::spawn(cluster, name, 8, 4, OUTAGE_TIMEOUT)
    }

    /// Starts writers that all use the client library. None of their writes may fail while a majority
    /// is running.
    pub(crate) async fn start_clients(cluster: &Cluster, name: &str, writers: usize) -> Self {
        Self::spawn(cluster, name, writers, writers, TIMEOUT)
    }

    fn spawn(
        cluster: &Cluster,
        name: &str,
        writers: usize,
        clients: usize,
        client_timeout: Duration,
    ) -> Self {
        let mut load = Self {
            journal: Arc::default(),
            goal: Arc::default(),
            stop: Arc::default(),
            writers: Vec::new(),
        };
        let addresses: Vec<String> = cluster
            .members()
            .iter()
            .map(|member: &Member| member.client().to_owned())
            .collect();
        for number in 0..writers {
            let writer = Writer {
                keys: format!("{name}/{number}"),
                addresses: addresses.clone(),
                journal: Arc::clone(&load.journal),
                goal: Arc::clone(&load.goal),
                stop: Arc::clone(&load.stop),
            };
            load.writers.push(if number < clients {
                tokio::spawn(writer.use_client(client_timeout))
            } else {
                tokio::spawn(writer.use_connection(number, number % 2 == 0))
            });
        }
        load
    }

    /// Waits for `count` further acknowledged writes.
    pub(crate) async fn more(&self, count: usize) {
        let acknowledged = || self.journal.lock().acknowledged.len();
        let goal = acknowledged() + count;
        self.goal.store(goal, Ordering::Relaxed);
        wait_for("writes are acknowledged", async || {
            (acknowledged() >= goal).then_some(())
        })
        .await;
    }

    /// Waits until every writer has finished its last write.
    pub(crate) async fn stop(mut self) -> Journal {
        self.stop.store(true, Ordering::Relaxed);
        for writer in self.writers.drain(..) {
            writer.await.expect("writer");
        }
        std::mem::take(&mut *self.journal.lock())
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        for writer in &self.writers {
            writer.abort();
        }
    }
}

struct Writer {
    keys: String,
    addresses: Vec<String>,
    journal: Arc<Mutex<Journal>>,
    goal: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
}

impl Writer {
    async fn next(&self, count: &mut usize) -> Option<String> {
        let acknowledged = self.journal.lock().acknowledged.len();
        if acknowledged > self.goal.load(Ordering::Relaxed) + BURST {
            tokio::time::sleep(SLOW_PACE).await;
        }
        *count += 1;
        (!self.stop.load(Ordering::Relaxed)).then(|| format!("{}/{count:06}", self.keys))
    }

    /// Writes with the client library.
    async fn use_client(self, timeout: Duration) {
        let mut config = ClientConfig::new(self.addresses.clone());
        config.timeout = timeout;
        let client = loop {
            match Client::connect(config.clone()).await {
                Ok(client) => break client,
                Err(_) if self.stop.load(Ordering::Relaxed) => return,
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        };
        let mut count = 0;
        while let Some(key) = self.next(&mut count).await {
            let request = Put::new(NAMESPACE, key.clone(), value_of(&key));
            let outcome = client.write(request).await.map(drop);
            let failed = outcome.is_err();
            self.journal.lock().record(key, outcome);
            if failed {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Writes on a connection to one member, and moves to the next member after an error.
    async fn use_connection(self, start: usize, follow_leader: bool) {
        let mut count = 0;
        for address in self.addresses.iter().cycle().skip(start) {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let Ok(direct) = Direct::open(address, follow_leader).await else {
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            let direct = direct.with_timeout(TIMEOUT);
            while let Some(key) = self.next(&mut count).await {
                let outcome = direct.put(NAMESPACE, key.clone(), value_of(&key)).await;
                let failed = outcome.is_err();
                self.journal.lock().record(key, outcome.map(drop));
                if failed {
                    tokio::time::sleep(PAUSE).await;
                    break;
                }
            }
        }
    }
}
