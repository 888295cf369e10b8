//! The memory and the threads that all requests of a member share.
//!
//! [`limits`](super::limits) bounds one request, and this bounds their sum. Small requests and replies count
//! nowhere, so they never wait for large ones.
//!
//! | resource | if it is used up |
//! | --- | --- |
//! | memory for frames that are being received | the connection reads nothing |
//! | memory for requests | the request gets [`Error::Overloaded`] |
//! | memory for replies, until the socket has them | the request waits |
//! | threads for reads | the request waits |
//! | the turn of commands that scan a history | the request waits |
//! | time on the runtime | the request lets other tasks run first |

pub(super) mod pool;
pub(super) mod size;
pub(super) mod threads;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use common::Error;
use tokio::sync::{Mutex, MutexGuard, OwnedSemaphorePermit, Semaphore};

use super::commands::Plan;
use threads::Threads;

/// The size up to which a request, a reply or a read counts nowhere.
const SMALL: usize = 4 << 10;

/// The memory for large frames that are being received.
const FRAME_BYTES: usize = 8 << 20;

/// The memory for requests in progress.
const REQUEST_BYTES: usize = 24 << 20;

/// The memory for replies.
const REPLY_BYTES: usize = 32 << 20;

/// The part of [`REPLY_BYTES`] that one connection may use.
const SHARE_BYTES: usize = 12 << 20;

/// The memory for replies that generous reservations leave free.
const SPARE_BYTES: usize = 4 << 20;

/// The bytes that requests read on the runtime before other tasks run.
const TURN_BYTES: usize = 1 << 20;

/// When a client should retry after an overload.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The shared resources.
pub(crate) struct Budget {
    frames: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    replies: Arc<Semaphore>,
    /// Decodes large frames. A request can take 50 times the memory of its frame until it is checked.
    pub(crate) decoder: Threads,
    /// Parses and encodes for the other protocols.
    translators: Threads,
    /// Runs reads whose cost the request limits.
    pub(super) lookups: Threads,
    /// Runs reads whose cost grows with the stored data.
    pub(super) scans: Threads,
    /// The bytes that were read on the runtime in this turn.
    turn: AtomicUsize,
    next_turn: Mutex<()>,
    exclusive: Mutex<()>,
}

impl Default for Budget {
    fn default() -> Self {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        Self {
            frames: semaphore(FRAME_BYTES),
            requests: semaphore(REQUEST_BYTES),
            replies: semaphore(REPLY_BYTES),
            decoder: Threads::new(1),
            translators: Threads::new(2),
            lookups: Threads::new(4),
            scans: Threads::new(2),
            turn: AtomicUsize::new(0),
            next_turn: Mutex::new(()),
            exclusive: Mutex::new(()),
        }
    }
}

/// The memory for the replies of one connection.
#[derive(Clone)]
pub(crate) struct Share(Arc<Semaphore>);

impl Default for Share {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(SHARE_BYTES)))
    }
}

/// Memory that is reserved until this is dropped.
#[derive(Default)]
pub(crate) struct Reserved {
    shared: Option<OwnedSemaphorePermit>,
    _own: Option<OwnedSemaphorePermit>,
}

impl Reserved {
    /// Whether this is enough for a reply.
    pub(super) fn covers(&self, bytes: usize) -> bool {
        let reserved = self.shared.as_ref().map_or(SMALL, |it| it.num_permits());
        bytes.min(SHARE_BYTES) <= reserved
    }
}

/// Returns the permits for a size. What is larger than `most` must not wait forever.
fn permits(bytes: usize, most: usize) -> u32 {
    bytes.min(most) as u32
}

/// Waits for permits. No semaphore here is ever closed.
async fn acquire(semaphore: &Arc<Semaphore>, permits: u32) -> Option<OwnedSemaphorePermit> {
    Arc::clone(semaphore).acquire_many_owned(permits).await.ok()
}

impl Budget {
    /// Returns the threads for a query.
    pub(super) fn threads_for(&self, plan: Plan<'_>) -> &Threads {
        if plan == Plan::Scan {
            &self.scans
        } else {
            &self.lookups
        }
    }

