//! Lets a worker put a job back into a full namespace or cluster.
//!
//! Some libraries pop a job with one command, and store it with a later one: for a retry, when it is due, or at a
//! shutdown. The job would be lost if that command were refused. So a connection that has received a job earns a
//! credit, with which its commands on collections may use the reserve. A producer receives no job, and has none.
//!
//! A worker with a pool may store a job on another connection than the one that took it. A retry waits in a sorted set.
//! At a shutdown, the jobs go back to the end of the list from which they came, while producers use the other end. So a
//! connection also lends its credit to the others with its token and namespace, for these two commands only. That leaves
//! its own credit whole.

use std::sync::{Arc, Weak};

use common::{
    protocol::{Answer, End, Feature, Mutation, Requeue, Run, Step, StepResult},
    types::CollectionKind,
};
use parking_lot::Mutex;

use super::{Outcome, connection::Connection};

/// The bytes that a worker may add to a job, such as an error message.
const GROWTH: usize = 16 << 10;

/// The bytes that a connection may store in the reserve.
#[derive(Default)]
pub(super) struct Credit {
    own: usize,
    /// The end of a list at which it last asked for a job.
    end: Option<End>,
    lent: Option<Arc<Mutex<Loan>>>,
}

/// The credit that a connection lends.
struct Loan {
    /// The namespace of its last job.
    namespace: String,
    /// See [`Credit::end`].
    end: Option<End>,
    bytes: usize,
}

/// The loans of the open connections of a token.
#[derive(Default)]
pub(super) struct Lenders(Mutex<Vec<Weak<Mutex<Loan>>>>);

impl Lenders {
    fn add(&self, namespace: &str) -> Arc<Mutex<Loan>> {
        let loan = Arc::new(Mutex::new(Loan {
            namespace: namespace.to_owned(),
            end: None,
            bytes: 0,
        }));
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            all.retain(|other| other.strong_count() > 0);
        }
        all.push(Arc::downgrade(&loan));
        loan
    }

    /// Takes the credit for jobs with this many bytes from the loans that suit. Returns whether they had that much.
    fn borrow(&self, bytes: usize, suits: impl Fn(&Loan) -> bool) -> bool {
        let all = self.0.lock();
        let loans = all.iter().filter_map(Weak::upgrade);
        let loans = Vec::from_iter(loans.filter(|it| suits(&it.lock())));
        if loans.iter().map(|it| it.lock().bytes).sum::<usize>() < bytes {
            return false;
        }
        let mut due = bytes + GROWTH;
        for loan in loans {
            let mut loan = loan.lock();
            let taken = due.min(loan.bytes);
            (due, loan.bytes) = (due - taken, loan.bytes - taken);
        }
        true
    }
}

impl Credit {
    /// Notes the steps that a connection sends.
    pub(super) fn note(&mut self, steps: &[Step]) {
        for step in steps {
            if let Step::Mutate(it) = step
                && let (CollectionKind::List, Mutation::Pop { end, .. }) = (it.kind, &it.operation)
            {
                self.end = Some(*end);
            }
        }
    }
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
        if !is_job {
            return;
        }
        let (credit, namespace) = (&mut self.credit, &self.session.settings.namespace);
        let limit = self.session.bounds.max_frame_bytes();
        let more = |before: usize| (before + result.size() as usize + GROWTH).min(limit);
        credit.own = more(credit.own);
        credit.lent.take_if(|it| it.lock().namespace != *namespace);
        let register = || self.backend.lenders.add(namespace);
        let mut loan = credit.lent.get_or_insert_with(register).lock();
        (loan.end, loan.bytes) = (credit.end, more(loan.bytes));
    }

    /// Returns whether steps with a size of `bytes` may use the reserve. If so, it takes them from the credit.
    pub(super) fn may_requeue(&mut self, steps: &[Step], bytes: usize) -> bool {
        let may = bytes <= self.credit.own
            && steps.iter().any(|it| matches!(it, Step::Mutate(_)))
            && self.server.gateway.service.has(Feature::NetEffects);
        if may {
            self.credit.own -= bytes;
        }
        may
    }

    /// Returns whether a step that was refused may use the credit of another connection.
    pub(super) fn may_borrow(&self, step: &Step, bytes: usize) -> bool {
        let Step::Mutate(it) = step else {
            return false;
        };
        let suits = |loan: &Loan| {
            let is_return =
                matches!(it.operation, Mutation::Push { end, .. } if loan.end == Some(end));
            loan.namespace == it.namespace && (is_return || it.kind == CollectionKind::SortedSet)
        };
        self.server.gateway.service.has(Feature::NetEffects)
            && self.backend.lenders.borrow(bytes, suits)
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
