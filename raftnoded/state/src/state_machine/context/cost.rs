//! The cost of a command: what it does with stored values, which its own size does not show.
//!
//! A step of 30 bytes can rewrite a value of 1 MiB, and a command can have thousands of steps. So the applier
//! counts *work*: the bytes of the values that a command reads and writes, and more for those that it parses.
//! With [`Feature::CostLimits`](common::protocol::Feature::CostLimits), a [`Run`](common::types::Run) ends early when
//! it has done enough work, and an atomic command with too much work is rejected.
//!
//! # Invariants
//!
//! - The work depends only on the command and the state, not on the engine or on batches.
//! - Limits are checked after each step, not within one.

use std::{cell::Cell, collections::BTreeMap};

use common::types::Rejection;

use crate::engine::RawKey;
use crate::limits::MAX_REPLY;
use crate::state_machine::layout::proposal::Policy;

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

    /// Counts a value that the command writes.
    pub(crate) fn count_value(&mut self, place: &RawKey, size: u64) {
        self.work.set(self.work() + size);
        if let Some(sizes) = &mut self.sizes {
            self.changed += size;
            self.changed -= sizes.insert(place.clone(), size).unwrap_or(0);
        }
    }

    /// Rejects a cost that is too high for an atomic command.
    pub(crate) fn check(&self, policy: Policy) -> Result<(), Rejection> {
        check_limit(self.work(), policy.max_work())?;
        check_limit(self.changed, policy.max_changed())
    }
}

/// Rejects a size above a limit. [`Rejection`] is frozen, so all limits on cost share one variant.
pub(crate) fn check_limit(size: u64, limit: u64) -> Result<(), Rejection> {
    if size > limit {
        return Err(Rejection::ReplyTooLarge { size, limit });
    }
    Ok(())
}

/// Rejects a reply that is too large.
pub(crate) fn check_reply(size: u64) -> Result<(), Rejection> {
    check_limit(size, MAX_REPLY)
}
