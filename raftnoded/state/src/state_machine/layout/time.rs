//! Arithmetic on the clock of the cluster and on [dates](crate::state_machine::context::date).

use std::time::Duration;

use raftnoded_base::engine::{EngineError, Reader};
use serde::{Deserialize, Serialize};

use super::{keys::Key, record};

/// The date at which the clock was zero, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch(pub i64);

impl Epoch {
    pub(crate) fn of(reader: &dyn Reader) -> Result<Self, EngineError> {
        Ok(record::find(reader, Key::Epoch)?.unwrap_or_default())
    }

    /// Returns the date at a time of the clock.
    pub(crate) fn date(self, clock: u64) -> u64 {
        clock.saturating_add_signed(self.0)
    }

    /// Returns the time of the clock at a date.
    pub(crate) fn clock(self, date: u64) -> u64 {
        date.saturating_add_signed(self.0.saturating_neg())
    }
}

/// Returns the time from `now` until an end.
pub(crate) fn until(end: u64, now: u64) -> Duration {
    Duration::from_millis(end.saturating_sub(now))
}

/// Adds a TTL to the clock.
pub(crate) fn after(clock: u64, ttl: Duration) -> u64 {
    let ttl = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    clock.saturating_add(ttl)
}
