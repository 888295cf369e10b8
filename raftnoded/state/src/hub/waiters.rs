//! The waiting watchers, indexed by key and prefix.
//!
//! An event must find its watchers without a look at all others. So each namespace has a map of keys, a map of prefixes,
//! and the lengths of those prefixes. With watchers of `a/` and `jobs/`, the lengths are 2 and 5. An event for `jobs/17`
//! then looks up that key, and the prefixes `jo` and `jobs/`.
//!
//! Waking a watcher also removes it. It enters again if its next search finds nothing.
//!
//! A range of several keys waits under its prefix. If it has bounds, an event outside them may wake it, and its
//! search then finds nothing.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use super::Selection;
use crate::state_machine::{Event, EventKind};

/// The watchers of one key or prefix.
type Watchers = HashMap<u64, Waker>;

/// How a watcher learns the revision from which it must search again.
enum Waker {
    Own(oneshot::Sender<u64>),
    /// A queue that many watchers share, and the name of this one.
    Shared(mpsc::UnboundedSender<Woken>, i64),
}

/// Tells that a [parked](super::Hub::search_or_park) watcher must search again.
#[derive(Clone, Copy, Debug)]
pub struct Woken {
    /// The name that its owner gave it.
    pub name: i64,
    /// The ticket that has ended.
    pub ticket: u64,
    /// It has no events before this revision, unless it waited for a large change.
    pub revision: u64,
}

/// All waiting watchers, by namespace.
#[derive(Default)]
pub(super) struct Waiters {
    spaces: HashMap<String, Space>,
    /// The id of the last ticket.
    last: u64,
}

/// The waiting watchers of one namespace.
#[derive(Default)]
struct Space {
    keys: HashMap<Bytes, Watchers>,
    prefixes: HashMap<Bytes, Watchers>,
    /// The number of prefixes of each length. Only these lengths are looked up for a key.
    lengths: BTreeMap<usize, usize>,
}

/// The registration of a watcher. It serves for one wake-up.
pub(super) struct Ticket {
    pub(super) id: u64,
    /// Gets a revision before which there is no matching event.
    pub(super) woken: oneshot::Receiver<u64>,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.spaces.is_empty()
    }

    /// Adds a watcher.
    pub(super) fn enter(&mut self, selection: &Selection<'_>) -> Ticket {
        let (wake, woken) = oneshot::channel();
        let id = self.add_range(selection, Waker::Own(wake));
        Ticket { id, woken }
    }

    /// Adds a watcher of one key, without copying the key.
    pub(super) fn enter_key(&mut self, namespace: &str, key: Bytes) -> Ticket {
        let (wake, woken) = oneshot::channel();
        let id = self.add(namespace, Waker::Own(wake), |space| {
            space.keys.entry(key).or_default()
        });
        Ticket { id, woken }
    }

    /// Adds a watcher that is woken through a queue. Returns the id of its ticket.
    pub(super) fn enter_queued(
        &mut self,
        selection: &Selection<'_>,
        queue: mpsc::UnboundedSender<Woken>,
        name: i64,
    ) -> u64 {
        self.add_range(selection, Waker::Shared(queue, name))
    }

    fn add_range(&mut self, selection: &Selection<'_>, waker: Waker) -> u64 {
        let prefix = Bytes::copy_from_slice(selection.keys.prefix());
        self.add(selection.namespace, waker, |space| {
            if selection.keys.as_key().is_some() {
                return space.keys.entry(prefix).or_default();
            }

            // Count the length of a new prefix, so that events look it up.
            if !space.prefixes.contains_key(&prefix) {
                *space.lengths.entry(prefix.len()).or_default() += 1;
            }
            space.prefixes.entry(prefix).or_default()
        })
    }

    /// Adds a watcher to the group that `find` chooses. Returns the id of its ticket.
    fn add(
        &mut self,
        namespace: &str,
        waker: Waker,
        find: impl FnOnce(&mut Space) -> &mut Watchers,
    ) -> u64 {
        self.last += 1;
        let space = self.spaces.entry(namespace.to_owned()).or_default();
        find(space).insert(self.last, waker);
        self.last
    }

    /// Removes a watcher, unless it was woken.
    pub(super) fn leave(&mut self, selection: &Selection<'_>, id: u64) {
        let Some(space) = self.spaces.get_mut(selection.namespace) else {
            return;
        };

        // Remove each map that becomes empty, so that a watcher leaves no memory behind.
        let was_last = |watchers: &mut Watchers| {
            watchers.remove(&id);
            watchers.is_empty()
        };
        let prefix = selection.keys.prefix();
        if let Some(key) = selection.keys.as_key() {
            if space.keys.get_mut(key).is_some_and(was_last) {
                space.keys.remove(key);
            }
        } else if space.prefixes.get_mut(prefix).is_some_and(was_last) {
            space.take_prefix(prefix);
        }

        if space.is_empty() {
            self.spaces.remove(selection.namespace);
        }
    }

    /// Wakes the watchers of events.
    pub(super) fn wake_each(&mut self, events: &[Event]) {
        if !self.is_empty() {
            events.iter().for_each(|event| self.wake(event));
        }
    }

    /// Wakes and removes the watchers of one event.
    fn wake(&mut self, event: &Event) {
        let Some(space) = self.spaces.get_mut(&*event.namespace) else {
            return;
        };

        // The deletion of a namespace concerns all of its watchers.
        if event.kind == EventKind::NamespaceDeleted {
            let space = self.spaces.remove(&*event.namespace).unwrap_or_default();
            space.wake_all(event.revision);
            return;
        }

        let key = event.key();
        if let Some(watchers) = space.keys.remove(key) {
            wake(watchers, event.revision);
        }

        // Try each prefix of the key whose length is watched. Copy the lengths first, because the loop removes some.
        let lengths: Vec<usize> = space
            .lengths
            .range(..=key.len())
            .map(|(length, _)| *length)
            .collect();
        for length in lengths {
            if let Some(watchers) = space.take_prefix(&key[..length]) {
                wake(watchers, event.revision);
            }
        }

        if space.is_empty() {
            self.spaces.remove(&*event.namespace);
        }
    }

    /// Lets all watchers search again, from a revision on.
    pub(super) fn wake_all(&mut self, revision: u64) {
        for (_, space) in self.spaces.drain() {
            space.wake_all(revision);
        }
    }
}

impl Space {
    fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.prefixes.is_empty()
    }

    /// Removes and returns the watchers of a prefix.
    fn take_prefix(&mut self, prefix: &[u8]) -> Option<Watchers> {
        let watchers = self.prefixes.remove(prefix)?;
        debug_assert!(
            self.lengths.contains_key(&prefix.len()),
            "the length of each watched prefix is counted"
        );

        if let Some(count) = self.lengths.get_mut(&prefix.len()) {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
        }
        Some(watchers)
    }

    fn wake_all(self, revision: u64) {
        for watchers in self.keys.into_values().chain(self.prefixes.into_values()) {
            wake(watchers, revision);
        }
    }
}

fn wake(watchers: Watchers, revision: u64) {
    for (ticket, waker) in watchers {
        // Ignore a failed send. It only means that the watcher is gone.
        match waker {
            Waker::Own(own) => drop(own.send(revision)),
            Waker::Shared(queue, name) => drop(queue.send(Woken {
                name,
                ticket,
                revision,
            })),
        }
    }
}
