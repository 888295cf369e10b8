//! Commands that delete entries: by key, by prefix.
//!
//! All checks come before the first write.

use std::ops::Bound;

use bytes::Bytes;
use common::{
    protocol::Outcome,
    types::{Delete, DeletePrefix, DeleteReply, WatchTarget},
};
use raftnoded_base::engine::{EngineError, Record};
use raftnoded_base::limits::{INDEX_WORK, MAX_REPLY, PIECE_BYTES, PIECE_RECORD_BYTES};

use super::large_change;
use crate::state_machine::context::bits;
use crate::state_machine::context::{lookup, meter::check_reply};
use crate::state_machine::derived::history::{self, recorder, retention};
use crate::state_machine::derived::{cache, quota};
use crate::state_machine::layout::entry::{self, Found, size};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::large_change::Task;
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{NamespaceRecord, scan};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
use crate::state_machine::store::write::{self, Fate};

pub(crate) fn delete(store: &mut Store<'_>, delete: &Delete) -> Result<DeleteReply, StoreError> {
    let name = &delete.namespace;
    let mut space = namespace::require(&store.batch, name)?;

    // Sort the keys and remove duplicates, so that a key given twice counts once. The sort is charged as work.
    store.charge(delete.keys.len() as u64 * INDEX_WORK)?;
    let mut keys: Vec<&Bytes> = delete.keys.iter().collect();
    keys.sort_unstable();
    keys.dedup();

    // Check all keys before the first write. `bytes` is the size of a reply with their entries, and `no_value` is the
    // error for the first key whose content no reply can have, such as a list.
    let mut doomed = Vec::new();
    let (mut bytes, mut no_value) = (0, None);
    for key in keys {
        let found = lookup::find_live(store, Key::Entry(space.id, key))?;
        entry::check(delete.condition, name, key, found.as_ref())?;
        let Some(found) = found else { continue };

        match found.bitmap() {
            Some(bitmap) => bytes += key.len() as u64 + bitmap.counters.added,
            None => {
                bytes += size(key, &found);
                no_value = no_value.or_else(|| found.value(name, key).err());
            }
        }

        // Keep only as many entries as a reply can hold. The others are read again below, so that they are not in
        // memory together.
        doomed.push((key, (bytes <= MAX_REPLY).then(|| Box::new(found))));
    }

    // If the client wants the previous entries, all must have a value and fit in the reply.
    let mut previous = Vec::new();
    if delete.previous {
        no_value.map_or_else(|| check_reply(bytes), Err)?;
    }

    for (key, found) in &mut doomed {
        let found = match found.take() {
            Some(found) => *found,
            None => lookup::require(store, Key::Entry(space.id, key))?,
        };
        if delete.previous {
            previous.push(bits::returned(
                &store.batch,
                &found,
                (name, key),
                store.clock,
            )?);
        }
        write::remove(store, name, &mut space, key, &found, Fate::Kept)?;
    }
    if !doomed.is_empty() {
        store.store_namespace(name, &space);
    }

    Ok(DeleteReply {
        deleted: doomed.len() as u64,
        revision: store.index,
        previous,
    })
}

/// Deletes the keys with a prefix, or starts a large change if that would take long.
pub(crate) fn start_prefix(
    store: &mut Store<'_>,
    delete: &DeletePrefix,
) -> Result<Outcome, StoreError> {
    let space = namespace::require(&store.batch, &delete.namespace)?;
    if store.has(Feature::Jobs) && is_large(store, &space, delete.into())? {
        let target = WatchTarget::Prefix(delete.prefix.clone());
        let (name, task) = (&delete.namespace, Task::Delete(None));
        return Ok(large_change::start(store, (name, &space), target, task)?);
    }
    delete_prefix(store, delete).map(Outcome::Deleted)
}

