//! The submissions that wait for a request, and the choice of those that share the next one.
//!
//! [`Waiting::take`] removes submissions from the front. [`Waiting::settle`] or [`Waiting::park`] gets them back when
//! their request has ended. Suppose that a request has the steps `a b c` of one connection and `d` of another, and ends
//! after `b`. The first connection gets two results, and submits `c` again. The second has no result, so `d` returns to
//! the front.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

use common::{
    Error, Rejection,
    protocol::{Step, StepResult},
};
use tokio::sync::oneshot;

use super::window::Window;
use crate::{
    server::redis::limits::{MAX_BYTES, TIMEOUT},
    service::budget::Budget,
};

/// The results of the first steps.
pub(super) type Ran = Result<Vec<StepResult>, Error>;

/// The submissions of a request, each with the number of its steps.
pub(super) type Together = Vec<(usize, Submission)>;

/// The steps of one connection.
pub(super) struct Submission {
    /// A later submission has a higher number.
    number: u64,
    steps: Vec<Step>,
    /// The position of the first step of each command after the first.
    pub(super) starts: Vec<usize>,
    bytes: usize,
    deadline: Instant,
    /// The steps do not run while this lacks buffers.
    limited_by: Option<Arc<Budget>>,
    /// Whether the steps may not share a request.
    is_alone: bool,
    /// The large change that has locked one of their keys.
    locked_by: Option<u64>,
    /// The connection, if it may have several submissions. They keep their order.
    connection: Option<i64>,
    reply: oneshot::Sender<Ran>,
}

impl Submission {
    /// Returns a submission, and the receiver of its results.
    pub(super) fn new(
        steps: Vec<Step>,
        bytes: usize,
        limited_by: Option<Arc<Budget>>,
        connection: Option<i64>,
    ) -> (Self, oneshot::Receiver<Ran>) {
        let (reply, result) = oneshot::channel();
        let submission = Self {
            number: Self::next_number(),
            steps,
            starts: Vec::new(),
            bytes,
            deadline: Instant::now() + TIMEOUT,
            limited_by,
            is_alone: false,
            locked_by: None,
            connection,
            reply,
        };
        (submission, result)
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns whether the connection has stopped waiting for the results.
    pub(super) fn has_left(&self) -> bool {
        self.reply.is_closed()
    }

    fn next_number() -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        NEXT.fetch_add(1, Relaxed)
    }

    fn finish(self, ran: Ran) {
        // A connection that has closed does not wait for its results.
        let _ = self.reply.send(ran);
    }
}

/// The submissions that wait for a request, in order.
pub(super) struct Waiting {
    submissions: VecDeque<Submission>,
    /// Those that wait for a large change, by its revision.
    parked: BTreeMap<u64, Vec<Submission>>,
    window: Window,
    /// The connections with a submission in a request. It may be repeated, so their next one has to wait.
    busy: BTreeSet<i64>,
}

impl Waiting {
    pub(super) fn new() -> Self {
        Self {
            submissions: VecDeque::new(),
            parked: BTreeMap::new(),
            window: Window::new(),
            busy: BTreeSet::new(),
        }
    }

    /// Returns the number of submissions, without the parked ones.
    pub(super) fn len(&self) -> usize {
        self.submissions.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.submissions.is_empty()
    }

    pub(super) fn push(&mut self, submission: Submission) {
        self.submissions.push_back(submission);
    }

    /// Queues the submissions that have waited for a large change again, in their original order.
    pub(super) fn resume(&mut self, revision: u64) {
        for mut submission in self.parked.remove(&revision).into_iter().flatten().rev() {
            submission.deadline = Instant::now() + TIMEOUT;
            self.submissions.push_front(submission);
        }

        let all = self.submissions.make_contiguous();
        all.sort_by_key(|submission| submission.number);
    }

