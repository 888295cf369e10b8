//! Sends the steps of several connections to the cluster as one read or one write.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use common::{
    Client, Error,
    protocol::{Actions, Command, Payload, Query, ReadSteps, Run, Step, StepResult, TypedPut},
    types::{Comparison, Consistency, GetMany},
};

use super::waiting::{Ran, Submission, Together};
use crate::server::redis::limits::{CHECK_EVERY, TIMEOUT};

/// How long a read may take at least, although its commands have waited.
const MIN_TIMEOUT: Duration = Duration::from_millis(100);

/// Sends the steps of submissions. Returns the submissions, and the result of [`perform`].
///
/// Until an upgrade from 0.6 is finished, `has_actions` is false. All steps then share a revision.
pub(super) async fn send(
    client: &Client,
    together: Together,
    steps: Vec<Step>,
    deadline: Instant,
    (is_atomic, has_actions): (bool, bool),
) -> (Together, Ran, Vec<Step>) {
    // A read has a deadline. A write has none, but is withdrawn when one of its connections leaves.
    let time_left = deadline.saturating_duration_since(Instant::now());
    let is_withdrawn = Arc::new(AtomicBool::new(false));
    let client = match only_read(&steps) {
        true => client.with_timeout(time_left.max(MIN_TIMEOUT)),
        false => client.patient(Arc::clone(&is_withdrawn)),
    };

    let lengths = match has_actions && !only_read(&steps) {
        true => lengths_of_actions(&together, &steps),
        false => Vec::new(),
    };

    let expired = Error::DeadlineExceeded { timeout: TIMEOUT };
    let (mut ran, rest) = tokio::select! {
        biased;
        performed = perform(&client, steps, lengths, is_atomic) => performed,
        () = all_left(&together, &is_withdrawn) => return (together, Err(expired), Vec::new()),
    };

    // Submissions without a result are queued again.
    match ran.as_ref().map(Vec::len) {
        // Their time is up, so fail them instead.
        Ok(0) if time_left.is_zero() => ran = Err(expired),
        // One connection has withdrawn the request. The steps of the others must still run.
        Err(error) if is_withdrawn.load(Relaxed) && error.is_retryable() => ran = Ok(Vec::new()),
        _ => {}
    }
    (together, ran, rest)
}

/// Returns the number of steps in each action of a request.
///
/// An action is a command that writes. A command that only reads needs no revision, so it joins its neighbour.
fn lengths_of_actions(together: &Together, mut steps: &[Step]) -> Vec<u32> {
    let mut lengths = Vec::with_capacity(steps.len());
    let mut has_write = false;

    for (count, submission) in together {
        let mut start = 0;
        for &end in submission.starts.iter().chain([count]) {
            let command = &steps[start..end];
            let writes = !only_read(command);
            match lengths.last_mut() {
                Some(last) if !(writes && has_write) => *last += command.len() as u32,
                _ => lengths.push(command.len() as u32),
            }
            (start, has_write) = (end, has_write || writes);
        }
        steps = &steps[*count..];
    }
    lengths
}

/// Runs steps as one request. Returns the results of the first ones, and the steps that did not run.
async fn perform(
    client: &Client,
    steps: Vec<Step>,
    lengths: Vec<u32>,
    is_atomic: bool,
) -> (Ran, Vec<Step>) {
    if is_atomic && lengths.len() <= 1 {
        return match store_if(client, Vec::new(), &steps).await {
            Ok(results) => (Ok(results.unwrap_or_default()), Vec::new()),
            Err(error) => (Err(error), steps),
        };
    }

    // Plain gets use `GetMany`, which prefetches their keys together.
    if steps.iter().all(|step| matches!(step, Step::Get(_))) {
        let keys = steps.into_iter().filter_map(|step| match step {
            Step::Get(get) => Some(get),
            _ => None,
        });
        let query = Query::GetMany(GetMany {
            keys: keys.collect(),
        });

        let read = client.run(&query, Consistency::Linearizable).await;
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

    // Other reads need no log entry, either.
    if only_read(&steps) {
        let query = Query::Steps(ReadSteps(steps));
        let read = client.run(&query, Consistency::Linearizable).await;
        let results = read.and_then(ReadSteps::reply).map(|reply| reply.results);

        let done = results.as_ref().map_or(0, Vec::len);
        return match query {
            Query::Steps(ReadSteps(steps)) => (results, steps.into_iter().skip(done).collect()),
            _ => (results, Vec::new()),
        };
    }

    // Steps with a write among them go through the log, including their reads.
    let run = Run {
        compare: Vec::new(),
        steps,
        all_or_none: is_atomic,
    };
    let mut command = match lengths.len() {
        0 | 1 => Command::Run(run),
        _ => Command::Actions(Actions { run, lengths }),
    };
    let ran = client.apply(&command).await.and_then(Run::reply);
    let results = ran.map(|reply| reply.results.unwrap_or_default());

    let done = results.as_ref().map_or(0, Vec::len);
    let rest = command.as_run_mut().map(|run| run.steps.split_off(done));
    (results, rest.unwrap_or_default())
}

/// Returns when no connection waits for a request. Sets `is_withdrawn` when the first one stops.
async fn all_left(together: &Together, is_withdrawn: &AtomicBool) {
    let has_left = |(_, submission): &(usize, Submission)| submission.has_left();

    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if together.iter().all(has_left) {
            return;
        }
        is_withdrawn.store(together.iter().any(has_left), Relaxed);
    }
}

/// Runs steps that only store values as one transaction. Returns `None` if a comparison does not hold.
pub(in crate::server::redis) async fn store_if(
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
pub(in crate::server::redis) fn only_read(steps: &[Step]) -> bool {
    steps.iter().all(Step::only_reads)
}
