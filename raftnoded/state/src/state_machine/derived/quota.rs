//! The quotas of namespaces.
//!
//! The record of a namespace counts all stored entries. Users and quotas do not see expired ones, so
//! they are subtracted where a count is needed. That is cheap, because the leader removes expired
//! entries many times a second.
//!
//! A full namespace must still run its jobs and grant its locks. So they may exceed the quotas on keys and bytes by an
//! overdraft. See [`net`](crate::state_machine::store::net) for jobs.
//!
//! # Caveats
//!
//! A put subtracts at most [`QUOTA_LOOKUPS`] expired entries. If more are left, it may be rejected
//! until they are removed. Otherwise one burst of expiries could stall all writes.

use std::collections::BTreeMap;

use common::types::{NamespaceSettings, Put, Quota, Rejection};
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{
    INDEX_WORK, MIN_QUOTA_OVERDRAFT_BYTES, MIN_QUOTA_OVERDRAFT_KEYS, OVERDRAFT_DIVISOR,
    QUOTA_LOOKUPS,
};

use super::{
    cache::{self, Amount},
    class::Class,
};
use crate::state_machine::context::Context;
use crate::state_machine::layout::entry::{self, Found, size};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{Due, Key, NamespaceId};
use crate::state_machine::layout::record::{self, NamespaceRecord};
use crate::state_machine::layout::{deadlines, lease};
use crate::state_machine::refusal::StoreError;

/// The usage of a namespace after a change, with its expired entries.
pub(crate) struct Wanted {
    /// The number of keys, if it grows.
    pub keys: Option<u64>,
    /// The size of keys and values, if it grows.
    pub bytes: Option<u64>,
    pub class: Class,
}

fn exceeded(name: &str, quota: Quota, wanted: u64, limit: u64) -> StoreError {
    let namespace = name.to_owned();
    StoreError::from(Rejection::QuotaExceeded {
        namespace,
        quota,
        wanted,
        limit,
    })
}

/// Rejects a value that exceeds the quota on one value.
pub(crate) fn check_value(
    name: &str,
    space: &NamespaceRecord,
    size: u64,
) -> Result<(), StoreError> {
    match space.settings.max_value_bytes {
        Some(limit) if size > limit => Err(exceeded(name, Quota::Value, size, limit)),
        _ => Ok(()),
    }
}

/// Rejects a usage that exceeds the quota on keys or on bytes. What a [`cache`] may evict does not count.
pub(crate) fn check_usage(
    cx: &Context<'_>,
    name: &str,
    space: &NamespaceRecord,
    wanted: Wanted,
) -> Result<(), StoreError> {
    // A quota applies only if it is set, and if the change increases its usage.
    let check_one = |quota, used: Option<u64>, hidden: u64, limit: Option<u64>, least: u64| {
        let (Some(used), Some(limit)) = (used, limit) else {
            return Ok(());
        };

        let whole_overdraft = least.max(limit / OVERDRAFT_DIVISOR);
        let allowed = limit.saturating_add(wanted.class.overdraft(whole_overdraft));
        let used = used.saturating_sub(hidden);
        if used > allowed {
            return Err((quota, used, limit));
        }
        Ok(())
    };
    let check_both = |hidden: Hidden| {
        let (limit, least) = (space.settings.max_keys, MIN_QUOTA_OVERDRAFT_KEYS);
        check_one(Quota::Keys, wanted.keys, hidden.keys, limit, least)?;
        let (limit, least) = (space.settings.max_bytes, MIN_QUOTA_OVERDRAFT_BYTES);
        check_one(Quota::Bytes, wanted.bytes, hidden.bytes, limit, least)
    };

    // Most writes are within the quota even if expired entries count, so try that first. It needs no lookups.
    if check_both(Hidden::default()).is_ok() || cache::evicts_all(space) {
        return Ok(());
    }

    // Check again without the entries that do not count: those that a cache may evict, or else the expired ones.
    let Amount { keys, bytes } = Amount::evictable(space);
    let hidden = match space.cache {
        Some(_) => Hidden {
            keys,
            bytes,
            lookups: 0,
        },
        None => hidden(&cx.batch, space.id, cx.clock, QUOTA_LOOKUPS)?,
    };
    cx.charge(hidden.lookups as u64 * INDEX_WORK)?;
    check_both(hidden).map_err(|(quota, used, limit)| exceeded(name, quota, used, limit))
}

/// Expired entries that are still stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Hidden {
    pub keys: u64,
    /// The size of keys and values.
    pub bytes: u64,
    /// The number of records that were read to find them.
    lookups: usize,
}

