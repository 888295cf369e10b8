//! Recent changes, and the watchers that wait for more. [`channels`] has the subscribers of messages,
//! [`ledger`] the credit of recent pops, [`recent`] the changes that abort transactions, and [`bookmarks`] the
//! positions of scans.
//!
//! The state machine publishes events after each write. [`Hub::poll`] returns matching events, or
//! waits for one. Nothing is kept for a watcher between two polls. A task with many watchers uses
//! [`Hub::search_or_park`] instead.
//!
//! # Example
//!
//! A watcher of the prefix `a/` has seen everything before revision 7:
//!
//! | step | what the hub does |
//! | --- | --- |
//! | The watcher polls from 7. | It finds no event, and registers the watcher under `a/`. |
//! | Revision 7 puts `b/1`. | It keeps the event, and wakes nobody. |
//! | Revision 8 puts `a/1`. | It keeps the event, and wakes the watcher. |
//! | The poll continues at 8. | It returns the event, and a cursor at 9 for the next poll. |
//!
//! The end of the search and the registration happen under one lock. So no event can be published between them.
//!
//! # Invariants
//!
//! ```text
//! floor <= revision of the oldest event kept <= revision of the newest <= published
//! ```
//!
//! - Every event with a revision above `floor` is here, in the order of the log. A poll from a
//!   lower revision gets [`Compacted`], never a gap.
//! - A poll does not pass one of the [`large_changes`] that may have events for it.
//! - An event is here only after the state shows it.
//! - An event wakes only the watchers of its key and of its prefixes, by map lookups.
//!
//! # Caveats
//!
//! - The events are in memory. After a restart, there are only those that the log replays.
//! - A revision with more events than fit is not kept. Its watchers get `Compacted`.
//! - The service then reads the history of the namespace, if it has one.

mod bookmarks;
mod channels;
mod erased;
mod guard;
mod history;
mod large_changes;
mod ledger;
mod recent;
#[cfg(test)]
mod tests;
mod waiters;

use std::{sync::Arc, time::Instant};

use common::types::Cursor;
use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::mpsc, time::timeout_at};

use crate::state_machine::{Event, EventKind, KeyRange, LargeChangeEvents, Purge};
pub use bookmarks::Bookmarks;
pub use channels::{Channels, Lost, Subscriber, Topic, joint_space, kind_of, space_includes};
pub use erased::Erasures;
pub use guard::Guard;
use history::{History, Progress, Search};
pub use ledger::{Credit, Ledger};
pub use recent::RecentChanges;
pub use waiters::Woken;
use waiters::{Ticket, Waiters};

/// The most events that a search passes while it holds the lock. Writers wait for that long.
const PIECE: usize = 2048;

/// The keys of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selection<'a> {
    /// The namespace.
    pub namespace: &'a str,
    /// The keys in it.
    pub keys: KeyRange<'a>,
}

impl Selection<'_> {
    fn includes(&self, event: &Event) -> bool {
        *event.namespace == *self.namespace
            && (event.kind == EventKind::NamespaceDeleted || self.keys.contains(event.key()))
    }
}

/// The requested events are no longer available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compacted {
    /// The oldest revision from which a watch can resume.
    pub oldest: u64,
}

/// Limits what one poll returns.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub events: usize,
    pub bytes: usize,
}

/// The result of a poll.
#[derive(Debug)]
pub struct Found {
    pub events: Vec<Event>,
    /// Where the next poll continues.
    pub next: Cursor,
}

/// The place of a watcher that waits for a [`Woken`]. Its owner must [unpark](Hub::unpark) it to stop earlier.
#[derive(Clone, Copy, Debug)]
pub struct Parked {
    /// See [`Woken::ticket`].
    pub ticket: u64,
    /// Whether it waits for a large change. If not, it has seen all published events.
    pub is_blocked: bool,
}

/// The history and the watchers.
#[derive(Clone)]
pub struct Hub {
    state: Arc<Mutex<State>>,
    channels: Channels,
    ledger: Ledger,
    erasures: Erasures,
    bookmarks: Bookmarks,
    recent: RecentChanges,
}

