//! The files of one schedule, and the moments that they can restore.

use std::{cmp::Reverse, fmt};

use common::{
    json::time::date_in_seconds,
    protocol::LogTail,
    types::{BackupFile, RestorablePeriod},
};

use crate::backup::{
    is_base,
    log::{self, LogFile},
};

/// The revision and the date of a state or a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark {
    pub(crate) revision: u64,
    pub(crate) date: u64,
}

impl Mark {
    /// Returns what the name of a backup says about its state. The date may be too early.
    pub(crate) fn of(backup: &BackupFile) -> Self {
        Self {
            revision: backup.revision,
            date: backup.date,
        }
    }

    /// Returns what the name of a log file says about its last entry.
    pub(crate) fn at_end_of(file: &LogFile) -> Self {
        Self {
            revision: file.last,
            date: file.date,
        }
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let date = date_in_seconds(self.date);
        write!(f, "revision {} of {date}", self.revision)
    }
}

/// The backups and the log in the folder of a schedule.
#[derive(Clone, Debug, Default)]
pub(crate) struct Archive {
    /// Newest first.
    pub(crate) backups: Vec<BackupFile>,
    /// Sorted by the first index.
    pub(crate) log: Vec<LogFile>,
}

impl Archive {
    pub(crate) fn new(mut backups: Vec<BackupFile>, mut log: Vec<LogFile>) -> Self {
        backups.sort_by_key(|file| Reverse((file.revision, file.date)));
        log.sort_by_key(|file| (file.first, file.last));
        Self { backups, log }
    }

    /// Returns the archive without truncated backups, and without the files that are known to be `damaged`.
    pub(crate) fn sound(&self, damaged: &[String]) -> Self {
        let mut sound = self.clone();
        sound.backups.retain(is_whole);

        // Formatting the names of a long log takes time, and usually nothing is damaged.
        if !damaged.is_empty() {
            sound.backups.retain(|file| !damaged.contains(&file.name));
            sound.log.retain(|file| !damaged.contains(&file.name()));
        }
        sound
    }

    /// Returns whether it has a backup or a log file with this name.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        match LogFile::parse(name, 0) {
            Some(named) => self
                .log
                .iter()
                .any(|file| file.last == named.last && file.name() == name),
            None => self.backups.iter().any(|file| file.name == name),
        }
    }

    /// Returns whether it has a backup, with the right size.
    pub(crate) fn has(&self, backup: &BackupFile) -> bool {
        let mut listed = self.backups.iter();
        listed.any(|file| file.name == backup.name && file.bytes == backup.bytes)
    }

    /// Returns the backups on which the log can be replayed, newest first.
    pub(crate) fn bases(&self) -> impl DoubleEndedIterator<Item = &BackupFile> {
        self.backups.iter().filter(|file| is_base(&file.name))
    }

    /// Returns the log files that continue a revision without a gap, in order. Each ends after the one before it, and
    /// may overlap it. A truncated file counts as missing.
    pub(crate) fn chain(&self, revision: u64) -> Vec<&LogFile> {
        let mut chain = Vec::new();
        let mut reached = revision;

        for file in self.whole_log_files() {
            if file.first > reached.saturating_add(1) {
                break;
            }
            if file.last > reached {
                reached = file.last;
                chain.push(file);
            }
        }
        chain
    }

    /// Returns the last revision to which the log leads from a revision.
    pub(crate) fn reach(&self, revision: u64) -> u64 {
        self.chain(revision)
            .last()
            .map_or(revision, |file| file.last)
    }

    /// Returns the end of the log, of which only the entries from `since` on matter.
    pub(crate) fn tail(&self, since: u64) -> LogTail {
        let mut tail = LogTail::starting_at(since);
        for file in self.whole_log_files() {
            if file.first > tail.next {
                tail.first = file.first;
            }
            tail.next = tail.next.max(file.last + 1);
        }
        tail
    }

    /// Returns the periods that can be restored, newest first. Each starts with a base that some log follows.
    pub(crate) fn periods(&self) -> Vec<RestorablePeriod> {
        let mut periods: Vec<RestorablePeriod> = Vec::new();

        for base in self.bases().rev().filter(|base| is_whole(base)) {
            let previous_end = periods.last().map(|period| period.to_revision);
            if previous_end >= Some(base.revision) {
                continue;
            }

            let files = self.chain(base.revision);
            let Some(last) = files.last() else { continue };

            let mut period = RestorablePeriod::default();
            period.from_revision = base.revision;
            period.from_date = base.date;
            period.to_revision = last.last;
            // A base is dated a little after its last entry.
            period.to_date = last.date.max(base.date);
            period.log_bytes = files.iter().map(|file| file.bytes).sum();
            periods.push(period);
        }

        periods.reverse();
        periods
    }

    /// Returns the state with the highest revision that can be restored.
    pub(crate) fn newest(&self) -> Option<Mark> {
        let backup = self.backups.iter().find(|file| is_whole(file));
        backup.map(Mark::of).max(self.newest_replayable())
    }

    /// The same without the plain backups.
    pub(crate) fn newest_replayable(&self) -> Option<Mark> {
        let base = self.bases().find(|file| is_whole(file));
        let replayed = self.periods().first().map(|period| Mark {
            revision: period.to_revision,
            date: period.to_date,
        });
        base.map(Mark::of).max(replayed)
    }

    /// Returns the last write of which it has a trace. A gap in the log may precede it.
    pub(crate) fn last_write(&self) -> Option<Mark> {
        let logged = self.log.iter().map(Mark::at_end_of).max();
        self.backups.first().map(Mark::of).max(logged)
    }

    /// Returns the last revision in its bases and their log, unless it has no base.
    pub(crate) fn end(&self) -> Option<u64> {
        let base = self.bases().next()?.revision;
        Some(self.log.iter().map(|file| file.last).fold(base, u64::max))
    }

    fn whole_log_files(&self) -> impl Iterator<Item = &LogFile> {
        self.log.iter().filter(|file| !file.is_truncated())
    }
}

