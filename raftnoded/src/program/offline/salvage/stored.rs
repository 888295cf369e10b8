//! Applies all that is readable of a stored log to all that is readable of its base.
//!
//! Unlike a [replay](crate::program::offline::replay), it continues after a loss. So its state may be one that the
//! cluster has never had. All schedules of a cluster store the same entries, so it takes each from wherever it survives.

use std::{cmp::Reverse, collections::BTreeMap};

use bytes::Bytes;
use common::{snapshot::SnapshotReader, types::BackupFile};
use raftnoded_base::{
    engine::{
        Batch,
        remains::{Gap, Remains},
    },
    process::failure::Failure,
};
use raftnoded_raft::RawEntry;
use raftnoded_state::state_machine;

use super::{
    Report, load,
    log::{Lenient, assume_latest_level, describe_lost, substitute_globals},
    snapshot::SoundRecords,
};
use crate::{
    backup::{
        Mark, is_base,
        log::{self, LogFile},
    },
    program::offline::{
        Broken,
        folder::{Folder, read_ahead},
        limit::Limit,
        scratch::{Scratch, Workplace},
    },
};

/// A state with gaps, on its way from a base to a limit.
pub(super) struct Rebuild<'a> {
    scratch: Scratch,
    /// The ranges of records that the base has lost.
    gaps: Vec<Gap>,
    /// The last revision that was applied or given up.
    reached: u64,
    lenient: Lenient,
    report: &'a Report,
}

impl<'a> Rebuild<'a> {
    /// Loads the newest useful backup of which anything is left. Without one, the state starts empty.
    pub(super) fn start(
        broken: &Broken,
        workplace: &Workplace,
        report: &'a Report,
    ) -> Result<Self, Failure> {
        let limit = broken.limit;

        for (folder, base) in starting_points(broken) {
            let source = folder.source(&base.name);
            if !limit.admits_state(source.state(base).unwrap_or(Mark::of(base))) {
                continue;
            }
            if folder.foreign_cluster_of(base).is_some() {
                continue;
            }

            // The search has reported why a base cannot be opened.
            let Ok(stream) = source.open_file() else {
                continue;
            };
            let loaded = load(stream, &source, workplace, report)?;
            // If a replay gets beyond a damaged backup, an older one gives more.
            let is_bypassed = !loaded.gaps.is_empty() && last_good(broken) >= base.revision;
            if !loaded.has_blocks || is_bypassed {
                continue;
            }

            if !is_base(&base.name) && !log_after(broken, base.revision).is_empty() {
                report.add(format!(
                    "{source} has no history, so an undo after it may have another result"
                ));
            }
            return Self::new(loaded.scratch, loaded.gaps, base.revision, report);
        }

        report.add(
            "no base is readable, so each key is missing that the log has not written".to_owned(),
        );
        let first = log_after(broken, 0)
            .first()
            .map_or(1, |(_, file)| file.first);
        let mut empty = Self::new(
            Scratch::empty(workplace),
            Vec::new(),
            first.saturating_sub(1),
            report,
        )?;
        empty.write(|_, state, lenient| {
            lenient.note_loss();
            assume_latest_level(state);
            state_machine::initialize(state).map_err(|error| Failure::new(1, error))
        })?;
        Ok(empty)
    }

    fn new(
        scratch: Scratch,
        gaps: Vec<Gap>,
        reached: u64,
        report: &'a Report,
    ) -> Result<Self, Failure> {
        let mut rebuild = Self {
            scratch,
            lenient: Lenient::default(),
            gaps,
            reached,
            report,
        };
        if !rebuild.gaps.is_empty() {
            rebuild.lenient.note_loss();
            rebuild.write(|remains, state, _| Ok(substitute_globals(remains, state, report)?))?;
        }
        Ok(rebuild)
    }

    /// Applies the logs up to the limit. Returns the state, and its gaps.
    pub(super) fn run(mut self, broken: &Broken) -> Result<(Scratch, Vec<Gap>), Failure> {
        let (start, limit) = (self.reached, broken.limit);
        let files = log_after(broken, start);
        let contents = read_ahead(files.clone(), |_, bytes| Ok(bytes));

        // Entries wait until the next file begins, because an overlapping one may fill a hole among them.
        let mut pending = BTreeMap::new();
        let mut is_done = false;
        for ((folder, file), bytes) in files.iter().zip(contents) {
            let later = pending.split_off(&file.first);
            is_done = self.apply(std::mem::replace(&mut pending, later), limit)?;
            if is_done {
                break;
            }

            for entry in readable_entries(folder, file, bytes.unwrap_or_default()) {
                let index = entry.position.index;
                if *pending.entry(index).or_insert_with(|| entry.clone()) != entry {
                    self.report.add(format!(
                        "the files of the log disagree, because disks were cloned or rolled back; {} is one of them",
                        folder.url_of(file)
                    ));
                }
            }
        }

        // The names of the files tell whether the end of the log is lost, too.
        if !is_done && !self.apply(pending, limit)? {
            let end = files
                .iter()
                .map(|(_, file)| file.last)
                .max()
                .unwrap_or(start);
            self.give_up_before(end + 1, limit);
        }
        self.lenient.finish(self.report);
        Ok((self.scratch, self.gaps))
    }

