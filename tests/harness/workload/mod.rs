//! Workloads that run while faults are injected.
//!
//! ```text
//! caller       a client: the client library, a connection to one member, HTTP, Redis or etcd
//! check        converts recorded calls for the checker
//!
//! registers    put, get, delete and compare-and-swap; each key is linearizable
//! appends      unique elements; each is in its list exactly once
//! counters     increments; each is applied exactly once
//! transfers    transactions over several keys; the total never changes
//! locks        leases and locks; one holder at a time
//! namespaces   concurrent creation, deletion, writes and lists
//! watches      every change of the registers, once and in order
//! mirrors      lists and watches of etcd clients agree
//! ```

mod appends;
mod caller;
mod check;
mod counters;
mod locks;
mod mirrors;
mod namespaces;
mod registers;
mod transfers;
mod watches;

use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use checker::revisions;
use common::{Error, Rejection, types::Revision};
use rand::RngExt;
use tokio::{sync::RwLock, task::JoinHandle};

use crate::harness::{
    cluster::{Cluster, Member, wait_for},
    grpc,
    history::Recorder,
};
use appends::Appends;
pub(crate) use caller::Caller;
use caller::TIMEOUT;
use counters::Counters;
use locks::Locks;
use mirrors::{Groups, Mirrors};
use namespaces::Namespaces;
use registers::Registers;
use transfers::Transfers;
use watches::Watches;

/// Pause of a client after a failed call. It keeps the history small while calls are rejected.
const PAUSE: Duration = Duration::from_millis(100);

/// The result of a check.
#[derive(Clone, Default)]
pub(crate) struct Checked {
    /// Checked keys, or sets of keys that change together.
    pub(crate) keys: usize,
    /// Checked calls.
    pub(crate) calls: usize,
    /// Checked watch events.
    pub(crate) changes: usize,
    pub(crate) violations: Vec<String>,
}

impl Checked {
    fn absorb(&mut self, other: Self) {
        self.keys += other.keys;
        self.calls += other.calls;
        self.changes += other.changes;
        self.violations.extend(other.violations);
    }
}

/// What the clients of a workload do.
trait Workload: Send + Sync + 'static {
    /// Makes a few calls, all recorded. Returns whether the last one was acknowledged.
    fn work(&self, caller: &mut Caller) -> impl Future<Output = bool> + Send;
}

/// The recorded calls of a workload.
trait Recording {
    /// Checks all calls so far.
    fn check(&self) -> Checked;

    /// Returns the acknowledged writes and their revisions.
    fn written(&self) -> Vec<revisions::Write<String>>;

    /// Writes the history as JSON lines.
    fn write(&self, to: &mut dyn Write) -> io::Result<()>;
}

/// Pace of the clients that probe stale reads.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// The first client number that no workload uses.
const OTHERS: u32 = 1_000_000;

/// Controls all clients.
#[derive(Default)]
struct Control {
    /// Locked for reading during a call, and for writing to pause all clients.
    gate: RwLock<()>,
    stop: AtomicBool,
}

/// All workloads with their clients, on their own namespaces. A long run replaces them now and then, so
/// that the histories stay small.
pub(crate) struct Workloads {
    recorder: Arc<Recorder>,
    control: Arc<Control>,
    clients: Vec<JoinHandle<()>>,
    registers: Arc<Registers>,
    appends: Arc<Appends>,
    counters: Arc<Counters>,
    transfers: Arc<Transfers>,
    locks: Arc<Locks>,
    namespaces: Arc<Namespaces>,
    watches: Watches,
    /// The registers of etcd clients, if there are any.
    etcd: Option<Arc<Registers>>,
    mirrors: Option<Mirrors>,
    /// The result of the mirrors, once they have stopped.
    mirrored: Checked,
    callers: Callers,
    /// The next client number that no workload uses.
    others: u32,
}

impl Workloads {
    /// Starts all clients. `number` is part of the names of all namespaces. `seed` determines the
    /// choices of the clients. There must be a leader.
    pub(crate) async fn start(
        cluster: &Cluster,
        recorder: &Arc<Recorder>,
        number: usize,
        seed: u64,
    ) -> Self {
        Self::start_some(cluster, recorder, (number, seed), 1.0).await
    }

