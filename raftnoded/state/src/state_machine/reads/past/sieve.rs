//! Finds the changes of many watches with one scan.
//!
//! After a lost connection, thousands of watches resume at old revisions, and most have few events or none. A history
//! has no index by key. So one scan notes the chunks that matter to each watch, which then reads only those.

use std::ops::{Bound, Range};

use raftnoded_base::engine::{RawKey, Reader};

use crate::state_machine::derived::history::log::{CONTINUE, Log};
use crate::state_machine::layout::keys::{self, Key, NamespaceId};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;

/// The most ranges of chunks in a sieve. The last one grows to cover further changes.
const MAX_RANGES: usize = 32;

/// A watch whose keys include those of more other watches reads all chunks.
const MAX_SPANNED: usize = 64;

/// The chunks of a history that may have changes for a watch, now or later. The default has all.
///
/// It is only for etcd namespaces. Another history can be turned off and on, and then uses its numbers again.
#[derive(Clone, Debug, Default)]
pub struct Sieve {
    id: NamespaceId,
    chunks: Vec<Range<u64>>,
}

impl Sieve {
    /// Makes the scans of a history skip all other chunks.
    pub(super) fn narrow<'a>(&'a self, log: &mut Log<'a>) {
        if self.id == log.space.id {
            log.only = &self.chunks;
        }
    }
}

/// Adds chunks that start no earlier than all known ones.
fn add(ranges: &mut Vec<Range<u64>>, new: Range<u64>) {
    let is_full = ranges.len() >= MAX_RANGES;
    match ranges.last_mut() {
        Some(last) if is_full || new.start <= last.end => last.end = last.end.max(new.end),
        _ => ranges.push(new),
    }
}

/// Returns the first place in a range, and the first one after it.
fn edges(id: NamespaceId, range: KeyRange<'_>) -> [RawKey; 2] {
    let (start, end) = keys::entries(id, range);

    // A key with a zero byte appended is the next possible key.
    [(start, false), (end, true)].map(|edge| match edge {
        (Bound::Included(place), false) | (Bound::Excluded(place), true) => place,
        (Bound::Included(place), true) | (Bound::Excluded(place), false) => {
            RawKey::join(&[&place, &[0]])
        }
        (Bound::Unbounded, is_end) => RawKey::from([if is_end { u8::MAX } else { 0 }]),
    })
}

/// Returns a sieve for each range of keys. It holds for the changes from a revision on.
///
/// # Errors
/// If the namespace has no history.
pub fn sift(
    view: &dyn Reader,
    namespace: &str,
    ranges: &[KeyRange<'_>],
    from: u64,
) -> Result<Vec<Sieve>, StoreError> {
    let log = Log::of_view(view, namespace)?;
    let (id, history) = (log.space.id, &log.history);

    // Cut all keys into intervals at the edges of the ranges. Each range then consists of whole intervals.
    let edges = Vec::from_iter(ranges.iter().map(|range| edges(id, *range)));
    let mut cuts = Vec::from_iter(edges.iter().flatten());
    cuts.sort_unstable();
    cuts.dedup();
    let interval = |place: &RawKey| cuts.partition_point(|cut| *cut <= place);

    // Scan the history once, and note for each interval the chunks that change its keys.
    let mut changed = vec![Vec::new(); cuts.len() + 1];
    log.after(from.saturating_sub(1), |change| {
        let place = Key::Entry(id, change.key).encode();
        let (chunk, _) = change.place;
        add(&mut changed[interval(&place)], chunk..chunk + 1);
        CONTINUE
    })?;

    // A sieve must also hold for later changes, so it includes all chunks that can still get some.
    let first_growing = match history.large.running {
        Some(running) => running.next,
        None => history.end.saturating_sub(1),
    };
    let growing = first_growing..u64::MAX;

    // The sieve of a range is the union of the chunks of its intervals.
    let sieve = |[start, end]: &[RawKey; 2]| {
        let spanned = changed
            .get(interval(start)..interval(end))
            .unwrap_or_default();
        if spanned.len() > MAX_SPANNED {
            return Sieve::default();
        }

        let mut wanted = Vec::from_iter(spanned.iter().flatten().chain([&growing]));
        wanted.sort_unstable_by_key(|range| range.start);

        let mut chunks = Vec::new();
        for range in wanted {
            add(&mut chunks, range.clone());
        }
        Sieve { id, chunks }
    };
    Ok(edges.iter().map(sieve).collect())
}
