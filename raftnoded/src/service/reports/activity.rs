//! Statistics of the requests that this member ran, and the last entries of its log.
//!
//! The member that runs a request counts it: the leader, or for a stale read the member that received
//! it. So the numbers of all members can be added. Requests that are rejected at once do not count.
//!
//! Each request is counted, so that must be cheap: it reads the clock once, adds to two counters, and
//! looks up its namespace under a shared lock.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use common::{
    Error,
    protocol::{Command, Step},
    types::{
        Activity, ActivityRequest, Latencies, LogLine, MAX_LOG_TAIL, NamespaceActivity,
        OperationActivity, OperationKind,
    },
};
use foldhash::HashMap;
use parking_lot::RwLock;
use raftnoded_base::process::metrics::Durations;
use raftnoded_raft::{Content, EntryInfo};
use raftnoded_state::state_machine::{self, Action, KeyRange, Proposal, Upkeep};

use crate::service::{
    Call, Identity, Replica, Service,
    access::Need,
    internal,
    rules::{self, AnyQuery, Footprint, Label},
};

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

fn is_write(kind: OperationKind) -> bool {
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
            Footprint::Txn(txn) => {
                add(kind, 1);
                let mut names: Vec<&str> = Footprint::all_in(txn)
                    .filter_map(|it| it.first().0)
                    .collect();
                names.sort_unstable();
                names.dedup();
                for name in names {
                    self.add_to(name, true, 1, &exists);
                }
            }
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

    fn operations(&self) -> Vec<OperationActivity> {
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

    fn forget(&self, deleted: &[NamespaceActivity]) {
        if deleted.is_empty() {
            return;
        }
        let mut known = self.namespaces.write();
        for namespace in deleted {
            known.remove(namespace.name.as_str());
        }
    }
}

impl Service {
    /// Counts a request that this member ran.
    pub(crate) fn count(&self, replica: &Replica, call: &Call, work: Work<'_>) {
        // If the state cannot be read, the member stops elsewhere.
        let exists = |name: &str| state_machine::exists(&*replica.engine, name).unwrap_or(false);
        let took = call.began.elapsed();
        self.counts.add(took, work, exists);
        if took >= self.node.config.slow_request.0 {
            self.slow.add(work, took);
        }
    }

    /// Returns the statistics for a sender that may monitor the member.
    pub(in crate::service) async fn activity(
        &self,
        sender: Identity,
        request: &ActivityRequest,
    ) -> Result<Activity, Error> {
        let mut activity = Activity {
            operations: self.counts.operations(),
            ..Activity::default()
        };
        if request.slow {
            activity.slow = self.slow.latest();
        }
        if request.diagnostics {
            activity.diagnostics = Some(self.diagnostics());
        }
        let Some(replica) = self.lifecycle.joined() else {
            return Ok(activity);
        };
        activity.elections = replica.consensus.elections();
        if request.namespaces {
            let all = self.counts.namespaces().into_iter();
            let engine = replica.engine.clone();
            let sorted = self.budget.lookups.run(|| {
                move || {
                    all.partition(|it| state_machine::exists(&*engine, &it.name).unwrap_or(true))
                }
            });
            let (existing, deleted): (_, Vec<_>) = sorted.await?;
            self.counts.forget(&deleted);
            activity.namespaces = existing;
        }
        if request.log_tail > 0 {
            let log = replica.consensus.log().clone();
            let count = request.log_tail.min(MAX_LOG_TAIL) as usize;
            let lines = self.budget.lookups.run(|| {
                move || {
                    let lines = log.tail(count)?.into_iter();
                    Ok::<_, std::io::Error>(lines.map(line).collect())
                }
            });
            activity.log = lines.await?.map_err(internal)?;
            if !self.may(sender, &Need::Keys("", &KeyRange::ALL)) {
                activity.log.iter_mut().for_each(|line| line.key = None);
            }
        }
        Ok(activity)
    }
}

/// Describes a log entry, without values.
fn line(entry: EntryInfo) -> LogLine {
    let decoded = match entry.content {
        Content::Blank => Err("blank"),
        Content::Membership => Err("membership"),
        Content::Command(bytes) => match Proposal::decode(&bytes).map(|found| found.action) {
            Ok(Action::Write { command, .. }) => Ok(command),
            Ok(Action::Upkeep(Upkeep::Reclaim { .. })) => Err("reclaim"),
            Ok(Action::Upkeep(Upkeep::Expire { .. })) => Err("expire"),
            Ok(Action::Upkeep(
                Upkeep::Trim { .. } | Upkeep::Release { .. } | Upkeep::Unspare { .. },
            )) => Err("trim history"),
            Ok(Action::Upkeep(Upkeep::Advance { .. } | Upkeep::Decide { .. })) => {
                Err("large change")
            }
            Ok(Action::Upkeep(Upkeep::Sweep { .. })) => Err("sweep replies"),
            Ok(Action::Upkeep(Upkeep::Jump { .. })) => Err("jump of the date"),
            Ok(Action::Upkeep(Upkeep::Evict { .. })) => Err("evict"),
            Err(_) => Err("unknown"),
        },
    };
    let (operation, (namespace, key)) = match &decoded {
        Ok(command) => {
            let mut label = rules::of_command(command).activity();
            // Every write of a Redis client is a run, so a step says more: the first that writes.
            if let Footprint::Steps(steps) = label.footprint {
                let labels = || steps.iter().map(|step| rules::of_step(step).activity());
                let written = labels().find(|it| is_write(it.kind));
                label = written.or_else(|| labels().next()).unwrap_or(label);
            }
            (label.name, label.footprint.first())
        }
        Err(name) => (*name, (None, None)),
    };
    LogLine {
        index: entry.index,
        term: entry.term,
        operation: operation.to_owned(),
        namespace: namespace.map(str::to_owned),
        key: key.cloned(),
        size: entry.size,
    }
}

#[cfg(test)]
mod tests {
    use common::types::{Comparison, Get, Operation, Put, Target, Txn};
    use raftnoded_state::state_machine::{Author, Policy};

    use super::*;

    #[test]
    fn kinds_are_their_positions() {
        for (position, kind) in OperationKind::ALL.into_iter().enumerate() {
            assert_eq!(kind as usize, position);
        }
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
            all.map(|it| (it.name, it.writes, it.reads))
                .collect::<Vec<_>>()
        };
        let expected = [("a", 1, 1), ("b", 1, 0), ("c", 1, 0)];
        let expected = expected.map(|(name, writes, reads)| (name.to_owned(), writes, reads));
        assert_eq!(found(&counts), expected);
        counts.forget(&counts.namespaces()[1..]);
        assert_eq!(found(&counts), expected[..1]);
    }

    #[test]
    fn a_log_line_has_no_values() {
        let secret = "a secret value";
        let txn = Txn {
            then: vec![Operation::Put(Put::new("n", "k", secret))],
            ..Txn::default()
        };
        let run = Command::Run(common::protocol::Run {
            steps: vec![
                Step::Get(Get::new("n", "read")),
                Step::Put(Put::new("n", "k", secret)),
            ],
            ..Default::default()
        });
        let commands = [Put::new("n", "k", secret).into(), txn.into(), run];
        for (command, operation) in commands.iter().zip(["put", "txn", "put"]) {
            let line = line(EntryInfo {
                index: 7,
                term: 2,
                size: 99,
                content: Content::Command(
                    state_machine::encode(command, None, Policy::default(), Author::default())
                        .into(),
                ),
            });
            assert_eq!(line.operation, operation);
            assert_eq!(line.namespace.as_deref(), Some("n"));
            assert_eq!(line.key.as_deref(), Some(&b"k"[..]));
            assert!(!format!("{line:?}").contains(secret));
        }
    }
}
