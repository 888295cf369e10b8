//! The revision after which a restored cluster continues.
//!
//! A backup does not know what happened after it, not even that it was restored before. Only the date does. So a new
//! cluster starts at the number of microseconds since 1970. No cluster sustains a million writes in a second, so that
//! is beyond the revisions of all earlier ones. It is below 2^53 until the year 2255, so a float holds it exactly.

use std::{
    ops::Range,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use crate::{
    process::failure::{Failure, SETTINGS},
    state_machine::Position,
};

/// The dates that a clock may show, in microseconds: from 2026 to 2112.
const PLAUSIBLE: Range<u64> = 1_767_225_600_000_000..1 << 52;

/// The distance from the old revisions if the date is useless: more than a cluster writes after its last backup.
const DEFAULT_BUMP: u64 = 1_000_000_000;

/// How the revisions of a new cluster are chosen.
#[derive(Clone, Copy)]
pub(crate) struct Bump {
    /// The date in microseconds.
    date: u64,
    /// The smallest distance from the revision of the backup.
    at_least: Option<u64>,
}

impl Bump {
    pub(crate) fn now(at_least: Option<u64>) -> Self {
        let date = SystemTime::now().duration_since(UNIX_EPOCH);
        Self::at(date.unwrap_or_default(), at_least)
    }

    pub(super) fn at(date: Duration, at_least: Option<u64>) -> Self {
        let date = u64::try_from(date.as_micros()).unwrap_or(u64::MAX);
        Self { date, at_least }
    }

    fn is_date_after(self, revision: u64) -> bool {
        PLAUSIBLE.contains(&self.date) && self.date > revision
    }

    /// Returns the highest revision that a new cluster with the state at `saved` never uses.
    pub(crate) fn beyond(self, saved: Option<Position>) -> Result<u64, Failure> {
        let saved = saved.map_or(0, |saved| saved.index);
        if self.is_date_after(saved.saturating_add(self.at_least.unwrap_or(0))) {
            return Ok(self.date);
        }
        // A wrong clock still advances between two restores. Its milliseconds use up few revisions.
        let advance = self.date % PLAUSIBLE.end / 1000;
        let bump = self.at_least.unwrap_or(DEFAULT_BUMP);
        let beyond = saved.saturating_add(bump).saturating_add(advance);
        if beyond >= u64::MAX / 2 {
            let message = format!(
                "--bump-revision {bump} on top of revision {saved} leaves too few revisions; use a smaller number"
            );
            return Err(Failure::new(SETTINGS, message));
        }
        Ok(beyond)
    }

    /// Returns a line for the operator if the date is useless, and otherwise nothing.
    pub(crate) fn warning(self, saved: Option<Position>) -> &'static str {
        if self.is_date_after(saved.map_or(0, |saved| saved.index)) {
            return "";
        }
        "warning: this machine's clock is wrong, or the old revisions are ahead of the date. If this state was \
         restored before, that cluster may have had higher revisions: then correct the clock or give a larger \
         --bump-revision, and start over\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TODAY: u64 = 1_800_000_000;

    fn beyond(index: u64, seconds: u64, at_least: Option<u64>) -> u64 {
        let bump = Bump::at(Duration::from_secs(seconds), at_least);
        bump.beyond(Some(Position { term: 1, index })).unwrap()
    }

    #[test]
    fn a_later_restore_is_beyond_all_relatives() {
        let child = beyond(20, TODAY, None);
        let grandchild = beyond(child + 20, TODAY + 1, None);
        assert!(grandchild > child + 900_000);
        assert!(beyond(20, TODAY + 2, None) > grandchild + 900_000);
    }

    #[test]
    fn restores_with_a_wrong_clock_differ_and_fit_a_float() {
        for saved in [20, beyond(20, TODAY, None)] {
            for date in [60, TODAY - 3600, 100 * TODAY] {
                for bump in [None, Some(1 << 51)] {
                    let first = beyond(saved, date, bump);
                    assert!((saved + bump.unwrap_or(DEFAULT_BUMP)..1 << 53).contains(&first));
                    assert!(beyond(saved, date + 1, bump) >= first + 1000);
                }
            }
        }
    }
}
