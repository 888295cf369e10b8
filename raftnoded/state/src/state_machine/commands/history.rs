//! Commands that configure or purge the [history](crate::state_machine::derived::history) of a namespace.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    protocol::{PurgeHistory, SetHistory},
    types::{Change, HistoryInfo, KeyName},
};
use raftnoded_base::engine::EngineError;

use crate::state_machine::derived::history::{
    limits,
    moves::{self, Names},
};
use crate::state_machine::derived::{erasure, events::Purge};
use crate::state_machine::layout::user::KeyRights;
use crate::state_machine::layout::{feature::Feature, keys::Key, namespace};
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

pub(crate) fn set(
    store: &mut Store<'_>,
    set: &SetHistory,
) -> Result<Option<HistoryInfo>, StoreError> {
    let id = namespace::require(&store.batch, &set.namespace)?.id;
    store.locks.require_none(id)?;
    if set.max_age == Change::Clear {
        let lack = "its history cannot be turned off; shorten it instead";
        store.refuse_in_etcd(&set.namespace, id, lack)?;
        erasure::note(&mut store.cx, &mut store.events, &set.namespace, None)?;
        limits::clear(&mut store.recorder, &mut store.cx, id)?;
        store.batch.delete(Key::History(id).encode());
        return Ok(None);
    }
    let mut history = limits::current(&mut store.recorder, &mut store.cx, id)?
        .unwrap_or_else(|| limits::new(store.index, store.date));
    if let Change::Set(max_age) = set.max_age {
        history.max_age = max_age;
    }
    set.max_bytes.apply(&mut history.max_bytes);
    limits::store(&mut store.batch, id, &history);
    Ok(Some(history.info(&set.namespace)))
}

pub(crate) fn purge(store: &mut Store<'_>, purge: &PurgeHistory) -> Result<u64, StoreError> {
    let id = namespace::require(&store.batch, &purge.namespace)?.id;
    store.locks.require_none(id)?;
    let Some(key) = &purge.key else {
        limits::clear(&mut store.recorder, &mut store.cx, id)?;
        forget(store, &purge.namespace, None)?;
        return Ok(store.index);
    };

    // Find all names of the values. Another name loses only the entries from the time when it had them.
    let name = KeyName::new(&purge.namespace, key.clone());
    let [earlier, later] = match store.has(Feature::PrivateMoves) {
        true => moves::other_names(&store.batch, &name)?,
        false => [
            Names::from([(name.namespace, [(name.key, u64::MAX)].into())]),
            Names::new(),
        ],
    };

    // The history of another namespace is not the user's to erase, unless the user manages that, too.
    let (rights, mut spaces) = (
        KeyRights::new(&store.batch, store.author.user),
        BTreeMap::new(),
    );
    for namespace in earlier.keys().chain(later.keys()) {
        if let Some(space) = namespace::find(&store.batch, namespace)?
            && (space.id == id || rights.may_manage(namespace)?)
        {
            store.locks.require_none(space.id)?;
            spaces.insert(namespace, space.id);
        }
    }

    for (namespace, id) in spaces {
        let [left, arrived] = [&earlier, &later].map(|names| names.get(namespace));
        limits::purge(&mut store.recorder, &mut store.cx, id, |change| {
            let revision_in = |keys: Option<&BTreeMap<Bytes, u64>>| keys?.get(change.key).copied();
            revision_in(left).is_some_and(|left| change.head.revision <= left)
                || revision_in(arrived).is_some_and(|arrived| change.head.old_revision >= arrived)
        })?;

        for key in left.into_iter().chain(arrived).flat_map(BTreeMap::keys) {
            forget(store, namespace, Some(key))?;
        }
    }
    Ok(store.index)
}

/// Keeps the past values of a key, or of all keys, from retries and from watches.
fn forget(store: &mut Store<'_>, namespace: &str, key: Option<&Bytes>) -> Result<(), EngineError> {
    erasure::note(
        &mut store.cx,
        &mut store.events,
        namespace,
        key.map(|key| &key[..]),
    )?;
    store.events.purge(Purge {
        namespace: namespace.to_owned(),
        key: key.cloned(),
    });
    Ok(())
}
