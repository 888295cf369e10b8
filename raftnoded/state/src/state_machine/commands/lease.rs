//! Leases: one TTL for many keys.
//!
//! A keep-alive extends a lease. Its entries expire with it. Ending a lease takes constant time: the
//! entries are hidden at once, and removed in small steps. The [leases of etcd](crate::state_machine::etcd::lease)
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
use common::{
    Error,
    protocol::Feature,
    types::{DeleteReply, DescribeLeaseReply, Grant, LeaseInfo, ListLeasesReply, Rejection},
};

use super::{
    access::{self, Author},
    expiry, namespace,
};
use crate::{
    engine::{EngineError, Reader, Scan},
    state_machine::{
        KeyRange, StoreError,
        apply::Applier,
        clock,
        layout::{
            keys::{self, Due, Key, NamespaceId},
            record::{self, EtcdLease, LeaseRecord},
        },
        level, require_unlocked, scan,
    },
};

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
/// See [`live`].
pub fn describe_lease(
    reader: &dyn Reader,
    user: Author,
    id: u64,
    limit: usize,
    now: u64,
) -> Result<DescribeLeaseReply, StoreError> {
    let lease = live(reader, user, id, clock(reader)?)?;
    let mut keys = Vec::new();
    let mut next = Some(0);
    while let Some(from) = next {
        next = None;
        let mut named: Option<(NamespaceId, String)> = None;
        for found in scan(reader, keys::leased(id, from), false).take(limit - keys.len()) {
            let (place, _) = found?;
            let (space, key) = attached(&place)?;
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
            // A job may have changed only some of the keys.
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
        remaining: expiry::until(lease.ends, now),
        keys: lease.keys,
    }
}

pub(crate) fn find(reader: &dyn Reader, id: u64) -> Result<Option<LeaseRecord>, EngineError> {
    let key = Key::Lease(id);
    match reader.get(&key.encode())? {
        Some(bytes) => record::decode(key, &bytes).map(Some),
        None => Ok(None),
    }
}

/// Returns a lease that an index refers to.
pub(crate) fn require(reader: &dyn Reader, id: u64) -> Result<LeaseRecord, EngineError> {
    find(reader, id)?.ok_or_else(|| record::corrupt(Key::Lease(id), "it is missing"))
}

/// Returns a lease that has not expired.
///
/// # Errors
/// [`Rejection::LeaseNotFound`], and see [`is_usable`].
pub(crate) fn live(
    reader: &dyn Reader,
    user: Author,
    id: u64,
    clock: u64,
) -> Result<LeaseRecord, StoreError> {
    match find(reader, id)? {
        Some(lease) if clock < lease.ends && is_usable(reader, user, &lease)? => Ok(lease),
        _ => Err(Rejection::LeaseNotFound { id }.into()),
    }
}

/// Returns whether a user may use a lease. Before [`Feature::Owners`], that of another user counts as missing.
///
/// # Errors
/// [`Error::Forbidden`] from then on, because a client acts on the end of a lease.
pub(crate) fn is_usable(
    reader: &dyn Reader,
    user: Author,
    lease: &LeaseRecord,
) -> Result<bool, StoreError> {
    let is_usable = user.may_use_lease_of(lease.owner);
    if is_usable || !Feature::Owners.at_level(level(reader)?) {
        return Ok(is_usable);
    }
    let name = access::user_names(reader, [user.user])?.remove(&user.user);
    let (user, missing) = (name.unwrap_or_default(), Grant::Admin);
    Err(Error::Forbidden { user, missing }.into())
}

/// Returns a key of a user's lease that has no allowed prefix, with its namespace. It skips all keys with an allowed
/// prefix in one step.
pub fn leased_outside(
    reader: &dyn Reader,
    user: Author,
    id: u64,
    is_allowed: impl Fn(&str, &[u8]) -> bool,
) -> Result<Option<(String, Bytes)>, EngineError> {
    if !find(reader, id)?.is_some_and(|lease| user.may_use_lease_of(lease.owner)) {
        return Ok(None);
    }
    let mut rest = keys::leased(id, 0);
    while let Some((place, _)) = scan(reader, rest, false).next().transpose()? {
        let (space, key) = attached(&place)?;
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

/// Returns the entries of a lease that are left, in the order of their removal.
pub(crate) fn entries(reader: &dyn Reader, id: u64) -> Result<Scan<'_>, EngineError> {
    let lease = require(reader, id)?;
    let (mut start, end) = keys::leased(id, 0);
    if let Some((space, key)) = &lease.removed_to {
        start = std::ops::Bound::Excluded(Key::Leased(id, *space, key).encode());
    }
    Ok(scan(reader, (start, end), false))
}

/// Decodes a key in the index of a lease.
pub(crate) fn attached(place: &[u8]) -> Result<(NamespaceId, &[u8]), EngineError> {
    let decoded = Key::decode(place)?;
    let Key::Leased(_, id, key) = decoded else {
        return Err(record::corrupt(
            decoded,
            "it is among the entries of a lease",
        ));
    };
    Ok((id, key))
}

pub(crate) fn grant(
    applier: &mut Applier<'_>,
    ttl: Duration,
    etcd: Option<EtcdLease>,
) -> LeaseInfo {
    let id = applier.index;
    let lease = LeaseRecord {
        owner: applier.author.user,
        ttl,
        ends: expiry::after(applier.clock, ttl),
        keys: 0,
        removed_to: None,
        etcd,
    };
    store(applier, id, &lease);
    let due = Key::Deadline(lease.ends, Due::Lease(id)).encode();
    applier.batch.put(due, &[][..]);
    info(id, &lease, applier.clock)
}

pub(crate) fn keep_alive(applier: &mut Applier<'_>, id: u64) -> Result<LeaseInfo, StoreError> {
    let mut lease = live(&applier.batch, applier.author, id, applier.clock)?;
    let ends = expiry::after(applier.clock, lease.ttl);
    end_at(applier, id, &mut lease, ends);
    Ok(info(id, &lease, applier.clock))
}

pub(crate) fn revoke(applier: &mut Applier<'_>, id: u64) -> Result<DeleteReply, StoreError> {
    let lease = live(&applier.batch, applier.author, id, applier.clock)?;
    let deleted = lease.keys;
    end(applier, id, lease)?;
    Ok(DeleteReply {
        deleted,
        revision: applier.index,
        previous: Vec::new(),
    })
}

/// Ends a lease now. Returns whether no read shows its keys any more.
pub(crate) fn end(
    applier: &mut Applier<'_>,
    id: u64,
    mut lease: LeaseRecord,
) -> Result<bool, EngineError> {
    let now = applier.clock.min(lease.ends);
    end_at(applier, id, &mut lease, now);
    match lease.etcd {
        Some(_) => expiry::remove_etcd_lease(applier, id).map(|(_, is_gone)| is_gone),
        None => Ok(true),
    }
}

fn end_at(applier: &mut Applier<'_>, id: u64, lease: &mut LeaseRecord, ends: u64) {
    let due = |at| Key::Deadline(at, Due::Lease(id)).encode();
    applier.batch.delete(due(lease.ends));
    lease.ends = ends;
    applier.batch.put(due(ends), &[][..]);
    store(applier, id, lease);
}

fn store(applier: &mut Applier<'_>, id: u64, lease: &LeaseRecord) {
    applier
        .batch
        .put(Key::Lease(id).encode(), record::encode(lease));
}

/// Adds to the number of entries of a lease.
pub(crate) fn recount(
    applier: &mut Applier<'_>,
    id: u64,
    difference: i64,
) -> Result<(), EngineError> {
    let mut lease = require(&applier.batch, id)?;
    lease.keys = lease
        .keys
        .checked_add_signed(difference)
        .ok_or_else(|| record::corrupt(Key::Lease(id), "it has more entries than it counts"))?;
    store(applier, id, &lease);
    Ok(())
}

/// Stores which entries of an expired lease are removed.
pub(crate) fn removed_to(
    applier: &mut Applier<'_>,
    id: u64,
    space: NamespaceId,
    key: &[u8],
) -> Result<(), EngineError> {
    let mut lease = require(&applier.batch, id)?;
    lease.removed_to = Some((space, Bytes::copy_from_slice(key)));
    store(applier, id, &lease);
    Ok(())
}

/// Removes a lease without entries.
pub(crate) fn forget(applier: &mut Applier<'_>, id: u64) -> Result<(), EngineError> {
    let lease = require(&applier.batch, id)?;
    applier
        .batch
        .delete(Key::Deadline(lease.ends, Due::Lease(id)).encode());
    applier.batch.delete(Key::Lease(id).encode());
    if let Some(etcd) = lease.etcd {
        applier.batch.delete(etcd.key().encode());
    }
    Ok(())
}
