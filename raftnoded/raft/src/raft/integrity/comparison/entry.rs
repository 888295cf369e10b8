//! Checks that the log of this member is a part of the cluster's log: at the start, if a leader contradicts it, and
//! before a snapshot replaces it.
//!
//! Raft takes entries with the same term and index for equal. But members whose disks were rolled back use those
//! numbers again, for other writes. A command has its date, so one entry tells two such logs apart.

use std::{collections::BTreeSet, io, time::Duration};

use openraft::{async_runtime::WatchReceiver, raft::VoteRequest};
use tokio::time::sleep;

use crate::raft::{
    Consensus,
    peer::protocol::{Answer, Question},
    storage::log::marks::{Contradiction, Mark, matches},
    timing::Timeouts,
    types::Vote,
};

/// The pause between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// How long a member may take to answer.
const TIMEOUT: Duration = Duration::from_secs(4);

/// No member has this id, because ids begin at 1.
const NOBODY: u64 = 0;

impl Consensus {
    /// Checks once, before the leader can send anything. Returns whether this member may take part.
    pub(crate) async fn check_before_start(&self) -> bool {
        let timeout = Timeouts::first_call(self.settings.election_timeout);
        if !self.check_entry(None, timeout).await && !self.timing.has_replies() {
            self.check_entry(None, Timeouts::CALL).await;
        }
        self.stop.borrow().is_none()
    }

    /// Checks until a majority has confirmed all of that log, whose end may not be applied yet. Begins again after
    /// each contradiction.
    pub(super) async fn check_entries(&self) {
        let mut state = self.comparisons.state.subscribe();
        loop {
            let is_applied =
                self.applied() >= self.comparisons.started_with.min(self.log.last_index());
            let contradiction = state.borrow().contradiction;
            // A member with a second leader applies nothing more.
            let has_second_leader =
                matches!(contradiction, Some(Contradiction::SecondLeader { .. }));
            if self.check_entry(contradiction, TIMEOUT).await && (is_applied || has_second_leader) {
                if let Some(Contradiction::SecondLeader { term, .. }) = contradiction
                    && self.server_state().vote.leader_id.term == term
                {
                    // The logs agree, so only the term must end.
                    self.leave_term(term).await;
                }
                self.comparisons.update(|it| {
                    it.contradiction.take_if(|it| Some(*it) == contradiction);
                });
                // The sender is in `self`.
                let _ = state.wait_for(|it| it.contradiction.is_some()).await;
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Moves on to the next term. The leader steps down when this member rejects its next request.
    ///
    /// If this fails, that request is a contradiction again, which leads to another attempt.
    async fn leave_term(&self, term: u64) {
        if self.server_state().state.is_learner() {
            // A learner cannot run for leader. A vote for nobody raises its term, and helps no candidate.
            let last = self.raft.data_metrics().borrow_watched().last_log;
            let request = VoteRequest::new(Vote::new(term + 1, NOBODY), last);
            let _ = self.raft.vote(request).await;
        } else {
            let _ = self.raft.trigger().elect(false).await;
        }
    }

    /// Returns the applied index, unless a snapshot is ahead of the log. The log is purged only after an installation,
    /// and its end may never have been committed.
    fn applied_of_log(&self) -> Option<u64> {
        Some(self.applied()).filter(|it| *it <= self.log.last_index())
    }

    /// Returns whether nothing speaks against the last entry of that log that may be acknowledged.
    async fn check_entry(&self, contradiction: Option<Contradiction>, timeout: Duration) -> bool {
        let Some(applied) = self.applied_of_log() else {
            return false;
        };
        let index = match contradiction {
            None => applied.min(self.comparisons.started_with),
            Some(Contradiction::Entries) => applied,
            Some(Contradiction::SecondLeader { last, .. }) => last,
        };
        let Ok(Some(mark)) = self.log.mark(index).await else {
            // Only a scan can tell now.
            self.comparisons.update(|it| it.entry_dispute.clear());
            return true;
        };
        let (members, question) = (self.comparable_members(), Question::Entry(mark));
        let (mut content, mut lacking) = (vec![self.id.node], Vec::new());
        let mut opponents = BTreeSet::new();
        for (id, answer) in self.ask_all(&members, &question, timeout).await {
            match answer {
                Answer::Holds | Answer::Purged | Answer::Unsupported => content.push(id),
                Answer::Lacks { leads, applied } => {
                    lacking.push(id);
                    // Any other member may only lag.
                    if leads || self.log.contradicts(applied).await {
                        opponents.insert(id);
                    }
                }
                _ => {}
            }
        }
        if opponents.is_empty() {
            let is_confirmed = self.are_majority(&content);
            if is_confirmed {
                self.comparisons.update(|it| it.entry_dispute.clear());
            }
            return is_confirmed;
        }
        opponents.insert(self.id.node);
        if self.comparisons.state.borrow().entry_dispute != opponents {
            tracing::error!(index, members = ?opponents, "members differ in their logs");
        }
        self.comparisons.update(|it| it.entry_dispute = opponents);
        if self.are_majority(&lacking) {
            self.condemn(vec![self.id.node]).await;
        }
        false
    }

    /// Returns whether a snapshot of the `leader` might destroy writes that only this member has.
    pub(crate) async fn would_lose_writes(&self, leader: u64) -> bool {
        let Ok(Some(mark)) = self.log.mark(self.applied()).await else {
            return false;
        };
        let (mut members, question) = (self.effective_members(), Question::Entry(mark));
        members.retain(|id, _| *id == leader);
        let mut answers = self.ask_all(&members, &question, TIMEOUT).await;
        match answers.remove(&leader) {
            Some(Answer::Holds) => false,
            Some(Answer::Lacks { leads, applied })
                if leads || self.log.contradicts(applied).await =>
            {
                self.note_contradiction(Contradiction::Entries);
                true
            }
            // The leader cannot tell, but another member may have.
            _ => self.disputing().contains(&self.id.node),
        }
    }

    pub(super) async fn answer_entry(&self, mark: Mark) -> io::Result<Answer> {
        let mut leads = false;
        loop {
            // An entry that is not applied yet may be replaced while it is read.
            let Some(applied) = self.applied_of_log().map(|it| it.min(mark.index)) else {
                return Ok(Answer::Behind);
            };
            match self.log.mark(mark.index).await? {
                Some(own) if matches(own, mark) => return Ok(Answer::Holds),
                None if self.log.purged().is_some_and(|it| it.index >= mark.index) => {
                    return Ok(Answer::Purged);
                }
                // The log counts only after the confirmation.
                _ if !leads && self.leads() && self.confirm_leadership().await.is_ok() => {
                    leads = true;
                }
                _ => {
                    let applied = self.log.mark(applied).await?;
                    return Ok(Answer::Lacks { leads, applied });
                }
            }
        }
    }
}
