//! Relates the date to the clock of the cluster, from [`Feature::Dates`] on.
//!
//! Each log entry has both. They advance together, so the state stores only their difference: the [`Epoch`]. It
//! changes after an outage, which stops the clock, and when a majority of the wall clocks is set. A key with a date
//! then moves on the clock, without a change of its record.
//!
//! The stamps of an outage look like those of a [`Jump`] forward. Only a running member can tell them apart, by its
//! monotonic clock. So the leader reports such a jump with [`Upkeep::Jump`].
//!
//! # Invariants
//!
//! - A key that has expired never returns. So the date goes back only after all such keys are removed.
//! - Otherwise, the date of the state is that of the last entry, or up to [`DATE_JITTER_MS`] earlier.
//!
//! # Caveats
//!
//! - A jump forward while the next leader is down counts as an outage.

use std::time::Duration;

use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{DATE_JITTER_MS, MAX_CLOCK_SKEW, MAX_DATE_GAPS, MAX_DATE_JUMPS};
use serde::{Deserialize, Serialize};

use super::current::Context;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::proposal::Upkeep;
use crate::state_machine::layout::time::{self, Epoch, Times};
use crate::state_machine::layout::{deadlines, record};

/// The error of the epoch up to which a read ignores it. A member's copy of the clock is late by one commit.
const SMALL_ERROR_MS: u64 = 20;

/// The error of the epoch from which TTLs are visibly wrong.
const LARGE_ERROR_MS: u64 = 1000;

/// The date has advanced while the clock has not: in an outage, or in a jump.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Gap {
    clock: u64,
    millis: u64,
}

/// A majority of the wall clocks was set, by more than [`MAX_CLOCK_SKEW`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Jump {
    /// The first log entry after it.
    pub revision: u64,
    clock: u64,
    /// The date that this entry would have had.
    pub from: u64,
    /// The date that it has.
    pub to: u64,
}

/// The record of [`Key::Jumps`]. Both lists start with the oldest.
#[derive(Default, Serialize, Deserialize)]
struct Shifts {
    gaps: Vec<Gap>,
    jumps: Vec<Jump>,
}

fn shifts(reader: &dyn Reader) -> Result<Shifts, EngineError> {
    Ok(record::find(reader, Key::Jumps)?.unwrap_or_default())
}

pub(crate) fn jumps(reader: &dyn Reader) -> Result<Vec<Jump>, EngineError> {
    Ok(shifts(reader)?.jumps)
}

/// Returns the revision of the first known jump back over a date. The cluster has passed that date before it.
pub fn jump_back_over(reader: &dyn Reader, date: u64) -> Result<Option<u64>, EngineError> {
    // A jump forward may have skipped the date.
    let mut start = 0;
    for jump in jumps(reader)? {
        if jump.to < date && (start..=jump.from).contains(&date) {
            return Ok(Some(jump.revision));
        }
        start = jump.to;
    }
    Ok(None)
}

fn are_apart(date: u64, other: u64) -> bool {
    Duration::from_millis(date.abs_diff(other)) > MAX_CLOCK_SKEW
}

/// Returns the step that reports a jump that the caller has seen, unless the state already has the new date.
pub fn due_jump(reader: &dyn Reader, clock: u64, date: u64) -> Result<Option<Upkeep>, EngineError> {
    let from = record::find::<Times>(reader, Key::Epoch)?.map(|times| times.epoch.date(clock));
    Ok(from
        .filter(|from| are_apart(*from, date))
        .map(|from| Upkeep::Jump { from }))
}

/// Returns whether the state misjudges a key with a date, until another log entry corrects the epoch.
pub fn is_date_outdated(reader: &dyn Reader, clock: u64, date: u64) -> Result<bool, EngineError> {
    let Some(Times { epoch, .. }) = record::find(reader, Key::Epoch)? else {
        return Ok(false);
    };
    let error = epoch.date(clock).abs_diff(date);
    Ok(error > SMALL_ERROR_MS
        && deadlines::first_date(reader)?
            .is_some_and(|first| first <= date || error > LARGE_ERROR_MS))
}

