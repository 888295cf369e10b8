//! Statistics of the requests that this member ran.
//!
//! The member that runs a request counts it: the leader, or for a stale read the member that received
//! it. So the numbers of all members can be added. Requests that are rejected at once do not count.
//!
//! Each request is counted, so that must be cheap: it reads the clock once, adds to two counters, and
//! looks up its namespace under a shared lock.

mod slow;

use std::{
    array,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use common::{
    Error, ErrorCode,
    protocol::{Command, Step},
    types::{Latencies, NamespaceActivity, OperationActivity, OperationKind, SlowRequest},
};
use foldhash::HashMap;
use parking_lot::RwLock;
use raftnoded_base::process::metrics::Durations;
use raftnoded_state::state_machine;

use super::{
    context::{call::Call, replica::Replica},
    rules::{self, AnyQuery, Footprint, Label},
};
use slow::SlowRequests;

/// The maximum number of namespaces that are counted. Others count when there is room again.
const MAX_NAMESPACES: usize = 10_000;

/// A request.
#[derive(Clone, Copy)]
pub(crate) enum Work<'a> {
    Write(&'a Command),
    Read(&'a dyn AnyQuery),
}

impl<'a> Work<'a> {
    pub(crate) fn label(self) -> Label<'a> {
        match self {
            Work::Write(command) => rules::of_command(command).activity(),
            Work::Read(query) => query.activity(),
        }
    }
}

/// Counts requests, slow requests and errors.
pub(crate) struct Statistics {
    counts: Counts,
    slow: SlowRequests,
    /// The duration from which a request is slow: `--slow-request`.
    slow_from: Duration,
    /// The errors that this member has returned, by the position of their code in [`ErrorCode::ALL`].
    errors: [AtomicU64; ErrorCode::ALL.len()],
}

impl Statistics {
    pub(crate) fn new(slow_from: Duration) -> Arc<Self> {
        Arc::new(Self {
            counts: Counts::default(),
            slow: SlowRequests::default(),
            slow_from,
            errors: array::from_fn(|_| AtomicU64::default()),
        })
    }

    /// Counts a request that this member ran.
    pub(crate) fn count(&self, replica: &Replica, call: &Call, work: Work<'_>) {
        // If the state cannot be read, the member stops elsewhere.
        let exists = |name: &str| state_machine::exists(&*replica.engine, name).unwrap_or(false);
        let took = call.began.elapsed();

        self.counts.add(took, work, exists);
        if took >= self.slow_from {
            self.slow.add(work, took);
        }
    }

    /// Counts the result of a request if it is an error. A redirect to the leader is none.
    pub(crate) fn count_error<T>(&self, result: &Result<T, Error>) {
        if let Err(error) = result
            && error.code() != ErrorCode::NotLeader
        {
            self.errors[error.code() as usize].fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Returns the latest slow requests, oldest first.
    pub(crate) fn slow_requests(&self) -> Vec<SlowRequest> {
        self.slow.latest()
    }

    /// Returns how often this member has returned an error with a code.
    pub(crate) fn errors(&self, code: ErrorCode) -> u64 {
        self.errors[code as usize].load(Ordering::Relaxed)
    }
}

pub(crate) fn is_write(kind: OperationKind) -> bool {
    match kind {
        OperationKind::Put | OperationKind::Delete | OperationKind::Txn | OperationKind::Write => {
            true
        }
        OperationKind::Get | OperationKind::List | OperationKind::Read => false,
    }
}

/// Returns the kind and the namespace in which a step counts.
fn counted_in(step: &Step) -> (OperationKind, Option<&str>) {
    let label = rules::of_step(step).activity();
    (label.kind, label.footprint.first().0)
}

/// The requests since the start of the process.
#[derive(Default)]
pub(crate) struct Counts {
    /// By the position in [`OperationKind::ALL`].
    operations: [Durations; OperationKind::ALL.len()],
    namespaces: RwLock<HashMap<Box<str>, Counters>>,
}

#[derive(Default)]
struct Counters {
    writes: AtomicU64,
    reads: AtomicU64,
}

impl Counters {
    fn add(&self, write: bool, count: usize) {
        let counter = if write { &self.writes } else { &self.reads };
        counter.fetch_add(count as u64, Ordering::Relaxed);
    }
}

impl Counts {
    /// Counts a request by its kind, and in the namespaces of its keys.
    fn add(&self, took: Duration, work: Work<'_>, exists: impl Fn(&str) -> bool) {
        let add =
            |kind: OperationKind, count| self.operations[kind as usize].record_many(took, count);
        let Label {
            kind, footprint, ..
        } = work.label();

        match footprint {
            Footprint::Cluster | Footprint::Namespace(_) | Footprint::Keys(_, []) => add(kind, 1),
            Footprint::Keys(name, _) => {
                add(kind, 1);
                self.add_to(name, is_write(kind), 1, &exists);
            }

            // A transaction counts as one write in each of its namespaces.
            Footprint::Txn(txn) => {
                add(kind, 1);
                let mut names: Vec<&str> = Footprint::all_in(txn)
                    .filter_map(|footprint| footprint.first().0)
                    .collect();
                names.sort_unstable();
                names.dedup();
                for name in names {
                    self.add_to(name, true, 1, &exists);
                }
            }

            // Each step counts as a request. Consecutive steps of one kind and namespace are added together.
            Footprint::Steps(steps) => {
                for steps in steps.chunk_by(|a, b| counted_in(a) == counted_in(b)) {
                    let (kind, name) = counted_in(&steps[0]);
                    add(kind, steps.len());
                    if let Some(name) = name {
                        self.add_to(name, is_write(kind), steps.len(), &exists);
                    }
                }
            }

            Footprint::Gets(gets) => {
                add(OperationKind::Get, gets.len());
                for gets in gets.chunk_by(|a, b| a.namespace == b.namespace) {
                    self.add_to(&gets[0].namespace, false, gets.len(), &exists);
                }
            }
        }
    }

    /// Counts a request in a namespace, if it exists: invented names must not use up the memory.
    fn add_to(&self, name: &str, write: bool, count: usize, exists: &impl Fn(&str) -> bool) {
        {
            let known = self.namespaces.read();
            if let Some(counters) = known.get(name) {
                return counters.add(write, count);
            }
            if known.len() >= MAX_NAMESPACES {
                return;
            }
        }
        if exists(name) {
            let mut known = self.namespaces.write();
            known.entry(name.into()).or_default().add(write, count);
        }
    }

    /// Returns the latencies of each kind of request.
    pub(crate) fn latencies(&self) -> impl Iterator<Item = (OperationKind, Latencies)> {
        let kinds = OperationKind::ALL.into_iter().zip(&self.operations);
        kinds.map(|(kind, counted)| (kind, counted.load()))
    }

    pub(crate) fn operations(&self) -> Vec<OperationActivity> {
        self.latencies()
            .filter(|(_, latencies)| latencies.count() > 0)
            .map(|(kind, latencies)| OperationActivity { kind, latencies })
            .collect()
    }

    /// Returns the namespaces, ordered by name.
    pub(crate) fn namespaces(&self) -> Vec<NamespaceActivity> {
        let known = self.namespaces.read();
        let mut all: Vec<_> = known
            .iter()
            .map(|(name, counters)| NamespaceActivity {
                name: name.as_ref().to_owned(),
                writes: counters.writes.load(Ordering::Relaxed),
                reads: counters.reads.load(Ordering::Relaxed),
            })
            .collect();
        drop(known);
        all.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        all
    }

    pub(crate) fn forget(&self, deleted: &[NamespaceActivity]) {
        if deleted.is_empty() {
            return;
        }
        let mut known = self.namespaces.write();
        for namespace in deleted {
            known.remove(namespace.name.as_str());
        }
    }
}

#[cfg(test)]
mod tests {
    use common::types::{Comparison, Get, Operation, Put, Target, Txn};

    use super::*;

    #[test]
    fn kinds_are_their_positions() {
        for (position, kind) in OperationKind::ALL.into_iter().enumerate() {
            assert_eq!(kind as usize, position);
        }
    }

    #[test]
    fn a_redirect_is_not_counted_as_an_error() {
        let statistics = Statistics::new(Duration::MAX);
        let redirect = Error::NotLeader { leader: None };
        for result in [Ok(()), Err(redirect), Err(Error::ShuttingDown)] {
            statistics.count_error(&result);
        }

        let all: u64 = ErrorCode::ALL
            .iter()
            .map(|code| statistics.errors(*code))
            .sum();
        assert_eq!((all, statistics.errors(Error::ShuttingDown.code())), (1, 1));
    }

    #[test]
    fn long_latencies_count() {
        let counts = Counts::default();
        let put = Command::from(Put::new("n", "k", "v"));
        for seconds in [3, 600] {
            counts.add(Duration::from_secs(seconds), Work::Write(&put), |_| false);
        }
        let latencies = &counts.operations()[0].latencies;
        assert_eq!(latencies.count(), 2);
        let least = latencies.quantile(0.0).unwrap();
        let seconds = Duration::from_secs(3)..Duration::from_millis(3300);
        assert!(seconds.contains(&least), "{least:?}");
        assert!(latencies.quantile(1.0).unwrap() > Duration::from_secs(60));
    }

    #[test]
    fn a_request_counts_once_in_each_existing_namespace() {
        let put = |name| Operation::Put(Put::new(name, "k", "v"));
        let txn = Command::from(Txn {
            compare: vec![Comparison {
                namespace: "c".to_owned(),
                key: "k".into(),
                target: Target::Exists(false),
            }],
            then: vec![put("a"), put("b"), put("a")],
            otherwise: vec![put("missing")],
        });
        let get = Get::new("a", "k");
        let counts = Counts::default();
        let exists = |name: &str| name != "missing";
        counts.add(Duration::ZERO, Work::Write(&txn), exists);
        counts.add(Duration::ZERO, Work::Read(&get), exists);
        let found = |counts: &Counts| {
            let all = counts.namespaces().into_iter();
            all.map(|counted| (counted.name, counted.writes, counted.reads))
                .collect::<Vec<_>>()
        };
        let expected = [("a", 1, 1), ("b", 1, 0), ("c", 1, 0)];
        let expected = expected.map(|(name, writes, reads)| (name.to_owned(), writes, reads));
        assert_eq!(found(&counts), expected);
        counts.forget(&counts.namespaces()[1..]);
        assert_eq!(found(&counts), expected[..1]);
    }
}
