//! All settings of a namespace: their atomic change, its dry run, and their description.
//!
//! A change runs the older commands for the single settings under one savepoint. A cache evicts only after the last of
//! them, so it never acts on a mixture of old and new settings. The dry run does the same on a batch that is dropped.

use common::{
    protocol::{Command, Configure, Description, Fault, Losses, SettingsPreview},
    types::{DEFAULT_HISTORY_BYTES, HistoryInfo},
};
use raftnoded_base::engine::Reader;

use super::{collections::hash, etcd, eviction};
use crate::state_machine::commands;
use crate::state_machine::derived::cache;
use crate::state_machine::derived::history::{self, describe_histories};
use crate::state_machine::layout::{globals::revision, keys::Key, namespace};
use crate::state_machine::reads::usage;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

/// Returns the size and all settings of a namespace.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`](common::Rejection::NamespaceNotFound)
pub fn describe_settings(reader: &dyn Reader, name: &str) -> Result<Description, StoreError> {
    Ok(Description {
        info: usage::describe(reader, name)?,
        history: describe_histories(reader, Some(name))?.pop(),
        large_hashes: hash::has_large_hashes(reader, name)?,
        cache: cache::describe_cache(reader, name)?,
        is_etcd: reader.get(&Key::Etcd(name).encode())?.is_some(),
    })
}

pub(crate) fn configure(
    store: &mut Store<'_>,
    change: &Configure,
) -> Result<Description, StoreError> {
    apply_parts(store, change)?;
    evict_and_describe(store, change.name())
}

/// Applies all parts or none. A rollback would not withdraw the erasure of a history, but that is the last part.
fn apply_parts(store: &mut Store<'_>, change: &Configure) -> Result<(), StoreError> {
    store.atomically(|store| {
        // A history that starts now must keep the keys that this log entry evicts.
        if change.names_history() && !change.ends_history() && !change.creates() {
            let id = namespace::require(&store.batch, change.name())?.id;
            if history::find(&store.batch, id)?.is_none() {
                history::limits::start_now(store, id);
            }
        }
        change
            .parts()
            .iter()
            .try_for_each(|part| apply_part(store, part))
    })
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a change has no other parts"
)]
fn apply_part(store: &mut Store<'_>, part: &Command) -> Result<(), StoreError> {
    match part {
        Command::CreateNamespace(create) => commands::namespace::create(store, create).map(drop),
        Command::CreateEtcdNamespace(create) => etcd::create(store, create).map(drop),
        Command::SetNamespace(set) => commands::namespace::set(store, set).map(drop),
        Command::SetEviction(set) => commands::namespace::set_eviction(store, set),
        Command::SetEvictionPolicy(set) => {
            commands::namespace::set_policy(store, &set.namespace, Some(set.policy))
        }
        Command::SetLargeHashes(set) => hash::set_large(store, set),
        Command::SetHistory(set) => commands::history::set(store, set).map(drop),
        _ => Err(Fault::Unsupported.into()),
    }
}

/// Evicts before the end of the log entry, so that the reply has the remaining keys.
fn evict_and_describe(store: &mut Store<'_>, name: &str) -> Result<Description, StoreError> {
    eviction::evict_grown(store, false)?;
    // The result must not depend on where the batch began.
    store.store_clock();
    describe_settings(&store.batch, name)
}

/// Returns what a change would do at a date. It does the work of at most three log entries, and extrapolates the rest.
///
/// # Errors
/// Those that the change would have.
pub fn preview_settings(
    view: &dyn Reader,
    change: &Configure,
    date: u64,
) -> Result<SettingsPreview, StoreError> {
    let (name, mut store) = (change.name(), Store::new(view)?);

    // Act as the next log entry. The batch of this store is never written.
    store.index = revision(view)? + 1;
    store.date = date;
    store.events.limit(0);
    store.recorder.begin(0, None);

    let mut losses = Losses::default();
    if change.ends_history() && !change.creates() {
        // Report the size of the history, and delete only its record. Erasing would visit the whole history.
        let id = namespace::require(view, name)?.id;
        losses.erases_history_bytes = history::find(view, id)?.map_or(0, |history| history.bytes);
        store.batch.delete(Key::History(id).encode());
    }

    apply_parts(&mut store, change)?;
    if change.names_history() {
        trim(&mut store, name, &mut losses)?;
    }

    // Evict as much as one log entry would, and estimate the rest.
    let before = usage::describe(&store.batch, name)?;
    let mut after = evict_and_describe(&mut store, name)?;
    losses.is_estimate |= evict_rest(&mut after);
    losses.evicts_keys = before.keys.saturating_sub(after.info.keys);
    losses.evicts_bytes = before.bytes.saturating_sub(after.info.bytes);

    Ok(SettingsPreview { after, losses })
}

/// Takes the first two steps by which the leader would trim a history. If both erase something, it estimates the rest.
fn trim(store: &mut Store<'_>, name: &str, losses: &mut Losses) -> Result<(), StoreError> {
    let id = namespace::require(&store.batch, name)?.id;
    let describe = |state: &dyn Reader| {
        describe_histories(state, Some(name)).map(|mut one| one.pop().unwrap_or_default())
    };
    let mut history = describe(&store.batch)?;
    for _ in 0..2 {
        history::limits::trim(&mut store.recorder, &mut store.cx, id, 0)?;
        let trimmed = describe(&store.batch)?;
        if trimmed.bytes >= history.bytes {
            return Ok(());
        }
        losses.erases_history_bytes += history.bytes - trimmed.bytes;
        history = trimmed;
    }
    losses.erases_history_bytes += excess(&history, store.date);
    losses.is_estimate = true;
    Ok(())
}

/// Returns the size of a history beyond its limits, if its changes came at a steady rate.
fn excess(history: &HistoryInfo, date: u64) -> u64 {
    let reach = date.saturating_sub(history.since_ms);
    let too_old = reach.saturating_sub(history.max_age.as_millis() as u64);
    let limit = history.max_bytes.unwrap_or(DEFAULT_HISTORY_BYTES);
    share(history.bytes, too_old, reach).max(history.bytes.saturating_sub(limit))
}

/// Removes the keys that upkeep would evict from the description of a cache, as if all had the same size. Returns
/// whether there are any.
fn evict_rest(Description { info, cache, .. }: &mut Description) -> bool {
    let Some(cache) = cache else {
        return false;
    };
    let fitting = info.settings.max_bytes.filter(|limit| *limit < info.bytes);
    let fitting = fitting.map(|limit| share(info.keys, limit, info.bytes));
    let Some(kept) = fitting
        .into_iter()
        .chain(info.settings.max_keys)
        .min()
        .map(|kept| kept.max(cache.kept_keys))
        .filter(|kept| *kept < info.keys)
    else {
        return false;
    };
    cache.evicted += info.keys - kept;
    (info.keys, info.bytes) = (kept, share(info.bytes, kept, info.keys));
    true
}

/// Returns the fraction `part / whole` of an amount.
fn share(amount: u64, part: u64, whole: u64) -> u64 {
    (u128::from(amount) * u128::from(part) / u128::from(whole.max(1))) as u64
}
