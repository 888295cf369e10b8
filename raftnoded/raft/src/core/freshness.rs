//! How old the state of a follower is.
//!
//! Each message of the leader has its commit index. A member is as fresh as the last message whose index it has
//! applied. Hearing the leader is not enough: a member whose memory is full, or whose disk hangs, still gets heartbeats.
//!
//! # Caveats
//!
//! A leader that has lost its majority sends no commit index. Until it notices the loss, the members that are cut off
//! with it seem fresh.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// The most commit indexes that are remembered. Then the last one is replaced, so the state may seem older.
const MAX_PENDING: usize = 1024;

/// A commit index that this member has not applied.
struct Pending {
    index: u64,
    /// When it arrived first.
    first: Instant,
    /// When it arrived last.
    last: Instant,
}

#[derive(Default)]
struct State {
    term: u64,
    fresh_at: Option<Instant>,
    pending: VecDeque<Pending>,
}

impl State {
    fn settle(&mut self, applied: u64) {
        while let Some(reached) = self.pending.front().filter(|it| it.index <= applied) {
            self.fresh_at = Some(reached.last);
            self.pending.pop_front();
        }
    }
}

/// What the leaders have told this member about their commits.
#[derive(Default)]
pub(crate) struct Freshness(Mutex<State>);

impl Freshness {
    /// Notes the commit index of the leader of a term.
    pub(crate) fn heard(&self, term: u64, index: u64, applied: u64, now: Instant) {
        let mut state = self.0.lock();
        if term < state.term {
            return;
        }
        state.term = term;
        state.settle(applied);
        let is_full = state.pending.len() == MAX_PENDING;
        match state.pending.back_mut() {
            // A new leader may not know all commits yet.
            Some(latest) if latest.index >= index || is_full => {
                (latest.index, latest.last) = (latest.index.max(index), now);
            }
            _ => state.pending.push_back(Pending {
                index,
                first: now,
                last: now,
            }),
        }
    }

    /// Returns the time since the state had everything that was committed, if it ever had.
    pub(crate) fn age(&self, applied: u64, now: Instant) -> Option<Duration> {
        let mut state = self.0.lock();
        state.settle(applied);
        state.fresh_at.map(|at| now - at)
    }

    /// Returns how long the member has known of a commit that it has not applied, if it knows one.
    pub(crate) fn behind(&self, applied: u64, now: Instant) -> Option<Duration> {
        let mut state = self.0.lock();
        state.settle(applied);
        state.pending.front().map(|it| now - it.first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_applied_commit_makes_a_member_fresh() {
        let (freshness, start) = (Freshness::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let seconds = |applied| {
            let both = [
                freshness.age(applied, at(10)),
                freshness.behind(applied, at(10)),
            ];
            both.map(|time| time.map(|it| it.as_secs()))
        };
        for (time, index) in [(1, 5), (2, 5), (3, 8), (4, 8)] {
            freshness.heard(2, index, 0, at(time));
        }
        assert_eq!(seconds(4), [None, Some(9)]);
        assert_eq!(seconds(7), [Some(8), Some(7)]);
        assert_eq!(seconds(8), [Some(6), None]);
        freshness.heard(1, 8, 8, at(9));
        assert_eq!(
            seconds(8),
            [Some(6), None],
            "a former leader does not count"
        );
    }
}