fn is_large(
    store: &Store<'_>,
    space: &NamespaceRecord,
    range: KeyRange<'_>,
) -> Result<bool, EngineError> {
    if namespace::is_replaced_by(store.level, range, space) {
        return Ok(!store.recorder.is_short() && history::find(&store.batch, space.id)?.is_some());
    }
    let mut bytes = 0;
    for (count, found) in (1..).zip(scan(&store.batch, keys::entries(space.id, range), false)) {
        let (place, stored) = found?;
        bytes += recorder::memory_of(&place, Some(&stored));
        if !retention::is_small(count, bytes, store.max_small_keys) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Deletes the keys with a prefix in the current log entry.
pub(crate) fn delete_prefix(
    store: &mut Store<'_>,
    delete: &DeletePrefix,
) -> Result<DeleteReply, StoreError> {
    let (name, range) = (&delete.namespace, KeyRange::from(delete));
    let space = namespace::require(&store.batch, name)?;
    let is_replaced = namespace::is_replaced_by(store.level, range, &space)
        && !store.recorder.can_record_all(&store.cx, &space)?;
    let deleted = if is_replaced {
        replace_namespace(store, name, &space)?
    } else {
        all_keys(store, name, range)?
    };
    Ok(DeleteReply {
        deleted,
        revision: store.index,
        previous: Vec::new(),
    })
}

/// Deletes the keys of a range, and returns the number of live ones.
pub(crate) fn all_keys(
    store: &mut Store<'_>,
    name: &str,
    range: KeyRange<'_>,
) -> Result<u64, StoreError> {
    let (mut deleted, mut last) = first_keys(store, name, range, usize::MAX)?;
    while let Some(after) = last {
        let rest = range.within(Bound::Excluded(&after), Bound::Unbounded);
        let more;
        (more, last) = first_keys(store, name, rest, usize::MAX)?;
        deleted += more;
    }
    Ok(deleted)
}

/// Deletes the first keys of a range: at most `limit`, and about [`PIECE_BYTES`]. Returns the number of live ones, and
/// the last key if others may follow.
pub(crate) fn first_keys(
    store: &mut Store<'_>,
    name: &str,
    range: KeyRange<'_>,
    limit: usize,
) -> Result<(u64, Option<Bytes>), StoreError> {
    let mut space = namespace::require(&store.batch, name)?;
    let (doomed, is_last) = first_records(store, keys::entries(space.id, range), limit)?;
    let Some((last, _)) = doomed.last() else {
        return Ok((0, None));
    };
    let (mut deleted, last) = (0, Bytes::copy_from_slice(namespace::entry_key(last)?.1));
    let notifications = store.notifications.len();
    for (place, stored) in doomed {
        let (_, key) = namespace::entry_key(&place)?;
        let found = Found::read(&store.batch, Key::Entry(space.id, key), stored)?;
        deleted += u64::from(found.is_live(store.clock));
        write::remove(store, name, &mut space, key, &found, Fate::Kept)?;
    }
    // Redis does not announce the keys of a flush, either.
    if range.prefix().is_empty() {
        store.notifications.truncate(notifications);
    }
    store.store_namespace(name, &space);
    Ok((deleted, (!is_last).then_some(last)))
}

/// Returns the first records of a range, and whether there are no others.
fn first_records(
    store: &Store<'_>,
    range: keys::Range,
    limit: usize,
) -> Result<(Vec<Record>, bool), EngineError> {
    let mut records = Vec::new();
    let mut bytes = 0;
    for found in scan(&store.batch, range, false) {
        let (place, stored) = found?;
        bytes += PIECE_RECORD_BYTES + place.len() + entry::kept_size(&stored) as usize;
        records.push((place, stored));
        if bytes as u64 > PIECE_BYTES || records.len() >= limit {
            return Ok((records, false));
        }
    }
    Ok((records, true))
}

/// Deletes a key, unless it is missing or has expired.
pub(crate) fn one(store: &mut Store<'_>, name: &str, key: &Bytes) -> Result<(), StoreError> {
    delete(store, &Delete::new(name, vec![key.clone()])).map(drop)
}

/// Empties a namespace in constant time: it gets a new id, and the old one is dropped. Returns the number of
/// its keys.
fn replace_namespace(
    store: &mut Store<'_>,
    name: &str,
    old: &NamespaceRecord,
) -> Result<u64, StoreError> {
    store.locks.require_none(old.id)?;
    let hidden = quota::hidden(&store.batch, old.id, store.clock, usize::MAX)?;
    let mut new = NamespaceRecord {
        create_revision: old.create_revision,
        ..write::draft_namespace(store, old.settings)?
    };
    new.cache = old
        .cache
        .as_ref()
        .map(|it| cache::new_index(store, Some(it)))
        .transpose()?;
    store.batch.delete(Key::Name(old.id).encode());
    namespace::store_dropped(&mut store.batch, old.id, None);
    namespace::reserve_id(&mut store.batch, name, &new);
    store.store_namespace(name, &new);
    history::limits::restart(&mut store.recorder, &mut store.cx, old.id, new.id)?;
    store.events.skip();
    Ok(old.keys.saturating_sub(hidden.keys))
}
