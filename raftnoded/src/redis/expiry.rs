//! Times in commands: durations, or dates in Unix time.

use std::time::Duration;

use common::{
    protocol::{Dated, ExpiringWrite, Step},
    types::MAX_TTL,
};
use raftnoded_raft::Date;

use super::reply::Reply;

/// How a time is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
    /// A date in seconds since 1970.
    UnixSeconds,
    /// A date in milliseconds since 1970.
    UnixMilliseconds,
}

impl Unit {
    /// Parses an option of SET in lower case.
    pub(crate) fn parse(option: &str) -> Option<Self> {
        match option {
            "ex" => Some(Self::Seconds),
            "px" => Some(Self::Milliseconds),
            "exat" => Some(Self::UnixSeconds),
            "pxat" => Some(Self::UnixMilliseconds),
            _ => None,
        }
    }
}

/// When a key expires. The default is the past.
#[derive(Clone, Copy, Default)]
pub(crate) struct Expiry {
    /// The time until then.
    pub(crate) ttl: Duration,
    /// The date that the cluster stores instead.
    date: Option<u64>,
}

impl Expiry {
    pub(crate) fn has_passed(self) -> bool {
        self.ttl.is_zero()
    }

    /// Returns the step for a write that has this TTL.
    pub(crate) fn step(self, write: ExpiringWrite) -> Step {
        match self.date {
            Some(date) => Step::Dated(Box::new(Dated { date, write })),
            None => write.into(),
        }
    }
}

/// The date of the cluster. No command reads the wall clock of its member, which may be wrong.
#[derive(Clone, Default)]
pub(crate) struct Calendar {
    pub(crate) date: Date,
}

impl Calendar {
    /// Returns the expiry at a date, or at the end of a duration.
    pub(crate) fn expiry(&self, time: i64, unit: Unit, command: &str) -> Result<Expiry, Reply> {
        let scale = match unit {
            Unit::Seconds | Unit::UnixSeconds => 1000,
            Unit::Milliseconds | Unit::UnixMilliseconds => 1,
        };
        let millis = time.checked_mul(scale).ok_or_else(|| invalid(command))?;
        let millis = u64::try_from(millis).unwrap_or(0);
        let (mut ttl, mut date) = (Duration::from_millis(millis), None);
        if let Unit::UnixSeconds | Unit::UnixMilliseconds = unit {
            // The leader decides if this member cannot tell whether the date has passed.
            let least = u64::from(!self.date.is_known());
            ttl = Duration::from_millis(millis.saturating_sub(self.date.millis()).max(least));
            date = (!ttl.is_zero() && ttl < MAX_TTL).then_some(millis);
        } else if ttl > MAX_TTL && i64::try_from(millis.saturating_add(self.date.millis())).is_err()
        {
            // Redis stores the date, which must fit.
            return Err(invalid(command));
        }
        let ttl = ttl.min(MAX_TTL);
        Ok(Expiry { ttl, date })
    }

    /// The same for a new value. The number must be positive.
    pub(crate) fn positive(&self, time: i64, unit: Unit, command: &str) -> Result<Expiry, Reply> {
        if time <= 0 {
            return Err(invalid(command));
        }
        self.expiry(time, unit, command)
    }
}

fn invalid(command: &str) -> Reply {
    Reply::error(format!("invalid expire time in '{command}' command"))
}
