//! Expiry of entries, leases, unused sessions and tokens.
//!
//! # Invariants
//!
//! - The clock is the latest time in a log entry. It never goes back, and the state machine reads no
//!   other clock.
//! - An entry is live while `clock < its end`, or while `clock < the end of its lease`. Reads, writes
//!   and counts ignore an expired entry at once, even if it is still stored. The entries of an
//!   [etcd lease](crate::state_machine::etcd::lease) are an exception. So are those of a running undo, whose expiry is
//!   [postponed](postpone) before any read can see them.
//! - An [`Index`] has each end, ordered by time, so [`expire`] finds what is due without a search.
//! - `swept <= every deadline in its index`. Scans start there, because an LSM tree would otherwise
//!   walk over its own tombstones.

use std::time::Duration;

use super::{access, delete, lease, namespace, parts};
use crate::{
    engine::{EngineError, RawKey, Reader, Record, Scan},
    limits::{ETCD_LEASE_KEYS, PIECE_BYTES},
    state_machine::{
        apply::Applier,
        clock,
        date::Epoch,
        job::postpone,
        layout::{
            entry,
            keys::{self, Due, Key, NamespaceId},
            record::{self, Life},
        },
        retry, scan,
    },
};

/// An index of deadlines. Dates have their own, because an outage moves them against the clock.
#[derive(Clone, Copy)]
enum Index {
    Clock,
    Dates,
}

impl Index {
    /// Returns the indexes, each with its own time at which the clock was zero.
    fn both(reader: &dyn Reader) -> Result<[(Self, Epoch); 2], EngineError> {
        Ok([
            (Self::Clock, Epoch::default()),
            (Self::Dates, Epoch::of(reader)?),
        ])
    }

    fn swept(self) -> Key<'static> {
        match self {
            Self::Clock => Key::Swept,
            Self::Dates => Key::SweptDates,
        }
    }

    /// Returns the deadlines from a time on, earliest first.
    fn scan(self, reader: &dyn Reader, from: u64) -> Result<Scan<'_>, EngineError> {
        let range = match (self, record::find(reader, self.swept())?) {
            (Self::Clock, swept) => keys::deadlines(from.max(swept.unwrap_or(0))),
            (Self::Dates, Some(swept)) => keys::dates(from.max(swept)),
            // No key has ever had a date.
            (Self::Dates, None) => return Ok(Box::new(std::iter::empty())),
        };
        Ok(scan(reader, range, false))
    }

    fn first(self, reader: &dyn Reader, from: u64) -> Result<Option<u64>, EngineError> {
        let first = self.scan(reader, from)?.next();
        first.map(|found| Ok(deadline(&found?.0)?.0)).transpose()
    }

    /// Returns the deadlines up to a time, earliest first.
    fn due(
        self,
        reader: &dyn Reader,
        now: u64,
    ) -> Result<impl Iterator<Item = Result<Record, EngineError>>, EngineError> {
        let is_later = move |(place, _): &Record| deadline(place).is_ok_and(|(at, _)| at > now);
        Ok(self
            .scan(reader, 0)?
            .take_while(move |found| !found.as_ref().is_ok_and(is_later)))
    }
}

/// Returns the earliest deadline, even if it has passed.
pub fn next_deadline(reader: &dyn Reader) -> Result<Option<u64>, EngineError> {
    earliest(reader, None)
}

/// Returns the earliest deadline after the clock of the state: from then on, reads show less.
pub fn next_end(reader: &dyn Reader) -> Result<Option<u64>, EngineError> {
    match clock(reader)?.checked_add(1) {
        Some(from) => earliest(reader, Some(from)),
        None => Ok(None),
    }
}

/// Returns the earliest deadline in both indexes, as a time of the clock.
fn earliest(reader: &dyn Reader, from: Option<u64>) -> Result<Option<u64>, EngineError> {
    let [one, other] = Index::both(reader)?.map(|(index, epoch)| {
        let first = index.first(reader, from.map_or(0, |from| epoch.date(from)));
        first.map(|first| first.map(|at| epoch.clock(at)))
    });
    Ok(one?.into_iter().chain(other?).min())
}

/// Returns the earliest date of an entry, even if it has passed.
pub(crate) fn first_date(reader: &dyn Reader) -> Result<Option<u64>, EngineError> {
    Index::Dates.first(reader, 0)
}

/// Returns the records of all deadlines that have passed.
pub(crate) fn passed(
    reader: &dyn Reader,
    clock: u64,
) -> Result<impl Iterator<Item = Result<Record, EngineError>>, EngineError> {
    let [one, other] =
        Index::both(reader)?.map(|(index, epoch)| index.due(reader, epoch.date(clock)));
    Ok(one?.chain(other?))
}

/// Decodes a key of an index.
pub(crate) fn deadline(key: &[u8]) -> Result<(u64, Due<'_>), EngineError> {
    let decoded = Key::decode(key)?;
    if let Key::Date(date, id, key) = decoded {
        return Ok((date, Due::Entry(id, key)));
    }
    let Key::Deadline(at, due) = decoded else {
        return Err(record::corrupt(decoded, "it is among the deadlines"));
    };
    Ok((at, due))
}

