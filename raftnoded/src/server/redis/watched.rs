//! The keys on which the next transaction of a connection depends. [`watch`](super::watch) explains their checks.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::types::{Comparison, Operator, Revision, Target};
use raftnoded_state::hub::Guard;

/// The size of a comparison without its names.
const COMPARISON_BYTES: usize = 64;

/// The memory of a watched key without its names.
const WATCH_BYTES: usize = 512;

/// The keys that a connection watches, by namespace and name.
#[derive(Default)]
pub(super) struct Watched {
    keys: BTreeMap<(String, Bytes), (Revision, Guard)>,
    /// The size of the comparisons.
    bytes: usize,
}

impl Watched {
    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the size of the comparisons.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn memory(&self) -> usize {
        // The hub has copies of the names.
        2 * self.bytes + self.keys.len() * WATCH_BYTES
    }

    pub(super) fn contains(&self, namespace: &str, key: &Bytes) -> bool {
        self.keys.contains_key(&(namespace.to_owned(), key.clone()))
    }

    /// Adds a key that is not watched yet.
    pub(super) fn insert(&mut self, namespace: &str, key: Bytes, revision: Revision, guard: Guard) {
        self.bytes += comparison_size(namespace, &key);
        self.keys
            .insert((namespace.to_owned(), key), (revision, guard));
    }

    /// Returns whether a guard has noticed a change that this member has applied.
    pub(super) fn has_changed(&mut self) -> bool {
        self.keys.values_mut().any(|(_, guard)| guard.has_changed())
    }

    /// Returns the comparisons that hold while each key has its revision.
    pub(super) fn comparisons(&self) -> Vec<Comparison> {
        let keys = self.keys.iter();
        let comparisons = keys.map(|((namespace, key), (revision, _))| Comparison {
            namespace: namespace.clone(),
            key: key.clone(),
            target: Target::Revision(Operator::Equal, *revision),
        });
        comparisons.collect()
    }
}

/// Returns the size of the comparison for a watched key.
pub(super) fn comparison_size(namespace: &str, key: &[u8]) -> usize {
    COMPARISON_BYTES + namespace.len() + key.len()
}
