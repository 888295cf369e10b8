//! Namespaces: separate key spaces, each with exact counts.
//!
//! A name leads to a record with an id, and the keys of entries start with the id. Deleting a
//! namespace removes its name and marks its id as dropped, in constant time. The leader then proposes
//! [`Upkeep::Reclaim`](crate::state_machine::Upkeep::Reclaim) until all entries are removed.

use bytes::Bytes;
use common::{
    protocol::{Feature, Notified, SetEviction, SetNotifications},
    types::{
        Change, CreateNamespace, DeleteNamespace, DeleteReply, EventKind, NamespaceInfo, Rejection,
        SetNamespace,
    },
};

use super::collections::hash;
use crate::engine::RawKey;
use crate::state_machine::apply::applier::Applier;
use crate::state_machine::derived::quota::{self, Hidden};
use crate::state_machine::derived::{cache, erasure};
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, CacheRecord};
use crate::state_machine::reads::usage;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::write;

pub(crate) fn create(
    applier: &mut Applier<'_>,
    create: &CreateNamespace,
) -> Result<NamespaceInfo, StoreError> {
    let name = &create.name;
    if namespace::find(&applier.batch, name)?.is_some() {
        let namespace = name.clone();
        return Err(Rejection::NamespaceExists { namespace }.into());
    }
    let space = write::draft_namespace(applier, create.settings)?;
    write::start_namespace(applier, name, &space);
    applier.store_namespace(name, &space);
    Ok(usage::info(name, &space, Hidden::default(), &[]))
}

pub(crate) fn set(
    applier: &mut Applier<'_>,
    set: &SetNamespace,
) -> Result<NamespaceInfo, StoreError> {
    let mut space = namespace::require(&applier.batch, &set.name)?;
    if let Change::Set(_) = set.default_ttl {
        applier.refuse_in_etcd(&set.name, space.id, "it has no default TTL")?;
    }
    let settings = &mut space.settings;
    set.max_keys.apply(&mut settings.max_keys);
    set.max_bytes.apply(&mut settings.max_bytes);
    set.max_value_bytes.apply(&mut settings.max_value_bytes);
    set.default_ttl.apply(&mut settings.default_ttl);
    applier.store_namespace(&set.name, &space);
    applier
        .grown_caches
        .extend(space.cache.as_ref().map(|_| space.id));
    let hidden = quota::hidden(&applier.batch, space.id, applier.clock, usize::MAX)?;
    Ok(usage::info(&set.name, &space, hidden, &applier.jobs))
}

pub(crate) fn delete(
    applier: &mut Applier<'_>,
    delete: &DeleteNamespace,
) -> Result<DeleteReply, StoreError> {
    let name = &delete.name;
    let space = namespace::require(&applier.batch, name)?;
    applier.require_no_job(space.id)?;
    let hidden = quota::hidden(&applier.batch, space.id, applier.clock, usize::MAX)?;
    let keys = space.keys.saturating_sub(hidden.keys);
    if delete.only_if_empty && keys > 0 {
        let namespace = name.clone();
        return Err(Rejection::NamespaceNotEmpty { namespace, keys }.into());
    }
    applier.batch.delete(Key::Namespace(name).encode());
    applier.decoded.namespace = None;
    applier.batch.delete(Key::Name(space.id).encode());
    hash::forget_setting(applier, name)?;
    forget_etcd(applier, name);
    cache::forget(applier, name, &space);
    erasure::note(applier, name, None)?;
    let nothing = RawKey::default();
    applier.emit(EventKind::NamespaceDeleted, name, nothing, None, None);
    applier.recorder.skip(space.id);
    if space.keys > 0 {
        namespace::store_dropped(&mut applier.batch, space.id, None);
    }
    Ok(DeleteReply {
        deleted: keys,
        revision: applier.index,
        previous: Vec::new(),
    })
}

pub(crate) fn set_notifications(applier: &mut Applier<'_>, set: &SetNotifications) {
    for namespace in &set.namespaces {
        let place = Key::Notified(namespace).encode();
        match set.notified == Notified::default() {
            true => applier.batch.delete(place),
            false => applier.batch.put(place, record::encode(&set.notified)),
        }
    }
}

pub(crate) fn set_eviction(applier: &mut Applier<'_>, set: &SetEviction) -> Result<(), StoreError> {
    let name = &set.namespace;
    let mut space = namespace::require(&applier.batch, name)?;
    if set.is_on == space.cache.is_some() {
        return Ok(());
    }
    applier.refuse_in_etcd(name, space.id, "it cannot evict keys")?;
    applier.require_no_job(space.id)?;
    cache::forget(applier, name, &space);
    space.cache = None;
    if set.is_on {
        space.cache = Some(CacheRecord {
            unindexed: Some(Bytes::new()),
            ..CacheRecord::new(applier, 0)?
        });
        applier.batch.put(Key::Cache(name).encode(), &[][..]);
        cache::fill_index(applier, &mut space)?;
        applier.grown_caches.insert(space.id);
    }
    applier.store_namespace(name, &space);
    Ok(())
}

/// Forgets that a deleted namespace was for etcd. Its leases expire.
pub(crate) fn forget_etcd(applier: &mut Applier<'_>, name: &str) {
    if applier.has(Feature::Etcd) {
        applier.batch.delete(Key::Etcd(name).encode());
    }
}
