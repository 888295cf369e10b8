//! Counters of a run: calls by kind and outcome, and the longest time without an acknowledged call.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Calls of one kind by outcome.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) acknowledged: u64,
    pub(crate) rejected: u64,
    pub(crate) unknown: u64,
}

/// The counters of a run.
#[derive(Default)]
pub(crate) struct Progress {
    counts: BTreeMap<(&'static str, &'static str), Counts>,
    /// Errors that faults do not explain.
    unexpected: Vec<String>,
    acknowledged: usize,
    /// Faults that are active now.
    active: Vec<&'static str>,
    last: Option<Instant>,
    longest_gaps: BTreeMap<&'static str, Duration>,
}

impl Progress {
    fn counts(&mut self, workload: &'static str, kind: &'static str) -> &mut Counts {
        self.counts.entry((workload, kind)).or_default()
    }

    pub(super) fn acknowledged(&mut self, workload: &'static str, kind: &'static str) {
        self.counts(workload, kind).acknowledged += 1;
        self.acknowledged += 1;
        self.update_gaps();
    }

    fn update_gaps(&mut self) {
        let now = Instant::now();
        let Some(last) = self.last.replace(now) else {
            return;
        };
        let faults: &[&str] = if self.active.is_empty() {
            &[""]
        } else {
            &self.active
        };
        for fault in faults {
            let longest = self.longest_gaps.entry(fault).or_default();
            *longest = (*longest).max(now - last);
        }
    }

    pub(super) fn rejected(&mut self, workload: &'static str, kind: &'static str) {
        self.counts(workload, kind).rejected += 1;
    }

    pub(super) fn unknown(&mut self, workload: &'static str, kind: &'static str) {
        self.counts(workload, kind).unknown += 1;
    }

    pub(super) fn unexpected(&mut self, what: String) {
        self.unexpected.push(what);
    }

    /// Attributes the following gaps to this fault, too.
    pub(crate) fn start_fault(&mut self, fault: &'static str) {
        self.active.push(fault);
    }

    /// Ends all faults.
    pub(crate) fn end_faults(&mut self) {
        self.active.clear();
    }

    /// Ignores the current gap, because the clients are paused on purpose.
    pub(crate) fn ignore_gap(&mut self) {
        self.last = None;
    }

    /// Returns the number of acknowledged calls.
    pub(crate) fn total(&self) -> usize {
        self.acknowledged
    }

    /// Returns the calls by workload and kind.
    pub(crate) fn by_kind(&self) -> &BTreeMap<(&'static str, &'static str), Counts> {
        &self.counts
    }

    /// Returns the longest time without an acknowledged call, by active fault. The key is empty for
    /// times without a fault.
    pub(crate) fn longest_gaps(&self) -> &BTreeMap<&'static str, Duration> {
        &self.longest_gaps
    }

    /// Takes the errors that faults do not explain.
    pub(crate) fn take_unexpected(&mut self) -> Vec<String> {
        std::mem::take(&mut self.unexpected)
    }
}
