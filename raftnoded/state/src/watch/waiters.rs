//! The waiting watchers, indexed by key and prefix.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::{Keys, Selection};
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

    pub(super) fn enter(&mut self, selection: &Selection) -> Ticket {
        self.last += 1;
        let (wake, woken) = oneshot::channel();
        let space = self.spaces.entry(selection.namespace.clone()).or_default();
        let watchers = match &selection.keys {
            Keys::One(key) => space.keys.entry(key.clone()).or_default(),
            Keys::Prefix(prefix) => {
                if !space.prefixes.contains_key(prefix) {
                    *space.lengths.entry(prefix.len()).or_default() += 1;
                }
                space.prefixes.entry(prefix.clone()).or_default()
            }
        };
        watchers.insert(self.last, wake);
        Ticket {
            id: self.last,
            woken,
        }
    }

    /// Removes a watcher, unless it was woken.
    pub(super) fn leave(&mut self, selection: &Selection, id: u64) {
        let Some(space) = self.spaces.get_mut(&selection.namespace) else {
            return;
        };
        match &selection.keys {
            Keys::One(key) => {
                if let Some(watchers) = space.keys.get_mut(key) {
                    watchers.remove(&id);
                    if watchers.is_empty() {
                        space.keys.remove(key);
                    }
                }
            }
            Keys::Prefix(prefix) => {
                if let Some(watchers) = space.prefixes.get_mut(prefix) {
                    watchers.remove(&id);
                    if watchers.is_empty() {
                        space.take_prefix(prefix);
                    }
                }
            }
        }
        if space.is_empty() {
            self.spaces.remove(&selection.namespace);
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
