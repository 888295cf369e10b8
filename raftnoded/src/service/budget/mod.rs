//! The memory and the threads that all requests of a member share, whatever their protocol.
//!
//! [`limits`](super::limits) bounds one request, and this bounds their sum. Each connection has an [`Account`], with
//! which it reserves memory before it takes it. Small requests and replies count nowhere. [`Pools`] has the sizes. They
//! [change](Budget::resize) with the memory that the data leaves unused.
//!
//! | resource | if it is used up |
//! | --- | --- |
//! | memory for [`buffers`] | the connection takes no more than its [`ALLOWANCE`] |
//! | memory for uploads | the connection reads nothing |
//! | memory for requests | the request gets [`Error::Overloaded`] |
//! | memory for results, outcomes and replies | the request waits |
//! | threads | the request waits |
//! | the turn of commands that scan a history | the request waits |
//! | time on the runtime | the request lets other tasks run first |
//!
//! # No deadlock
//!
//! 1. A request takes buffers first, and then pools in the order of [`Purpose`]. It never waits for a pool that it
//!    holds. So the holders of a pool wait only for later pools, for a thread, for the cluster, or for their client.
//!    Buffers are the exception, but one of their holders can always go on.
//! 2. A thread waits for no memory, and the cluster answers or fails within a deadline.
//! 3. A client that keeps others waiting must make progress, or it is [evicted](Account::evicted).
//! 4. A request that is larger than a pool takes the whole pool, so each request fits an empty one.
//!
//! So the last pool always drains, and then each one before it. A follower holds its pools while the leader works on
//! a forwarded request, but the leader needs no pool of a follower.
//!
//! # No starvation
//!
//! A pool has a queue for each protocol, and serves their first requests in turn. So a flood in one protocol delays
//! another by one request at a time. Connections that hold an earlier pool have one more queue. Otherwise they would
//! keep that pool from all protocols while they wait behind the flood in their own.
//!
//! Only Redis overdraws the buffers. The streams of etcd count there, too, but a new one is refused and never waits. Messages have a pool in
//! [`hub`](raftnoded_state::hub), and writes one in [`raft`](raftnoded_raft). Nothing waits for these two.
//!
//! # Caveats
//!
//! - By rule 4, one request at a time can exceed each pool.
//! - What is too small to count adds up with the number of connections.
//! - With HTTP/2, a client that reads no responses can leave up to 2 MiB of its requests unread in the member.
//! - The heap of a script is in no pool. It is limited by the memory that the process has left.

mod account;
mod buffers;
mod memory;
pub(super) mod pool;
pub mod size;
pub(super) mod threads;

use std::{
    sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use common::Error;
use futures::future::join_all;
use raftnoded_base::process::memory::{Pools, mappable};
use strum::{IntoStaticStr, VariantArray};
use tokio::sync::{Mutex, MutexGuard};

use super::rules::Plan;
use buffers::Buffers;
use memory::MemoryPool;
use threads::Threads;

pub use account::{Account, Reserved, Transfer};
pub use buffers::{Usage, Use};

/// The size up to which a request, a reply or a read counts nowhere. A connection can have thousands of them.
const SMALL: usize = 4 << 10;

/// The same for a protocol in which a connection has one request at a time.
pub const ALLOWANCE: usize = 32 << 10;

/// With less [`mappable`] memory than this, memory is scarce.
const SCARCE_BYTES: u64 = 48 << 20;

/// How many times a byte counts while memory is scarce.
const SCARCE_WEIGHT: usize = 4;

/// The bytes that requests read or send on the runtime before other tasks run.
const TURN_BYTES: usize = 1 << 20;

/// When a client should retry after an overload.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Returns the error for an overload that ends soon.
pub(super) fn overloaded(reason: impl Into<String>) -> Error {
    Error::Overloaded {
        reason: reason.into(),
        retry_after: RETRY_AFTER,
    }
}

/// A pool of memory. A request takes them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum Purpose {
    /// See [`Pools::uploads`].
    Uploads,
    /// See [`Pools::results`]. Most requests reserve far more than they use.
    Results,
    /// See [`Pools::requests`].
    Requests,
    /// See [`Pools::outcomes`]. They are no replies, so that a slow client cannot delay the shared pipeline of Redis.
    Outcomes,
    /// See [`Pools::replies`].
    Replies,
}

impl Purpose {
    fn size(self, sizes: &Pools) -> usize {
        match self {
            Self::Uploads => sizes.uploads,
            Self::Results => sizes.results,
            Self::Requests => sizes.requests,
            Self::Outcomes => sizes.outcomes,
            Self::Replies => sizes.replies,
        }
    }
}

/// The number of pools.
const POOLS: usize = Purpose::VARIANTS.len();

