//! Finds the state that `--latest` or `--before` names: a plain backup, or a base with its [replayed](super::replay)
//! log.
//!
//! # Invariants
//!
//! - The state has nothing from the limit on. The date in the name of a backup is no proof, because earlier releases
//!   wrote the date at which it was claimed.
//! - If the storage should have a later state that is wanted, the search fails, and names the last good one.
//! - No log is replayed on a plain backup, or on the base of another schedule.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    io::{self, Write},
    thread,
    time::{Duration, Instant},
};

use common::{json::time::date_in_seconds, types::BackupFile};

use super::{
    folder::{Folder, Schedule},
    limit::{Limit, Mark},
    replay::{Ending, Replay, clocks},
    source::Source,
};
use crate::{
    backup::{is_base, log},
    process::failure::{DATA, Failure},
};

/// The most entries that a running cluster has yet to upload. They would fill two files.
const MAX_LAG: u64 = 300_000;

/// How often the log is listed during a wait for its upload.
const LIST_EVERY: Duration = Duration::from_secs(1);

/// Which state of a folder is wanted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Choice {
    /// The one with the highest revision, whatever its date.
    Latest,
    /// The last one before a date or a revision.
    Before(Limit),
}

/// A search for a state.
pub(crate) struct Search<'a> {
    pub(crate) choice: Choice,
    /// The command line without the choice, for advice.
    pub(crate) command: &'a str,
    /// How long to wait for the upload of a wanted revision.
    pub(crate) patience: Duration,
    /// Gets a base before it is read. An obstacle should not have to wait for a long replay.
    pub(crate) check: &'a dyn Fn(&Source) -> Result<(), Failure>,
}

/// The result of a search.
pub(crate) struct Found {
    pub(crate) source: Source,
    /// The end of the replay, if there was one.
    pub(crate) reached: Option<Mark>,
    pub(crate) warnings: Vec<String>,
}

impl From<Source> for Found {
    fn from(source: Source) -> Self {
        Self {
            source,
            reached: None,
            warnings: Vec::new(),
        }
    }
}

/// A plain backup, and its state.
type Plain = (Source, Mark);

