//! Repeats the reads that were too large for the [`pipeline`](super::pipeline), or for the reply to a transaction.
//!
//! Few reads are that large, so only the second attempt waits for its memory. It fills the pool of results on most
//! members, so such reads take turns.
//!
//! A transaction may read a large collection and then change it, as in `LRANGE` and `DEL`. This member then takes those
//! reads, and the log entry with the other steps requires that their keys are unchanged. If a producer has changed one, a
//! second log entry [rereads](KnownElements) them, and returns only the difference.

use std::collections::BTreeSet;

use common::{
    Rejection,
    protocol::{Answer, Lookup, Run, Step, StepResult},
    types::{Comparison, Get, Operator, Target},
};
use raftnoded_base::limits::{MAX_REPLY, max_large_read, max_local_reply};
use raftnoded_state::state_machine::KnownElements;

use super::{context::Context, limits::TIMEOUT, outcome::Outcome, watch, watched::Watched};
use crate::{
    redis::{commands::results_size, reply::Reply},
    service::Call,
};

const WRONG_PATCH: &str = "the transaction has run, but its reply belongs to another request";

/// Returns whether this member can take a step for a transaction. It can if the result depends only on the revisions of
/// its keys. That excludes consumer groups, which have idle times.
fn is_separable(step: &Step) -> bool {
    matches!(step, Step::Lookup(lookup) if !matches!(lookup.operation, Lookup::Bits(_) | Lookup::Groups(_)))
}

/// Returns the steps before the first write.
fn leading_reads(run: &Run) -> &[Step] {
    let count = run
        .steps
        .iter()
        .take_while(|step| step.only_reads())
        .count();
    &run.steps[..count]
}

/// Returns whether [`run_with_large_reads`] can lift the limit of a transaction.
pub(super) fn may_read_large(run: &Run) -> bool {
    leading_reads(run).iter().any(is_separable) && !run.has_scripts()
}

/// Returns a read of each key that lookups depend on.
fn keys_of(lookups: &[Step]) -> Vec<Get> {
    let mut keys = BTreeSet::new();
    for step in lookups {
        if let Step::Lookup(lookup) = step {
            let all = [&lookup.key].into_iter().chain(lookup.operation.sources());
            keys.extend(all.map(|key| (&lookup.namespace, key)));
        }
    }
    let keys = keys.into_iter();
    keys.map(|(namespace, key)| Get::new(namespace, key.clone()))
        .collect()
}

/// Returns the comparison that holds while a read has this result.
fn unchanged(get: &Get, result: StepResult) -> Comparison {
    let revision = match result {
        StepResult::Entry(Some(entry)) => entry.revision,
        _ => 0,
    };
    Comparison {
        namespace: get.namespace.clone(),
        key: get.key.clone(),
        target: Target::Revision(Operator::Equal, revision),
    }
}

/// Returns whether a step has this result only because it returns too much for the pipeline.
pub(super) fn is_large_read(context: &Context<'_>, step: &Step, result: &StepResult) -> bool {
    let (Step::Lookup(step), StepResult::Rejected(Rejection::ReplyTooLarge { size, .. })) =
        (step, result)
    else {
        return false;
    };
    // Bitmaps have a separate limit.
    !matches!(step.operation, Lookup::Bits(_))
        && *size <= max_local_reply(context.session.bounds.scale)
}

/// Runs steps that only read on one state, and counts their results for the connection. It waits for the memory
/// of the largest possible results.
pub(super) async fn read_large(
    context: &mut Context<'_>,
    steps: Vec<Step>,
) -> Outcome<Vec<StepResult>> {
    let most = max_large_read(context.session.bounds.scale);
    let _reserved = context.reserve(most as usize).await?;
    let (service, call) = (context.service(), Call::new(context.sender(), TIMEOUT));
    let results = context
        .attend(service.read_large_steps(&call, steps))
        .await??;
    context.link.usage.resume();
    context.hold_results(&results);
    Ok(results)
}

