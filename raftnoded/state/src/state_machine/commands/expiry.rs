//! Expiry of entries, leases, unused sessions and tokens.
//!
//! # Invariants
//!
//! - The clock is the latest time in a log entry. It never goes back, and the state machine reads no
//!   other clock.
//! - An entry is live while `clock < its end`, or while `clock < the end of its lease`. Reads, writes
//!   and counts ignore an expired entry at once, even if it is still stored.
//! - An index has each end, ordered by time, so [`expire`] finds what is due without a search.
//! - `swept <= clock`, and `swept <= every deadline in the index`. Scans start there, because an LSM
//!   tree would otherwise walk over its own tombstones.

use std::time::Duration;

use super::{access, delete, lease, namespace, parts};
use crate::{
    engine::{EngineError, Reader, Scan, Slice},
    state_machine::{
        apply::Applier,
        clock,
        layout::{
            entry,
            keys::{self, Due, Key, NamespaceId},
            record::{self, Life},
        },
        retry, scan,
    },
};

/// Returns the earliest deadline, even if it has passed.
pub fn next_deadline(reader: &dyn Reader) -> Result<Option<u64>, EngineError> {
    first_deadline(deadlines(reader)?)
}

/// Returns the earliest deadline after the clock of the state: from then on, reads show less.
pub fn next_end(reader: &dyn Reader) -> Result<Option<u64>, EngineError> {
    match clock(reader)?.checked_add(1) {
        Some(from) => first_deadline(scan(reader, keys::deadlines(from), false)),
        None => Ok(None),
    }
}

fn first_deadline(mut deadlines: Scan<'_>) -> Result<Option<u64>, EngineError> {
    match deadlines.next() {
        Some(found) => Ok(Some(deadline(&found?.0)?.0)),
        None => Ok(None),
    }
}

/// Returns the index of deadlines, earliest first.
pub(crate) fn deadlines(reader: &dyn Reader) -> Result<Scan<'_>, EngineError> {
    let swept = match reader.get(&Key::Swept.encode())? {
        Some(bytes) => record::decode(Key::Swept, &bytes)?,
        None => 0,
    };
    Ok(scan(reader, keys::deadlines(swept), false))
}

/// Decodes a key of the index.
pub(crate) fn deadline(key: &[u8]) -> Result<(u64, Due<'_>), EngineError> {
    let decoded = Key::decode(key)?;
    let Key::Deadline(at, due) = decoded else {
        return Err(record::corrupt(decoded, "it is among the deadlines"));
    };
    Ok((at, due))
}

/// Returns when an entry expires, if it does. An entry without its lease has expired.
pub(crate) fn end_of(reader: &dyn Reader, life: Life) -> Result<Option<u64>, EngineError> {
    match life {
        Life::Forever => Ok(None),
        Life::Until(end) => Ok(Some(end)),
        Life::Lease(id) => Ok(Some(lease::find(reader, id)?.map_or(0, |lease| lease.ends))),
    }
}

/// Adds an entry to the index of its deadline or lease. The caller counts the entries of a lease with
/// [`lease::recount`].
pub(crate) fn track(applier: &mut Applier<'_>, id: NamespaceId, key: &[u8], life: Life, size: u64) {
    if let Some(place) = place(id, key, life) {
        applier.batch.put(place, record::encode(&size));
    }
}

/// Removes an entry from the index of its deadline or lease.
pub(crate) fn untrack(
    applier: &mut Applier<'_>,
    id: NamespaceId,
    key: &[u8],
    life: Life,
) -> Result<(), EngineError> {
    if let Some(place) = place(id, key, life) {
        applier.batch.delete(place);
    }
    match life {
        Life::Lease(lease) => lease::recount(applier, lease, -1),
        Life::Forever | Life::Until(_) => Ok(()),
    }
}

