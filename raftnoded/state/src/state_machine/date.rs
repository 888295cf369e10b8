//! Relates the date to the clock of the cluster, from [`Feature::Dates`] on.
//!
//! Each log entry has both. They advance together, so the state stores only their difference: the [`Epoch`]. It
//! changes after an outage, which stops the clock, and when a majority of the wall clocks is set. A key with a date
//! then moves on the clock, without a change of its record.
//!
//! # Invariants
//!
//! - A key that has expired never returns. So the date goes back only after all such keys are removed.
//! - Otherwise, the date of the state is that of the last entry, or up to [`JITTER_MS`] earlier.

use std::time::Duration;

use common::protocol::Feature;
use serde::{Deserialize, Serialize};

use super::{
    apply::Applier,
    commands::expiry,
    layout::{keys::Key, record},
};
use crate::{
    engine::{EngineError, Reader},
    limits::MAX_CLOCK_SKEW,
};

/// Both stamps are rounded, so their difference varies. That is not worth a write.
const JITTER_MS: u64 = 2;

/// The error of the epoch up to which a read ignores it. A member's copy of the clock is late by one commit.
const SMALL_ERROR_MS: u64 = 20;

/// The error of the epoch from which TTLs are visibly wrong.
const LARGE_ERROR_MS: u64 = 1000;

/// The most jumps that are stored. Older ones are merged, which only keeps a history for longer.
const MAX_JUMPS: usize = 64;

/// The date at which the clock was zero, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch(i64);

impl Epoch {
    pub(crate) fn of(reader: &dyn Reader) -> Result<Self, EngineError> {
        Ok(record::find(reader, Key::Epoch)?.unwrap_or_default())
    }

    /// Returns the date at a time of the clock.
    pub(crate) fn date(self, clock: u64) -> u64 {
        clock.saturating_add_signed(self.0)
    }

    /// Returns the time of the clock at a date.
    pub(crate) fn clock(self, date: u64) -> u64 {
        date.saturating_add_signed(self.0.saturating_neg())
    }
}

/// The date has advanced while the clock has not.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Jump {
    clock: u64,
    millis: u64,
}

fn jumps(reader: &dyn Reader) -> Result<Vec<Jump>, EngineError> {
    Ok(record::find(reader, Key::Jumps)?.unwrap_or_default())
}

impl Applier<'_> {
    /// Takes over the clock and the date of a log entry.
    pub(super) fn set_time(&mut self, now: u64, date: u64) -> Result<(), EngineError> {
        let before = self.clock;
        (self.clock, self.date) = (before.max(now), date);
        if !self.has(Feature::Dates) {
            return Ok(());
        }
        let expected = self.epoch.date(self.clock);
        if (expected..=expected.saturating_add(JITTER_MS)).contains(&date) {
            return Ok(());
        }
        let reached = self.epoch.date(before);
        let must_wait = date < reached
            && expiry::first_date(&self.batch)?.is_some_and(|first| first <= reached);
        let date = if must_wait { reached } else { date };
        let millis = date.saturating_sub(expected);
        // The first entry with this feature has no earlier date to compare with.
        if Duration::from_millis(millis) > MAX_CLOCK_SKEW && self.epoch != Epoch::default() {
            self.note_jump(millis)?;
        }
        self.epoch = Epoch(date.wrapping_sub(self.clock).cast_signed());
        self.batch
            .put(Key::Epoch.encode(), record::encode(&self.epoch));
        Ok(())
    }

    fn note_jump(&mut self, millis: u64) -> Result<(), EngineError> {
        let (mut jumps, clock) = (jumps(&self.batch)?, self.clock);
        jumps.push(Jump { clock, millis });
        if jumps.len() > MAX_JUMPS {
            let oldest = jumps.remove(0);
            jumps[0].millis = jumps[0].millis.saturating_add(oldest.millis);
        }
        self.batch.put(Key::Jumps.encode(), record::encode(&jumps));
        Ok(())
    }
}

/// Returns whether the state misjudges a key with a date, until another log entry corrects the epoch.
pub fn is_date_outdated(reader: &dyn Reader, clock: u64, date: u64) -> Result<bool, EngineError> {
    let Some(epoch) = record::find::<Epoch>(reader, Key::Epoch)? else {
        return Ok(false);
    };
    let error = epoch.date(clock).abs_diff(date);
    Ok(error > SMALL_ERROR_MS
        && expiry::first_date(reader)?.is_some_and(|first| first <= date || error > LARGE_ERROR_MS))
}

/// Measures ages at one date.
pub(crate) struct Today {
    date: u64,
    clock: u64,
    jumps: Vec<Jump>,
}

impl Today {
    pub(crate) fn new(reader: &dyn Reader, date: u64) -> Result<Self, EngineError> {
        Ok(Self {
            date,
            clock: Epoch::of(reader)?.clock(date),
            jumps: jumps(reader)?,
        })
    }

    /// Returns whether more than `age` has passed since a date, both by the date and by the clock.
    pub(crate) fn is_older(&self, date: u64, age: Duration) -> bool {
        let recent = self
            .jumps
            .iter()
            .filter(|it| expiry::until(self.clock, it.clock) <= age);
        let without_jumps = recent.fold(self.date, |today, it| today.saturating_sub(it.millis));
        expiry::until(without_jumps, date) > age
    }
}