impl Search<'_> {
    /// Searches a folder and those in it. Blocks.
    pub(crate) fn run(&self, folder: &Folder) -> Result<Found, Failure> {
        let schedules = self.await_upload(self.of_one_cluster(folder)?)?;
        let end = schedules.iter().filter_map(Schedule::end).max();
        let limit = match self.choice {
            Choice::Before(limit) => limit,
            Choice::Latest => {
                let newest = schedules.iter().filter_map(|it| it.backups.first());
                let last = newest.map(|file| file.revision).max().max(end);
                Limit::Revision(last.unwrap_or(0).saturating_add(1))
            }
        };
        let (plain, unreadable) = match newest_plain(&schedules, limit) {
            // It may be archived, and the log may have the moment.
            Err(failure) if end.is_some() => (None, Some(failure.to_string())),
            plain => (plain?, None),
        };
        let is_enough = |mark: Mark| end <= Some(mark.revision) || limit.follows(mark.revision);
        let mut found = match (plain, end) {
            (Some((source, mark)), _) if is_enough(mark) => {
                let mut found = Found::from(source);
                if matches!(limit, Limit::Revision(_)) && !limit.follows(mark.revision) {
                    found.warnings.push(nearest(limit, mark));
                }
                found
            }
            (plain, Some(end)) => {
                self.require_known(&schedules, limit, end)?;
                self.replay(&schedules, limit, plain)?
            }
            (_, None) => return Err(no_backup(&folder.url)),
        };
        found.warnings.extend(unreadable);
        let orphans = schedules.iter().filter(|it| it.end().is_none());
        let orphans = orphans.filter(|it| !it.log.is_empty());
        found.warnings.extend(orphans.map(|it| {
            let url = &it.folder.url;
            format!("the log in {url} is not used, because the backups there are no bases for it")
        }));
        Ok(found)
    }

    /// Returns the schedules of the only cluster that has a wanted backup, by the names of the files.
    fn of_one_cluster(&self, folder: &Folder) -> Result<Vec<Schedule>, Failure> {
        let mut schedules = folder.schedules()?;
        let limit = match self.choice {
            Choice::Latest => Limit::Revision(u64::MAX),
            Choice::Before(limit) => limit,
        };
        let mut newest = BTreeMap::new();
        for (schedule, file) in candidates(&schedules, limit) {
            newest.entry(schedule.cluster.clone()).or_insert(file.date);
        }
        if newest.len() > 1 {
            let clusters = newest.into_iter().map(|(cluster, date)| {
                let (cluster, date) = (cluster.unwrap_or_default(), date_in_seconds(date));
                format!("{}/{cluster} (newest: {date})", folder.url)
            });
            let message = format!(
                "{} has backups of several clusters; name the folder of one: {}",
                folder.url,
                Vec::from_iter(clusters).join(", ")
            );
            return Err(Failure::new(DATA, message));
        }
        let all = schedules.iter().flat_map(|it| &it.backups);
        if let Some(earliest) = all.map(named).min().filter(|_| newest.is_empty()) {
            let message = format!("{}. The earliest has {earliest}", no_backup(&folder.url));
            return Err(Failure::new(DATA, message));
        }
        schedules.retain(|it| newest.contains_key(&it.cluster));
        schedules.into_iter().map(Schedule::with_log).collect()
    }

    /// Lists the logs again while the wanted revision is just beyond their end.
    fn await_upload(&self, mut schedules: Vec<Schedule>) -> Result<Vec<Schedule>, Failure> {
        let Choice::Before(Limit::Revision(before)) = self.choice else {
            return Ok(schedules);
        };
        let wanted = before.saturating_sub(1);
        let is_near = |schedules: &[Schedule]| {
            let end = schedules.iter().filter_map(Schedule::end).max();
            let mut backups = schedules.iter().flat_map(|it| &it.backups);
            end.is_some_and(|end| end < wanted && wanted - end <= MAX_LAG)
                && backups.all(|file| file.revision != wanted)
        };
        if is_near(&schedules) && !self.patience.is_zero() {
            let seconds = self.patience.as_secs();
            let _ = writeln!(
                io::stderr(),
                "waiting up to {seconds} s for the upload of revision {wanted}"
            );
        }
        let began = Instant::now();
        while is_near(&schedules) && began.elapsed() < self.patience {
            thread::sleep(LIST_EVERY);
            let listed = schedules.into_iter().map(Schedule::with_log);
            schedules = listed.collect::<Result<_, _>>()?;
        }
        Ok(schedules)
    }

    /// Fails if the limit is a revision beyond the `end` of the log, or a date that has occurred twice.
    fn require_known(&self, schedules: &[Schedule], limit: Limit, end: u64) -> Result<(), Failure> {
        let next = end.saturating_add(1);
        match limit {
            Limit::Revision(revision) if revision > next => {
                let message = format!(
                    "the stored log ends at revision {end}, so it lacks the state before {limit}; nothing was \
                     written. If the cluster still runs, check `raftctl backup schedule ls`, and try again. The \
                     last stored state lacks the writes in between: {}",
                    self.command_for(next)
                );
                Err(Failure::new(DATA, message))
            }
            Limit::Revision(_) => Ok(()),
            Limit::Date(date) => {
                let mut passes = schedules.iter().map(|it| clocks::passes(it, date));
                let several = passes.find(|passes| passes.len() > 1);
                several.map_or(Ok(()), |passes| Err(self.ambiguous(limit, &passes)))
            }
        }
    }

    /// Replays the log of the schedule that gets furthest. If that fails, another one may have the same entries.
    fn replay(
        &self,
        schedules: &[Schedule],
        limit: Limit,
        plain: Option<Plain>,
    ) -> Result<Found, Failure> {
        let mut sorted = Vec::from_iter(schedules);
        sorted.sort_by_cached_key(|it| Reverse(reach(it, limit)));
        let (mut problems, mut last_good) = (Vec::new(), None);
        for schedule in sorted {
            let Some(mut replay) = self.start(schedule, limit, &mut problems)? else {
                continue;
            };
            let ending = replay.run(schedule, limit)?;
            let reached = replay.reached();
            let is_first = last_good.is_none();
            last_good = last_good.max(Some(reached));
            match ending {
                Ending::Exact => return self.accept(replay, schedule, limit, problems),
                Ending::Short if is_first && matches!(self.choice, Choice::Before(_)) => {
                    if let Some((source, mark)) = plain.filter(|(_, it)| *it > reached) {
                        return Ok(instead(source, mark, limit, problems));
                    }
                    problems.push(nearest(limit, reached));
                    return self.accept(replay, schedule, limit, problems);
                }
                Ending::Short => {}
                Ending::Broken(problem) => problems.push(problem),
                // Another schedule could hide that there are two histories.
                Ending::Forked(problem) => {
                    problems.push(problem);
                    break;
                }
            }
        }
        match plain {
            Some((source, mark)) if problems.is_empty() => {
                Ok(instead(source, mark, limit, problems))
            }
            None if problems.is_empty() => Err(no_backup("the storage")),
            _ => Err(self.broken(&problems, last_good.max(plain.map(|(_, mark)| mark)))),
        }
    }

    /// Loads the newest wanted base of a schedule that is sound. Notes the problems of newer ones.
    fn start(
        &self,
        schedule: &Schedule,
        limit: Limit,
        problems: &mut Vec<String>,
    ) -> Result<Option<Replay>, Failure> {
        for base in schedule.bases().filter(|it| limit.admits(named(it))) {
            let source = schedule.folder.source(&base.name);
            (self.check)(&source)?;
            let loaded = match state_of(&source, base) {
                Ok(mark) if !limit.admits_state(mark) => continue,
                Ok(mark) => Replay::load(&schedule.folder, base, mark)?,
                Err(failure) => Err(failure.to_string()),
            };
            match loaded {
                Ok(replay) => return Ok(Some(replay)),
                Err(problem) => problems.push(problem),
            }
        }
        Ok(None)
    }

    fn accept(
        &self,
        replay: Replay,
        schedule: &Schedule,
        limit: Limit,
        mut warnings: Vec<String>,
    ) -> Result<Found, Failure> {
        let reached = replay.reached();
        if let Limit::Date(date) = limit
            && let Some(jump) = replay.jump_back_over(date)?
        {
            return Err(self.ambiguous(limit, &[jump, reached.revision + 1]));
        }
        if matches!(self.choice, Choice::Latest) {
            warnings.extend(clocks::later_than_end(schedule));
        }
        Ok(Found {
            source: replay.finish(&mut warnings)?,
            reached: Some(reached),
            warnings,
        })
    }

    fn broken(&self, problems: &[String], last_good: Option<Mark>) -> Failure {
        let advice = match last_good {
            Some(mark) => format!(
                "The last good state is {mark}: {}",
                self.command_for(mark.revision.saturating_add(1))
            ),
            None => "Without a sound copy, `raftnoded extract FILE --namespace NS --salvage` prints the keys that are still readable"
                .to_owned(),
        };
        let problems: String = problems.iter().map(|it| format!("\n- {it}")).collect();
        let message = format!(
            "the state cannot be restored, and nothing was written, because:{problems}\n{advice}"
        );
        Failure::new(DATA, message)
    }

    /// `passes` has the first revision after each time that the clocks passed the limit.
    fn ambiguous(&self, limit: Limit, passes: &[u64]) -> Failure {
        let commands = passes.iter().map(|it| self.command_for(*it));
        let message = format!(
            "the clocks of the cluster were set back, so {limit} may mean several states; nothing was written. \
             Choose a revision; the earliest comes first:\n{}",
            Vec::from_iter(commands).join("\n")
        );
        Failure::new(DATA, message)
    }

    fn command_for(&self, before: u64) -> String {
        format!("{} --before {before}", self.command)
    }
}

