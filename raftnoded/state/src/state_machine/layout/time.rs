//! The three times of a state, in milliseconds.
//!
//! | time | is for | in an outage | when the wall clocks are set |
//! | --- | --- | --- | --- |
//! | the *clock* | leases, sessions and kept replies | stops | is not affected |
//! | the *TTL time* | keys with a TTL, and tokens | runs on | is not affected |
//! | the [*date*](crate::state_machine::context::date) | keys that expire at a date | runs on | follows them |
//!
//! Most code knows only the clock. [`Times`] converts the others to it.

use std::time::Duration;

use raftnoded_base::engine::{EngineError, Reader};
use serde::{Deserialize, Serialize};

use super::{
    keys::Key,
    record::{self, appended},
};

/// The record of [`Key::Epoch`]: how far the other times are ahead of the clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Times {
    pub epoch: Epoch,
    /// `None` until the state counts its outages.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "appended")]
    pub outages: Option<Outages>,
}

/// The outages that a state has counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outages {
    /// Their sum.
    pub millis: u64,
    /// Whether the next one counts. It does only if the date of the state is certain, because it is measured from there.
    pub counts_next: bool,
}

impl Times {
    pub(crate) fn of(reader: &dyn Reader) -> Result<Self, EngineError> {
        Ok(record::find(reader, Key::Epoch)?.unwrap_or_default())
    }

    /// Returns the TTL time at which the clock was zero.
    pub(crate) fn ttl_epoch(self) -> Epoch {
        let millis = self.outages.unwrap_or_default().millis;
        Epoch(i64::try_from(millis).unwrap_or(i64::MAX))
    }

    /// Returns the TTL time at a time of the clock.
    pub(crate) fn ttl_time(self, clock: u64) -> u64 {
        self.ttl_epoch().date(clock)
    }

    /// Returns the length of an outage that ends at this clock and date, or 0 if it would not count.
    pub(crate) fn outage(self, clock: u64, date: u64) -> u64 {
        match self.outages.is_some_and(|outages| outages.counts_next) {
            true => date.saturating_sub(self.epoch.date(clock)),
            false => 0,
        }
    }
}

/// The date, or the TTL time, at which the clock was zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch(pub i64);

impl Epoch {
    pub(crate) fn of(reader: &dyn Reader) -> Result<Self, EngineError> {
        Ok(Times::of(reader)?.epoch)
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
