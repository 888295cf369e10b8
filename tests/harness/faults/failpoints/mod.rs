//! Faults inside a member: it exits, fails or waits at a failpoint, or has a deliberate bug.
//!
//! The members run `raftnoded-faulty`, which is built with failpoints (`raftnoded/base/src/process/failpoint/`).
//! They read their failpoints from an environment variable at startup.

#[cfg(test)]
mod tests;

use std::{os::unix::process::ExitStatusExt, process::ExitStatus};

use rustix::process::Signal;

use crate::harness::{
    cluster::{Cluster, Member},
    run::Run,
};

const PROGRAM: &str = "raftnoded-faulty";

/// The environment variable with the failpoints.
const VARIABLE: &str = "RAFTNODED_FAILPOINTS";

/// Discards unsynced parts of the log when the process exits, as a power cut does.
pub(crate) const UNSYNCED: &str = "wal.unsynced";

/// Sets the failpoints of a member from its next start on.
pub(crate) fn set(member: &mut Member, failpoints: &[&str]) {
    member.set_program(PROGRAM);
    member.set_variable(VARIABLE, failpoints.join(";"));
}

/// Sets the failpoints of all members from their next start on.
pub(crate) fn set_all(cluster: &mut Cluster, failpoints: &[&str]) {
    for index in 0..cluster.members().len() {
        set(cluster.member(index), failpoints);
    }
}

/// Returns how often a member has reached a failpoint.
fn reached(member: &Member, point: &str) -> usize {
    let events = member.events("failpoint reached");
    events
        .iter()
        .filter(|event| event["point"] == point)
        .count()
}

/// Returns whether a process was killed by SIGKILL.
pub(crate) fn is_killed(status: ExitStatus) -> bool {
    status.signal() == Some(Signal::KILL.as_raw())
}

impl Run {
    /// Restarts a member with failpoints.
    pub(crate) async fn restart_with(&mut self, index: usize, failpoints: &[&str]) {
        if self.cluster.members()[index].is_running() {
            self.kill(index).await;
        }
        set(self.cluster.member(index), failpoints);
        self.note(failpoints.join("; "));
        self.restart(index).await;
    }

    /// Waits until a member exits at a failpoint that was set for its last start. Confirms the fault if
    /// the member exited there with the expected status.
    pub(crate) async fn exits_at(
        &mut self,
        fault: &'static str,
        index: usize,
        point: &str,
        expected: impl Fn(ExitStatus) -> bool,
    ) {
        let member = self.cluster.member(index);
        let status = member.exited().await;
        // Earlier processes may have reached the same failpoint.
        let last = member.events("failpoint reached").pop();
        let there = last.is_some_and(|event| event["point"] == point);
        self.note(format!("{status}, at {point}: {there}"));
        if there && expected(status) {
            self.confirm_fault(fault);
        }
    }
}
