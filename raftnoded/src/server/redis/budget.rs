//! The memory and time that the connections of a member share.
//!
//! Each connection reports what it holds to its [`Share`]. While all together exceed the limit, a connection
//! waits before it takes more. One connection at a time may overdraw the budget, so that connections never
//! wait for each other forever.
//!
//! The thread of a connection may also send the heartbeats. So long work runs on another thread, and a series
//! of short tasks pauses.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore};

/// The memory that a connection may hold without affecting the others.
pub(super) const ALLOWANCE: usize = 32 * 1024;

/// The memory that an argument can need as a step, as a result and in a reply, without its bytes.
pub(super) const ARGUMENT_BYTES: usize = 400;

/// The memory for replies that were requested outside the pipeline and have not arrived yet, in MiB.
const EXPECTED_MIB: u32 = 64;

/// How long a connection works before it pauses.
const TIME_SLICE: Duration = Duration::from_millis(2);

/// The memory and time that all connections share.
pub(super) struct Budget {
    limit: usize,
    used: AtomicUsize,
    freed: Notify,
    overdraft: Arc<Semaphore>,
    expected: Arc<Semaphore>,
    turn: Mutex<()>,
}

impl Budget {
    /// Creates a budget of `limit` bytes.
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            freed: Notify::new(),
            overdraft: Arc::new(Semaphore::new(1)),
            expected: Arc::new(Semaphore::new(EXPECTED_MIB as usize)),
            turn: Mutex::new(()),
        })
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.used.load(Ordering::Relaxed) > self.limit
    }

    /// Reserves memory for a reply of up to `bytes`, until the result is dropped.
    pub(super) async fn expect(&self, bytes: usize) -> io::Result<OwnedSemaphorePermit> {
        let mebibytes = u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX);
        let reserved = Arc::clone(&self.expected).acquire_many_owned(mebibytes.min(EXPECTED_MIB));
        reserved.await.map_err(io::Error::other)
    }
}

/// The purpose of a connection's memory.
#[derive(Clone, Copy)]
pub(super) enum Use {
    /// Bytes from and for the client.
    Buffers,
    /// The queued transaction and the watched keys.
    Session,
    Commands,
    Results,
    Reply,
}

/// The part of the budget that one connection uses.
pub(super) struct Share {
    budget: Arc<Budget>,
    held: [usize; Use::Reply as usize + 1],
    /// The bytes that exceed the allowance.
    charged: usize,
    overdraft: Option<OwnedSemaphorePermit>,
    resumed: Instant,
}

impl Share {
    pub(super) fn new(budget: &Arc<Budget>) -> Self {
        Self {
            budget: Arc::clone(budget),
            held: Default::default(),
            charged: 0,
            overdraft: None,
            resumed: Instant::now(),
        }
    }

    /// Reports how much memory the connection holds for a purpose.
    pub(super) fn hold(&mut self, purpose: Use, bytes: usize) {
        self.held[purpose as usize] = bytes;
        self.charge(self.held.iter().sum::<usize>().saturating_sub(ALLOWANCE));
    }

    fn charge(&mut self, bytes: usize) {
        let (budget, before) = (&self.budget, std::mem::replace(&mut self.charged, bytes));
        if bytes > before {
            budget.used.fetch_add(bytes - before, Ordering::Relaxed);
        } else if bytes < before {
            let used = budget.used.fetch_sub(before - bytes, Ordering::Relaxed);
            if used > budget.limit && used - (before - bytes) <= budget.limit {
                budget.freed.notify_waiters();
            }
        }
        if self.overdraft.is_some() && (bytes == 0 || !budget.is_exhausted()) {
            self.overdraft = None;
        }
    }

    /// Returns whether the connection holds memory that others could use.
    pub(super) fn is_charged(&self) -> bool {
        self.charged > 0
    }

    /// Returns whether the connection holds memory that others need now.
    pub(super) fn blocks_others(&self) -> bool {
        self.is_charged() && self.budget.is_exhausted()
    }

    /// Returns whether the connection may take more memory.
    pub(super) fn has_room(&self) -> bool {
        self.overdraft.is_some() || !self.budget.is_exhausted()
    }

    /// Returns the budget that limits the connection, unless the connection may overdraw it.
    pub(super) fn limited_by(&self) -> Option<Arc<Budget>> {
        self.overdraft.is_none().then(|| Arc::clone(&self.budget))
    }

    /// Waits until the connection may take more memory.
    pub(super) async fn room(&mut self) {
        loop {
            let freed = self.budget.freed.notified();
            if self.has_room() {
                return;
            }
            tokio::select! {
                () = freed => {}
                permit = Arc::clone(&self.budget.overdraft).acquire_owned() => {
                    self.overdraft = permit.ok();
                }
            }
        }
    }

    /// Starts a new time slice, because the connection has waited.
    pub(super) fn resume(&mut self) {
        self.resumed = Instant::now();
    }

    /// Lets other tasks run if the time slice is over.
    pub(super) async fn pace(&mut self) {
        if self.resumed.elapsed() < TIME_SLICE {
            return;
        }
        // Only one busy connection runs in each turn of the event loop, however many there are.
        let turn = self.budget.turn.lock().await;
        tokio::task::yield_now().await;
        drop(turn);
        self.resume();
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.charge(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn one_connection_at_a_time_overdraws_the_budget() {
        let budget = Budget::new(100);
        let [mut first, mut second, mut third] = [(); 3].map(|()| Share::new(&budget));
        third.hold(Use::Buffers, ALLOWANCE);
        first.hold(Use::Buffers, ALLOWANCE + 60);
        assert!(second.has_room());
        second.hold(Use::Results, ALLOWANCE + 60);
        assert!(!third.has_room());
        assert!(first.blocks_others() && !third.blocks_others());

        first.room().await;
        assert!(first.has_room());
        let mut waiting = Box::pin(second.room());
        assert!((&mut waiting).now_or_never().is_none());
        drop(first);
        waiting.await;
        assert!(third.has_room());
    }
}
