//! The facts about the current log entry.

use common::types::{FeatureLevel, Rejection};
use raftnoded_base::engine::{Batch, EngineError, RawKey, Reader, Slice};
use raftnoded_base::limits::{PIECE_KEYS, RUN_WORK};

use super::{locks::Locks, meter::Meter};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::globals::{clock, level};
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::proposal::Policy;
use crate::state_machine::layout::record;
use crate::state_machine::layout::time::Times;
use crate::state_machine::layout::user::Author;

/// The source of a write. It decides whether the write [claims](record::EntryHead::is_claimed) its key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Command,
    /// A command of a Redis client. Those have no leases, so some take their locks even without a TTL.
    Step,
    /// Its conditions protect an import or a copy, so it claims nothing.
    Transaction,
    Script,
    /// A key gets another name, and keeps this claim.
    Move {
        is_claimed: bool,
    },
}

/// The batch, and the facts about the log entry that is being applied to it.
pub(crate) struct Context<'a> {
    pub batch: Batch<'a>,
    /// The log index of the entry.
    pub index: u64,
    /// The clock of the cluster: the latest time of all entries up to this one.
    pub clock: u64,
    stored_clock: u64,
    /// The date of the entry, in milliseconds since 1970.
    pub date: u64,
    pub times: Times,
    /// The outage that ends with the entry, if the leader reports one.
    pub outage: u64,
    pub level: FeatureLevel,
    /// The leader's policy for the command.
    pub policy: Policy,
    pub author: Author,
    /// The source of the current write.
    pub origin: Origin,
    /// The access revision, if it was needed.
    pub access: Option<u64>,
    pub cost: Meter,
    pub locks: Locks,
    /// The number of keys above which a change is large. Only tests lower it.
    pub max_small_keys: u32,
}

impl<'a> Context<'a> {
    /// Starts a batch on top of the state in `base`.
    pub fn new(base: &'a dyn Reader) -> Result<Self, EngineError> {
        let clock = clock(base)?;
        Ok(Self {
            batch: Batch::new(base),
            index: 0,
            clock,
            stored_clock: clock,
            date: 0,
            times: Times::of(base)?,
            outage: 0,
            level: level(base)?,
            policy: Policy::default(),
            author: Author::default(),
            origin: Origin::Command,
            access: None,
            cost: Meter::default(),
            locks: Locks::of(base)?,
            max_small_keys: PIECE_KEYS,
        })
    }

    /// Starts a command.
    pub fn begin(&mut self, policy: Policy, author: Author) {
        (self.policy, self.author, self.cost) = (policy, author, Meter::new(policy));
        self.origin = Origin::Command;
    }

    /// Returns whether the feature level of the state has a feature.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        feature.at_level(self.level)
    }

    /// Returns the [TTL time](crate::state_machine::layout::time) of the entry.
    pub(crate) fn ttl_time(&self) -> u64 {
        self.times.ttl_time(self.clock)
    }

    /// Writes the clock to the batch, where reads look for it.
    pub fn store_clock(&mut self) {
        if self.clock > self.stored_clock {
            record::put(&mut self.batch, Key::Clock, &self.clock);
        }
    }

    /// Counts work, if possible before it is done.
    ///
    /// # Errors
    /// [`EngineError::Interrupted`]
    pub fn charge(&self, work: u64) -> Result<(), EngineError> {
        self.cost.add(work);
        self.batch.spend(work)
    }

    /// Writes a record with data of a user, and counts it.
    pub fn put_value(&mut self, place: RawKey, stored: Slice) {
        self.cost.count_value(&place, stored.len() as u64);
        self.batch.put(place, stored);
    }

    /// Returns whether a run that started at this work should leave its other steps to another command.
    pub fn has_run_enough(&self, start: u64) -> bool {
        self.has(Feature::CostLimits) && self.cost.work() - start > RUN_WORK
    }

    /// Rejects an atomic command that costs too much.
    pub fn check_cost(&self) -> Result<(), Rejection> {
        if !self.has(Feature::CostLimits) {
            return Ok(());
        }
        self.cost.check()
    }
}
