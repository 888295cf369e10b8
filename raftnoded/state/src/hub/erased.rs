//! The revisions at which namespaces have erased values or moved keys, for events and views that are older.
//!
//! Events lose their values when they are read. A search of all events would slow down each delete of a namespace.
//! After a restart, the log replays these revisions together with the events.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;

use super::Found;
use crate::state_machine::{Erased, Purge};

/// The most namespaces. Then the older half is forgotten, as if all namespaces had erased values at that time.
const MAX_NAMESPACES: usize = 1 << 14;

#[derive(Clone, Copy, Default)]
struct Last {
    of_any_key: u64,
    of_all_keys: u64,
    /// The last move of a key away from its name.
    of_moves: u64,
}

impl Last {
    fn latest(&self) -> u64 {
        self.of_any_key.max(self.of_moves)
    }
}

#[derive(Default)]
struct State {
    namespaces: HashMap<String, Last>,
    /// Any value may have been erased at this revision.
    floor: u64,
}

impl State {
    fn entry(&mut self, namespace: String) -> &mut Last {
        if self.namespaces.len() == MAX_NAMESPACES {
            let mut all: Vec<_> = self.namespaces.values().map(Last::latest).collect();
            self.floor = *all.select_nth_unstable(MAX_NAMESPACES / 2).1;
            self.namespaces.retain(|_, last| last.latest() > self.floor);
        }
        self.namespaces.entry(namespace).or_default()
    }
}

/// When each namespace last erased values. Clones share that.
#[derive(Clone, Default)]
pub struct Erasures(Arc<Mutex<State>>);

impl Erasures {
    /// Adds commands, in the order of the log.
    pub fn add(&self, commands: Vec<Erased>) {
        for erased in commands {
            let mut state = self.0.lock();
            let last = state.entry(erased.namespace);
            last.of_any_key = erased.revision;
            if erased.is_whole {
                last.of_all_keys = erased.revision;
            }
        }
    }

    /// Adds the revisions at which keys have moved away.
    pub fn add_moves(&self, moves: Vec<(String, u64)>) {
        for (namespace, revision) in moves {
            let mut state = self.0.lock();
            let last = state.entry(namespace);
            last.of_moves = last.of_moves.max(revision);
        }
    }

    /// Returns the revision up to which the events of a namespace may have values that have moved to another key.
    pub fn last_move(&self, namespace: &str) -> u64 {
        self.last(namespace, |last| last.of_moves)
    }

    /// Continues after a snapshot, whose commands are unknown.
    pub fn skip_to(&self, floor: u64) {
        *self.0.lock() = State {
            floor,
            ..State::default()
        };
    }

    fn last(&self, namespace: &str, kind: impl Fn(&Last) -> u64) -> u64 {
        let state = self.0.lock();
        state
            .namespaces
            .get(namespace)
            .map_or(0, kind)
            .max(state.floor)
    }

    /// Returns whether a view of a revision may show an erased value of a namespace.
    pub fn outdate(&self, namespace: &str, revision: u64) -> bool {
        revision < self.last(namespace, |last| last.of_any_key)
    }

    /// Drops the values of the events before all keys of their namespace were erased.
    pub fn hide(&self, namespace: &str, mut found: Found) -> Found {
        let erased = self.last(namespace, |last| last.of_all_keys);
        let count = found.events.partition_point(|it| it.revision < erased);
        if count > 0 {
            let purge = Purge {
                namespace: namespace.to_owned(),
                key: None,
            };
            found.events[..count]
                .iter_mut()
                .for_each(|it| it.purge(&purge));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_namespace_stays_erased() {
        let (erasures, count) = (Erasures::default(), 2 * MAX_NAMESPACES as u64);
        let erased = |revision: u64| Erased {
            namespace: revision.to_string(),
            revision,
            is_whole: true,
        };
        erasures.add((1..=count).map(erased).collect());
        assert!(erasures.0.lock().namespaces.len() <= MAX_NAMESPACES);
        assert!((1..=count).all(|it| erasures.outdate(&it.to_string(), it - 1)));
        assert!(!erasures.outdate("other", count - 100));
    }
}
