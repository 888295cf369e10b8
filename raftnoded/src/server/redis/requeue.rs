//! Lets a worker put a job back into a full namespace or cluster.
//!
//! Some libraries pop a job with one command, and store it with a later one: for a retry, when it is due, or at a
//! shutdown. The job would be lost if that command were refused. So a connection that has received a job earns a
//! credit, with which its commands on collections may use the reserve. A producer receives no job, and has none.
//!
//! A worker with a pool may retry a job on another connection than the one that took it. A retry waits in a sorted set.
//! So a connection also lends its credit to the others with its token and namespace, for sorted sets only. That leaves
//! its own credit whole.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use common::{
    protocol::{Answer, Feature, Requeue, Run, Step, StepResult},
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
    /// The namespace of its last job, and the bytes that it lends there.
    lent: Option<(String, Arc<AtomicUsize>)>,
}

/// The credits that the open connections of a token lend, each with its namespace.
#[derive(Default)]
pub(super) struct Lenders(Mutex<Vec<(String, Weak<AtomicUsize>)>>);

impl Lenders {
    fn add(&self, namespace: &str) -> Arc<AtomicUsize> {
        let (lent, mut all) = (Arc::default(), self.0.lock());
        if all.len() == all.capacity() {
            all.retain(|(_, other)| other.strong_count() > 0);
        }
        all.push((namespace.to_owned(), Arc::downgrade(&lent)));
        lent
    }

    /// Takes the credit of one job with this many bytes. Returns whether a connection had that much.
    fn borrow(&self, namespace: &str, bytes: usize) -> bool {
        let take = |left: usize| (left >= bytes).then(|| left.saturating_sub(bytes + GROWTH));
        let all = self.0.lock();
        let lenders = all.iter().filter(|(name, _)| name == namespace);
        let mut credits = lenders.filter_map(|(_, lent)| lent.upgrade());
        credits.any(|lent| lent.fetch_update(Relaxed, Relaxed, take).is_ok())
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
        credit.lent.take_if(|(name, _)| name != namespace);
        let register = || (namespace.clone(), self.backend.lenders.add(namespace));
        let (_, lent) = credit.lent.get_or_insert_with(register);
        lent.store(more(lent.load(Relaxed)), Relaxed);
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
        matches!(step, Step::Mutate(it) if it.kind == CollectionKind::SortedSet
            && self.server.gateway.service.has(Feature::NetEffects)
            && self.backend.lenders.borrow(&it.namespace, bytes))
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
