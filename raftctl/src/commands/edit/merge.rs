//! Combines the changes of the user with those that others have made since the document was opened.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::document::{Changes, Settings};
use crate::formats::shape::{index, steps};

/// The changes of the user that the current keys lack.
#[derive(Default)]
pub(super) struct Merged {
    /// Those that revert nothing.
    pub(super) clean: Changes,
    /// Those of keys or lists that somebody else has changed, too.
    pub(super) conflicts: Changes,
}

/// The change that one side of a merge has made to a list.
#[derive(Clone, Copy)]
enum ListEdit {
    ChangesOne,
    Appends,
    MayMove,
}

impl ListEdit {
    /// Classifies an edit by the elements that it has touched, and the lengths before and after it.
    fn of(touched: &BTreeSet<usize>, before: usize, after: usize) -> Self {
        if touched.iter().all(|index| *index >= before) {
            Self::Appends
        } else if touched.len() == 1 && before == after {
            Self::ChangesOne
        } else {
            Self::MayMove
        }
    }
}

pub(super) fn merge(changes: &Changes, seen: &Settings, now: &Settings) -> Merged {
    let missing = changes.iter().filter(|(key, new)| {
        let new = new.as_ref().map(|item| (&item.value, item.value_type));
        now.hidden.contains_key(*key) || new != now.content(key)
    });
    let missing: Changes = missing
        .map(|(key, new)| (key.clone(), new.clone()))
        .collect();
    let lists = contested_lists(changes, seen, now);
    let (conflicts, clean) = missing.into_iter().partition(|(key, _)| {
        now.hidden.contains_key(key)
            || seen.content(key) != now.content(key)
            || elements(key).any(|(list, _)| lists.contains(&list))
    });
    Merged { clean, conflicts }
}

/// Returns the lists that cannot be merged key by key.
///
/// Inserting, removing or swapping elements renumbers them, so a change of the other side would reach the wrong one,
/// or leave a gap. Two new elements with the same number would be mixed.
fn contested_lists<'a>(
    changes: &'a Changes,
    seen: &'a Settings,
    now: &'a Settings,
) -> BTreeSet<Bytes> {
    let keys = |settings: &'a Settings| settings.shown.entries.iter().map(|entry| &entry.key);
    let kept = keys(seen).filter(|key| !changes.contains_key(*key));
    let written = changes.values().flatten().map(|item| &item.key);
    let (ours, theirs) = (indexes(kept.chain(written)), indexes(keys(now)));
    let changed = keys(seen)
        .chain(keys(now))
        .filter(|key| seen.content(key) != now.content(key));
    let sides = [(indexes(changes.keys()), ours), (indexes(changed), theirs)];
    let is_contested = |list: &Bytes, old: &BTreeSet<usize>| {
        let edits = sides.each_ref().map(|(touched, after)| {
            let length = after.get(list).map_or(0, BTreeSet::len);
            Some(ListEdit::of(touched.get(list)?, old.len(), length))
        });
        let is_list = old.iter().copied().eq(0..old.len());
        is_list
            && matches!(
                edits,
                [Some(ListEdit::MayMove), Some(_)]
                    | [Some(_), Some(ListEdit::MayMove)]
                    | [Some(ListEdit::Appends), Some(ListEdit::Appends)]
            )
    };
    let lists = indexes(keys(seen)).into_iter();
    let contested = lists.filter(|(list, old)| is_contested(list, old));
    contested.map(|(list, _)| list).collect()
}

/// Returns the numbers below each folder of these keys.
fn indexes<'a>(keys: impl Iterator<Item = &'a Bytes>) -> BTreeMap<Bytes, BTreeSet<usize>> {
    let mut indexes = BTreeMap::<_, BTreeSet<_>>::new();
    for (list, index) in keys.flat_map(elements) {
        indexes.entry(list).or_default().insert(index);
    }
    indexes
}

/// Returns each name in a key that is a number, after its stem: `hosts/` and 2 for `hosts/2/port`.
fn elements(key: &Bytes) -> impl Iterator<Item = (Bytes, usize)> {
    steps(key).filter_map(|(stem, name)| Some((stem, index(name)?)))
}
