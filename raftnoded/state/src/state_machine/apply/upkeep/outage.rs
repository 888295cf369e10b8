//! Counts outages, so that TTLs and tokens run on through them. See the [three times](crate::state_machine::layout::time).
//!
//! Only wall clocks run while the members are down. So an outage is the distance between the dates of two consecutive log
//! entries, less what the clock has counted. The leader puts an [`Upkeep::Reckon`] before its first writes, and those
//! already see what has expired.
//!
//! # Invariants
//!
//! - One wrong wall clock ends nothing early. An outage counts only from a [certain](Certainty::Certain) date, and only up
//!   to one that a majority has reached.
//! - An outage counts at once or never, because the keys that are written after it must not lose that time.

use raftnoded_base::engine::{Batch, EngineError, Reader};

use crate::state_machine::commands::lease;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::globals::{clock, level};
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::proposal::Upkeep;
use crate::state_machine::layout::record;
use crate::state_machine::layout::time::{Epoch, Outages, Times};
use crate::state_machine::store::Store;

/// The longest outage that is not worth a log entry, in milliseconds.
const NEGLIGIBLE_MS: u64 = 500;

/// How far a member can rely on its date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certainty {
    /// It has read fewer than a majority of the wall clocks.
    Unknown,
    /// A majority has reached the date, but one slow clock may hold it back.
    Reached,
    /// No single clock decides the date.
    Certain,
}

/// Returns the step that must precede the next writes of the leader, which get this clock and date. `may_be_outage` says
/// that the clock may have lost time since the last entry, and that the leader has seen no jump of the date.
pub fn due_reckoning(
    reader: &dyn Reader,
    (clock, date): (u64, u64),
    certainty: Certainty,
    may_be_outage: bool,
) -> Result<Option<Upkeep>, EngineError> {
    // A restored state counts the age of its backup even before it has the level.
    let times = Times::of(reader)?;
    if times.outages.is_none() && !Feature::CountedOutages.at_level(level(reader)?) {
        return Ok(None);
    }

    let is_outage = may_be_outage
        && certainty != Certainty::Unknown
        && times.outage(clock, date) > NEGLIGIBLE_MS;
    let is_date_certain = certainty == Certainty::Certain;
    let was_date_certain = times.outages.map(|outages| outages.counts_next);

    let is_due = is_outage || was_date_certain != Some(is_date_certain);
    Ok(is_due.then_some(Upkeep::Reckon {
        is_outage,
        is_date_certain,
    }))
}

/// Returns whether the next log entry would count an outage, if the clock has lost time.
pub fn has_uncounted_outage(
    reader: &dyn Reader,
    clock: u64,
    date: u64,
) -> Result<bool, EngineError> {
    Ok(Times::of(reader)?.outage(clock, date) > NEGLIGIBLE_MS)
}

/// Returns the time by which TTLs and tokens end. With a date, it includes an outage that no log entry has counted yet.
pub fn ttl_time(reader: &dyn Reader, clock: u64, date: Option<u64>) -> Result<u64, EngineError> {
    let times = Times::of(reader)?;
    let uncounted = date.map_or(0, |date| times.outage(clock, date));
    Ok(times.ttl_time(clock).saturating_add(uncounted))
}

pub(super) fn reckon(
    store: &mut Store<'_>,
    is_outage: bool,
    is_date_certain: bool,
) -> Result<(), EngineError> {
    let before = store.times;
    let outage = if is_outage { store.outage } else { 0 };

    let times = with_outage(before, outage, is_date_certain);
    store.times = times;
    record::put(&mut store.batch, Key::Epoch, &times);

    if outage > 0 {
        lease::outlast(store, before)?;
    }
    Ok(())
}

fn with_outage(times: Times, outage: u64, counts_next: bool) -> Times {
    let counted = times.outages.unwrap_or_default().millis;
    let outages = Some(Outages {
        millis: counted.saturating_add(outage),
        counts_next,
    });
    Times { outages, ..times }
}

/// Returns a stored state as it would be after an outage until `date`, for reads of its keys.
pub fn aged(state: &dyn Reader, date: u64) -> Result<impl Reader, EngineError> {
    let mut aged = Batch::new(state);

    // A state below `Feature::Dates` has no known age.
    if let Some(times) = record::find::<Times>(state, Key::Epoch)? {
        let clock = clock(state)?;
        let age = date.saturating_sub(times.epoch.date(clock));
        let times = Times {
            epoch: Epoch(times.epoch.0.saturating_add_unsigned(age)),
            ..with_outage(times, age, true)
        };
        record::put(&mut aged, Key::Epoch, &times);
    }
    Ok(aged)
}