/// Returns the expired entries of a namespace, among the first `lookups` of all namespaces.
pub(crate) fn hidden(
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
pub(crate) fn all_hidden(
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
    for found in deadlines::passed(reader, clock)? {
        let (place, length) = found?;
        let (at, due) = deadlines::decode(&place)?;
        if lookups == 0 {
            break;
        }
        lookups -= 1;
        match due {
            Due::Entry(id, key) => visit(id, bytes(Key::Deadline(at, due), key, &length)?),
            Due::Session(_) | Due::Token(_) => {}
            // Its keys are visible until they are removed.
            Due::Lease(lease) if lease::require(reader, lease)?.etcd.is_some() => {}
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

/// Rejects an entry of `size` bytes that would exceed the quotas of a cache even alone.
///
/// With `leaves_room`, a part of the quota stays free. A consumer group needs it to deliver the items of a full stream.
fn check_fits(
    name: &str,
    settings: &NamespaceSettings,
    size: u64,
    leaves_room: bool,
) -> Result<(), StoreError> {
    let room = settings.max_bytes.filter(|_| leaves_room);
    let size = size + room.map_or(0, |limit| limit / OVERDRAFT_DIVISOR);
    for (quota, wanted, limit) in [
        (Quota::Keys, 1, settings.max_keys),
        (Quota::Bytes, size, settings.max_bytes),
    ] {
        if let Some(limit) = limit.filter(|limit| wanted > *limit) {
            return Err(exceeded(name, quota, wanted, limit));
        }
    }
    Ok(())
}

/// Subtracts an entry from the counts of its namespace.
pub(crate) fn subtract_usage(
    space: &mut NamespaceRecord,
    key: &[u8],
    found: &Found,
) -> Result<(), EngineError> {
    let keys = space.keys.checked_sub(1);
    let bytes = space.bytes.checked_sub(entry::size(key, found));
    let (Some(keys), Some(bytes)) = (keys, bytes) else {
        return Err(EngineError::Corrupt {
            what: format!("the counts of namespace {}", space.id),
            reason: "they are smaller than the content".into(),
        });
    };
    (space.keys, space.bytes) = (keys, bytes);
    Ok(())
}

/// The state of the quotas during a batch. Its counts decide whether a change may use the overdraft.
#[derive(Clone, Copy, Default)]
pub(crate) struct Quotas {
    /// Whether the current step is part of a whole that checks the quotas at its end.
    is_deferred: bool,
    /// Whether no quota applies, because the plan of an undo has checked them all.
    is_waived: bool,
    /// The steps that took elements out of a collection.
    taken: u64,
    /// The steps that added data, other than a lock.
    grown: u64,
    /// The steps that took a lock in the style of Redis.
    locked: u64,
}

impl Quotas {
    pub fn is_deferred(&self) -> bool {
        self.is_deferred
    }

    pub fn set_waived(&mut self, is_waived: bool) {
        self.is_waived = is_waived;
    }

    pub fn set_deferred(&mut self, is_deferred: bool) {
        self.is_deferred = is_deferred;
    }

    /// Counts a step that added data.
    pub fn count_growth(&mut self, class: Class) {
        self.grown += u64::from(class == Class::Data);
        self.locked += u64::from(class == Class::Lock);
    }

    /// Counts a step if it has taken or finished a job.
    pub fn count_taken(&mut self, has_taken: bool) {
        self.taken += u64::from(has_taken);
    }

    pub fn has_taken_since(&self, before: Self) -> bool {
        self.taken > before.taken
    }

    /// Returns the class of the steps since an earlier count.
    pub fn class_since(&self, before: Self) -> Class {
        if self.has_taken_since(before) {
            Class::Work
        } else if self.grown > before.grown {
            Class::Data
        } else if self.locked > before.locked {
            Class::Lock
        } else {
            Class::Work
        }
    }

    /// Rejects a value of `length` bytes that would exceed a quota. It accepts each one that does not increase
    /// the usage, so that a namespace stays usable after its quota was lowered. In a collection, the `largest` new
    /// element counts as one value.
    pub fn check(
        &self,
        cx: &Context<'_>,
        put: &Put,
        (length, largest): (u64, u64),
        space: &NamespaceRecord,
        found: Option<&Found>,
        class: impl Fn() -> Class,
    ) -> Result<(), StoreError> {
        if self.is_waived {
            return Ok(());
        }
        let (name, key) = (&put.namespace, &put.key);
        let settings = &space.settings;
        let new_size = key.len() as u64 + length;

        check_value(name, space, largest)?;

        // A cache makes room by evicting other keys. That cannot help an entry that exceeds the quotas alone.
        if space.cache.is_some() && found.is_none_or(|old| length > old.size()) {
            let is_collection = found.is_some_and(|old| old.collection().is_some());
            let leaves_room = is_collection && class() == Class::Data;
            check_fits(name, settings, new_size, leaves_room)?;
        }

        // A transaction or script is checked at its end, by its net effect. But an evictable entry is checked at once: it
        // must fit beside the keys that stay, or its own write would evict it.
        let is_evictable = match (&space.cache, found) {
            (Some(cache), Some(old)) => cache::rank(cache, &old.head).is_some(),
            _ => false,
        };
        let is_checked_later = self.is_deferred && !is_evictable;
        let is_unlimited = settings.max_keys.is_none() && settings.max_bytes.is_none();
        if is_checked_later || is_unlimited {
            return Ok(());
        }

        // Compute the usage after the write. `check_usage` subtracts all expired or evictable entries, so the old entry
        // must not be subtracted here if it is one of them.
        let live = found.filter(|old| old.is_live(cx.clock));
        let old_size = live.map_or(0, |old| size(key, old));
        let freed = if is_evictable { 0 } else { old_size };
        let wanted = Wanted {
            keys: live.is_none().then(|| space.keys + 1),
            bytes: (new_size > old_size).then(|| space.bytes + new_size - freed),
            class: if cx.has(Feature::NetEffects) {
                class()
            } else {
                Class::Data
            },
        };
        check_usage(cx, name, space, wanted)
    }
}
