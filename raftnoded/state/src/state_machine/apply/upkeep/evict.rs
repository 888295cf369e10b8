//! Evicts the keys of a [cache] that no command has made room for.

use common::{
    protocol::{EvictionPolicy, Feature},
    types::FeatureLevel,
};

use super::reclaim;
use crate::engine::{EngineError, Reader};
use crate::limits::MAX_EVICTED;
use crate::state_machine::commands::eviction;
use crate::state_machine::derived::cache::{self, Amount};
use crate::state_machine::derived::history;
use crate::state_machine::layout::keys::NamespaceId;
use crate::state_machine::layout::large_change::large_changes;
use crate::state_machine::layout::proposal::Upkeep;
use crate::state_machine::layout::record::NamespaceRecord;
use crate::state_machine::layout::{globals, namespace};
use crate::state_machine::store::Store;

/// Applies [`Upkeep::Evict`].
pub(crate) fn keep_up(
    store: &mut Store<'_>,
    id: NamespaceId,
    mut memory: u64,
) -> Result<(), EngineError> {
    // Deleted data goes first. It may be the elements of a key that the last step has evicted.
    if memory > 0 && !reclaim::reclaim_rest(store, MAX_EVICTED as u32)? {
        memory = 0;
    }
    let Some((name, mut space)) = namespace::by_id(&store.batch, id)? else {
        return Ok(());
    };
    match has_old_index(&space, store.level) {
        true => cache::start_index(store, &mut space, EvictionPolicy::AllKeys)?,
        false => cache::fill_index(store, &mut space)?,
    }
    store.store_namespace(&name, &space);
    eviction::evict(store, (name, space), memory)
}

fn has_old_index(space: &NamespaceRecord, level: FeatureLevel) -> bool {
    Feature::LruCaches.at_level(level) && space.cache.as_ref().is_some_and(|it| it.lru.is_none())
}

fn memory_of(space: &NamespaceRecord) -> u64 {
    Amount::evictable(space).memory()
}

/// Returns whether the keys of all caches take more memory than this.
pub fn caches_exceed(reader: &dyn Reader, mut memory: u64) -> Result<bool, EngineError> {
    for found in cache::all(reader) {
        match memory.checked_sub(memory_of(&found?.1)) {
            Some(left) => memory = left,
            None => return Ok(true),
        }
    }
    Ok(false)
}

/// The memory that caches should give up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheShortage {
    pub bytes: u64,
    /// The memory that they keep in any case, together.
    pub spared: u64,
}

/// Returns the next steps for the caches that exceed a quota or have an incomplete index. The largest cache covers a shortage.
pub fn due_evictions(
    reader: &dyn Reader,
    shortage: CacheShortage,
) -> Result<Vec<Upkeep>, EngineError> {
    let mut spaces = cache::all(reader)
        .map(|found| Ok(found?.1))
        .collect::<Result<Vec<_>, EngineError>>()?;
    let spare = spaces
        .iter()
        .map(memory_of)
        .sum::<u64>()
        .saturating_sub(shortage.spared);
    let running = large_changes(reader)?;
    spaces.retain(|space| running.iter().all(|large| large.id != space.id));
    let largest = spaces
        .iter()
        .filter(|it| memory_of(it) > 0)
        .max_by_key(|it| memory_of(it))
        .map(|it| it.id);
    let mut due = Vec::new();
    for space in &spaces {
        let namespace = space.id;
        let mut bytes = shortage.bytes.min(spare) * u64::from(Some(namespace) == largest);
        // A history keeps the evicted values, so it yields first.
        if bytes > 0
            && let kept @ 1.. = history::limits::trimmable(reader, namespace)?
        {
            due.push(Upkeep::Trim { namespace, bytes });
            bytes = bytes.saturating_sub(kept);
        }
        let is_due = bytes > 0
            || (memory_of(space) > 0 && Amount::excess(space, |limit| limit) != Amount::default())
            || has_old_index(space, globals::level(reader)?)
            || space
                .cache
                .as_ref()
                .is_some_and(|it| it.unindexed.is_some());
        due.extend(is_due.then_some(Upkeep::Evict { namespace, bytes }));
    }
    Ok(due)
}
