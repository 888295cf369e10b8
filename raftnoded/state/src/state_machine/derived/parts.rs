//! The blocks of Bloom filters, the elements of collections, and the records of consumer groups and caches.
//!
//! Their keys start with an id instead of the user's key, so a rename takes constant time. So does a delete: it marks
//! the id as dropped, and the leader proposes [`Upkeep::Reclaim`](crate::state_machine::Upkeep::Reclaim) until the
//! records are removed.
//!
//! # Invariants
//!
//! - An id is never reused, and never 0.
//! - Each record belongs to an entry, a group, a cache or a [history](super::history::kept), or to a dropped id.

use bytes::Bytes;
use common::types::CollectionKind;
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{BUSY_WORK, SHORT_COLLECTION};

use crate::state_machine::context::Context;
use crate::state_machine::context::elements::{Elements, State};
use crate::state_machine::context::meter::Meter;
use crate::state_machine::layout::collection::Record;
use crate::state_machine::layout::entry::Found;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::record::{self, DroppedRecord};
use crate::state_machine::refusal::StoreError;

/// Returns the id for new parts. [`take_id`] reserves it.
pub(crate) fn next_id(reader: &dyn Reader) -> Result<u64, EngineError> {
    Ok(record::find(reader, Key::NextPartsId)?.unwrap_or(1))
}

pub(crate) fn take_id(cx: &mut Context<'_>, id: u64) {
    record::put(&mut cx.batch, Key::NextPartsId, &(id + 1));
}

/// Removes the parts of an entry that is removed or replaced, now or later.
pub(crate) fn abandon(cx: &mut Context<'_>, found: &Found) -> Result<(), EngineError> {
    if let Some(record) = found.collection()
        && record.length <= SHORT_COLLECTION.0
        && record.bytes <= SHORT_COLLECTION.1
        && record.groups.is_none()
        && cx.cost.work() < BUSY_WORK
    {
        match erase(cx, *record) {
            Ok(()) => return Ok(()),
            Err(StoreError::Engine(error)) => return Err(error),
            Err(StoreError::Refused(_)) => {}
        }
    }
    if let Some(id) = found.parts_id() {
        store_dropped(cx, id, None);
    }
    Ok(())
}

/// Lets the leader remove the parts after a key.
pub(crate) fn store_dropped(cx: &mut Context<'_>, id: u64, reclaimed_to: Option<Bytes>) {
    let dropped = DroppedRecord { reclaimed_to };
    record::put(&mut cx.batch, Key::DroppedParts(id), &dropped);
}

/// Deletes the records of a short collection whose entry is gone.
fn erase(cx: &mut Context<'_>, record: Record) -> Result<(), StoreError> {
    let (meter, mut places) = (Meter::default(), Vec::new());
    if record.kind == CollectionKind::List {
        places.extend((0..record.length).map(|rank| record.ranked(rank)));
    } else {
        let state = State::of(cx, &meter);
        for element in (Elements { state, record }).ranked(0..record.length)? {
            places.extend(record.has_names().then(|| record.named(element.name())));
            places.extend(record.ordered(&element).map(|(place, _)| place));
        }
    }
    for place in places {
        meter.write(0)?;
        cx.batch.delete(place);
    }
    cx.cost.add(meter.work());
    Ok(())
}
