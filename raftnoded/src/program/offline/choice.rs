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
    fmt,
    io::{self, Write},
    thread,
    time::{Duration, Instant},
};

use raftnoded_base::{
    limits::MAX_CLOCK_SKEW,
    process::failure::{DATA, Failure},
};

use super::{
    advice::{self, CommandLine},
    clusters,
    folder::{Folder, Schedule},
    found::Found,
    limit::Limit,
    plain::Plains,
    replay::{Ending, Replay, clocks},
    scratch::Workplace,
    source::Source,
};
use crate::backup::{self, Cluster, Mark};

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

impl Choice {
    /// Returns the first moment that is not wanted.
    pub(super) fn limit(self) -> Limit {
        match self {
            Self::Latest => Limit::Revision(u64::MAX),
            Self::Before(limit) => limit,
        }
    }
}

impl fmt::Display for Choice {
    /// Writes the option that makes this choice.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("--latest"),
            Self::Before(Limit::Revision(revision)) => write!(f, "--before {revision}"),
            Self::Before(date @ Limit::Date(_)) => write!(f, "--before {date}"),
        }
    }
}

/// A search for a state.
pub(crate) struct Search<'a> {
    pub(crate) choice: Choice,
    /// The command line, for advice.
    pub(crate) command: &'a CommandLine,
    /// How long the upload of a write may take.
    pub(crate) patience: Duration,
    pub(crate) workplace: &'a Workplace,
    /// Whether a salvage follows, which can also use a log that has lost its bases.
    pub(crate) salvages: bool,
}

/// The result of a search.
pub(crate) enum Outcome {
    Found(Found),
    Broken(Broken),
}

impl Outcome {
    /// Returns the state, or the error that says why it is broken.
    pub(crate) fn found(self) -> Result<Found, Failure> {
        match self {
            Self::Found(found) => Ok(found),
            Self::Broken(broken) => Err(broken.into()),
        }
    }
}

/// A wanted state that the storage should have, but cannot give. Only a salvage gets further.
pub(crate) struct Broken {
    /// The folder of the cluster, and its schedules.
    pub(super) url: String,
    pub(super) schedules: Vec<Schedule>,
    pub(super) limit: Limit,
    /// What is wrong with the files.
    pub(super) problems: Vec<String>,
    /// The last state that can be restored, and the sentence with its command.
    pub(super) last_good: Option<(Mark, String)>,
    /// The advice to salvage it.
    salvage: String,
    pub(crate) warnings: Vec<String>,
}

impl From<Broken> for Failure {
    fn from(broken: Broken) -> Self {
        let problems: String = broken
            .problems
            .iter()
            .map(|it| format!("\n- {it}"))
            .collect();
        let last_good = broken.last_good.map(|(_, advice)| format!("\n{advice}"));
        let message = format!(
            "the state cannot be restored, and nothing was written, because:{problems}\n{}{}",
            broken.salvage,
            last_good.unwrap_or_default()
        );
        Self::new(DATA, message)
    }
}

/// A state, or else what is wrong with the files and the last good state.
type Attempt = Result<Found, (Vec<String>, Option<Mark>)>;

