//! Which backups are deleted.

use std::{collections::HashSet, time::Duration};

use chrono::{DateTime, Datelike, Utc};
use common::types::{BackupFile, Retention};

use super::{Mark, is_base, is_manual, utc};

/// Returns the number of the day, week or month of a date.
type Period<'a> = &'a dyn Fn(DateTime<Utc>) -> i32;

/// What a schedule keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    pub(crate) keep: Retention,
    /// How far back a restore must reach, if the schedule keeps the log.
    pub(crate) keep_log: Option<Duration>,
    /// The index at which that log has last begun.
    pub(crate) log_since: u64,
}

impl Policy {
    /// Returns whether the schedule ever deletes anything.
    pub(crate) fn deletes(self) -> bool {
        self.keep != Retention::default() || self.keep_log.is_some()
    }
}

/// Returns the backups that neither a rule nor the log needs. `files` is sorted, newest first.
///
/// `until` has the revision of the last verified backup, which is always kept, and the date at which the time of the
/// log ends. Files with later revisions may be damaged or foreign, so they stay and do not count.
pub(crate) fn expired(policy: Policy, files: &[BackupFile], until: Mark) -> Vec<BackupFile> {
    let mut expired = expired_by_rules(policy.keep, files.to_vec(), until.revision);
    if let Some(first_needed) = first_needed_base(policy, files, until) {
        expired.retain(|file| !is_base(&file.name) || file.revision < first_needed);
    }
    expired
}

/// Returns the revision before which the log is deleted, if any is. See [`expired`] for the arguments.
pub(crate) fn start_of_log(policy: Policy, files: &[BackupFile], until: Mark) -> Option<u64> {
    if policy.keep_log.is_some() {
        return first_needed_base(policy, files, until);
    }

    // The schedule may have kept the log before. That log goes with its bases.
    let expired = expired(policy, files, until);
    let is_kept_base = |file: &&BackupFile| is_base(&file.name) && !expired.contains(file);
    let oldest_kept = files.iter().rfind(is_kept_base);
    let loses_a_base = expired.iter().any(|file| is_base(&file.name));
    loses_a_base.then(|| oldest_kept.map_or(until.revision, |base| base.revision))
}

/// Applies the `--keep` options.
///
/// Manual and scheduled backups count separately. People make manual ones around an accident, often several in an
/// hour. So as many of the latest stay as all rules together name.
fn expired_by_rules(keep: Retention, mut files: Vec<BackupFile>, verified: u64) -> Vec<BackupFile> {
    if keep == Retention::default() {
        return Vec::new();
    }
    files.retain(|file| file.revision <= verified);
    let (manual, scheduled) = files.into_iter().partition(|file| is_manual(&file.name));
    let periods = [keep.daily, keep.weekly, keep.monthly];
    let last = periods.into_iter().fold(keep.last, u32::saturating_add);
    let mut expired = unkept(keep, scheduled, verified);
    expired.extend(unkept(Retention { last, ..keep }, manual, verified));
    expired
}

/// Returns the revision of the base from which a restore reaches back for the time of the log: the newest one before that
/// time, or else the oldest. It must stay, with all later bases and log. See [`expired`] for the arguments.
pub(crate) fn first_needed_base(policy: Policy, files: &[BackupFile], until: Mark) -> Option<u64> {
    let keep = u64::try_from(policy.keep_log?.as_millis()).unwrap_or(u64::MAX);
    let start = until.date.saturating_sub(keep);

    let counts = |file: &&BackupFile| is_base(&file.name) && file.revision <= until.revision;
    let mut bases = files.iter().filter(counts);
    let before = bases.clone().find(|base| base.date <= start);
    Some(before.or_else(|| bases.next_back())?.revision)
}