    /// Takes the submissions for the next request, and their steps.
    pub(super) fn take(&mut self) -> (Together, Vec<Step>) {
        let mut together = Together::new();
        let mut steps = Vec::new();
        let mut bytes = 0;

        while let Some(mut next) = self.submissions.pop_front() {
            if next.has_left() {
                continue;
            }

            // An earlier submission of the connection may have to run again, so this one must not pass it.
            if next
                .connection
                .is_some_and(|connection| self.busy.contains(&connection))
            {
                self.submissions.push_front(next);
                break;
            }

            // Park the submission behind an earlier one of its connection, or until its own keys are free.
            let revision = self.parked_before(&next).or(next.locked_by.take());
            if let Some(parked) = revision.and_then(|revision| self.parked.get_mut(&revision)) {
                parked.push(next);
                continue;
            }

            // There is no memory for results. Return none, so that the connection waits for room.
            if next
                .limited_by
                .as_ref()
                .is_some_and(|budget| budget.lacks_buffers())
            {
                next.finish(Ok(Vec::new()));
                continue;
            }

            // The first submission is taken whatever its size. Others must fit.
            bytes += next.bytes;
            let fits = steps.len() + next.steps.len() <= self.window.steps() && bytes <= MAX_BYTES;
            if let Some((_, first)) = together.first()
                && (!fits || first.is_alone || next.is_alone)
            {
                self.submissions.push_front(next);
                break;
            }

            let count = next.steps.len();
            steps.append(&mut next.steps);
            together.push((count, next));
        }

        self.busy.extend(connections(&together));
        (together, steps)
    }

    /// Returns the large change for which an earlier submission of the same connection waits.
    fn parked_before(&self, submission: &Submission) -> Option<u64> {
        let connection = submission.connection?;
        let is_earlier = |other: &Submission| {
            other.connection == Some(connection) && other.number < submission.number
        };

        let (revision, _) = self
            .parked
            .iter()
            .find(|(_, parked)| parked.iter().any(is_earlier))?;
        Some(*revision)
    }

    /// Notes that a request has ended.
    fn release(&mut self, together: &Together) {
        for connection in connections(together) {
            self.busy.remove(&connection);
        }
    }

    /// Queues the submissions of a locked request again, and marks those that must wait for the large change. Returns
    /// whether they are the first.
    pub(super) fn park(
        &mut self,
        together: Together,
        mut steps: Vec<Step>,
        revision: u64,
        is_locked: impl Fn(&Step) -> bool,
    ) -> bool {
        self.release(&together);

        // If no step is known to be locked, each submission runs alone. That shows which one has met the lock.
        let was_alone = together.len() == 1;
        let is_unclear = !was_alone && !steps.iter().any(&is_locked);

        for (count, mut submission) in together.into_iter().rev() {
            submission.steps = steps.split_off(steps.len() - count);
            submission.locked_by =
                (was_alone || submission.steps.iter().any(&is_locked)).then_some(revision);
            submission.is_alone = is_unclear;
            self.submissions.push_front(submission);
        }

        let is_first = !self.parked.contains_key(&revision);
        self.parked.entry(revision).or_default();
        is_first
    }

    /// Hands out the results of a request. `rest` has the steps that did not run.
    pub(super) fn settle(&mut self, together: Together, ran: Ran, rest: Vec<Step>) {
        self.release(&together);

        let (results, is_alone) = match ran {
            Ok(results) => {
                self.window.adapt(results.len() + rest.len(), results.len());
                (results, false)
            }
            // One submission may have caused the error, so each runs again alone. A full disk still accepts deletes.
            Err(error) if together.len() > 1 && is_content_error(&error) => (Vec::new(), true),
            Err(error) => {
                for (_, submission) in together {
                    submission.finish(Err(error.clone()));
                }
                return;
            }
        };

        // A submission with any result is finished. Its connection decides what to do with its other steps.
        let mut results = results.into_iter();
        let mut rest = rest.into_iter();
        let mut again = Vec::new();
        for (count, mut submission) in together {
            let own_results: Vec<_> = results.by_ref().take(count).collect();
            let own_rest = rest.by_ref().take(count - own_results.len());
            submission.steps.extend(own_rest);
            submission.is_alone = is_alone;

            match own_results.is_empty() {
                true => again.push(submission),
                false => submission.finish(Ok(own_results)),
            }
        }

        // The others are the first in the next request, in their old order.
        for submission in again.into_iter().rev() {
            self.submissions.push_front(submission);
        }
    }
}

