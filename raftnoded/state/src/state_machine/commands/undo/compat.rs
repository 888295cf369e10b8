//! The undo of feature level 1. It decides the results of released log entries, so it never changes.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    Error,
    protocol::Undo,
    types::{EventKind, MAX_UNDO_KEYS, Put, UndoEffect, UndoReply},
};
use raftnoded_base::limits::LEVEL1_UNDO_KEY_BYTES;

use super::scope::not_found;
use crate::state_machine::commands::delete;
use crate::state_machine::derived::history::log::{CONTINUE, Log, Old, Replaced, STOP};
use crate::state_machine::layout::collection::Record;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::{entry, record, user};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
use crate::state_machine::store::write::{self, Content};

/// The change of a key in one revision.
struct Changed {
    /// The entry before.
    old: Option<Old>,
    /// Whether that entry had expired.
    had_expired: bool,
    exists: bool,
}

/// The effects of an undo.
struct Plan {
    reply: UndoReply,
    deletes: Vec<Bytes>,
    puts: Vec<(Bytes, Old)>,
    /// The memory that applying it takes.
    bytes: u64,
}

/// Returns the revision of an undo.
fn revision_of(log: &Log<'_>, undo: &Undo) -> Result<Option<u64>, StoreError> {
    if let Some(revision) = undo.revision {
        log.check_changes(revision)?;
        return Ok(Some(revision));
    }
    let (range, mut latest) = (KeyRange::from(&undo.target.keys), None);
    log.visit(u64::MAX, true, |change| {
        if change.head.kind == EventKind::Expire || !range.contains(change.key) {
            return CONTINUE;
        }
        latest = Some(change.head.revision);
        STOP
    })?;
    Ok(latest)
}

/// Returns the keys that an undo reverts, and a reply that names its revision.
fn find(log: &Log<'_>, undo: &Undo) -> Result<(BTreeMap<Bytes, Changed>, UndoReply), StoreError> {
    let (namespace, range) = (undo.namespace.clone(), KeyRange::from(&undo.target.keys));

    // Collect the keys that the revision has changed, and look for a later change of one of them. `last` is the head of
    // the last change to revert.
    let (mut keys, mut last, mut conflict) = (BTreeMap::<Bytes, Changed>::new(), None, None);
    if let Some(undone) = revision_of(log, undo)? {
        log.after(undone - 1, |change| {
            let (head, is_expiry) = (change.head, change.head.kind == EventKind::Expire);
            if head.revision == undone && range.contains(change.key) {
                // The first change of a key gives its old entry, and the last one says whether it exists.
                let first = Changed {
                    old: change.old,
                    had_expired: is_expiry,
                    exists: false,
                };
                keys.entry(Bytes::copy_from_slice(change.key))
                    .or_insert(first)
                    .exists = head.key_exists_after();
                last = Some(head);
            } else if let Some(changed) = keys.get_mut(change.key) {
                // A later expiry only removes the key. Any other later change is a conflict.
                if !is_expiry {
                    conflict = Some((Bytes::copy_from_slice(change.key), head.revision));
                    return STOP;
                }
                changed.exists = false;
            }
            CONTINUE
        })?;
    }

    let Some(head) = last else {
        return Err(not_found(log, undo.revision));
    };

    let undone = head.revision;
    if let Some((key, later)) = conflict {
        return Err(Error::UndoConflict {
            namespace,
            key,
            undone,
            later,
        }
        .into());
    }

    let mut reply = UndoReply::default();
    (reply.undone, reply.at_ms, reply.revision) = (undone, head.date, log.newest);
    reply.user = user::user_names(log.reader, [head.user])?.remove(&head.user);
    Ok((keys, reply))
}

