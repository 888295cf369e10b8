//! The log in external storage: committed entries, in the folder `log` of a schedule.
//!
//! The name of a file has its last index, its first index, the date of its last entry, and the [`hash`] of that entry:
//! `00000000000000001204-from1100-20260101T030010Z-5d41402a.log`. So the names sort by index, and a listing can skip the
//! old ones.
//!
//! Files may overlap, because two leaders may upload the same entries. Disks that were cloned or rolled back use an index
//! again for another entry. So each file has the hash of the entry before it, and a base has that of its last entry.

mod format;

use super::{DATE, parse_date, utc};

pub(crate) use format::{LogContent, LogWriter, entry_of, hash};

/// The name of the folder, in that of the schedule.
pub(crate) const FOLDER: &str = "log";

/// No log file is smaller. The header, one block and the trailer of its stream take more.
pub(crate) const MIN_BYTES: u64 = 64;

/// A file with adjacent log entries, as its name describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogFile {
    /// The index of the first entry.
    pub(crate) first: u64,
    /// The index of the last entry.
    pub(crate) last: u64,
    /// The date of the last entry, rounded down to a second.
    pub(crate) date: u64,
    /// The [`hash`] of the last entry.
    pub(crate) hash: u32,
    pub(crate) bytes: u64,
}

impl LogFile {
    pub(crate) fn name(&self) -> String {
        let (first, date, hash) = (self.first, utc(self.date).format(DATE), self.hash);
        format!("{}-from{first}-{date}-{hash:08x}.log", prefix(self.last))
    }

    /// Returns whether its size alone shows that it is damaged. A file system may leave an empty file after a crash.
    pub(crate) fn is_truncated(&self) -> bool {
        self.bytes < MIN_BYTES
    }

    /// Parses a [`name`](Self::name). Returns `None` for all other files.
    pub(crate) fn parse(name: &str, bytes: u64) -> Option<Self> {
        let mut parts = name.strip_suffix(".log")?.split('-');
        let file = Self {
            last: parts.next()?.parse().ok()?,
            first: parts.next()?.strip_prefix("from")?.parse().ok()?,
            date: parse_date(parts.next()?)?,
            hash: u32::from_str_radix(parts.next()?, 16).ok()?,
            bytes,
        };
        let is_range = file.first <= file.last && file.last < u64::MAX;
        (is_range && file.name() == name).then_some(file)
    }
}

/// Returns the start of the names of the files that end at an index.
pub(super) fn prefix(last: u64) -> String {
    format!("{last:020}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_file_describes_its_entries() {
        let name = "00000000000000001204-from1100-20260101T030010Z-0d41402a.log";
        let file = LogFile {
            first: 1100,
            last: 1204,
            date: 1_767_236_410_000,
            hash: 0x0d41_402a,
            bytes: 7,
        };
        assert_eq!(file.name(), name);
        assert_eq!(LogFile::parse(name, 7), Some(file.clone()));
        for other in [
            "a.log".to_owned(),
            format!("{name}#1"),
            name.replace("from1100", "from1205"),
            name.replace(".log", "-copy.log"),
            name[1..].to_owned(),
            LogFile {
                last: u64::MAX,
                ..file
            }
            .name(),
        ] {
            assert_eq!(LogFile::parse(&other, 7), None, "{other}");
        }
    }
}