struct State {
    /// The recent events in memory. This is not the stored history of a namespace.
    history: History,
    waiters: Waiters,
    /// The registrations of each [`Guard`].
    guards: Waiters,
    /// The last published index.
    published: u64,
}

impl Hub {
    /// Keeps about `budget` bytes of events after the index `applied`.
    pub fn new(budget: usize, applied: u64) -> Self {
        let state = State {
            history: History::new(budget, applied),
            waiters: Waiters::default(),
            guards: Waiters::default(),
            published: applied,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            channels: Channels::new(budget),
            ledger: Ledger::default(),
            erasures: Erasures::default(),
            bookmarks: Bookmarks::default(),
            recent: RecentChanges::new(applied),
        }
    }

    /// Gives the messages of a new hub `max_bytes`, instead of as much as the events.
    #[must_use]
    pub fn with_messages(self, max_bytes: usize) -> Self {
        Self {
            channels: Channels::new(max_bytes),
            ..self
        }
    }

    /// Returns the subscribers. Their messages are apart from the events, and displace none.
    pub fn channels(&self) -> &Channels {
        &self.channels
    }

    /// Returns the credit of recently popped jobs.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns when namespaces have erased values. The events of a poll still have them.
    pub fn erasures(&self) -> &Erasures {
        &self.erasures
    }

    /// Returns the positions of recent scans.
    pub fn bookmarks(&self) -> &Bookmarks {
        &self.bookmarks
    }

    /// Returns the scopes of the latest changes.
    pub fn recent(&self) -> &RecentChanges {
        &self.recent
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the size of the events that the history can hold.
    pub fn capacity(&self) -> usize {
        self.state().history.budget()
    }

    /// Returns whether a watcher or a guard waits for a change.
    pub fn is_awaited(&self) -> bool {
        let state = self.state();
        !state.waiters.is_empty() || !state.guards.is_empty()
    }

    /// Returns whether a search from a revision on would pass many events.
    pub fn is_far(&self, revision: u64) -> bool {
        self.state().history.count_from(revision) > PIECE
    }

    /// Publishes the events up to the index `applied`, and the progress of large changes.
    pub fn publish(&self, applied: u64, events: Vec<Event>, large: LargeChangeEvents) {
        let mut state = self.state();

        // When a large change starts or ends, all watchers must search again. Wake them before any event does, because a
        // watcher that an event wakes skips all earlier revisions.
        if !large.started.is_empty() || !large.completed.is_empty() {
            let first_new = state.published + 1;
            state.waiters.wake_all(first_new);
        }

        // Hold the events of large changes back until they are complete. Guards need no order, so wake them now.
        for (revision, namespace, target) in large.started {
            state.history.large.start(revision, namespace, target);
        }
        state.guards.wake_each(&large.events);
        let budget = state.history.budget();
        for event in large.events {
            state.history.large.add(event, budget);
        }

        // Publish the ordinary events. A woken watcher needs the lock for its search, so it will find them.
        state.published = applied;
        state.waiters.wake_each(&events);
        state.guards.wake_each(&events);
        state.history.push(events);

        for revision in large.completed {
            state.history.complete_large(revision);
        }
    }

    /// Drops purged values. The events stay, and tell that they lack them.
    pub fn purge(&self, purge: &Purge) {
        self.state().history.purge(purge);
    }

    /// Continues after the index `applied`, when the events up to it are unknown or too many.
    pub fn skip_to(&self, applied: u64) {
        self.recent.skip_to(applied);

        let mut state = self.state();
        let first_skipped = state.published + 1;
        state.published = applied;
        bug!(SilentGap, return);

        // Let everyone search again from the start of the gap. A watcher then gets `Compacted` instead of missing events.
        state.history.forget(applied);
        state.waiters.wake_all(first_skipped);
        state.guards.wake_all(first_skipped);
    }

    /// Returns the oldest revision from which a watch can resume, and the bytes of the events.
    #[cfg(test)]
    fn extent(&self) -> (u64, usize) {
        let state = self.state();
        (state.history.floor() + 1, state.history.bytes())
    }

    /// Returns the events of a selection from a position on, or waits for the first one.
    pub async fn poll(
        &self,
        selection: &Selection<'_>,
        from: Cursor,
        bounds: Bounds,
        until: Instant,
    ) -> Result<Found, Compacted> {
        let mut search = Search::new(selection, from, bounds);
        loop {
            // Search the kept events. If there are none and time is left, register the watcher under the same lock.
            let register = |search: &Search<'_>, waiters: &mut Waiters, is_blocked| {
                if search.has_events() || Instant::now() >= until {
                    return None;
                }
                Some(Waiting {
                    hub: self,
                    selection,
                    ticket: waiters.enter(selection),
                    is_blocked,
                })
            };
            let Some(mut waiting) = self.search(&mut search, register).await?.flatten() else {
                return Ok(search.found());
            };

            // Wait, and then search again. The revisions before the one that woke the watcher have nothing for it.
            match timeout_at(until.into(), waiting.woken()).await {
                Ok(revision) => search.skip_to(revision),
                Err(_) => return Ok(search.found()),
            }
        }
    }

