//! Decides who gives up space when memory or a disk is short.
//!
//! Space is taken in this order, and each step gives only what the earlier ones cannot:
//!
//! 1. Records that are already dropped. They only need time.
//! 2. Histories, down to [`Shortage::history_floor`], if a cache would otherwise lose a key.
//! 3. Caches.
//! 4. The rest of the histories.
//!
//! The caches give up the keys that were used least recently among them all, so an idle one gives way to a busy one.
//! Among histories, the largest shrinks to the size of the next, and from there on they shrink together. So no history
//! loses anything while another one has more.
//!
//! A history that spares a large change owes its share until the shortage is urgent. Others do not pay for it. The
//! changes of a history and the collections that it keeps divide its share in the same way.

use std::{cmp::Reverse, collections::BinaryHeap};

use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{MAX_EVICTED, RESERVED_HISTORY_BYTES};

use super::{evict::unlocked_caches, reclaim::has_much_dropped};
use crate::state_machine::derived::cache::{self, Amount, BY_AGE};
use crate::state_machine::derived::history::{
    self, HistoryRecord, kept,
    large::{Spared, is_recorded_delete},
    limits::{SLACK_BYTES, trimmable},
    retention::Shortage,
};
use crate::state_machine::layout::keys::{self, NamespaceId};
use crate::state_machine::layout::large_change::large_changes;
use crate::state_machine::layout::proposal::Upkeep;
use crate::state_machine::layout::record::{self, NamespaceRecord};

/// Divides `needed` among holders with sizes, so that the largest that remains is as small as possible.
fn shares<T>(mut holders: Vec<(u64, T)>, needed: u64) -> Vec<(u64, T)> {
    holders.sort_by_key(|(size, _)| Reverse(*size));
    let (mut total, mut level) = (0, 0);
    for (count, (size, _)) in (1..).zip(&holders) {
        total += size;
        level = level.max(total.saturating_sub(needed) / count);
    }
    let above = holders.into_iter().filter(|(size, _)| *size > level);
    above.map(|(size, holder)| (size - level, holder)).collect()
}

/// Returns the next steps that relieve a shortage.
pub fn plan_relief(reader: &dyn Reader, shortage: Shortage) -> Result<Vec<Upkeep>, EngineError> {
    let mut steps = Vec::new();
    if shortage.bytes == 0 && shortage.cache_bytes == 0 {
        return Ok(steps);
    }
    let deleted = deleted(reader)?;
    if deleted.is_being_freed {
        return Ok(steps);
    }

    let mut caches = unlocked_caches(reader)?;
    caches.retain(|cache| Amount::evictable(cache).keys > 0);
    let cached: u64 = caches
        .iter()
        .map(|cache| Amount::evictable(cache).memory())
        .sum();
    let mut from_caches = shortage
        .cache_bytes
        .min(cached.saturating_sub(shortage.cache_floor));

    // No cache loses a key for deleted data, not even for a large change.
    let surplus = deleted.in_histories.saturating_sub(shortage.history_floor);
    if from_caches > 0 && surplus > 0 {
        let freed = surplus.min(shortage.bytes.max(shortage.cache_bytes));
        take_from_histories(reader, freed, true, &mut steps)?;

        // The size of a history is an estimate. So after a large step, the next measurement decides on the caches.
        if !steps.is_empty() {
            from_caches = from_caches.saturating_sub(freed);
            if freed <= shortage.history_floor {
                take_from_caches(reader, &caches, from_caches, &mut steps)?;
            }
            return Ok(steps);
        }
    }

    take_from_caches(reader, &caches, from_caches, &mut steps)?;
    if let needed @ 1.. = shortage.bytes.saturating_sub(from_caches) {
        take_from_histories(reader, needed, shortage.is_urgent, &mut steps)?;
    }
    Ok(steps)
}

/// The data that no key has any more, and whose space the leader can take back.
#[derive(Clone, Copy, Debug, Default)]
pub struct Deleted {
    /// The size of the histories that can shrink.
    pub in_histories: u64,
    /// Whether much is dropped, and not yet removed. Its size is unknown.
    pub is_being_freed: bool,
}

/// Measures the deleted data. It reads the records of all histories.
pub fn deleted(reader: &dyn Reader) -> Result<Deleted, EngineError> {
    // A running undo needs its history.
    let mut undos = large_changes(reader)?;
    undos.retain(|large| !large.is_delete());

    let mut in_histories = 0;
    for found in history::all(reader) {
        let (id, history) = found?;
        if undos.iter().all(|undo| undo.id != id) {
            in_histories += history.size();
        }
    }

    Ok(Deleted {
        in_histories: if can_shrink(in_histories) {
            in_histories
        } else {
            0
        },
        is_being_freed: has_much_dropped(reader)?,
    })
}

