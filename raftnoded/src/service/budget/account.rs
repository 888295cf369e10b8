//! The part of the budget that one connection uses.

use std::{
    future::poll_fn,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use common::Error;
use futures::task::AtomicWaker;
use raftnoded_base::process::memory::Pools;
use strum::VariantArray;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout_at},
};

use super::{
    Budget, POOLS, Purpose, SMALL,
    memory::{HOLDERS, acquire, permits},
    overloaded,
};
use crate::service::context::sender::Protocol;

/// The memory for replies that one connection with concurrent requests may use.
pub(super) const SHARE_BYTES: usize = 12 << 20;

/// The memory that generous reservations leave free.
pub(super) const SPARE_BYTES: usize = 4 << 20;

/// The most bytes that are parsed or encoded on the runtime. More could delay heartbeats.
const INLINE_BYTES: usize = 64 << 10;

/// How long a client may take for [`MIN_PROGRESS`] while others wait for its memory.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

/// The same for a client that has asked not to be evicted. It is finite, because others are waiting.
pub(super) const LONG_PATIENCE: Duration = Duration::from_secs(20);

/// See [`PATIENCE`].
pub(super) const MIN_PROGRESS: usize = 128 << 10;

/// How often a connection that holds memory checks its client.
pub(super) const TICK: Duration = Duration::from_millis(250);

// One connection leaves memory for others, and generous reservations are possible.
const _: () = assert!(SHARE_BYTES + SPARE_BYTES <= Pools::SMALL.replies);
const _: () = assert!(SPARE_BYTES < SHARE_BYTES && SPARE_BYTES < Pools::SMALL.outcomes);

/// The access of one connection to the [`Budget`]. Its clones are the same account.
#[derive(Clone)]
pub struct Account(Arc<State>);

struct State {
    budget: Arc<Budget>,
    /// The queue in which it waits for a pool.
    queue: usize,
    /// Limits its replies, if the protocol has concurrent requests.
    share: Option<Arc<Semaphore>>,
    /// The number of its reservations in each pool.
    held: [AtomicUsize; POOLS],
    /// Whether it holds buffers.
    is_charged: AtomicBool,
    /// Whether it gets [`LONG_PATIENCE`].
    is_spared: AtomicBool,
    /// The number of its [`Transfer`]s.
    transfers: AtomicUsize,
    /// The bytes from and to the client. It wraps around.
    transferred: AtomicUsize,
    /// Wakes [`Account::evicted`] when the connection begins to hold memory.
    holding: AtomicWaker,
}

impl Account {
    /// Opens an account for a connection.
    pub fn new(budget: &Arc<Budget>, protocol: Protocol) -> Self {
        let is_concurrent = matches!(protocol, Protocol::Rpc | Protocol::Etcd);
        let share = is_concurrent.then(|| Arc::new(Semaphore::new(SHARE_BYTES)));
        Self::open(budget, protocol as usize, share)
    }

    /// Opens an account for the clients inside the member.
    pub(in crate::service) fn embedded(budget: &Arc<Budget>) -> Self {
        Self::open(budget, HOLDERS, None)
    }

    fn open(budget: &Arc<Budget>, queue: usize, share: Option<Arc<Semaphore>>) -> Self {
        Self(Arc::new(State {
            budget: Arc::clone(budget),
            queue,
            share,
            held: Default::default(),
            is_charged: AtomicBool::new(false),
            is_spared: AtomicBool::new(false),
            transfers: AtomicUsize::new(0),
            transferred: AtomicUsize::new(0),
            holding: AtomicWaker::new(),
        }))
    }

    pub(super) fn budget(&self) -> &Arc<Budget> {
        &self.0.budget
    }

    /// Notes whether the connection holds buffers.
    pub(super) fn set_charged(&self, is_charged: bool) {
        self.0.is_charged.store(is_charged, Relaxed);
        self.0.holding.wake();
    }

    /// Notes whether the client has asked not to be evicted.
    pub fn set_spared(&self, is_spared: bool) {
        self.0.is_spared.store(is_spared, Relaxed);
    }

    fn share(&self, purpose: Purpose) -> Option<&Arc<Semaphore>> {
        let share = self.0.share.as_ref();
        share.filter(|_| purpose == Purpose::Replies)
    }

    fn holds(&self, purpose: Purpose) -> bool {
        self.0.held[purpose as usize].load(Relaxed) > 0
    }

    fn hold(
        &self,
        purpose: Purpose,
        shared: OwnedSemaphorePermit,
        own: Option<OwnedSemaphorePermit>,
    ) -> Reserved {
        self.0.held[purpose as usize].fetch_add(1, Relaxed);
        self.0.holding.wake();
        Reserved(Some(Held {
            account: self.clone(),
            purpose,
            shared,
            own,
        }))
    }

