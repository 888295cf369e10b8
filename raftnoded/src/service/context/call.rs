//! The context of a request: who sends it, and how long the sender waits.

use std::time::{Duration, Instant};

use common::{Error, types::Tag};

use super::sender::Identity;

/// The time that a reply needs to reach the caller before its deadline.
const REPLY_MARGIN: Duration = Duration::from_millis(50);

/// The context of a request.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// The sender of the request.
    pub(crate) sender: Identity,
    /// When the request started.
    pub began: Instant,
    /// When the caller stops waiting.
    pub deadline: Instant,
    /// Whether the caller follows the leader, and needs no forwarding.
    pub follow_leader: bool,
    /// Whether a follower may answer a linearizable read. A client that can move to the leader waits less there.
    pub may_read_here: bool,
    /// Identifies a write in a retry.
    pub tag: Option<Tag>,
}

impl Call {
    /// Creates the context of a request that starts now.
    pub(crate) fn new(sender: Identity, timeout: Duration) -> Self {
        let began = Instant::now();
        Self {
            sender,
            began,
            deadline: began + timeout,
            follow_leader: false,
            may_read_here: true,
            tag: None,
        }
    }

    /// Returns when to stop waiting, so that the caller gets an error with a reason before its deadline.
    pub(crate) fn reply_deadline(&self) -> Instant {
        self.deadline
            .checked_sub(REPLY_MARGIN)
            .unwrap_or(self.deadline)
    }

    /// Returns the call for another attempt. It may wait as long as the first one, but only up to `limit`.
    pub(crate) fn renewed(&self, limit: Instant) -> Self {
        let deadline = limit.min(self.deadline + self.began.elapsed());
        Self { deadline, ..*self }
    }

    pub(crate) fn timed_out(&self) -> Error {
        let timeout = self.began.elapsed();
        Error::DeadlineExceeded { timeout }
    }

    /// Returns whether there is time for another attempt.
    pub(crate) fn has_time(&self) -> bool {
        Instant::now() < self.reply_deadline()
    }
}