    /// Returns the events of a selection from a position on. If no others follow yet, it parks the watcher. The next
    /// matching event then sends the watcher's `name` to the `queue`.
    ///
    /// That happens before the event's revision counts as [published](Self::published). So a task that reads that
    /// number, and then empties the queue, knows each watcher that lags behind it.
    pub async fn search_or_park(
        &self,
        selection: &Selection<'_>,
        from: Cursor,
        bounds: Bounds,
        (queue, name): (&mpsc::UnboundedSender<Woken>, i64),
    ) -> Result<(Found, Option<Parked>), Compacted> {
        let mut search = Search::new(selection, from, bounds);
        let park = |_: &Search<'_>, waiters: &mut Waiters, is_blocked| Parked {
            ticket: waiters.enter_queued(selection, queue.clone(), name),
            is_blocked,
        };
        let parked = self.search(&mut search, park).await?;
        Ok((search.found(), parked))
    }

    /// Removes a parked watcher.
    pub fn unpark(&self, selection: &Selection<'_>, parked: Parked) {
        self.state().waiters.leave(selection, parked.ticket);
    }

    /// Searches until the limits are reached, or until the last event. It then calls `at_end` before any other event is
    /// published, and tells it whether a large change blocks the search.
    async fn search<'s, T>(
        &self,
        search: &mut Search<'s>,
        at_end: impl FnOnce(&Search<'s>, &mut Waiters, bool) -> T,
    ) -> Result<Option<T>, Compacted> {
        loop {
            // Search one piece at a time. The block releases the lock before the await.
            {
                let mut state = self.state();
                match state.history.look(search, PIECE)? {
                    Progress::More => {}
                    Progress::Full => return Ok(None),
                    Progress::Blocked => return Ok(Some(at_end(search, &mut state.waiters, true))),
                    Progress::End => {
                        search.pass(state.published);
                        return Ok(Some(at_end(search, &mut state.waiters, false)));
                    }
                }
            }

            // Yield between the pieces, so that a long search does not delay writers.
            tokio::task::yield_now().await;
        }
    }
}

/// A waiting watcher. It is removed when this is dropped.
struct Waiting<'a> {
    hub: &'a Hub,
    selection: &'a Selection<'a>,
    ticket: Ticket,
    /// Whether it waits for a large change, whose events come before those that may wake it.
    is_blocked: bool,
}

impl Waiting<'_> {
    /// Returns a revision before which there is no matching event.
    async fn woken(&mut self) -> u64 {
        let revision = (&mut self.ticket.woken).await.unwrap_or(0);

        // A blocked watcher must skip nothing, because the large change precedes the revision that woke it.
        if self.is_blocked { 0 } else { revision }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut state = self.hub.state();
        state.waiters.leave(self.selection, self.ticket.id);
    }
}
