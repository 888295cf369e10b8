//! Namespaces: separate key spaces, each with exact counts.
//!
//! A name leads to a record with an id, and the keys of entries start with the id. Deleting a
//! namespace removes its name and marks its id as dropped, in constant time. The leader then proposes
//! [`Upkeep::Reclaim`](crate::state_machine::Upkeep::Reclaim) until all entries are removed.

use common::{
    protocol::{EvictionPolicy, NoteReads, Notified, SetEviction, SetNotifications},
    types::{
        Change, CreateNamespace, DeleteNamespace, DeleteReply, EventKind, NamespaceInfo, Rejection,
        SetNamespace,
    },
};
use raftnoded_base::engine::RawKey;

use super::collections::hash;
use crate::state_machine::derived::quota::{self, Hidden};
use crate::state_machine::derived::{cache, erasure};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record;
use crate::state_machine::reads::usage;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::{Store, write};

pub(crate) fn create(
    store: &mut Store<'_>,
    create: &CreateNamespace,
) -> Result<NamespaceInfo, StoreError> {
    let name = &create.name;
    if namespace::find(&store.batch, name)?.is_some() {
        let namespace = name.clone();
        return Err(Rejection::NamespaceExists { namespace }.into());
    }
    let space = write::draft_namespace(store, create.settings)?;
    write::start_namespace(store, name, &space);
    store.store_namespace(name, &space);
    Ok(usage::info(name, &space, Hidden::default(), &[]))
}

pub(crate) fn set(store: &mut Store<'_>, set: &SetNamespace) -> Result<NamespaceInfo, StoreError> {
    let mut space = namespace::require(&store.batch, &set.name)?;
    if let Change::Set(_) = set.default_ttl {
        store.refuse_in_etcd(&set.name, space.id, "it has no default TTL")?;
    }
    let settings = &mut space.settings;
    set.max_keys.apply(&mut settings.max_keys);
    set.max_bytes.apply(&mut settings.max_bytes);
    set.max_value_bytes.apply(&mut settings.max_value_bytes);
    set.default_ttl.apply(&mut settings.default_ttl);
    store.store_namespace(&set.name, &space);
    store.caches.note_growth(&space);
    let hidden = quota::hidden(&store.batch, space.id, store.clock, usize::MAX)?;
    Ok(usage::info(
        &set.name,
        &space,
        hidden,
        store.locks.holders(),
    ))
}

pub(crate) fn delete(
    store: &mut Store<'_>,
    delete: &DeleteNamespace,
) -> Result<DeleteReply, StoreError> {
    let name = &delete.name;
    let space = namespace::require(&store.batch, name)?;
    store.locks.require_none(space.id)?;

    // Expired keys that are still stored do not count as content.
    let hidden = quota::hidden(&store.batch, space.id, store.clock, usize::MAX)?;
    let keys = space.keys.saturating_sub(hidden.keys);
    if delete.only_if_empty && keys > 0 {
        let namespace = name.clone();
        return Err(Rejection::NamespaceNotEmpty { namespace, keys }.into());
    }

    // Remove the name and the settings.
    store.remove_namespace(name);
    store.batch.delete(Key::Name(space.id).encode());
    if hash::has_setting(&store.batch, name)? {
        store.batch.delete(Key::LargeHashes(name).encode());
    }
    // The leases of its etcd clients are not removed here. They expire.
    if store.has(Feature::Etcd) {
        store.batch.delete(Key::Etcd(name).encode());
    }
    cache::forget(store, name, &space);

    // Note the erasure, and tell the watches and the history.
    erasure::note(&mut store.cx, &mut store.events, name, None)?;
    let (cx, kind, place) = (&store.cx, EventKind::NamespaceDeleted, RawKey::default());
    store.events.emit(cx, kind, name, place, [None, None]);
    store.recorder.skip(space.id);

    // Upkeep removes the entries later, including the expired ones.
    if space.keys > 0 {
        namespace::store_dropped(&mut store.batch, space.id, None);
    }

    Ok(DeleteReply {
        deleted: keys,
        revision: store.index,
        previous: Vec::new(),
    })
}

pub(crate) fn set_notifications(store: &mut Store<'_>, set: &SetNotifications) {
    for namespace in &set.namespaces {
        let place = Key::Notified(namespace).encode();
        match set.notified == Notified::default() {
            true => store.batch.delete(place),
            false => store.batch.put(place, record::encode(&set.notified)),
        }
    }
}

pub(crate) fn set_eviction(store: &mut Store<'_>, set: &SetEviction) -> Result<(), StoreError> {
    if set.is_on
        == namespace::require(&store.batch, &set.namespace)?
            .cache
            .is_some()
    {
        return Ok(());
    }
    set_policy(
        store,
        &set.namespace,
        set.is_on.then_some(EvictionPolicy::AllKeys),
    )
}

/// Makes a namespace a cache with a policy, or no cache.
pub(crate) fn set_policy(
    store: &mut Store<'_>,
    name: &str,
    policy: Option<EvictionPolicy>,
) -> Result<(), StoreError> {
    let mut space = namespace::require(&store.batch, name)?;
    if policy.is_some() && policy == cache::describe(&space).and_then(|it| it.policy) {
        return Ok(());
    }
    store.refuse_in_etcd(name, space.id, "it cannot evict keys")?;
    store.locks.require_none(space.id)?;
    if let Some(policy) = policy {
        cache::start_index(store, &mut space, policy)?;
        store.batch.put(Key::Cache(name).encode(), &[][..]);
        store.caches.note_growth(&space);
    } else {
        cache::forget(store, name, &space);
        space.cache = None;
    }
    store.store_namespace(name, &space);
    Ok(())
}

pub(crate) fn note_reads(store: &mut Store<'_>, reads: &NoteReads) -> Result<(), StoreError> {
    let mut space = namespace::require(&store.batch, &reads.namespace)?;
    cache::note_reads(store, &mut space, reads)?;
    store.store_namespace(&reads.namespace, &space);
    Ok(())
}
