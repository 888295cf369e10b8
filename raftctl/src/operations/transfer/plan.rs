//! The changes that make a prefix equal to a source.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use common::types::{Entry, Lifetime, MAX_DELETE_BYTES, Revision, ValueType};

use super::{
    change::{Action, Change, Guard},
    types::{is_string, passes_for_hash},
};
use crate::{
    formats::{Item, shape::is_names_key, write::tree::Node},
    mistakes::folder::is_separator,
    waiting::prefix::{State, is_plain},
};

/// The keys of a source.
pub(crate) type Wanted = BTreeMap<Bytes, Item>;

#[derive(Default)]
pub(crate) struct Plan<'a> {
    /// The keys to write, with what they replace.
    pub(crate) puts: Vec<(Item, Option<&'a Entry>)>,
    pub(crate) deletes: Vec<&'a Entry>,
    pub(crate) unchanged: Vec<&'a Entry>,
    /// The keys that stay although the source lacks them, and why.
    pub(crate) spared: Vec<(&'a Entry, &'static str)>,
}

/// The write or the delete of a key.
#[derive(Clone, Copy)]
pub(crate) struct Difference<'a> {
    pub(crate) key: &'a Bytes,
    pub(crate) old: Option<&'a Entry>,
    pub(crate) new: Option<&'a Item>,
}

impl Difference<'_> {
    /// Returns the change for a writer. It holds only if the key is as it was read.
    pub(crate) fn guarded(self) -> Change {
        let (item, action) = match self.new {
            Some(new) => (new.clone(), Action::Write),
            None => (Item::new(0, self.key.clone(), ""), Action::Delete),
        };
        Change::new(item, action, Guard::unchanged(self.old))
    }
}

impl<'a> Plan<'a> {
    pub(crate) fn new(mut wanted: Wanted, state: &'a State) -> Self {
        let mut plan = Self::default();

        // Only a nested document or an empty source says which keys for names should exist. Any other source leaves
        // them.
        let knows_names = wanted.is_empty() || wanted.values().any(|it| it.is_leaf);

        for (old, &old_type) in state.entries.iter().zip(&state.types) {
            // Delete a key that the source lacks, unless there is a reason to keep it.
            let Some(mut new) = take(&mut wanted, old, old_type, state) else {
                match reason_to_spare(old) {
                    Some(reason) => plan.spared.push((old, reason)),
                    None if is_names_key(&old.key) && !knows_names => {}
                    None => plan.deletes.push(old),
                }
                continue;
            };

            // Keep the lifetime of the key if the source names none, if neither expires, or if the key has a lease.
            if new.lifetime == Lifetime::Default
                || new.lifetime == Lifetime::Forever && old.ttl.is_none()
                || old.lease.is_some()
            {
                new.lifetime = Lifetime::Keep;
            }

            if !new.is_leaf && new.value_type.is_none() {
                // The source knows no types, so a number stays one.
                new.value_type =
                    old_type.filter(|it| new.value == old.value || it.admits(&new.value));
            }
            if passes_for_hash(&new) && is_string(&old.value, old_type) {
                new.value_type = Some(ValueType::Text);
            }

            let has_same_type = || {
                new.value_type == old_type
                    || Node::of(&new.value, new.value_type) == Node::of(&old.value, old_type)
            };
            match new.value == old.value
                && old.bloom.is_none()
                && new.lifetime == Lifetime::Keep
                && has_same_type()
            {
                true => plan.unchanged.push(old),
                false => plan.puts.push((new, Some(old))),
            }
        }

        // The keys that remain in `wanted` are new. Write all keys in the order of the source.
        plan.puts
            .extend(wanted.into_values().map(|new| (new, None)));
        plan.puts.sort_by_key(|(new, _)| new.line);
        plan
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.puts.is_empty() && self.deletes.is_empty()
    }