/// Like [`read_large`], but fails if the results are too large.
async fn read_all(context: &mut Context<'_>, steps: Vec<Step>) -> Outcome<Vec<StepResult>> {
    let results = read_large(context, steps).await?;
    match exceeded_limit(&results) {
        Some(limit) => Err(Reply::from(limit).into()),
        None => Ok(results),
    }
}

/// Returns the rejection that stands for all results of [`read_large`], if they were too large.
pub(super) fn exceeded_limit(results: &[StepResult]) -> Option<&Rejection> {
    match results.first() {
        Some(StepResult::Rejected(limit @ Rejection::ReplyTooLarge { .. })) => Some(limit),
        _ => None,
    }
}

/// Repeats a transaction whose reply was too large. Returns `None` if a watched key has changed.
pub(super) async fn run_with_large_reads(
    context: &mut Context<'_>,
    run: Run,
    mut watched: Watched,
) -> Outcome<Option<Vec<StepResult>>> {
    let reads = leading_reads(&run).len();
    if run.compare.is_empty() && reads == run.steps.len() {
        return read_all(context, run.steps).await.map(Some);
    }

    // Separate the lookups that this member takes from the steps that go to the log.
    let (mut lookups, mut others, mut is_lookup) = (Vec::new(), Vec::new(), Vec::new());
    for (at, step) in run.steps.iter().cloned().enumerate() {
        is_lookup.push(at < reads && is_separable(&step));
        match is_lookup[at] {
            true => lookups.push(step),
            false => others.push(step),
        }
    }

    // Read the revisions of their keys from the same state, so that the log entry can compare them.
    let keys = keys_of(&lookups);
    let count = lookups.len();
    lookups.extend(keys.iter().cloned().map(Step::Get));

    let mut found = read_all(context, lookups).await?;
    let revisions = keys.iter().zip(found.split_off(count));
    let revisions = revisions.map(|(get, result)| unchanged(get, result));

    // A hash may be a value. The reply could not hold more of those, and the writes may delete them.
    let values = found
        .iter()
        .filter(|result| matches!(result, StepResult::Entry(_)));
    if results_size(values) > MAX_REPLY as usize {
        return Err(Reply::too_large().into());
    }

    let rest = Run {
        compare: run.compare.iter().cloned().chain(revisions).collect(),
        steps: others,
        all_or_none: true,
    };
    let Some(taken) = watch::submit(context, rest, &mut watched).await? else {
        // Another client has changed a key that was read or watched.
        let places = (0..reads).filter(|at| is_lookup[*at]);
        return run_with_rereads(context, run, places.zip(found).collect(), watched).await;
    };

    // Put the results back in the order of the steps.
    let (mut found, mut taken) = (found.into_iter(), taken.into_iter());
    let results = is_lookup.iter().filter_map(|is_lookup| match is_lookup {
        true => found.next(),
        false => taken.next(),
    });
    let results = Vec::from_iter(results);
    context.hold_results(&results);
    Ok(Some(results))
}

/// Runs a whole transaction, given earlier results of its lookups with their places among the steps.
async fn run_with_rereads(
    context: &mut Context<'_>,
    mut run: Run,
    earlier: Vec<(usize, StepResult)>,
    mut watched: Watched,
) -> Outcome<Option<Vec<StepResult>>> {
    let mut known = Vec::new();
    for (at, result) in &earlier {
        if let (Step::Lookup(lookup), StepResult::Found(Answer::Elements(elements))) =
            (&run.steps[*at], result)
        {
            let elements = KnownElements::new(elements, rand::random());
            run.steps[*at] = Step::Reread(Box::new(elements.step(lookup.clone())));
            known.push((*at, elements));
        }
    }

    context.hold_results(earlier.iter().map(|(_, result)| result));
    let Some(mut results) = watch::submit(context, run, &mut watched).await? else {
        return Ok(None);
    };

    for (at, known) in known {
        if let StepResult::Found(answer) = &mut results[at]
            && let Answer::Patch(patch) = answer
        {
            let elements = known.complete(std::mem::take(patch));
            *answer = Answer::Elements(elements.ok_or_else(|| Reply::error(WRONG_PATCH))?);
        }
    }
    context.hold_results(&results);
    Ok(Some(results))
}