/// Returns what the name of a backup says about its state. The date may be too early.
fn named(file: &BackupFile) -> Mark {
    Mark {
        revision: file.revision,
        date: file.date,
    }
}

/// Reads the date of a backup's state. Only the name has a date if the state has none, or if it is damaged.
fn state_of(source: &Source, file: &BackupFile) -> Result<Mark, Failure> {
    Ok(Mark {
        revision: file.revision,
        date: source.date()?.unwrap_or(file.date),
    })
}

/// Returns the backups whose names are before the limit, the nearest first.
fn candidates(schedules: &[Schedule], limit: Limit) -> Vec<(&Schedule, &BackupFile)> {
    let all = schedules.iter();
    let all = all.flat_map(|schedule| schedule.backups.iter().map(move |file| (schedule, file)));
    let mut found = Vec::from_iter(all.filter(|(_, file)| limit.admits(named(file))));
    found.sort_by_key(|(_, file)| match limit {
        Limit::Date(_) => Reverse((file.date, file.revision)),
        Limit::Revision(_) => Reverse((file.revision, file.date)),
    });
    found
}

/// Returns the last plain backup whose state is before the limit.
fn newest_plain(schedules: &[Schedule], limit: Limit) -> Result<Option<Plain>, Failure> {
    let candidates = candidates(schedules, limit).into_iter();
    for (schedule, file) in candidates.filter(|(_, file)| !is_base(&file.name)) {
        let source = schedule.folder.source(&file.name);
        let mark = match limit {
            Limit::Date(_) => state_of(&source, file)?,
            Limit::Revision(_) => named(file),
        };
        if limit.admits_state(mark) {
            return Ok(Some((source, mark)));
        }
    }
    Ok(None)
}

/// Returns the revision up to which the log of a schedule continues its last wanted base, by the names of the files.
fn reach(schedule: &Schedule, limit: Limit) -> Option<u64> {
    let base = schedule.bases().find(|it| limit.admits(named(it)))?;
    let chain = log::chain(&schedule.log, base.revision);
    Some(chain.last().map_or(base.revision, |file| file.last))
}

/// Returns a plain backup for a moment that no log has.
fn instead(source: Source, mark: Mark, limit: Limit, mut warnings: Vec<String>) -> Found {
    warnings.push(nearest(limit, mark));
    Found {
        warnings,
        ..source.into()
    }
}

fn nearest(limit: Limit, mark: Mark) -> String {
    format!(
        "no stored log reaches {limit}, so this is the nearest earlier state: {mark}. Any writes in between are \
         missing"
    )
}

fn no_backup(place: &str) -> Failure {
    let message = format!("{place} has no such backup; --list shows all");
    Failure::new(DATA, message)
}
