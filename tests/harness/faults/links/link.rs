//! The state and statistics of one link.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{sync::watch, time::Instant};

/// A random delay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delay {
    least: Duration,
    /// Maximum additional delay.
    spread: Duration,
}

impl Delay {
    /// Creates a uniformly distributed delay of `mean` +- `jitter`.
    pub(crate) fn new(mean: Duration, jitter: Duration) -> Self {
        assert!(jitter <= mean, "the delay must not be negative");
        Self {
            least: mean - jitter,
            spread: jitter * 2,
        }
    }
}

/// The current faults of a link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Condition {
    /// Nothing arrives.
    pub(super) cut: bool,
    /// Connections opened in this direction are reset.
    pub(super) refusing: bool,
    /// Everything arrives later.
    pub(super) delay: Option<Delay>,
    /// How often all connections in this direction were reset.
    pub(super) broken: u64,
}

/// Statistics that confirm faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stats {
    /// Chunks and connections that waited because the link was cut.
    pub(crate) held: u64,
    /// Delayed chunks.
    pub(crate) delayed: u64,
    /// Connections reset within a frame.
    pub(crate) resets: u64,
    /// Refused connections.
    pub(crate) refused: u64,
    /// Delivered bytes.
    pub(crate) bytes: u64,
}

impl Stats {
    pub(super) fn add(&mut self, other: Self) {
        self.held += other.held;
        self.delayed += other.delayed;
        self.resets += other.resets;
        self.refused += other.refused;
        self.bytes += other.bytes;
    }
}

/// The link from one member to another.
pub(super) struct Link {
    condition: Mutex<Condition>,
    changes: watch::Sender<()>,
    jitter: Mutex<StdRng>,
    /// Number of connections to reset within a frame.
    resets_wanted: AtomicU64,
    held: AtomicU64,
    delayed: AtomicU64,
    resets: AtomicU64,
    refused: AtomicU64,
    bytes: AtomicU64,
}

impl Link {
    /// Creates a link without faults. `changes` is notified of every change.
    pub(super) fn new(seed: u64, changes: watch::Sender<()>) -> Self {
        Self {
            condition: Mutex::default(),
            changes,
            jitter: Mutex::new(StdRng::seed_from_u64(seed)),
            resets_wanted: AtomicU64::default(),
            held: AtomicU64::default(),
            delayed: AtomicU64::default(),
            resets: AtomicU64::default(),
            refused: AtomicU64::default(),
            bytes: AtomicU64::default(),
        }
    }

    pub(super) fn condition(&self) -> Condition {
        *self.condition.lock()
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Condition)) {
        let mut now = self.condition.lock();
        change(&mut now);
        drop(now);
        self.changes.send_replace(());
    }

    /// Ends all faults.
    pub(super) fn heal(&self) {
        self.resets_wanted.store(0, Ordering::Relaxed);
        self.change(|now| {
            *now = Condition {
                broken: now.broken,
                ..Condition::default()
            };
        });
    }

    pub(super) fn stats(&self) -> Stats {
        Stats {
            held: self.held.load(Ordering::Relaxed),
            delayed: self.delayed.load(Ordering::Relaxed),
            resets: self.resets.load(Ordering::Relaxed),
            refused: self.refused.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }

    /// Waits until the link meets a condition.
    pub(super) async fn until(&self, met: impl Fn(&Condition) -> bool) {
        let mut changes = self.changes.subscribe();
        while !met(&self.condition()) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits while the link is cut.
    pub(super) async fn pass(&self) {
        if self.condition().cut {
            self.held.fetch_add(1, Ordering::Relaxed);
            self.until(|now| !now.cut).await;
        }
    }

    /// Returns the time at which data that is sent now arrives.
    pub(super) fn arrival(&self) -> Instant {
        let now = Instant::now();
        let Some(Delay { least, spread }) = self.condition().delay else {
            return now;
        };
        self.delayed.fetch_add(1, Ordering::Relaxed);
        let mut rng = self.jitter.lock();
        now + least + spread.mul_f64(rng.random_range(0.0..=1.0))
    }

    /// Counts delivered bytes.
    pub(super) fn arrived(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts a refused connection.
    pub(super) fn count_refusal(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// Requests a reset within the next frame.
    pub(super) fn reset_next(&self) {
        self.resets_wanted.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns whether to reset the connection within this chunk.
    pub(super) fn takes_reset(&self) -> bool {
        let taken = self
            .resets_wanted
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
                left.checked_sub(1)
            })
            .is_ok();
        if taken {
            self.resets.fetch_add(1, Ordering::Relaxed);
        }
        taken
    }
}
