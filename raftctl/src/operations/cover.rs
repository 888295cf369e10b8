//! Finds the scheduled backup that can bring a deleted namespace back, for `raftctl ns delete` and the dashboard.
//!
//! Only a listing of the storage counts as proof. A schedule also remembers a backup that has vanished, or that belongs
//! to the cluster from which this one was restored.

use std::{ops::Range, time::Duration};

use common::{
    Client, Error,
    json::time::date_in_seconds,
    types::{BackupFile, ListSchedules, RestorablePeriod, Revision, Schedule, WhoAmI},
};
use futures::future::join_all;

use super::stored::{Folder, is_base};
use crate::{
    cluster,
    output::{Failure, shell::word},
};

/// How long the cluster or the storage may take to reply. The user waits.
const PATIENCE: Duration = Duration::from_secs(2);

/// The backup coverage of a namespace.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Cover {
    NoSchedule,
    Missing,
    /// The reason, and the source that a schedule remembers.
    Unknown(String, Option<Source>),
    /// A schedule, the source of the latest state that it has or will have, and what it has so far.
    Found(String, Source, Option<State>),
}

/// A stored state that has the namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct State {
    revision: Revision,
    date: u64,
}

/// What `raftnoded extract` reads.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Source {
    File(String),
    /// The folder of a log, and the revision with which that ends.
    EndedLog(String, Revision),
    /// The folder of a log that the leader continues.
    Log(String),
}

impl Cover {
    /// Looks for a namespace that exists at these revisions.
    pub(crate) async fn find(client: &Client, life: Range<Revision>) -> Self {
        let found = search(&client.with_timeout(PATIENCE), &life).await;
        found.unwrap_or_else(|error| Self::Unknown(Failure::from(error).cause(), None))
    }

    pub(crate) fn is_found(&self) -> bool {
        matches!(self, Self::Found(..))
    }

    /// Returns a sentence. `deleted` is the revision of the delete, if that is done.
    pub(crate) fn describe(&self, namespace: &str, deleted: Option<Revision>) -> String {
        let subject = format!("namespace {namespace:?}");
        match self {
            Self::NoSchedule => "the cluster has no backup schedule".to_owned(),
            Self::Missing => format!("no scheduled backup has {subject}"),
            Self::Unknown(reason, _) => {
                format!("cannot tell whether a backup has {subject}: {reason}")
            }
            Self::Found(schedule, _, None) => format!(
                "backup schedule {schedule} lacks {subject} until the next upload of its log, in about 10 s"
            ),
            Self::Found(schedule, source, Some(State { revision, date })) => {
                let has = format!("backup schedule {schedule} has {subject}");
                let state = format!("as of {} (revision {revision})", date_in_seconds(*date));
                match source {
                    _ if deleted == Some(revision + 1) => format!("{has} up to its delete"),
                    Source::Log(_) => {
                        format!("{has} {state}, and uploads later writes about every 10 s")
                    }
                    _ => format!("{has} {state}, without later writes"),
                }
            }
        }
    }

    /// Returns the command that brings the namespace back. It keeps the keys that clients have written since.
    pub(crate) fn way_back(
        &self,
        namespace: &str,
        deleted: Revision,
        program: &str,
    ) -> Option<String> {
        let (Self::Found(_, source, _) | Self::Unknown(_, Some(source))) = self else {
            return None;
        };
        let source = match source {
            Source::File(url) => word(url),
            Source::EndedLog(url, last) => format!("{} --before {}", word(url), last + 1),
            Source::Log(url) => format!("{} --before {deleted}", word(url)),
        };
        let name = word(namespace);
        Some(format!(
            "raftnoded extract {source} --namespace {name} --settings | {program} import {name} --on-conflict skip \
             --fail-if-empty"
        ))
    }

    /// Orders the covers of several schedules. The best has the latest writes.
    fn rank(&self) -> (u8, Option<State>) {
        match self {
            Self::NoSchedule | Self::Missing => (0, None),
            Self::Unknown(_, source) => (1 + u8::from(source.is_some()), None),
            Self::Found(_, source, state) => {
                (3 + u8::from(matches!(source, Source::Log(_))), *state)
            }
        }
    }
}

