//! Lets a worker put a job back into a full namespace or cluster.
//!
//! Some libraries pop a job with one command, and store it with a later one: for a retry, when it is due, or at a
//! shutdown. The job would be lost if that command were refused. So a connection that has received a job earns a
//! credit, with which its commands on collections may use the reserve. A producer receives no job, and has none.

use common::protocol::{Answer, Feature, Requeue, Run, Step, StepResult};

use super::{Outcome, connection::Connection};

/// The bytes that a worker may add to a job, such as an error message.
const GROWTH: usize = 16 << 10;

/// The bytes that a connection may store in the reserve.
#[derive(Default)]
pub(super) struct Credit(usize);

impl Credit {
    /// Notes the result of a command. The credit stays below `limit`.
    pub(super) fn earn(&mut self, result: &StepResult, limit: usize) {
        let is_job = match result {
            StepResult::Mutated(answer) => matches!(answer, Answer::Numbered(..)),
            // Only the leader knows what a script did. One that takes a job returns it as a string.
            StepResult::Scripted(reply) => reply.starts_with(b"$") && !reply.starts_with(b"$-1"),
            _ => false,
        };
        if is_job {
            self.0 = (self.0 + result.size() as usize + GROWTH).min(limit);
        }
    }
}

impl Connection<'_> {
    /// Returns whether steps with a size of `bytes` may use the reserve. If so, it takes them from the credit.
    pub(super) fn may_requeue(&mut self, steps: &[Step], bytes: usize) -> bool {
        let may = bytes <= self.credit.0
            && steps.iter().any(|it| matches!(it, Step::Mutate(_)))
            && self.server.gateway.service.has(Feature::NetEffects);
        if may {
            self.credit.0 -= bytes;
        }
        may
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
