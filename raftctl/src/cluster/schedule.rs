//! A backup schedule in words, for `raftctl backup` and the dashboard.

use std::time::Duration;

use common::types::{Retention, Schedule, ScheduleInfo, Timing};

use crate::output::{
    Tone,
    text::{exact, size},
};

/// How long a member may take to test the storage or to list the backups.
pub(crate) const STORAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the state of a schedule as one word.
pub(crate) fn state(info: &ScheduleInfo) -> (&'static str, Tone) {
    let schedule = &info.schedule;
    match schedule {
        _ if info.overdue => ("overdue", Tone::Bad),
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
pub(crate) fn message(schedule: &Schedule, member: Option<&str>) -> Option<String> {
    let failures = schedule.failures.iter();
    let mut messages: Vec<String> = failures.map(|failure| failure.reason.clone()).collect();
    if let Some(running) = &schedule.running {
        let member = member.unwrap_or("a member");
        messages.push(format!("{member} has sent {}", size(running.bytes)));
    }
    if let Some(warning) = warning(schedule) {
        messages.push(format!("old backups were not deleted: {warning}"));
    }
    Some(messages.join("; ")).filter(|it| !it.is_empty())
}

/// Returns `every 6h`, or a cron expression.
pub(crate) fn timing(timing: &Timing) -> String {
    match timing {
        Timing::Every(interval) => format!("every {}", exact(*interval)),
        Timing::Cron(expression) => expression.clone(),
    }
}

/// Returns `7 daily, 4 weekly`, or `all`.
pub(crate) fn retention(keep: Retention) -> String {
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
    match rules.is_empty() {
        true => "all".to_owned(),
        false => rules.join(", "),
    }
}
