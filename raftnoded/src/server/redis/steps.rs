//! The two ends of a command: its steps, and the reply that is made from their results.
//!
//! [`redis::commands`](crate::redis::commands) does the translation. These functions add the check of rights, and move
//! long work to another thread.

use std::{io, mem};

use super::{context::Context, outcome::Outcome};
use crate::{
    redis::{
        commands::{Call, Draft, Results, Steps},
        reply::Reply,
    },
    service::Identity,
};

/// The reply to a command.
pub(super) enum Pending {
    Ready(Reply),
    /// It needs the results of steps.
    Waiting(Call),
}

/// Adds the steps of a command, unless the user may not run it. Then the others in the batch still run.
pub(super) async fn add_permitted(
    context: &mut Context<'_>,
    draft: Draft,
    steps: &mut Steps,
) -> Outcome<Pending> {
    let before = steps.len();
    let pending = add(context, draft, steps).await?;
    if context.sender() == Identity::Cluster {
        return Ok(pending);
    }

    // Only the steps tell which keys the command uses. So check them, and take them back if they are forbidden.
    let service = context.service();
    let added = &steps[before..steps.len()];
    if let Err(error) = service.check_steps(context.sender(), added).await {
        steps.truncate(before);
        return Err(error.into());
    }
    Ok(pending)
}

/// Adds the steps of a command.
pub(super) async fn add(
    context: &mut Context<'_>,
    draft: Draft,
    steps: &mut Steps,
) -> io::Result<Pending> {
    let namespace = &context.session.settings.namespace;
    let bounds = context.session.bounds;

    let call = if draft.takes_long() {
        // The other thread needs to own the steps, and gives them back.
        let namespace = namespace.clone();
        let mut moved = mem::take(steps);
        let add = move || (draft.add_to(&mut moved, &namespace, &bounds), moved);

        let call;
        (call, *steps) = context.offload(add).await?;
        call
    } else {
        draft.add_to(steps, namespace, &bounds)
    };

    Ok(call.map_or_else(Pending::Ready, Pending::Waiting))
}

/// Makes the reply to a command from the next results.
pub(super) async fn answer(
    context: &mut Context<'_>,
    call: Call,
    results: &mut Results,
) -> io::Result<Reply> {
    if let Some(result) = results.0.front() {
        context.jobs.earn(result);
    }

    if !call.takes_long(results) {
        return Ok(call.answer(results));
    }

    // The reply can be much larger than the results, so wait for memory first.
    context.link.room().await?;
    let mut moved = Results(mem::take(&mut results.0));
    let answer = move || (call.answer(&mut moved), moved);

    let reply;
    (reply, *results) = context.offload(answer).await?;
    context.link.usage.resume();
    Ok(reply)
}
