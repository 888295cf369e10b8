//! Tells the user how to get a state from a backup, if the history lacks it.

use std::time::{Duration, SystemTime};

use common::{
    Error,
    json::time::{self, date_in_seconds},
    types::{
        BackupFile, ListSchedules, Moment, RestorablePeriod, Revision, ScheduleInfo, WatchTarget,
    },
};
use futures::future::join_all;

use super::{Invocation, Scope};
use crate::{
    mistakes::creation,
    operations::stored::{Folder, is_base},
    output::{
        Failure, Hint, command, hint,
        shell::{option, word},
    },
};

/// A slow storage must not hold back the error for longer.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Converts the error of a request for the state at a moment. No advised command overwrites a key.
pub(crate) async fn advise(
    error: Error,
    scope: &Scope<'_>,
    moment: Moment,
    invocation: &Invocation,
) -> Failure {
    if !matches!(
        error,
        Error::NoHistory { .. }
            | Error::RevisionUnavailable {
                is_future: false,
                ..
            }
    ) {
        return super::failure(error, None);
    }
    if let Some(failure) = creation::explain(&error, &invocation.client()).await {
        return failure;
    }

    let (client, mut schedules) = (invocation.client(), Vec::new());
    if client.is_allowed(common::types::Sender::may_back_up).await {
        let listed = client.read(ListSchedules, Default::default()).await;
        schedules = listed.unwrap_or_default();
    }
    let stored = search(moment, &schedules, invocation).await;

    // A user who may not describe the namespace cannot tell when it was created. So do not claim that a backup has the
    // state.
    if let (None, Error::RevisionUnavailable { oldest, .. }) = (&stored, &error)
        && !client
            .is_allowed(|sender| sender.may_describe(scope.namespace))
            .await
    {
        let hint = format!(
            "the earliest moment is revision {oldest}; give that number instead\n\
             the namespace may be younger than the moment that you gave; if it is older, an admin may have a backup"
        );
        return Failure::Api(error).with_other_hint(hint);
    }

    let (found, source) = match (stored, schedules.first()) {
        (
            Some(Stored::Log {
                schedule,
                url,
                before,
            }),
            _,
        ) => (
            format!("backup schedule {schedule} has that state in its log").into(),
            format!("{} --before {before}", word(url)),
        ),
        (
            Some(Stored::Backup {
                revision,
                date,
                url,
            }),
            _,
        ) => {
            let date = date_in_seconds(date);
            (
                format!("the last backup before that is from {date} (revision {revision})").into(),
                word(url),
            )
        }
        (None, Some(info)) => {
            let url = word(&info.schedule.settings.url);
            let found = format!(
                "only a backup has that state; `raftnoded restore {url} --list` may show such a FILE"
            );
            (found.into(), "FILE".to_owned())
        }
        (None, None) => {
            let found = hint![
                "only a backup has that state, such as a FILE of ",
                command("snapshot save")
            ];
            (found, "FILE".to_owned())
        }
    };
    let (program, name) = (invocation.program(), word(scope.namespace));
    // A name has at most 64 characters.
    let copy = word(format!("{:.55}-restored", scope.namespace));
    let next = match &scope.target.keys {
        WatchTarget::Key(key) => format!(
            "this then prints the old value:\n  {program} get {copy} -- {}",
            word(key)
        ),
        WatchTarget::Prefix(prefix) => {
            let prefix = if prefix.is_empty() {
                String::new()
            } else {
                option("prefix", prefix)
            };
            format!(
                "without --dry-run, this then writes the old values back, and keeps newer keys:\n  \
                 {program} export {copy}{prefix} | {program} import {name} --on-conflict overwrite --dry-run"
            )
        }
    };
    let nearest = match error {
        Error::RevisionUnavailable { oldest, .. } => {
            format!("\nwithout a backup, the earliest moment is revision {oldest}")
        }
        _ => String::new(),
    };
    let steps = format!(
        "this copies its keys into a new namespace:\n  \
         raftnoded extract {source} --namespace {name} | {program} import {copy} --fail-if-empty\n{next}{nearest}"
    );
    Failure::Api(error).with_other_hint(Hint::lines([found, steps.into()]))
}

/// A source for the state at a moment. Better sources sort later.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stored {
    /// The last backup before it.
    Backup {
        revision: Revision,
        date: u64,
        url: String,
    },
    /// A log that reaches it, and the value for `--before`.
    Log {
        schedule: String,
        url: String,
        before: String,
    },
}

