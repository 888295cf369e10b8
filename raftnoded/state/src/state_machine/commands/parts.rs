//! The blocks of Bloom filters, the elements of collections, and the records of consumer groups and caches.
//!
//! Their keys start with an id instead of the user's key, so a rename takes constant time. So does a delete: it marks
//! the id as dropped, and the leader proposes [`Upkeep::Reclaim`](crate::state_machine::Upkeep::Reclaim) until the
//! records are removed.
//!
//! # Invariants
//!
//! - An id is never reused, and never 0.
//! - Each record belongs to an entry, a group or a cache, or to a dropped id.

use bytes::Bytes;

use crate::{
    engine::{EngineError, Reader},
    state_machine::{
        StoreError,
        apply::Applier,
        collections,
        layout::{
            entry::Found,
            keys::{self, Key},
            record::{self, DroppedRecord},
        },
        scan,
    },
};

/// A collection up to this length and size is removed at once, because programs delete such keys constantly ...
const SHORT: (u64, u64) = (32, 64 << 10);

/// ... unless the command has done this much work. It may delete a million keys.
const BUSY_WORK: u64 = 1 << 20;

/// Returns the id for new parts. [`take_id`] reserves it.
pub(crate) fn next_id(reader: &dyn Reader) -> Result<u64, EngineError> {
    match reader.get(&Key::NextPartsId.encode())? {
        Some(next) => record::decode(Key::NextPartsId, &next),
        None => Ok(1),
    }
}

pub(crate) fn take_id(applier: &mut Applier<'_>, id: u64) {
    applier
        .batch
        .put(Key::NextPartsId.encode(), record::encode(&(id + 1)));
}

/// Removes the parts of an entry that is removed or replaced, now or later.
pub(crate) fn abandon(applier: &mut Applier<'_>, found: &Found) -> Result<(), EngineError> {
    if let Some(record) = found.collection()
        && record.length <= SHORT.0
        && record.bytes <= SHORT.1
        && record.groups.is_none()
        && applier.cost.work() < BUSY_WORK
    {
        match collections::erase(applier, record) {
            Ok(()) => return Ok(()),
            Err(StoreError::Engine(error)) => return Err(error),
            Err(StoreError::Refused(_)) => {}
        }
    }
    if let Some(id) = found.parts_id() {
        store_dropped(applier, id, None);
    }
    Ok(())
}

/// Lets the leader remove the parts after a key.
pub(crate) fn store_dropped(applier: &mut Applier<'_>, id: u64, reclaimed_to: Option<Bytes>) {
    let record = record::encode(&DroppedRecord { reclaimed_to });
    applier.batch.put(Key::DroppedParts(id).encode(), record);
}

/// Removes dropped parts, at most `limit`, lowest id first.
pub(crate) fn reclaim(applier: &mut Applier<'_>, limit: usize) -> Result<(), EngineError> {
    let marks = scan(&applier.batch, keys::dropped_parts(), false).take(limit);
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
        let ranges = keys::parts(id, state.reclaimed_to.as_deref()).into_iter();
        let doomed = ranges
            .flat_map(|range| scan(&applier.batch, range, false))
            .take(left)
            .map(|found| {
                let (place, stored) = found?;
                Ok((collections::group::id_in(&place, &stored)?, place))
            })
            .collect::<Result<Vec<_>, EngineError>>()?;
        match doomed.last() {
            // There may be more.
            Some((_, last)) if doomed.len() == left => {
                store_dropped(applier, id, Some(Bytes::copy_from_slice(last)));
            }
            _ => applier.batch.delete(place.clone()),
        }
        // The mark counts, too.
        left -= (doomed.len() + 1).min(left);
        for (group, place) in doomed {
            if let Some(id) = group {
                store_dropped(applier, id, None);
            }
            applier.batch.delete(place);
        }
    }
    Ok(())
}
