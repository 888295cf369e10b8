//! When backups are due. All dates are in UTC, in milliseconds since 1970.

use std::{
    str::FromStr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use chrono::{DateTime, Utc};
use common::types::{Schedule, ScheduleInfo, Timing};
use croner::Cron;
use raftnoded_state::state_machine::is_wanted;

use super::utc;

const MIN_INTERVAL: Duration = Duration::from_secs(10);
const MIN_MILLIS: u64 = MIN_INTERVAL.as_millis() as u64;
const MAX_INTERVAL: Duration = Duration::from_secs(366 * 24 * 3600);

/// Returns the current date.
pub(crate) fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// Checks a timing.
///
/// # Errors
/// A message for the user.
pub(crate) fn check_timing(timing: &Timing) -> Result<(), String> {
    match timing {
        Timing::Every(interval) if !(MIN_INTERVAL..=MAX_INTERVAL).contains(interval) => {
            Err("the interval of backups must be between 10s and 366d".to_owned())
        }
        Timing::Every(_) => Ok(()),
        Timing::Cron(expression) => {
            let cron = Cron::from_str(expression)
                .map_err(|error| format!("{expression:?} is not a cron expression: {error}"))?;
            if is_too_frequent(&cron) {
                return Err(format!(
                    "{expression:?} has times less than 10s apart; the first of six fields is the second"
                ));
            }
            match cron.find_next_occurrence(&utc(now()), false) {
                Ok(_) => Ok(()),
                Err(_) => Err(format!("{expression:?} has no date in the future")),
            }
        }
    }
}

/// Returns whether two times of an expression can be closer than [`MIN_INTERVAL`].
fn is_too_frequent(cron: &Cron) -> bool {
    let (mut seconds, minutes) = (cron.pattern.seconds.values(), cron.pattern.minutes.values());
    if minutes.iter().any(|it| minutes.contains(&((it + 1) % 60))) {
        seconds.extend(seconds.first().map(|first| first + 60));
    }
    let mut gaps = seconds.windows(2).map(|pair| pair[1] - pair[0]);
    gaps.any(|gap| u64::from(gap) < MIN_INTERVAL.as_secs())
}

/// Returns the first scheduled time after a date.
fn next(timing: &Timing, after: u64) -> Option<u64> {
    match timing {
        Timing::Every(interval) => {
            let interval = (interval.as_millis() as u64).max(1);
            (after / interval + 1).checked_mul(interval)
        }
        Timing::Cron(expression) => {
            let next = Cron::from_str(expression).ok()?;
            millis(next.find_next_occurrence(&utc(after), false).ok()?)
        }
    }
}

/// Returns the last scheduled time up to a date.
fn latest(timing: &Timing, now: u64) -> Option<u64> {
    match timing {
        Timing::Every(interval) => {
            let interval = (interval.as_millis() as u64).max(1);
            Some(now / interval * interval)
        }
        Timing::Cron(expression) => {
            let last = Cron::from_str(expression).ok()?;
            millis(last.find_previous_occurrence(&utc(now), true).ok()?)
        }
    }
}

fn millis(date: DateTime<Utc>) -> Option<u64> {
    date.timestamp_millis().try_into().ok()
}

/// Returns the time of the backup that should be made now. Several missed times need one backup.
pub(crate) fn due(schedule: &Schedule, now: u64) -> Option<u64> {
    // A schedule of raftnode 0.1 may have times that are too close.
    let since_last = schedule
        .last
        .as_ref()
        .and_then(|it| now.checked_sub(it.due));
    let has_rested = since_last.is_none_or(|since| since >= MIN_MILLIS);
    let latest = latest(&schedule.settings.timing, now);
    let scheduled = latest.filter(|latest| has_rested && is_wanted(schedule, *latest, now));
    // A request that failed must not hide later times.
    scheduled.max(schedule.requested)
}

/// Adds what follows from the date.
pub(crate) fn describe(schedule: Schedule, now: u64) -> ScheduleInfo {
    let timing = &schedule.settings.timing;
    let first = next(timing, schedule.done_until);
    let missed = first.and_then(|first| next(timing, first.saturating_add(MIN_MILLIS - 1)));
    ScheduleInfo {
        next: next(timing, now).filter(|_| !schedule.paused),
        overdue: !schedule.paused && missed.is_some_and(|second| second <= now),
        schedule,
    }
}

#[cfg(test)]
mod tests {
    use common::types::{FinishedBackup, Retention, ScheduleSettings};

    use super::*;

    const MINUTE: u64 = 60 * 1000;
    const HOUR: u64 = 60 * MINUTE;

    fn schedule(timing: Timing, done_until: u64) -> Schedule {
        Schedule {
            name: "s".to_owned(),
            settings: ScheduleSettings {
                url: String::new(),
                timing,
                keep: Retention::default(),
            },
            paused: false,
            done_until,
            requested: None,
            running: None,
            last: None,
            failures: Vec::new(),
        }
    }

    #[test]
    fn several_missed_times_need_one_backup() {
        let every = Timing::Every(Duration::from_secs(6 * 3600));
        for timing in [every, Timing::Cron("0 */6 * * *".to_owned())] {
            check_timing(&timing).unwrap();
            let schedule = schedule(timing, 7 * HOUR);
            let at = |now| {
                let info = describe(schedule.clone(), now);
                (due(&schedule, now), info.next, info.overdue)
            };
            assert_eq!(at(12 * HOUR - 1), (None, Some(12 * HOUR), false));
            assert_eq!(at(12 * HOUR), (Some(12 * HOUR), Some(18 * HOUR), false));
            let last = 18 * HOUR - 1;
            assert_eq!(at(last), (Some(12 * HOUR), Some(18 * HOUR), false));
            assert_eq!(at(18 * HOUR), (Some(18 * HOUR), Some(24 * HOUR), true));
            assert_eq!(at(50 * HOUR), (Some(48 * HOUR), Some(54 * HOUR), true));
        }
    }

    #[test]
    fn a_paused_schedule_is_never_due_or_overdue() {
        let timing = Timing::Cron("@hourly".to_owned());
        let mut schedule = schedule(timing, 0);
        schedule.paused = true;
        let info = describe(schedule.clone(), 9 * HOUR);
        assert_eq!((info.next, info.overdue), (None, false));
        assert_eq!(due(&schedule, 9 * HOUR), None);
        schedule.requested = Some(HOUR + MINUTE);
        assert_eq!(due(&schedule, 9 * HOUR), Some(HOUR + MINUTE));
    }

    #[test]
    fn a_timing_without_future_dates_is_rejected() {
        for wrong in ["", "0 3 * *", "61 * * * *", "0 0 30 2 *"] {
            let timing = Timing::Cron(wrong.to_owned());
            assert!(check_timing(&timing).is_err(), "{wrong}");
        }
        for seconds in [0, 9, 367 * 24 * 3600] {
            let timing = Timing::Every(Duration::from_secs(seconds));
            assert!(check_timing(&timing).is_err(), "{seconds}");
        }
    }

    #[test]
    fn a_cron_expression_respects_the_minimum_interval() {
        let check = |expression: &str| check_timing(&Timing::Cron(expression.to_owned()));
        for close in [
            "* * * * * *",
            "*/9 * * * * *",
            "0,5 0 3 1 1 *",
            "0,55 * * * * *",
        ] {
            assert!(check(close).unwrap_err().contains("10s"), "{close}");
        }
        for fine in ["* * * * *", "*/10 * * * * *", "0,55 0 3 * * *", "@daily"] {
            assert_eq!(check(fine), Ok(()), "{fine}");
        }

        let mut stored = schedule(Timing::Cron("* * * * * *".to_owned()), HOUR);
        let name = crate::backup::file_name(HOUR, 1, "n1", crate::backup::Kind::Plain, false);
        stored.last = Some(FinishedBackup {
            due: HOUR,
            finished: HOUR,
            file: crate::backup::parse_file_name(&name, 1).unwrap(),
            warning: None,
        });
        assert_eq!(due(&stored, HOUR + 9_999), None);
        assert_eq!(due(&stored, HOUR + 10_000), Some(HOUR + 10_000));
        assert!(!describe(stored, HOUR + 10_000).overdue);
    }

    #[test]
    fn a_scheduled_time_follows_an_open_request() {
        let mut schedule = schedule(Timing::Cron("@hourly".to_owned()), HOUR);
        schedule.requested = Some(HOUR + MINUTE);
        assert_eq!(due(&schedule, 2 * HOUR - 1), schedule.requested);
        assert_eq!(due(&schedule, 2 * HOUR), Some(2 * HOUR));
    }
}
