//! Decides how long a commit waits for new entries to travel with.
//!
//! That saves two of four messages per batch and follower. The follower also applies one batch while it syncs the
//! next. The wait delays its reads and watches, so it is long only under a steady load. There is none for a follower
//! whose clients wait for changes.

use std::time::Duration;

use tokio::time::Instant;

/// The usual wait.
const SHORT: Duration = Duration::from_millis(1);

/// The wait under a steady load. Many clients need milliseconds to send their next writes.
const LONG: Duration = Duration::from_millis(8);

/// A load is steady after this many large batches in quick succession.
const STEADY: u32 = 16;

/// The size from which a batch is large.
const LARGE_BYTES: usize = 512;

/// How long a follower counts as awaited. A client is between two polls now and then.
const AWAITED_FOR: Duration = Duration::from_secs(1);

/// The recent load of one follower.
#[derive(Default)]
pub(super) struct Pace {
    last: Option<Instant>,
    batches: u32,
    /// When the follower has last said that its clients wait.
    awaited: Option<Instant>,
}

impl Pace {
    /// Notes a request with entries of this size.
    pub(super) fn sent(&mut self, bytes: usize, now: Instant) {
        let before = self.last.replace(now);
        if before.is_none_or(|before| now - before > 2 * LONG) {
            self.batches = 0;
        }
        self.batches = match bytes >= LARGE_BYTES {
            true => (self.batches + 1).min(2 * STEADY),
            false => self.batches.saturating_sub(1),
        };
    }

    /// Notes that clients of the follower wait for changes.
    pub(super) fn note_awaited(&mut self, now: Instant) {
        self.awaited = Some(now);
    }

    /// Returns whether a commit must not wait at all.
    pub(super) fn is_awaited(&self, now: Instant) -> bool {
        self.awaited.is_some_and(|since| now - since < AWAITED_FOR)
    }

    /// Returns how long the next commit waits otherwise.
    pub(super) fn delay(&self) -> Duration {
        if self.batches >= STEADY { LONG } else { SHORT }
    }

    /// Notes that a commit was sent without entries. The writers may be waiting for a read on the follower.
    pub(super) fn expired(&mut self) {
        if self.batches >= STEADY {
            self.batches = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_steady_load_makes_commits_wait_long() {
        let start = Instant::now();
        let after = |bytes, interval: Duration| {
            let mut pace = Pace::default();
            for number in 0..STEADY {
                pace.expired();
                pace.sent(bytes, start + interval * number);
            }
            pace
        };
        assert_eq!(after(LARGE_BYTES - 1, SHORT).delay(), SHORT);
        assert_eq!(after(LARGE_BYTES, 3 * LONG).delay(), SHORT);
        let mut steady = after(LARGE_BYTES, LONG);
        assert_eq!(steady.delay(), LONG);
        steady.expired();
        assert_eq!(steady.delay(), SHORT);
    }
}