/// Decides what an undo does to each key. It writes nothing.
fn plan(log: &Log<'_>, undo: &Undo, clock: u64) -> Result<Plan, StoreError> {
    let (keys, reply) = find(log, undo)?;
    let mut plan = Plan {
        reply,
        deletes: Vec::new(),
        puts: Vec::new(),
        bytes: 0,
    };

    // `lost` is the first key whose parts are not kept and may have moved. `overwrites` says whether the undo deletes
    // or replaces any current entry.
    let mut replaced = Replaced::new(log.space.id);
    let (mut lost, mut overwrites) = (None, false);
    for (key, changed) in keys {
        let effect = match changed.old.filter(|_| !changed.had_expired) {
            None if changed.exists => {
                plan.deletes.push(key.clone());
                UndoEffect::Delete
            }
            None if changed.had_expired => UndoEffect::SkipExpired,
            None => continue,
            Some(old) => {
                let stored = replaced.read(log.reader, old)?;
                let place = Key::Entry(log.space.id, &key);
                let (head, value) = record::decode_entry(place, stored)?;
                if entry::end_of(log.reader, head.life)?.is_some_and(|end| end <= clock) {
                    UndoEffect::SkipExpired
                } else if head.sketch.is_some() {
                    // The entry had parts, which are not kept. They may have moved to another key if this one is gone,
                    // or if they were the elements of a collection.
                    let may_have_moved = !changed.exists || Record::decode(place, value)?.is_some();
                    lost = lost.or(may_have_moved.then(|| (key.clone(), head.revision)));
                    UndoEffect::SkipNotKept
                } else {
                    plan.bytes += stored.len() as u64;
                    plan.puts.push((key.clone(), old));
                    if changed.exists {
                        UndoEffect::Revert
                    } else {
                        UndoEffect::Recreate
                    }
                }
            }
        };

        overwrites |= matches!(effect, UndoEffect::Delete | UndoEffect::Revert);
        plan.bytes += LEVEL1_UNDO_KEY_BYTES + key.len() as u64;

        // The reply counts all keys, but lists only the first changed and the first skipped ones. `such` is the count
        // for the kind of this key.
        let reply = &mut plan.reply;
        (reply.restored, reply.deleted) = (plan.puts.len() as u64, plan.deletes.len() as u64);
        reply.skipped += u64::from(effect.is_skip());
        let such = if effect.is_skip() {
            reply.skipped
        } else {
            reply.restored + reply.deleted
        };
        if such <= MAX_UNDO_KEYS as u64 {
            reply.keys.push((key, effect));
        }
    }

    // The revision may have renamed the lost key, or moved its elements. Another key then has the only copy, so refuse
    // an undo that overwrites any key.
    if let Some((key, revision)) = lost.filter(|_| overwrites) {
        return Err(log.not_kept(&key, revision));
    }

    Ok(plan)
}

pub fn undo(store: &mut Store<'_>, undo: &Undo) -> Result<UndoReply, StoreError> {
    let name = &undo.namespace;
    let log = Log::open(&store.batch, name, store.index - 1)?;
    let (id, mut plan) = (log.space.id, plan(&log, undo, store.clock)?);
    let limit = store.recorder.room_for_undo();
    if plan.bytes > limit {
        return Err(StoreError::from(Error::TooLarge {
            what: "undo".to_owned(),
            size: plan.bytes,
            limit,
            setting: "free memory; undo longer prefixes one by one".to_owned(),
        }));
    }
    store.atomically(|store| {
        // Deletes come first, because they make room in the quotas.
        for key in &plan.deletes {
            delete::one(store, name, key)?;
        }
        let mut replaced = Replaced::new(id);
        for (key, old) in std::mem::take(&mut plan.puts) {
            let stored = replaced.read(&store.batch, old)?;
            let (head, value) = record::decode_entry(Key::Entry(id, &key), stored)?;
            let put = Put::new(name, key, Bytes::copy_from_slice(value));
            let content = Content::Value(head.value_type);
            write::put(store, &put, content, Some(head.life))?;
        }
        Ok(())
    })?;
    plan.reply.revision = store.index;
    Ok(plan.reply)
}

#[cfg(test)]
pub(crate) mod testing {
    use raftnoded_base::engine::Reader;

    use super::*;
    use crate::state_machine::layout::globals::clock;

    /// Returns what an undo would do.
    pub(crate) fn plan_undo(view: &dyn Reader, undo: &Undo) -> Result<UndoReply, StoreError> {
        let log = Log::of_view(view, &undo.namespace)?;
        Ok(plan(&log, undo, clock(view)?)?.reply)
    }
}
