//! The cost of a command: what it does with stored values, which its own size does not show.
//!
//! A step of 30 bytes can rewrite a value of 1 MiB, and a command can have thousands of steps. So the applier
//! counts *work*: the bytes of the values that a command reads and writes, and more for those that it parses.
//! With [`Feature::CostLimits`], a [`Run`](common::types::Run) ends early when it has done enough work, and an
//! atomic command with too much work is rejected.
//!
//! # Invariants
//!
//! - The work depends only on the command and the state, not on the engine or on batches. All numbers here decide
//!   results, so a change to them needs a new feature level.
//! - Limits are checked after each step, not within one.

use std::{cell::Cell, collections::BTreeMap};

use common::{protocol::Feature, types::Rejection};

use crate::engine::{EngineError, RawKey, Slice};
use crate::limits::{MAX_REPLY, RUN_WORK};
use crate::state_machine::apply::applier::Applier;

/// The work of parsing and formatting one byte of a value with fields.
pub(crate) const FIELDS_WORK: u64 = 6;

/// The work of unpacking a HyperLogLog, however short its value is.
pub(crate) const SKETCH_WORK: u64 = 16 << 10;

/// The work of reading one record of an index, or of sorting one key.
pub(crate) const INDEX_WORK: u64 = 128;

/// The cost of the current command so far.
#[derive(Default)]
pub(crate) struct Spent {
    work: Cell<u64>,
    /// The latest size of each changed value, if the command can change more than it contains.
    sizes: Option<BTreeMap<RawKey, u64>>,
    changed: u64,
}

impl Spent {
    /// Returns no cost, and [tracks changes](Self::track_changes).
    pub(crate) fn tracking() -> Self {
        let mut spent = Self::default();
        spent.track_changes();
        spent
    }

    pub(crate) fn work(&self) -> u64 {
        self.work.get()
    }

    /// Counts work that is done.
    pub(crate) fn add(&self, work: u64) {
        self.work.set(self.work().saturating_add(work));
    }

    /// Counts the size of changed values from now on.
    pub(crate) fn track_changes(&mut self) {
        self.sizes = Some(BTreeMap::new());
    }
}

/// Rejects a reply that is too large.
pub(crate) fn check_reply(size: u64) -> Result<(), Rejection> {
    if size > MAX_REPLY {
        let limit = MAX_REPLY;
        return Err(Rejection::ReplyTooLarge { size, limit });
    }
    Ok(())
}

impl Applier<'_> {
    /// Counts work, if possible before it is done.
    ///
    /// # Errors
    /// [`EngineError::Interrupted`]
    pub(crate) fn charge(&self, work: u64) -> Result<(), EngineError> {
        self.cost.add(work);
        self.batch.spend(work)
    }

    /// Writes a record with data of a user, and counts it.
    pub(crate) fn put_value(&mut self, place: RawKey, stored: Slice) {
        let (cost, size) = (&mut self.cost, stored.len() as u64);
        cost.work.set(cost.work() + size);
        if let Some(sizes) = &mut cost.sizes {
            cost.changed += size;
            cost.changed -= sizes.insert(place.clone(), size).unwrap_or(0);
        }
        self.batch.put(place, stored);
    }

    /// Whether a run that started at this work should leave its other steps to another command.
    pub(crate) fn has_run_enough(&self, start: u64) -> bool {
        self.has(Feature::CostLimits) && self.cost.work() - start > RUN_WORK
    }

    /// Rejects an atomic command that costs too much.
    pub(crate) fn check_cost(&self) -> Result<(), Rejection> {
        for (size, limit) in [
            (self.cost.work(), self.policy.max_work()),
            (self.cost.changed, self.policy.max_changed()),
        ] {
            if self.has(Feature::CostLimits) && size > limit {
                return Err(Rejection::ReplyTooLarge { size, limit });
            }
        }
        Ok(())
    }
}
