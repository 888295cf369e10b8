//! Tells the leader which keys of caches this member has served, so that those are evicted last.
//!
//! A read only joins a queue in memory. A [job](crate::service::jobs::cache_reports) sends the queue through the log, so
//! all members evict the same keys. A report that is lost costs only hit rate.
//!
//! A reported key costs each member about as much as a write. So reports spend *credit*, which grows slowly with time,
//! and quickly while the cache evicts. Only then does the order matter.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    protocol::{
        CacheInfo, Command, NoteReads, Outcome, Query, QueryReply, ReportedWrite, Step, StepResult,
    },
    types::{Get, Operation, Txn, TxnReply, TxnResult},
};
use foldhash::HashSet;

use parking_lot::Mutex;
use raftnoded_base::limits::MAX_NOTED_KEYS;
use raftnoded_state::state_machine;
use tokio::sync::Notify;

use crate::service::context::replica::Replica;

/// The memory for the queues of all caches. Further keys are ignored until there is room.
const QUEUE_BYTES: usize = 8 << 20;

/// The memory of a queued key without its name.
const KEY_BYTES: usize = 128;

/// The size of the keys at which a report is complete.
const REPORT_BYTES: usize = 256 << 10;

/// Credit is counted in keys. A report costs this much more for its log entry.
const REPORT_COST: u64 = 100;
const CREDIT_PER_MILLISECOND: u64 = 1;
const CREDIT_PER_EVICTION: u64 = 4;
const MAX_CREDIT: u64 = 16_384;

/// The most names of other namespaces that are remembered. Clients may invent them.
const MAX_PLAIN: usize = 256;

/// The reads of one cache that are not reported yet.
struct Queue {
    order: VecDeque<Bytes>,
    keys: HashSet<Bytes>,
    /// The memory of the keys.
    bytes: usize,
    hits: u64,
    misses: u64,
    credit: u64,
    /// The time and the number of evictions up to which the credit is counted.
    earned: (Instant, u64),
}

impl Queue {
    fn new(cache: &CacheInfo) -> Self {
        Self {
            order: VecDeque::new(),
            keys: HashSet::default(),
            bytes: 0,
            hits: 0,
            misses: 0,
            credit: MAX_CREDIT,
            earned: (Instant::now(), cache.evicted),
        }
    }

    fn is_empty(&self) -> bool {
        self.order.is_empty() && self.hits + self.misses == 0
    }

    fn add(&mut self, key: &[u8], is_hit: bool, max_bytes: usize) {
        self.hits += u64::from(is_hit);
        self.misses += u64::from(!is_hit);
        if is_hit && self.bytes < max_bytes && !self.keys.contains(key) {
            // The key may share the memory of its request.
            let key = Bytes::copy_from_slice(key);
            self.bytes += KEY_BYTES + key.len();
            self.keys.insert(key.clone());
            self.order.push_back(key);
        }
    }

    /// Takes the next report, if there is credit for it.
    fn take(&mut self, namespace: &str, evicted: u64, now: Instant) -> Option<NoteReads> {
        let (since, before) = std::mem::replace(&mut self.earned, (now, evicted));
        let earned = (now - since).as_millis() as u64 * CREDIT_PER_MILLISECOND
            + evicted.saturating_sub(before) * CREDIT_PER_EVICTION;
        self.credit = MAX_CREDIT.min(self.credit + earned);
        // Small reports would spend most of the credit on their log entries.
        let least = REPORT_COST + (3 * REPORT_COST).min(self.order.len() as u64);
        if self.is_empty() || self.credit < least {
            return None;
        }
        self.credit -= REPORT_COST;
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while self.credit > 0
            && keys.len() < MAX_NOTED_KEYS
            && bytes < REPORT_BYTES
            && let Some(key) = self.order.pop_front()
        {
            self.keys.remove(&key);
            self.credit -= 1;
            bytes += key.len();
            keys.push(key);
        }
        self.bytes -= bytes + keys.len() * KEY_BYTES;
        Some(NoteReads {
            namespace: namespace.to_owned(),
            keys,
            hits: std::mem::take(&mut self.hits),
            misses: std::mem::take(&mut self.misses),
        })
    }
}

