//! EXEC and MSET: commands that are never cut in two.
//!
//! Their steps are collected in a [`Unit`], which becomes one log entry. That entry also compares the keys of a
//! [`watch`].

use common::{
    Error, Rejection,
    protocol::{Requeue, Run, Step, StepResult, TypedPut},
    types::MAX_DELETE_BYTES,
};
use raftnoded_base::limits::{MAX_COMMAND_BYTES, MAX_REPLY};

use super::{
    batch::Batch,
    commands::{self, Planned},
    context::Context,
    direct,
    large_read::{may_read_large, run_with_large_reads},
    outcome::{Failed, Outcome},
    session::Transaction,
    steps::{self, Pending},
    watch,
    watched::Watched,
};
use crate::{
    redis::{
        commands::{Draft, Results, Steps},
        reply::Reply,
    },
    service::budget::Use,
};

/// Runs EXEC.
pub(super) async fn exec(context: &mut Context<'_>, transaction: Transaction) -> Outcome<Reply> {
    let settings = context.session.settings.clone();
    let reply = run_queued(context, transaction).await;
    if let Err(_) | Ok(Reply::NullArray) = reply {
        // A SELECT in the transaction has no effect, either.
        context.session.settings = settings;
    }
    reply
}

async fn run_queued(context: &mut Context<'_>, transaction: Transaction) -> Outcome<Reply> {
    let mut unit = Unit::default();
    let mut bytes = 0;
    for request in transaction.requests {
        match commands::plan_queued(&mut context.session, request) {
            Planned::Steps(draft) => unit.add(context, draft).await?,
            Planned::Reply(reply) => {
                bytes += reply.size();
                unit.replies.push(Pending::Ready(reply));
            }
            Planned::Unbatched(_) => {
                let error = Reply::error("it does not work in MULTI");
                unit.replies.push(Pending::Ready(error));
            }
        }

        // A command that exceeds a limit fails the whole transaction, before anything has run.
        unit.steps.check()?;
        if let Some(Pending::Ready(reply)) = unit
            .replies
            .pop_if(|pending| matches!(pending, Pending::Ready(reply) if reply.is_limit()))
        {
            return Err(reply.into());
        }
        if bytes > MAX_REPLY as usize {
            return Err(Reply::too_large().into());
        }
        context.link.usage.pace().await;
    }

    let replies = unit.run(context, transaction.watched).await?;
    Ok(replies.map_or(Reply::NullArray, Reply::Array))
}

/// Adds a command that stores all its keys or none to a batch. If it is too large for that, runs it and
/// returns its reply.
pub(super) async fn add_all_or_none(
    context: &mut Context<'_>,
    draft: Draft,
    batch: &mut Batch,
) -> Outcome<Option<Pending>> {
    // A batch runs its MSETs first, so the commands before this one must finish.
    if !batch.has_only_stores() {
        batch.finish(context).await?;
    }

    let mut unit = Unit::default();
    unit.add(context, draft).await?;

    let all = 0..unit.steps.len();
    if unit.steps.size(all.clone()) > MAX_DELETE_BYTES {
        batch.finish(context).await?;
        let replies = unit.run(context, Watched::default()).await;
        context.link.usage.resume();
        let reply = replies?.and_then(|mut all| all.pop());
        return Ok(Some(Pending::Ready(reply.unwrap_or(Reply::Null))));
    }

    match unit.replies.pop() {
        Some(Pending::Waiting(call)) => {
            let service = context.service();
            service
                .check_steps(context.sender(), &unit.steps[all])
                .await?;
            batch.push_store(context.session.settings.version, call, unit.steps);
            Ok(None)
        }
        refused => Ok(refused),
    }
}

/// The commands of one log entry.
#[derive(Default)]
struct Unit {
    steps: Steps,
    replies: Vec<Pending>,
    /// Whether a command must store all its keys or none.
    has_mset: bool,
}

impl Unit {
    async fn add(&mut self, context: &mut Context<'_>, draft: Draft) -> Outcome<()> {
        self.has_mset |= draft.is_all_or_none();
        let pending = steps::add(context, draft, &mut self.steps).await?;
        self.replies.push(pending);
        Ok(())
    }

