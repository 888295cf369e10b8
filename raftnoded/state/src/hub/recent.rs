//! The scopes of the latest changes.
//!
//! The leader asks them whether a watched key has changed while its transaction was on the way. Unlike the events for
//! watchers, they include each new expiry, and take a fixed amount of memory.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::RangeInclusive,
    sync::Arc,
};

use parking_lot::Mutex;

use crate::state_machine::{Applied, Scope};

/// The number of changes that are kept. They take 1 MiB.
const CAPACITY: usize = 1 << 16;

/// The latest changes that this member has applied.
#[derive(Clone)]
pub struct RecentChanges(Arc<Mutex<Window>>);

/// It has each change with a revision above `floor`, up to `applied`.
struct Window {
    /// The revisions and scopes, in the order of the log.
    changes: VecDeque<(u64, Scope)>,
    floor: u64,
    applied: u64,
}

impl Window {
    fn after(applied: u64) -> Self {
        Self {
            changes: VecDeque::new(),
            floor: applied,
            applied,
        }
    }
}

impl RecentChanges {
    pub(super) fn new(applied: u64) -> Self {
        Self(Arc::new(Mutex::new(Window::after(applied))))
    }

    /// Adds the changes of the entries up to an index.
    pub fn add(&self, index: u64, applied: &Applied) {
        let mut changes = Vec::from_iter(applied.changes());
        changes.sort_unstable_by_key(|(revision, _)| *revision);

        let mut window = self.0.lock();
        for change in changes {
            if window.changes.len() == CAPACITY
                && let Some((revision, _)) = window.changes.pop_front()
            {
                window.floor = window.floor.max(revision);
            }
            window.changes.push_back(change);
        }
        window.applied = index;
    }

    /// Notes that the changes up to an index are unknown, unless they were added.
    pub(super) fn skip_to(&self, index: u64) {
        let mut window = self.0.lock();
        if window.applied < index {
            *window = Window::after(index);
        }
    }

    /// Returns whether some revisions have a change with one of these scopes, or are not all known.
    pub fn may_include(&self, revisions: RangeInclusive<u64>, scopes: &BTreeSet<Scope>) -> bool {
        let window = self.0.lock();
        if *revisions.start() <= window.floor || *revisions.end() > window.applied {
            return true;
        }

        let latest_first = window.changes.iter().rev();
        latest_first
            .take_while(|(revision, _)| revision >= revisions.start())
            .any(|(_, scope)| scopes.contains(scope))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_revision_counts_as_a_change() {
        let (recent, scopes) = (RecentChanges::new(5), BTreeSet::new());
        recent.add(7, &Applied::default());
        assert!(!recent.may_include(6..=7, &scopes));
        assert!(recent.may_include(5..=7, &scopes) && recent.may_include(6..=8, &scopes));

        // One change more than fits displaces revision 8.
        let last = 8 + CAPACITY as u64;
        for index in 8..=last {
            let applied = Applied {
                skipped: Some(index),
                ..Applied::default()
            };
            recent.add(index, &applied);
        }
        assert!(recent.may_include(8..=last, &scopes) && !recent.may_include(9..=last, &scopes));

        recent.skip_to(last + 1);
        assert!(recent.may_include(last + 1..=last + 1, &scopes));
    }
}
