//! The report of a run, in Markdown.

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, Instant},
};

use super::Plan;
use crate::harness::{
    history::{Counts, Progress},
    workload::Checked,
};

/// Counts one kind of fault.
#[derive(Clone, Copy, Debug, Default)]
struct Injected {
    started: usize,
    confirmed: usize,
}

/// The report of a run.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    store: &'static str,
    members: usize,
    seed: u64,
    began: Instant,
    duration: Duration,
    faults: BTreeMap<&'static str, Injected>,
    skipped: BTreeMap<String, (String, usize)>,
    operations: BTreeMap<(&'static str, &'static str), Counts>,
    longest_gaps: BTreeMap<&'static str, Duration>,
    leader_after: Duration,
    equal_after: Duration,
    memory: BTreeMap<String, u64>,
    keys: usize,
    calls: usize,
    changes: usize,
    violations: Vec<String>,
}

impl Report {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            store: plan.store,
            members: plan.members,
            seed: plan.seed,
            began: Instant::now(),
            duration: Duration::ZERO,
            faults: BTreeMap::new(),
            skipped: BTreeMap::new(),
            operations: BTreeMap::new(),
            longest_gaps: BTreeMap::new(),
            leader_after: Duration::ZERO,
            equal_after: Duration::ZERO,
            memory: BTreeMap::new(),
            keys: 0,
            calls: 0,
            changes: 0,
            violations: Vec::new(),
        }
    }

    pub(super) fn start_fault(&mut self, fault: &'static str) {
        self.faults.entry(fault).or_default().started += 1;
    }

    pub(super) fn confirm_fault(&mut self, fault: &'static str) {
        self.faults.entry(fault).or_default().confirmed += 1;
    }

    pub(super) fn skip(&mut self, what: &str, why: &str) {
        let entry = self.skipped.entry(what.to_owned());
        entry.or_insert_with(|| (why.to_owned(), 0)).1 += 1;
    }

    /// Returns the faults that were not confirmed each time.
    pub(super) fn unconfirmed_faults(&self) -> Vec<String> {
        let unconfirmed = self
            .faults
            .iter()
            .filter(|(_, counts)| counts.confirmed < counts.started);
        unconfirmed
            .map(|(fault, counts)| {
                let Injected { started, confirmed } = counts;
                format!("{fault}: started {started} times, confirmed {confirmed} times")
            })
            .collect()
    }

    pub(super) fn leader_after(&mut self, took: Duration) {
        self.leader_after = self.leader_after.max(took);
    }

    pub(super) fn equal_after(&mut self, took: Duration) {
        self.equal_after = self.equal_after.max(took);
    }

    pub(super) fn checked(&mut self, checked: &Checked) {
        self.keys += checked.keys;
        self.calls += checked.calls;
        self.changes += checked.changes;
    }

    pub(super) fn violation(&mut self, what: String) {
        self.violations.push(what);
    }

    /// Adds the counters of the clients and observers.
    pub(super) fn complete(&mut self, progress: &Progress, memory: BTreeMap<String, u64>) {
        self.duration = self.began.elapsed();
        self.operations.clone_from(progress.by_kind());
        self.longest_gaps.clone_from(progress.longest_gaps());
        self.memory = memory;
    }

    /// Returns the number of confirmed faults.
    pub(crate) fn injections(&self) -> usize {
        self.faults.values().map(|counts| counts.confirmed).sum()
    }

    /// Returns the number of checked calls.
    pub(crate) fn calls(&self) -> usize {
        self.calls
    }
}

fn seconds(duration: Duration) -> String {
    format!("{:.3} s", duration.as_secs_f64())
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let build = env!("CARGO_PKG_VERSION");
        let profile = if cfg!(debug_assertions) {
            "with debug assertions"
        } else {
            "without debug assertions"
        };
        writeln!(f, "| run | |\n| --- | --- |")?;
        writeln!(f, "| build | raftnode {build}, {profile} |")?;
        writeln!(f, "| members, store | {}, {} |", self.members, self.store)?;
        writeln!(f, "| seed | {} |", self.seed)?;
        writeln!(f, "| duration | {:.0} s |", self.duration.as_secs_f64())?;
        writeln!(f, "| faults injected | {} |", self.injections())?;
        writeln!(f, "| calls checked | {} |", self.calls)?;
        writeln!(f, "| keys checked | {} |", self.keys)?;
        writeln!(f, "| watch events checked | {} |", self.changes)?;
        let leader = seconds(self.leader_after);
        writeln!(f, "| longest time to a leader after a fault | {leader} |")?;
        let equal = seconds(self.equal_after);
        writeln!(
            f,
            "| longest time to equal states after a fault | {equal} |"
        )?;
        for (member, bytes) in &self.memory {
            writeln!(f, "| maximum memory of {member} | {} MiB |", bytes >> 20)?;
        }
        writeln!(f, "| violations | {} |", self.violations.len())?;

        writeln!(
            f,
            "\n| fault | started | confirmed | longest time without an acknowledged call |"
        )?;
        writeln!(f, "| --- | --- | --- | --- |")?;
        for (fault, Injected { started, confirmed }) in &self.faults {
            let longest = self.longest_gaps.get(fault).copied().unwrap_or_default();
            let longest = seconds(longest);
            writeln!(f, "| {fault} | {started} | {confirmed} | {longest} |")?;
        }
        let none = self.longest_gaps.get("").copied().unwrap_or_default();
        writeln!(f, "| none | | | {} |", seconds(none))?;

        writeln!(f, "\n| call | acknowledged | rejected | unknown |")?;
        writeln!(f, "| --- | --- | --- | --- |")?;
        for ((workload, kind), counts) in &self.operations {
            let Counts {
                acknowledged,
                rejected,
                unknown,
            } = counts;
            writeln!(
                f,
                "| {workload}: {kind} | {acknowledged} | {rejected} | {unknown} |"
            )?;
        }
        for (what, (why, times)) in &self.skipped {
            writeln!(f, "\nSkipped {times} times: {what}: {why}")?;
        }
        for violation in &self.violations {
            writeln!(f, "\nViolation: {violation}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconfirmed_faults_are_reported() {
        let mut report = Report::new(&Plan::new("memory"));
        for _ in 0..2 {
            report.start_fault("kill");
            report.start_fault("pause");
            report.confirm_fault("pause");
        }
        report.confirm_fault("kill");
        assert_eq!(
            report.unconfirmed_faults(),
            ["kill: started 2 times, confirmed 1 times"]
        );
    }
}
