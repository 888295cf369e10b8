//! Removes records that no read shows any more, a few in each log entry.

use bytes::Bytes;
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::KEPT_RECORD_BYTES;

use crate::state_machine::apply::retry::recent;
use crate::state_machine::commands::collections;
use crate::state_machine::derived::{history::kept, parts};
use crate::state_machine::layout::entry::Found;
use crate::state_machine::layout::keys::{self, Key, NamespaceId};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, DroppedRecord, scan};
use crate::state_machine::range::KeyRange;
use crate::state_machine::store::{Store, write};

/// Less dropped data than this is not worth the wait of a writer or a cache.
const MUCH_DROPPED_BYTES: u64 = 256 << 10;

/// Whether entries of deleted namespaces are left, parts of deleted keys, or expired replies.
pub fn has_dropped(reader: &dyn Reader) -> Result<bool, EngineError> {
    let marks = |tag| scan(reader, keys::all(tag), false);
    let (namespaces, parts) = (marks(keys::DROPPED), marks(keys::DROPPED_PARTS));
    let first = namespaces.chain(parts).next();
    Ok(first.transpose()?.is_some() || recent::has_expired(reader)?)
}

/// Returns whether so many records of deleted namespaces and keys are left that their removal frees noticeable space.
/// It reads at most [`MUCH_DROPPED_BYTES`].
pub(crate) fn has_much_dropped(reader: &dyn Reader) -> Result<bool, EngineError> {
    let marks = |tag| scan(reader, keys::all(tag), false);
    let mut bytes = 0;

    for mark in marks(keys::DROPPED).chain(marks(keys::DROPPED_PARTS)) {
        let (place, stored) = mark?;
        let key = Key::decode(&place)?;
        let last = record::decode::<DroppedRecord>(key, &stored)?.reclaimed_to;

        let mut ranges = Vec::new();
        if let Key::Dropped(id) = key {
            let last = last.map(|key| Key::Entry(id, &key).encode());
            ranges.push(keys::resume(keys::entries(id, KeyRange::ALL), last));
        } else if let Key::DroppedParts(id) = key {
            ranges.extend(keys::parts(id, last.as_deref()));
        }

        // The mark counts, too, so that a million small keys do not make this slow.
        let records = ranges
            .into_iter()
            .flat_map(|range| scan(reader, range, false));
        for found in std::iter::once(Ok((place, stored))).chain(records) {
            let (place, stored) = found?;
            bytes += KEPT_RECORD_BYTES + (place.len() + stored.len()) as u64;

            // A record of a dropped history stands for a whole collection.
            if kept::id_in(&place)?.is_some() {
                bytes += kept::Kept::decode(&place, &stored)?.bytes;
            }
            if bytes >= MUCH_DROPPED_BYTES {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Removes entries of dropped namespaces and dropped parts, at most `limit`, lowest id
/// first. Also removes as many records of expired replies.
pub(crate) fn reclaim(store: &mut Store<'_>, limit: u32) -> Result<(), EngineError> {
    let dropped = scan(&store.batch, keys::all(keys::DROPPED), false)
        .take(limit as usize)
        .collect::<Result<Vec<_>, _>>()?;
    let mut left = limit as usize;
    for (place, state) in &dropped {
        if left == 0 {
            break;
        }
        let key = Key::decode(place)?;
        let Key::Dropped(id) = key else {
            return Err(record::corrupt(key, "it is among the dropped namespaces"));
        };
        left -= reclaim_from(store, id, record::decode(key, state)?, left)?;
    }
    reclaim_parts(store, left)?;
    recent::reclaim(store, limit as usize)
}

/// Like [`reclaim`]. Returns whether nothing is left.
pub(crate) fn reclaim_rest(store: &mut Store<'_>, limit: u32) -> Result<bool, EngineError> {
    reclaim(store, limit)?;
    // The result must not depend on where the batch began.
    store.store_clock();
    Ok(!has_dropped(&store.batch)?)
}

/// Removes entries of one dropped namespace, and its mark if none are left. Returns their number.
fn reclaim_from(
    store: &mut Store<'_>,
    id: NamespaceId,
    state: DroppedRecord,
    limit: usize,
) -> Result<usize, EngineError> {
    let last = state.reclaimed_to.map(|key| Key::Entry(id, &key).encode());
    let rest = keys::resume(keys::entries(id, KeyRange::ALL), last);
    // One more than is removed, to learn whether more are left.
    let mut doomed = scan(&store.batch, rest, false)
        .take(limit + 1)
        // Without the values, which may be large.
        .map(|found| {
            let (place, stored) = found?;
            let found = Found::read(&store.batch, Key::decode(&place)?, stored)?;
            Ok::<_, EngineError>((place, found.head.life, found.parts_id()))
        })
        .collect::<Result<Vec<_>, _>>()?;
    let more = doomed.len() > limit;
    doomed.truncate(limit);
    match doomed.last() {
        Some((last, ..)) if more => {
            let (_, last) = namespace::entry_key(last)?;
            let last = Bytes::copy_from_slice(last);
            namespace::store_dropped(&mut store.batch, id, Some(last));
        }
        _ => store.batch.delete(Key::Dropped(id).encode()),
    }
    for (place, life, parts_id) in &doomed {
        let (_, key) = namespace::entry_key(place)?;
        write::forget(store, id, key, *life)?;
        if let Some(parts_id) = parts_id {
            parts::store_dropped(store, *parts_id, None);
        }
    }
    Ok(doomed.len())
}

/// Removes dropped parts, at most `limit`, lowest id first.
pub(crate) fn reclaim_parts(store: &mut Store<'_>, limit: usize) -> Result<(), EngineError> {
    // Each mark names the id of dropped parts, and the last record that was removed from them.
    let marks = scan(&store.batch, keys::all(keys::DROPPED_PARTS), false).take(limit);
    let mut left = limit;
    for (place, state) in marks.collect::<Result<Vec<_>, _>>()? {
        if left == 0 {
            break;
        }

        let key = Key::decode(&place)?;
        let Key::DroppedParts(id) = key else {
            return Err(record::corrupt(key, "it is among the dropped parts"));
        };
        let state: DroppedRecord = record::decode(key, &state)?;

        // Read the next records. A record may own other parts: those of a consumer group, or of a collection that a
        // history keeps.
        let ranges = keys::parts(id, state.reclaimed_to.as_deref()).into_iter();
        let doomed = ranges
            .flat_map(|range| scan(&store.batch, range, false))
            .take(left)
            .map(|found| {
                let (place, stored) = found?;
                let group = collections::group::id_in(&place, &stored)?;
                Ok((group.or(kept::id_in(&place)?), place))
            })
            .collect::<Result<Vec<_>, EngineError>>()?;

        match doomed.last() {
            // The limit has ended the scan, so there may be more. Keep the mark, and note where to resume.
            Some((_, last)) if doomed.len() == left => {
                parts::store_dropped(store, id, Some(Bytes::copy_from_slice(last)));
            }
            _ => store.batch.delete(place.clone()),
        }

        // The mark counts against the limit, too.
        left -= (doomed.len() + 1).min(left);

        // Remove the records, and mark the parts that they own for a later call.
        for (owned, place) in doomed {
            if let Some(id) = owned {
                parts::store_dropped(store, id, None);
            }
            store.batch.delete(place);
        }
    }

    Ok(())
}