    /// Starts each client with a chance of `share`.
    pub(crate) async fn start_some(
        cluster: &Cluster,
        recorder: &Arc<Recorder>,
        (number, seed): (usize, u64),
        share: f64,
    ) -> Self {
        let client = cluster.client().await;
        let from: Revision = wait_for("the revision", async || client.revision().await.ok()).await;
        let has_rocksdb = cluster
            .members()
            .iter()
            .any(|it| it.data().join("db").exists());
        let registers = Arc::new(Registers::new(number, recorder).with_large_values(has_rocksdb));
        let mut workloads = Self {
            recorder: Arc::clone(recorder),
            control: Arc::default(),
            clients: Vec::new(),
            watches: Watches::start(cluster, &registers, from + 1, share),
            registers,
            appends: Arc::new(Appends::new(number, recorder)),
            counters: Arc::new(Counters::new(number, recorder)),
            transfers: Arc::new(Transfers::new(number, recorder)),
            locks: Arc::new(Locks::new(number, recorder)),
            namespaces: Arc::new(Namespaces::new(number, recorder)),
            etcd: None,
            mirrors: None,
            mirrored: Checked::default(),
            callers: Callers::default(),
            others: OTHERS,
        };
        let mut callers = Callers {
            addresses: cluster
                .members()
                .iter()
                .map(|member: &Member| member.client().to_owned())
                .collect(),
            seed: seed.wrapping_add((number as u64) << 32),
            next: 0,
            share,
        };
        let all = cluster.members().len();
        workloads.spawn(
            &workloads.registers.clone(),
            callers.make([all, 3, 2, 2]),
            12,
        );
        workloads.spawn(&workloads.appends.clone(), callers.make([2, 2, 0, 0]), 8);
        workloads.spawn(&workloads.counters.clone(), callers.make([2, 2, 2, 2]), 10);
        workloads.spawn(&workloads.transfers.clone(), callers.make([1, 2, 0, 2]), 8);
        workloads.spawn(&workloads.locks.clone(), callers.make([1, 2, 0, 0]), 2);
        workloads.spawn(&workloads.namespaces.clone(), callers.make([1, 2, 0, 0]), 8);
        workloads.callers = callers;
        workloads
    }

    /// Starts clients in the etcd namespace, which must exist. Native ones use the same registers.
    pub(crate) fn add_etcd_clients(&mut self, cluster: &Cluster) {
        let registers = Arc::new(Registers::named(
            "etcd",
            grpc::NAMESPACE.to_owned(),
            &self.recorder,
        ));
        let all = cluster.members().len();
        let callers = self.callers.make([0, 1, 0, 0, 2 * all]);
        // The mirrors need changes.
        self.callers.share = 1.0;
        let others = self.callers.make([0, 0, 0, 0, all]);
        self.spawn(&registers, callers, 12);
        self.spawn(&Arc::new(Groups::default()), others, 4);
        (self.etcd, self.mirrors) = (
            Some(registers),
            Some(Mirrors::start(&self.callers.addresses)),
        );
    }

    fn spawn<W: Workload>(&mut self, workload: &Arc<W>, callers: Vec<Caller>, per_second: u32) {
        for caller in callers {
            let (workload, control) = (Arc::clone(workload), Arc::clone(&self.control));
            self.clients
                .push(tokio::spawn(work(workload, caller, control, per_second)));
        }
    }

    /// Reads registers through every member without waiting for responses, until the workloads stop.
    /// A paused member responds when it resumes, so a stale read becomes visible. Each member has one
    /// connection. If it breaks, the probe of that member ends.
    pub(crate) async fn probe_reads(&mut self, cluster: &Cluster) {
        for index in cluster.running() {
            let mut caller = Caller::pinned(0, cluster.address(index), u64::from(self.others));
            // Connect before the member is paused.
            wait_for("a connection to a member", async || {
                caller.connection().await.ok()
            })
            .await;
            let (registers, control) = (Arc::clone(&self.registers), Arc::clone(&self.control));
            let first = self.others;
            self.others += OTHERS;
            self.clients.push(tokio::spawn(async move {
                let mut reads = Vec::new();
                for id in first.. {
                    let pass = control.gate.read().await;
                    if control.stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let Ok(mut reader) = caller.twin(id).await else {
                        drop(pass);
                        tokio::time::sleep(PAUSE).await;
                        continue;
                    };
                    let (registers, control) = (Arc::clone(&registers), Arc::clone(&control));
                    reads.push(tokio::spawn(async move {
                        let _pass = control.gate.read().await;
                        registers.get_any(&mut reader).await
                    }));
                    drop(pass);
                    tokio::time::sleep(PROBE_INTERVAL).await;
                }
                for read in reads {
                    read.await.expect("reader");
                }
            }));
        }
    }

    /// Runs `during` while no client has a pending call.
    pub(crate) async fn while_paused<T>(&self, during: impl Future<Output = T>) -> T {
        let pause = self.control.gate.write().await;
        self.recorder.progress().ignore_gap();
        let result = during.await;
        self.recorder.progress().ignore_gap();
        drop(pause);
        result
    }

    /// Waits until all clients have finished their calls, and all watchers have received the changes.
    /// Returns the watchers that have not.
    pub(crate) async fn stop(&mut self, cluster: &Cluster) -> Vec<String> {
        self.control.stop.store(true, Ordering::Relaxed);
        for client in self.clients.drain(..) {
            client.await.expect("client");
        }
        self.recorder.progress().ignore_gap();
        if let Some(mirrors) = self.mirrors.take() {
            self.mirrored = mirrors.finish().await;
        }
        self.watches.finish(cluster).await
    }

