//! Cuts the power of all members, and checks that their disks back what they have claimed.
//!
//! A leader needs the durable votes of a majority, and a commit needs its durable entries. Clients notice a breach
//! only if the wrong member wins the next election. So the members restart alone, and say what they have.

use std::time::Duration;

use common::types::{MemberStatus, Role};
use tokio::time::{Instant, sleep};

use super::{PROGRESS_WITHIN, Promise, SOUND_WITHIN, Storm, TICK};
use crate::harness::faults::list::Fault;

/// The time between two looks for a new leader.
const GLANCE: Duration = Duration::from_millis(20);

impl Storm {
    /// Cuts the power as soon as a member says that it has won.
    pub(super) async fn black_out_after_an_election(&mut self) {
        let (began, old) = (Instant::now(), self.leader().await);
        while self.leader().await <= old && began.elapsed() < self.stretch(PROGRESS_WITHIN) {
            sleep(GLANCE).await;
        }
        self.black_out().await;
    }

    /// The founders must be the voters.
    pub(super) async fn black_out(&mut self) {
        let before = Vec::from_iter(self.statuses().await.into_iter().flatten());
        let leaders = before.iter().filter(|it| it.role == Role::Leader);
        let term = leaders.map(|it| it.term).max().unwrap_or(0);
        let commit = before.iter().map(|it| it.commit).max().unwrap_or(0);
        for member in 0..self.plan.members {
            self.begin(member, Fault::PowerCut).await;
            self.begin(member, Fault::Isolated).await;
        }
        self.end(|it| it.fault != Fault::Isolated).await;
        if let Some(after) = self.await_starts().await {
            self.require_majority("the term", term, after.iter().map(|it| it.term).collect());
            let ends = after.iter().map(|it| it.last_log.max(it.applied));
            self.require_majority("the committed entry", commit, ends.collect());
        }
        self.end(|_| true).await;
    }

    /// Waits until all founders have read their disks.
    async fn await_starts(&mut self) -> Option<Vec<MemberStatus>> {
        let began = Instant::now();
        while !self.has_failed {
            self.pass(TICK).await;
            let statuses = self.statuses().await.into_iter().flatten();
            let ready = Vec::from_iter(statuses.filter(|it| it.ready));
            if ready.len() == self.plan.members {
                return Some(ready);
            } else if began.elapsed() > self.stretch(SOUND_WITHIN) {
                let what = format!("only {} members start after a power cut", ready.len());
                self.violated(Promise::KeepsRunning, None, what);
            }
        }
        None
    }

    fn require_majority(&mut self, what: &str, claimed: u64, kept: Vec<u64>) {
        if kept.iter().filter(|it| **it >= claimed).count() <= kept.len() / 2 {
            let what = format!(
                "no majority has kept {what} {claimed} through a power cut: they have {kept:?}"
            );
            self.violated(Promise::Safety, None, what);
        }
    }
}
