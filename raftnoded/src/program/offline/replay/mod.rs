//! Applies a stored log to its base, in a [scratch](super::scratch) engine. The result is an ordinary backup.
//!
//! # Invariants
//!
//! - The state is always one that the cluster has had. An entry is applied only after each file that has it was compared,
//!   and after its link to the entry before was checked.
//! - A file with no wanted entry has no effect, whatever it contains.
//! - The result has no running large change, because a backup lacks the history that completes it.

pub(super) mod clocks;
#[cfg(feature = "failpoints")]
mod simulated;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use common::{Error, types::BackupFile};
use indicatif::{ProgressBar, ProgressStyle};
use raftnoded_base::{limits::PIECE_KEYS, process::failure::Failure};
use raftnoded_raft::{RawEntry, salvage::apply_stored};
use raftnoded_state::state_machine::{
    self, Action, Applier, Author, Decision, Proposal, SUPPORTED_LEVEL, SnapshotError, Upkeep,
};

use super::{
    folder::{Folder, Schedule},
    limit::Limit,
    scratch::{Scratch, Workplace, no_room},
    source::Source,
};
use crate::backup::{
    Kind, Mark,
    log::{self, LogContent, LogFile},
};

/// The number of entries that are decoded and applied at a time.
const RUN: usize = 1024;

/// Why a replay has stopped.
pub(super) enum Ending {
    /// It has applied all wanted entries.
    Exact,
    /// The log ends before the limit, or begins after it.
    Short,
    /// The next entry is missing or unreadable.
    Broken(String),
    /// The files disagree about the next entry.
    Forked(String),
}

/// A state on its way from a base to a limit.
pub(super) struct Replay {
    scratch: Scratch,
    cluster_id: u128,
    folder: Folder,
    reached: Mark,
    /// The hash of the last applied entry, if it is known.
    hash: Option<u32>,
    /// The next entries. They wait, because a later file may contradict them.
    pending: VecDeque<RawEntry>,
}

impl Replay {
    /// Loads a base whose state is at `mark`. The inner error says what is wrong with this base.
    pub(super) fn load(
        folder: &Folder,
        base: &BackupFile,
        mark: Mark,
        workplace: &Workplace,
    ) -> Result<Result<Self, String>, Failure> {
        let source = folder.source(&base.name);
        let Kind::Base(hash) = Kind::of(&base.name) else {
            return Ok(Err(format!("{source} is no base for a log")));
        };

        let stream = match source.open() {
            Ok(stream) => progress("reading the backup", base.bytes).wrap_read(stream),
            Err(failure) => return Ok(Err(failure.to_string())),
        };

        // Load the base into a scratch engine. A failure of that engine is not the fault of the base, so it is the
        // outer error.
        let scratch = Scratch::for_state(base.bytes, workplace)?;
        let header = match state_machine::restore(stream, &*scratch.engine, folder.cluster_id()) {
            Ok((header, _)) => header,
            Err(SnapshotError::Engine(error)) => return Err(no_room(error)),
            Err(SnapshotError::Format(error)) => {
                return Ok(Err(format!("{source} cannot be read: {error}")));
            }
            Err(SnapshotError::ForeignCluster { found, .. }) => {
                return Ok(Err(foreign(&source.to_string(), found)));
            }
        };

        // Check that the base matches its name, and that this program supports its feature level.
        if header.applied.map(|it| it.index) != Some(base.revision) {
            let problem = format!("{source} has another revision than its name says");
            return Ok(Err(problem));
        }
        if state_machine::level(&*scratch.engine)? > SUPPORTED_LEVEL {
            return Ok(Err(newer(&source.to_string())));
        }

        Ok(Ok(Self {
            scratch,
            cluster_id: header.cluster_id,
            folder: folder.clone(),
            reached: mark,
            hash,
            pending: VecDeque::new(),
        }))
    }

    pub(super) fn reached(&self) -> Mark {
        self.reached
    }

