//! How far the followers of this leader have come.
//!
//! A lag is a time: the age of the oldest entry that a follower lacks. A number of entries would say little, because a
//! thousand of them may take a millisecond or an hour.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use common::types::{Lag, Problem, ProblemCode};

use crate::{process::disk::Level, raft::Consensus};

impl Consensus {
    /// Returns how far the other members lag behind, ordered by id; empty unless this member leads.
    pub fn lags(&self) -> Vec<Lag> {
        if !self.leads() {
            return Vec::new();
        }
        let term = self.view().term;
        let members = self.effective_members();
        let others = members.keys().filter(|id| **id != self.id.node);
        others
            .map(|&id| {
                let matched = self.peers.matched(id, term).map(|last| last.index());
                Lag {
                    id,
                    matched,
                    behind: self.samples.age_after(matched.unwrap_or(0)),
                    last_contact: self.peers.since_reply(id),
                }
            })
            .collect()
    }

    /// Returns the members that can acknowledge an entry of this leader in time, and whose disks are
    /// no fuller than `fullest`.
    pub(crate) fn acknowledging(&self, fullest: Level) -> BTreeSet<u64> {
        let lags = self.lags().into_iter();
        let others = lags.filter(|lag| self.timeouts().keeps_up(lag));
        let others = others.map(|lag| (lag.id, self.peers.disk(lag.id)));
        let own =
            (self.log.waiting() <= Lag::MAX_BEHIND).then(|| (self.id.node, self.space.level()));
        let all = others.chain(own).filter(|(_, level)| *level <= fullest);
        all.map(|(id, _)| id).collect()
    }

    /// Reports the followers that no longer have entries which they have acknowledged.
    pub(crate) fn lost_logs(&self) -> impl Iterator<Item = Problem> {
        let term = self.view().term;
        let mut members = self.members();
        members.retain(|member| self.leads() && self.peers.has_lost_log(member.id, term));
        members.into_iter().map(move |member| {
            let last = self.peers.matched(member.id, term);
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
                let since = self.peers.since_reply(**id);
                **id == self.id.node || since.is_some_and(|since| since < began.elapsed())
            };
            let count = members().iter().filter(replies).count();
            if count >= enough || !self.leads() || began.elapsed() >= self.timeouts().silence() {
                return count;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns whether a follower lacks room for the data, so that deletes can help it. One that stays exhausted cannot
    /// store even the smallest snapshot.
    pub(crate) fn lacks_room(&self, lag: &Lag) -> bool {
        let silence = self.timeouts().silence();
        lag.last_contact.is_some_and(|since| since < silence)
            && match self.peers.disk(lag.id) {
                Level::Ok | Level::Low => self.peers.catch_up(lag.id, |it| it.has_declined()),
                Level::Full | Level::Exhausted => self.peers.is_full_with_reserve(lag.id),
            }
    }
}
