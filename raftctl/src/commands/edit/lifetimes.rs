//! Lets the TTL of a list element move with it.
//!
//! Each element has its number in its key. So removing the first element gives each later one the key of its neighbour,
//! and a key would keep its own TTL. A token that should expire could then stay, and its neighbour could vanish.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use common::types::Lifetime;

use super::document::{Changes, Settings};
use crate::{
    formats::{Item, read::excerpt},
    operations::transfer::lifetime_of,
};

/// The keys below a path: the rest of each, with its whole key and its value.
type Tree<'a> = BTreeMap<Option<&'a [u8]>, (&'a Bytes, &'a Bytes)>;

/// Adds the TTLs of moved elements to some changes. That may need the write of a key whose value stays.
///
/// Also returns a warning if a new value may be an old one that has lost its TTL.
pub(super) fn follow_elements(mut changes: Changes, now: &Settings) -> (Changes, Option<String>) {
    let entries = &now.shown.entries;
    if entries.iter().all(|entry| entry.ttl.is_none()) {
        return (changes, None);
    }

    // Find the key that each value had before the edit.
    let leaf = |key, value| (Some(rest_of(key, now.prefix.len())), (key, value));
    let old = Tree::from_iter(entries.iter().map(|entry| leaf(&entry.key, &entry.value)));
    let mut new = old.clone();
    new.retain(|_, (key, _)| !changes.contains_key(*key));
    new.extend(
        changes
            .values()
            .flatten()
            .map(|item| leaf(&item.key, &item.value)),
    );

    let mut origins = BTreeMap::new();
    trace(&old, &new, &mut origins);

    // A renamed key, or an element that was both edited and moved, looks like a delete beside a new value.
    let followed = BTreeSet::from_iter(origins.values().copied());
    let removed = entries
        .iter()
        .find(|entry| entry.ttl.is_some() && !followed.contains(&entry.key));
    let added = new.values().find(|(key, _)| !origins.contains_key(key));
    let warning = removed.zip(added).map(|(removed, (added, _))| {
        format!(
            "the value of key {} counts as new, so it does not get the TTL that key {} had",
            excerpt(added),
            excerpt(&removed.key)
        )
    });

    let mut writes = Vec::new();
    for (key, value) in new.into_values() {
        let origin = origins.get(key).and_then(|origin| now.shown.get(origin));
        let (origin, former) = (origin.map(|(entry, _)| entry), now.shown.get(key));

        let has_stayed = origin.is_some_and(|origin| origin.key == key);
        let mut ttls = origin.into_iter().chain(former.map(|(entry, _)| entry));
        let has_ttl = ttls.any(|entry| entry.ttl.is_some());
        if has_stayed || !has_ttl {
            continue;
        }

        let mut item = changes.get(key).cloned().flatten().unwrap_or_else(|| Item {
            value_type: former.and_then(|(_, value_type)| value_type),
            ..Item::new(0, key.clone(), value.clone())
        });
        item.lifetime = origin.map_or(Lifetime::Default, lifetime_of);
        writes.push(item);
    }

    changes.extend(
        writes
            .into_iter()
            .map(|item| (item.key.clone(), Some(item))),
    );
    (changes, warning)
}

fn rest_of(key: &Bytes, start: usize) -> &[u8] {
    &key[start..]
}

/// Notes the old key of each new one below a path.
fn trace<'a>(old: &Tree<'a>, new: &Tree<'a>, origins: &mut BTreeMap<&'a Bytes, &'a Bytes>) {
    if let (Some((old_key, _)), Some((new_key, _))) = (old.get(&None), new.get(&None)) {
        origins.insert(new_key, old_key);
    }

    let (old, new) = (children(old), children(new));
    match as_list(&old).zip(as_list(&new)) {
        Some((old, new)) => {
            for (from, to) in pair_elements(&old, &new) {
                trace(old[from], new[to], origins);
            }
        }
        None => {
            for (name, new) in &new {
                if let Some(old) = old.get(name) {
                    trace(old, new, origins);
                }
            }
        }
    }
}

/// Groups the keys below a path by their next name.
fn children<'a>(tree: &Tree<'a>) -> BTreeMap<&'a [u8], Tree<'a>> {
    let mut children = BTreeMap::<_, Tree<'a>>::new();
    for (rest, leaf) in tree {
        let Some(rest) = rest else { continue };
        let mut names = rest.splitn(2, |byte| *byte == b'/');
        let name = names.next().unwrap_or_default();
        children
            .entry(name)
            .or_default()
            .insert(names.next(), *leaf);
    }
    children
}

/// Returns the children in their order, if their names count from 0 without a gap.
fn as_list<'c, 'a>(children: &'c BTreeMap<&'a [u8], Tree<'a>>) -> Option<Vec<&'c Tree<'a>>> {
    let numbers = 0..children.len();
    numbers
        .map(|number| children.get(number.to_string().as_bytes()))
        .collect()
}

/// Returns the old and the new position of each element that a list keeps.
fn pair_elements(old: &[&Tree<'_>], new: &[&Tree<'_>]) -> Vec<(usize, usize)> {
    let contents = |element: &Tree<'_>| {
        let values = element
            .iter()
            .map(|(rest, (_, value))| (rest.map(<[u8]>::to_vec), (*value).clone()));
        Vec::from_iter(values)
    };
    let (mut pairs, mut left) = (Vec::new(), BTreeMap::<_, BTreeSet<usize>>::new());

    // An element stays if it is at the same place.
    let stays = |at: usize| {
        old.get(at)
            .zip(new.get(at))
            .is_some_and(|(old, new)| contents(old) == contents(new))
    };
    for (at, element) in old.iter().enumerate() {
        match stays(at) {
            true => pairs.push((at, at)),
            false => drop(left.entry(contents(element)).or_default().insert(at)),
        }
    }

    // It has moved if an equal one is elsewhere.
    let mut unmatched = Vec::new();
    for at in (0..new.len()).filter(|at| !stays(*at)) {
        match left
            .get_mut(&contents(new[at]))
            .and_then(BTreeSet::pop_first)
        {
            Some(from) => pairs.push((from, at)),
            None => unmatched.push(at),
        }
    }

    // The others were edited. If their number has changed, too, nothing tells which is which, so they count as new.
    let left = BTreeSet::from_iter(left.into_values().flatten());
    if left.len() == unmatched.len() {
        pairs.extend(left.into_iter().zip(unmatched));
    }
    pairs
}
