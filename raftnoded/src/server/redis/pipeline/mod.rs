//! Combines the commands of all connections.
//!
//! A write costs a sync, and a read a round trip to a majority, however many commands it has. So one
//! request runs at a time. Commands that arrive while it runs go together in the next one. Only if the members
//! are apart, a few requests [overlap](raftnoded_base::process::overlap).
//!
//! Each command that writes still gets [its own revision](common::protocol::Actions), so that an undo reverts no other.
//!
//! The commands of one connection stay together and in order. A request may end after any step. Connections
//! that got no result are the first in the next request, so an expensive pipeline cannot keep others waiting.
//!
//! Steps that meet the keys of a large delete or undo are parked until it is complete, so that others can pass.
//!
//! The steps of a connection that has stopped waiting are dropped, unless the leader may have received them.
//!
//! A connection hands its steps to a [`Pipeline`], and waits for the results. The rest happens in background tasks:
//!
//! | layer | job |
//! | --- | --- |
//! | [`scheduler`] | Decides when the next request starts, and acts on its outcome. |
//! | [`request`] | Sends steps to the cluster as one read or one write. |
//! | [`waiting`] | Keeps the submissions in order, and chooses those that share a request. It does no I/O. |
//! | [`window`] | Estimates how many steps a request will run. |

mod request;
mod scheduler;
mod waiting;
mod window;

use std::sync::{Arc, Weak};

use common::{Client, Error, protocol::Step};
use raftnoded_base::process::tasks;
use tokio::sync::{Mutex, mpsc};

use crate::service::{Service, budget::Budget};
pub(super) use request::{only_read, store_if};
use scheduler::Scheduler;
use waiting::{Ran, Submission};
pub(super) use window::Window;

/// Runs the steps of all connections: those that only read, those of [`Pipeline::store`], and others.
pub(super) struct Pipeline {
    reads: Queue,
    stores: Queue,
    others: Queue,
}

/// The way to one [`Scheduler`]. Only steps from the same queue share a request.
type Queue = mpsc::UnboundedSender<Submission>;

impl Pipeline {
    pub(super) fn new(client: &Client, service: &Weak<Service>) -> Self {
        let queue = |is_atomic| {
            let (queue, submissions) = mpsc::unbounded_channel();
            let (client, service) = (client.reporting_locks(), service.clone());
            let submissions = Arc::new(Mutex::new(submissions));
            let run = move |queued| {
                Scheduler::new(client.clone(), service.clone(), is_atomic).run(queued)
            };

            // The task ends when the queue is dropped.
            tasks::restarting("Redis commands", &submissions, run).detach();
            queue
        };

        Self {
            reads: queue(false),
            stores: queue(true),
            others: queue(false),
        }
    }

    /// Runs the steps of one command, with a total size of `bytes`. Returns the results of the first ones, or none if the budget is
    /// exhausted when it is their turn.
    pub(super) async fn run(
        &self,
        steps: Vec<Step>,
        bytes: usize,
        limited_by: Option<Arc<Budget>>,
    ) -> Ran {
        self.run_commands(steps, Vec::new(), bytes, limited_by)
            .await
    }

    /// Like [`run`](Self::run), for several commands. `starts` has the position of the first step of each later one.
    pub(super) async fn run_commands(
        &self,
        steps: Vec<Step>,
        starts: Vec<usize>,
        bytes: usize,
        limited_by: Option<Arc<Budget>>,
    ) -> Ran {
        let queue = match only_read(&steps) {
            true => &self.reads,
            false => &self.others,
        };
        submit(queue, (steps, starts), bytes, limited_by, None).await
    }

    /// Runs steps that only store values: all of them, or none.
    pub(super) fn store(
        &self,
        connection: i64,
        steps: Vec<Step>,
        bytes: usize,
    ) -> impl Future<Output = Ran> + use<> {
        submit(
            &self.stores,
            (steps, Vec::new()),
            bytes,
            None,
            Some(connection),
        )
    }
}

/// Queues the steps at once, so that several submissions keep their order.
fn submit(
    queue: &Queue,
    (steps, starts): (Vec<Step>, Vec<usize>),
    bytes: usize,
    limited_by: Option<Arc<Budget>>,
    connection: Option<i64>,
) -> impl Future<Output = Ran> + use<> {
    let (mut submission, result) = Submission::new(steps, bytes, limited_by, connection);
    submission.starts = starts;

    // If the scheduler has ended, the submission is dropped, and the wait for its result fails.
    let _ = queue.send(submission);
    async { result.await.unwrap_or(Err(Error::ShuttingDown)) }
}