/// Measures ages at one date.
pub(crate) struct Today {
    date: u64,
    clock: u64,
    gaps: Vec<Gap>,
}

impl Today {
    pub(crate) fn new(reader: &dyn Reader, date: u64) -> Result<Self, EngineError> {
        Ok(Self {
            date,
            clock: Epoch::of(reader)?.clock(date),
            gaps: shifts(reader)?.gaps,
        })
    }

    /// Returns whether more than `age` has passed since a date, both by the date and by the clock.
    pub(crate) fn is_older(&self, date: u64, age: Duration) -> bool {
        let recent = self
            .gaps
            .iter()
            .filter(|it| time::until(self.clock, it.clock) <= age);
        let without_gaps = recent.fold(self.date, |today, it| today.saturating_sub(it.millis));
        time::until(without_gaps, date) > age
    }
}

/// Takes over the clock and the date of a log entry.
pub(crate) fn set_time(cx: &mut Context<'_>, now: u64, date: u64) -> Result<(), EngineError> {
    // The clock never goes back, even if the entry has an earlier time.
    let clock_before = cx.clock;
    cx.clock = clock_before.max(now);
    cx.date = date;
    cx.outage = cx.times.outage(cx.clock, date);
    if !cx.has(Feature::Dates) {
        return Ok(());
    }

    // Usually the date has advanced with the clock, so the epoch stays.
    let expected = cx.times.epoch.date(cx.clock);
    if (expected..=expected.saturating_add(DATE_JITTER_MS)).contains(&date) {
        return Ok(());
    }

    // An earlier date would revive the keys that have expired but are still stored. So it must wait for their removal.
    let reached = cx.times.epoch.date(clock_before);
    let must_wait =
        date < reached && deadlines::first_date(&cx.batch)?.is_some_and(|first| first <= reached);

    // Note a large difference, except in the first entry with this feature, which has no earlier date to compare with.
    if are_apart(date, expected) && cx.times.epoch != Epoch::default() {
        match date.checked_sub(expected) {
            Some(millis) => note_gap(cx, millis)?,
            None => note_jump(cx, expected)?,
        }
    }

    let date = if must_wait { reached } else { date };
    cx.times.epoch = Epoch(date.wrapping_sub(cx.clock).cast_signed());
    record::put(&mut cx.batch, Key::Epoch, &cx.times);
    Ok(())
}

fn note_gap(cx: &mut Context<'_>, millis: u64) -> Result<(), EngineError> {
    let (mut shifts, clock) = (shifts(&cx.batch)?, cx.clock);
    let gaps = &mut shifts.gaps;
    gaps.push(Gap { clock, millis });
    if gaps.len() > MAX_DATE_GAPS {
        let oldest = gaps.remove(0);
        gaps[0].millis = gaps[0].millis.saturating_add(oldest.millis);
    }
    record::put(&mut cx.batch, Key::Jumps, &shifts);
    Ok(())
}

/// Notes a jump to the date of the current entry.
pub(crate) fn note_jump(cx: &mut Context<'_>, from: u64) -> Result<(), EngineError> {
    let (mut shifts, clock, to) = (shifts(&cx.batch)?, cx.clock, cx.date);
    // Each entry shows a jump back again, until the epoch can follow it.
    let is_known = |last: &Jump| {
        let since = clock.saturating_sub(last.clock);
        last.to < last.from && !are_apart(last.to.saturating_add(since), to)
    };
    if to < from && shifts.jumps.last().is_some_and(is_known) {
        return Ok(());
    }
    shifts.jumps.push(Jump {
        revision: cx.index,
        clock,
        from,
        to,
    });
    if shifts.jumps.len() > MAX_DATE_JUMPS {
        shifts.jumps.remove(0);
    }
    record::put(&mut cx.batch, Key::Jumps, &shifts);
    Ok(())
}