/// Returns `false` if the size alone shows that a backup is damaged. It has the same framing as a log file.
fn is_whole(backup: &BackupFile) -> bool {
    backup.bytes >= log::MIN_BYTES
}

#[cfg(test)]
impl Archive {
    /// Returns an archive with backups at some revisions, and log files with some ranges. Each revision takes a second.
    /// Backups with odd revisions are plain, and a file that ends at 98 or 99 is empty.
    pub(crate) fn sample(backups: &[u64], log: &[(u64, u64)]) -> Self {
        use crate::backup::{Kind, file_name, parse_file_name};

        let bytes = |last| if last / 2 == 49 { 0 } else { log::MIN_BYTES };
        let backups = backups.iter().map(|&revision| {
            let kind = [Kind::Base(None), Kind::Plain][revision as usize % 2];
            let name = file_name(revision * 1000, revision, "n1", kind, false);
            parse_file_name(&name, bytes(revision)).unwrap()
        });
        let log = log.iter().map(|&(first, last)| LogFile {
            first,
            last,
            date: last * 1000,
            hash: 0,
            bytes: bytes(last),
        });
        Self::new(backups.collect(), log.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn periods(backups: &[u64], log: &[(u64, u64)]) -> Vec<(u64, u64)> {
        let periods = Archive::sample(backups, log).periods();
        Vec::from_iter(periods.iter().map(|it| (it.from_revision, it.to_revision)))
    }

    #[test]
    fn a_period_runs_from_a_base_to_the_next_gap() {
        let log = [(5, 19), (20, 29), (40, 49), (50, 59)];
        assert_eq!(periods(&[20, 10], &log), [(10, 29)]);
        assert_eq!(periods(&[44, 20, 10], &log), [(44, 59), (10, 29)]);
        assert_eq!(periods(&[4], &log), [(4, 29)]);
        assert_eq!(periods(&[60, 38, 2], &log), []);
        assert_eq!(periods(&[10], &[(5, 19), (20, 99), (100, 109)]), [(10, 19)]);
    }

    #[test]
    fn a_plain_or_empty_backup_starts_no_period() {
        assert_eq!(periods(&[20, 11], &[(5, 29)]), [(20, 29)]);
        assert_eq!(periods(&[98], &[(90, 109)]), []);
    }

    #[test]
    fn files_may_overlap() {
        let log = [(5, 19), (5, 30), (12, 14), (20, 25), (31, 31)];
        assert_eq!(periods(&[10], &log), [(10, 31)]);
    }

    #[test]
    fn the_tail_starts_after_the_last_gap() {
        let tail = |log: &[(u64, u64)]| {
            let LogTail { first, next } = Archive::sample(&[], log).tail(10);
            (first, next)
        };
        assert_eq!(tail(&[]), (10, 10));
        assert_eq!(tail(&[(5, 30), (12, 19), (31, 40)]), (10, 41));
        assert_eq!(tail(&[(10, 19), (21, 29), (30, 39)]), (21, 40));
        assert_eq!(tail(&[(11, 19)]), (11, 20));
        assert_eq!(tail(&[(10, 19), (20, 99)]), (10, 20));
        assert_eq!(tail(&[(10, 99), (100, 109)]), (100, 110));
    }
}