    /// Returns the deletes, and then the writes.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Difference<'_>> {
        let deletes = self.deletes.iter().map(|old| Difference {
            key: &old.key,
            old: Some(old),
            new: None,
        });
        let puts = self.puts.iter().map(|(new, old)| Difference {
            key: &new.key,
            old: *old,
            new: Some(new),
        });
        deletes.chain(puts)
    }

    /// Whether a prefix differs from the source for another reason than a write after this revision.
    pub(crate) fn differs_at(&self, revision: Option<Revision>) -> bool {
        self.changes().any(|change| match (change.old, change.new) {
            // A plan renews a TTL each time, so only the values count.
            (Some(old), Some(new)) if old.value == new.value => false,
            (Some(old), _) => Some(old.revision) < revision,
            // A key with a TTL may have expired since.
            (None, new) => new.is_some_and(|new| !matches!(new.lifetime, Lifetime::Ttl(_))),
        })
    }

    /// Returns the keys that both the prefix and the source have.
    fn shared(&self) -> impl Iterator<Item = &'a Entry> {
        self.unchanged
            .iter()
            .copied()
            .chain(self.puts.iter().filter_map(|(_, old)| *old))
    }

    /// Whether it deletes all keys, or a whole folder of the namespace.
    pub(crate) fn deletes_strangers(&self) -> bool {
        let folder = |old: &'a Entry| Some(&old.key[..old.key.iter().position(is_separator)?]);
        let kept: HashSet<_> = self.shared().map(folder).collect();
        kept.is_empty()
            || self
                .deletes
                .iter()
                .map(|it| folder(it))
                .any(|it| it.is_some() && !kept.contains(&it))
    }

    /// Whether the changes fit into a transaction with the default limit.
    pub(crate) fn is_small(&self) -> bool {
        let puts = self
            .puts
            .iter()
            .map(|(it, _)| it.key.len() + it.value.len());
        puts.chain(self.deletes.iter().map(|it| it.key.len()))
            .sum::<usize>()
            <= MAX_DELETE_BYTES
    }
}

/// Returns why a key is not deleted when a source lacks it.
pub(crate) fn reason_to_spare(old: &Entry) -> Option<&'static str> {
    if old.lease.is_some() {
        return Some("it has a lease, so a running program owns it");
    }
    (!is_plain(old)).then_some("it is a collection or a sketch")
}

/// Reads a flat map of strings as an export without `--nested`, if the prefix has its names as paths. Such an export
/// knows neither types nor names, so those stay.
pub(crate) fn recognize_flat_export(wanted: &mut Wanted, state: &State, prefix: &[u8]) {
    let keys = state.entries.iter().map(|it| &it.key);
    let (nested, top): (Vec<_>, Vec<_>) = keys.partition(|key| key[prefix.len()..].contains(&b'/'));
    if nested.iter().any(|key| wanted.contains_key(*key))
        && !top.iter().any(|key| is_names_key(key))
    {
        wanted.retain(|key, _| !is_names_key(key));
        for item in wanted.values_mut() {
            (item.is_leaf, item.value_type) = (false, None);
        }
    }
}

/// Takes the new value of a key from the source.
///
/// A nested export unfolds a value of the type `json` or `hash`. Its readers expect one key, so it is folded again.
fn take(
    wanted: &mut Wanted,
    old: &Entry,
    old_type: Option<ValueType>,
    state: &State,
) -> Option<Item> {
    let same = wanted.remove(&old.key);
    let Some(old_type @ (ValueType::Json | ValueType::Hash)) = old_type else {
        return same;
    };

    // Find the new value in the form in which a nested export has written the old one.
    let stored = Node::of(&old.value, Some(old_type));
    let (line, new) = match (&same, &stored) {
        // A JSON string is exported without its quotes, under the same key.
        (Some(new), Node::Text(_)) if new.is_leaf && old_type.admits(&old.value) => {
            (new.line, Node::of(&new.value, new.value_type))
        }
        // A list or a table is exported as keys below `KEY/`. Collect them, except those that also exist as separate
        // keys.
        (None, Node::List(_) | Node::Table(_)) if !stored.is_empty() => {
            // `0` follows `/` in ASCII, so this range has exactly the keys that start with `KEY/`.
            let [start, end] = [b"/", b"0"].map(|it| Bytes::from([&old.key, &it[..]].concat()));
            let is_separate = |key: &Bytes| state.get(key).is_some();
            let parts = wanted
                .range(start.clone()..end)
                .filter(|(key, it)| it.is_leaf && !is_separate(key));
            let parts = Vec::from_iter(parts.map(|(_, it)| it.clone()));
            let leaves = parts.iter().filter_map(|it| {
                let rest = str::from_utf8(&it.key[start.len()..]).ok()?;
                wanted.remove(&it.key);
                Some((rest, Node::of(&it.value, it.value_type)))
            });
            (parts.first()?.line, Node::build(leaves.collect(), 1))
        }
        _ => return same,
    };

    // Keep the stored bytes if the meaning is the same, so that another spelling is no change.
    let value = match new == stored {
        true => old.value.clone(),
        false => serde_json::to_vec(&new)
            .expect("all names are strings")
            .into(),
    };
    let value_type = Some(if old_type.admits(&value) {
        old_type
    } else {
        ValueType::Json
    });
    Some(Item {
        value_type,
        ..Item::new(line, old.key.clone(), value)
    })
}
