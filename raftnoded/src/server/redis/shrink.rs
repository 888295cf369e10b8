//! Runs a removal in parts if it is too large for one log entry, such as the first trim of a long stream.
//!
//! Other commands run in between, so this is not for transactions and scripts.

use common::{
    Error, Rejection,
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
    let backend = context.backend().clone();
    let (mut is_last, mut removed) = (false, 0);
    loop {
        let step = if is_last { &whole } else { &part };
        let run = backend.pipeline.run(vec![step.clone()], bytes, None);
        let result = match context.attend(run).await? {
            Ok(mut results) => results.pop().ok_or_else(mismatch)?,
            Err(error) if removed > 0 => return Err(stopped(&error, removed)),
            Err(error) => return Err(error.into()),
        };

        match result {
            StepResult::Mutated(Answer::Shrunk(count, has_more)) => {
                removed += count.cast_signed();
                is_last = !has_more;
                lower_limit(&mut part, count);
                lower_limit(&mut whole, count);
            }
            StepResult::Mutated(Answer::Number(count)) => {
                return Ok(StepResult::Mutated(Answer::Number(removed + count)));
            }
            StepResult::Rejected(rejection) if removed > 0 => {
                return Err(stopped(&rejection.into(), removed));
            }
            other => return Ok(other),
        }
    }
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
fn stopped(error: &Error, removed: i64) -> Failed {
    Reply::after(error, &format!("{removed} elements were already removed")).into()
}
