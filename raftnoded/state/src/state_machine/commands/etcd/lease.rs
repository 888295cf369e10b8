//! The leases of etcd clients.
//!
//! Each is a native [lease](native) with a second id, which the client may choose. That id counts only in its namespace,
//! so tenants cannot collide.
//!
//! A native lease hides its keys when it ends, and their events come later. A listing and a watch would then disagree.
//! So the keys of these leases live until they are removed, and the lease exists until then, too. All its keys go in one
//! revision, unless they are more than [`ETCD_LEASE_KEYS`](raftnoded_base::limits::ETCD_LEASE_KEYS) or too large for the history.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Rejection,
    protocol::etcd::{Answer, LeaseId},
};
use raftnoded_base::engine::{EngineError, Reader};

use super::Space;
use crate::state_machine::commands::lease as native;
use crate::state_machine::context::{locks::require_unlocked, meter::check_reply};
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::record::{
    self, EtcdLease, LeaseRecord, Life, NamespaceRecord, scan,
};
use crate::state_machine::layout::user::Author;
use crate::state_machine::layout::{lease, namespace, time};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

/// Returns the native id and the record of a lease, if it [is usable](lease::is_usable).
fn find(
    reader: &dyn Reader,
    user: Author,
    lease: EtcdLease,
) -> Result<Option<(u64, LeaseRecord)>, StoreError> {
    let Some(native) = record::find(reader, lease.key())? else {
        return Ok(None);
    };
    let record = lease::require(reader, native)?;
    Ok(lease::is_usable(reader, user, &record)?.then_some((native, record)))
}

/// Returns the native id of a lease.
pub fn native_lease(
    view: &dyn Reader,
    namespace: &str,
    id: LeaseId,
) -> Result<Option<u64>, EngineError> {
    match namespace::find(view, namespace)? {
        Some(space) => record::find(view, EtcdLease::of(&space, id).key()),
        None => Ok(None),
    }
}

/// Like [`find`] for the author of the current command, unless the lease has ended.
fn find_live(
    store: &Store<'_>,
    lease: EtcdLease,
) -> Result<Option<(u64, LeaseRecord)>, StoreError> {
    let found = find(&store.batch, store.author, lease)?;
    Ok(found.filter(|(_, record)| store.clock < record.ends))
}

fn not_found(id: LeaseId) -> StoreError {
    let id = id.cast_unsigned();
    Rejection::LeaseNotFound { id }.into()
}

/// Returns the life of a key that is put with a lease, or with 0 for none.
pub(super) fn life(
    store: &Store<'_>,
    space: &NamespaceRecord,
    id: LeaseId,
) -> Result<Life, StoreError> {
    if id == 0 {
        return Ok(Life::Forever);
    }
    let found = find_live(store, EtcdLease::of(space, id))?;
    let (lease, _) = found.ok_or_else(|| not_found(id))?;
    Ok(Life::EtcdLease { lease, id })
}

pub(super) fn grant(
    store: &mut Store<'_>,
    space: &NamespaceRecord,
    chosen: LeaseId,
    ttl: Duration,
) -> Result<Answer, EngineError> {
    let mut lease = match chosen {
        0 => EtcdLease::of(space, store.index.cast_signed()),
        id => EtcdLease::of(space, id),
    };
    while store.batch.get(&lease.key().encode())?.is_some() {
        if chosen != 0 {
            return Ok(Answer::Lease(None));
        }
        // A pseudorandom step, so that no client can prepare a long chain of used ids for all later grants.
        let step = store.index.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        lease.id = (lease.id.wrapping_add_unsigned(step) & LeaseId::MAX).max(1);
    }
    let native = native::grant(store, ttl, Some(lease)).id;
    record::put(&mut store.batch, lease.key(), &native);
    Ok(Answer::Lease(Some((lease.id, ttl))))
}

pub(super) fn keep_alive(
    store: &mut Store<'_>,
    space: &NamespaceRecord,
    id: LeaseId,
) -> Result<Answer, StoreError> {
    Ok(Answer::Lease(
        match find_live(store, EtcdLease::of(space, id))? {
            Some((native, _)) => Some((id, native::keep_alive(store, native)?.ttl)),
            None => None,
        },
    ))
}

pub(super) fn revoke(
    store: &mut Store<'_>,
    space: &NamespaceRecord,
    id: LeaseId,
) -> Result<Answer, StoreError> {
    let found = find(&store.batch, store.author, EtcdLease::of(space, id))?;
    let (native, record) = found.ok_or_else(|| not_found(id))?;
    Ok(Answer::Revoked(native::end(store, native, record)?))
}

/// A lease as etcd clients see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseState {
    /// The TTL with which it was granted.
    pub ttl: Duration,
    /// The time until it expires.
    pub remaining: Duration,
    /// Its keys, if they were requested.
    pub keys: Vec<Bytes>,
}

/// Returns a lease that the user may use, with its remaining time from `now` on.
///
/// # Errors
/// If there is no such etcd namespace, or the keys are too large for a reply.
pub fn describe_lease(
    view: &dyn Reader,
    (namespace, user): (&str, Author),
    id: LeaseId,
    with_keys: bool,
    now: u64,
) -> Result<Option<LeaseState>, StoreError> {
    let space = Space::find(view, namespace)?.record;
    let Some((native, record)) = find(view, user, EtcdLease::of(&space, id))? else {
        return Ok(None);
    };
    let (mut keys, mut bytes) = (Vec::new(), 0);
    if with_keys {
        // A large change may have changed only some of them.
        require_unlocked(view, namespace, KeyRange::ALL)?;
        for found in lease::entries(view, native)? {
            let (place, _) = found?;
            let (id, key) = lease::attached(&place)?;
            bytes += (size_of::<Bytes>() + key.len()) as u64;
            check_reply(bytes)?;
            keys.extend((id == space.id).then(|| Bytes::copy_from_slice(key)));
        }
    }
    Ok(Some(LeaseState {
        ttl: record.ttl,
        remaining: time::until(record.ends, now),
        keys,
    }))
}

/// Returns the ids of the leases that the user may use.
///
/// # Errors
/// If there is no such etcd namespace.
pub fn leases(
    view: &dyn Reader,
    (namespace, user): (&str, Author),
) -> Result<Vec<LeaseId>, StoreError> {
    let space = Space::find(view, namespace)?.record;
    let mut ids = Vec::new();
    for found in scan(view, keys::etcd_leases(space.create_revision), false) {
        let (place, stored) = found?;
        let native = record::decode(Key::decode(&place)?, &stored)?;
        let record = lease::require(view, native)?;
        let usable = record.etcd.filter(|_| user.may_use_lease_of(record.owner));
        ids.extend(usable.map(|it| it.id));
    }
    Ok(ids)
}
