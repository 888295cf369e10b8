//! Commands that delete entries: by key, by prefix.
//!
//! All checks come before the first write.

use bytes::Bytes;
use common::types::{Delete, DeletePrefix, DeleteReply, EventKind, Rejection};

use super::apply::Applier;
use super::entry::{self, Found, size};
use super::keys::{self, Key};
use super::record::NamespaceRecord;
use super::{StoreError, bloom, expiry, namespace, scan};
use crate::engine::{EngineError, Slice};

/// The maximum size of the entries in one reply.
pub(super) const MAX_REPLY: u64 = 8 << 20;

pub(super) fn delete(
    applier: &mut Applier<'_>,
    delete: &Delete,
) -> Result<DeleteReply, StoreError> {
    let name = &delete.namespace;
    let mut space = namespace::require(&applier.batch, name)?;
    // A key given twice counts once.
    let mut keys: Vec<&Bytes> = delete.keys.iter().collect();
    keys.sort_unstable();
    keys.dedup();
    let mut doomed: Vec<(&Bytes, Found)> = Vec::with_capacity(keys.len());
    for key in keys {
        let found = entry::find_live(applier, Key::Entry(space.id, key))?;
        entry::check(delete.condition, name, key, found.as_ref())?;
        doomed.extend(found.map(|found| (key, found)));
    }
    let mut previous = Vec::new();
    if delete.previous {
        for (key, found) in &doomed {
            found.value(name, key)?;
        }
        let bytes = doomed.iter().map(|(key, found)| size(key, found));
        check_reply(bytes.sum())?;
        let entries = doomed.iter();
        previous = entries
            .map(|(key, found)| found.entry(Bytes::clone(key), false, applier.clock))
            .collect();
    }
    for (key, found) in &doomed {
        remove(applier, name, &mut space, key, found)?;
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

/// Rejects a reply that is too large.
pub(super) fn check_reply(size: u64) -> Result<(), Rejection> {
    if size > MAX_REPLY {
        let limit = MAX_REPLY;
        return Err(Rejection::ReplyTooLarge { size, limit });
    }
    Ok(())
}

pub(super) fn delete_prefix(
    applier: &mut Applier<'_>,
    delete: &DeletePrefix,
) -> Result<DeleteReply, StoreError> {
    let name = &delete.namespace;
    let mut space = namespace::require(&applier.batch, name)?;
    let doomed = scan(
        &applier.batch,
        keys::entries(space.id, &delete.prefix),
        false,
    )
    .collect::<Result<Vec<_>, _>>()?;
    let mut deleted = 0;
    for (place, stored) in &doomed {
        let (_, key) = namespace::entry_key(place)?;
        let place = Key::Entry(space.id, key);
        let found = Found::read(&applier.batch, place, Slice::clone(stored))?;
        deleted += u64::from(found.is_live(applier.clock));
        remove(applier, name, &mut space, key, &found)?;
    }
    if !doomed.is_empty() {
        namespace::store(&mut applier.batch, name, &space);
    }
    Ok(DeleteReply {
        deleted,
        revision: applier.index,
        previous: Vec::new(),
    })
}

/// Deletes a key that exists.
pub(super) fn one(applier: &mut Applier<'_>, name: &str, key: &Bytes) -> Result<(), StoreError> {
    delete(applier, &Delete::new(name, vec![key.clone()])).map(drop)
}

/// Removes an entry. The caller stores the record of the namespace.
pub(super) fn remove(
    applier: &mut Applier<'_>,
    name: &str,
    space: &mut NamespaceRecord,
    key: &[u8],
    found: &Found,
) -> Result<(), EngineError> {
    entry::subtract_usage(space, key, found)?;
    bloom::abandon(applier, found);
    expiry::untrack(applier, space.id, key, found.head.life)?;
    let place = Key::Entry(space.id, key).encode();
    applier.batch.delete(Slice::clone(&place));
    let kind = match found.is_live(applier.clock) {
        true => EventKind::Delete,
        false => EventKind::Expire,
    };
    applier.emit(kind, name, place, None, Some(Slice::clone(&found.stored)));
    Ok(())
}