    /// Applies the log of a schedule up to a limit, or as far as it is sound.
    pub(super) fn run(&mut self, schedule: &Schedule, limit: Limit) -> Result<Ending, Failure> {
        let (folder, start) = (&schedule.folder, self.reached.revision);
        let files = Vec::from_iter(schedule.files.log.iter().filter(|file| file.last > start));
        let bar = progress("replaying the log", wanted_bytes(&files, limit));
        let mut contents = folder.read_log(&files);

        // `skipped` has the last index of each unusable file, and the reason. Such a file does not end the replay at
        // once, because another file may have its entries.
        let mut skipped = Vec::new();
        for &file in &files {
            // Apply the pending entries before this file, which it cannot contradict.
            if let Some(ending) = self.apply_before(file.first, limit)? {
                return Ok(ending);
            }

            let Some(content) = contents.next() else {
                break;
            };

            // A gap before this file ends the replay. The log is not broken if it only begins after the limit.
            let next = self.reached.revision + 1;
            if file.first > next {
                let is_oldest = schedule.files.log.first() == Some(file);
                if is_oldest && begins_after(limit, file, content.ok()) {
                    return Ok(Ending::Short);
                }

                let (url, last) = (&folder.url, file.first - 1);
                let gap = match next == last {
                    true => format!("the log in {url} lacks revision {next}"),
                    false => format!("the log in {url} lacks the revisions {next} to {last}"),
                };
                return Ok(Ending::Broken(self.cause(skipped).unwrap_or(gap)));
            }

            // Add the entries of the file to the pending ones. If the two disagree, apply the entries before the
            // difference, and stop.
            let url = folder.url_of(file);
            match content {
                Err(why) => skipped.push((file.last, format!("{url} cannot be read: {why}"))),
                Ok(content) if content.cluster_id != self.cluster_id => {
                    skipped.push((file.last, foreign(&url, content.cluster_id)));
                }
                Ok(content) => {
                    if let Err(revision) = self.merge(content) {
                        let ending = self.apply_before(u64::MAX, limit)?;
                        return Ok(ending.unwrap_or_else(|| forked(&url, revision)));
                    }
                }
            }

            bar.inc(file.bytes);
        }

        // No file is left that could contradict the pending entries, so apply the rest.
        let ending = self.apply_before(u64::MAX, limit)?;
        let ending = ending.or_else(|| self.cause(skipped).map(Ending::Broken));
        Ok(ending.unwrap_or(Ending::Short))
    }

    /// Returns why a file with the next entry was skipped.
    fn cause(&self, skipped: Vec<(u64, String)>) -> Option<String> {
        let mut skipped = skipped.into_iter();
        let needed = skipped.find(|(last, _)| *last > self.reached.revision);
        needed.map(|(_, reason)| reason)
    }

    /// Adds the entries of a file that starts no later than the pending ones. If it differs, returns the revision where
    /// it does, and keeps only the pending entries before that.
    fn merge(&mut self, content: LogContent) -> Result<(), u64> {
        let (mut entries, reached) = (content.entries, self.reached.revision);
        let applied = entries.partition_point(|it| it.position.index <= reached);
        let new = entries.split_off(applied);
        let link = entries.last().map(log::hash).or(content.previous);
        if link.zip(self.hash).is_some_and(|(one, other)| one != other) {
            self.pending.clear();
            return Err(reached);
        }
        let mut pairs = self.pending.iter().zip(&new);
        if let Some(equal) = pairs.position(|(one, other)| one != other) {
            self.pending.truncate(equal);
            return Err(reached + 1 + equal as u64);
        }
        let known = self.pending.len();
        self.pending.extend(new.into_iter().skip(known));
        Ok(())
    }

    /// Applies the wanted ones of the pending entries before an index. Returns an ending if no more can follow.
    fn apply_before(&mut self, end: u64, limit: Limit) -> Result<Option<Ending>, Failure> {
        while !limit.follows(self.reached.revision) {
            // `ready` has the pending entries before `end`. Without any, the caller must read the next file.
            let ready = self.pending.iter().take_while(|it| it.position.index < end);
            if ready.clone().next().is_none() {
                return Ok(None);
            }

            // Choose the next entries that are within the limit. An entry without a date takes that of the entry before
            // it.
            let mut marks = Vec::new();
            for entry in ready.take(RUN) {
                let before = marks.last().unwrap_or(&self.reached);
                let mark = Mark {
                    revision: entry.position.index,
                    date: date_of(entry).unwrap_or(before.date),
                };
                if !limit.admits(mark) {
                    break;
                }
                marks.push(mark);
            }
            if marks.is_empty() {
                break;
            }

            // Apply them. `count` is lower than their number if this program cannot decode one.
            let run = Vec::from_iter(self.pending.drain(..marks.len()));
            let count = apply_stored(&*self.scratch.engine, &run).map_err(no_room)?;
            if let Some(last) = count.checked_sub(1) {
                (self.reached, self.hash) = (marks[last], Some(log::hash(&run[last])));
            }
            if let Some(unknown) = marks.get(count) {
                let entry = format!("the log entry of revision {}", unknown.revision);
                return Ok(Some(Ending::Broken(newer(&entry))));
            }

            self.scratch.make_room()?;
        }

        Ok(Some(Ending::Exact))
    }