/// Applies the rules to backups of one kind.
fn unkept(keep: Retention, files: Vec<BackupFile>, verified: u64) -> Vec<BackupFile> {
    // Two backups belong to the same period if they have the same number.
    let day = |date: DateTime<Utc>| date.num_days_from_ce();
    let rules: [(u32, Period<'_>); 3] = [
        (keep.daily, &day),
        // The first day was a Monday.
        (keep.weekly, &|date| (day(date) - 1).div_euclid(7)),
        (keep.monthly, &|date| {
            date.year() * 12 + date.month0() as i32
        }),
    ];
    let latest = keep.last.max(1) as usize;
    let is_latest =
        |(index, file): (usize, &BackupFile)| index < latest || file.revision == verified;
    let mut kept: Vec<bool> = files.iter().enumerate().map(is_latest).collect();
    for (count, period) in rules {
        // With wrong clocks, the backups of a period are not adjacent.
        let mut seen = HashSet::new();
        for (file, kept) in files.iter().zip(&mut kept) {
            *kept |= seen.len() < count as usize && seen.insert(period(utc(file.date)));
        }
    }
    let files = files.into_iter().zip(kept);
    files
        .filter_map(|(file, kept)| (!kept).then_some(file))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the dates that are kept of two backups a day from 2025-12-20 to 2026-01-06.
    fn kept(last: u32, daily: u32, weekly: u32, monthly: u32) -> Vec<String> {
        let keep = Retention {
            last,
            daily,
            weekly,
            monthly,
        };
        let dates = (0..36).map(|half| 1_767_700_800_000 - half * 12 * 3_600_000);
        let files = dates.map(|date| BackupFile {
            name: utc(date).format("%m-%d %H").to_string(),
            date,
            revision: date,
            member: String::new(),
            bytes: 0,
        });
        let files: Vec<BackupFile> = files.collect();
        let expired = expired_by_rules(keep, files.clone(), files[0].revision);
        let kept = files.into_iter().filter(|file| !expired.contains(file));
        kept.map(|file| file.name).collect()
    }

    #[test]
    fn a_backup_is_kept_if_one_rule_keeps_it() {
        assert_eq!(kept(0, 0, 0, 0).len(), 36);
        assert_eq!(kept(2, 0, 0, 0), ["01-06 12", "01-06 00"]);
        assert_eq!(kept(0, 3, 0, 0), ["01-06 12", "01-05 12", "01-04 12"]);
        // 2026-01-05 is a Monday.
        assert_eq!(kept(0, 0, 3, 0), ["01-06 12", "01-04 12", "12-28 12"]);
        assert_eq!(kept(0, 0, 0, 9), ["01-06 12", "12-31 12"]);
        let all = ["01-06 12", "01-06 00", "01-05 12", "01-04 12", "12-31 12"];
        assert_eq!(kept(2, 2, 2, 2), all);
    }

    /// Returns the revisions that expire of backups with these revisions and days.
    fn expired_of(last: u32, daily: u32, files: &[(u64, u64)], verified: u64) -> Vec<u64> {
        let keep = Retention {
            last,
            daily,
            ..Retention::default()
        };
        let files = files.iter().map(|&(revision, day)| BackupFile {
            name: String::new(),
            date: day * 24 * 3_600_000,
            revision,
            member: String::new(),
            bytes: 0,
        });
        let expired = expired_by_rules(keep, files.collect(), verified);
        expired.iter().map(|file| file.revision).collect()
    }

    #[test]
    fn the_verified_backup_stays_whatever_else_is_there() {
        let files = [(99, 5), (7, 900), (7, 5), (6, 900), (5, 4)];
        assert_eq!(expired_of(1, 0, &files, 7), [6, 5]);
        assert_eq!(expired_of(0, 1, &files, 7), [6, 5]);
    }

    #[test]
    fn manual_and_scheduled_backups_do_not_displace_each_other() {
        // All are from one day. Those with odd revisions are manual.
        let files = (1..=9).rev().map(|revision| {
            let name = super::super::file_name(
                0,
                revision,
                "n1",
                super::super::Kind::Plain,
                revision % 2 == 1,
            );
            super::super::parse_file_name(&name, 0).unwrap()
        });
        let expired_by = |last, daily, weekly| {
            let keep = Retention {
                last,
                daily,
                weekly,
                monthly: 0,
            };
            let expired = expired_by_rules(keep, files.clone().collect(), 9);
            Vec::from_iter(expired.iter().map(|file| file.revision))
        };
        assert_eq!(expired_by(1, 0, 0), [6, 4, 2, 7, 5, 3, 1]);
        assert_eq!(expired_by(3, 0, 0), [2, 3, 1]);
        assert_eq!(expired_by(0, 3, 1), [6, 4, 2, 1]);
    }

    #[test]
    fn the_log_needs_the_newest_base_before_its_time() {
        use super::super::{Kind, file_name, parse_file_name};

        // Each revision is also the second of its backup.
        let (base, plain) = (Kind::Base(None), Kind::Plain);
        let files = [
            (99, base),
            (50, base),
            (40, base),
            (30, plain),
            (20, base),
            (10, plain),
        ];
        let files = files.map(|(revision, kind)| {
            parse_file_name(&file_name(revision * 1000, revision, "n1", kind, false), 0).unwrap()
        });
        let policy = |seconds| Policy {
            keep: Retention::default(),
            keep_log: Some(Duration::from_secs(seconds)),
            log_since: 0,
        };
        let needed = |keep| first_needed_base(policy(keep), &files, Mark::of(&files[1]));
        assert_eq!(
            [1, 10, 11, 35, u64::MAX].map(needed),
            [40, 40, 20, 20, 20].map(Some)
        );
        assert_eq!(
            first_needed_base(policy(0), &files, Mark::of(&files[5])),
            None
        );
    }

    #[test]
    fn leaders_with_different_clocks_do_not_use_up_the_days() {
        let files = [(9, 5), (8, 900), (7, 5), (6, 900), (5, 4), (4, 3)];
        assert_eq!(expired_of(0, 3, &files, 9), [7, 6, 4]);
    }
}
