//! Evicts the keys of a [cache] that no command has made room for.

use common::{protocol::EvictionPolicy, types::FeatureLevel};
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::MAX_EVICTED;

use super::reclaim;
use crate::state_machine::commands::eviction;
use crate::state_machine::derived::cache::{self, Amount};
use crate::state_machine::layout::feature::Feature;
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

/// Returns the caches that can evict now. One with a large change cannot.
pub(super) fn unlocked_caches(reader: &dyn Reader) -> Result<Vec<NamespaceRecord>, EngineError> {
    let all = cache::all(reader).map(|found| Ok(found?.1));
    let mut spaces = all.collect::<Result<Vec<_>, EngineError>>()?;
    let running = large_changes(reader)?;
    spaces.retain(|space| running.iter().all(|large| large.id != space.id));
    Ok(spaces)
}

/// Returns the next steps for the caches that exceed a quota, or whose index is old or incomplete.
pub fn due_evictions(reader: &dyn Reader) -> Result<Vec<Upkeep>, EngineError> {
    let level = globals::level(reader)?;
    let is_due = |space: &NamespaceRecord| {
        (Amount::evictable(space).keys > 0
            && Amount::excess(space, |limit| limit) != Amount::default())
            || has_old_index(space, level)
            || space
                .cache
                .as_ref()
                .is_some_and(|it| it.unindexed.is_some())
    };
    let due = unlocked_caches(reader)?.into_iter().filter(is_due);
    Ok(due
        .map(|space| Upkeep::Evict {
            namespace: space.id,
            bytes: 0,
        })
        .collect())
}
