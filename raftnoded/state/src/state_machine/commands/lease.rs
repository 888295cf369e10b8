//! Leases: one TTL for many keys.
//!
//! A keep-alive extends a lease. Its entries expire with it. Ending a lease takes constant time: the
//! entries are hidden at once, and removed in small steps. The [leases of etcd](super::etcd)
//! differ in that.
//!
//! # Invariants
//!
//! - `keys` of a lease is the number of its entries in the index. Those of deleted namespaces count
//!   until they are reclaimed.
//! - A lease is stored as long as it has entries, even if it has expired.
//! - An expired lease gets no new entries and is never extended.

use std::time::Duration;

use bytes::Bytes;
use common::types::{DeleteReply, DescribeLeaseReply, LeaseInfo, ListLeasesReply};
use raftnoded_base::engine::{EngineError, RawKey, Reader};
use raftnoded_base::limits::ETCD_LEASE_KEYS;

use crate::state_machine::context::locks::require_unlocked;
use crate::state_machine::derived::queues;
use crate::state_machine::layout::globals::clock;
use crate::state_machine::layout::keys::{self, Due, Key, NamespaceId};
use crate::state_machine::layout::record::{self, EtcdLease, LeaseRecord, scan};
use crate::state_machine::layout::time::{self, Times};
use crate::state_machine::layout::user::Author;
use crate::state_machine::layout::{lease, namespace};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::{Store, write};

/// Returns the leases that a user may use, after an id, at most `limit`, with their remaining time from `now`
/// on.
pub fn leases(
    reader: &dyn Reader,
    user: Author,
    after: Option<u64>,
    limit: usize,
    now: u64,
) -> Result<ListLeasesReply, EngineError> {
    let clock = clock(reader)?;
    let mut leases = Vec::new();
    for found in scan(reader, keys::leases(after), false) {
        if leases.len() >= limit {
            let next = leases.last().map(|lease: &LeaseInfo| lease.id);
            return Ok(ListLeasesReply { leases, next });
        }
        let (place, bytes) = found?;
        let key = Key::decode(&place)?;
        let Key::Lease(id) = key else {
            return Err(record::corrupt(key, "it is among the leases"));
        };
        let lease: LeaseRecord = record::decode(key, &bytes)?;
        if clock < lease.ends && user.may_use_lease_of(lease.owner) {
            leases.push(info(id, &lease, now));
        }
    }
    let next = None;
    Ok(ListLeasesReply { leases, next })
}

/// Returns a lease, with its remaining time from `now` on, and its first keys, at most `limit`.
///
/// # Errors
/// See [`lease::live`].
pub fn describe_lease(
    reader: &dyn Reader,
    user: Author,
    id: u64,
    limit: usize,
    now: u64,
) -> Result<DescribeLeaseReply, StoreError> {
    let lease = lease::live(reader, user, id, clock(reader)?)?;
    let mut keys = Vec::new();
    let mut next = Some(0);
    while let Some(from) = next {
        next = None;
        let mut named: Option<(NamespaceId, String)> = None;
        for found in scan(reader, keys::leased(id, from), false).take(limit - keys.len()) {
            let (place, _) = found?;
            let (space, key) = lease::attached(&place)?;
            let name = match named.take() {
                Some((id, name)) if id == space => name,
                _ => match namespace::by_id(reader, space)? {
                    Some((name, _)) => name,
                    // Skip all keys of a deleted namespace.
                    None => {
                        next = space.checked_add(1);
                        break;
                    }
                },
            };
            // A large change may have changed only some of the keys.
            require_unlocked(reader, &name, KeyRange::of_key(key))?;
            keys.push((name.clone(), Bytes::copy_from_slice(key)));
            named = Some((space, name));
        }
    }
    let lease = info(id, &lease, now);
    Ok(DescribeLeaseReply { lease, keys })
}

fn info(id: u64, lease: &LeaseRecord, now: u64) -> LeaseInfo {
    LeaseInfo {
        id,
        ttl: lease.ttl,
        remaining: time::until(lease.ends, now),
        keys: lease.keys,
    }
}

/// Returns a key of a user's lease that has no allowed prefix, with its namespace. It skips all keys with an allowed
/// prefix in one step.
pub fn leased_outside(
    reader: &dyn Reader,
    user: Author,
    id: u64,
    is_allowed: impl Fn(&str, &[u8]) -> bool,
) -> Result<Option<(String, Bytes)>, EngineError> {
    if !lease::find(reader, id)?.is_some_and(|lease| user.may_use_lease_of(lease.owner)) {
        return Ok(None);
    }
    let mut rest = keys::leased(id, 0);
    while let Some((place, _)) = scan(reader, rest, false).next().transpose()? {
        let (space, key) = lease::attached(&place)?;
        let mut prefixes = (0..=key.len()).map(|length| &key[..length]);
        let prefix = match namespace::by_id(reader, space)? {
            Some((name, _)) => match prefixes.find(|it| is_allowed(&name, it)) {
                Some(prefix) => prefix,
                None => return Ok(Some((name, Bytes::copy_from_slice(key)))),
            },
            None => &[],
        };
        rest = keys::leased_after(id, space, prefix);
    }
    Ok(None)
}

