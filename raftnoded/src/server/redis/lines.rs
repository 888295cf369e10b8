//! The order in which blocked commands get their turn on this member.
//!
//! Pops wait in a line for each key, and consumers in one for each group. Only the first one watches the key. It calls
//! as many others as the key has further elements, so one push costs one attempt on each member, however many clients
//! wait.
//!
//! A command holds a [`Ticket`] while it waits. When the first one drops its ticket, the next one wakes and takes over.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, futures::Notified};

/// A namespace, the name of a type, a key, and a consumer group.
pub(super) type Name = (String, &'static str, Bytes, Option<Bytes>);

#[derive(Default)]
struct Waiter {
    wake: Notify,
    /// Whether an element may be there for it.
    is_called: AtomicBool,
}

/// The commands that wait on this member.
#[derive(Default)]
pub(super) struct Lines {
    lines: Mutex<HashMap<Name, BTreeMap<u64, Arc<Waiter>>>>,
    next: AtomicU64,
    blocked: AtomicUsize,
}

impl Lines {
    /// Returns the number of blocked clients.
    pub(super) fn blocked(&self) -> usize {
        self.blocked.load(Relaxed)
    }

    /// Puts a command at the end of these lines. Without any, it only counts as blocked.
    pub(super) fn enter(&self, names: Vec<Name>) -> Ticket<'_> {
        let (id, waiter) = (self.next.fetch_add(1, Relaxed), Arc::<Waiter>::default());
        let mut lines = self.lines.lock();
        for name in &names {
            lines
                .entry(name.clone())
                .or_default()
                .insert(id, Arc::clone(&waiter));
        }
        self.blocked.fetch_add(1, Relaxed);
        Ticket {
            lines: self,
            names,
            id,
            waiter,
        }
    }
}

/// The position of a command in the lines of its keys.
pub(super) struct Ticket<'a> {
    lines: &'a Lines,
    names: Vec<Name>,
    id: u64,
    waiter: Arc<Waiter>,
}

impl Ticket<'_> {
    /// Returns whether the first of a line has called this command since the last check.
    pub(super) fn take_call(&self) -> bool {
        self.waiter.is_called.swap(false, Relaxed)
    }

    /// Ends the current or the next wait for [`woken`](Self::woken).
    pub(super) fn wake(&self) {
        self.waiter.wake.notify_one();
    }

    /// Waits until the command should look at its lines again.
    pub(super) fn woken(&self) -> Notified<'_> {
        self.waiter.wake.notified()
    }

    /// Returns the lines in which the command is the first.
    pub(super) fn led(&self) -> Vec<&Name> {
        let lines = self.lines.lines.lock();
        let first = |name: &Name| lines.get(name).and_then(|line| line.keys().next().copied());
        self.names
            .iter()
            .filter(|name| first(name) == Some(self.id))
            .collect()
    }

    /// Calls `count` commands behind the first one of a line.
    pub(super) fn call(&self, name: &Name, count: u64) {
        let lines = self.lines.lines.lock();
        let behind = lines
            .get(name)
            .into_iter()
            .flat_map(BTreeMap::values)
            .skip(1);
        for waiter in behind.take(usize::try_from(count).unwrap_or(usize::MAX)) {
            waiter.is_called.store(true, Relaxed);
            waiter.wake.notify_one();
        }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut lines = self.lines.lines.lock();
        for name in &self.names {
            let Some(line) = lines.get_mut(name) else {
                continue;
            };
            line.remove(&self.id);
            match line.first_key_value() {
                Some((next, waiter)) if *next > self.id => waiter.wake.notify_one(),
                Some(_) => {}
                None => drop(lines.remove(name)),
            }
        }
        self.lines.blocked.fetch_sub(1, Relaxed);
    }
}
