//! Lets a worker put a job back into a full namespace or cluster.
//!
//! Some libraries pop a job with one command, and store it with a later one: for a retry, when it is due, or at a
//! shutdown. The job would be lost if that command were refused. So a connection that has received a job earns a
//! credit, with which its commands on collections may use the reserve. A producer receives no job, and has none.
//!
//! A worker may also store a job on another connection, because it has a pool or its member has died. A retry waits in a
//! sorted set. At a shutdown, the jobs go back to the end of the list from which they came, while producers use the other
//! end. So any connection may borrow from the [loans](crate::hub::Loans) of its namespace, for these two commands only.

use common::{
    protocol::{Answer, Feature, Mutation, Requeue, Run, Step, StepResult},
    types::CollectionKind,
};

use super::{Outcome, connection::Connection};
use crate::limits::JOB_GROWTH;

/// Returns whether a step may store a job again.
pub(super) fn may_store_job(step: &Step) -> bool {
    matches!(step, Step::Mutate(it) if matches!(
        (&it.operation, it.kind),
        (Mutation::Push { .. }, _) | (Mutation::Add(..), CollectionKind::SortedSet)
    ))
}

impl Connection<'_> {
    /// Adds to the credit if the result of a command is a job.
    pub(super) fn earn(&mut self, result: &StepResult) {
        let is_job = match result {
            StepResult::Mutated(answer) => matches!(answer, Answer::Numbered(..)),
            // Only the leader knows what a script did. One that takes a job returns it as a string.
            StepResult::Scripted(reply) => reply.starts_with(b"$") && !reply.starts_with(b"$-1"),
            _ => false,
        };
        if is_job {
            let earned = (result.size() + JOB_GROWTH) as usize;
            self.credit = (self.credit + earned).min(self.session.bounds.max_request_bytes());
        }
    }

    /// Returns whether steps with a size of `bytes` may use the reserve. If so, it takes them from the credit.
    pub(super) fn may_requeue(&mut self, steps: &[Step], bytes: usize) -> bool {
        let may = bytes <= self.credit
            && steps.iter().any(|it| matches!(it, Step::Mutate(_)))
            && self.server.gateway.service.has(Feature::NetEffects);
        if may {
            self.credit -= bytes;
        }
        may
    }

    /// Returns whether steps that were refused may use the reserve with a loan. If so, it takes their size from it.
    pub(super) fn may_borrow(&self, steps: &[Step], bytes: usize) -> bool {
        let service = &self.server.gateway.service;
        let (Some(Step::Mutate(it)), Ok(hub)) =
            (steps.iter().find(|it| may_store_job(it)), service.hub())
        else {
            return false;
        };
        let end = match it.operation {
            Mutation::Push { end, .. } => Some(end),
            _ => None,
        };
        service.has(Feature::NetEffects) && hub.loans().borrow(&it.namespace, end, bytes as u64)
    }

    /// Repeats a step that was refused for lack of room, now with the reserve. Returns its result.
    pub(super) async fn requeue(&mut self, step: Step) -> Outcome<Option<StepResult>> {
        let run = Run {
            steps: vec![step, Step::Requeue(Requeue)],
            all_or_none: true,
            ..Run::default()
        };
        let results = self.run_all_or_none(run).await?;
        Ok(results.into_iter().flatten().next())
    }
}
