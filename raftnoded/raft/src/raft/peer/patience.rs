//! Decides how long append requests may stay unanswered.
//!
//! A partition swallows a connection without an error, so the limit is short. But on a slow link, a large request would
//! exceed it each time, and never arrive. A timeout cannot tell the two apart. The next attempt to connect can.

use std::time::Duration;

/// The slowest link that can carry entries of any size, in bytes per second.
const MIN_RATE: f64 = 65_536.0;

pub(super) struct Patience {
    usual: Duration,
    /// Whether a request has timed out, and each later attempt to connect has succeeded.
    pub(super) is_link_slow: bool,
}

impl Patience {
    pub(super) fn new(usual: Duration) -> Self {
        Self {
            usual,
            is_link_slow: false,
        }
    }

    /// Returns the time for requests with these sizes.
    pub(super) fn with(&self, sizes: impl Iterator<Item = usize>) -> Duration {
        match self.is_link_slow {
            true => self.usual + Duration::from_secs_f64(sizes.sum::<usize>() as f64 / MIN_RATE),
            false => self.usual,
        }
    }
}