    /// Waits for memory, however long that takes.
    pub async fn reserve(&self, purpose: Purpose, bytes: usize) -> Reserved {
        if bytes <= SMALL {
            return Reserved::default();
        }
        let own = match self.share(purpose) {
            Some(share) => acquire(share, permits(bytes, SHARE_BYTES)).await,
            None => None,
        };
        let earlier = &Purpose::VARIANTS[..purpose as usize];
        // The other reservations of a connection with concurrent requests do not wait for this one.
        let is_holder = self.0.share.is_none() && earlier.iter().any(|it| self.holds(*it));
        let queue = if is_holder { HOLDERS } else { self.0.queue };
        let shared = self.0.budget.pool(purpose).take(queue, bytes).await;
        shared.map_or_else(Reserved::default, |it| self.hold(purpose, it, own))
    }

    /// Waits for memory, for a request that has not changed anything yet.
    ///
    /// # Errors
    /// [`Error::Overloaded`] at the deadline.
    pub async fn reserve_until(
        &self,
        purpose: Purpose,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Reserved, Error> {
        let reserved = timeout_at(deadline, self.reserve(purpose, bytes)).await;
        reserved.map_err(|_| exhausted(purpose))
    }

    /// Reserves memory if it is free now.
    fn try_reserve(&self, purpose: Purpose, bytes: usize) -> Option<Reserved> {
        if bytes <= SMALL {
            return Some(Reserved::default());
        }
        let wanted = permits(bytes, SHARE_BYTES);
        let take = |share: &Arc<Semaphore>| Arc::clone(share).try_acquire_many_owned(wanted);
        let own = self.share(purpose).map(take).transpose().ok()?;
        let shared = self.0.budget.pool(purpose).try_take(bytes)?;
        Some(self.hold(purpose, shared, own))
    }

    /// Reserves memory for a request. It cannot wait, because it already is in memory.
    pub(in crate::service) fn reserve_request(&self, bytes: usize) -> Result<Reserved, Error> {
        // The largest request does not need an empty pool, which a busy member never has.
        let most = self.0.budget.pool(Purpose::Requests).size() / 4 * 3;
        let reserved = self.try_reserve(Purpose::Requests, bytes.min(most));
        reserved.ok_or_else(|| exhausted(Purpose::Requests))
    }

    /// Reserves memory that a reply probably does not need, if that makes no other request wait.
    pub(in crate::service) fn reserve_spare(
        &self,
        purpose: Purpose,
        bytes: usize,
    ) -> Option<Reserved> {
        let is_free = || {
            let own = self.share(purpose).map(|it| it.available_permits());
            let shared = self.0.budget.pool(purpose).free();
            shared.min(own.unwrap_or(shared)) >= bytes + SPARE_BYTES
        };
        (bytes <= SMALL || is_free()).then(|| self.try_reserve(purpose, bytes))?
    }

    /// Runs a read, and reserves the memory that `needed` returns for its reply. If that is not free, drops the
    /// reply, waits, and reads again.
    ///
    /// # Errors
    /// That of the read, or [`Error::Overloaded`] at the deadline.
    pub async fn read<T, F: Future<Output = Result<T, Error>>>(
        &self,
        deadline: Instant,
        read: impl Fn() -> F,
        needed: impl Fn(&T) -> usize,
    ) -> Result<(T, Reserved), Error> {
        let mut reserved = Reserved::default();
        loop {
            let bytes = {
                let reply = read().await?;
                let bytes = needed(&reply);
                if reserved.covers(bytes) {
                    return Ok((reply, reserved));
                }
                drop(reserved);
                if let Some(free) = self.try_reserve(Purpose::Replies, bytes) {
                    return Ok((reply, free));
                }
                bytes
            };
            // The next reply may be a little larger.
            let reserving = self.reserve_until(Purpose::Replies, bytes + bytes / 16, deadline);
            // Boxed to keep the request's future small.
            reserved = Box::pin(reserving).await?;
        }
    }

    /// Waits for a turn to send `bytes` that need no reservation.
    ///
    /// One message can wake thousands of connections. No pool limits how many of them send at once, so heartbeats would
    /// wait for all of them.
    pub async fn take_turn(&self, bytes: usize) {
        if bytes > SMALL {
            self.0.budget.take_turn().await;
            self.0.budget.spend(bytes);
        }
    }

    /// Parses or encodes `bytes`, on another thread if that could delay heartbeats.
    ///
    /// # Errors
    /// [`Error::Internal`] if the work panics.
    pub async fn compute<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        match bytes <= INLINE_BYTES {
            true => Ok(work()),
            false => self.offload(work).await,
        }
    }

