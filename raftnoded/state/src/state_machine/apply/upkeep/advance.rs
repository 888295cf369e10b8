//! The log entries that continue a large change. Two leaders may propose the same step, so one that is not due changes
//! nothing.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use common::{
    protocol::Outcome,
    types::{DeleteReply, KeyName, MAX_UNDO_KEYS, UndoEffect},
};
use raftnoded_base::engine::EngineError;

use super::outcome;
use crate::state_machine::commands::{
    delete,
    large_change::postpone,
    undo::{self, Misses},
};
use crate::state_machine::derived::history::large;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::large_change::{Decision, LargeChange, Piece, Task};
use crate::state_machine::layout::{namespace, record};
use crate::state_machine::refusal::{Reply, StoreError};
use crate::state_machine::store::Store;

fn find(store: &Store<'_>, revision: u64) -> Option<LargeChange> {
    let mut running = store.locks.holders().iter();
    running.find(|large| large.revision == revision).cloned()
}

/// Stores the progress of a large change, or ends it with its reply.
fn update(
    store: &mut Store<'_>,
    large: &mut LargeChange,
    reply: Option<Reply>,
) -> Result<(), EngineError> {
    if let Some(reply) = &reply {
        outcome::store(store, large, reply)?;
    }
    if reply.is_some() && postpone::finish(store, large)? {
        large::end(&mut store.recorder, &mut store.cx, large)?;
        store.cx.locks.release(&mut store.cx.batch, large.revision);
        store.events.note_completion(large);
    } else {
        store.cx.locks.put(&mut store.cx.batch, large.clone());
    }
    Ok(())
}

pub(crate) fn decide(
    store: &mut Store<'_>,
    revision: u64,
    decision: &Decision,
) -> Result<(), EngineError> {
    let Some(mut large) = find(store, revision).filter(|large| large.unplanned().is_some()) else {
        return Ok(());
    };
    match decision {
        Decision::Refuse(error) => update(store, &mut large, Some(Err(error.clone().into()))),
        Decision::Run {
            reply,
            pieces,
            first,
            is_recorded,
        } => {
            for (number, piece) in (0..).zip(pieces) {
                let key = Key::LargeChangePiece(revision, number);
                record::put(&mut store.batch, key, piece);
            }
            large.task = Task::Restore(0..pieces.len() as u32);
            large.total = Some(reply.restored.saturating_add(reply.deleted));
            match is_recorded {
                true => large::renew(&mut store.recorder, &mut store.cx, &large, *first)?,
                false => large::abandon(&mut store.recorder, &mut store.cx, &large)?,
            }
            let mut reply = Box::new(reply.clone());
            reply.revision = revision;
            outcome::store(store, &large, &Ok(Outcome::Undone(reply)))?;
            update(store, &mut large, None)
        }
    }
}

/// Applies the next piece of a large change. That of a delete has at most `limit` keys.
pub(crate) fn advance(store: &mut Store<'_>, revision: u64, limit: u32) -> Result<(), EngineError> {
    let Some(mut large) = find(store, revision) else {
        return Ok(());
    };
    let index = std::mem::replace(&mut store.index, revision);
    let reply = apply_piece(store, &mut large, limit, index);
    store.index = index;
    match reply {
        Ok(reply) => update(store, &mut large, reply),
        Err(StoreError::Engine(error)) => Err(error),
        // The namespace exists, and no quota applies.
        Err(StoreError::Refused(refusal)) => {
            Err(record::corrupt(Key::LargeChanges, refusal.to_string()))
        }
    }
}

/// Applies a piece in the log entry `index`. Returns the reply after the last piece.
fn apply_piece(
    store: &mut Store<'_>,
    large: &mut LargeChange,
    limit: u32,
    index: u64,
) -> Result<Option<Reply>, StoreError> {
    let before = namespace::require(&store.batch, &large.namespace)?;
    let reply = match large.task.clone() {
        Task::Plan(_) => None,
        Task::Delete(after) => delete_piece(store, large, after, limit)?,
        Task::Restore(numbers) => restore_piece(store, large, numbers, index)?,
        Task::Postpone { .. } => Some(stored_reply(store, large)?),
    };
    let after = namespace::require(&store.batch, &large.namespace)?;
    let (keys, bytes) = large.growth;
    large.growth = (
        keys.wrapping_add_unsigned(after.keys.wrapping_sub(before.keys)),
        bytes.wrapping_add_unsigned(after.bytes.wrapping_sub(before.bytes)),
    );
    Ok(reply)
}

