//! The task that turns a queue of submissions into requests.
//!
//! A Redis command becomes [steps](Step), the operations that the cluster runs. A *submission* has the steps of one
//! connection. A *request* to the cluster has the steps of many submissions, so that they share one read or one
//! sync. [`Waiting`] chooses these submissions, and this file decides when.
//!
//! A *large change* is a delete or undo that locks its keys while it runs. A submission that needs such a key is
//! *parked*: it is set aside, so that the others can run.
//!
//! Each turn of the loop handles one event. If several are ready, the first in this table wins:
//!
//! | event | what happens |
//! | --- | --- |
//! | A request ends. | Its submissions get their results, or return to [`Waiting`] for a later request. |
//! | A large change ends, or the wait for it times out. | Its parked submissions may run again. |
//! | Submissions wait, and there is room for a request. | The next request starts. |

use std::{
    sync::{Arc, Weak},
    time::Instant,
};

use common::{
    Client, Error,
    protocol::{Since, Step, StepResult},
};
use futures::{StreamExt, stream::FuturesUnordered};
use raftnoded_base::process::{gather::gather, overlap::MAX_ROUNDS};
use tokio::{
    sync::{Mutex, mpsc},
    task::JoinSet,
};

use super::{
    request,
    waiting::{Ran, Submission, Together, Waiting},
};
use crate::{
    server::redis::limits::{MAX_BYTES, MAX_STEPS, TIMEOUT},
    service::{Service, is_locked_by},
};

/// Runs the submissions of one queue.
pub(super) struct Scheduler {
    client: Client,
    service: Weak<Service>,
    /// Whether each submission runs as one transaction: all of its steps, or none. That holds only for the queue of the
    /// steps that just store values.
    is_atomic: bool,
    /// Each task returns the revision of a large change when its parked submissions should try again.
    large_changes: JoinSet<u64>,
    waiting: Waiting,
    /// The earliest deadline that a new request may get. Each successful request moves it forward, so commands do not
    /// time out merely because the queue before them is long.
    earliest_deadline: Instant,
    /// The size of the results of the request that ended last.
    reply_bytes: u64,
    /// The number of submissions that were last taken for a request. [`gather()`] uses it to tell whether waiting pays.
    last_taken: usize,
    /// Whether no submission could be taken, and no request has ended since.
    ///
    /// The first submission may have to wait for a running request of its connection. Without this flag, the loop would
    /// spin until that request ends.
    is_blocked: bool,
}

impl Scheduler {
    pub(super) fn new(client: Client, service: Weak<Service>, is_atomic: bool) -> Self {
        Self {
            client,
            service,
            is_atomic,
            large_changes: JoinSet::new(),
            waiting: Waiting::new(),
            earliest_deadline: Instant::now(),
            reply_bytes: 0,
            last_taken: 0,
            is_blocked: false,
        }
    }

    /// Runs submissions until their queue closes. The mutex lets a restarted task take over the queue.
    pub(super) async fn run(mut self, queue: Arc<Mutex<mpsc::UnboundedReceiver<Submission>>>) {
        let mut queue = queue.lock().await;
        let client = self.client.clone();
        let mut requests = FuturesUnordered::new();

        loop {
            let has_room = requests.is_empty() || self.may_overlap(requests.len());

            // Wait for an event. The result is a request that has ended, or `None` if the next request may start.
            let ended = tokio::select! {
                biased;
                Some(ended) = requests.next() => Some(ended),
                Some(Ok(revision)) = self.large_changes.join_next() => {
                    self.waiting.resume(revision);
                    continue;
                }
                // This branch is always ready, so submissions that wait already need no new one to wake the loop.
                () = async {}, if has_room && !self.waiting.is_empty() => None,
                next = queue.recv(), if has_room => {
                    let Some(first) = next else { return };
                    self.waiting.push(first);
                    None
                }
            };

            // Hand out the results. A request may end early, and then returns the steps that did not run.
            if let Some((submissions, ran, steps_left)) = ended {
                self.note_end(&ran);
                match ran {
                    Err(Error::Locked { revision }) => {
                        self.park(submissions, steps_left, revision).await
                    }
                    ran => self.waiting.settle(submissions, ran, steps_left),
                }
                continue;
            }

            // Let other connections submit their steps, so that they share the request.
            let count_waiting = || self.waiting.len() + queue.len();
            gather(self.last_taken, count_waiting, MAX_STEPS).await;
            while let Ok(more) = queue.try_recv() {
                self.waiting.push(more);
            }

            // Start a request with as many submissions as fit. Those that do not fit stay for the next turn.
            let (submissions, steps) = self.waiting.take();
            self.last_taken = submissions.len();
            self.is_blocked = submissions.is_empty();

            if let Some((_, first)) = submissions.first() {
                let deadline = first.deadline().max(self.earliest_deadline);
                let has_level = |service: Arc<Service>| service.has_level(Since::RELEASE_7.level);
                let has_actions = self.service.upgrade().is_some_and(has_level);
                requests.push(request::send(
                    &client,
                    submissions,
                    steps,
                    deadline,
                    (self.is_atomic, has_actions),
                ));
            }
        }
    }

    /// Returns whether another request may start beside those that are `running`.
    fn may_overlap(&self, running: usize) -> bool {
        // No budget counts a reply before it arrives, so requests stop overlapping after a large one.
        if self.is_blocked || self.reply_bytes > MAX_BYTES as u64 {
            return false;
        }

        // The service knows how many requests should overlap, from the distance between the members.
        let service = self.service.upgrade();
        service.is_some_and(|service| running < service.overlap().min(MAX_ROUNDS))
    }

    /// Notes that a request has ended. `ran` has the results of the steps that it has run, or its error.
    fn note_end(&mut self, ran: &Ran) {
        self.is_blocked = false;
        self.reply_bytes = ran.iter().flatten().map(StepResult::size).sum();

        // The cluster makes progress, so the waiting submissions get the full time again.
        if ran.as_ref().is_ok_and(|results| !results.is_empty()) {
            self.earliest_deadline = Instant::now() + TIMEOUT;
        }
    }

    /// Handles a request that was refused because the large change at `revision` has locked one of its keys.
    ///
    /// The submissions that need such a key wait until the change ends. The others run again without them.
    async fn park(&mut self, submissions: Together, steps: Vec<Step>, revision: u64) {
        // Look up the change, to tell which steps it locks. If it is not found, no step is known to be locked, and
        // `Waiting` finds out by running each submission alone.
        let service = &self.service;
        let find_change = async { service.upgrade()?.large_changes()?.find(revision).await };
        let change = find_change.await;
        let is_locked = |step: &Step| {
            change
                .as_ref()
                .is_some_and(|change| is_locked_by(change, step))
        };

        // One task waits for each large change, however many requests meet it.
        let is_first = self.waiting.park(submissions, steps, revision, is_locked);
        if is_first {
            let client = self.client.clone();
            self.large_changes.spawn(async move {
                // The steps try again after the timeout, so that reads notice an outage.
                let _ = tokio::time::timeout(TIMEOUT, client.await_job(revision)).await;
                revision
            });
        }
    }
}
