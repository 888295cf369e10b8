//! Tells the user how to get a state from a backup, if the history lacks it.

use std::time::{Duration, SystemTime};

use common::{
    Error,
    json::time::date_in_seconds,
    types::{BackupFile, ListSchedules, Moment, ScheduleInfo, WatchTarget},
};
use futures::future::join_all;

use super::{Invocation, Scope};
use crate::{
    connection::creation,
    output::{
        Failure,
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
    // The user may lack the right to see them.
    let schedules = invocation
        .client()
        .read(ListSchedules, Default::default())
        .await;
    let schedules = schedules.unwrap_or_default();
    let last = last_before(moment, &schedules, invocation).await;
    let (found, file) = match (last, schedules.first()) {
        (Some((url, file)), _) => {
            let (date, revision) = (date_in_seconds(file.date), file.revision);
            (
                format!("the last backup before that is from {date} (revision {revision})"),
                word(url),
            )
        }
        (None, Some(info)) => {
            let url = word(&info.schedule.settings.url);
            let found = format!(
                "only a backup has that state; `raftnoded restore {url} --list` may show such a FILE"
            );
            (found, "FILE".to_owned())
        }
        (None, None) => {
            let found = "only a backup has that state, such as a FILE of `raftctl snapshot save`";
            (found.to_owned(), "FILE".to_owned())
        }
    };
    let (program, name) = (&invocation.program, word(scope.namespace));
    // A name has at most 64 characters.
    let copy = word(format!("{:.55}-restored", scope.namespace));
    let next = match &scope.target {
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
    Failure::Api(error).with_other_hint(&format!(
        "{found}\nthis copies its keys into a new namespace:\n  \
         raftnoded extract {file} --namespace {name} | {program} import {copy}\n{next}{nearest}"
    ))
}

/// Returns the last scheduled backup up to a moment, with its URL.
async fn last_before(
    moment: Moment,
    schedules: &[ScheduleInfo],
    invocation: &Invocation,
) -> Option<(String, BackupFile)> {
    if schedules.is_empty() {
        return None;
    }
    let moment = match moment {
        Moment::Ago(ago) => SystemTime::now().checked_sub(ago)?.into(),
        moment => moment,
    };
    let (client, cluster) = (invocation.client(), invocation.look(&[]).await.ok()?);
    let leader = cluster.leader.as_ref()?;
    let last = async |ScheduleInfo { schedule, .. }: &ScheduleInfo| {
        let files =
            client.list_backups_from(cluster.route_to(leader), &schedule.name, STORAGE_TIMEOUT);
        let earlier = files.await.ok()?.into_iter().filter(|file| match moment {
            Moment::Revision(revision) => file.revision <= revision,
            // The date in a name is rounded down to a second.
            Moment::Date(date) => file.date.saturating_add(1000) <= date,
            _ => false,
        });
        let file = earlier.max_by_key(|file| file.revision)?;
        let url = schedule.settings.url.trim_end_matches('/');
        Some((
            [url, &cluster.cluster_id, &schedule.name, &file.name].join("/"),
            file,
        ))
    };
    let found = join_all(schedules.iter().map(last)).await;
    found
        .into_iter()
        .flatten()
        .max_by_key(|(_, file)| file.revision)
}
