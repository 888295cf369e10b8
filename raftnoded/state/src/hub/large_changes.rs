//! The events of [large changes](crate::state_machine::LargeChange).
//!
//! They arrive after those of later revisions. So the watchers of their keys wait before the revision of the large
//! change, and get its events when it is complete. Other watchers continue.

use std::collections::BTreeMap;

use common::types::WatchTarget;

use super::Selection;
use crate::state_machine::Event;

/// The large changes whose events are not among the others, by revision.
#[derive(Default)]
pub(super) struct LargeChanges(BTreeMap<u64, Pending>);

struct Pending {
    namespace: String,
    target: WatchTarget,
    /// `None` if they were too many.
    events: Option<Vec<Event>>,
    bytes: usize,
    is_running: bool,
}

/// A revision that a watcher cannot pass.
#[derive(Clone, Copy)]
pub(super) struct Barrier {
    pub revision: u64,
    /// Whether the large change still runs. If not, it is a barrier because its events were too many to keep.
    pub is_running: bool,
}

impl LargeChanges {
    pub(super) fn start(&mut self, revision: u64, namespace: String, target: WatchTarget) {
        let pending = Pending {
            namespace,
            target,
            events: Some(Vec::new()),
            bytes: 0,
            is_running: true,
        };
        self.0.insert(revision, pending);
    }

    /// Keeps an event, unless those of all large changes would exceed `budget`.
    pub(super) fn add(&mut self, event: Event, budget: usize) {
        let total: usize = self.0.values().map(|large| large.bytes).sum();
        if let Some(large) = self.0.get_mut(&event.revision)
            && let Some(events) = &mut large.events
        {
            // A part of the events is of no use, so drop all of them. Watchers of these keys then get `Compacted`.
            if total + event.size() > budget {
                (large.events, large.bytes) = (None, 0);
            } else {
                large.bytes += event.size();
                events.push(event);
            }
        }
    }

    /// Ends a large change. Returns its events if all were kept.
    pub(super) fn complete(&mut self, revision: u64) -> Option<Vec<Event>> {
        let large = self.0.get_mut(&revision)?;
        large.is_running = false;

        // A change that has lost its events stays here as a barrier, so that no watcher passes it unaware.
        let events = large.events.take()?;
        self.0.remove(&revision);
        Some(events)
    }

    /// Forgets the large changes up to a revision.
    pub(super) fn forget(&mut self, floor: u64) {
        self.0.retain(|revision, _| *revision > floor);
    }

    pub(super) fn events_mut(&mut self) -> impl Iterator<Item = &mut Event> {
        self.0
            .values_mut()
            .flat_map(|large| large.events.iter_mut().flatten())
    }

    /// Returns the first large change from a revision on that has keys of a selection.
    pub(super) fn barrier(&self, selection: &Selection<'_>, from: u64) -> Option<Barrier> {
        let (&revision, large) = self.0.range(from..).find(|(_, large)| {
            large.namespace == selection.namespace
                && selection.keys.overlaps((&large.target).into())
        })?;
        Some(Barrier {
            revision,
            is_running: large.is_running,
        })
    }
}
