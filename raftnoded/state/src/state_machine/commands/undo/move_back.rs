//! Moves keys back to their old names.
//!
//! A large undo locks only the keys that it names, so other clients can write the other name of a move until its piece
//! runs. Each move therefore checks both names again. If the old one is taken, the key stays. If the new one has changed,
//! it stays, and the old one gets a copy from the history. The change of a name
//! that is not locked has the revision of the piece's own log entry, because watchers are already past that of the undo.

use common::types::{KeyName, MoveObstacle, Put};
use raftnoded_base::engine::{EngineError, Reader};

use super::{
    restore::{self, PastEntry},
    trails,
};
use crate::state_machine::commands::{large_change::postpone, moves};
use crate::state_machine::context::{Context, lookup};
use crate::state_machine::derived::history::log::{self, CONTINUE, ChangePosition, Log, Old};
use crate::state_machine::derived::{class::Class, quota::Quotas};
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::large_change::{Piece, Reversal};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, Life};
use crate::state_machine::reads::past::values::Values;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

/// A key that moves back.
pub(crate) struct Return {
    pub from: KeyName,
    pub to: KeyName,
    /// See [`Reversal::MoveBack`].
    refills: bool,
    overwrites: bool,
    /// The entry that the old name had, if the undo does not cover the new one.
    former: Option<Old>,
}

/// The keys of a piece that could not move back, because another client has written one of their names after the plan.
#[derive(Default)]
pub(crate) struct Misses {
    /// Those whose old name has got a copy instead.
    pub copied: Vec<Return>,
    pub skipped: Vec<Return>,
}

/// Returns the name that the change at a place has moved a key to.
pub(super) fn destination(log: &Log<'_>, place: ChangePosition) -> Result<KeyName, EngineError> {
    log::read_change(log.reader, log.space.id, place, |change| {
        trails::names(log.name, change).map(|(_, destination)| destination)
    })
}

/// Returns the entry of a key in any namespace.
pub(super) fn find_live(state: &Context<'_>, name: &KeyName) -> Result<Option<Found>, EngineError> {
    let Some(space) = namespace::find(&state.batch, &name.namespace)? else {
        return Ok(None);
    };
    let found = Found::get(&state.batch, Key::Entry(space.id, &name.key))?;
    Ok(found.filter(|found| found.is_live(state.clock)))
}

/// Returns why an entry cannot move to a name, even if that is free.
pub(super) fn obstacle(
    state: &Context<'_>,
    to: &KeyName,
    found: &Found,
) -> Result<Option<MoveObstacle>, EngineError> {
    if found.head.life.lease().is_some() {
        return Ok(Some(MoveObstacle::Leased));
    }
    let Some(space) = namespace::find(&state.batch, &to.namespace)? else {
        return Ok(Some(MoveObstacle::Namespace));
    };

    let is_plain = found.parts_id().is_none() && found.head.life == Life::Forever;
    let is_etcd = state
        .batch
        .get(&Key::Etcd(&to.namespace).encode())?
        .is_some();
    if is_etcd && !is_plain {
        return Ok(Some(MoveObstacle::Namespace));
    }

    // Only the quotas on one key decide here. The plan checks the others for all keys together.
    let mut quotas = Quotas::default();
    quotas.set_deferred(true);
    let put = Put::new(&to.namespace, to.key.clone(), "");
    let largest = if found.collection().is_some() {
        0
    } else {
        found.size()
    };
    if quotas
        .check(state, &put, (found.size(), largest), &space, None, || {
            Class::Data
        })
        .is_err()
    {
        return Ok(Some(MoveObstacle::Namespace));
    }

    Ok(None)
}

/// Returns the entry that a move has overwritten at this name, if the history can restore it. `found` is the moved entry.
pub(super) fn overwritten(
    state: &Context<'_>,
    name: &KeyName,
    found: &Found,
) -> Result<Option<PastEntry>, EngineError> {
    // A move to a free name gives the key version 1.
    if found.head.version == 1 {
        return Ok(None);
    }
    let (reader, revision) = (&state.batch, found.head.revision);
    let log = match Log::open(reader, &name.namespace, revision) {
        Ok(log) => log,
        Err(StoreError::Engine(error)) => return Err(error),
        Err(StoreError::Refused(_)) => return Ok(None),
    };

    // The revision may have moved several keys to this name, and only the last is still there.
    let mut old = None;
    log.between(revision - 1, revision, |change| {
        if change.key == name.key && change.link.is_some_and(|link| link.is_arrival) {
            old = change.old;
        }
        CONTINUE
    })?;
    old.map_or(Ok(None), |old| {
        restorable(state, &log, &name.key, old, Some(revision))
    })
}

/// Returns a replaced entry of a key, unless its contents are not kept, it has expired, or it is a lock. A collection is
/// kept by the revision that has `removed` it.
fn restorable(
    state: &Context<'_>,
    log: &Log<'_>,
    key: &[u8],
    old: Old,
    removed: Option<u64>,
) -> Result<Option<PastEntry>, EngineError> {
    let stored = Values::new(log, [(key, old)])?.read(key, old)?;
    let (head, _) = record::decode_entry(Key::Entry(log.space.id, key), &stored)?;
    let kept = removed.map_or(Ok(None), |revision| {
        log.history.kept.find(log.reader, revision, &stored)
    })?;

    let has_contents = head.sketch.is_none() || kept.is_some();
    let has_ended = entry::end_of(log.reader, head.life)?.is_some_and(|end| end <= state.clock);
    let is_lock = head.life.lease().is_some() || head.is_timed_lock();
    let is_restorable = has_contents && !has_ended && !is_lock;

    Ok(is_restorable.then_some(PastEntry {
        id: log.space.id,
        index: log.history.kept.index,
        stored,
        kept,
    }))
}