    /// Applies the new and wanted ones among some entries. Returns whether the limit is reached.
    fn apply(
        &mut self,
        mut entries: BTreeMap<u64, RawEntry>,
        limit: Limit,
    ) -> Result<bool, Failure> {
        let mut wanted = Vec::new();
        let mut is_done = false;

        for (index, entry) in entries.split_off(&self.reached.saturating_add(1)) {
            let follows_loss = self.give_up_before(index, limit);
            let date = entry.command().and_then(|it| state_machine::date_of(it));
            is_done = !limit.admits(Mark {
                revision: index,
                date: date.unwrap_or(0),
            });
            if is_done {
                break;
            }
            self.reached = index;
            wanted.push((entry, follows_loss));
        }

        self.write(|remains, state, lenient| {
            for (entry, follows_loss) in &wanted {
                if *follows_loss {
                    lenient.note_loss();
                }
                if let Some(command) = entry.command() {
                    lenient.apply(remains, state, entry.position, command);
                }
            }
            Ok(())
        })?;
        Ok(is_done || limit.follows(self.reached))
    }

    /// Reports the wanted entries before an index that were not applied. Returns whether there are any.
    fn give_up_before(&mut self, index: u64, limit: Limit) -> bool {
        let end = match limit {
            Limit::Revision(revision) => index.min(revision),
            Limit::Date(_) => index,
        };
        let (first, last) = (self.reached + 1, end.saturating_sub(1));
        if first > last {
            return false;
        }

        self.report.add(describe_lost(first, last));
        self.reached = last;
        true
    }

    /// Makes some changes, and moves them into the engine. So the memory does not grow with the log.
    fn write(
        &mut self,
        change: impl FnOnce(&Remains, &mut Batch<'_>, &mut Lenient) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let remains = Remains::with_gaps(self.scratch.engine.snapshot(), self.gaps.clone());
        let mut state = Batch::new(&remains);
        change(&remains, &mut state, &mut self.lenient)?;

        let writes = state.into_writes();
        drop(remains);
        self.scratch.write(writes)
    }
}

/// Returns the backups from which a salvage may start, newest first. A plain one lacks the histories, so it counts only
/// if no replay gets further.
fn starting_points(broken: &Broken) -> Vec<(&Folder, &BackupFile)> {
    let is_useful = |file: &&BackupFile| {
        broken.limit.admits(Mark::of(file))
            && (is_base(&file.name) || file.revision >= last_good(broken))
    };

    let mut backups = Vec::new();
    for schedule in &broken.schedules {
        let useful = schedule.files.backups.iter().filter(is_useful);
        backups.extend(useful.map(|file| (&schedule.folder, file)));
    }
    backups.sort_by_key(|(_, file)| Reverse((file.revision, is_base(&file.name))));
    backups
}

/// Returns the revision of the last state that can be restored, or 0.
fn last_good(broken: &Broken) -> u64 {
    broken
        .last_good
        .as_ref()
        .map_or(0, |(mark, _)| mark.revision)
}

/// Returns the log files of all schedules that end after a revision, sorted by their first entry.
fn log_after(broken: &Broken, revision: u64) -> Vec<(&Folder, &LogFile)> {
    let mut files = Vec::new();
    for schedule in &broken.schedules {
        let later = schedule
            .files
            .log
            .iter()
            .filter(|file| file.last > revision);
        files.extend(later.map(|file| (&schedule.folder, file)));
    }
    files.sort_by_key(|(_, file)| file.first);
    files
}

/// Returns the entries in the sound blocks of a log file, unless it belongs to another cluster.
fn readable_entries(folder: &Folder, file: &LogFile, bytes: Bytes) -> Vec<RawEntry> {
    let cluster = SnapshotReader::new(&bytes[..]).map(|it| it.header().cluster_id);
    let clusters = cluster.ok().zip(folder.cluster_id());
    if clusters.is_some_and(|(found, expected)| found != expected) {
        return Vec::new();
    }

    let records = SoundRecords::new(&bytes[..]).map(SoundRecords::without_header);
    let records = records.into_iter().flatten();
    let entries = records.filter_map(|(key, value)| log::entry_of(&key, &value));
    let is_named = |entry: &RawEntry| (file.first..=file.last).contains(&entry.position.index);
    entries.filter(is_named).collect()
}
