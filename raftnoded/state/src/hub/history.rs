//! The latest events, limited in bytes.
//!
//! This is a queue in memory, for all namespaces. It is not the stored history of a namespace.
//!
//! Events leave the queue in whole revisions, and the *floor* rises to the last revision that has left. With a floor of 6:
//!
//! ```text
//! number     40   41   42   43
//! revision    7    7    8   11
//! ```
//!
//! A watch can start here at revision 7 or later. A [`Search`] finds its start by revision. It releases the lock between
//! its steps, and then continues by number, which stays valid while older events leave.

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
    /// The step has used up its piece, and more events follow.
    More,
    /// The search must return its events: it has reached its limits, or cannot continue.
    Full,
    /// The search has seen all events.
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
        self.events.len() - self.index_of(revision)
    }

    /// Returns the index of the first event that has this revision or a later one.
    fn index_of(&self, revision: u64) -> usize {
        self.events
            .partition_point(|event| event.revision < revision)
    }

    /// Appends events, and drops the oldest revisions that exceed the budget.
    pub(super) fn push(&mut self, events: Vec<Event>) {
        // About as many events are dropped as are added. Prefetch their reference counts, which the drop must change.
        let oldest = self.events.iter().take(events.len());
        prefetch::counts(oldest.flat_map(|event| event.new.iter().chain(&event.old)));

        for event in events {
            // A revision that exceeds the whole budget has raised the floor to itself. Drop its remaining events, too.
            if event.revision <= self.floor {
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

        // Take the later events out, and push them again behind those of the large change.
        let start = self.index_of(revision);
        for later in self.events.drain(start..) {
            self.bytes -= later.size();
            events.push(later);
        }
        self.insertions += 1;
        self.push(events);
    }

    /// Drops the oldest revision. It must go as a whole, because a watcher would take a part of it for all of it.
    fn drop_oldest(&mut self) {
        debug_assert!(!self.events.is_empty(), "only kept events take bytes");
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
        // The insertion of a large change renumbers the events, so a search cannot continue by its number. Let it return
        // what it has found, or else start its current revision again.
        let is_renumbered = search.insertions != self.insertions;
        search.insertions = self.insertions;
        if is_renumbered && search.at.take().is_some() {
            if search.has_events() {
                return Ok(Progress::Full);
            }
            search.current = Cursor::at(search.current.revision);
        }

        // The next event may have been dropped. The events found so far have no gap, so return them first. The next poll
        // then gets `Compacted`.
        let is_lost = match search.at {
            Some(at) => at < self.first,
            None => search.current.revision <= self.floor,
        };
        if is_lost {
            if search.has_events() {
                return Ok(Progress::Full);
            }
            return Err(Compacted {
                oldest: self.floor + 1,
            });
        }

        // Select the events from the position of the search up to the first large change that has some of its keys.
        let start = match search.at {
            Some(at) => usize::try_from(at - self.first).unwrap_or(usize::MAX),
            None => self.index_of(search.current.revision),
        };
        let barrier = self
            .large
            .barrier(search.selection, search.current.revision);
        let rest = self.events.range(start.min(self.events.len())..);
        let reachable = rest
            .take_while(|event| barrier.is_none_or(|barrier| event.revision < barrier.revision));

        for (looked, event) in reachable.enumerate() {
            if looked == piece {
                search.at = Some(self.first + (start + looked) as u64);
                return Ok(Progress::More);
            }

            search.take(event);
            if search.is_full() {
                return Ok(Progress::Full);
            }
        }

        // The search has reached the last event, or the barrier.
        search.at = None;
        let Some(barrier) = barrier else {
            return Ok(Progress::End);
        };
        search.skip_to(barrier.revision);

        // Wait only for a running change. A complete one is a barrier because its events were too many to keep, so nothing
        // would wake the watcher.
        match (barrier.is_running, search.has_events()) {
            (true, _) => Ok(Progress::Blocked),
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

    /// Moves the search past an event, and keeps the event if the watcher needs it.
    fn take(&mut self, event: &Event) {
        self.skip_to(event.revision);
        if !self.selection.includes(event) {
            return;
        }

        // A search starts at the beginning of its revision. Skip the events that an earlier poll has returned from it.
        self.current.seen += 1;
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

    /// Notes that the revisions before this one have no further events for the search. It never moves back.
    pub(super) fn skip_to(&mut self, revision: u64) {
        if revision > self.current.revision {
            self.current = Cursor::at(revision);
        }
    }

    /// Ends the search. The cursor for the next poll is never before the one that this poll has got.
    pub(super) fn found(self) -> Found {
        Found {
            next: self.current.max(self.from),
            events: self.events,
        }
    }
}
