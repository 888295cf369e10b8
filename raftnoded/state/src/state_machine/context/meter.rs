//! The cost of a command or a step: what it does with stored values, which its own size does not show.
//!
//! A step of 30 bytes can rewrite a value of 1 MiB, or name a million elements. So a [`Meter`] counts *work*: the bytes
//! that are read and written, and more for those that are parsed. It also counts the bytes that stay in memory.
//!
//! Each command has a meter, which is checked after each of its steps. With
//! [`Feature::CostLimits`](crate::state_machine::layout::feature::Feature::CostLimits), a [`Run`](common::types::Run) ends early when it has
//! done enough work, and an atomic command that costs too much is rejected. A step on a collection also has a meter of
//! its own, which rejects it at once. Its work is then added to that of the command.
//!
//! # Invariants
//!
//! - The cost depends only on the command and the state. That sets it apart from the
//!   [work of a batch](raftnoded_base::engine::Batch::work), which depends on how a member has grouped the log entries.

use std::{cell::Cell, collections::BTreeMap};

use common::{protocol::Answer, types::Rejection};
use raftnoded_base::engine::RawKey;
use raftnoded_base::limits::{
    BYTE_WORK, HASH_WORK, HELD_BYTES, MAX_REPLY, READ_WORK, SEARCH_WORK, WRITE_WORK,
    max_local_reply,
};

use crate::state_machine::layout::proposal::Policy;

/// The cost of a command or a step so far. The default has the limits of a small member.
#[derive(Default)]
pub(crate) struct Meter {
    policy: Policy,
    /// Whether the results of its reads stay on this member. In `apply`, that holds only for a reread.
    is_local: bool,
    /// Whether the step only writes elements whose size it has checked.
    is_copying: Cell<bool>,
    work: Cell<u64>,
    /// The memory of the values that a command has changed, or of the elements that a step has read.
    held: Cell<u64>,
    /// The latest size of each changed value, if the command can change more than it contains.
    sizes: Option<BTreeMap<RawKey, u64>>,
    /// The earliest end of the keys that a step has read.
    pub(crate) expires: Cell<Option<u64>>,
}

impl Meter {
    pub fn new(policy: Policy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }

    /// Creates a meter for reads that may return up to [`max_local_reply`].
    pub(crate) fn local(policy: Policy) -> Self {
        Self {
            is_local: true,
            ..Self::new(policy)
        }
    }

    /// Creates the meter for one read of this command.
    pub(crate) fn of_read(&self, policy: Policy) -> Self {
        Self {
            is_local: self.is_local,
            ..Self::new(policy)
        }
    }

    /// Returns the maximum size of the results.
    pub(crate) fn max_reply(&self) -> u64 {
        match self.is_local {
            true => max_local_reply(self.policy.scale),
            false => MAX_REPLY,
        }
    }

    pub fn work(&self) -> u64 {
        self.work.get()
    }

    /// Returns whether a key that was read has expired at a time.
    pub fn has_expired(&self, now: u64) -> bool {
        self.expires.get().is_some_and(|end| end <= now)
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
        *self.work.get_mut() += size;
        if let Some(sizes) = &mut self.sizes {
            let earlier = sizes.insert(place.clone(), size).unwrap_or(0);
            self.held.set(self.held.get() + size - earlier);
        }
    }

    /// Rejects a cost that is too high for an atomic command.
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        check_limit(self.work(), self.policy.max_work())?;
        check_limit(self.held.get(), self.policy.max_changed())
    }

    /// Counts the work of a step, and rejects too much of it.
    fn spend(&self, work: u64) -> Result<(), Rejection> {
        self.add(work);
        check_limit(self.work(), self.policy.max_work())
    }

    pub(crate) fn read(&self, bytes: usize) -> Result<(), Rejection> {
        self.spend(READ_WORK + bytes as u64)
    }

    pub(crate) fn search(&self) -> Result<(), Rejection> {
        self.spend(SEARCH_WORK)
    }

    pub(crate) fn hash(&self, bytes: usize) -> Result<(), Rejection> {
        self.spend(self.charged(bytes) * HASH_WORK)
    }

    pub(crate) fn write(&self, bytes: usize) -> Result<(), Rejection> {
        self.spend(WRITE_WORK + self.charged(bytes) * BYTE_WORK)
    }

    /// Counts only the number of the following writes, and not their bytes.
    pub(crate) fn start_copy(&self) {
        self.is_copying.set(true);
    }

    fn charged(&self, bytes: usize) -> u64 {
        match self.is_copying.get() {
            true => 0,
            false => bytes as u64,
        }
    }

    /// Counts elements that stay in memory until the end of the step.
    pub(crate) fn hold(&self, count: u64, bytes: u64) -> Result<(), Rejection> {
        let memory = count.saturating_mul(HELD_BYTES).saturating_add(bytes);
        self.held.set(self.held.get().saturating_add(memory));
        // The largest possible value fits, too.
        check_limit(self.held.get(), self.policy.max_changed() + (1 << 20))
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

/// Rejects an answer above a limit, unless it is a single element. Otherwise nobody could read or pop that.
pub(crate) fn check_answer(answer: &Answer, limit: u64) -> Result<(), Rejection> {
    let is_one = match answer {
        Answer::Elements(all) | Answer::Numbered(_, all) => all.len() == 1,
        Answer::Claimed(claimed) => claimed.items.len() == 1,
        Answer::Delivered(streams) => streams.iter().map(Vec::len).sum::<usize>() == 1,
        Answer::Missing
        | Answer::Number(_)
        | Answer::Numbers(_)
        | Answer::Id(_)
        | Answer::Fields(_)
        | Answer::Shrunk(..)
        | Answer::Patch(_)
        | Answer::Stream(..) => false,
    };
    check_limit(if is_one { 0 } else { answer.size() }, limit)
}
