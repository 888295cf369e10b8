//! Times in commands: durations, or dates in Unix time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use common::types::MAX_TTL;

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

/// Returns the time since 1970.
pub(crate) fn now() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Returns the time until a date or the end of a duration, or `None` if it has passed.
pub(crate) fn ttl(time: i64, unit: Unit, command: &str) -> Result<Option<Duration>, Reply> {
    let scale = match unit {
        Unit::Seconds | Unit::UnixSeconds => 1000,
        Unit::Milliseconds | Unit::UnixMilliseconds => 1,
    };
    let now = i64::try_from(now().as_millis()).unwrap_or(i64::MAX);
    let start = match unit {
        Unit::Seconds | Unit::Milliseconds => 0,
        Unit::UnixSeconds | Unit::UnixMilliseconds => now,
    };
    let left = time.checked_mul(scale).and_then(|time| {
        // Redis stores the date, which must fit.
        time.checked_add(now - start)?;
        Some(time.saturating_sub(start))
    });
    let left = left.ok_or_else(|| invalid(command))?;
    let left = u64::try_from(left).ok().filter(|left| *left > 0);
    Ok(left.map(|left| Duration::from_millis(left).min(MAX_TTL)))
}

/// Returns the TTL of a value, or `None` for a date in the past. The number must be positive.
pub(crate) fn positive(time: i64, unit: Unit, command: &str) -> Result<Option<Duration>, Reply> {
    if time <= 0 {
        return Err(invalid(command));
    }
    ttl(time, unit, command)
}

fn invalid(command: &str) -> Reply {
    Reply::error(format!("invalid expire time in '{command}' command"))
}
