//! Estimates how many steps a request will run.
//!
//! If a request ends after 30 of its 1000 steps, the next one has at most 60. The window doubles after each request that
//! runs to its end, until it is back at [`MAX_STEPS`].

use crate::server::redis::limits::MAX_STEPS;

/// The number of steps that are worth sending. Steps that do not run still take room in the log.
pub(in crate::server::redis) struct Window(usize);

impl Window {
    pub(in crate::server::redis) fn new() -> Self {
        Self(MAX_STEPS)
    }

    pub(in crate::server::redis) fn one() -> Self {
        Self(1)
    }

    pub(in crate::server::redis) fn steps(&self) -> usize {
        self.0
    }

    /// Notes how many steps of a request ran.
    pub(in crate::server::redis) fn adapt(&mut self, sent: usize, ran: usize) {
        let half = if ran < sent { ran } else { self.0 };
        self.0 = (2 * half).clamp(1, MAX_STEPS);
    }
}
