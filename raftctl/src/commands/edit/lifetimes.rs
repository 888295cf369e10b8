//! Lets the TTL of a setting move with it.
//!
//! Otherwise a token that should expire could stay under its new name, and the next element of its list could vanish.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use common::types::{Entry, Lifetime, ValueType};

use super::{
    document::{Changes, Settings},
    origins::Origins,
};
use crate::{
    formats::{Item, read::excerpt, write::tree::Node},
    operations::transfer::lifetime_of,
};

/// Adds the TTLs of moved settings to some changes. That may need the write of a key whose value stays.
///
/// Also returns a clause for a question, if a new key may be an old one that would lose its TTL or its type.
pub(super) fn follow(mut changes: Changes, now: &Settings) -> (Changes, Option<String>) {
    let old = now.shown.entries.iter();
    let old = old.map(|entry| (&entry.key, &entry.value));
    let kept = old.clone().filter(|(key, _)| !changes.contains_key(*key));
    let written = changes.values().flatten();
    let new = BTreeMap::from_iter(kept.chain(written.map(|item| (&item.key, &item.value))));
    let origins = Origins::new(old, new.iter().map(|(key, value)| (*key, *value)));
    let origin = |key: &Bytes| Some(now.shown.get(origins.get(key)?)?.0);

    // A setting that was both edited and moved looks like a delete beside a new key.
    let followed = BTreeSet::from_iter(new.keys().filter_map(|key| origins.get(key)));
    let mut stored = now.shown.entries.iter().zip(&now.shown.types);
    let removed = stored.find(|(entry, value_type)| {
        !followed.contains(&entry.key) && has_more(entry, **value_type)
    });
    let added = new.keys().find(|key| origin(key).is_none());
    let doubt = removed.zip(added).map(|((removed, _), added)| {
        let (added, removed) = (excerpt(added), excerpt(&removed.key));
        format!(
            "key {added} counts as new, so it gets neither the TTL nor the type of key {removed}"
        )
    });

    let mut writes = Vec::new();
    for (key, value) in new {
        let (origin, former) = (origin(key), now.shown.get(key));
        let mut both = origin.into_iter().chain(former.map(|(entry, _)| entry));
        let needs_write = changes.contains_key(key) || both.any(|entry| entry.ttl.is_some());
        if !needs_write || origin.is_some_and(|origin| origin.key == key) {
            continue;
        }

        let mut item = changes.get(key).cloned().flatten().unwrap_or_else(|| Item {
            value_type: former.and_then(|(_, value_type)| value_type),
            ..Item::new(0, key.clone(), value.clone())
        });
        item.lifetime = origin.map_or(Lifetime::Default, lifetime_of);
        writes.push((key.clone(), Some(item)));
    }

    changes.extend(writes);
    (changes, doubt)
}

/// Returns whether a key has more than the document shows: a TTL, or the members of a table or a list in one value.
fn has_more(entry: &Entry, value_type: Option<ValueType>) -> bool {
    let node = Node::of(&entry.value, value_type);
    entry.ttl.is_some() || matches!(node, Node::List(_) | Node::Table(_)) && !node.is_empty()
}
