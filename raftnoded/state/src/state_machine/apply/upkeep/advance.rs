//! The log entries that continue a job. Two leaders may propose the same step, so one that is not due changes nothing.

use std::ops::Bound;

use bytes::Bytes;
use common::{protocol::Outcome, types::DeleteReply};

use super::outcome;
use crate::engine::EngineError;
use crate::state_machine::commands::{delete, large_change::postpone, undo::restore};
use crate::state_machine::derived::history::large;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::large_change::{Decision, Job, Piece, Task};
use crate::state_machine::layout::{namespace, record};
use crate::state_machine::refusal::{Reply, StoreError};
use crate::state_machine::store::Store;

fn find(store: &Store<'_>, revision: u64) -> Option<Job> {
    let mut running = store.locks.holders().iter();
    running.find(|job| job.revision == revision).cloned()
}

/// Stores the progress of a job, or ends it with its reply.
fn update(store: &mut Store<'_>, job: &mut Job, reply: Option<Reply>) -> Result<(), EngineError> {
    if let Some(reply) = &reply {
        outcome::store(store, job, reply)?;
    }
    if reply.is_some() && postpone::finish(store, job)? {
        large::end(&mut store.recorder, &mut store.cx, job)?;
        store.cx.locks.release(&mut store.cx.batch, job.revision);
        store.events.note_completion(job);
    } else {
        store.cx.locks.put(&mut store.cx.batch, job.clone());
    }
    Ok(())
}

pub(crate) fn decide(
    store: &mut Store<'_>,
    revision: u64,
    decision: &Decision,
) -> Result<(), EngineError> {
    let Some(mut job) = find(store, revision).filter(|job| job.unplanned().is_some()) else {
        return Ok(());
    };
    match decision {
        Decision::Refuse(error) => update(store, &mut job, Some(Err(error.clone().into()))),
        Decision::Run {
            reply,
            pieces,
            first,
            is_recorded,
        } => {
            for (number, piece) in (0..).zip(pieces) {
                store.batch.put(
                    Key::JobPiece(revision, number).encode(),
                    record::encode(piece),
                );
            }
            job.task = Task::Restore(0..pieces.len() as u32);
            job.total = Some(reply.restored.saturating_add(reply.deleted));
            match is_recorded {
                true => large::renew(&mut store.recorder, &mut store.cx, &job, *first)?,
                false => large::abandon(&mut store.recorder, &mut store.cx, &job)?,
            }
            let mut reply = Box::new(reply.clone());
            reply.revision = revision;
            outcome::store(store, &job, &Ok(Outcome::Undone(reply)))?;
            update(store, &mut job, None)
        }
    }
}

/// Applies the next piece of a job. That of a delete has at most `limit` keys.
pub(crate) fn advance(store: &mut Store<'_>, revision: u64, limit: u32) -> Result<(), EngineError> {
    let Some(mut job) = find(store, revision) else {
        return Ok(());
    };
    let index = std::mem::replace(&mut store.index, revision);
    let reply = apply_piece(store, &mut job, limit);
    store.index = index;
    match reply {
        Ok(reply) => update(store, &mut job, reply),
        Err(StoreError::Engine(error)) => Err(error),
        // The namespace exists, and no quota applies.
        Err(StoreError::Refused(refusal)) => Err(record::corrupt(Key::Jobs, refusal.to_string())),
    }
}

/// Returns the reply after the last piece.
fn apply_piece(
    store: &mut Store<'_>,
    job: &mut Job,
    limit: u32,
) -> Result<Option<Reply>, StoreError> {
    let before = namespace::require(&store.batch, &job.namespace)?;
    let reply = match job.task.clone() {
        Task::Plan(_) => None,
        Task::Delete(after) => delete_piece(store, job, after, limit)?,
        Task::Restore(numbers) => restore_piece(store, job, numbers)?,
        Task::Postpone { .. } => Some(stored_reply(store, job)?),
    };
    let after = namespace::require(&store.batch, &job.namespace)?;
    let (keys, bytes) = job.growth;
    job.growth = (
        keys.wrapping_add_unsigned(after.keys.wrapping_sub(before.keys)),
        bytes.wrapping_add_unsigned(after.bytes.wrapping_sub(before.bytes)),
    );
    Ok(reply)
}

fn delete_piece(
    store: &mut Store<'_>,
    job: &mut Job,
    after: Option<Bytes>,
    limit: u32,
) -> Result<Option<Reply>, StoreError> {
    let start = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let rest = job.keys().within(start, Bound::Unbounded);
    let (deleted, last) = delete::first_keys(store, &job.namespace, rest, limit as usize)?;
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
    store: &mut Store<'_>,
    job: &mut Job,
    mut numbers: std::ops::Range<u32>,
) -> Result<Option<Reply>, StoreError> {
    if let Some(number) = numbers.next() {
        let key = Key::JobPiece(job.revision, number);
        let piece: Piece = record::find(&store.batch, key)?.ok_or_else(|| missing(key))?;
        store.batch.delete(key.encode());
        store.recorder.flush(&mut store.cx.batch);
        let reverted = restore::apply(store, &job.namespace, &piece)?;
        job.done += reverted.len() as u64;
        large::release(&mut store.recorder, &mut store.cx, job, &reverted)?;
    }
    if !numbers.is_empty() {
        job.task = Task::Restore(numbers);
        return Ok(None);
    }
    Ok(Some(stored_reply(store, job)?))
}

fn stored_reply(store: &Store<'_>, job: &Job) -> Result<Reply, EngineError> {
    let reply = outcome::find(&store.batch, job.revision, job.user)?;
    reply.ok_or_else(|| missing(Key::JobOutcome(job.revision)))
}

fn missing(key: Key<'_>) -> EngineError {
    record::corrupt(key, "it is missing")
}
