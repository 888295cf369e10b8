//! How long syncs take.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use common::types::Latencies;
use parking_lot::Mutex;

use crate::process::metrics::Durations;

/// Recent syncs are those of the last one or two of these intervals.
const INTERVAL: Duration = Duration::from_secs(30);

/// Counts the syncs of the writer thread.
pub(super) struct Stats {
    syncs: Durations,
    opened: Instant,
    /// When the file system call began that the writer waits for, in nanoseconds after `opened`; 0
    /// if there is none.
    waiting_since: AtomicU64,
    window: Mutex<Window>,
}

/// The counts at two moments. What came after the older one is recent.
struct Window {
    moved: Instant,
    older: Latencies,
    newer: Latencies,
}

impl Window {
    fn recent(&mut self, now: Instant, counts: &Latencies) -> Latencies {
        if now.saturating_duration_since(self.moved) >= INTERVAL {
            self.older = std::mem::replace(&mut self.newer, counts.clone());
            self.moved = now;
        }
        counts.since(&self.older)
    }
}

impl Stats {
    pub fn new() -> Self {
        let syncs = Durations::default();
        let none = syncs.load();
        Self {
            syncs,
            opened: Instant::now(),
            waiting_since: AtomicU64::new(0),
            window: Mutex::new(Window {
                moved: Instant::now(),
                older: none.clone(),
                newer: none,
            }),
        }
    }

    /// Calls the file system, and shows other threads how long that takes.
    pub fn calling<T>(&self, call: impl FnOnce() -> T) -> T {
        let now = u64::try_from(self.opened.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.waiting_since.store(now.max(1), Relaxed);
        let result = call();
        self.waiting_since.store(0, Relaxed);
        result
    }

    /// Returns how long the writer has waited for the file system.
    pub fn waiting(&self) -> Duration {
        match self.waiting_since.load(Relaxed) {
            0 => Duration::ZERO,
            since => {
                let since = Duration::from_nanos(since);
                self.opened.elapsed().saturating_sub(since)
            }
        }
    }

    pub fn synced(&self, took: Duration) {
        self.syncs.record(took);
    }

    pub fn counts(&self) -> Latencies {
        self.syncs.load()
    }

    /// Returns the 99th percentile of recent syncs.
    pub fn p99(&self) -> Duration {
        let mut window = self.window.lock();
        let recent = window.recent(Instant::now(), &self.counts());
        recent.quantile(0.99).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_syncs_do_not_count() {
        let stats = Stats::new();
        let start = Instant::now();
        let p99_after = |intervals: f64| {
            let now = start + INTERVAL.mul_f64(intervals);
            let mut window = stats.window.lock();
            let recent = window.recent(now, &stats.counts());
            stats.synced(Duration::from_millis(1));
            recent.quantile(0.99).map(|p99| p99.as_millis())
        };
        stats.synced(Duration::from_millis(100));
        assert!(p99_after(0.5) >= Some(100));
        assert!(p99_after(1.1) >= Some(100));
        assert!(p99_after(1.5) >= Some(100));
        assert!(p99_after(2.2).unwrap() <= 2);
    }

    #[test]
    fn a_call_that_does_not_return_is_visible() {
        let stats = Stats::new();
        assert_eq!(stats.waiting(), Duration::ZERO);
        let seen = stats.calling(|| {
            std::thread::sleep(Duration::from_millis(5));
            stats.waiting()
        });
        assert!(seen >= Duration::from_millis(5), "{seen:?}");
        assert_eq!(stats.waiting(), Duration::ZERO);
    }
}