async fn search(client: &Client, life: &Range<Revision>) -> Result<Cover, Error> {
    // A refused request would leave a line in the audit log.
    if !client.read(WhoAmI, Default::default()).await?.may_back_up() {
        let reason = "that needs the grant `backup`".to_owned();
        return Ok(Cover::Unknown(reason, None));
    }
    let schedules = client.read(ListSchedules, Default::default()).await?;
    if schedules.is_empty() {
        return Ok(Cover::NoSchedule);
    }
    let logs = client.kept_logs().await?;
    let survey = cluster::ask(client, &client.addresses(), PATIENCE).await?;
    let Some(leader) = &survey.leader else {
        return Ok(Cover::Unknown("there is no leader".to_owned(), None));
    };
    let covers = schedules.iter().map(async |info| {
        let schedule = &info.schedule;
        let folder = Folder::new(schedule, &logs, &survey.cluster_id);
        match folder.list(client, survey.route_to(leader), PATIENCE).await {
            Ok((files, periods)) => folder.cover(&files, &periods, life),
            Err(reason) => Cover::Unknown(reason, folder.guess(schedule, life)),
        }
    });
    let best = join_all(covers).await.into_iter().max_by_key(Cover::rank);
    Ok(best.unwrap_or(Cover::Missing))
}

impl Folder<'_> {
    fn cover(
        &self,
        files: &[BackupFile],
        periods: &[RestorablePeriod],
        life: &Range<Revision>,
    ) -> Cover {
        let saved = files.iter().filter(|file| life.contains(&file.revision));
        let saved = saved.map(|file| {
            let (revision, date) = (file.revision, file.date);
            (State { revision, date }, self.file(file))
        });
        let logged = periods
            .iter()
            .filter(|it| it.from_revision < life.end && it.to_revision >= life.start);
        let logged = logged.map(|period| {
            let (revision, date) = (period.to_revision.min(life.end - 1), period.to_date);
            let source = Source::EndedLog(self.url.clone(), revision);
            (State { revision, date }, source)
        });
        // Of two equal states, the file needs no replay.
        let latest = logged.chain(saved).max_by_key(|(state, _)| state.revision);
        let has_base = files.iter().any(|it| is_base(it) && it.revision < life.end);
        let (source, state) = match latest {
            _ if self.is_shipping && has_base => {
                (Source::Log(self.url.clone()), latest.map(|it| it.0))
            }
            Some((state, source)) => (source, Some(state)),
            None => return Cover::Missing,
        };
        Cover::Found(self.schedule.to_owned(), source, state)
    }

    /// Returns the source that should have the namespace, if the storage has lost nothing.
    fn guess(&self, schedule: &Schedule, life: &Range<Revision>) -> Option<Source> {
        let file = &schedule.last.as_ref()?.file;
        match self.is_shipping && is_base(file) {
            true => Some(Source::Log(self.url.clone())),
            false => life.contains(&file.revision).then(|| self.file(file)),
        }
    }

    fn file(&self, file: &BackupFile) -> Source {
        Source::File(self.url_of(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the source of the way back for a namespace that lived from revision 10 to 49.
    fn source(is_shipping: bool, files: &[(&str, u64)], periods: &[(u64, u64)]) -> Option<String> {
        let files = files.iter().map(|&(name, revision)| BackupFile {
            name: name.to_owned(),
            date: 0,
            revision,
            member: "n".to_owned(),
            bytes: 0,
        });
        let periods = periods.iter().map(|&revisions| {
            let mut period = RestorablePeriod::default();
            (period.from_revision, period.to_revision) = revisions;
            period
        });
        let folder = Folder {
            schedule: "s",
            url: "url".to_owned(),
            is_shipping,
        };
        let cover = folder.cover(&Vec::from_iter(files), &Vec::from_iter(periods), &(10..50));
        let command = cover.way_back("n", 50, "raftctl")?;
        let (source, _) = command.split_once(" --namespace")?;
        Some(source.replace("raftnoded extract ", ""))
    }

    #[test]
    fn a_backup_must_be_from_the_life_of_the_namespace() {
        assert_eq!(source(false, &[("late", 50), ("early", 9)], &[]), None);
        let files = [("late", 50), ("last", 49), ("first", 10)];
        assert_eq!(source(false, &files, &[]).unwrap(), "url/last");
        assert_eq!(source(false, &[], &[(50, 60), (1, 9)]), None);
    }

    #[test]
    fn only_a_log_that_continues_a_base_reaches_the_delete() {
        let base = [("a-r5-n.base-000000ab.snap", 5)];
        assert_eq!(source(true, &base, &[]).unwrap(), "url --before 50");
        assert_eq!(source(true, &[("a", 20)], &[]).unwrap(), "url/a");
        let late = [("a-r50-n.base-000000ab.snap", 50)];
        assert_eq!(source(true, &late, &[]), None);
        assert_eq!(source(false, &base, &[(5, 30)]).unwrap(), "url --before 31");
        assert_eq!(source(false, &base, &[(5, 70)]).unwrap(), "url --before 50");
    }
}
