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
use common::types::CollectionKind;

use crate::engine::{EngineError, Reader};
use crate::state_machine::apply::applier::Applier;
use crate::state_machine::commands::collections::writer::{Target, Writer};
use crate::state_machine::context::meter::Meter;
use crate::state_machine::layout::collection::Record;
use crate::state_machine::layout::entry::Found;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::record::{self, DroppedRecord};
use crate::state_machine::refusal::StoreError;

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
        match erase(applier, record) {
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

/// Deletes the records of a short collection whose entry is gone.
pub(crate) fn erase(applier: &mut Applier<'_>, record: &Record) -> Result<(), StoreError> {
    let meter = Meter::default();
    let (namespace, key, kind) = ("", &Bytes::new(), record.kind);
    let target = Target {
        meter: &meter,
        namespace,
        key,
        kind,
    };
    let mut writer = Writer::new(applier, target, *record);
    if kind == CollectionKind::List {
        (0..record.length).try_for_each(|rank| writer.delete(record.ranked(rank)))?;
    } else {
        let elements = writer.read().ranked(0..record.length)?;
        elements.iter().try_for_each(|it| writer.remove(it))?;
    }
    applier.cost.add(meter.work());
    Ok(())
}
