//! Chooses the keys that a [cache] evicts, and removes them.

use bytes::Bytes;
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{
    EVICT_AHEAD_DIVISOR, EVICT_AHEAD_KEYS, MAX_CHANGED, MAX_EVICTED, PREFETCH_FROM,
};

use crate::state_machine::context::lookup;
use crate::state_machine::derived::cache::{self, Amount, BY_AGE, BY_DATE, BY_END};
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{CacheRecord, NamespaceRecord};
use crate::state_machine::store::Store;
use crate::state_machine::store::write::{self, Fate};

/// The keys that a log entry evicts.
#[derive(Default)]
struct Victims {
    all: Vec<(Bytes, Found)>,
    freed: Amount,
    /// The size of their records, which stay in memory until the end of the batch.
    held: u64,
}

impl Victims {
    fn add(&mut self, key: Bytes, found: Found) {
        self.freed.keys += 1;
        self.freed.bytes += entry::size(&key, &found);
        self.held += entry::kept_size(&found.stored);
        self.all.push((key, found));
    }

    fn is_full(&self) -> bool {
        self.all.len() >= MAX_EVICTED || self.held >= MAX_CHANGED
    }
}

/// Reads ahead in a section, and prefetches the entries. Those of a large cache lie far apart.
fn prefetched<'r>(
    reader: &'r dyn Reader,
    space: &NamespaceRecord,
    mut section: impl Iterator<Item = Result<(u64, Bytes), EngineError>> + 'r,
) -> impl Iterator<Item = Result<(u64, Bytes), EngineError>> + 'r {
    let (id, is_small) = (space.id, space.keys < PREFETCH_FROM);
    let count = if is_small { 1 } else { EVICT_AHEAD_KEYS };
    let part = move || {
        let part = Vec::from_iter(section.by_ref().take(count));
        let keys = part.iter().flatten();
        let encoded = keys.map(|(_, key)| Key::Entry(id, key).encode());
        reader.prefetch(&mut encoded.enumerate(), &mut |_, _| {});
        Some(part).filter(|it| !it.is_empty())
    };
    std::iter::from_fn(part).flatten()
}

/// Chooses keys until the cache is within its quotas, and `memory` is free. Also returns the floors of the index.
fn choose(
    store: &Store<'_>,
    space: &NamespaceRecord,
    cache: &CacheRecord,
    memory: u64,
) -> Result<(Victims, [u64; 3]), EngineError> {
    // The cache must free `needed` to be within its quotas. `useful` is a little more, so that most writes need no
    // scan.
    let needed = Amount::excess(space, |limit| limit);
    let useful = Amount::excess(space, |limit| limit - limit / EVICT_AHEAD_DIVISOR);

    // Open the three sections of the index, and read the next key of each into `firsts`. Their times are the floors, at
    // which later scans start.
    let reader = &store.batch;
    let mut sections = [BY_END, BY_DATE, BY_AGE]
        .map(|it| prefetched(reader.base(), space, cache::section(cache, reader, it)));
    let mut firsts = [None, None, None];
    for (first, section) in firsts.iter_mut().zip(&mut sections) {
        *first = section.next().transpose()?;
    }
    let floors = firsts
        .each_ref()
        .map(|it| it.as_ref().map_or(u64::MAX, |(time, _)| *time));

    // `own` has the keys that this log entry has written.
    let (mut victims, mut own) = (Victims::default(), Vec::new());
    loop {
        let freed = victims.freed;
        let has_room = freed.covers(needed) && freed.memory() >= memory;
        if victims.is_full()
            || (has_room && (freed.covers(useful) || victims.all.len() >= EVICT_AHEAD_KEYS))
        {
            return Ok((victims, floors));
        }

        // Only the index of feature level 2 has sections for the keys that expire. Those keys go first, the earliest
        // one first. Otherwise take the oldest key.
        let section = match &firsts {
            [Some((end, _)), Some((date, _)), _]
                if store.times.ttl_time(store.times.epoch.clock(*date)) < *end =>
            {
                BY_DATE
            }
            [Some(_), ..] => BY_END,
            [None, Some(_), _] => BY_DATE,
            [None, None, _] => BY_AGE,
        };
        let next = sections[section].next().transpose()?;
        let Some((_, key)) = std::mem::replace(&mut firsts[section], next) else {
            break;
        };

        let found = lookup::require(store, Key::Entry(space.id, &key))?;
        // A client expects to find what it has just written, so put such a key aside.
        match found.head.revision == store.index {
            true => own.push(key),
            false => victims.add(key, found),
        }
    }

    // The index has no other keys. Evict the new ones only as far as the quotas require, and only if all keys are
    // indexed.
    for key in own.into_iter().filter(|_| cache.unindexed.is_none()) {
        if victims.is_full() || victims.freed.covers(needed) {
            break;
        }
        let found = lookup::require(store, Key::Entry(space.id, &key))?;
        victims.add(key, found);
    }

    Ok((victims, floors))
}

/// Evicts keys until a cache is within its quotas, and about `memory` bytes are free, as far as one log entry can.
pub(crate) fn evict(
    store: &mut Store<'_>,
    (name, mut space): (String, NamespaceRecord),
    memory: u64,
) -> Result<(), EngineError> {
    let is_due = memory > 0 || Amount::excess(&space, |limit| limit) != Amount::default();
    let Some(cache) = space.cache.as_ref().filter(|_| is_due) else {
        return Ok(());
    };
    // The plan of an undo must stay valid.
    if store.locks.require_none(space.id).is_err() {
        return Ok(());
    }
    let (victims, floors) = choose(store, &space, cache, memory)?;
    let (mut evicted, notifications) = (0, store.notifications.len());
    for (key, found) in victims.all {
        // The history would have a gap. Upkeep evicts the rest.
        if evicted > 0 && store.recorder.is_half_full() {
            break;
        }
        evicted += u64::from(found.is_live(store.clock));
        write::remove(store, &name, &mut space, &key, &found, Fate::Dropped)?;
    }
    store.notifications.call_evicted(notifications);
    if let Some(cache) = &mut space.cache {
        (cache.floors, cache.evicted) = (floors, cache.evicted + evicted);
    }
    store.store_namespace(&name, &space);
    Ok(())
}

/// Makes room in the caches that the current log entry has written to, unless it was refused.
pub(crate) fn evict_grown(store: &mut Store<'_>, is_refused: bool) -> Result<(), EngineError> {
    while let Some(id) = store.caches.pop_grown() {
        if !is_refused && let Some(found) = namespace::by_id(&store.batch, id)? {
            evict(store, found, 0)?;
        }
    }
    Ok(())
}
