//! The latest events, limited in bytes.

use std::collections::VecDeque;

use raftnoded_base::engine::prefetch;

use super::{Bounds, Compacted, Cursor, Found, Selection, large_changes::LargeChanges};
use crate::state_machine::{Event, Purge};

/// Events in the order of the log, oldest first.
pub(super) struct History {
    events: VecDeque<Event>,
    /// The number of the first event. All events are numbered.
    first: u64,
    bytes: usize,
    budget: usize,
    /// All events with a higher revision are here.
    floor: u64,
    /// The exceptions to that.
    pub(super) large: LargeChanges,
    /// How often events were inserted before others, which changes the numbers of those.
    insertions: u64,
}

/// The result of one step of a search.
pub(super) enum Progress {
    More,
    /// The limits are reached.
    Full,
    End,
    /// The next events belong to a running large change.
    Blocked,
}

impl History {
    pub(super) fn new(budget: usize, floor: u64) -> Self {
        Self {
            events: VecDeque::new(),
            first: 0,
            bytes: 0,
            budget,
            floor,
            large: LargeChanges::default(),
            insertions: 0,
        }
    }

    pub(super) fn budget(&self) -> usize {
        self.budget
    }

    #[cfg(test)]
    pub(super) fn floor(&self) -> u64 {
        self.floor
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.events.capacity()
    }

    /// Returns the number of kept events from a revision on.
    pub(super) fn count_from(&self, revision: u64) -> usize {
        self.events.len() - self.events.partition_point(|it| it.revision < revision)
    }

    pub(super) fn push(&mut self, events: Vec<Event>) {
        // About as many events are dropped as are added.
        let oldest = self.events.iter().take(events.len());
        prefetch::counts(oldest.flat_map(|it| it.new.iter().chain(&it.old)));
        for event in events {
            if event.revision <= self.floor {
                // The revision is larger than the history.
                self.first += 1;
                continue;
            }
            self.bytes += event.size();
            self.events.push_back(event);
            while self.bytes > self.budget {
                self.drop_oldest();
            }
        }
        self.large.forget(self.floor);
    }

    /// Puts the events of a large change before those of later revisions.
    pub(super) fn complete_large(&mut self, revision: u64) {
        let Some(mut events) = self.large.complete(revision) else {
            return;
        };
        let start = self
            .events
            .partition_point(|event| event.revision < revision);
        for later in self.events.drain(start..) {
            self.bytes -= later.size();
            events.push(later);
        }
        self.insertions += 1;
        self.push(events);
    }

    /// Drops a whole revision. The rest of it would look complete.
    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.events.front() {
            self.floor = oldest.revision;
        }
        while let Some(oldest) = self.events.front()
            && oldest.revision <= self.floor
        {
            self.bytes -= oldest.size();
            self.first += 1;
            self.events.pop_front();
        }
    }

    pub(super) fn purge(&mut self, purge: &Purge) {
        self.large.events_mut().for_each(|event| event.purge(purge));
        for event in &mut self.events {
            self.bytes -= event.size();
            event.purge(purge);
            self.bytes += event.size();
        }
    }

    /// Forgets everything; what happened up to `floor` was not seen here.
    pub(super) fn forget(&mut self, floor: u64) {
        self.first += self.events.len() as u64;
        self.events.clear();
        self.bytes = 0;
        self.floor = floor;
        self.large.forget(floor);
    }

    /// Continues a search over at most `piece` events.
    pub(super) fn look(
        &self,
        search: &mut Search<'_>,
        piece: usize,
    ) -> Result<Progress, Compacted> {
        if std::mem::replace(&mut search.insertions, self.insertions) != self.insertions
            && search.at.take().is_some()
        {
            if search.has_events() {
                return Ok(Progress::Full);
            }
            search.current = Cursor::at(search.current.revision);
        }
        let lost = match search.at {
            Some(at) => at < self.first,
            None => search.current.revision <= self.floor,
        };
        if lost {
            // The events found so far are complete. The next poll gets `Compacted`.
            if search.has_events() {
                return Ok(Progress::Full);
            }
            return Err(Compacted {
                oldest: self.floor + 1,
            });
        }
        let start = match search.at {
            Some(at) => usize::try_from(at - self.first).unwrap_or(usize::MAX),
            None => {
                let revision = search.current.revision;
                self.events
                    .partition_point(|event| event.revision < revision)
            }
        };
        let rest = self.events.range(start.min(self.events.len())..);
        let barrier = self
            .large
            .barrier(search.selection, search.current.revision);
        let rest = rest.take_while(|event| barrier.is_none_or(|it| event.revision < it.revision));
        for (looked, event) in rest.enumerate() {
            if looked == piece {
                search.at = Some(self.first + (start + looked) as u64);
                return Ok(Progress::More);
            }
            search.take(event);
            if search.is_full() {
                return Ok(Progress::Full);
            }
        }
        search.at = None;
        let Some(barrier) = barrier else {
            return Ok(Progress::End);
        };
        search.skip_to(barrier.revision);
        match (barrier.is_running, search.has_events()) {
            (true, _) => Ok(Progress::Blocked),
            // Nothing would wake a watcher that waits here.
            (false, true) => Ok(Progress::Full),
            (false, false) => Err(Compacted {
                oldest: barrier.revision + 1,
            }),
        }
    }
}

/// The search of one poll.
pub(super) struct Search<'a> {
    selection: &'a Selection<'a>,
    from: Cursor,
    bounds: Bounds,
    /// The position after the last event that was checked.
    current: Cursor,
    /// The number of the next event. If `None`, it is found by revision.
    at: Option<u64>,
    /// The insertions into the history when that number was taken.
    insertions: u64,
    events: Vec<Event>,
    bytes: usize,
}

impl<'a> Search<'a> {
    pub(super) fn new(selection: &'a Selection<'a>, from: Cursor, bounds: Bounds) -> Self {
        Self {
            selection,
            from,
            bounds,
            current: Cursor::at(from.revision),
            at: None,
            insertions: 0,
            events: Vec::new(),
            bytes: 0,
        }
    }

    fn take(&mut self, event: &Event) {
        if event.revision > self.current.revision {
            self.current = Cursor::at(event.revision);
        }
        if !self.selection.includes(event) {
            return;
        }
        self.current.seen += 1;
        // An earlier poll may have returned some events of this revision.
        if self.current > self.from {
            self.bytes += event.size();
            self.events.push(event.clone());
        }
    }

    fn is_full(&self) -> bool {
        self.events.len() >= self.bounds.events || self.bytes >= self.bounds.bytes
    }

    pub(super) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Notes that everything up to an index was checked.
    pub(super) fn pass(&mut self, published: u64) {
        self.skip_to(published + 1);
    }

    pub(super) fn skip_to(&mut self, revision: u64) {
        if revision > self.current.revision {
            self.current = Cursor::at(revision);
        }
    }

    pub(super) fn found(self) -> Found {
        Found {
            next: self.current.max(self.from),
            events: self.events,
        }
    }
}
