//! Decides how long append requests may stay unanswered before their connection is replaced.
//!
//! A partition swallows a connection without an error, so the limit is short. But on a slow link, a large request would
//! exceed it each time, and never arrive. A timeout cannot tell the two apart, but the next attempt to connect
//! can: it succeeds only on the slow link. Requests then get extra time for their size.

use std::time::Duration;

use crate::timing::Timeouts;

/// The slowest link that can carry entries of any size, in bytes per second.
const MIN_RATE: f64 = 65_536.0;

/// Returns the time that bytes take on the slowest link.
pub(super) fn on_slow_link(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / MIN_RATE)
}

/// What is known about a connection, as far as it affects the time limit.
#[derive(Default)]
pub(super) struct Patience {
    /// Whether the requests are heartbeats. openraft sends one at a time, so a swallowed connection must be replaced
    /// before the follower runs for leader.
    pub(super) is_for_heartbeats: bool,
    /// Whether the connection has been on standby, and has had no reply since. A firewall may have dropped it.
    pub(super) was_idle: bool,
    /// Whether a request has timed out, and each later attempt to connect has succeeded.
    pub(super) is_link_slow: bool,
}

impl Patience {
    /// Returns how long requests with these sizes, in bytes, may stay unanswered.
    pub(super) fn with(&self, timeouts: Timeouts, sizes: impl Iterator<Item = usize>) -> Duration {
        let usual = if self.is_for_heartbeats || self.was_idle {
            timeouts.reply()
        } else {
            timeouts.commit()
        };
        match self.is_link_slow {
            true => usual + on_slow_link(sizes.sum()),
            false => usual,
        }
    }
}