    /// Runs long work of a protocol on another thread.
    pub async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.translators.run(|| work).await
    }

    /// Waits until no other exclusive command is in progress.
    pub(super) async fn exclude(&self, until: Instant) -> Result<MutexGuard<'_, ()>, Error> {
        let waited = tokio::time::timeout_at(until.into(), self.exclusive.lock()).await;
        waited.map_err(|_| Error::Overloaded {
            reason: "another undo or purge is in progress".to_owned(),
            retry_after: RETRY_AFTER,
        })
    }

    /// Waits for memory to receive a frame.
    pub(crate) async fn reserve_frame(&self, bytes: usize) -> Reserved {
        let shared = acquire(&self.frames, permits(bytes, FRAME_BYTES / 2)).await;
        Reserved { shared, _own: None }
    }

    /// Reserves memory for a request. It cannot wait, because it already is in memory.
    pub(super) fn reserve_request(&self, bytes: usize) -> Result<Reserved, Error> {
        if bytes <= SMALL {
            return Ok(Reserved::default());
        }
        let wanted = permits(bytes, REQUEST_BYTES * 3 / 4);
        match Arc::clone(&self.requests).try_acquire_many_owned(wanted) {
            Ok(permit) => Ok(Reserved {
                shared: Some(permit),
                _own: None,
            }),
            Err(_) => Err(Error::Overloaded {
                reason: "too many large requests are in progress".to_owned(),
                retry_after: RETRY_AFTER,
            }),
        }
    }

    /// Waits for memory for a reply.
    pub(super) async fn reserve_reply(&self, share: Option<&Share>, bytes: usize) -> Reserved {
        if bytes <= SMALL {
            return Reserved::default();
        }
        let wanted = permits(bytes, SHARE_BYTES);
        let own = match share {
            Some(share) => acquire(&share.0, wanted).await,
            None => None,
        };
        let shared = acquire(&self.replies, wanted).await;
        Reserved { shared, _own: own }
    }

    /// Reserves memory for a reply if it is free now.
    pub(super) fn try_reserve_reply(
        &self,
        share: Option<&Share>,
        bytes: usize,
    ) -> Option<Reserved> {
        if bytes <= SMALL {
            return Some(Reserved::default());
        }
        let wanted = permits(bytes, SHARE_BYTES);
        let take = |from: &Arc<Semaphore>| Arc::clone(from).try_acquire_many_owned(wanted);
        Some(Reserved {
            _own: share.map(|share| take(&share.0)).transpose().ok()?,
            shared: Some(take(&self.replies).ok()?),
        })
    }

    /// Reserves memory that a reply probably does not need, if that makes no other request wait.
    pub(super) fn reserve_spare(&self, share: Option<&Share>, bytes: usize) -> Option<Reserved> {
        let has_spare = |it: &Semaphore| it.available_permits() >= bytes + SPARE_BYTES;
        let is_free = || has_spare(&self.replies) && share.is_none_or(|it| has_spare(&it.0));
        (bytes <= SMALL || is_free()).then(|| self.try_reserve_reply(share, bytes))?
    }

    /// Whether the replies of a connection take memory that others may need.
    pub(crate) fn is_blocked_by(&self, share: &Share) -> bool {
        share.0.available_permits() < SHARE_BYTES && self.replies.available_permits() < SHARE_BYTES
    }

    /// Lets other tasks run if this turn is over. Thousands of reads can become ready together, and heartbeats
    /// would wait for all of them.
    pub(super) async fn take_turn(&self) {
        let is_over = || self.turn.load(Relaxed) > TURN_BYTES;
        if is_over() {
            // Boxed, because the future of each request has room for it.
            Box::pin(async {
                let _first = self.next_turn.lock().await;
                if is_over() {
                    tokio::task::yield_now().await;
                    self.turn.store(0, Relaxed);
                }
            })
            .await;
        }
    }

    /// Counts bytes that were read on the runtime after [`Budget::take_turn`].
    pub(super) fn spend(&self, bytes: usize) {
        if bytes > SMALL {
            self.turn.fetch_add(bytes, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn one_connection_leaves_memory_for_others() {
        let budget = Budget::default();
        let (one, other, third) = (Share::default(), Share::default(), Share::default());
        let first = budget.reserve_reply(Some(&one), usize::MAX).await;
        assert!(first.covers(usize::MAX));
        assert!(budget.try_reserve_reply(Some(&one), SMALL + 1).is_none());
        assert!(budget.try_reserve_reply(Some(&one), SMALL).is_some());
        assert!(!budget.is_blocked_by(&one));

        let _second = budget.reserve_reply(Some(&other), SHARE_BYTES).await;
        assert!(budget.is_blocked_by(&one) && !budget.is_blocked_by(&third));
        assert!(
            budget
                .reserve_spare(Some(&third), SPARE_BYTES + 1)
                .is_none()
        );
        let mut waiting = Box::pin(budget.reserve_reply(Some(&third), SHARE_BYTES));
        assert!((&mut waiting).now_or_never().is_none());
        drop(first);
        assert!(waiting.await.covers(SHARE_BYTES));
    }

    #[test]
    fn only_large_requests_are_rejected() {
        let budget = Budget::default();
        let largest = budget.reserve_request(usize::MAX).unwrap();
        let error = budget.reserve_request(usize::MAX).err().unwrap();
        assert!(error.is_retryable(), "{error}");
        let _rest = budget.reserve_request(REQUEST_BYTES / 4).unwrap();
        assert!(budget.reserve_request(SMALL).is_ok());
        drop(largest);
        assert!(budget.reserve_request(usize::MAX).is_ok());
    }

    #[tokio::test]
    async fn other_tasks_run_between_large_reads() {
        let (budget, reads) = (Arc::new(Budget::default()), Arc::new(AtomicUsize::new(0)));
        for _ in 0..1000 {
            let (budget, reads) = (Arc::clone(&budget), Arc::clone(&reads));
            tokio::spawn(async move {
                budget.take_turn().await;
                budget.spend(TURN_BYTES);
                reads.fetch_add(1, Relaxed);
            });
        }
        let before_heartbeat = tokio::spawn(async move { reads.load(Relaxed) });
        assert!(before_heartbeat.await.unwrap() < 100);
    }
}
