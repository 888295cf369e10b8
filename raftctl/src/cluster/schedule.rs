//! A backup schedule in words, for `raftctl backup` and the dashboard.

use std::time::Duration;

use common::{
    json::time::date_in_seconds,
    types::{BackupFile, KeptLog, RestorablePeriod, Retention, Schedule, ScheduleInfo, Timing},
};

use crate::output::{
    Tone,
    text::{exact, size},
};

/// How long a member may take to test the storage or to list the backups.
pub(crate) const STORAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the log of a schedule, if it keeps one.
pub(crate) fn log_of<'a>(logs: &'a [KeptLog], name: &str) -> Option<&'a KeptLog> {
    logs.iter().find(|log| log.schedule == name)
}

/// Returns the state of a schedule as one word.
pub(crate) fn state(info: &ScheduleInfo, log: Option<&KeptLog>) -> (&'static str, Tone) {
    let schedule = &info.schedule;
    match schedule {
        _ if info.overdue => ("overdue", Tone::Bad),
        _ if log.is_some_and(|log| log.problem.is_some()) => ("failing", Tone::Bad),
        _ if schedule.running.is_some() => ("running", Tone::Good),
        _ if schedule.paused => ("paused", Tone::Warning),
        _ if !schedule.failures.is_empty() || warning(schedule).is_some() => ("failing", Tone::Bad),
        _ => ("ok", Tone::Good),
    }
}

fn warning(schedule: &Schedule) -> Option<&String> {
    schedule.last.as_ref()?.warning.as_ref()
}

/// Returns the failures and the progress, if there are any. `member` makes the running backup.
pub(crate) fn message(
    schedule: &Schedule,
    log: Option<&KeptLog>,
    member: Option<&str>,
) -> Option<String> {
    let failures = schedule.failures.iter();
    let mut messages: Vec<String> = failures.map(|failure| failure.reason.clone()).collect();
    if let Some(running) = &schedule.running {
        let member = member.unwrap_or("a member");
        messages.push(format!("{member} has sent {}", size(running.bytes)));
    }
    if let Some(warning) = warning(schedule) {
        messages.push(format!("old backups were not deleted: {warning}"));
    }
    // A problem also says how far a restore reaches.
    messages.extend(log.and_then(|log| log.problem.clone().or_else(|| reach(log))));
    Some(messages.join("; ")).filter(|it| !it.is_empty())
}

/// Says how far a restore would reach.
fn reach(log: &KeptLog) -> Option<String> {
    let date = date_in_seconds(log.restorable_until?);
    Some(format!("a restore reaches {date}"))
}

/// Returns the period that a backup belongs to.
pub(crate) fn period_of<'a>(
    periods: &'a [RestorablePeriod],
    backup: &BackupFile,
) -> Option<&'a RestorablePeriod> {
    let mut periods = periods.iter();
    periods.find(|it| (it.from_revision..=it.to_revision).contains(&backup.revision))
}

/// Returns `every 6h`, or a cron expression.
pub(crate) fn timing(timing: &Timing) -> String {
    match timing {
        Timing::Every(interval) => format!("every {}", exact(*interval)),
        Timing::Cron(expression) => expression.clone(),
    }
}

/// Returns `7 daily, 4 weekly`, or `all`, and then the time of the log.
pub(crate) fn retention(keep: Retention, log: Option<&KeptLog>) -> String {
    let rules = [
        (keep.last, "last"),
        (keep.daily, "daily"),
        (keep.weekly, "weekly"),
        (keep.monthly, "monthly"),
    ];
    let rules = rules.iter().filter(|(count, _)| *count > 0);
    let rules: Vec<String> = rules
        .map(|(count, name)| format!("{count} {name}"))
        .collect();
    let backups = match rules.is_empty() {
        true => "all".to_owned(),
        false => rules.join(", "),
    };
    match log {
        Some(log) => format!("{backups}, log {}", exact(log.keep)),
        None => backups,
    }
}
