//! The revision after which a restored cluster continues.
//!
//! A backup does not know what happened after it, not even that it was restored before. Only the date does. So a new
//! cluster starts at a number that grows by 100,000 in each second since 2026. Unless an earlier cluster has written
//! faster than that on average, this is beyond its revisions. It is below 10^14 until the year 2057, and the JSON
//! library of Lua writes 14 digits.
//!
//! raftnode 0.3 counted the microseconds since 1970. A state with such revisions continues on that scale, because they
//! must not go back. It is below 2^53 until the year 2255, so a float holds it exactly.

use std::{
    ops::Range,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use raftnoded_base::process::failure::{Failure, SETTINGS};
use raftnoded_state::state_machine::Position;

/// The dates that a clock may show, in microseconds: from 2026 to 2112.
const PLAUSIBLE: Range<u64> = 1_767_225_600_000_000..1 << 52;

/// The microseconds in which the first revision grows by one.
const STEP: u64 = 10;

/// The first revision with 15 digits.
pub(super) const LONG: u64 = 10_u64.pow(14);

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

    /// Returns the revision of the date, if that is beyond the state at `saved`.
    fn of_date(self, saved: u64) -> Option<u64> {
        let lowest = saved.saturating_add(self.at_least.unwrap_or(0));
        let revision = match lowest < PLAUSIBLE.start {
            true => self.date.saturating_sub(PLAUSIBLE.start) / STEP,
            false => self.date,
        };
        (PLAUSIBLE.contains(&self.date) && revision > lowest).then_some(revision)
    }

    /// Returns the highest revision that a new cluster with the state at `saved` never uses.
    pub(crate) fn beyond(self, saved: Option<Position>) -> Result<u64, Failure> {
        let saved = saved.map_or(0, |saved| saved.index);
        if let Some(revision) = self.of_date(saved) {
            return Ok(revision);
        }
        // A wrong clock still advances between two restores. Its milliseconds use up few revisions.
        let since = self.date.checked_sub(PLAUSIBLE.start).unwrap_or(self.date);
        let advance = since % (LONG * STEP) / 1000;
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

    /// Returns lines for the operator if the date is useless, or if the revisions are too long for some clients.
    pub(crate) fn warning(self, saved: Option<Position>) -> String {
        let mut text = String::new();
        if self.of_date(saved.map_or(0, |saved| saved.index)).is_none() {
            text += "warning: this machine's clock is wrong, or the old revisions are ahead of the date. If this \
                     state was restored before, that cluster may have had higher revisions: then correct the clock \
                     or give a larger --bump-revision, and start over\n";
        }
        if self.beyond(saved).is_ok_and(|beyond| beyond >= LONG) {
            text += "warning: the revisions have more than 14 digits, because they must not go back. Programs that \
                     round them, such as APISIX, need a new cluster: export the keys, and import them there\n";
        }
        text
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

    /// A revision from a restore by raftnode 0.3, a day ago.
    const LARGE: u64 = (TODAY - 24 * 3600) * 1_000_000;

    #[test]
    fn a_later_restore_is_beyond_all_relatives() {
        for saved in [20, LARGE] {
            let child = beyond(saved, TODAY, None);
            let grandchild = beyond(child + 20, TODAY + 1, None);
            assert!(child > saved && grandchild > child + 90_000);
            assert!(beyond(saved, TODAY + 2, None) > grandchild + 90_000);
        }
        // An operator names the revision of a lost cluster that the backup does not know.
        assert_eq!(beyond(20, TODAY, Some(LARGE)), beyond(LARGE, TODAY, None));
    }

    #[test]
    fn revisions_have_14_digits_for_30_years() {
        let mut saved = beyond(0, TODAY, Some(48_211_907));
        for year in 1..=30 {
            let next = beyond(saved + 1_000_000, TODAY + year * 365 * 24 * 3600, None);
            assert!((saved + 1_000_000..LONG).contains(&next), "{year}");
            saved = next;
        }
    }

    #[test]
    fn restores_with_a_wrong_clock_differ_and_stay_short() {
        let small = beyond(20, TODAY, None);
        for (saved, end) in [(20, LONG), (small, LONG), (LARGE + small, 1 << 53)] {
            for date in [60, TODAY - 3600, 100 * TODAY] {
                for (bump, end) in [(None, end), (Some(1 << 51), 1 << 53)] {
                    let first = beyond(saved, date, bump);
                    assert!((saved + bump.unwrap_or(DEFAULT_BUMP)..end).contains(&first));
                    assert!(beyond(saved, date + 1, bump) >= first + 1000);
                }
            }
        }
    }
}
