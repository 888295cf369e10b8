//! Derives the restorable periods of a schedule from the names of its files.

use common::types::{BackupFile, RestorablePeriod};

use super::LogFile;
use crate::backup::is_base;

/// Returns the files that continue a revision without a gap, in order. Each ends after the one before it, and may
/// overlap it. A truncated file counts as missing. `log` is sorted by the first index.
pub(crate) fn chain(log: &[LogFile], revision: u64) -> Vec<&LogFile> {
    let (mut chain, mut reached) = (Vec::new(), revision);
    for file in log.iter().filter(|file| !file.is_truncated()) {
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

/// Returns the periods, newest first. Each starts with a base that some log follows. `backups` is sorted, newest first.
pub(crate) fn periods(backups: &[BackupFile], log: &[LogFile]) -> Vec<RestorablePeriod> {
    let mut periods: Vec<RestorablePeriod> = Vec::new();
    for base in backups.iter().rev().filter(|it| is_base(&it.name)) {
        if periods
            .last()
            .is_some_and(|it| base.revision <= it.to_revision)
        {
            continue;
        }
        let files = chain(log, base.revision);
        let Some(last) = files.last() else { continue };
        let mut period = RestorablePeriod::default();
        (period.from_revision, period.from_date) = (base.revision, base.date);
        // A base is dated a little after its last entry.
        (period.to_revision, period.to_date) = (last.last, last.date.max(base.date));
        period.log_bytes = files.iter().map(|file| file.bytes).sum();
        periods.push(period);
    }
    periods.reverse();
    periods
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::{Kind, file_name, log::MIN_BYTES, parse_file_name};

    /// Returns the revisions of the periods. Backups with odd revisions are plain, and a file that ends at 99 is empty.
    fn reach(backups: &[u64], log: &[(u64, u64)]) -> Vec<(u64, u64)> {
        let backups = backups.iter().map(|&revision| {
            let kind = [Kind::Base(None), Kind::Plain][revision as usize % 2];
            parse_file_name(&file_name(0, revision, "n1", kind, false), 0).unwrap()
        });
        let log = log.iter().map(|&(first, last)| LogFile {
            first,
            last,
            date: 0,
            hash: 0,
            bytes: if last == 99 { 0 } else { MIN_BYTES },
        });
        let periods = periods(&Vec::from_iter(backups), &Vec::from_iter(log));
        Vec::from_iter(periods.iter().map(|it| (it.from_revision, it.to_revision)))
    }

    #[test]
    fn a_period_runs_from_a_base_to_the_next_gap() {
        let log = [(5, 19), (20, 29), (40, 49), (50, 59)];
        assert_eq!(reach(&[20, 10], &log), [(10, 29)]);
        assert_eq!(reach(&[44, 20, 10], &log), [(44, 59), (10, 29)]);
        assert_eq!(reach(&[4], &log), [(4, 29)]);
        assert_eq!(reach(&[60, 38, 2], &log), []);
        assert_eq!(reach(&[10], &[(5, 19), (20, 99), (100, 109)]), [(10, 19)]);
    }

    #[test]
    fn a_plain_backup_starts_no_period() {
        assert_eq!(reach(&[20, 11], &[(5, 29)]), [(20, 29)]);
    }

    #[test]
    fn files_may_overlap() {
        let log = [(5, 19), (5, 30), (12, 14), (20, 25), (31, 31)];
        assert_eq!(reach(&[10], &log), [(10, 31)]);
    }
}