/// The state of a pool, for metrics.
pub(super) struct Gauges {
    pub(super) name: &'static str,
    pub(super) size: usize,
    pub(super) used: usize,
    pub(super) delayed: usize,
}

/// The shared resources.
pub struct Budget {
    buffers: Buffers,
    pools: [MemoryPool; POOLS],
    /// The number of clients that were too slow.
    evictions: AtomicU64,
    /// Decodes large frames. A request can take 50 times the memory of its frame until it is checked.
    decoder: Threads,
    /// Parses and encodes for the other protocols.
    translators: Threads,
    /// Runs reads whose cost the request limits.
    pub(super) lookups: Threads,
    /// Runs reads whose cost grows with the stored data.
    pub(super) scans: Threads,
    /// The bytes that were read or sent on the runtime in this turn.
    turn: AtomicUsize,
    next_turn: Mutex<()>,
    exclusive: Mutex<()>,
}

impl Budget {
    /// Creates a budget with pools of these sizes.
    pub fn new(sizes: Pools) -> Self {
        Self {
            pools: std::array::from_fn(|index| {
                MemoryPool::new(Purpose::VARIANTS[index].size(&sizes))
            }),
            buffers: Buffers::new(sizes.buffers),
            evictions: AtomicU64::new(0),
            decoder: Threads::new(1),
            translators: Threads::new(2),
            lookups: Threads::new(4),
            scans: Threads::new(2),
            turn: AtomicUsize::new(0),
            next_turn: Mutex::new(()),
            exclusive: Mutex::new(()),
        }
    }

    /// Changes the sizes of the pools. Returns when requests have freed what no longer fits. Calls must not overlap.
    pub async fn resize(&self, sizes: Pools) {
        self.buffers.resize(sizes.buffers);
        let pools = Purpose::VARIANTS.iter().zip(&self.pools);
        join_all(pools.map(|(purpose, pool)| pool.resize(purpose.size(&sizes)))).await;
    }

    fn pool(&self, purpose: Purpose) -> &MemoryPool {
        &self.pools[purpose as usize]
    }

    /// Measures whether memory is scarce.
    ///
    /// `ulimit -d` also counts what the allocator keeps for reuse. It never returns that, so waiting would not help.
    /// But fewer large requests at a time fit in what it has.
    fn measure(&self) {
        self.set_scarce(mappable() < SCARCE_BYTES);
    }

    fn set_scarce(&self, is_scarce: bool) {
        let weight = if is_scarce { SCARCE_WEIGHT } else { 1 };
        // Only these hold copies for as long as a client likes.
        for purpose in [Purpose::Uploads, Purpose::Replies] {
            self.pool(purpose).weight.store(weight, Relaxed);
        }
        self.buffers.set_limit(self.buffers.size() / weight);
    }

    /// Returns the state of each pool.
    pub(super) fn gauges(&self) -> Vec<Gauges> {
        let of = |(purpose, pool): (&Purpose, &MemoryPool)| Gauges {
            name: purpose.into(),
            size: pool.size(),
            used: pool.size().saturating_sub(pool.free()),
            delayed: pool.demand.delayed(),
        };
        let buffers = Gauges {
            name: "buffers",
            size: self.buffers.size(),
            used: self.buffers.used.load(Relaxed),
            delayed: self.buffers.demand.delayed(),
        };
        let others = Purpose::VARIANTS.iter().zip(&self.pools).map(of);
        others.chain([buffers]).collect()
    }

    /// Returns whether connections must wait for [`Usage::room`].
    pub fn lacks_buffers(&self) -> bool {
        self.buffers.is_exhausted()
    }

    /// Returns the number of clients that were disconnected because they were too slow.
    pub(super) fn evictions(&self) -> u64 {
        self.evictions.load(Relaxed)
    }

    /// Returns the threads for a query.
    pub(super) fn threads_for(&self, plan: Plan<'_>) -> &Threads {
        if plan == Plan::Scan {
            &self.scans
        } else {
            &self.lookups
        }
    }

    /// Waits until no other exclusive command is in progress.
    pub(super) async fn exclude(&self, until: Instant) -> Result<MutexGuard<'_, ()>, Error> {
        let waited = tokio::time::timeout_at(until.into(), self.exclusive.lock()).await;
        waited.map_err(|_| overloaded("another undo or purge is in progress"))
    }

    /// Lets other tasks run if this turn is over. Thousands of reads can become ready together, and heartbeats
    /// would wait for all of them.
    pub(super) async fn take_turn(&self) {
        let is_over = || self.turn.load(Relaxed) > TURN_BYTES;
        if is_over() {
            // Boxed to keep the request's future small.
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

    /// Counts bytes that are read or sent on the runtime after [`Budget::take_turn`].
    pub(super) fn spend(&self, bytes: usize) {
        if bytes > SMALL {
            self.turn.fetch_add(bytes, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
