//! How far the followers of this leader have come.
//!
//! A lag is a time: the age of the oldest entry that a follower lacks. A number of entries would say little, because a
//! thousand of them may take a millisecond or an hour.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use common::types::{Lag, Problem, ProblemCode};
use raftnoded_base::process::disk::Level;

use super::{consensus::Consensus, links::Links};
use crate::{peer::table::LogSamples, types::majority::quorum};

/// Measures the lag of the followers.
pub struct Replication {
    consensus: Arc<Consensus>,
    links: Arc<Links>,
    samples: LogSamples,
}

impl Replication {
    pub(crate) fn new(consensus: &Arc<Consensus>, links: &Arc<Links>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            links: Arc::clone(links),
            samples: LogSamples::default(),
        })
    }

    /// Samples the end of the log until consensus stops.
    pub(crate) async fn sample_log(self: Arc<Self>) {
        self.samples.run(self.consensus.raft()).await;
    }

    /// Returns whether a follower with the entries up to `matched` lags by less than one reply may take.
    pub(crate) fn has_caught_up(&self, matched: u64) -> bool {
        self.samples
            .has_caught_up(matched, self.consensus.timeouts().reply())
    }

    /// Returns how far the other members lag behind, ordered by id; empty unless this member leads.
    pub fn lags(&self) -> Vec<Lag> {
        if !self.consensus.leads() {
            return Vec::new();
        }
        let term = self.consensus.view().term;
        let members = self.consensus.effective_members();
        let others = members.keys().filter(|id| **id != self.consensus.node_id());
        others
            .map(|&id| {
                let matched = self
                    .consensus
                    .peers()
                    .matched(id, term)
                    .map(|last| last.index());
                Lag {
                    id,
                    matched,
                    behind: self.samples.age_after(matched.unwrap_or(0)),
                    last_contact: self.consensus.peers().since_reply(id),
                }
            })
            .collect()
    }

    /// Returns the members that can acknowledge an entry of this leader in time, and whose disks are
    /// no fuller than `fullest`.
    pub(crate) fn acknowledging(&self, fullest: Level) -> BTreeSet<u64> {
        let lags = self.lags().into_iter();
        let others = lags.filter(|lag| self.consensus.timeouts().keeps_up(lag));
        let others = others.map(|lag| (lag.id, self.consensus.peers().disk(lag.id)));
        let own = (self.consensus.log().waiting() <= Lag::MAX_BEHIND).then(|| {
            (
                self.consensus.node_id(),
                self.consensus.free_space().level(),
            )
        });
        let all = others.chain(own).filter(|(_, level)| *level <= fullest);
        all.map(|(id, _)| id).collect()
    }

    /// Returns the members that count for the tolerance: they store entries in time, have room, and could restart.
    pub(crate) fn sound(&self) -> BTreeSet<u64> {
        let mut sound = self.acknowledging(Level::Low);
        sound.retain(|id| self.links.can_restart(*id));
        sound
    }

    /// Reports the followers that no longer have entries which they have acknowledged.
    pub(crate) fn lost_logs(&self) -> impl Iterator<Item = Problem> {
        let term = self.consensus.view().term;
        let mut members = self.consensus.members();
        members.retain(|member| {
            self.consensus.leads() && self.consensus.peers().has_lost_log(member.id, term)
        });
        members.into_iter().map(move |member| {
            let last = self.consensus.peers().matched(member.id, term);
            let message = format!(
                "{} has lost acknowledged log entries, up to index {}",
                member.name,
                last.map_or(0, |last| last.index())
            );
            Problem::new(ProblemCode::LogLost, message)
        })
    }

    /// Returns how many of the current `members` reply to this leader from now on, but waits for no
    /// more than `enough`. Earlier replies do not count: a member may have died since.
    pub(crate) async fn count_replying(
        &self,
        members: impl Fn() -> BTreeSet<u64>,
        enough: usize,
    ) -> usize {
        let began = Instant::now();
        loop {
            let replies = |id: &&u64| {
                let since = self.consensus.peers().since_reply(**id);
                **id == self.consensus.node_id()
                    || since.is_some_and(|since| since < began.elapsed())
            };
            let count = members().iter().filter(replies).count();
            if count >= enough
                || !self.consensus.leads()
                || began.elapsed() >= self.consensus.timeouts().silence()
            {
                return count;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns whether a follower lacks room for the data, so that deletes can help it. One that stays exhausted cannot
    /// store even the smallest snapshot.
    pub(crate) fn lacks_room(&self, lag: &Lag) -> bool {
        let silence = self.consensus.timeouts().silence();
        lag.last_contact.is_some_and(|since| since < silence)
            && match self.consensus.peers().disk(lag.id) {
                Level::Ok | Level::Low => self
                    .consensus
                    .peers()
                    .catch_up(lag.id, |it| it.has_declined()),
                Level::Full | Level::Exhausted => {
                    self.consensus.peers().is_full_with_reserve(lag.id)
                }
            }
    }

    /// Returns why members do not catch up with this leader.
    pub(crate) fn catch_up_problems(&self) -> Vec<Problem> {
        let problems = self.consensus.members().into_iter().filter_map(|member| {
            let obstacle = self.consensus.peers().catch_up_obstacle(member.id)?;
            let message = format!("{} cannot catch up: {obstacle}", member.name);
            Some(Problem::new(ProblemCode::CatchUpFailed, message).with_remedy(obstacle.remedy()))
        });
        problems.collect()
    }

    /// Returns how many more voters can fail before this leader accepts no writes.
    pub fn failures_tolerated(&self) -> usize {
        let mut voters = self.consensus.members();
        voters.retain(|member| member.voter);
        let able = &self.sound() & &voters.iter().map(|it| it.id).collect();
        // The members that remain may be unable to elect a leader.
        if self.links.has_broken_link(&able) {
            0
        } else {
            able.len().saturating_sub(quorum(voters.len()))
        }
    }
}

/// Returns the level that this member reports to its leader.
///
/// A learner offers no room while it must not get a vote: while it could not restart, and until it has applied the log
/// up to its membership. Before that, it cannot know whether the data fits.
pub(crate) fn offered_level(consensus: &Consensus) -> Level {
    let (id, applied) = (consensus.node_id(), consensus.applied());
    let level = consensus.free_space().level();

    let metrics = consensus.server_metrics().borrow_watched();
    let membership = &metrics.membership_config;
    let has_applied = membership
        .log_id()
        .is_none_or(|entry| entry.index() <= applied);
    let is_learner = || {
        membership
            .membership()
            .non_write_voter_ids()
            .any(|learner| learner == id)
    };

    if (has_applied && consensus.can_restart()) || !is_learner() {
        level
    } else {
        level.max(Level::Full)
    }
}