#[derive(Default)]
struct Namespaces {
    caches: BTreeMap<String, Queue>,
    /// Those that were no caches at the index `applied`.
    plain: HashSet<String>,
    applied: u64,
}

/// A namespace, a key, and whether the key was found, if the reply tells that.
type KeyRead<'a> = (&'a str, &'a Bytes, Option<bool>);

/// Returns whether a read only asks about a key, as EXISTS, TTL and MEMORY USAGE do. That is no use.
fn is_inspection(get: &Get) -> bool {
    matches!(&get.items[..], [item] if item.is_empty())
}

/// Returns the read of a step, if it is one.
fn of_step<'a>(step: &'a Step, result: Option<&StepResult>) -> Option<KeyRead<'a>> {
    match (step, result) {
        (Step::Get(get), _) if is_inspection(get) => None,
        (Step::Get(get), Some(StepResult::Entry(entry))) => {
            Some((&get.namespace, &get.key, Some(entry.is_some())))
        }
        (Step::Get(get), _) => Some((&get.namespace, &get.key, None)),
        (Step::Lookup(lookup), _) => Some((&lookup.namespace, &lookup.key, None)),
        _ => None,
    }
}

/// Returns the reads of steps. A read that follows the question for a type is no use, because tools inspect keys in
/// that way.
fn of_steps<'a>(steps: &'a [Step], results: &'a [StepResult]) -> impl Iterator<Item = KeyRead<'a>> {
    let ran = steps.iter().zip(results).enumerate();
    ran.filter_map(|(at, (step, result))| {
        of_step(step, Some(result)).filter(|_| !matches!(steps[..at], [.., Step::GetType(_)]))
    })
}

/// The reads that this member has not reported yet.
pub(crate) struct CacheReads {
    replica: Arc<Replica>,
    namespaces: Mutex<Namespaces>,
    added: Notify,
}

