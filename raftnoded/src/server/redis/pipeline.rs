//! Combines the commands of all connections.
//!
//! A write costs a log entry, and a read a round trip to a majority, however many commands it has. So one
//! request runs at a time. Commands that arrive while it runs go together in the next one. More
//! concurrent requests would be smaller, and were slower at any load.
//!
//! The commands of one connection stay together and in order.

use std::time::{Duration, Instant};

use common::{
    Client, Error,
    protocol::{Command, Outcome},
    types::{Consistency, GetMany, Query, QueryReply, Run, Step, StepResult},
};
use tokio::sync::{mpsc, oneshot};

use super::TIMEOUT;

/// The maximum number of commands in a request, unless one connection sends more.
const MAX_STEPS: usize = 1000;

/// The maximum size of the commands in a request, unless those of one connection are larger.
const MAX_BYTES: usize = 256 * 1024;

/// The maximum number of turns of the event loop that a request waits for more commands.
const MAX_TURNS: usize = 8;

/// How long a request may take at least, although its commands have waited.
const MIN_TIMEOUT: Duration = Duration::from_millis(100);

/// Runs the steps of all connections: those that only read, and others.
pub(super) struct Pipeline {
    reads: Queue,
    others: Queue,
}

/// Steps that run together.
type Queue = mpsc::UnboundedSender<Submission>;

/// The steps of one connection.
struct Submission {
    steps: Vec<Step>,
    bytes: usize,
    deadline: Instant,
    reply: oneshot::Sender<Ran>,
}

/// The results of the first steps, and the other steps.
type Ran = Result<(Vec<StepResult>, Vec<Step>), Error>;

impl Pipeline {
    pub(super) fn new(client: &Client) -> Self {
        let queue = || {
            let (queue, submissions) = mpsc::unbounded_channel();
            tokio::spawn(run_all(client.clone(), submissions));
            queue
        };
        Self {
            reads: queue(),
            others: queue(),
        }
    }

    /// Runs steps with a total size of `bytes`. Returns the results of the first ones, and the steps that
    /// did not run. That can be all.
    pub(super) async fn run(&self, steps: Vec<Step>, bytes: usize) -> Ran {
        let queue = match only_read(&steps) {
            true => &self.reads,
            false => &self.others,
        };
        let (reply, result) = oneshot::channel();
        let _ = queue.send(Submission {
            steps,
            bytes,
            deadline: Instant::now() + TIMEOUT,
            reply,
        });
        result.await.unwrap_or(Err(Error::ShuttingDown))
    }
}

/// Returns whether steps need no log entry.
pub(super) fn only_read(steps: &[Step]) -> bool {
    steps.iter().all(|step| matches!(step, Step::Get(_)))
}

/// Runs steps as one request. Returns the results of the first ones, and the steps that did not run.
async fn perform(client: &Client, steps: Vec<Step>) -> (Result<Vec<StepResult>, Error>, Vec<Step>) {
    let mismatch = || Error::Internal {
        message: "the reply belongs to another request".to_owned(),
    };
    if only_read(&steps) {
        let keys = steps.into_iter().filter_map(|step| match step {
            Step::Get(get) => Some(get),
            _ => None,
        });
        let query = Query::GetMany(GetMany {
            keys: keys.collect(),
        });
        let read = client.run(&query, Consistency::Linearizable).await;
        let results = read.and_then(|reply| match reply {
            QueryReply::Found(found) => {
                Ok(found.entries.into_iter().map(StepResult::Entry).collect())
            }
            _ => Err(mismatch()),
        });
        let done = results.as_ref().map_or(0, Vec::len);
        let rest = match query {
            Query::GetMany(many) => many.keys.into_iter().skip(done).map(Step::Get).collect(),
            _ => Vec::new(),
        };
        return (results, rest);
    }
    let command = Command::Run(Run {
        steps,
        ..Run::default()
    });
    let results = match client.submit(&command).await {
        Ok(Outcome::Ran(reply)) => Ok(reply.results.unwrap_or_default()),
        Ok(_) => Err(mismatch()),
        Err(error) => Err(error),
    };
    let done = results.as_ref().map_or(0, Vec::len);
    match command {
        Command::Run(run) => (results, run.steps.into_iter().skip(done).collect()),
        _ => (results, Vec::new()),
    }
}

/// Lets the connections run while their commands keep arriving. Otherwise the clients that just got their replies
/// miss this request, and two groups take turns with half the batch size.
async fn gather(submissions: &mpsc::UnboundedReceiver<Submission>) {
    let mut idle_turns = 0;
    for _ in 0..MAX_TURNS {
        let before = submissions.len();
        tokio::task::yield_now().await;
        idle_turns += usize::from(submissions.len() == before);
        // The first turn may only send replies.
        if idle_turns == 2 || submissions.len() >= MAX_STEPS {
            return;
        }
    }
}

async fn run_all(client: Client, mut submissions: mpsc::UnboundedReceiver<Submission>) {
    let mut next = None;
    loop {
        let first = match next.take() {
            Some(first) => first,
            None => match submissions.recv().await {
                Some(first) => first,
                None => return,
            },
        };
        gather(&submissions).await;
        let (mut count, mut bytes) = (first.steps.len(), first.bytes);
        let left = first.deadline.saturating_duration_since(Instant::now());
        let mut together = vec![first];
        while let Ok(more) = submissions.try_recv() {
            (count, bytes) = (count + more.steps.len(), bytes + more.bytes);
            if count > MAX_STEPS || bytes > MAX_BYTES {
                next = Some(more);
                break;
            }
            together.push(more);
        }
        run_together(&client.with_timeout(left.max(MIN_TIMEOUT)), together).await;
    }
}

async fn run_together(client: &Client, submissions: Vec<Submission>) {
    let count = submissions.iter().map(|one| one.steps.len()).sum();
    let mut steps = Vec::with_capacity(count);
    let mut replies = Vec::with_capacity(submissions.len());
    for submission in submissions {
        replies.push((submission.steps.len(), submission.reply));
        steps.extend(submission.steps);
    }
    let (result, steps) = perform(client, steps).await;
    let mut steps = steps.into_iter();
    // A connection that has closed does not wait for its results.
    match result {
        Ok(results) => {
            let mut results = results.into_iter();
            for (count, reply) in replies {
                let own: Vec<_> = results.by_ref().take(count).collect();
                let rest = steps.by_ref().take(count - own.len()).collect();
                let _ = reply.send(Ok((own, rest)));
            }
        }
        // For example on a full disk, which accepts deletes.
        Err(error) if replies.len() > 1 && is_content_error(&error) => {
            for (count, reply) in replies {
                let own = steps.by_ref().take(count).collect();
                let (results, rest) = perform(client, own).await;
                let _ = reply.send(results.map(|results| (results, rest)));
            }
        }
        Err(error) => {
            for (_, reply) in replies {
                let _ = reply.send(Err(error.clone()));
            }
        }
    }
}

/// Whether a request was rejected because of what it contains. Nothing was changed, and a part of it may
/// be accepted.
fn is_content_error(error: &Error) -> bool {
    matches!(
        error,
        Error::ReadOnly { .. } | Error::TooLarge { .. } | Error::Invalid { .. }
    )
}
