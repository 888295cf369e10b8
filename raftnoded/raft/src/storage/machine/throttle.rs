//! Lets a snapshot leave the disk and the cores to the log.
//!
//! A sync of the log waits for the writes that the disk has queued. So while clients write, a snapshot is synced in
//! small pieces with pauses. It runs at full speed if nobody writes, if space is short, or if the log grows so fast
//! that it has to be purged soon.

use std::{
    thread,
    time::{Duration, Instant},
};

/// The bytes between two syncs of a throttled snapshot.
pub(super) const PIECE: usize = 256 << 10;

/// A pause is this many times as long as the work before it.
const REST: u32 = 2;

const LONGEST_PAUSE: Duration = Duration::from_millis(10);

/// Clients count as writing for this long after the log has grown.
const BUSY: Duration = Duration::from_millis(100);

/// The snapshot must grow this many times as fast as the log.
const LEAD: u64 = 4;

pub(super) struct Throttle<F> {
    /// Returns the size of the log after the snapshot, or `None` if the snapshot is urgent.
    log_bytes: F,
    logged: u64,
    grown: Option<Instant>,
    written: u64,
    resumed: Instant,
}

impl<F: Fn() -> Option<u64>> Throttle<F> {
    pub(super) fn new(log_bytes: F) -> Self {
        Self {
            logged: log_bytes().unwrap_or(0),
            log_bytes,
            grown: None,
            written: 0,
            resumed: Instant::now(),
        }
    }

    /// Counts bytes of the snapshot. Returns whether a sync and a pause should follow.
    pub(super) fn should_yield(&mut self, written: usize) -> bool {
        self.written += written as u64;
        let now = Instant::now();
        let Some(logged) = (self.log_bytes)() else {
            return false;
        };
        if std::mem::replace(&mut self.logged, logged) != logged {
            self.grown = Some(now);
        }
        self.grown.is_some_and(|at| now - at < BUSY) && self.logged * LEAD < self.written
    }

    pub(super) fn pause(&mut self) {
        thread::sleep(LONGEST_PAUSE.min(self.resumed.elapsed() * REST));
        self.resumed = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_snapshot_yields_only_to_a_log_that_grows_slowly() {
        let log = Cell::new(Some(0));
        let mut throttle = Throttle::new(|| log.get());
        let yields = [Some(0), Some(100), None, Some(PIECE as u64)].map(|bytes| {
            log.set(bytes);
            throttle.should_yield(PIECE)
        });
        assert_eq!(yields, [false, true, false, false]);
    }
}
