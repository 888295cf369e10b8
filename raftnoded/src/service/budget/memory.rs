//! A pool of memory, and the requests that wait for it.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use strum::VariantArray;
use tokio::{
    sync::{Mutex, OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::service::context::sender::Protocol;

/// A request that has waited this long is reported. Shorter waits are normal under load.
pub(super) const LONG_WAIT: Duration = Duration::from_secs(1);

/// The queue of connections that hold an earlier pool. The queues before it belong to the protocols.
pub(super) const HOLDERS: usize = Protocol::VARIANTS.len();

/// Counts itself until it is dropped.
struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Relaxed);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// The requests that wait for a pool.
#[derive(Default)]
pub(super) struct Demand {
    waiting: AtomicUsize,
    delayed: AtomicUsize,
}

impl Demand {
    /// Counts a request until it has its memory.
    pub(super) async fn wait<T>(&self, granted: impl Future<Output = T>) -> T {
        let (_waiting, mut granted) = (Counted::new(&self.waiting), pin!(granted));
        if let Ok(memory) = timeout(LONG_WAIT, &mut granted).await {
            return memory;
        }
        let _delayed = Counted::new(&self.delayed);
        granted.await
    }

    /// Returns whether any request waits.
    pub(super) fn exists(&self) -> bool {
        self.waiting.load(Relaxed) > 0
    }

    /// Returns the number of requests that have waited for [`LONG_WAIT`].
    pub(super) fn delayed(&self) -> usize {
        self.delayed.load(Relaxed)
    }
}

/// Memory that requests reserve before they take it.
pub(super) struct MemoryPool {
    size: AtomicUsize,
    /// The permits for each byte. It is 1 unless memory is scarce.
    pub(super) weight: AtomicUsize,
    pub(super) demand: Demand,
    free: Arc<Semaphore>,
    /// Only the first request of each queue waits for the semaphore. Both kinds of lock are fair.
    queues: [Mutex<()>; HOLDERS + 1],
}

/// Returns the permits for a size. A request that is larger than `most` must not wait forever.
pub(super) fn permits(bytes: usize, most: usize) -> u32 {
    u32::try_from(bytes.min(most)).unwrap_or(u32::MAX)
}

/// Waits for permits. No semaphore here is ever closed.
pub(super) async fn acquire(from: &Arc<Semaphore>, permits: u32) -> Option<OwnedSemaphorePermit> {
    Arc::clone(from).acquire_many_owned(permits).await.ok()
}

impl MemoryPool {
    pub(super) fn new(size: usize) -> Self {
        Self {
            size: size.into(),
            weight: AtomicUsize::new(1),
            demand: Demand::default(),
            free: Arc::new(Semaphore::new(size)),
            queues: Default::default(),
        }
    }

    pub(super) fn size(&self) -> usize {
        self.size.load(Relaxed)
    }

    /// Changes the size. To shrink, it waits for the memory as a request does. Calls must not overlap.
    pub(super) async fn resize(&self, size: usize) {
        let before = self.size();
        if size >= before {
            self.free.add_permits(size - before);
            return self.size.store(size, Relaxed);
        }
        let shrinking = async {
            // A request that waited behind this could ask for more than is left, and would wait forever.
            let mut locked = Vec::new();
            for queue in &self.queues {
                locked.push(queue.lock().await);
            }
            if let Some(excess) = acquire(&self.free, permits(before - size, before)).await {
                excess.forget();
            }
            self.size.store(size, Relaxed);
        };
        self.demand.wait(shrinking).await;
    }

    pub(super) fn weigh(&self, bytes: usize) -> usize {
        bytes.saturating_mul(self.weight.load(Relaxed))
    }

    pub(super) fn free(&self) -> usize {
        self.free.available_permits()
    }

    /// Takes memory if it is free now, and no other request waits.
    pub(super) fn try_take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        if self.demand.exists() {
            return None;
        }
        let wanted = permits(self.weigh(bytes), self.size());
        Arc::clone(&self.free).try_acquire_many_owned(wanted).ok()
    }

    /// Waits in a queue for memory.
    pub(super) async fn take(&self, queue: usize, bytes: usize) -> Option<OwnedSemaphorePermit> {
        if let Some(permit) = self.try_take(bytes) {
            return Some(permit);
        }
        let granted = async {
            let _first = self.queues[queue].lock().await;
            acquire(&self.free, permits(self.weigh(bytes), self.size())).await
        };
        // Boxed to keep the request's future small.
        Box::pin(self.demand.wait(granted)).await
    }
}
