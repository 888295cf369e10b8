//! The events of [jobs](crate::state_machine::LargeChange).
//!
//! They arrive after those of later revisions. So the watchers of their keys wait before the revision of the job, and
//! get its events when it is complete. Other watchers continue.

use std::collections::BTreeMap;

use common::types::WatchTarget;

use super::Selection;
use crate::state_machine::Event;

/// The jobs whose events are not among the others, by revision.
#[derive(Default)]
pub(super) struct Jobs(BTreeMap<u64, Pending>);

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
    /// If the job is complete, its events were too many.
    pub is_running: bool,
}

impl Jobs {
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

    /// Keeps an event, unless those of all jobs would exceed `budget`.
    pub(super) fn add(&mut self, event: Event, budget: usize) {
        let total: usize = self.0.values().map(|job| job.bytes).sum();
        if let Some(job) = self.0.get_mut(&event.revision)
            && let Some(events) = &mut job.events
        {
            if total + event.size() > budget {
                (job.events, job.bytes) = (None, 0);
            } else {
                job.bytes += event.size();
                events.push(event);
            }
        }
    }

    /// Ends a job. Returns its events if all were kept.
    pub(super) fn complete(&mut self, revision: u64) -> Option<Vec<Event>> {
        let job = self.0.get_mut(&revision)?;
        job.is_running = false;
        let events = job.events.take()?;
        self.0.remove(&revision);
        Some(events)
    }

    /// Forgets the jobs up to a revision.
    pub(super) fn forget(&mut self, floor: u64) {
        self.0.retain(|revision, _| *revision > floor);
    }

    pub(super) fn events_mut(&mut self) -> impl Iterator<Item = &mut Event> {
        self.0
            .values_mut()
            .flat_map(|job| job.events.iter_mut().flatten())
    }

    /// Returns the first job from a revision on that has keys of a selection.
    pub(super) fn barrier(&self, selection: &Selection<'_>, from: u64) -> Option<Barrier> {
        let (&revision, job) = self.0.range(from..).find(|(_, job)| {
            job.namespace == selection.namespace && selection.keys.overlaps((&job.target).into())
        })?;
        Some(Barrier {
            revision,
            is_running: job.is_running,
        })
    }
}