impl CacheReads {
    pub(crate) fn new(replica: &Arc<Replica>) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            namespaces: Mutex::default(),
            added: Notify::new(),
        })
    }

    /// Waits until a read joins an empty queue.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }

    /// Notes the keys of a query that this member has answered. A listing is no use of its keys.
    pub(crate) fn note_query(&self, query: &Query, reply: &QueryReply) {
        match (query, reply) {
            (Query::Get(get), QueryReply::Entry(found)) => {
                self.note([(&*get.namespace, &get.key, Some(found.entry.is_some()))]);
            }
            (Query::GetMany(many), QueryReply::Found(found)) => {
                let all = many.keys.iter().zip(&found.entries);
                let all = all.filter(|(get, _)| !is_inspection(get));
                self.note(
                    all.map(|(get, entry)| (&*get.namespace, &get.key, Some(entry.is_some()))),
                );
            }
            (Query::Steps(steps), QueryReply::Steps(ran)) => {
                self.note_steps(&steps.0, &ran.results)
            }
            _ => {}
        }
    }

    /// Notes the keys that some steps have read.
    pub(crate) fn note_steps(&self, steps: &[Step], results: &[StepResult]) {
        self.note(of_steps(steps, results));
    }

    /// Notes the keys that a command of this leader has read.
    pub(crate) fn note_command(&self, command: &Command, outcome: &Outcome) {
        match (command, outcome) {
            (_, Outcome::Ran(ran)) => {
                let steps = command.as_run().map_or(&[][..], |run| &run.steps);
                self.note_steps(steps, ran.results.as_deref().unwrap_or_default());
            }
            (Command::Txn(txn), Outcome::Txn(reply)) => self.note_txn(txn, reply),
            (Command::Reported(write), Outcome::Reported(report)) => {
                if let ReportedWrite::Txn(txn) = &**write {
                    self.note_txn(txn, &report.reply);
                }
            }
            _ => {}
        }
    }

    fn note_txn(&self, txn: &Txn, reply: &TxnReply) {
        self.note(txn.ran(reply).filter_map(|both| match both {
            (Operation::Get(get), TxnResult::Get(entry)) => {
                Some((&*get.namespace, &get.key, Some(entry.is_some())))
            }
            _ => None,
        }));
    }

    /// Notes the key of a script's step, if that reads one.
    pub(crate) fn note_scripted(&self, step: &Step) {
        self.note(of_step(step, None));
    }

    fn note<'a>(&self, reads: impl IntoIterator<Item = KeyRead<'a>>) {
        let mut reads = reads.into_iter().peekable();
        while let Some(&(name, ..)) = reads.peek() {
            let own = std::iter::from_fn(|| reads.next_if(|read| read.0 == name));
            if !self.is_cache(name) {
                own.for_each(drop);
                continue;
            }
            // These lookups may wait for a disk, so they precede the lock.
            let exists =
                |key| state_machine::has_key(&*self.replica.engine, name, key).unwrap_or(false);
            let own = Vec::from_iter(
                own.map(|(_, key, is_hit)| (key, is_hit.unwrap_or_else(|| exists(key)))),
            );
            let caches = &mut self.namespaces.lock().caches;
            let share = QUEUE_BYTES / caches.len().max(1);
            if let Some(queue) = caches.get_mut(name) {
                if queue.is_empty() {
                    self.added.notify_one();
                }
                own.into_iter()
                    .for_each(|(key, is_hit)| queue.add(key, is_hit, share));
            }
        }
    }

    /// Returns whether a namespace takes reports. It then has a queue.
    fn is_cache(&self, name: &str) -> bool {
        let (applied, all) = (
            self.replica.consensus.applied(),
            &mut *self.namespaces.lock(),
        );
        if all.caches.contains_key(name) {
            return true;
        }
        if std::mem::replace(&mut all.applied, applied) != applied || all.plain.len() > MAX_PLAIN {
            all.plain.clear();
        }
        if all.plain.contains(name) {
            return false;
        }
        let cache = describe(&self.replica, name);
        match &cache {
            Some(cache) => drop(all.caches.insert(name.to_owned(), Queue::new(cache))),
            None => drop(all.plain.insert(name.to_owned())),
        }
        cache.is_some()
    }

    /// Takes the reports that are due. Returns `None` if no read waits.
    pub(crate) fn take(&self) -> Option<Vec<NoteReads>> {
        let (now, mut reports, mut is_idle) = (Instant::now(), Vec::new(), true);
        self.namespaces.lock().caches.retain(|name, queue| {
            if queue.is_empty() {
                // After this time, it has as much credit as a new queue.
                return now - queue.earned.0
                    < Duration::from_millis(MAX_CREDIT / CREDIT_PER_MILLISECOND);
            }
            let cache = describe(&self.replica, name);
            reports.extend(cache.and_then(|cache| queue.take(name, cache.evicted, now)));
            is_idle = false;
            cache.is_some()
        });
        (!is_idle).then_some(reports)
    }
}

/// Describes a cache that takes reports. If the state cannot be read, the member stops elsewhere.
pub(super) fn describe(replica: &Replica, name: &str) -> Option<CacheInfo> {
    let cache = state_machine::describe_cache(&*replica.engine, name).ok()?;
    cache.filter(|cache| cache.policy.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_waits_once_and_only_if_it_was_found() {
        let mut queue = Queue::new(&CacheInfo::default());
        for (key, is_hit) in [
            ("b", true),
            ("a", true),
            ("b", true),
            ("c", false),
            ("d", true),
        ] {
            queue.add(key.as_bytes(), is_hit, 2 * KEY_BYTES);
        }
        let report = queue.take("cache", 0, Instant::now()).unwrap();
        assert_eq!(
            (report.keys, report.hits, report.misses),
            (vec!["b".into(), "a".into()], 4, 1)
        );
        assert!(queue.is_empty() && queue.bytes == 0);
    }

    #[test]
    fn reports_are_rare_unless_the_cache_evicts() {
        let mut queue = Queue::new(&CacheInfo::default());
        (0..60_000u32).for_each(|key| queue.add(&key.to_be_bytes(), true, usize::MAX));
        let start = queue.earned.0;
        let mut reported = |evicted, seconds| {
            let now = start + Duration::from_secs(seconds);
            let all = std::iter::from_fn(|| queue.take("cache", evicted, now));
            all.map(|report| report.keys.len()).sum::<usize>()
        };
        assert!((14_000..16_384).contains(&reported(0, 0)));
        assert!((800..=1000).contains(&reported(0, 1)));
        assert!((10_000..12_000).contains(&reported(3000, 1)));
    }
}
