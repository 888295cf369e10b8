//! Commands that configure or purge the [history](crate::state_machine::derived::history) of a namespace.

use common::{
    protocol::{PurgeHistory, SetHistory},
    types::{Change, HistoryInfo},
};

use crate::state_machine::derived::{erasure, events::Purge, history::limits};
use crate::state_machine::layout::{keys::Key, namespace};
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
    match &purge.key {
        None => limits::clear(&mut store.recorder, &mut store.cx, id)?,
        Some(key) => limits::purge_key(&mut store.recorder, &mut store.cx, id, key)?,
    }
    erasure::note(
        &mut store.cx,
        &mut store.events,
        &purge.namespace,
        purge.key.as_deref(),
    )?;
    store.events.purge(Purge {
        namespace: purge.namespace.clone(),
        key: purge.key.clone(),
    });
    Ok(store.index)
}