fn place(id: NamespaceId, key: &[u8], life: Life) -> Option<Slice> {
    match life {
        Life::Forever => None,
        Life::Until(end) => Some(Key::Deadline(end, Due::Entry(id, key)).encode()),
        Life::Lease(lease) => Some(Key::Leased(lease, id, key).encode()),
    }
}

/// Removes expired entries, leases, sessions and tokens, at most `limit`, earliest first. It stops early if
/// histories could not keep more.
pub(crate) fn expire(applier: &mut Applier<'_>, limit: u32) -> Result<(), EngineError> {
    let limit = limit as usize;
    // One more than is removed, to learn whether more are left. Removing something never makes
    // something else due.
    let mut due = Vec::new();
    for found in deadlines(&applier.batch)?.take(limit + 1) {
        let (place, _) = found?;
        if deadline(&place)?.0 > applier.clock {
            break;
        }
        due.push(place);
    }
    let mut removed = 0;
    let mut left = None;
    for place in &due {
        let (at, what) = deadline(place)?;
        if removed == limit || applier.recorder.is_half_full() {
            left = Some(at);
            break;
        }
        match what {
            Due::Entry(id, key) => {
                remove(applier, id, key)?;
                removed += 1;
            }
            Due::Lease(id) => {
                let (entries, gone) = remove_lease(applier, id, limit - removed)?;
                removed += entries + usize::from(gone);
                if !gone {
                    left = Some(at);
                    break;
                }
            }
            Due::Session(id) => {
                retry::session::expire(applier, id)?;
                removed += 1;
            }
            Due::Token(id) => {
                access::remove_token(applier, id)?;
                removed += 1;
            }
        }
    }
    if removed > 0 {
        let swept = left.unwrap_or(applier.clock);
        applier
            .batch
            .put(Key::Swept.encode(), record::encode(&swept));
    }
    Ok(())
}

/// Removes an expired entry.
fn remove(applier: &mut Applier<'_>, id: NamespaceId, key: &[u8]) -> Result<(), EngineError> {
    let place = Key::Entry(id, key);
    let found = entry::require(applier, place)?;
    match namespace::by_id(&applier.batch, id)? {
        Some((name, mut space)) => {
            delete::remove(applier, &name, &mut space, key, &found)?;
            namespace::store(&mut applier.batch, &name, &space);
        }
        // Entries of a deleted namespace have no counts and no events.
        None => {
            untrack(applier, id, key, found.head.life)?;
            parts::abandon(applier, &found)?;
            applier.batch.delete(place.encode());
        }
    }
    Ok(())
}

/// Removes entries of an expired lease, at most `limit`, and the lease itself if that was not reached.
/// Returns the number of entries, and whether the lease was removed.
fn remove_lease(
    applier: &mut Applier<'_>,
    id: u64,
    limit: usize,
) -> Result<(usize, bool), EngineError> {
    let entries = lease::entries(&applier.batch, id)?.take(limit);
    let mut doomed = entries
        .map(|found| found.map(|(place, _)| place))
        .collect::<Result<Vec<_>, _>>()?;
    let (mut removed, mut is_last) = (0, doomed.len() < limit);
    for place in &doomed {
        if applier.recorder.is_half_full() {
            is_last = false;
            break;
        }
        let (space, key) = lease::attached(place)?;
        remove(applier, space, key)?;
        removed += 1;
    }
    doomed.truncate(removed);
    if is_last {
        lease::forget(applier, id)?;
        return Ok((doomed.len(), true));
    }
    if let Some(last) = doomed.last() {
        let (space, key) = lease::attached(last)?;
        lease::removed_to(applier, id, space, key)?;
    }
    Ok((doomed.len(), false))
}

/// Returns the time from `now` until an end.
pub(crate) fn until(end: u64, now: u64) -> Duration {
    Duration::from_millis(end.saturating_sub(now))
}

/// Adds a TTL to the clock.
pub(crate) fn after(clock: u64, ttl: Duration) -> u64 {
    let ttl = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    clock.saturating_add(ttl)
}
