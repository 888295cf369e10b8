//! Combines the commands of all connections.
//!
//! A write costs a log entry, and a read a round trip to a majority, however many commands it has. So one
//! request runs at a time. Commands that arrive while it runs go together in the next one. Only if the members
//! are apart, a few requests [overlap](raftnoded_base::process::overlap).
//!
//! The commands of one connection stay together and in order. A request may end after any step. Connections
//! that got no result are the first in the next request, so an expensive pipeline cannot keep others waiting.
//!
//! Steps that meet the keys of a large delete or undo are parked until it is complete, so that others can pass.
//!
//! The steps of a connection that has stopped waiting are dropped, unless the leader may have received them.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use common::{
    Client, Error, Rejection,
    protocol::{Command, Payload, Query, ReadSteps, Run, Step, StepResult, TypedPut},
    types::{Comparison, Consistency, GetMany},
};
use futures::{StreamExt, stream::FuturesUnordered};
use raftnoded_base::process::{gather::gather, overlap::MAX_ROUNDS, tasks};
use tokio::{
    sync::{Mutex, mpsc, oneshot},
    task::JoinSet,
};

use super::{TIMEOUT, attend::CHECK_EVERY};
use crate::service::{Service, budget::Budget, is_locked_by};

/// The maximum number of steps in a request, unless one command has more.
pub(super) const MAX_STEPS: usize = 1000;

/// The maximum size of the steps in a request, unless those of one command are larger.
pub(super) const MAX_BYTES: usize = 256 * 1024;

/// How long a read may take at least, although its commands have waited.
const MIN_TIMEOUT: Duration = Duration::from_millis(100);

/// Runs the steps of all connections: those that only read, those of [`Pipeline::store`], and others.
pub(super) struct Pipeline {
    reads: Queue,
    stores: Queue,
    others: Queue,
}

/// Steps that run together.
type Queue = mpsc::UnboundedSender<Submission>;

/// The steps of one connection.
struct Submission {
    /// A later submission has a higher one.
    number: u64,
    steps: Vec<Step>,
    bytes: usize,
    deadline: Instant,
    /// The steps do not run while this lacks buffers.
    limited_by: Option<Arc<Budget>>,
    /// Whether the steps need a request of their own.
    is_alone: bool,
    /// The large change that has locked one of their keys.
    locked_by: Option<u64>,
    /// The connection, if it may have several submissions. They keep their order.
    connection: Option<i64>,
    reply: oneshot::Sender<Ran>,
}

impl Submission {
    fn next_number() -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        NEXT.fetch_add(1, Relaxed)
    }

    fn finish(self, ran: Ran) {
        // A connection that has closed does not wait for its results.
        let _ = self.reply.send(ran);
    }
}

/// The results of the first steps.
type Ran = Result<Vec<StepResult>, Error>;

/// The number of steps that are worth sending. Steps that do not run still take room in the log.
pub(super) struct Window(usize);

impl Window {
    pub(super) fn new() -> Self {
        Self(MAX_STEPS)
    }

    pub(super) fn one() -> Self {
        Self(1)
    }

    pub(super) fn steps(&self) -> usize {
        self.0
    }

    /// Notes how many steps of a request ran.
    pub(super) fn adapt(&mut self, sent: usize, ran: usize) {
        let half = if ran < sent { ran } else { self.0 };
        self.0 = (2 * half).clamp(1, MAX_STEPS);
    }
}

impl Pipeline {
    pub(super) fn new(client: &Client, service: &Weak<Service>) -> Self {
        let queue = |is_atomic| {
            let (queue, submissions) = mpsc::unbounded_channel();
            let (client, service) = (client.reporting_locks(), service.clone());
            let submissions = Arc::new(Mutex::new(submissions));
            let run = move |queued| run_all(client.clone(), service.clone(), queued, is_atomic);
            // It ends when the queue is dropped.
            tasks::restarting("Redis commands", &submissions, run).detach();
            queue
        };
        Self {
            reads: queue(false),
            stores: queue(true),
            others: queue(false),
        }
    }

    /// Runs steps with a total size of `bytes`. Returns the results of the first ones, or none if the budget is
    /// exhausted when it is their turn.
    pub(super) async fn run(
        &self,
        steps: Vec<Step>,
        bytes: usize,
        limited_by: Option<Arc<Budget>>,
    ) -> Ran {
        let queue = match only_read(&steps) {
            true => &self.reads,
            false => &self.others,
        };
        submit(queue, steps, bytes, limited_by, None).await
    }