impl Search<'_> {
    /// Searches a folder and those in it. Blocks.
    pub(crate) fn run(&self, folder: &Folder) -> Result<Outcome, Failure> {
        let catalog = folder.catalog()?;
        let (cluster, warnings) = clusters::choose(folder, &catalog, self.choice, self.command)?;

        // Advice has other limits, for which the folder above several clusters may be ambiguous.
        let command = match catalog.clusters.len() {
            1 => self.command,
            _ => &self.command.moved_to(cluster.url()),
        };
        Search { command, ..*self }.run_in(folder, cluster, warnings)
    }

    /// Searches the schedules of one cluster below a folder.
    fn run_in(
        &self,
        folder: &Folder,
        cluster: &Cluster,
        mut warnings: Vec<String>,
    ) -> Result<Outcome, Failure> {
        let mut schedules = Vec::from_iter(cluster.archives.iter().map(|(url, files)| Schedule {
            folder: folder.at(url),
            files: files.clone(),
        }));
        self.await_upload(&mut schedules)?;

        // Find the state.
        let limit = match self.choice {
            Choice::Before(limit) => limit,
            Choice::Latest => Limit::Revision(newest_revision(&schedules).saturating_add(1)),
        };
        let mut attempt = match self.find(folder, &schedules, limit, &mut warnings) {
            Ok(attempt) => attempt,
            Err(failure) => {
                // The search does not count a log without a base, which may have the wanted writes.
                let unused = Vec::from_iter(self.unused_logs(
                    &schedules,
                    Mark {
                        revision: 0,
                        date: 0,
                    },
                ));
                if unused.is_empty() {
                    return Err(failure);
                }
                Err(([unused, vec![failure.to_string()]].concat(), None))
            }
        };

        // Only a salvage can use the later writes in a log without a base.
        if let Ok(found) = &mut attempt
            && let Some(mark) = found.mark()
        {
            let unused = Vec::from_iter(self.unused_logs(&schedules, mark));
            if self.salvages && !unused.is_empty() {
                attempt = Err((unused, Some(mark)));
            } else {
                let salvage = self.command.salvage(self.choice);
                found
                    .warnings
                    .extend(unused.iter().map(|it| format!("{it}. {salvage}")));
            }
        }

        match attempt {
            Ok(mut found) => {
                found.warnings.splice(..0, warnings);
                Ok(Outcome::Found(found))
            }
            Err((problems, last_good)) => Ok(Outcome::Broken(Broken {
                url: cluster.url().to_owned(),
                schedules,
                limit: self.choice.limit(),
                problems,
                last_good: last_good.map(|mark| {
                    let command = self.command_for(mark.revision.saturating_add(1));
                    (mark, format!("The last good state is {mark}: {command}"))
                }),
                salvage: self.command.salvage(self.choice),
                warnings,
            })),
        }
    }

    /// Returns a sentence for each log that has no base before the limit, and may have wanted writes after a state.
    fn unused_logs(&self, schedules: &[Schedule], state: Mark) -> impl Iterator<Item = String> {
        let next = Mark {
            revision: state.revision.saturating_add(1),
            ..state
        };
        let wants_more = self.choice.limit().admits(next);

        let limit = self.choice.limit();
        let wanted = schedules.iter().filter(move |_| wants_more);
        wanted.filter_map(move |schedule| {
            let last = limit.end_of_baseless_log(&schedule.files)?;
            let url = &schedule.folder.url;
            (last.revision > state.revision).then(|| {
                format!("the log in {url} has writes up to {last}, but is not used, because no base precedes them")
            })
        })
    }

    /// Takes a plain backup if no log gets further, and otherwise replays one.
    fn find(
        &self,
        folder: &Folder,
        schedules: &[Schedule],
        limit: Limit,
        warnings: &mut Vec<String>,
    ) -> Result<Attempt, Failure> {
        if schedules.iter().all(|it| it.files.backups.is_empty()) {
            let problem = format!("{} has a log, but no base for it", folder.url);
            return Ok(Err((vec![problem], None)));
        }

        let end = end_of_logs(schedules);
        let mut plains = Plains::new(schedules, limit);
        let plain = plains.take(|revision| end <= Some(revision) || limit.follows(revision));

        // A damaged backup may have writes that no log has. An earlier state must not pass for the wanted one then.
        let is_lost = plains
            .damaged
            .iter()
            .any(|(revision, _)| Some(*revision) > end);
        let mut attempt = match (plain, end) {
            (plain, _) if is_lost => {
                let plain = plain.or_else(|| plains.take(|_| true));
                let replayable = schedules
                    .iter()
                    .filter_map(|it| it.files.newest_replayable());
                Err((
                    Vec::new(),
                    replayable.max().max(plain.map(|(_, mark)| mark)),
                ))
            }
            (Some((source, mark)), _) => {
                let mut found = Found::from(source);
                if matches!(limit, Limit::Revision(_)) && !limit.follows(mark.revision) {
                    found.warnings.push(nearest(limit, mark));
                }
                Ok(found)
            }
            (None, Some(end)) => {
                self.require_known(schedules, limit, end)?;
                self.replay(folder, schedules, limit, &mut plains)?
            }
            (None, None) => return Err(no_backup(folder, &plains.foreign)),
        };

        warnings.append(&mut plains.foreign);
        let damaged = plains.damaged.into_iter().map(|(_, problem)| problem);
        match &mut attempt {
            Ok(_) => warnings.extend(damaged),
            Err((problems, _)) => problems.extend(damaged),
        }
        Ok(attempt)
    }

    /// Lists the logs again while a running cluster may be about to upload the wanted state.
    fn await_upload(&self, schedules: &mut [Schedule]) -> Result<(), Failure> {
        let Choice::Before(limit) = self.choice else {
            return Ok(());
        };
        let patience = match limit {
            Limit::Revision(_) => self.patience,
            Limit::Date(date) => patience_for(date, backup::now(), self.patience),
        };
        if patience.is_zero() || !is_just_beyond(schedules, limit) {
            return Ok(());
        }

        let seconds = patience.as_secs_f64().ceil();
        let _ = writeln!(
            io::stderr(),
            "waiting up to {seconds} s for the upload of the writes before {limit}"
        );

        let began = Instant::now();
        while began.elapsed() < patience && is_just_beyond(schedules, limit) {
            thread::sleep(LIST_EVERY);
            for schedule in &mut *schedules {
                schedule.files = schedule.folder.archive()?;
            }
        }
        Ok(())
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
        folder: &Folder,
        schedules: &[Schedule],
        limit: Limit,
        plains: &mut Plains<'_>,
    ) -> Result<Attempt, Failure> {
        let mut sorted = Vec::from_iter(schedules);
        sorted.sort_by_cached_key(|it| Reverse(reach(it, limit)));
        let (mut problems, mut last_good) = (Vec::new(), None);

        for schedule in sorted {
            // A log that ends early will do only if no better one has failed.
            let is_first = last_good.is_none() && problems.is_empty();
            let Some(mut replay) = self.start(schedule, limit, &mut problems)? else {
                continue;
            };
            let ending = replay.run(schedule, limit)?;
            let reached = replay.reached();
            last_good = last_good.max(Some(reached));
            match ending {
                Ending::Exact => return self.accept(replay, schedule, limit, problems).map(Ok),
                Ending::Short if is_first && matches!(self.choice, Choice::Before(_)) => {
                    if let Some((source, mark)) =
                        plains.take(|revision| revision > reached.revision)
                    {
                        return Ok(Ok(instead(source, mark, limit, problems)));
                    }
                    problems.push(nearest(limit, reached));
                    return self.accept(replay, schedule, limit, problems).map(Ok);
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

        let plain =
            plains.take(|revision| last_good.is_none_or(|mark: Mark| revision > mark.revision));
        match plain {
            Some((source, mark)) if problems.is_empty() => {
                Ok(Ok(instead(source, mark, limit, problems)))
            }
            None if problems.is_empty() && plains.damaged.is_empty() => {
                Err(no_backup(folder, &plains.foreign))
            }
            _ => Ok(Err((problems, last_good.max(plain.map(|(_, mark)| mark))))),
        }
    }

    /// Loads the newest wanted base of a schedule that is sound. Notes the problems of newer ones.
    fn start(
        &self,
        schedule: &Schedule,
        limit: Limit,
        problems: &mut Vec<String>,
    ) -> Result<Option<Replay>, Failure> {
        for base in schedule
            .files
            .bases()
            .filter(|it| limit.admits(Mark::of(it)))
        {
            let source = schedule.folder.source(&base.name);
            let loaded = match source.state(base) {
                Ok(mark) if !limit.admits_state(mark) => continue,
                Ok(mark) => Replay::load(&schedule.folder, base, mark, self.workplace)?,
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
            omitted: String::new(),
        })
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
        self.command
            .with_choice(Choice::Before(Limit::Revision(before)))
    }
}

/// Returns the last revision in the bases and their logs, if there is a base.
fn end_of_logs(schedules: &[Schedule]) -> Option<u64> {
    schedules.iter().filter_map(|it| it.files.end()).max()
}

/// Returns the revision that `--latest` means. A log without a base does not count.
fn newest_revision(schedules: &[Schedule]) -> u64 {
    let backups = schedules.iter().filter_map(|it| it.files.backups.first());
    let newest_backup = backups.map(|file| file.revision).max();
    newest_backup.max(end_of_logs(schedules)).unwrap_or(0)
}

/// Returns how long from `now` the writes before a date may still take to arrive. A date in the future is a mistake,
/// which gets a warning instead.
fn patience_for(date: u64, now: u64, upload_time: Duration) -> Duration {
    let ahead = Duration::from_millis(date.saturating_sub(now));
    let past = Duration::from_millis(now.saturating_sub(date));
    match ahead > MAX_CLOCK_SKEW {
        true => Duration::ZERO,
        false => (upload_time + ahead).saturating_sub(past),
    }
}

/// Returns whether the logs end before a limit, but not so far before it that no upload could close the distance.
fn is_just_beyond(schedules: &[Schedule], limit: Limit) -> bool {
    let Some(end) = end_of_logs(schedules) else {
        return false;
    };

    match limit {
        Limit::Revision(before) => {
            let wanted = before.saturating_sub(1);
            let mut backups = schedules.iter().flat_map(|it| &it.files.backups);
            end < wanted && wanted - end <= MAX_LAG && backups.all(|file| file.revision != wanted)
        }
        Limit::Date(date) => !schedules.iter().any(|it| clocks::has_passed(it, date)),
    }
}

/// Returns the revision up to which the log of a schedule continues its last wanted base, by the names of the files.
fn reach(schedule: &Schedule, limit: Limit) -> Option<u64> {
    let base = schedule
        .files
        .bases()
        .find(|it| limit.admits(Mark::of(it)))?;
    Some(schedule.files.reach(base.revision))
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

fn no_backup(folder: &Folder, skipped: &[String]) -> Failure {
    let skipped: String = skipped.iter().map(|it| format!("\n- {it}")).collect();
    let (url, list) = (&folder.url, advice::list(&folder.url));
    Failure::new(
        DATA,
        format!("{url} has no such backup; `{list}` shows all{skipped}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_date_that_has_just_passed_is_waited_for() {
        let seconds =
            |date: u64| patience_for(date * 1000, 100_000, Duration::from_secs(20)).as_secs();
        assert_eq!([70, 80, 95, 103, 200].map(seconds), [0, 0, 15, 23, 0]);
    }
}