    /// Reads all keys through every running member, and records the reads. Call this after
    /// [`stop`](Self::stop). Returns the members for which a read failed.
    pub(crate) async fn read_back(&mut self, cluster: &Cluster) -> Vec<String> {
        let mut failed = Vec::new();
        for index in cluster.running() {
            let id = self.others;
            self.others += 1;
            let mut caller = Caller::pinned(id, cluster.address(index), u64::from(id));
            let mut ok = self.registers.read_back(&mut caller).await
                & self.appends.read_back(&mut caller).await
                & self.counters.read_back(&mut caller).await
                & self.transfers.read_back(&mut caller).await
                & self.namespaces.read_back(&mut caller).await;
            if let Some(registers) = &self.etcd {
                ok &= registers.read_back(&mut caller).await;
            }
            if !ok {
                failed.push(format!(
                    "some keys could not be read through n{}",
                    index + 1
                ));
            }
        }
        self.recorder.progress().ignore_gap();
        failed
    }

    fn recordings(&self) -> impl Iterator<Item = &dyn Recording> {
        let always: [&dyn Recording; 6] = [
            &*self.registers,
            &*self.appends,
            &*self.counters,
            &*self.transfers,
            &*self.locks,
            &*self.namespaces,
        ];
        always
            .into_iter()
            .chain(self.etcd.as_deref().map(|it| it as _))
    }

    /// Runs all checks.
    pub(crate) fn check(&self) -> Checked {
        let mut checked = self.watches.check();
        checked.absorb(self.mirrored.clone());
        let mut written = Vec::new();
        for workload in self.recordings() {
            checked.absorb(workload.check());
            written.extend(workload.written());
        }
        // Revisions are positions in one log, so check those of all keys together.
        if let Err(disorder) = revisions::check(&written) {
            checked.violations.push(disorder.to_string());
        }
        checked
    }

    /// Writes all histories as JSON lines.
    pub(crate) fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        for workload in self.recordings() {
            workload.write(to)?;
        }
        self.watches.write(to)
    }

    /// Deletes all namespaces of the stopped workloads.
    pub(crate) async fn clear(self, cluster: &Cluster) {
        let client = cluster.client().await;
        let mut names = self.namespaces.names();
        let others: [&str; 5] = [
            self.registers.namespace(),
            self.appends.namespace(),
            self.counters.namespace(),
            self.transfers.namespace(),
            self.locks.namespace(),
        ];
        names.extend(others.map(str::to_owned));
        for name in names {
            match client.delete_namespace(&name).await {
                Ok(_) | Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => {}
                Err(error) => panic!("cannot delete {name}: {error}"),
            }
        }
    }
}

impl Drop for Workloads {
    fn drop(&mut self) {
        for client in &self.clients {
            client.abort();
        }
    }
}

/// Runs one client until the workloads stop.
async fn work<W: Workload>(
    workload: Arc<W>,
    mut caller: Caller,
    control: Arc<Control>,
    per_second: u32,
) {
    loop {
        let pass = control.gate.read().await;
        if control.stop.load(Ordering::Relaxed) {
            return;
        }
        let ok = workload.work(&mut caller).await;
        drop(pass);
        // Limit the rate, because members and clients share two cores.
        let longest = Duration::from_secs(2) / per_second;
        let pause = caller.rng.random_range(Duration::ZERO..longest);
        tokio::time::sleep(if ok { pause } else { pause + PAUSE }).await;
    }
}

/// Creates clients with unique numbers and seeds.
#[derive(Default)]
struct Callers {
    addresses: Vec<String>,
    seed: u64,
    next: u32,
    /// The chance of each client to take part.
    share: f64,
}

impl Callers {
    /// Creates clients: pinned, roaming, HTTP, Redis and etcd. Those with a fixed member are spread over all
    /// members.
    fn make<const KINDS: usize>(&mut self, counts: [usize; KINDS]) -> Vec<Caller> {
        let mut callers = Vec::new();
        for (kind, count) in counts.into_iter().enumerate() {
            for _ in 0..count {
                let id = self.next;
                self.next += 1;
                let seed = self.seed.wrapping_add(u64::from(id));
                let address = &self.addresses[id as usize % self.addresses.len()];
                callers.push(match kind {
                    0 => Caller::pinned(id, address, seed),
                    1 => Caller::roaming(id, &self.addresses, seed),
                    2 => Caller::http(id, address, seed),
                    3 => Caller::redis(id, address, seed),
                    _ => Caller::etcd(id, address, seed),
                });
            }
        }
        callers.retain_mut(|caller| caller.rng.random_bool(self.share));
        callers
    }
}