/// Returns whether histories of this total size have more than their reserve, by enough for a step.
fn can_shrink(total: u64) -> bool {
    total > 2 * RESERVED_HISTORY_BYTES
}

/// Adds the steps that take this much from caches.
fn take_from_caches(
    reader: &dyn Reader,
    caches: &[NamespaceRecord],
    needed: u64,
    steps: &mut Vec<Upkeep>,
) -> Result<(), EngineError> {
    for (mut bytes, namespace) in shares_of_caches(reader, caches, needed)? {
        // A history keeps the evicted values, so it yields first.
        if let kept @ 1.. = trimmable(reader, namespace)? {
            steps.push(Upkeep::Trim { namespace, bytes });
            bytes = bytes.saturating_sub(kept);
        }
        steps.extend((bytes > 0).then_some(Upkeep::Evict { namespace, bytes }));
    }
    Ok(())
}

/// Divides `needed` among caches that can evict, by the age of their keys. A key counts as an average one of its cache.
fn shares_of_caches(
    reader: &dyn Reader,
    caches: &[NamespaceRecord],
    needed: u64,
) -> Result<Vec<(u64, NamespaceId)>, EngineError> {
    let amounts = Vec::from_iter(caches.iter().map(Amount::evictable));
    // `paid` has the share of each cache so far. Below, `at` is the position of a cache.
    let mut paid = vec![0; caches.len()];
    let mut left = needed;

    // Visit the keys of all caches, oldest first, and charge each to its cache. A single cache pays everything, so it
    // needs no scan.
    if caches.len() > 1 {
        let indexes = caches.iter().filter_map(|it| it.cache.as_deref());
        let mut sections = Vec::from_iter(indexes.map(|it| cache::section(it, reader, BY_AGE)));
        let mut next = |at: usize| {
            let found = sections[at].next().transpose();
            found.map(|it| it.map(|(time, _)| Reverse((time, at))))
        };

        // The heap has the oldest remaining key of each cache.
        let mut oldest = BinaryHeap::new();
        for at in 0..caches.len() {
            oldest.extend(next(at)?);
        }

        for _ in 0..MAX_EVICTED {
            let Some(Reverse((_, at))) = oldest.pop().filter(|_| left > 0) else {
                break;
            };
            let share = left.min(amounts[at].memory() / amounts[at].keys);
            (paid[at], left) = (paid[at] + share, left - share);
            oldest.extend(next(at)?);
        }
    }

    // Divide the rest by size, because a longer scan would be slow. The caches with the oldest keys pay first, as far
    // as they can, and then the largest of all.
    for payers_only in [true, false] {
        let payers = (0..caches.len()).filter(|at| !payers_only || paid[*at] > 0);
        let sizes = payers.map(|at| (amounts[at].memory().saturating_sub(paid[at]), at));
        for (share, at) in shares(sizes.collect(), left) {
            (paid[at], left) = (paid[at] + share, left.saturating_sub(share));
        }
    }

    let all = paid.into_iter().zip(caches.iter().map(|it| it.id));
    Ok(all.filter(|(share, _)| *share > 0).collect())
}

/// Adds the steps that take about `needed` bytes from histories.
fn take_from_histories(
    reader: &dyn Reader,
    needed: u64,
    is_urgent: bool,
    steps: &mut Vec<Upkeep>,
) -> Result<(), EngineError> {
    // Find the histories that get a share. If the shortage is urgent, only those that can pay get one.
    let mut histories = Vec::new();
    for found in history::all(reader) {
        let (id, history) = found?;

        // `is_free` says whether the oldest changes can be trimmed now. If not, an urgent shortage gives up the oldest
        // large change that the history spares: `unspared`.
        let is_free = trimmable(reader, id)? > 0;
        let unspared = match is_urgent && !is_free {
            true => first_spared(reader, id, &history)?,
            false => None,
        };

        // A running undo needs its history, so its kept collections stay, however urgent the shortage is.
        let has_parts = history.kept.bytes > 0 && !kept::is_pinned(reader, id)?;
        if is_free || unspared.is_some() || has_parts || !is_urgent {
            histories.push((history.size(), (id, history, is_free, unspared)));
        }
    }

    // Take a little more than is needed, but leave the reserve.
    let total = histories.iter().map(|(size, _)| size).sum::<u64>();
    if !can_shrink(total) {
        return Ok(());
    }
    let taken = needed
        .saturating_add(SLACK_BYTES.min(total / 16))
        .min(total - RESERVED_HISTORY_BYTES);

    // Divide that among the histories, and each share between the kept collections and the changes.
    for (bytes, (namespace, history, is_free, unspared)) in shares(histories, taken) {
        let holders = vec![(history.kept.bytes, true), (history.bytes, false)];
        for (bytes, is_parts) in shares(holders, bytes) {
            if is_parts {
                take_parts(reader, (namespace, &history), bytes, is_urgent, steps)?;
                continue;
            }

            steps.extend(unspared.map(|revision| Upkeep::Unspare {
                namespace,
                revision,
            }));
            let can_trim = is_free || unspared.is_some();
            steps.extend(can_trim.then_some(Upkeep::Trim { namespace, bytes }));
        }
    }

    Ok(())
}