    /// Runs steps that only store values: all of them, or none.
    pub(super) fn store(
        &self,
        connection: i64,
        steps: Vec<Step>,
        bytes: usize,
    ) -> impl Future<Output = Ran> + use<> {
        submit(&self.stores, steps, bytes, None, Some(connection))
    }
}

/// Queues the steps at once, so that several submissions keep their order.
fn submit(
    queue: &Queue,
    steps: Vec<Step>,
    bytes: usize,
    limited_by: Option<Arc<Budget>>,
    connection: Option<i64>,
) -> impl Future<Output = Ran> + use<> {
    let (reply, result) = oneshot::channel();
    let _ = queue.send(Submission {
        number: Submission::next_number(),
        steps,
        bytes,
        deadline: Instant::now() + TIMEOUT,
        limited_by,
        is_alone: false,
        locked_by: None,
        connection,
        reply,
    });
    async { result.await.unwrap_or(Err(Error::ShuttingDown)) }
}

/// Runs steps that only store values as one transaction. Returns `None` if a comparison does not hold.
pub(super) async fn store_if(
    client: &Client,
    compare: Vec<Comparison>,
    steps: &[Step],
) -> Result<Option<Vec<StepResult>>, Error> {
    let puts = steps.iter().filter_map(|step| match step {
        Step::Put(put) => Some(TypedPut {
            put: put.clone(),
            value_type: None,
        }),
        Step::PutTyped(typed) => Some(typed.clone()),
        _ => None,
    });
    let replies = client.put_all(compare, puts.collect()).await?;
    Ok(replies.map(|all| all.into_iter().map(StepResult::Put).collect()))
}

/// Returns whether steps need no log entry.
pub(super) fn only_read(steps: &[Step]) -> bool {
    steps.iter().all(Step::only_reads)
}

/// Runs steps as one request. Returns the results of the first ones, and the steps that did not run.
async fn perform(client: &Client, steps: Vec<Step>, is_atomic: bool) -> (Ran, Vec<Step>) {
    if is_atomic {
        return match store_if(client, Vec::new(), &steps).await {
            Ok(results) => (Ok(results.unwrap_or_default()), Vec::new()),
            Err(error) => (Err(error), steps),
        };
    }
    // A leader of release 0.1 has only this read.
    if steps.iter().all(|step| matches!(step, Step::Get(_))) {
        let keys = steps.into_iter().filter_map(|step| match step {
            Step::Get(get) => Some(get),
            _ => None,
        });
        let query = Query::GetMany(GetMany {
            keys: keys.collect(),
        });
        let read = client.query(&query, Consistency::Linearizable).await;
        let results = read
            .and_then(GetMany::reply)
            .map(|found| found.entries.into_iter().map(StepResult::Entry).collect());
        let done = results.as_ref().map_or(0, Vec::len);
        let rest = match query {
            Query::GetMany(many) => many.keys.into_iter().skip(done).map(Step::Get).collect(),
            _ => Vec::new(),
        };
        return (results, rest);
    }
    if only_read(&steps) {
        let query = Query::Steps(ReadSteps(steps));
        let read = client.query(&query, Consistency::Linearizable).await;
        let results = read.and_then(ReadSteps::reply).map(|it| it.results);
        let done = results.as_ref().map_or(0, Vec::len);
        return match query {
            Query::Steps(ReadSteps(steps)) => (results, steps.into_iter().skip(done).collect()),
            _ => (results, Vec::new()),
        };
    }
    let command = Command::Run(Run {
        steps,
        ..Run::default()
    });
    let ran = client.submit(&command).await.and_then(Run::reply);
    let results = ran.map(|it| it.results.unwrap_or_default());
    let done = results.as_ref().map_or(0, Vec::len);
    match command {
        Command::Run(run) => (results, run.steps.into_iter().skip(done).collect()),
        _ => (results, Vec::new()),
    }
}

