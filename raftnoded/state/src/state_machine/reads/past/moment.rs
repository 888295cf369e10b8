//! Finds the revision of a [`Moment`].
//!
//! The [jumps](date::Jump) of the date divide a history into periods. The dates of the changes are sorted only within a
//! period. A date may be in no period, or in several. An outage ends no period, because its dates did pass.
//!
//! # Caveats
//!
//! - A step of the date of up to [`MAX_CLOCK_SKEW`] is no jump. An answer may be off by that much.

use std::{ops::RangeInclusive, time::Duration};

use common::{Error, types::Moment};
use raftnoded_base::engine::EngineError;
use raftnoded_base::limits::{MAX_CLOCK_SKEW, MAX_DATE_JUMPS};

use crate::state_machine::context::date;
use crate::state_machine::derived::history::log::{CONTINUE, Head, Log, STOP};
use crate::state_machine::refusal::StoreError;

/// A part of a history in which the date did not jump.
struct Period {
    /// The revision of the state at its start.
    first: u64,
    /// The revision of the state at its end.
    last: u64,
    dates: RangeInclusive<u64>,
}

impl Period {
    fn revision_at(&self, log: &Log<'_>, date: u64) -> Result<u64, EngineError> {
        let is_late =
            |it: &Head| it.revision > self.last || (it.revision > self.first && it.date > date);
        Ok(revision_before(log, is_late)?.min(self.last))
    }
}

/// Returns the revision of the state at a moment. The history has that state. `now_ms` is today's date.
///
/// # Errors
/// [`Error::RevisionUnavailable`], [`Error::TimeUnknown`]
pub(crate) fn revision_at(log: &Log<'_>, moment: Moment, now_ms: u64) -> Result<u64, StoreError> {
    let revision = match moment {
        Moment::Revision(revision) => revision,
        Moment::Date(date) => at_date(log, date, now_ms)?,
        Moment::Ago(duration) => before_now(log, millis(duration), now_ms)?,
        _ => return Err(log.unavailable(moment, false)),
    };
    log.check_state(revision)?;
    Ok(revision)
}

fn at_date(log: &Log<'_>, date: u64, now_ms: u64) -> Result<u64, StoreError> {
    // The clock of the client may be ahead.
    let end = now_ms.saturating_add(millis(MAX_CLOCK_SKEW));
    let periods = periods(log, end)?;
    let mut matching = periods.iter().filter(|it| it.dates.contains(&date));
    let Some(first) = matching.next() else {
        let next = periods.iter().find(|it| date < *it.dates.start());
        return Err(match next {
            Some(next) if (log.history.floor_ms..=end).contains(&date) => {
                unknown(log, next.first, next.first)
            }
            _ => log.unavailable(Moment::Date(date), date > end),
        });
    };
    let earliest = first.revision_at(log, date)?;
    if let Some(last) = matching.next_back() {
        let latest = last.revision_at(log, date)?;
        if revision_before(log, |it| it.revision > earliest)? < latest {
            return Err(unknown(log, earliest, latest));
        }
    }
    Ok(earliest)
}

fn before_now(log: &Log<'_>, millis: u64, now_ms: u64) -> Result<u64, StoreError> {
    let (mut left, mut last_jump) = (millis, None);
    for period in periods(log, now_ms)?.iter().rev() {
        let length = period.dates.end().saturating_sub(*period.dates.start());
        if left <= length {
            let revision = period.revision_at(log, period.dates.end() - left)?;
            // A suspended machine also sees a jump, so the time that passed during one is unknown.
            return last_jump.map_or(Ok(revision), |jump| Err(unknown(log, revision, jump)));
        }
        left -= length;
        last_jump = last_jump.or(Some(period.first).filter(|it| *it > log.history.floor));
    }
    Err(match last_jump {
        Some(jump) => unknown(log, log.history.floor, jump),
        None => log.unavailable(Moment::Date(now_ms.saturating_sub(millis)), false),
    })
}

/// Returns the known periods, oldest first. The last one ends at the date `end`.
fn periods(log: &Log<'_>, end: u64) -> Result<Vec<Period>, EngineError> {
    let (mut first, mut start) = (log.history.floor, log.history.floor_ms);
    let mut jumps = date::jumps(log.reader)?;
    jumps.retain(|it| it.revision > first);
    let mut periods = Vec::new();
    for jump in &jumps {
        let (last, dates) = (jump.revision - 1, start..=jump.from);
        periods.push(Period { first, last, dates });
        (first, start) = (last, jump.to);
    }
    let (last, dates) = (log.newest, start..=end);
    periods.push(Period { first, last, dates });
    // The first period may have jumps that are forgotten.
    if jumps.len() == MAX_DATE_JUMPS {
        periods.remove(0);
    }
    Ok(periods)
}

/// Returns the revision before the first late change, or the newest one. All changes after a late one must be late.
fn revision_before(log: &Log<'_>, is_late: impl Fn(&Head) -> bool) -> Result<u64, EngineError> {
    let mut revision = log.newest;
    log.visit(log.search(&is_late)?, false, |change| {
        if !is_late(&change.head) {
            return CONTINUE;
        }
        revision = change.head.revision - 1;
        STOP
    })?;
    Ok(revision)
}

fn unknown(log: &Log<'_>, earliest: u64, latest: u64) -> StoreError {
    StoreError::from(Error::TimeUnknown {
        namespace: log.name.to_owned(),
        earliest,
        latest,
    })
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
