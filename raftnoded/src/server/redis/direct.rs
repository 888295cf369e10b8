//! Sends the steps of one connection in a request that no other connection shares.
//!
//! The [`pipeline`](super::pipeline) may end a request after any step. Steps that must run together take this way.

use std::io;

use common::{
    Error,
    protocol::{Requeue, Run, RunReply, Step, StepResult},
};
use raftnoded_state::state_machine::cost::estimate::largest_reply;

use super::{context::Context, outcome::Outcome};
use crate::{redis::reply::Reply, service::returned_values};

/// Reserves memory for the results of a run, and sends it. Returns `None` if a comparison does not hold.
pub(super) async fn run_all_or_none(
    context: &mut Context<'_>,
    run: Run,
) -> Outcome<Option<Vec<StepResult>>> {
    let _reserved = context
        .reserve(max_result_bytes(context, &run.steps))
        .await?;

    let count = run.steps.len();
    let sent = send_run(context, run).await?;
    results_of(context, count, sent)
}

/// Sends a run, and waits for its reply.
pub(super) async fn send_run(
    context: &mut Context<'_>,
    run: Run,
) -> io::Result<Result<RunReply, Error>> {
    let backend = context.backend().clone();
    context.attend(backend.client.write(run)).await
}

/// Returns the results of a run with `count` steps, and counts them for the connection.
pub(super) fn results_of(
    context: &mut Context<'_>,
    count: usize,
    sent: Result<RunReply, Error>,
) -> Outcome<Option<Vec<StepResult>>> {
    let results = sent?.results;
    if let Some(results) = results.as_ref().filter(|results| results.len() < count) {
        // The leader has replaced all steps by the reason why it refuses them.
        if let [StepResult::Scripted(error)] = &results[..] {
            return Err(Reply::Encoded(error.clone()).into());
        }
        return Err(Reply::error("the scripts of the transaction are too slow or too large, so it changed nothing; split it").into());
    }

    context.hold_results(results.iter().flatten());
    Ok(results)
}

/// Returns the size that the values in the results of steps can have.
pub(super) fn max_result_bytes(context: &Context<'_>, steps: &[Step]) -> usize {
    let values = steps.iter().map(returned_values).sum();
    largest_reply(values, context.session.bounds.max_value_bytes)
}

/// Repeats a step that was refused for lack of room, now with the overdraft. Returns its result.
pub(super) async fn requeue(context: &mut Context<'_>, step: Step) -> Outcome<Option<StepResult>> {
    let run = Run {
        steps: vec![step, Step::Requeue(Requeue)],
        all_or_none: true,
        ..Run::default()
    };
    let results = run_all_or_none(context, run).await?;
    Ok(results.into_iter().flatten().next())
}
