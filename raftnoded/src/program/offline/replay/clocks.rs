//! Finds out whether the dates in a stored log go back.
//!
//! # Caveats
//!
//! - A step back of up to [`MAX_CLOCK_SKEW`] is ignored. A replay then ends when the date is first reached.
//! - The name of a file stands for its entries, unless the names pass the date or go back there.

use common::json::time::date_in_seconds;
use raftnoded_base::limits::MAX_CLOCK_SKEW;

use super::date_of;
use crate::{
    backup::{Mark, log::LogFile},
    program::offline::folder::Schedule,
};

/// The date in a name is rounded down by up to this many milliseconds.
const ROUNDING: u64 = 999;

fn goes_back(from: u64, to: u64) -> bool {
    u128::from(from.saturating_sub(to)) > MAX_CLOCK_SKEW.as_millis()
}

/// Returns the first revision after each time that the log passes a date. The end of the log counts if it is earlier.
pub(in crate::program::offline) fn passes(schedule: &Schedule, date: u64) -> Vec<u64> {
    let (mut passes, mut latest) = (Vec::new(), None);
    for mark in marks(schedule, date) {
        if mark.date >= date {
            passes.extend(latest.is_none().then_some(mark.revision));
            latest = latest.max(Some(mark.date));
        } else if latest.is_some_and(|latest| goes_back(latest, mark.date)) {
            latest = None;
        }
    }
    if latest.is_none() {
        passes.extend(schedule.files.log.iter().map(|file| file.last + 1).max());
    }
    passes
}

/// Returns whether an entry is at least as late as a date. No later upload can then have an earlier write.
pub(in crate::program::offline) fn has_passed(schedule: &Schedule, date: u64) -> bool {
    marks(schedule, date).iter().any(|mark| mark.date >= date)
}

/// Returns dates of the log, in order: all near a date and near a step back, and otherwise one for each file.
fn marks(schedule: &Schedule, date: u64) -> Vec<Mark> {
    let is_late = |file: &LogFile| file.date.saturating_add(ROUNDING) >= date;
    let (mut marks, mut previous) = (Vec::new(), None::<&LogFile>);
    for file in &schedule.files.log {
        let next = previous.map_or(0, |it| it.last + 1).max(file.first);
        if file.last < next {
            continue;
        }
        let is_needed = (is_late(file) && !previous.is_some_and(is_late))
            || previous.is_some_and(|it| goes_back(it.date, file.date));
        // The replay reports a damaged file, if it needs that file.
        let read = || schedule.folder.read_log(&[file]).next()?.ok();
        match is_needed.then(read).flatten() {
            Some(content) => {
                let entries = content.entries.iter();
                let entries = entries.filter(|it| it.position.index >= next);
                marks.extend(entries.filter_map(|entry| {
                    let (revision, date) = (entry.position.index, date_of(entry)?);
                    Some(Mark { revision, date })
                }));
            }
            None => marks.push(Mark {
                revision: next,
                date: file.date,
            }),
        }
        previous = Some(file);
    }
    marks
}

/// Returns a warning if the file with the highest revision is not the latest one.
pub(in crate::program::offline) fn later_than_end(schedule: &Schedule) -> Option<String> {
    let last = schedule.files.log.iter().max_by_key(|file| file.last)?;
    let latest = schedule.files.log.iter().max_by_key(|file| file.date)?;
    goes_back(latest.date, last.date).then(|| {
        format!(
            "revision {} has a later date than the end of the log: {}. Either the clocks were set back, or the \
             cluster has continued from old disks",
            latest.last,
            date_in_seconds(latest.date)
        )
    })
}