/// Returns the connections of a request whose submissions must keep their order.
fn connections(together: &Together) -> impl Iterator<Item = i64> {
    together
        .iter()
        .filter_map(|(_, submission)| submission.connection)
}

/// Whether a request was rejected because of what it contains. Nothing was changed, and a part of it may
/// be accepted.
fn is_content_error(error: &Error) -> bool {
    matches!(
        error,
        Error::ReadOnly { .. }
            | Error::TooLarge { .. }
            | Error::Invalid { .. }
            | Error::UpgradeRequired { .. }
            | Error::Rejected(
                Rejection::QuotaExceeded { .. }
                    | Rejection::NamespaceNotFound { .. }
                    | Rejection::ReplyTooLarge { .. }
            )
    )
}

#[cfg(test)]
mod tests {
    use common::types::Get;

    use super::*;

    fn add(waiting: &mut Waiting, keys: &'static str) -> oneshot::Receiver<Ran> {
        let steps = keys
            .split(' ')
            .map(|key| Step::Get(Get::new("default", key)));
        let (submission, result) = Submission::new(steps.collect(), 0, None, None);
        waiting.push(submission);
        result
    }

    #[test]
    fn only_its_own_connection_waits_behind_a_locked_step() {
        let mut waiting = Waiting::new();
        let _results = ["locked", "other", "later"].map(|key| add(&mut waiting, key));
        for (submission, connection) in waiting.submissions.iter_mut().zip([1, 2, 1]) {
            submission.connection = Some(connection);
        }
        let (together, all) = waiting.take();
        assert!(waiting.park(together, all.clone(), 7, |step| *step == all[0]));
        assert_eq!(waiting.take().1, all[1..2]);
        assert_eq!(waiting.take().1, []);

        waiting.resume(7);
        let (together, steps) = waiting.take();
        assert_eq!(steps, [all[0].clone(), all[2].clone()]);
        waiting.park(together, steps, 8, |_| false);
        assert_eq!(waiting.take().1, all[..1], "an unknown step is found alone");
    }

    #[test]
    fn requests_that_overlap_keep_the_order_of_a_connection() {
        let mut waiting = Waiting::new();
        let _first = add(&mut waiting, "a");
        waiting.submissions[0].connection = Some(1);
        let (together, steps) = waiting.take();
        let _second = add(&mut waiting, "b");
        waiting.submissions[0].connection = Some(1);
        assert_eq!(waiting.take().1, []);
        waiting.settle(together, Ok(Vec::new()), steps.clone());
        assert_eq!(waiting.take().1[..1], steps);
    }

    #[test]
    fn a_repeated_submission_stays_before_a_later_one_that_is_parked() {
        let mut waiting = Waiting::new();
        let _results = ["first", "locked"].map(|key| add(&mut waiting, key));
        for submission in &mut waiting.submissions {
            submission.connection = Some(1);
        }
        let (together, all) = waiting.take();
        waiting.park(together, all.clone(), 7, |step| *step == all[1]);
        let (together, first) = waiting.take();
        waiting.park(together, first, 8, |_| true);
        assert_eq!(waiting.take().1, []);
        waiting.resume(8);
        waiting.resume(7);
        assert_eq!(waiting.take().1, all);
    }

    #[test]
    fn a_request_may_end_after_any_step() {
        for ran in 0..=4 {
            let mut waiting = Waiting::new();
            let mut first = add(&mut waiting, "a b c");
            let mut second = add(&mut waiting, "d");
            let (together, steps) = waiting.take();
            let results = vec![StepResult::Entry(None); ran];
            waiting.settle(together, Ok(results), steps[ran..].to_vec());
            let count = |result: Ran| result.unwrap().len();
            assert_eq!(first.try_recv().map_or(0, count), ran.min(3));
            assert_eq!(second.try_recv().map_or(0, count), ran / 4);

            // A connection without a result goes before one that continues.
            let _third = add(&mut waiting, "e");
            let (_, next) = waiting.take();
            match ran {
                0 => assert_eq!(next, steps[..3]),
                4 => assert_eq!(next.len(), 1),
                _ => assert_eq!((&next[0], next.len()), (&steps[3], 2)),
            }
        }
    }
}