async fn run_all(
    client: Client,
    service: Weak<Service>,
    submissions: Arc<Mutex<mpsc::UnboundedReceiver<Submission>>>,
    is_atomic: bool,
) {
    let mut submissions = submissions.lock().await;
    let mut waiting = Waiting::new();
    // While requests succeed, the commands behind them do not time out.
    let mut earliest_deadline = Instant::now();
    let mut reply_bytes = 0;
    let mut large_changes = JoinSet::new();
    let (mut requests, mut last, mut is_blocked) = (FuturesUnordered::new(), 0, false);
    loop {
        // No budget counts a reply before it arrives, so requests stop overlapping after a large one.
        let overlaps = |count| {
            reply_bytes <= MAX_BYTES as u64
                && service
                    .upgrade()
                    .is_some_and(|it| count < it.overlap().min(MAX_ROUNDS))
        };
        let has_room = requests.is_empty() || !is_blocked && overlaps(requests.len());
        let answered = tokio::select! {
            biased;
            Some(answered) = requests.next() => Some(answered),
            Some(Ok(revision)) = large_changes.join_next() => {
                waiting.resume(revision);
                continue;
            }
            () = async {}, if has_room && !waiting.submissions.is_empty() => None,
            next = submissions.recv(), if has_room => {
                let Some(first) = next else { return };
                waiting.submissions.push_back(first);
                None
            }
        };
        let Some((together, ran, rest)) = answered else {
            let count = || waiting.submissions.len() + submissions.len();
            gather(last, count, MAX_STEPS).await;
            while let Ok(more) = submissions.try_recv() {
                waiting.submissions.push_back(more);
            }
            let (together, steps) = waiting.take();
            (last, is_blocked) = (together.len(), together.is_empty());
            if let Some((_, first)) = together.first() {
                let deadline = first.deadline.max(earliest_deadline);
                requests.push(request(&client, together, steps, deadline, is_atomic));
            }
            continue;
        };
        is_blocked = false;

        reply_bytes = Ran::iter(&ran).flatten().map(StepResult::size).sum();
        if ran.as_ref().is_ok_and(|results| !results.is_empty()) {
            earliest_deadline = Instant::now() + TIMEOUT;
        }
        let Err(Error::Locked { revision }) = ran else {
            waiting.settle(together, ran, rest);
            continue;
        };
        let running = async { service.upgrade()?.large_changes().find(revision).await }.await;
        let is_locked = |step: &Step| running.as_ref().is_some_and(|it| is_locked_by(it, step));
        if waiting.park(together, rest, revision, is_locked) {
            let client = client.clone();
            large_changes.spawn(async move {
                // The steps try again after the timeout, so that reads notice an outage.
                let _ = tokio::time::timeout(TIMEOUT, client.await_job(revision)).await;
                revision
            });
        }
    }
}

/// Sends the steps of submissions. Returns those, and the result of [`perform`].
async fn request(
    client: &Client,
    together: Together,
    steps: Vec<Step>,
    deadline: Instant,
    is_atomic: bool,
) -> (Together, Ran, Vec<Step>) {
    let left = deadline.saturating_duration_since(Instant::now());
    let is_withdrawn = Arc::new(AtomicBool::new(false));
    let client = match only_read(&steps) {
        true => client.with_timeout(left.max(MIN_TIMEOUT)),
        false => client.patient(Arc::clone(&is_withdrawn)),
    };
    let expired = Error::DeadlineExceeded { timeout: TIMEOUT };
    let (mut ran, rest) = tokio::select! {
        biased;
        performed = perform(&client, steps, is_atomic) => performed,
        () = all_left(&together, &is_withdrawn) => return (together, Err(expired), Vec::new()),
    };
    match ran.as_ref().map(Vec::len) {
        Ok(0) if left.is_zero() => ran = Err(expired),
        // The others go again.
        Err(error) if is_withdrawn.load(Relaxed) && error.is_retryable() => ran = Ok(Vec::new()),
        _ => {}
    }
    (together, ran, rest)
}

/// Returns when no connection waits for a request. Sets `is_withdrawn` when the first one stops.
async fn all_left(together: &Together, is_withdrawn: &AtomicBool) {
    let has_left = |(_, submission): &(usize, Submission)| submission.reply.is_closed();
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if together.iter().all(has_left) {
            return;
        }
        is_withdrawn.store(together.iter().any(has_left), Relaxed);
    }
}

