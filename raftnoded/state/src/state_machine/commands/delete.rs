//! Commands that delete entries: by key, by prefix.
//!
//! All checks come before the first write.

use std::ops::Bound;

use bytes::Bytes;
use common::{
    protocol::Feature,
    types::{Delete, DeletePrefix, DeleteReply, EventKind, FeatureLevel},
};

use super::{expiry, namespace, parts};
use crate::{
    engine::{EngineError, Record, Slice},
    limits::MAX_REPLY,
    state_machine::{
        KeyRange, StoreError,
        apply::Applier,
        cost::{INDEX_WORK, check_reply},
        layout::{
            entry::{self, Found, size},
            keys::{self, Key},
            record::NamespaceRecord,
        },
        scan,
    },
};

/// The size of the entries that a delete by prefix has in memory at a time.
const PIECE_BYTES: usize = 256 << 10;

/// The number of keys above which deleting all of them takes constant time. Their events would not fit in
/// the default history of watches.
pub(crate) const MANY_KEYS: u64 = 200_000;

pub(crate) fn delete(
    applier: &mut Applier<'_>,
    delete: &Delete,
) -> Result<DeleteReply, StoreError> {
    let name = &delete.namespace;
    let mut space = namespace::require(&applier.batch, name)?;
    // Sorting is work, too.
    applier.charge(delete.keys.len() as u64 * INDEX_WORK)?;
    // A key given twice counts once.
    let mut keys: Vec<&Bytes> = delete.keys.iter().collect();
    keys.sort_unstable();
    keys.dedup();
    let mut doomed = Vec::new();
    let (mut bytes, mut no_value) = (0, None);
    for key in keys {
        let found = entry::find_live(applier, Key::Entry(space.id, key))?;
        entry::check(delete.condition, name, key, found.as_ref())?;
        let Some(found) = found else { continue };
        bytes += size(key, &found);
        no_value = no_value.or_else(|| found.value(name, key).err());
        // Entries that no reply can hold are read again, so that they are not in memory together.
        doomed.push((key, (bytes <= MAX_REPLY).then(|| Box::new(found))));
    }
    let mut previous = Vec::new();
    if delete.previous {
        no_value.map_or_else(|| check_reply(bytes), Err)?;
    }
    for (key, found) in &mut doomed {
        let found = match found.take() {
            Some(found) => *found,
            None => entry::require(applier, Key::Entry(space.id, key))?,
        };
        if delete.previous {
            previous.push(found.entry(Bytes::clone(key), false, applier.clock));
        }
        remove(applier, name, &mut space, key, &found)?;
    }
    if !doomed.is_empty() {
        namespace::store(&mut applier.batch, name, &space);
    }
    Ok(DeleteReply {
        deleted: doomed.len() as u64,
        revision: applier.index,
        previous,
    })
}

pub(crate) fn delete_prefix(
    applier: &mut Applier<'_>,
    delete: &DeletePrefix,
) -> Result<DeleteReply, StoreError> {
    let (name, range) = (&delete.namespace, KeyRange::from(delete));
    let mut space = namespace::require(&applier.batch, name)?;
    let mut deleted = 0;
    if replaces_namespace(applier.level, range, &space) && !applier.can_record_all(&space)? {
        deleted = namespace::replace(applier, name, &space)?;
    } else {
        let (mut start, end) = keys::entries(space.id, range);
        let before = space.keys;
        loop {
            let (doomed, is_last) = first_records(applier, (start.clone(), end.clone()))?;
            for (place, stored) in doomed {
                let (_, key) = namespace::entry_key(&place)?;
                let found = Found::read(&applier.batch, Key::Entry(space.id, key), stored)?;
                deleted += u64::from(found.is_live(applier.clock));
                remove(applier, name, &mut space, key, &found)?;
                start = Bound::Excluded(place);
            }
            if is_last {
                break;
            }
        }
        if space.keys != before {
            namespace::store(&mut applier.batch, name, &space);
        }
    }
    Ok(DeleteReply {
        deleted,
        revision: applier.index,
        previous: Vec::new(),
    })
}

/// Whether a delete may leave the entries to [`namespace::reclaim`], because it deletes all of very many. It does
/// unless a history keeps them.
pub(crate) fn replaces_namespace(
    level: FeatureLevel,
    range: KeyRange<'_>,
    space: &NamespaceRecord,
) -> bool {
    Feature::FastClear.at_level(level) && range == KeyRange::ALL && space.keys > MANY_KEYS
}

/// Returns the first records of a range, about [`PIECE_BYTES`], and whether there are no others.
fn first_records(
    applier: &Applier<'_>,
    range: keys::Range,
) -> Result<(Vec<Record>, bool), EngineError> {
    let mut records = Vec::new();
    let mut bytes = 0;
    for found in scan(&applier.batch, range, false) {
        let (place, stored) = found?;
        bytes += size_of::<Record>() + place.len() + stored.len();
        records.push((place, stored));
        if bytes > PIECE_BYTES {
            return Ok((records, false));
        }
    }
    Ok((records, true))
}

/// Deletes a key that exists.
pub(crate) fn one(applier: &mut Applier<'_>, name: &str, key: &Bytes) -> Result<(), StoreError> {
    delete(applier, &Delete::new(name, vec![key.clone()])).map(drop)
}

/// Deletes a key if it exists. The parts with this id are gone already, or another entry takes them.
pub(crate) fn without_parts(
    applier: &mut Applier<'_>,
    name: &str,
    key: &Bytes,
    id: Option<u64>,
) -> Result<(), StoreError> {
    let Some(mut space) = namespace::find(&applier.batch, name)? else {
        return Ok(());
    };
    if let Some(found) = entry::find_live(applier, Key::Entry(space.id, key))? {
        if found.parts_id() != id {
            parts::abandon(applier, &found)?;
        }
        unlink(applier, name, &mut space, key, &found)?;
        namespace::store(&mut applier.batch, name, &space);
    }
    Ok(())
}

/// Removes an entry. The caller stores the record of the namespace.
pub(crate) fn remove(
    applier: &mut Applier<'_>,
    name: &str,
    space: &mut NamespaceRecord,
    key: &[u8],
    found: &Found,
) -> Result<(), EngineError> {
    parts::abandon(applier, found)?;
    unlink(applier, name, space, key, found)
}

fn unlink(
    applier: &mut Applier<'_>,
    name: &str,
    space: &mut NamespaceRecord,
    key: &[u8],
    found: &Found,
) -> Result<(), EngineError> {
    entry::subtract_usage(space, key, found)?;
    expiry::untrack(applier, space.id, key, found.head.life)?;
    let place = Key::Entry(space.id, key).encode();
    applier.batch.delete(Slice::clone(&place));
    let kind = match found.is_live(applier.clock) {
        true => EventKind::Delete,
        false => EventKind::Expire,
    };
    applier.record(space.id, kind, &place, Some(&found.stored))?;
    applier.emit(kind, name, place, None, Some(Slice::clone(&found.stored)));
    Ok(())
}
