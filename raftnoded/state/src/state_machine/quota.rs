//! The quotas of namespaces.
//!
//! The record of a namespace counts all stored entries. Users and quotas do not see expired ones, so
//! they are subtracted where a count is needed. That is cheap, because the leader removes expired
//! entries many times a second.
//!
//! # Caveats
//!
//! A put subtracts at most [`MAX_LOOKUPS`] expired entries. If more are left, it may be rejected
//! until they are removed. Otherwise one burst of expiries could stall all writes.

use std::collections::BTreeMap;

use common::types::{NamespaceSettings, Quota, Rejection};

use super::{
    StoreError,
    apply::Applier,
    commands::{expiry, lease},
    cost,
    layout::{
        entry::{Found, size},
        keys::{Due, Key, NamespaceId},
        record::{self, NamespaceRecord},
    },
};
use crate::engine::{EngineError, Reader};

/// The maximum number of expired entries that a put reads.
const MAX_LOOKUPS: usize = 1000;

/// Rejects a value of `length` bytes that would exceed a quota. It accepts each one that does not increase
/// the usage, so that a namespace stays usable after its quota was lowered. In a collection, the `largest` new
/// element counts as one value.
pub(super) fn check(
    applier: &Applier<'_>,
    (name, key): (&str, &[u8]),
    (length, largest): (u64, u64),
    space: &NamespaceRecord,
    found: Option<&Found>,
) -> Result<(), StoreError> {
    let exceeded = |quota, wanted, limit| {
        let namespace = name.to_owned();
        Err(StoreError::from(Rejection::QuotaExceeded {
            namespace,
            quota,
            wanted,
            limit,
        }))
    };
    let NamespaceSettings {
        max_keys,
        max_bytes,
        max_value_bytes,
        default_ttl: _,
    } = space.settings;
    if let Some(limit) = max_value_bytes.filter(|limit| largest > *limit) {
        return exceeded(Quota::Value, largest, limit);
    }
    let live = found.filter(|found| found.is_live(applier.clock));
    let old = live.map_or(0, |found| size(key, found));
    let new = key.len() as u64 + length;
    let max_keys = max_keys.filter(|_| live.is_none());
    let max_bytes = max_bytes.filter(|_| new > old);
    let beyond = |keys, bytes| {
        let keys = max_keys.filter(|limit| keys > *limit);
        let bytes = max_bytes.filter(|limit| bytes > *limit);
        (keys, bytes)
    };
    // Most puts are within the quota even if expired entries count.
    let keys = space.keys + u64::from(live.is_none());
    let bytes = space.bytes + new - old;
    if beyond(keys, bytes) == (None, None) {
        return Ok(());
    }
    let hidden = hidden(&applier.batch, space.id, applier.clock, MAX_LOOKUPS)?;
    applier.charge(hidden.lookups as u64 * cost::INDEX_WORK)?;
    let keys = keys.saturating_sub(hidden.keys);
    let bytes = bytes.saturating_sub(hidden.bytes);
    match beyond(keys, bytes) {
        (Some(limit), _) => exceeded(Quota::Keys, keys, limit),
        (None, Some(limit)) => exceeded(Quota::Bytes, bytes, limit),
        (None, None) => Ok(()),
    }
}

/// Expired entries that are still stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Hidden {
    pub keys: u64,
    /// The size of keys and values.
    pub bytes: u64,
    /// The number of records that were read to find them.
    lookups: usize,
}

/// Returns the expired entries of a namespace, among the first `lookups` of all namespaces.
pub(super) fn hidden(
    reader: &dyn Reader,
    id: NamespaceId,
    clock: u64,
    lookups: usize,
) -> Result<Hidden, EngineError> {
    let mut sum = Hidden::default();
    let left = walk(reader, clock, lookups, |space, bytes| {
        if space == id {
            sum.keys += 1;
            sum.bytes += bytes;
        }
    })?;
    sum.lookups = lookups - left;
    Ok(sum)
}

/// Returns the expired entries of all namespaces.
pub(super) fn all_hidden(
    reader: &dyn Reader,
    clock: u64,
) -> Result<BTreeMap<NamespaceId, Hidden>, EngineError> {
    let mut sums: BTreeMap<NamespaceId, Hidden> = BTreeMap::new();
    walk(reader, clock, usize::MAX, |space, bytes| {
        let sum = sums.entry(space).or_default();
        sum.keys += 1;
        sum.bytes += bytes;
    })?;
    Ok(sums)
}

/// Calls `visit` with the namespace and the size of each expired entry. Returns the lookups that are left.
fn walk(
    reader: &dyn Reader,
    clock: u64,
    mut lookups: usize,
    mut visit: impl FnMut(NamespaceId, u64),
) -> Result<usize, EngineError> {
    for found in expiry::deadlines(reader)? {
        let (place, length) = found?;
        let (at, due) = expiry::deadline(&place)?;
        if at > clock || lookups == 0 {
            break;
        }
        lookups -= 1;
        match due {
            Due::Entry(id, key) => visit(id, bytes(Key::Deadline(at, due), key, &length)?),
            Due::Session(_) | Due::Token(_) => {}
            Due::Lease(lease) => {
                for found in lease::entries(reader, lease)?.take(lookups) {
                    let (place, length) = found?;
                    let (id, key) = lease::attached(&place)?;
                    visit(id, bytes(Key::Leased(lease, id, key), key, &length)?);
                    lookups -= 1;
                }
            }
        }
    }
    Ok(lookups)
}

/// Returns the size of an entry, from its record in an index.
fn bytes(place: Key<'_>, key: &[u8], length: &[u8]) -> Result<u64, EngineError> {
    let length: u64 = record::decode(place, length)?;
    length
        .checked_add(key.len() as u64)
        .ok_or_else(|| record::corrupt(place, "no value is that large"))
}
