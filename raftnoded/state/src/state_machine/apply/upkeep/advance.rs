//! The log entries that continue a job. Two leaders may propose the same step, so one that is not due changes nothing.

use std::ops::Bound;

use bytes::Bytes;
use common::{protocol::Outcome, types::DeleteReply};

use super::outcome;
use crate::engine::EngineError;
use crate::state_machine::apply::applier::Applier;
use crate::state_machine::commands::delete;
use crate::state_machine::commands::large_change::{self, postpone};
use crate::state_machine::commands::undo::restore;
use crate::state_machine::derived::history::large;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::large_change::{Decision, Job, Piece, Task};
use crate::state_machine::layout::{namespace, record};
use crate::state_machine::refusal::{Reply, StoreError};

fn find(applier: &Applier<'_>, revision: u64) -> Option<Job> {
    applier
        .jobs
        .iter()
        .find(|job| job.revision == revision)
        .cloned()
}

/// Stores the progress of a job, or ends it with its reply.
fn update(
    applier: &mut Applier<'_>,
    job: &mut Job,
    reply: Option<Reply>,
) -> Result<(), EngineError> {
    if let Some(reply) = &reply {
        outcome::store(applier, job, reply)?;
    }
    if reply.is_some() && postpone::finish(applier, job)? {
        large::end(applier, job)?;
        applier.jobs.retain(|it| it.revision != job.revision);
        applier.job_events.completed.push(job.revision);
    } else if let Some(stored) = applier
        .jobs
        .iter_mut()
        .find(|it| it.revision == job.revision)
    {
        stored.clone_from(job);
    }
    large_change::store(applier);
    Ok(())
}

pub(crate) fn decide(
    applier: &mut Applier<'_>,
    revision: u64,
    decision: &Decision,
) -> Result<(), EngineError> {
    let Some(mut job) = find(applier, revision).filter(|job| job.unplanned().is_some()) else {
        return Ok(());
    };
    match decision {
        Decision::Refuse(error) => update(applier, &mut job, Some(Err(error.clone().into()))),
        Decision::Run {
            reply,
            pieces,
            first,
            is_recorded,
        } => {
            for (number, piece) in (0..).zip(pieces) {
                applier.batch.put(
                    Key::JobPiece(revision, number).encode(),
                    record::encode(piece),
                );
            }
            job.task = Task::Restore(0..pieces.len() as u32);
            job.total = Some(reply.restored.saturating_add(reply.deleted));
            match is_recorded {
                true => large::renew(applier, &job, *first)?,
                false => large::abandon(applier, &job)?,
            }
            let mut reply = Box::new(reply.clone());
            reply.revision = revision;
            outcome::store(applier, &job, &Ok(Outcome::Undone(reply)))?;
            update(applier, &mut job, None)
        }
    }
}

/// Applies the next piece of a job. That of a delete has at most `limit` keys.
pub(crate) fn advance(
    applier: &mut Applier<'_>,
    revision: u64,
    limit: u32,
) -> Result<(), EngineError> {
    let Some(mut job) = find(applier, revision) else {
        return Ok(());
    };
    let index = std::mem::replace(&mut applier.index, revision);
    let reply = apply_piece(applier, &mut job, limit);
    applier.index = index;
    match reply {
        Ok(reply) => update(applier, &mut job, reply),
        Err(StoreError::Engine(error)) => Err(error),
        // The namespace exists, and no quota applies.
        Err(StoreError::Refused(refusal)) => Err(record::corrupt(Key::Jobs, refusal.to_string())),
    }
}

/// Returns the reply after the last piece.
fn apply_piece(
    applier: &mut Applier<'_>,
    job: &mut Job,
    limit: u32,
) -> Result<Option<Reply>, StoreError> {
    let before = namespace::require(&applier.batch, &job.namespace)?;
    let reply = match job.task.clone() {
        Task::Plan(_) => None,
        Task::Delete(after) => delete_piece(applier, job, after, limit)?,
        Task::Restore(numbers) => restore_piece(applier, job, numbers)?,
        Task::Postpone { .. } => Some(stored_reply(applier, job)?),
    };
    let after = namespace::require(&applier.batch, &job.namespace)?;
    let (keys, bytes) = job.growth;
    job.growth = (
        keys.wrapping_add_unsigned(after.keys.wrapping_sub(before.keys)),
        bytes.wrapping_add_unsigned(after.bytes.wrapping_sub(before.bytes)),
    );
    Ok(reply)
}

fn delete_piece(
    applier: &mut Applier<'_>,
    job: &mut Job,
    after: Option<Bytes>,
    limit: u32,
) -> Result<Option<Reply>, StoreError> {
    let start = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let rest = job.keys().within(start, Bound::Unbounded);
    let (deleted, last) = delete::first_keys(applier, &job.namespace, rest, limit as usize)?;
    job.done += deleted;
    let reply = last.is_none().then_some(DeleteReply {
        deleted: job.done,
        revision: job.revision,
        previous: Vec::new(),
    });
    job.task = Task::Delete(last);
    Ok(reply.map(|reply| Ok(Outcome::Deleted(reply))))
}

fn restore_piece(
    applier: &mut Applier<'_>,
    job: &mut Job,
    mut numbers: std::ops::Range<u32>,
) -> Result<Option<Reply>, StoreError> {
    if let Some(number) = numbers.next() {
        let key = Key::JobPiece(job.revision, number);
        let piece: Piece = record::find(&applier.batch, key)?.ok_or_else(|| missing(key))?;
        applier.batch.delete(key.encode());
        applier.recorder.flush(&mut applier.batch);
        let reverted = restore::apply(applier, &job.namespace, &piece)?;
        job.done += reverted.len() as u64;
        large::release(applier, job, &reverted)?;
    }
    if !numbers.is_empty() {
        job.task = Task::Restore(numbers);
        return Ok(None);
    }
    Ok(Some(stored_reply(applier, job)?))
}

fn stored_reply(applier: &Applier<'_>, job: &Job) -> Result<Reply, EngineError> {
    let reply = outcome::find(&applier.batch, job.revision, job.user)?;
    reply.ok_or_else(|| missing(Key::JobOutcome(job.revision)))
}

fn missing(key: Key<'_>) -> EngineError {
    record::corrupt(key, "it is missing")
}