/// Returns whether a piece moves keys back.
pub(super) fn has_moves(piece: &Piece) -> bool {
    piece
        .0
        .first()
        .is_some_and(|span| matches!(span.reversal, Reversal::MoveBack { .. }))
}

/// Applies a piece of moves in the log entry `index`. Returns the number of keys that have moved, and those that could
/// not. The plan has checked the quotas.
pub(super) fn apply(
    store: &mut Store<'_>,
    name: &str,
    piece: &Piece,
    index: u64,
) -> Result<(u64, Misses), StoreError> {
    let log = Log::open(&store.batch, name, store.index)?;
    let mut returns = Vec::new();
    restore::visit(&log, piece, |change, reversal| {
        if let Reversal::MoveBack {
            last,
            refills,
            overwrites,
            is_arrival,
        } = reversal
            && let Some((to, moved_to)) = trails::names(name, change)
        {
            let from = last.map_or(Ok(moved_to), |last| destination(&log, last))?;
            returns.push(Return {
                from,
                to,
                refills,
                overwrites,
                former: change.old.filter(|_| refills && !is_arrival),
            });
        }
        Ok(())
    })?;

    let (mut moved, mut misses) = (0, Misses::default());
    for step in returns {
        // A piece cannot be refused, because it never rolls back.
        store.quotas.set_waived(true);
        let has_moved = move_back(store, &step, index);
        store.quotas.set_waived(false);

        if has_moved? {
            moved += 1;
        } else if restore_copy(store, &step)? {
            misses.copied.push(step);
        } else {
            misses.skipped.push(step);
        }
    }
    Ok((moved, misses))
}

/// Gives the old name of a key its former value, as if the key had been deleted. Returns false if that is not possible.
fn restore_copy(store: &mut Store<'_>, step: &Return) -> Result<bool, StoreError> {
    let (Some(former), KeyName { namespace, key }) = (step.former, &step.to) else {
        return Ok(false);
    };
    if !step.overwrites && find_live(store, &step.to)?.is_some() {
        return Ok(false);
    }

    // The history has no copy of a moved collection.
    let log = Log::open(&store.batch, namespace, store.index)?;
    let Some(past) = restorable(store, &log, key, former, None)? else {
        return Ok(false);
    };
    past.write(store, (namespace, key), Reversal::Restore)?;
    Ok(true)
}

/// Moves one key back. Returns false if that is no longer possible.
fn move_back(store: &mut Store<'_>, step: &Return, index: u64) -> Result<bool, StoreError> {
    let (Some(source_revision), Some(target_revision)) = (
        revision_for(store, &step.from, index)?,
        revision_for(store, &step.to, index)?,
    ) else {
        return Ok(false);
    };

    // A locked key has not expired, because its owner could not renew it.
    let source = namespace::require(&store.batch, &step.from.namespace)?.id;
    postpone::before_change(store, source, &step.from.key)?;
    let Some(found) = lookup::find_live(store, Key::Entry(source, &step.from.key))? else {
        return Ok(false);
    };

    // The plan has found the key unchanged. A later revision than that of the undo is a write of another client.
    let has_changed = found.head.revision > store.index;
    let is_taken = !step.overwrites && find_live(store, &step.to)?.is_some();
    if has_changed || is_taken || obstacle(store, &step.to, &found)?.is_some() {
        return Ok(false);
    }
    let overwritten = match step.refills {
        true => overwritten(store, &step.from, &found)?,
        false => None,
    };

    let from = (&step.from.namespace[..], &step.from.key);
    let to = (&step.to.namespace[..], &step.to.key);
    at_revision(store, source_revision, |store| {
        moves::depart(store, from, to, &found, target_revision)
    })?;
    at_revision(store, target_revision, |store| {
        moves::arrive(store, from, to, &found)
    })?;
    if let Some(past) = overwritten {
        at_revision(store, source_revision, |store| {
            past.write(store, from, Reversal::Restore)
        })?;
    }
    Ok(true)
}

/// Returns the revision for a change of a key in the log entry `index`. Returns `None` if its namespace is gone, or if
/// another large change has locked it.
fn revision_for(store: &Store<'_>, name: &KeyName, index: u64) -> Result<Option<u64>, EngineError> {
    let Some(space) = namespace::find(&store.batch, &name.namespace)? else {
        return Ok(None);
    };

    let place = Key::Entry(space.id, &name.key).encode();
    Ok(match store.locks.holder_of(&place) {
        Some(holder) => (holder.revision == store.index).then_some(holder.revision),
        None => Some(index),
    })
}

fn at_revision<T>(
    store: &mut Store<'_>,
    revision: u64,
    change: impl FnOnce(&mut Store<'_>) -> T,
) -> T {
    let of_undo = std::mem::replace(&mut store.index, revision);
    let result = change(store);
    store.index = of_undo;
    result
}
