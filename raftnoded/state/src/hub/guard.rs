//! Guards tell whether a key has changed since they were created.
//!
//! A guard needs no history. Unlike a watcher, it also notices a new expiry. After a snapshot, every key counts
//! as changed.

use bytes::Bytes;
use tokio::sync::oneshot::error::TryRecvError;

use super::{Hub, Selection, waiters::Ticket};
use crate::state_machine::{Event, KeyRange};

/// Notices the first change of a key.
pub struct Guard {
    hub: Hub,
    namespace: String,
    key: Bytes,
    ticket: Ticket,
}

impl Hub {
    /// Guards a key from the last published index on.
    pub fn guard(&self, namespace: &str, key: Bytes) -> Guard {
        let ticket = self.state().guards.enter_key(namespace, key.clone());
        Guard {
            hub: self.clone(),
            namespace: namespace.to_owned(),
            key,
            ticket,
        }
    }

    /// Tells the guards about keys with a new expiry, before their index is published.
    pub fn touch(&self, touched: &[Event]) {
        if !touched.is_empty() {
            self.state().guards.wake_each(touched);
        }
    }

    /// Returns the last published index.
    pub fn published(&self) -> u64 {
        self.state().published
    }
}

impl Guard {
    /// Returns whether the key has changed up to the last published index.
    pub fn has_changed(&mut self) -> bool {
        self.ticket.woken.try_recv() != Err(TryRecvError::Empty)
    }

    /// Waits until the key changes.
    pub async fn changed(mut self) {
        let _ = (&mut self.ticket.woken).await;
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let selection = Selection {
            namespace: &self.namespace,
            keys: KeyRange::of_key(&self.key),
        };
        self.hub.state().guards.leave(&selection, self.ticket.id);
    }
}
