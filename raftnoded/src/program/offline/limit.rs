//! The end of what a restore may contain.

use std::fmt;

use common::json::time;
use raftnoded_base::limits::DATE_JITTER_MS;

use crate::backup::{Archive, Mark};

/// The first moment that is not wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    /// In milliseconds since 1970.
    Date(u64),
    Revision(u64),
}

impl Limit {
    /// Returns whether a log entry is wanted.
    pub(super) fn admits(self, entry: Mark) -> bool {
        match self {
            Self::Date(date) => entry.date < date,
            Self::Revision(revision) => entry.revision < revision,
        }
    }

    /// Returns whether all of a state is wanted. Its date may be a little earlier than that of its last entry.
    pub(super) fn admits_state(self, state: Mark) -> bool {
        let date = state.date.saturating_add(DATE_JITTER_MS);
        self.admits(Mark { date, ..state })
    }

    /// Returns the end of the log files that have wanted entries, unless a base is wanted, too. Only a salvage can use them.
    pub(super) fn end_of_baseless_log(self, archive: &Archive) -> Option<Mark> {
        if archive.bases().any(|base| self.admits(Mark::of(base))) {
            return None;
        }

        // A name has only the date of the last entry. Any log begins a little before its first base, so with a base, a
        // file counts only if all of it is wanted.
        let has_base = archive.end().is_some();
        let files = archive.log.iter().filter(|file| {
            let date = if has_base { file.date } else { 0 };
            self.admits(Mark {
                revision: file.first,
                date,
            })
        });
        files.map(Mark::at_end_of).max()
    }

    /// Returns whether this revision is known to be the last wanted one.
    pub(super) fn follows(self, revision: u64) -> bool {
        self == Self::Revision(revision.saturating_add(1))
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Date(date) if date % 1000 == 0 => f.write_str(&time::date_in_seconds(date)),
            Self::Date(date) => f.write_str(&time::date(date)),
            Self::Revision(revision) => write!(f, "revision {revision}"),
        }
    }
}
