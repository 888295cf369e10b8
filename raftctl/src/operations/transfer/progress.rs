//! What a writer has done so far. It is up to date whenever the writer waits, so a command may stop at any time.

use bytes::Bytes;
use common::types::Revision;

use super::change::{Action, Change};
use crate::formats::shape::is_names_key;

/// The most collections that are noted by name.
const NAMED_COLLECTIONS: usize = 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    /// The number of keys that were written or moved.
    pub(crate) written: u64,
    pub(crate) deleted: u64,
    /// The first and the last revision that has changed a key.
    pub(crate) revisions: Option<(Revision, Revision)>,
    /// The first revision that has written a draft.
    pub(crate) first_draft: Option<Revision>,
    /// The name that the last large collection had as a draft.
    pub(crate) last_draft: Option<Bytes>,
    pub(crate) created_namespace: bool,
    /// All lines of the source up to this one have their outcome.
    pub(crate) line: u64,
    /// The first and the last line of a request whose outcome is unknown.
    pub(crate) doubt: Option<(u64, u64)>,
    pub(crate) touched: Touched,
}

/// The keys that were changed, or may have been.
#[derive(Clone, Debug, Default)]
pub(crate) struct Touched {
    /// The lowest and the highest one.
    pub(crate) bounds: Option<[Bytes; 2]>,
    pub(crate) collections: Collections,
    /// Whether one records the [shape](crate::formats::shape) of imported settings.
    pub(crate) has_names: bool,
}

/// Collections and Bloom filters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Collections {
    /// The names of the first ones.
    pub(crate) named: Vec<Bytes>,
    pub(crate) count: u64,
}

impl Progress {
    /// Returns the last revision that has changed a key.
    pub(crate) fn revision(&self) -> Option<Revision> {
        self.revisions.map(|(_, last)| last)
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// Notes that a request for some changes is on its way.
    pub(super) fn begin_doubt(&mut self, changes: &[Change]) {
        let ends = changes.first().zip(changes.last());
        self.doubt = ends.map(|(first, last)| (first.item.line, last.item.line));
    }

    pub(super) fn add_revision(&mut self, revision: Revision) {
        let first = self.revisions.map_or(revision, |(first, _)| first);
        self.revisions = Some((first, revision));
    }

    /// Counts the changes of a transaction, except for a number of writes that the cluster has refused.
    pub(super) fn count(&mut self, changes: &[Change], refused: usize, revision: Revision) {
        let count = |action| {
            changes
                .iter()
                .filter(|change| change.action == action)
                .count()
        };
        let (deleted, kept) = (count(Action::Delete), count(Action::Keep));
        let written = (changes.len() - deleted - kept).saturating_sub(refused);

        self.written += written as u64;
        self.deleted += deleted as u64;
        if written + deleted > 0 {
            self.add_revision(revision);
        }
    }
}

impl Touched {
    pub(super) fn add(&mut self, changes: &[Change]) {
        for change in changes
            .iter()
            .filter(|change| change.action != Action::Keep)
        {
            let key = &change.item.key;
            let [low, high] = self
                .bounds
                .get_or_insert_with(|| [key.clone(), key.clone()]);
            if key < low {
                *low = key.clone();
            } else if key > high {
                *high = key.clone();
            }

            self.has_names |= is_names_key(key);
            if change.has_parts() && !change.item.is_block() {
                self.collections.add(key);
            }
        }
    }
}

impl Collections {
    fn add(&mut self, key: &Bytes) {
        self.count += 1;
        if self.named.len() < NAMED_COLLECTIONS {
            self.named.push(key.clone());
        }
    }
}