/// Adds the steps for the collections that a history keeps.
fn take_parts(
    reader: &dyn Reader,
    (namespace, history): (NamespaceId, &HistoryRecord),
    bytes: u64,
    is_urgent: bool,
    steps: &mut Vec<Upkeep>,
) -> Result<(), EngineError> {
    let left = history.kept.bytes - bytes;
    let spared = history.kept.spared_bytes();
    let must_unspare = is_urgent && spared > left && !kept::is_pinned(reader, namespace)?;
    let unspared = history.kept.spared.first().filter(|_| must_unspare);
    // Small collections cannot pay the share of one that stays spared.
    let left = match spared - unspared.map_or(0, |it| it.bytes) {
        0 => left,
        staying => left.max(staying + RESERVED_HISTORY_BYTES),
    };
    if let Some(&Spared { revision, .. }) = unspared {
        steps.push(Upkeep::Unspare {
            namespace,
            revision,
        });
    } else if !kept::is_due(reader, (namespace, history), left)? {
        return Ok(());
    }
    steps.push(Upkeep::Release { namespace, left });
    Ok(())
}

/// Returns the oldest large change that a history could stop keeping.
fn first_spared(
    reader: &dyn Reader,
    id: NamespaceId,
    history: &HistoryRecord,
) -> Result<Option<u64>, EngineError> {
    if let Some(revision) = history.spared().map(|it| it.revision).min() {
        return Ok(Some(revision));
    }
    match large_changes(reader)?.iter().find(|large| large.id == id) {
        Some(large) => Ok(is_recorded_delete(reader, large)?.then_some(large.revision)),
        None => Ok(None),
    }
}

/// Returns whether caches could free more memory than this now.
pub fn caches_exceed(reader: &dyn Reader, mut memory: u64) -> Result<bool, EngineError> {
    let running = large_changes(reader)?;
    for found in cache::all(reader) {
        let (_, space) = found?;
        if running.iter().any(|large| large.id == space.id) {
            continue;
        }
        match memory.checked_sub(Amount::evictable(&space).memory()) {
            Some(left) => memory = left,
            None => return Ok(true),
        }
    }
    Ok(false)
}

/// The sizes that decide whether a shortage can be relieved at all.
#[derive(Clone, Copy, Debug, Default)]
pub struct Holdings {
    /// The size of all histories, and of all that caches may evict.
    pub spare_bytes: u64,
    /// The number of all other keys.
    pub kept_keys: u64,
    /// The size of those keys and their values.
    pub kept_bytes: u64,
}

/// Adds up all namespaces.
pub fn holdings(reader: &dyn Reader) -> Result<Holdings, EngineError> {
    let mut sum = Holdings::default();
    for found in record::read_all(reader, keys::namespaces(), |key, stored| {
        record::decode(key, stored)
    }) {
        let space: NamespaceRecord = found?;
        let evictable = Amount::evictable(&space);
        sum.spare_bytes +=
            evictable.bytes + history::find(reader, space.id)?.map_or(0, |it| it.size());
        sum.kept_keys += space.keys - evictable.keys;
        sum.kept_bytes += space.bytes - evictable.bytes;
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_largest_holders_shrink_to_one_size() {
        let shares = |needed| super::shares(vec![(10, 'c'), (100, 'a'), (60, 'b')], needed);
        assert_eq!(shares(0), []);
        assert_eq!(shares(40), [(40, 'a')]);
        assert_eq!(shares(60), [(50, 'a'), (10, 'b')]);
        assert_eq!(shares(u64::MAX), [(100, 'a'), (60, 'b'), (10, 'c')]);
    }
}
