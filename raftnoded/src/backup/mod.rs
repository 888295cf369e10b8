//! Backups in external storage: when they are due, which are kept, and where they are.
//!
//! A schedule has the folder `URL/CLUSTER/SCHEDULE`. The name of a file says when the backup began, its
//! revision, and the member that made it: `20260101T030000Z-r1204-n2.snap`. So the storage needs no index,
//! and a restore needs nothing but the URL. The name of a requested backup ends with `.manual.snap`. Earlier
//! releases take that for a part of the member's name, so they find the file, too.
//!
//! The revision orders the backups of a cluster. The date does not, because a clock may have been wrong.
//!
//! The members that make the backups are in [`service`](crate::service).

mod calendar;
mod retention;
mod storage;

use chrono::{DateTime, NaiveDateTime, Utc};
use common::types::BackupFile;

pub(crate) use calendar::{check_timing, describe, due, now};
pub(crate) use retention::expired;
pub(crate) use storage::{Folders, Storage, StorageError};

const EXTENSION: &str = ".snap";
const MANUAL: &str = ".manual.snap";
const DATE: &str = "%Y%m%dT%H%M%SZ";

/// Returns the name of the file for a backup that began at a date.
pub(crate) fn file_name(date: u64, revision: u64, member: &str, is_manual: bool) -> String {
    let date = utc(date).format(DATE);
    let extension = if is_manual { MANUAL } else { EXTENSION };
    format!("{date}-r{revision}-{member}{extension}")
}

/// Returns whether somebody requested the backup with this name.
fn is_manual(name: &str) -> bool {
    name.ends_with(MANUAL)
}

/// Parses a name from [`file_name`]. Returns `None` for all other files.
fn parse_file_name(name: &str, bytes: u64) -> Option<BackupFile> {
    let stem = name.strip_suffix(MANUAL).or(name.strip_suffix(EXTENSION))?;
    let mut parts = stem.splitn(3, '-');
    let date = NaiveDateTime::parse_from_str(parts.next()?, DATE).ok()?;
    let file = BackupFile {
        name: name.to_owned(),
        date: date.and_utc().timestamp_millis().try_into().ok()?,
        revision: parts.next()?.strip_prefix('r')?.parse().ok()?,
        member: parts.next()?.to_owned(),
        bytes,
    };
    let is_exact = file_name(file.date, file.revision, &file.member, is_manual(name)) == name;
    (is_exact && is_name(&file.member)).then_some(file)
}

/// Returns whether a member, a schedule or a bucket can have a name.
fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    !name.is_empty() && name.bytes().all(is_allowed)
}

/// Returns whether the name of a folder is the id of a cluster.
pub(crate) fn is_cluster(name: &str) -> bool {
    name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns a date. One that is too late for the calendar becomes the last possible one.
fn utc(millis: u64) -> DateTime<Utc> {
    let millis = i64::try_from(millis).unwrap_or(i64::MAX);
    DateTime::from_timestamp_millis(millis).unwrap_or(DateTime::<Utc>::MAX_UTC)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_file_describes_the_backup() {
        let name = file_name(1_767_236_400_123, 1204, "n-2", false);
        assert_eq!(name, "20260101T030000Z-r1204-n-2.snap");
        let file = parse_file_name(&name, 7).unwrap();
        assert_eq!((file.date, file.revision), (1_767_236_400_000, 1204));
        assert_eq!((file.member.as_str(), file.bytes), ("n-2", 7));
        let manual = file_name(file.date, 1204, "n-2", true);
        assert_eq!(manual, "20260101T030000Z-r1204-n-2.manual.snap");
        assert_eq!(parse_file_name(&manual, 7).unwrap().member, "n-2");
        for other in [
            "a.snap",
            "20260101T030000Z-r1204-n2",
            "20260101-r1-n2.snap",
            "20260101T030000Z-r01-n2.snap",
            "20260101T030000Z-r1-n2 (copy).snap",
        ] {
            assert_eq!(parse_file_name(other, 7), None, "{other}");
        }
    }
}
