//! Keeps each entry that can expire in the index of its deadline or lease.
//!
//! # Invariants
//!
//! - The clock is the latest time in a log entry. It never goes back, and the state machine reads no
//!   other clock.
//! - An entry is live while `clock < its end`, or while `clock < the end of its lease`. Reads, writes
//!   and counts ignore an expired entry at once, even if it is still stored. The entries of an
//!   [etcd lease](crate::state_machine::commands::etcd) are an exception. So are those of a running undo, whose
//!   expiry is [postponed](crate::state_machine::commands::large_change::postpone) before any read can see them.

use raftnoded_base::engine::{EngineError, RawKey};

use crate::state_machine::context::Context;
use crate::state_machine::layout::keys::{Due, Key, NamespaceId};
use crate::state_machine::layout::lease;
use crate::state_machine::layout::record::{self, Life};

/// Adds an entry to the index of its deadline or lease. The caller counts the entries of a lease with
/// [`recount`].
pub(crate) fn track(
    cx: &mut Context<'_>,
    id: NamespaceId,
    key: &[u8],
    life: Life,
    size: u64,
) -> Result<(), EngineError> {
    if let Some(place) = place(id, key, life) {
        cx.batch.put(place, record::encode(&size));
    }

    // Unlike the end of a TTL, a date can be in the past. Move the start of the sweep back to it, or the key would never
    // be removed.
    if let Life::Date(date) = life
        && record::find(&cx.batch, Key::SweptDates)?.is_none_or(|swept: u64| date < swept)
    {
        record::put(&mut cx.batch, Key::SweptDates, &date);
    }
    Ok(())
}

/// Removes an entry from the index of its deadline or lease.
pub(crate) fn untrack(
    cx: &mut Context<'_>,
    id: NamespaceId,
    key: &[u8],
    life: Life,
) -> Result<(), EngineError> {
    if let Some(place) = place(id, key, life) {
        cx.batch.delete(place);
    }
    if let Some(lease) = life.lease() {
        recount(cx, lease, -1)?;
    }
    Ok(())
}

/// Returns the key of an entry's record in its index, unless the entry never expires.
fn place(id: NamespaceId, key: &[u8], life: Life) -> Option<RawKey> {
    match life {
        Life::Forever => None,
        Life::Until(end) => Some(Key::Deadline(end, Due::Entry(id, key)).encode()),
        Life::Date(date) => Some(Key::Date(date, id, key).encode()),
        Life::Lease(lease) | Life::EtcdLease { lease, .. } => {
            Some(Key::Leased(lease, id, key).encode())
        }
    }
}

/// Adds to the number of entries of a lease.
pub(crate) fn recount(cx: &mut Context<'_>, id: u64, difference: i64) -> Result<(), EngineError> {
    let mut lease = lease::require(&cx.batch, id)?;
    lease.keys = lease
        .keys
        .checked_add_signed(difference)
        .ok_or_else(|| record::corrupt(Key::Lease(id), "it has more entries than it counts"))?;
    lease::store(&mut cx.batch, id, &lease);
    Ok(())
}
