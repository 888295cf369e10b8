//! The watch channel of openraft, which wakes its receivers in the order in which they began to wait.
//!
//! tokio's channel spreads them at random over eight lists, and wakes all lists at each change. openraft makes many
//! changes for a single write. A simulation also needs an order that its seed determines.

use std::sync::{
    Arc,
    atomic::{
        AtomicU64, AtomicUsize,
        Ordering::{AcqRel, Acquire},
    },
};

use openraft::{
    OptionalSend, OptionalSync,
    async_runtime::{Watch, WatchReceiver, WatchSender, watch},
};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

struct Shared<T> {
    value: RwLock<T>,
    /// The number of changes.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    changed: Notify,
}

impl<T> Shared<T> {
    fn has_changed(&self) {
        self.version.fetch_add(1, AcqRel);
        self.changed.notify_waiters();
    }
}

#[derive(Debug)]
pub struct Ordered;

pub struct Sender<T>(Arc<Shared<T>>);

pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, AcqRel);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, AcqRel) == 1 {
            self.0.changed.notify_waiters();
        }
    }
}

impl<T> Receiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen: u64) -> Self {
        shared.receivers.fetch_add(1, AcqRel);
        Self {
            shared: Arc::clone(shared),
            seen,
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.shared, self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, AcqRel);
    }
}

impl Watch for Ordered {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        let shared = Arc::new(Shared {
            value: RwLock::new(init),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            changed: Notify::new(),
        });
        let receiver = Receiver::new(&shared, 0);
        (Sender(shared), receiver)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<Ordered, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), watch::SendError<T>> {
        if self.0.receivers.load(Acquire) == 0 {
            return Err(watch::SendError(value));
        }
        *self.0.value.write() = value;
        self.0.has_changed();
        Ok(())
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        let modified = modify(&mut self.0.value.write());
        if modified {
            self.0.has_changed();
        }
        modified
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.version.load(Acquire))
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<Ordered, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), watch::RecvError> {
        loop {
            // Before the check, so that it notices a change in between.
            let notified = self.shared.changed.notified();
            // Before the version, so that the last change is not missed.
            let is_closed = self.shared.senders.load(Acquire) == 0;
            let version = self.shared.version.load(Acquire);
            if version != self.seen {
                self.seen = version;
                return Ok(());
            }
            if is_closed {
                return Err(watch::RecvError(()));
            }
            notified.await;
        }
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        self.seen = self.shared.version.load(Acquire);
        self.shared.value.read()
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, thread};

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn a_receiver_waits_for_a_real_change() {
        let (sender, mut receiver) = Ordered::channel(0);
        let mut changed = pin!(receiver.changed());
        sender.send_if_modified(|_| false);
        assert!(poll!(&mut changed).is_pending());
        sender.send(1).unwrap();
        changed.await.unwrap();
    }

    #[tokio::test]
    async fn the_last_value_arrives_before_the_end() {
        for _ in 0..200 {
            let (sender, mut receiver) = Ordered::channel(0);
            let sending = thread::spawn(move || (1..=3).try_for_each(|it| sender.send(it)));
            let mut last = 0;
            while receiver.changed().await.is_ok() {
                last = *receiver.borrow_and_update();
            }
            assert_eq!(last, 3);
            sending.join().unwrap().unwrap();
        }
    }
}
