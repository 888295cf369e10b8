//! Runs a removal in parts if it is too large for one log entry, such as the first trim of a long stream.
//!
//! Other commands run in between, so this is not for transactions and scripts.

use common::{
    Rejection,
    protocol::{Answer, Mutation, Step, StepResult},
};

use super::{
    context::Context,
    outcome::{Failed, Outcome},
};
use crate::redis::{commands::mismatch, reply::Reply};

/// Returns the step that does a part of another one, if that has this result because it removes too much.
pub(super) fn part_of(step: &Step, result: &StepResult) -> Option<Step> {
    let (Step::Mutate(step), StepResult::Rejected(Rejection::ReplyTooLarge { .. })) =
        (step, result)
    else {
        return None;
    };
    if !step.operation.can_shrink() {
        return None;
    }
    let mut part = step.clone();
    // The item must not enter the log with each part.
    if let Mutation::Append {
        trim: Some(trim), ..
    } = part.operation
    {
        part.operation = Mutation::Trim(trim);
    }
    Some(Step::Shrink(part))
}

/// Repeats a part while much is left, and then takes the `whole` step of this size. Returns the result of all.
pub(super) async fn shrink(
    context: &mut Context<'_>,
    mut part: Step,
    mut whole: Step,
    bytes: usize,
) -> Outcome<StepResult> {
    let (mut is_last, mut removed) = (false, 0);
    loop {
        match take(context, if is_last { &whole } else { &part }, bytes).await {
            Ok(StepResult::Mutated(Answer::Shrunk(count, has_more))) => {
                removed += count.cast_signed();
                is_last = !has_more;
                lower_limit(&mut part, count);
                lower_limit(&mut whole, count);
            }
            Ok(StepResult::Mutated(Answer::Number(count))) => {
                return Ok(StepResult::Mutated(Answer::Number(removed + count)));
            }
            Ok(StepResult::Rejected(rejection)) if removed > 0 => {
                return Err(stopped((&rejection).into(), removed));
            }
            Err(Failed::Reply(error)) if removed > 0 => return Err(stopped(error, removed)),
            other => return other,
        }
    }
}

async fn take(context: &mut Context<'_>, step: &Step, bytes: usize) -> Outcome<StepResult> {
    let backend = context.backend().clone();
    let mut results = context
        .attend(backend.pipeline.run(vec![step.clone()], bytes, None))
        .await??;
    Ok(results.pop().ok_or_else(mismatch)?)
}

fn lower_limit(step: &mut Step, removed: u64) {
    if let Step::Mutate(step) | Step::Shrink(step) = step
        && let Mutation::Trim(trim)
        | Mutation::Append {
            trim: Some(trim), ..
        } = &mut step.operation
    {
        trim.limit = trim.limit.saturating_sub(removed);
    }
}

/// Adds the effect of the earlier parts to an error.
fn stopped(mut error: Reply, removed: i64) -> Failed {
    if let Reply::Error(text) = &mut error {
        let cause = text.replace("; nothing was changed", "");
        *text = format!("{cause}; {removed} elements were already removed");
    }
    error.into()
}