pub(crate) fn grant(store: &mut Store<'_>, ttl: Duration, etcd: Option<EtcdLease>) -> LeaseInfo {
    let id = store.index;
    let lease = LeaseRecord {
        owner: store.author.user,
        ttl,
        ends: time::after(store.clock, ttl),
        keys: 0,
        removed_to: None,
        etcd,
    };
    lease::store(&mut store.batch, id, &lease);
    let due = deadline(store.times, id, lease.ends);
    store.batch.put(due, &[][..]);
    info(id, &lease, store.clock)
}

pub(crate) fn keep_alive(store: &mut Store<'_>, id: u64) -> Result<LeaseInfo, StoreError> {
    let mut lease = lease::live(&store.batch, store.author, id, store.clock)?;
    let ends = time::after(store.clock, lease.ttl);
    end_at(store, id, &mut lease, ends);
    bug!(
        ShortRenewal,
        end_at(store, id, &mut lease, ends.midpoint(store.clock))
    );
    Ok(info(id, &lease, store.clock))
}

pub(crate) fn revoke(store: &mut Store<'_>, id: u64) -> Result<DeleteReply, StoreError> {
    let lease = lease::live(&store.batch, store.author, id, store.clock)?;
    let deleted = lease.keys;
    end(store, id, lease)?;
    Ok(DeleteReply {
        deleted,
        revision: store.index,
        previous: Vec::new(),
    })
}

/// Ends a lease now. Returns whether no read shows its keys any more.
pub(crate) fn end(
    store: &mut Store<'_>,
    id: u64,
    mut lease: LeaseRecord,
) -> Result<bool, EngineError> {
    let now = store.clock.min(lease.ends);
    end_at(store, id, &mut lease, now);
    match lease.etcd {
        Some(_) => remove_etcd_lease(store, id).map(|(_, is_gone)| is_gone),
        None => Ok(true),
    }
}

fn end_at(store: &mut Store<'_>, id: u64, lease: &mut LeaseRecord, ends: u64) {
    let times = store.times;
    store.batch.delete(deadline(times, id, lease.ends));
    lease.ends = ends;
    store.batch.put(deadline(times, id, ends), &[][..]);
    lease::store(&mut store.batch, id, lease);
}

/// Returns the place of a lease among the deadlines. It ends by the clock, but that index is in TTL time.
fn deadline(times: Times, id: u64, ends: u64) -> RawKey {
    Key::Deadline(times.ttl_time(ends), Due::Lease(id)).encode()
}

/// Moves the deadlines of all leases past an outage, which the TTL time has counted since `before`.
pub(crate) fn outlast(store: &mut Store<'_>, before: Times) -> Result<(), EngineError> {
    let leases = record::read_all(&store.batch, keys::all(keys::LEASE), |key, stored| {
        let Key::Lease(id) = key else {
            return Err(record::corrupt(key, "it is among the leases"));
        };
        Ok((id, record::decode::<LeaseRecord>(key, stored)?.ends))
    });

    let after = store.times;
    for (id, ends) in leases.collect::<Result<Vec<_>, _>>()? {
        store.batch.delete(deadline(before, id, ends));
        store.batch.put(deadline(after, id, ends), &[][..]);
    }
    Ok(())
}

/// Removes a lease without entries.
pub(crate) fn forget(store: &mut Store<'_>, id: u64) -> Result<(), EngineError> {
    let lease = lease::require(&store.batch, id)?;
    let due = deadline(store.times, id, lease.ends);
    store.batch.delete(due);
    store.batch.delete(Key::Lease(id).encode());
    if let Some(etcd) = lease.etcd {
        store.batch.delete(etcd.key().encode());
    }
    queues::leave(store, id)
}

/// Removes an etcd lease that has ended, as far as one revision can. See [`remove_lease`].
pub(crate) fn remove_etcd_lease(
    store: &mut Store<'_>,
    id: u64,
) -> Result<(usize, bool), EngineError> {
    remove_lease(store, id, ETCD_LEASE_KEYS + 1, true)
}

/// Removes entries of an expired lease, at most `limit`, and the lease itself if that was not reached. If it
/// `may_stop`, it removes no more than histories can keep.
///
/// Returns the number of entries, and whether the lease was removed.
pub(crate) fn remove_lease(
    store: &mut Store<'_>,
    id: u64,
    limit: usize,
    may_stop: bool,
) -> Result<(usize, bool), EngineError> {
    let entries = lease::entries(&store.batch, id)?.take(limit);
    let mut doomed = entries
        .map(|found| found.map(|(place, _)| place))
        .collect::<Result<Vec<_>, _>>()?;
    let (mut removed, mut is_last) = (0, doomed.len() < limit);
    for place in &doomed {
        if may_stop && store.recorder.is_half_full() {
            is_last = false;
            break;
        }
        let (space, key) = lease::attached(place)?;
        write::remove_ended(store, space, key)?;
        removed += 1;
    }
    doomed.truncate(removed);
    if is_last {
        forget(store, id)?;
        return Ok((doomed.len(), true));
    }
    if let Some(last) = doomed.last() {
        let (space, key) = lease::attached(last)?;
        let mut lease = lease::require(&store.batch, id)?;
        lease.removed_to = Some((space, Bytes::copy_from_slice(key)));
        lease::store(&mut store.batch, id, &lease);
    }
    Ok((doomed.len(), false))
}
