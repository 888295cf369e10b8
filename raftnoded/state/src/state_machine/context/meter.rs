//! The limits of one step.
//!
//! A short step can name a million elements. It is rejected as soon as it has done more [work](super::cost)
//! than an atomic command may, or holds too much in memory.

use std::cell::Cell;

use common::{protocol::Answer, types::Rejection};

use super::cost;
use crate::limits::{BYTE_WORK, HASH_WORK, HELD_BYTES, READ_WORK, SEARCH_WORK, WRITE_WORK};
use crate::state_machine::layout::proposal::Policy;

/// The cost of a step so far. The default has the limits of a small member.
#[derive(Default)]
pub(crate) struct Meter {
    policy: Policy,
    work: Cell<u64>,
    held: Cell<u64>,
    /// The earliest end of the keys that were read.
    pub(crate) expires: Cell<Option<u64>>,
}

fn add(total: &Cell<u64>, more: u64, limit: u64) -> Result<(), Rejection> {
    let size = total.get().saturating_add(more);
    total.set(size);
    cost::check_limit(size, limit)
}

impl Meter {
    pub fn new(policy: Policy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }

    pub fn work(&self) -> u64 {
        self.work.get()
    }

    /// Returns whether a key that was read has expired at a time.
    pub fn has_expired(&self, now: u64) -> bool {
        self.expires.get().is_some_and(|end| end <= now)
    }

    fn spend(&self, work: u64) -> Result<(), Rejection> {
        add(&self.work, work, self.policy.max_work())
    }

    pub(crate) fn read(&self, bytes: usize) -> Result<(), Rejection> {
        self.spend(READ_WORK + bytes as u64)
    }

    pub(crate) fn search(&self) -> Result<(), Rejection> {
        self.spend(SEARCH_WORK)
    }

    pub(crate) fn hash(&self, bytes: usize) -> Result<(), Rejection> {
        self.spend(bytes as u64 * HASH_WORK)
    }

    pub(crate) fn write(&self, bytes: usize) -> Result<(), Rejection> {
        self.spend(WRITE_WORK + bytes as u64 * BYTE_WORK)
    }

    /// Counts elements that stay in memory until the end of the step.
    pub(crate) fn hold(&self, count: u64, bytes: u64) -> Result<(), Rejection> {
        let memory = count.saturating_mul(HELD_BYTES).saturating_add(bytes);
        // The largest possible value fits, too.
        add(&self.held, memory, self.policy.max_changed() + (1 << 20))
    }

    /// Rejects a large reply, unless it is a single element. Otherwise nobody could read or pop that.
    pub(crate) fn check_reply(answer: &Answer) -> Result<(), Rejection> {
        let is_one = match answer {
            Answer::Elements(it) | Answer::Numbered(_, it) => it.len() == 1,
            Answer::Claimed(it) => it.items.len() == 1,
            Answer::Delivered(streams) => streams.iter().map(Vec::len).sum::<usize>() == 1,
            Answer::Missing
            | Answer::Number(_)
            | Answer::Numbers(_)
            | Answer::Id(_)
            | Answer::Stream(..) => false,
        };
        if is_one {
            Ok(())
        } else {
            cost::check_reply(answer.size())
        }
    }
}