    /// Returns the revision at which the clocks were set back to before a date that they had passed.
    pub(super) fn jump_back_over(&self, date: u64) -> Result<Option<u64>, Failure> {
        Ok(state_machine::jump_back_over(&*self.scratch.engine, date)?)
    }

    /// Ends the running large changes as a leader would, and returns the state as a backup.
    pub(super) fn finish(mut self, warnings: &mut Vec<String>) -> Result<Source, Failure> {
        while let Some(large) = state_machine::large_changes(&*self.scratch.engine)?.first() {
            let revision = large.revision;
            let step = match large.unplanned() {
                None => Upkeep::Advance {
                    revision,
                    limit: PIECE_KEYS,
                },
                // The leader may have refused it, too. No client has seen its result.
                Some(_) => {
                    let message = format!(
                        "the large undo of revision {revision} had not begun, so it has changed nothing"
                    );
                    warnings.push(message.clone());
                    let decision = Box::new(Decision::Refuse(Error::Invalid { message }));
                    Upkeep::Decide { revision, decision }
                }
            };
            self.perform(step)?;
        }
        Ok(Source::Replayed {
            folder: self.folder,
            revision: self.reached.revision,
            cluster_id: self.cluster_id,
            scratch: self.scratch,
        })
    }

    /// Applies a step that no log has. It takes no revision and no time.
    fn perform(&mut self, step: Upkeep) -> Result<(), Failure> {
        let engine = &*self.scratch.engine;
        let proposal = Proposal {
            now: state_machine::clock(engine)?,
            date: self.reached.date,
            author: Author::default(),
            index: None,
            action: Action::Upkeep(step),
        };
        let mut applier = Applier::new(engine)?;
        applier.limit_events(0);
        // Upkeep is never refused.
        let _ = applier.apply(self.reached.revision, proposal)?;
        let writes = applier.finish(None).writes;
        self.scratch.write(writes)
    }
}

/// Returns the date of an entry. Only commands have one.
fn date_of(entry: &RawEntry) -> Option<u64> {
    state_machine::date_of(entry.command()?)
}

/// Returns whether a file is known to have no wanted entry.
fn begins_after(limit: Limit, file: &LogFile, content: Option<LogContent>) -> bool {
    let date = content.and_then(|it| it.entries.iter().find_map(date_of));
    !limit.admits(Mark {
        revision: file.first,
        date: date.unwrap_or(0),
    })
}

/// Returns the size of the files up to the one with the limit.
fn wanted_bytes(files: &[&LogFile], limit: Limit) -> u64 {
    let is_last = |file: &&LogFile| {
        let (revision, date) = (file.last, file.date);
        !limit.admits(Mark { revision, date })
    };
    let count = files.iter().position(is_last);
    let wanted = files.iter().take(count.map_or(usize::MAX, |it| it + 1));
    wanted.map(|file| file.bytes).sum()
}

/// Returns a bar on stderr, which vanishes when it is dropped. It is hidden if stderr is no terminal.
fn progress(action: &'static str, bytes: u64) -> ProgressBar {
    let template = "{msg} {wide_bar} {bytes} of {total_bytes}, {eta} left";
    let style = ProgressStyle::with_template(template);
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(bytes)
        .with_style(style)
        .with_message(action)
}

fn forked(url: &str, revision: u64) -> Ending {
    Ending::Forked(format!(
        "{url} has another history than the files before it, at revision {revision}. Disks that were cloned or \
         rolled back cause this; to choose one history, move the files of the other away"
    ))
}

pub(super) fn foreign(url: &str, cluster_id: u128) -> String {
    format!("{url} belongs to another cluster, {cluster_id:032x}")
}

fn newer(what: &str) -> String {
    let version = env!("CARGO_PKG_VERSION");
    format!(
        "{what} needs a newer program than this one (raftnode {version}); run the release that wrote it"
    )
}