/// Returns the best source for a moment among all schedules.
async fn search(
    moment: Moment,
    schedules: &[ScheduleInfo],
    invocation: &Invocation,
) -> Option<Stored> {
    if schedules.is_empty() {
        return None;
    }
    let moment = match moment {
        Moment::Ago(ago) => SystemTime::now().checked_sub(ago)?.into(),
        moment => moment,
    };
    let (client, cluster) = (invocation.client(), invocation.look().await.ok()?);
    let leader = cluster.leader.as_ref()?;
    let logs = client.kept_logs().await.unwrap_or_default();
    let found = schedules.iter().map(async |info| {
        let folder = Folder::new(&info.schedule, &logs, &cluster.cluster_id);
        let listed = folder.list(&client, cluster.route_to(leader), STORAGE_TIMEOUT);
        let (files, periods) = listed.await.ok()?;
        choose(&folder, &files, &periods, moment)
    });
    join_all(found).await.into_iter().flatten().max()
}

fn choose(
    folder: &Folder<'_>,
    files: &[BackupFile],
    periods: &[RestorablePeriod],
    moment: Moment,
) -> Option<Stored> {
    let is_earlier = |revision: Revision, date: u64| match moment {
        Moment::Revision(wanted) => revision <= wanted,
        // The date in a name is rounded down to a second, so that whole second must have passed.
        Moment::Date(wanted) => date.saturating_add(1000) <= wanted,
        _ => false,
    };
    let is_reached = |period: &RestorablePeriod| match moment {
        Moment::Revision(wanted) => wanted <= period.to_revision,
        Moment::Date(wanted) => wanted < period.to_date,
        _ => false,
    };

    // `--before` excludes its value, so add one to include the wanted moment.
    let before = match moment {
        Moment::Revision(wanted) => wanted.saturating_add(1).to_string(),
        Moment::Date(wanted) => time::date(wanted.saturating_add(1)),
        _ => return None,
    };

    // Prefer the log, because it gives the exact state. Either a stored period covers the moment, or the log is still
    // uploaded and continues a base from before the moment. The files are sorted newest first.
    let is_stored = periods
        .iter()
        .any(|it| is_earlier(it.from_revision, it.from_date) && is_reached(it));
    let continued = files.iter().find(|it| folder.is_shipping && is_base(it));
    if is_stored || continued.is_some_and(|it| is_earlier(it.revision, it.date)) {
        return Some(Stored::Log {
            schedule: folder.schedule.to_owned(),
            url: folder.url.clone(),
            before,
        });
    }

    // Otherwise, take the last backup before the moment.
    let earlier = files.iter().filter(|it| is_earlier(it.revision, it.date));
    let file = earlier.max_by_key(|it| it.revision)?;
    Some(Stored::Backup {
        revision: file.revision,
        date: file.date,
        url: folder.url_of(file),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the source for a moment. The bases have the revisions 10 and 50, and the log ends at 30. Each revision
    /// takes a second.
    fn source(is_shipping: bool, moment: Moment) -> Option<String> {
        let files = [50, 10].map(|revision| BackupFile {
            name: format!("a-r{revision}-n.base-000000ab.snap"),
            date: revision * 1000,
            revision,
            member: "n".to_owned(),
            bytes: 0,
        });
        let mut period = RestorablePeriod::default();
        (period.from_revision, period.from_date) = (10, 10_000);
        (period.to_revision, period.to_date) = (30, 30_000);
        let folder = Folder {
            schedule: "s",
            url: "url".to_owned(),
            is_shipping,
        };
        Some(match choose(&folder, &files, &[period], moment)? {
            Stored::Backup { revision, .. } => format!("backup {revision}"),
            Stored::Log { before, .. } => before,
        })
    }

    #[test]
    fn only_a_log_that_reaches_the_moment_is_advised() {
        for (is_shipping, moment, expected) in [
            (true, Moment::Revision(9), None),
            (false, Moment::Revision(30), Some("31")),
            (true, Moment::Revision(31), Some("backup 10")),
            (true, Moment::Revision(60), Some("61")),
            (false, Moment::Revision(60), Some("backup 50")),
            (true, Moment::Date(10_500), None),
            (true, Moment::Date(20_000), Some("1970-01-01T00:00:20.001Z")),
            (true, Moment::Date(40_000), Some("backup 10")),
        ] {
            assert_eq!(
                source(is_shipping, moment).as_deref(),
                expected,
                "{moment:?}"
            );
        }
    }
}
