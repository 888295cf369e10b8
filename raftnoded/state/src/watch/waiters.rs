//! The waiting watchers, indexed by key and prefix.
//!
//! A range of several keys waits under its prefix. If it has bounds, an event outside them may wake it, and its
//! search then finds nothing.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::Selection;
use crate::state_machine::{Event, EventKind};

/// The watchers of one key or prefix.
type Watchers = HashMap<u64, oneshot::Sender<u64>>;

/// All waiting watchers, by namespace.
#[derive(Default)]
pub(super) struct Waiters {
    spaces: HashMap<String, Space>,
    last: u64,
}

#[derive(Default)]
struct Space {
    keys: HashMap<Bytes, Watchers>,
    prefixes: HashMap<Bytes, Watchers>,
    /// The number of prefixes of each length. Only these lengths are looked up for a key.
    lengths: BTreeMap<usize, usize>,
}

pub(super) struct Ticket {
    pub(super) id: u64,
    /// Gets the revision of the first matching event, or 0 to search again.
    pub(super) woken: oneshot::Receiver<u64>,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.spaces.is_empty()
    }

    /// Adds a watcher.
    pub(super) fn enter(&mut self, selection: &Selection<'_>) -> Ticket {
        let prefix = Bytes::copy_from_slice(selection.keys.prefix());
        if selection.keys.as_key().is_some() {
            return self.enter_key(selection.namespace, prefix);
        }
        self.add(selection.namespace, |space| {
            if !space.prefixes.contains_key(&prefix) {
                *space.lengths.entry(prefix.len()).or_default() += 1;
            }
            space.prefixes.entry(prefix).or_default()
        })
    }

    /// Adds a watcher of one key, without copying the key.
    pub(super) fn enter_key(&mut self, namespace: &str, key: Bytes) -> Ticket {
        self.add(namespace, |space| space.keys.entry(key).or_default())
    }

    fn add(&mut self, namespace: &str, find: impl FnOnce(&mut Space) -> &mut Watchers) -> Ticket {
        self.last += 1;
        let (wake, woken) = oneshot::channel();
        let space = self.spaces.entry(namespace.to_owned()).or_default();
        find(space).insert(self.last, wake);
        Ticket {
            id: self.last,
            woken,
        }
    }

    /// Removes a watcher, unless it was woken.
    pub(super) fn leave(&mut self, selection: &Selection<'_>, id: u64) {
        let Some(space) = self.spaces.get_mut(selection.namespace) else {
            return;
        };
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

    fn wake(&mut self, event: &Event) {
        let Some(space) = self.spaces.get_mut(&*event.namespace) else {
            return;
        };
        if event.kind == EventKind::NamespaceDeleted {
            let space = self.spaces.remove(&*event.namespace).unwrap_or_default();
            space.wake_all(event.revision);
            return;
        }
        let key = event.key();
        if let Some(watchers) = space.keys.remove(key) {
            wake(watchers, event.revision);
        }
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

    /// Lets all watchers search again.
    pub(super) fn wake_all(&mut self) {
        for (_, space) in self.spaces.drain() {
            space.wake_all(0);
        }
    }
}

impl Space {
    fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.prefixes.is_empty()
    }

    fn take_prefix(&mut self, prefix: &[u8]) -> Option<Watchers> {
        let watchers = self.prefixes.remove(prefix)?;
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
    for waiter in watchers.into_values() {
        let _ = waiter.send(revision);
    }
}