/// The submissions that wait for a request, in order.
struct Waiting {
    submissions: VecDeque<Submission>,
    /// Those that wait for a large change, by its revision.
    parked: BTreeMap<u64, Vec<Submission>>,
    window: Window,
    /// The connections with a submission in a request. It may be repeated, so their next one has to wait.
    busy: BTreeSet<i64>,
}

/// The submissions of a request, each with the number of its steps.
type Together = Vec<(usize, Submission)>;

impl Waiting {
    fn new() -> Self {
        Self {
            submissions: VecDeque::new(),
            parked: BTreeMap::new(),
            window: Window::new(),
            busy: BTreeSet::new(),
        }
    }

    /// Queues the submissions that have waited for a large change again, in their original order.
    fn resume(&mut self, revision: u64) {
        for mut submission in self.parked.remove(&revision).into_iter().flatten().rev() {
            submission.deadline = Instant::now() + TIMEOUT;
            self.submissions.push_front(submission);
        }
        self.submissions
            .make_contiguous()
            .sort_by_key(|it| it.number);
    }

    /// Takes the submissions for the next request, and their steps.
    fn take(&mut self) -> (Together, Vec<Step>) {
        let (mut together, mut steps, mut bytes) = (Together::new(), Vec::new(), 0);
        while let Some(mut next) = self.submissions.pop_front() {
            if next.reply.is_closed() {
                continue;
            }
            if next.connection.is_some_and(|it| self.busy.contains(&it)) {
                self.submissions.push_front(next);
                break;
            }
            let is_earlier =
                |it: &Submission| it.connection == next.connection && it.number < next.number;
            let behind = |_| {
                self.parked
                    .iter()
                    .find(|(_, all)| all.iter().any(is_earlier))
            };
            let revision = next
                .connection
                .and_then(behind)
                .map(|(revision, _)| *revision)
                .or(next.locked_by.take());
            if let Some(parked) = revision.and_then(|revision| self.parked.get_mut(&revision)) {
                parked.push(next);
                continue;
            }
            if next
                .limited_by
                .as_ref()
                .is_some_and(|it| it.lacks_buffers())
            {
                next.finish(Ok(Vec::new()));
                continue;
            }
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
        self.busy
            .extend(together.iter().filter_map(|(_, it)| it.connection));
        (together, steps)
    }

    /// Notes that a request has ended.
    fn release(&mut self, together: &Together) {
        for connection in together.iter().filter_map(|(_, it)| it.connection) {
            self.busy.remove(&connection);
        }
    }

    /// Queues the submissions of a locked request again, and marks those that must wait for the large change. Returns
    /// whether they are the first.
    fn park(
        &mut self,
        together: Together,
        mut steps: Vec<Step>,
        revision: u64,
        is_locked: impl Fn(&Step) -> bool,
    ) -> bool {
        self.release(&together);
        let was_alone = together.len() == 1;
        // Single requests then show which one has met the lock.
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
    fn settle(&mut self, together: Together, ran: Ran, rest: Vec<Step>) {
        self.release(&together);
        let (results, is_alone) = match ran {
            Ok(results) => {
                self.window.adapt(results.len() + rest.len(), results.len());
                (results, false)
            }
            // For example on a full disk, which accepts deletes.
            Err(error) if together.len() > 1 && is_content_error(&error) => (Vec::new(), true),
            Err(error) => {
                let together = together.into_iter();
                return together.for_each(|(_, one)| one.finish(Err(error.clone())));
            }
        };
        let (mut results, mut rest) = (results.into_iter(), rest.into_iter());
        let mut again = Vec::new();
        for (count, mut submission) in together {
            let own: Vec<_> = results.by_ref().take(count).collect();
            submission
                .steps
                .extend(rest.by_ref().take(count - own.len()));
            submission.is_alone = is_alone;
            match own.is_empty() {
                true => again.push(submission),
                false => submission.finish(Ok(own)),
            }
        }
        for submission in again.into_iter().rev() {
            self.submissions.push_front(submission);
        }
    }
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
        let (reply, result) = oneshot::channel();
        let steps = keys
            .split(' ')
            .map(|key| Step::Get(Get::new("default", key)));
        waiting.submissions.push_back(Submission {
            number: Submission::next_number(),
            steps: steps.collect(),
            bytes: 0,
            deadline: Instant::now(),
            limited_by: None,
            is_alone: false,
            locked_by: None,
            connection: None,
            reply,
        });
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
