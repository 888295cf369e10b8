//! Memory that a connection reports after it has taken it.
//!
//! A stream of Redis commands announces neither its length nor that of its replies, so nothing can be reserved. While
//! all connections together exceed the pool, a connection waits before it takes more.
//!
//! Connections hold this memory while they wait for more, so they could wait for each other forever. To prevent that,
//! one at a time may overdraw the pool. It passes that right on only when it holds little again, so the total cannot
//! grow from turn to turn.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use raftnoded_base::process::memory::OVERDRAFT;
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore};

use super::{
    ALLOWANCE, Account, Budget,
    memory::{Demand, acquire},
};

/// How long a connection works before it lets other tasks run.
const TIME_SLICE: Duration = Duration::from_millis(2);

/// Reading the time takes about as long as a small command. So a connection does it only after this much work, in bytes.
const WORK_PER_CHECK: usize = 16 << 10;

/// The work of a command or a reply besides its bytes.
const ITEM_WORK: usize = 256;

/// A connection that falls to this charge has repaid its overdraft. A steady stream of large commands never gets to
/// zero, because the start of the next one has already arrived.
pub(super) const REPAID: usize = 128 << 10;

/// The pool.
pub(super) struct Buffers {
    size: AtomicUsize,
    /// The size, or less while memory is scarce.
    limit: AtomicUsize,
    pub(super) used: AtomicUsize,
    pub(super) demand: Demand,
    freed: Notify,
    overdraft: Arc<Semaphore>,
    next_slice: Mutex<()>,
}

impl Buffers {
    pub(super) fn new(size: usize) -> Self {
        Self {
            size: size.into(),
            limit: AtomicUsize::new(size),
            used: AtomicUsize::new(0),
            demand: Demand::default(),
            freed: Notify::new(),
            overdraft: Arc::new(Semaphore::new(1)),
            next_slice: Mutex::new(()),
        }
    }

    pub(super) fn size(&self) -> usize {
        self.size.load(Relaxed)
    }

    pub(super) fn resize(&self, size: usize) {
        if self.size.swap(size, Relaxed) != size {
            self.set_limit(size);
        }
    }

    /// Returns whether `bytes` more fit in the pool and its overdraft together.
    fn fits(&self, bytes: usize) -> bool {
        self.used.load(Relaxed) + bytes <= self.size() + OVERDRAFT
    }

    /// Returns whether a connection waits, or the pool has shrunk far below what the connections hold.
    pub(super) fn is_wanted(&self) -> bool {
        self.demand.exists() || !self.fits(0)
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.used.load(Relaxed) > self.limit.load(Relaxed)
    }

    pub(super) fn set_limit(&self, limit: usize) {
        if self.limit.swap(limit, Relaxed) < limit {
            self.freed.notify_waiters();
        }
    }

    /// Waits until the pool has room. Returns the right to overdraw it, if that comes first.
    async fn room(&self) -> Option<OwnedSemaphorePermit> {
        let freed = async {
            loop {
                let freed = self.freed.notified();
                if !self.is_exhausted() {
                    return None;
                }
                freed.await;
            }
        };
        tokio::select! {
            biased;
            none = freed => none,
            permit = acquire(&self.overdraft, 1) => permit,
        }
    }
}

/// The purpose of a connection's memory.
#[derive(Clone, Copy)]
pub enum Use {
    /// Bytes from and for the client.
    Buffers,
    /// The queued transaction, the watched keys and the subscriptions.
    Session,
    /// The commands that have not run yet.
    Commands,
    /// The results of their steps.
    Results,
    /// The reply that is being written.
    Reply,
}

/// The memory that one connection has reported, and its time on the runtime.
pub struct Usage {
    account: Account,
    held: [usize; Use::Reply as usize + 1],
    /// The bytes that exceed the [`ALLOWANCE`].
    charged: usize,
    /// The right to overdraw the pool.
    overdraft: Option<OwnedSemaphorePermit>,
    resumed: Instant,
    /// The work since the last look at the time.
    unchecked_work: usize,
}

impl Usage {
    /// Starts to count for a connection. An account has at most one of these.
    pub fn new(account: Account) -> Self {
        Self {
            account,
            held: Default::default(),
            charged: 0,
            overdraft: None,
            resumed: Instant::now(),
            unchecked_work: 0,
        }
    }

    /// Returns the account of the connection.
    pub fn account(&self) -> &Account {
        &self.account
    }

    fn pool(&self) -> &Buffers {
        &self.account.budget().buffers
    }

    /// Reports how much memory the connection holds for a use.
    #[inline]
    pub fn hold(&mut self, purpose: Use, bytes: usize) {
        self.held[purpose as usize] = bytes;
        let excess = self.held.iter().sum::<usize>().saturating_sub(ALLOWANCE);
        // Each command reports several times, and most stay within the allowance.
        if excess > 0 || self.is_charged() || self.overdraft.is_some() {
            self.charge(excess);
        }
    }

    fn charge(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.charged, bytes);
        let pool = &self.account.budget().buffers;
        if bytes > before {
            pool.used.fetch_add(bytes - before, Relaxed);
        } else if bytes < before {
            let used = pool.used.fetch_sub(before - bytes, Relaxed);
            debug_assert!(used >= before);
            let limit = pool.limit.load(Relaxed);
            if used > limit && used - (before - bytes) <= limit {
                pool.freed.notify_waiters();
            }
        }
        if (bytes == 0) != (before == 0) {
            self.account.set_charged(bytes > 0);
        }
        let is_repaid = bytes == 0 || (bytes < before && bytes <= REPAID);
        self.overdraft
            .take_if(|_| is_repaid || !pool.is_exhausted());
    }

    /// Returns whether the connection holds memory that others could use.
    pub fn is_charged(&self) -> bool {
        self.charged > 0
    }

    /// Returns whether the connection may take more memory.
    pub fn has_room(&self) -> bool {
        self.overdraft.is_some() || !self.pool().is_exhausted()
    }

    /// Returns whether `bytes` more fit in the pool and its overdraft together.
    pub fn fits(&self, bytes: usize) -> bool {
        self.pool().fits(bytes)
    }

    /// Returns the budget that limits the connection, unless the connection may overdraw it.
    pub fn limited_by(&self) -> Option<Arc<Budget>> {
        let budget = self.account.budget();
        self.overdraft.is_none().then(|| Arc::clone(budget))
    }

    /// Waits until the connection may take more memory.
    pub async fn room(&mut self) {
        if !self.has_room() {
            let pool = self.pool();
            // Boxed to keep the connection's future small.
            self.overdraft = Box::pin(pool.demand.wait(pool.room())).await;
        }
    }

    /// Starts a new time slice, because the connection has waited.
    pub fn resume(&mut self) {
        self.resumed = Instant::now();
    }

    /// Counts the work on a command or a reply of this size. Returns whether a call of [`pace`](Self::pace) is due.
    pub fn count_work(&mut self, bytes: usize) -> bool {
        self.unchecked_work += ITEM_WORK + bytes;
        let is_due = self.unchecked_work >= WORK_PER_CHECK;
        if is_due {
            self.unchecked_work = 0;
        }
        is_due
    }

    /// Lets other tasks run if the time slice is over. The same thread may have to send heartbeats.
    pub async fn pace(&mut self) {
        if self.resumed.elapsed() < TIME_SLICE {
            return;
        }
        // Only one busy connection runs in each turn of the event loop, however many there are.
        let turn = self.pool().next_slice.lock().await;
        tokio::task::yield_now().await;
        drop(turn);
        self.resume();
    }
}

impl Drop for Usage {
    fn drop(&mut self) {
        self.charge(0);
    }
}
