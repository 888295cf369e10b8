use common::{
    protocol::{PurgeHistory, SetHistory},
    types::{Change, HistoryInfo},
};

use crate::state_machine::apply::applier::Applier;
use crate::state_machine::derived::{erasure, events::Purge, history::limits};
use crate::state_machine::layout::{keys::Key, namespace};
use crate::state_machine::refusal::StoreError;

pub(crate) fn set(
    applier: &mut Applier<'_>,
    set: &SetHistory,
) -> Result<Option<HistoryInfo>, StoreError> {
    let id = namespace::require(&applier.batch, &set.namespace)?.id;
    applier.require_no_job(id)?;
    if set.max_age == Change::Clear {
        let lack = "its history cannot be turned off; shorten it instead";
        applier.refuse_in_etcd(&set.namespace, id, lack)?;
        erasure::note(applier, &set.namespace, None)?;
        limits::clear(applier, id)?;
        applier.batch.delete(Key::History(id).encode());
        return Ok(None);
    }
    let mut history =
        limits::current(applier, id)?.unwrap_or_else(|| limits::new(applier.index, applier.date));
    if let Change::Set(max_age) = set.max_age {
        history.max_age = max_age;
    }
    set.max_bytes.apply(&mut history.max_bytes);
    limits::store(&mut applier.batch, id, &history);
    Ok(Some(history.info(&set.namespace)))
}

pub(crate) fn purge(applier: &mut Applier<'_>, purge: &PurgeHistory) -> Result<u64, StoreError> {
    let id = namespace::require(&applier.batch, &purge.namespace)?.id;
    applier.require_no_job(id)?;
    match &purge.key {
        None => limits::clear(applier, id)?,
        Some(key) => limits::purge_key(applier, id, key)?,
    }
    erasure::note(applier, &purge.namespace, purge.key.as_deref())?;
    applier.purge_events(Purge {
        namespace: purge.namespace.clone(),
        key: purge.key.clone(),
    });
    Ok(applier.index)
}