    /// Runs long work on another thread.
    ///
    /// # Errors
    /// [`Error::Internal`] if the work panics.
    pub async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.0.budget.translators.run(|| work).await
    }

    /// Decodes a large frame on another thread, one at a time.
    ///
    /// # Errors
    /// [`Error::Internal`] if the work panics.
    pub async fn decode<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.0.budget.decoder.run(|| work).await
    }

    /// Notes that the connection waits for its client to send or to receive, until the result is dropped.
    pub fn transfer(&self) -> Transfer {
        self.0.transfers.fetch_add(1, Relaxed);
        Transfer(self.clone())
    }

    /// Counts bytes that the client has sent or received.
    pub fn count(&self, bytes: usize) {
        self.0.transferred.fetch_add(bytes, Relaxed);
    }

    fn holds_any(&self) -> bool {
        self.0.is_charged.load(Relaxed) || Purpose::VARIANTS.iter().any(|it| self.holds(*it))
    }

    fn keeps_others_waiting(&self) -> bool {
        let is_wanted = |it: &Purpose| self.holds(*it) && self.0.budget.pool(*it).demand.exists();
        let has_buffers = self.0.is_charged.load(Relaxed) && self.0.budget.buffers.is_wanted();
        self.0.transfers.load(Relaxed) > 0
            && (has_buffers || Purpose::VARIANTS.iter().any(is_wanted))
    }

    /// Waits until the connection must be closed, because its client is too slow. Returns the reason.
    ///
    /// A client is too slow if it takes [`PATIENCE`] for [`MIN_PROGRESS`]. Time counts only during a [`Transfer`],
    /// and only while a request waits for a pool in which the connection has memory. It is counted in ticks, so a
    /// stall of the member is not held against the client.
    pub async fn evicted(&self) -> io::Error {
        let transferred = || self.0.transferred.load(Relaxed);
        loop {
            // Wait until the connection holds memory. One with only small requests stays here, and needs no timer.
            poll_fn(|context| {
                self.0.holding.register(context.waker());
                match self.holds_any() {
                    true => Poll::Ready(()),
                    false => Poll::Pending,
                }
            })
            .await;

            // Add up the time for which the client keeps others waiting. Start again when it has made enough progress,
            // or the connection holds no more memory.
            let (mut waited, before) = (Duration::ZERO, transferred());
            loop {
                sleep(TICK).await;
                self.0.budget.measure();
                if !self.holds_any() || transferred().wrapping_sub(before) >= MIN_PROGRESS {
                    break;
                }

                if self.keeps_others_waiting() {
                    waited += TICK;
                } else {
                    // Let the sum decay, so that short waits do not add up over the life of an idle connection.
                    waited = waited.saturating_sub(TICK / 8);
                }

                let is_spared = self.0.is_spared.load(Relaxed);
                if waited >= if is_spared { LONG_PATIENCE } else { PATIENCE } {
                    self.0.budget.evictions.fetch_add(1, Relaxed);
                    let reason = "the client is too slow, and others wait for its memory";
                    return io::Error::new(io::ErrorKind::TimedOut, reason);
                }
            }
        }
    }
}

fn exhausted(purpose: Purpose) -> Error {
    let name: &str = purpose.into();
    overloaded(format!("too many large {name} are in progress"))
}

/// A wait for the client. See [`Account::transfer`].
pub struct Transfer(Account);

impl Drop for Transfer {
    fn drop(&mut self) {
        let before = self.0.0.transfers.fetch_sub(1, Relaxed);
        debug_assert!(before > 0);
    }
}

/// Memory that is reserved until this is dropped. The default is none.
#[derive(Default)]
pub struct Reserved(Option<Held>);

struct Held {
    account: Account,
    purpose: Purpose,
    shared: OwnedSemaphorePermit,
    /// From the share of the connection.
    own: Option<OwnedSemaphorePermit>,
}

impl Drop for Held {
    fn drop(&mut self) {
        let before = self.account.0.held[self.purpose as usize].fetch_sub(1, Relaxed);
        debug_assert!(before > 0);
    }
}

impl Reserved {
    /// Returns whether this is enough for a reply.
    fn covers(&self, bytes: usize) -> bool {
        self.0.as_ref().map_or(bytes <= SMALL, |held| {
            let most = held.account.0.budget.pool(held.purpose).size();
            bytes.min(most) <= held.shared.num_permits()
        })
    }

    /// Frees all but `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        match &mut self.0 {
            Some(held) if bytes > SMALL => {
                let kept = held.account.0.budget.pool(held.purpose).weigh(bytes);
                let freed = held.shared.num_permits().saturating_sub(kept);
                drop(held.shared.split(freed));
                if let Some(own) = &mut held.own {
                    drop(own.split(own.num_permits().saturating_sub(bytes)));
                }
            }
            Some(_) | None => self.0 = None,
        }
    }

    /// Like [`Account::transfer`], but returns `None` if no memory is reserved.
    pub fn transfer(&self) -> Option<Transfer> {
        self.0.as_ref().map(|held| held.account.transfer())
    }
}
