//! Postpones the expiry of the keys that an undo has locked, because their owners cannot renew them.
//!
//! Such a key lives on until the owner has had time to renew it: for as long after the undo as that has taken, and at
//! least for [`MIN_REPRIEVE_MS`]. The index of deadlines finds the keys, so those that expire later cost nothing.
//!
//! - While the undo runs, expiry [postpones](instead_of_expiry) a key that is due.
//! - Its [last steps](finish) postpone the keys that would expire too soon afterwards.
//!
//! A date is never postponed. A lease needs no help, because its renewal touches no key.

use std::ops::Bound;

use bytes::Bytes;
use raftnoded_base::engine::{EngineError, RawKey, Reader};
use raftnoded_base::limits::{MIN_REPRIEVE_MS, PIECE_BYTES, PIECE_KEYS};

use crate::state_machine::context::lookup;
use crate::state_machine::layout::deadlines;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{self, Due, Key, NamespaceId};
use crate::state_machine::layout::large_change::{LargeChange, Task, large_changes};
use crate::state_machine::layout::record::{self, Life, scan};
use crate::state_machine::store::{Store, write};

/// Notes the start of a large change. The keys of a delete are lost anyway.
pub(crate) fn begin(store: &mut Store<'_>, large: &LargeChange) {
    if store.has(Feature::Owners) && !large.is_delete() {
        let (key, start) = (Key::LargeChangeStart(large.revision), store.clock);
        record::put(&mut store.batch, key, &start);
    }
}

/// Returns the clock at the start of a large change, if it postpones expiry.
fn start_of(reader: &dyn Reader, large: &LargeChange) -> Result<Option<u64>, EngineError> {
    record::find(reader, Key::LargeChangeStart(large.revision))
}

/// Returns that start for the large change in a namespace. The keys that were live then are still live for its plan.
pub(crate) fn start_in(reader: &dyn Reader, namespace: &str) -> Result<Option<u64>, EngineError> {
    let running = large_changes(reader)?;
    let large = running.iter().find(|large| large.namespace == namespace);
    large.map_or(Ok(None), |large| start_of(reader, large))
}

/// Returns the TTL time until which a key lives on, for a large change that has started at this time of the clock.
fn new_end(store: &Store<'_>, start: u64) -> u64 {
    let reprieve = MIN_REPRIEVE_MS.max(store.clock.saturating_sub(start));
    store.ttl_time().saturating_add(reprieve)
}

/// Postpones a key whose TTL ends at `end`, if a large change has kept its owner away. Returns the bytes that this has
/// written.
pub(crate) fn instead_of_expiry(
    store: &mut Store<'_>,
    (id, key): (NamespaceId, &[u8]),
    end: u64,
) -> Result<Option<u64>, EngineError> {
    let mut holders = store.locks.holders().iter();
    let large = holders.find(|large| large.has_key(id, key));
    let start = large.map_or(Ok(None), |large| start_of(&store.batch, large))?;
    // A key that had expired before, or that an outage has outlasted, must not return.
    let start = start.filter(|start| store.times.ttl_time(*start) < end);
    let until = start.map(|start| new_end(store, start));
    until
        .map(|until| write::postpone(store, id, key, until))
        .transpose()
}

/// Postpones a key that is due, and that expiry has not reached yet. An undo would otherwise take it for gone, and its
/// last steps would bring it back.
pub(crate) fn before_change(
    store: &mut Store<'_>,
    id: NamespaceId,
    key: &[u8],
) -> Result<(), EngineError> {
    let life = lookup::find(store, Key::Entry(id, key))?.map(|found| found.head.life);
    if let Some(Life::Until(end)) = life
        && end <= store.ttl_time()
    {
        instead_of_expiry(store, (id, key), end)?;
    }
    Ok(())
}

/// Postpones the next keys of a large change that has made all its changes. Returns whether none are left.
pub(crate) fn finish(store: &mut Store<'_>, large: &mut LargeChange) -> Result<bool, EngineError> {
    let Some(start) = start_of(&store.batch, large)? else {
        return Ok(true);
    };

    // Keys that would expire before `until` are postponed to that time. The first piece fixes it, and later pieces
    // resume the scan of the deadlines at `next`.
    let (until, range) = match &large.task {
        Task::Postpone { until, next } => {
            let next = Bound::Included(RawKey::join(&[next]));
            (*until, (next, keys::all(keys::DEADLINE).1))
        }
        Task::Delete(_) | Task::Plan(_) | Task::Restore(_) => (
            new_end(store, start),
            keys::since(
                keys::DEADLINE,
                store.times.ttl_time(start).saturating_add(1),
            ),
        ),
    };

    // Read one more deadline than a piece has, to learn where the next piece starts.
    let deadlines = scan(&store.batch, range, false).take(PIECE_KEYS as usize + 1);
    let mut bytes = 0;
    for (count, (place, _)) in (0..).zip(deadlines.collect::<Result<Vec<_>, _>>()?) {
        let (end, due) = deadlines::decode(&place)?;
        if end >= until {
            break;
        }
        if count == PIECE_KEYS || bytes >= PIECE_BYTES {
            let next = Bytes::copy_from_slice(&place);
            large.task = Task::Postpone { until, next };
            return Ok(false);
        }

        if let Due::Entry(id, key) = due
            && large.has_key(id, key)
        {
            // Never postpone to a time in the past, because expiry does not look before its last sweep.
            bytes += write::postpone(store, id, key, until.max(store.ttl_time()))?;
        }
    }

    store
        .batch
        .delete(Key::LargeChangeStart(large.revision).encode());
    Ok(true)
}