fn delete_piece(
    store: &mut Store<'_>,
    large: &mut LargeChange,
    after: Option<Bytes>,
    limit: u32,
) -> Result<Option<Reply>, StoreError> {
    let start = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let rest = large.keys().within(start, Bound::Unbounded);
    let (deleted, last) = delete::first_keys(store, &large.namespace, rest, limit as usize)?;
    large.done += deleted;
    let reply = last.is_none().then_some(DeleteReply {
        deleted: large.done,
        revision: large.revision,
        previous: Vec::new(),
    });
    large.task = Task::Delete(last);
    Ok(reply.map(|reply| Ok(Outcome::Deleted(reply))))
}

fn restore_piece(
    store: &mut Store<'_>,
    large: &mut LargeChange,
    mut numbers: std::ops::Range<u32>,
    index: u64,
) -> Result<Option<Reply>, StoreError> {
    if let Some(number) = numbers.next() {
        let key = Key::LargeChangePiece(large.revision, number);
        let piece: Piece = record::find(&store.batch, key)?.ok_or_else(|| record::missing(key))?;
        store.batch.delete(key.encode());
        store.recorder.flush(&mut store.cx.batch);

        // A move may change a key that is not locked. The leader has admitted that, and it is the user's change.
        if store.has(Feature::Moves) {
            store.recorder.begin(large.user, Some(u64::MAX));
        }
        let applied = undo::apply_piece(store, &large.namespace, &piece, index)?;

        large.done += applied.restored.len() as u64 + 2 * applied.moved;
        large::release(&mut store.recorder, &mut store.cx, large, &applied.restored)?;
        report_misses(store, large, &applied.misses)?;
    }
    if !numbers.is_empty() {
        large.task = Task::Restore(numbers);
        return Ok(None);
    }
    Ok(Some(stored_reply(store, large)?))
}

/// Corrects the reply of an undo, which its plan has written, for the keys that could not move back.
fn report_misses(
    store: &mut Store<'_>,
    large: &LargeChange,
    misses: &Misses,
) -> Result<(), EngineError> {
    let Misses { copied, skipped } = misses;
    if copied.is_empty() && skipped.is_empty() {
        return Ok(());
    }
    let Ok(Outcome::Undone(mut reply)) = stored_reply(store, large)? else {
        return Ok(());
    };

    reply.restored = reply.restored.saturating_sub(skipped.len() as u64);
    reply.deleted = reply
        .deleted
        .saturating_sub((copied.len() + skipped.len()) as u64);
    reply.skipped += skipped.len() as u64;

    // No new name has changed, and no old name of a skipped key.
    let own_key = |name: &KeyName| (name.namespace == large.namespace).then(|| name.key.clone());
    let mut keys = BTreeMap::from_iter(reply.keys.drain(..));
    let new_names = copied.iter().chain(skipped).map(|step| &step.from);
    for key in new_names
        .chain(skipped.iter().map(|step| &step.to))
        .filter_map(own_key)
    {
        keys.remove(&key);
    }

    // A skipped key is listed under the name that the undo covers.
    let room =
        MAX_UNDO_KEYS.saturating_sub(keys.values().filter(|effect| effect.is_skip()).count());
    let names = skipped
        .iter()
        .flat_map(|step| [&step.from, &step.to])
        .filter_map(own_key);
    let covered = names.filter(|key| large.keys().contains(key)).take(room);
    keys.extend(covered.map(|key| (key, UndoEffect::SkipMoved)));

    reply.keys = keys.into_iter().collect();
    outcome::store(store, large, &Ok(Outcome::Undone(reply)))
}

fn stored_reply(store: &Store<'_>, large: &LargeChange) -> Result<Reply, EngineError> {
    let reply = outcome::find(&store.batch, large.revision, large.user)?;
    reply.ok_or_else(|| record::missing(Key::LargeChangeOutcome(large.revision)))
}