/// Returns when the TTL or the lease of an entry ends, if it has one. A missing lease has ended.
pub(crate) fn end_of(reader: &dyn Reader, life: Life) -> Result<Option<u64>, EngineError> {
    match life {
        Life::Forever => Ok(None),
        Life::Until(end) => Ok(Some(end)),
        Life::Date(date) => Ok(Some(Epoch::of(reader)?.clock(date))),
        Life::Lease(lease) | Life::EtcdLease { lease, .. } => {
            Ok(Some(lease::find(reader, lease)?.map_or(0, |it| it.ends)))
        }
    }
}

/// Adds an entry to the index of its deadline or lease. The caller counts the entries of a lease with
/// [`lease::recount`].
pub(crate) fn track(
    applier: &mut Applier<'_>,
    id: NamespaceId,
    key: &[u8],
    life: Life,
    size: u64,
) -> Result<(), EngineError> {
    if let Some(place) = place(id, key, life) {
        applier.batch.put(place, record::encode(&size));
    }
    // Unlike the end of a TTL, a date can be in the past.
    if let Life::Date(date) = life
        && record::find(&applier.batch, Key::SweptDates)?.is_none_or(|swept: u64| date < swept)
    {
        applier
            .batch
            .put(Key::SweptDates.encode(), record::encode(&date));
    }
    Ok(())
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
    let lease = life.lease();
    lease.map_or(Ok(()), |lease| lease::recount(applier, lease, -1))
}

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

/// Removes expired entries, leases, sessions and tokens, at most `limit`, earliest first. It stops early if
/// histories could not keep more. One etcd lease may exceed the limit.
pub(crate) fn expire(applier: &mut Applier<'_>, limit: u32) -> Result<(), EngineError> {
    let mut left = limit as usize;
    for (index, epoch) in Index::both(&applier.batch)? {
        let used = sweep(applier, index, epoch.date(applier.clock), left)?;
        left = left.saturating_sub(used);
    }
    Ok(())
}

/// Does that for one index, whose time is `now`. Returns how much of the limit it has used.
fn sweep(
    applier: &mut Applier<'_>,
    index: Index,
    now: u64,
    limit: usize,
) -> Result<usize, EngineError> {
    // One more than is removed, to learn whether more are left. Removing something never makes
    // something else due.
    let due = index.due(&applier.batch, now)?.take(limit + 1);
    let due = due.collect::<Result<Vec<_>, _>>()?;
    let mut removed = 0;
    let mut left = None;
    for (place, _) in &due {
        let (at, what) = deadline(place)?;
        if removed >= limit || applier.recorder.is_half_full() {
            left = Some(at);
            break;
        }
        match what {
            Due::Entry(id, key) => {
                let postponed = match index {
                    Index::Clock => postpone::instead_of_expiry(applier, (id, key), at)?,
                    Index::Dates => None,
                };
                match postponed {
                    // That copies its value, so a large one counts as several.
                    Some(bytes) => removed += (bytes >> 10) as usize,
                    None => remove(applier, id, key)?,
                }
                removed += 1;
            }
            Due::Lease(id) => {
                let (entries, gone) = match lease::require(&applier.batch, id)?.etcd {
                    None => remove_lease(applier, id, limit - removed, true)?,
                    Some(_) if removed == 0 => remove_etcd_lease(applier, id)?,
                    Some(_) if is_small(applier, id, limit - removed)? => {
                        remove_lease(applier, id, limit - removed, false)?
                    }
                    // Its keys go together, so it gets the next log entry for itself.
                    Some(_) => (0, false),
                };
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
        let swept = left.unwrap_or(now);
        applier
            .batch
            .put(index.swept().encode(), record::encode(&swept));
    }
    Ok(removed)
}

/// Removes an expired entry.
fn remove(applier: &mut Applier<'_>, id: NamespaceId, key: &[u8]) -> Result<(), EngineError> {
    let place = Key::Entry(id, key);
    let found = entry::require(applier, place)?;
    match namespace::by_id(&applier.batch, id)? {
        Some((name, mut space)) => {
            delete::remove(applier, &name, &mut space, key, &found)?;
            applier.store_namespace(&name, &space);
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

/// Returns whether a lease has fewer than `limit` entries, and their values fit in a piece.
fn is_small(applier: &Applier<'_>, id: u64, limit: usize) -> Result<bool, EngineError> {
    let mut bytes = 0;
    for (count, found) in (1..).zip(lease::entries(&applier.batch, id)?) {
        let (place, length) = found?;
        bytes += record::decode::<u64>(Key::decode(&place)?, &length)?;
        if count >= limit || bytes > PIECE_BYTES {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Removes an etcd lease that has ended, as far as one revision can. See [`remove_lease`].
pub(crate) fn remove_etcd_lease(
    applier: &mut Applier<'_>,
    id: u64,
) -> Result<(usize, bool), EngineError> {
    remove_lease(applier, id, ETCD_LEASE_KEYS + 1, true)
}

/// Removes entries of an expired lease, at most `limit`, and the lease itself if that was not reached. If it
/// `may_stop`, it removes no more than histories can keep.
///
/// Returns the number of entries, and whether the lease was removed.
fn remove_lease(
    applier: &mut Applier<'_>,
    id: u64,
    limit: usize,
    may_stop: bool,
) -> Result<(usize, bool), EngineError> {
    let entries = lease::entries(&applier.batch, id)?.take(limit);
    let mut doomed = entries
        .map(|found| found.map(|(place, _)| place))
        .collect::<Result<Vec<_>, _>>()?;
    let (mut removed, mut is_last) = (0, doomed.len() < limit);
    for place in &doomed {
        if may_stop && applier.recorder.is_half_full() {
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
