//! Backups in external storage: when they are due, which are kept, and where they are.
//!
//! A schedule has the folder `URL/CLUSTER/SCHEDULE`. The name of a file has the date of the state, its
//! revision, and the member that made it: `20260101T030000Z-r1204-n2.snap`. So the storage needs no index,
//! and a restore needs nothing but the URL. The name of a requested backup ends with `.manual.snap`. Earlier
//! releases take that for a part of the member's name, so they find the file, too.
//!
//! A schedule that keeps the [`log`] makes *bases*, whose names have a mark: `...-n2.base-5d41402a.snap`.
//!
//! The revision orders the backups of a cluster. The date does not, because a clock may have been wrong.
//!
//! The [`catalog`] says what a storage holds, and the [`inventory`] what it should hold. [`retention`] says what is
//! deleted. All three are pure functions of the names. The members that make the backups are in [`service`](crate::service).

mod calendar;
mod catalog;
pub(crate) mod inventory;
pub(crate) mod log;
pub(crate) mod retention;
mod storage;

use chrono::{DateTime, NaiveDateTime, Utc};
use common::types::BackupFile;

pub(crate) use calendar::{check_timing, describe, due, now};
pub(crate) use catalog::{Archive, Catalog, Cluster, Mark, is_within};
pub(crate) use storage::{Folders, Storage, StorageError};

const EXTENSION: &str = ".snap";
const MANUAL: &str = ".manual.snap";
const BASE: &str = ".base-";
const NO_HASH: &str = "unlinked";
const DATE: &str = "%Y%m%dT%H%M%SZ";

/// What a backup contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// No history and no deleted value. A log that is replayed on it would give wrong data.
    Plain,
    /// The whole state. It has the [hash](log::hash) of its last entry, unless the log of the member lacked that.
    Base(Option<u32>),
}

impl Kind {
    /// Returns the kind of the backup with this name.
    pub(crate) fn of(name: &str) -> Self {
        stem(name).map_or(Self::Plain, |stem| Self::split(stem).1)
    }

    /// Splits the mark from the end of a name without its extension.
    fn split(stem: &str) -> (&str, Self) {
        let marked = stem.rsplit_once(BASE).and_then(|(rest, hash)| match hash {
            NO_HASH => Some((rest, Self::Base(None))),
            _ if hash.len() == 8 => {
                let hash = u32::from_str_radix(hash, 16).ok()?;
                Some((rest, Self::Base(Some(hash))))
            }
            _ => None,
        });
        marked.unwrap_or((stem, Self::Plain))
    }

    fn mark(self) -> String {
        match self {
            Self::Plain => String::new(),
            Self::Base(None) => format!("{BASE}{NO_HASH}"),
            Self::Base(Some(hash)) => format!("{BASE}{hash:08x}"),
        }
    }
}

/// Returns whether the log can be replayed on the backup with this name.
pub(crate) fn is_base(name: &str) -> bool {
    Kind::of(name) != Kind::Plain
}

/// Returns the name of the file for a backup of the state at a date.
pub(crate) fn file_name(
    date: u64,
    revision: u64,
    member: &str,
    kind: Kind,
    is_manual: bool,
) -> String {
    let (date, mark) = (utc(date).format(DATE), kind.mark());
    let extension = if is_manual { MANUAL } else { EXTENSION };
    format!("{date}-r{revision}-{member}{mark}{extension}")
}

/// Returns whether somebody requested the backup with this name.
fn is_manual(name: &str) -> bool {
    name.ends_with(MANUAL)
}

fn stem(name: &str) -> Option<&str> {
    name.strip_suffix(MANUAL).or(name.strip_suffix(EXTENSION))
}

/// Parses a name from [`file_name`]. Returns `None` for all other files.
pub(crate) fn parse_file_name(name: &str, bytes: u64) -> Option<BackupFile> {
    let (stem, kind) = Kind::split(stem(name)?);
    let mut parts = stem.splitn(3, '-');
    let file = BackupFile {
        name: name.to_owned(),
        date: parse_date(parts.next()?)?,
        revision: parts.next()?.strip_prefix('r')?.parse().ok()?,
        member: parts.next()?.to_owned(),
        bytes,
    };
    let exact = file_name(
        file.date,
        file.revision,
        &file.member,
        kind,
        is_manual(name),
    );
    (exact == name && is_name(&file.member)).then_some(file)
}

fn parse_date(text: &str) -> Option<u64> {
    let date = NaiveDateTime::parse_from_str(text, DATE).ok()?;
    date.and_utc().timestamp_millis().try_into().ok()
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

/// Returns the id of the cluster that the name of a folder stands for.
pub(crate) fn cluster_id(name: &str) -> Option<u128> {
    is_cluster(name).then(|| u128::from_str_radix(name, 16).ok())?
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
        let name = file_name(1_767_236_400_123, 1204, "n-2", Kind::Plain, false);
        assert_eq!(name, "20260101T030000Z-r1204-n-2.snap");
        let file = parse_file_name(&name, 7).unwrap();
        assert_eq!((file.date, file.revision), (1_767_236_400_000, 1204));
        assert_eq!((file.member.as_str(), file.bytes), ("n-2", 7));
        let manual = file_name(file.date, 1204, "n-2", Kind::Plain, true);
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

    #[test]
    fn only_a_base_has_its_mark() {
        for (member, kind, is_manual, ending) in [
            ("n2", Kind::Base(Some(0xab)), false, "n2.base-000000ab.snap"),
            ("n2", Kind::Base(None), true, "n2.base-unlinked.manual.snap"),
            ("db.base", Kind::Plain, false, "db.base.snap"),
            ("db.base-1", Kind::Plain, false, "db.base-1.snap"),
        ] {
            let name = file_name(0, 7, member, kind, is_manual);
            assert_eq!(name, format!("19700101T000000Z-r7-{ending}"));
            assert_eq!(Kind::of(&name), kind);
            assert_eq!(parse_file_name(&name, 1).unwrap().member, member);
        }
    }
}