    /// Returns the replies to the commands, or `None` if a watched key has changed.
    async fn run(self, context: &mut Context<'_>, watched: Watched) -> Outcome<Option<Vec<Reply>>> {
        let Some(results) = commit(context, self.steps, self.has_mset, watched).await? else {
            return Ok(None);
        };

        let mut results = Results(results.into());
        let mut replies = Vec::with_capacity(self.replies.len());
        let (mut bytes, mut of_values) = (0, 0);
        for pending in self.replies {
            replies.push(match pending {
                Pending::Ready(reply) => reply,
                Pending::Waiting(call) => {
                    // A short value can make a long reply. Elements are never cut: the transaction may have deleted them.
                    let mut own = results.0.iter().take(call.steps);
                    let is_of_values = !own.any(|result| matches!(result, StepResult::Found(_)));
                    let reply = steps::answer(context, call, &mut results).await?;

                    let size = reply.size();
                    let counted = if is_of_values { size } else { 0 };
                    if counted > size_of::<Reply>() && of_values + counted > MAX_COMMAND_BYTES {
                        Reply::too_large()
                    } else {
                        (bytes, of_values) = (bytes + size, of_values + counted);
                        context.link.usage.hold(Use::Reply, bytes);
                        reply
                    }
                }
            });
            context.link.usage.pace().await;
        }
        Ok(Some(replies))
    }
}

/// Returns whether a step stores a value without a condition, and does not return the previous one.
fn only_stores(step: &Step) -> bool {
    match step {
        Step::Put(put) | Step::PutTyped(TypedPut { put, .. }) => {
            put.condition.is_none() && !put.previous
        }
        _ => false,
    }
}

/// Runs steps as one log entry. Returns their results, or `None` if a watched key has changed.
async fn commit(
    context: &mut Context<'_>,
    steps: Steps,
    has_mset: bool,
    mut watched: Watched,
) -> Outcome<Option<Vec<StepResult>>> {
    let all = 0..steps.len();
    if all.is_empty() && watched.is_empty() {
        return Ok(Some(Vec::new()));
    }

    // An MSET among plain puts becomes a `Txn`, unless keys are watched. Everything else is a `Run`.
    let bytes = steps.size(all.clone());
    let is_txn = has_mset
        && watched.is_empty()
        && bytes <= MAX_DELETE_BYTES
        && steps[all.clone()].iter().all(only_stores);

    // Check the rights here: a forbidden command must not fail those of other connections, or learn about a quota.
    let service = context.service();
    if has_mset {
        service.check_steps(context.sender(), &steps[all]).await?;
    }

    // A `Txn` can share its request with other connections.
    if is_txn {
        let pipeline = context
            .backend()
            .pipeline_for(&context.session.settings.namespace);
        let stored = pipeline.store(context.session.origin.id, steps.into_vec(), bytes);
        return Ok(Some(context.attend(stored).await??));
    }

    let compare = watched.comparisons();
    let steps = steps.into_vec();
    let reserved = context
        .reserve(direct::max_result_bytes(context, &steps))
        .await?;

    // Keep a copy of the run only if a rejection can lead to a second attempt.
    let run = Run {
        compare,
        steps,
        all_or_none: true,
    };
    let count = run.steps.len();
    let may_requeue = context.jobs.may_return_job(&run.steps);
    let mut again = (may_requeue || may_read_large(&run)).then(|| run.clone());
    let sent = watch::send_run(context, run, &mut watched).await?;

    if let Err(Error::Rejected(Rejection::ReplyTooLarge { .. })) = sent
        && let Some(run) = again.take_if(|run| may_read_large(run))
    {
        // A large read waits for the whole pool, so release this part of it.
        drop(reserved);
        // Boxed to keep the connection's future small.
        return Box::pin(run_with_large_reads(context, run, watched)).await;
    }

    // A worker may put back a job that it has taken, even if there is no room.
    match (
        direct::results_of(context, count, sent),
        again.filter(|_| may_requeue),
    ) {
        (Err(Failed::Reply(full)), Some(mut run))
            if full.is_full() && context.jobs.redeem(service, &run.steps, bytes) =>
        {
            run.steps.push(Step::Requeue(Requeue));
            watch::submit(context, run, &mut watched).await
        }
        (result, _) => result,
    }
}
