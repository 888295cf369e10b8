//! Checks that the log of this member is a part of the cluster's log: at the start, if a leader contradicts it, and
//! before a snapshot replaces it.
//!
//! It asks the others for one entry, by its [`Mark`]. A command has its date, so two logs that have parted never agree
//! on a later one.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use openraft::{async_runtime::WatchReceiver, raft::VoteRequest};
use tokio::{sync::watch, time::sleep};

use super::verdicts::Verdicts;
use crate::{
    core::consensus::Consensus,
    membership::succession::{self, Succession},
    peer::protocol::{Answer, Expected, Question},
    storage::log::marks::{Contradiction, Mark, matches},
    timing::Timeouts,
    types::{MemberInfo, NOBODY, Vote},
};

/// The pause between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// How long a member may take to answer.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Compares the log of this member with those of the others.
pub struct LogCheck {
    consensus: Arc<Consensus>,
    verdicts: Arc<Verdicts>,
    /// The last index in the log when this member started.
    started_with: u64,
    /// How a leader has contradicted this member, until a check clears that.
    contradiction: watch::Sender<Option<Contradiction>>,
}

impl LogCheck {
    pub(crate) fn new(consensus: &Arc<Consensus>, verdicts: &Arc<Verdicts>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            verdicts: Arc::clone(verdicts),
            started_with: consensus.log().last_index(),
            contradiction: watch::Sender::new(None),
        })
    }

    /// Checks once, before the leader can send anything. Returns whether this member may take part.
    pub(crate) async fn check_before_start(&self) -> bool {
        let timeout = Timeouts::first_call(self.consensus.settings().election_timeout);
        if !self.check_entry(None, timeout).await && !self.consensus.timing().has_replies() {
            self.check_entry(None, Timeouts::CALL).await;
        }
        !self.consensus.is_stop_requested()
    }

    /// Checks until a majority has confirmed all of that log, whose end may not be applied yet. Begins again after
    /// each contradiction.
    pub(crate) async fn check_entries(self: Arc<Self>) {
        let mut current = self.contradiction.subscribe();
        loop {
            let is_applied = self.consensus.applied()
                >= self.started_with.min(self.consensus.log().last_index());
            let contradiction = *current.borrow();
            // A member with a second leader applies nothing more.
            let has_second_leader =
                matches!(contradiction, Some(Contradiction::SecondLeader { .. }));
            if self.check_entry(contradiction, TIMEOUT).await && (is_applied || has_second_leader) {
                if let Some(Contradiction::SecondLeader { term, .. }) = contradiction
                    && self.consensus.server_state().vote.leader_id.term == term
                {
                    // The logs agree, so only the term must end.
                    self.leave_term(term).await;
                }
                self.contradiction.send_modify(|latest| {
                    if *latest == contradiction {
                        *latest = None;
                    }
                });
                // The sender is in `self`.
                let _ = current.wait_for(Option::is_some).await;
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Moves on to the next term. The leader steps down when this member rejects its next request.
    ///
    /// If this fails, that request is a contradiction again, which leads to another attempt.
    async fn leave_term(&self, term: u64) {
        if self.consensus.server_state().state.is_learner() {
            // A learner cannot run for leader.
            let last = self
                .consensus
                .raft()
                .data_metrics()
                .borrow_watched()
                .last_log;
            let request = VoteRequest::new(Vote::new(term + 1, NOBODY), last);
            let _ = self.consensus.raft().vote(request).await;
        } else {
            let _ = self.consensus.raft().trigger().elect(false).await;
        }
    }

    /// Returns the applied index, unless a snapshot is ahead of the log. The log is purged only after an installation,
    /// and its end may never have been committed.
    fn applied_of_log(&self) -> Option<u64> {
        Some(self.consensus.applied()).filter(|it| *it <= self.consensus.log().last_index())
    }

    /// Returns whether nothing speaks against the last entry of that log that may be acknowledged.
    async fn check_entry(&self, contradiction: Option<Contradiction>, timeout: Duration) -> bool {
        let Some(applied) = self.applied_of_log() else {
            return false;
        };
        let index = match contradiction {
            None => applied.min(self.started_with),
            Some(Contradiction::Entries) => applied,
            Some(Contradiction::Content { index }) => index,
            Some(Contradiction::SecondLeader { last, .. }) => last,
        };
        let Ok(Some(mark)) = self.consensus.log().mark(index).await else {
            // Only a scan can tell now.
            self.verdicts.set_entry_dispute(BTreeSet::new());
            return true;
        };
        let members = self.verdicts.comparable_members();
        let question = Question::Entry(mark);
        let mut content = vec![self.consensus.node_id()];
        let mut lacking = Vec::new();
        let mut opponents = BTreeSet::new();
        let mut leader = None;
        for (id, answer) in self.verdicts.ask_all(&members, &question, timeout).await {
            match answer {
                Answer::Holds | Answer::Purged => content.push(id),
                Answer::Lacks { leads, applied } => {
                    lacking.push(id);
                    if leads {
                        leader = members.get(&id);
                    }

                    // Any other member may only lag.
                    if leads || self.consensus.log().contradicts(applied).await {
                        opponents.insert(id);
                    }
                }
                _ => {}
            }
        }
        if opponents.is_empty() {
            let is_confirmed = self.verdicts.are_majority(&content);
            if is_confirmed {
                self.verdicts.set_entry_dispute(BTreeSet::new());
            }
            return is_confirmed;
        }
        opponents.insert(self.consensus.node_id());
        if self.verdicts.set_entry_dispute(opponents.clone()) {
            tracing::error!(index, members = ?opponents, "members differ in their logs");
        }
        if self.verdicts.are_majority(&lacking) || self.has_later_membership(leader).await {
            self.verdicts.condemn(vec![self.consensus.node_id()]).await;
        }
        false
    }

    /// Returns whether a confirmed leader has a membership that follows that of this member. Its majority then
    /// counts, whoever the voters were before.
    async fn has_later_membership(&self, leader: Option<&MemberInfo>) -> bool {
        let Some((leader, own)) = leader.zip(succession::ancestry(&self.consensus).await) else {
            return false;
        };

        let expected = Expected::member(leader);
        let asked = succession::ask(&self.consensus, own, &leader.peer_address, expected);
        match asked.await {
            Some(Succession::Later { after, .. }) => {
                self.consensus.membership_index() == Some(after)
            }
            Some(Succession::Other) | None => false,
        }
    }

    /// Returns whether a snapshot of the `leader` might destroy writes that only this member has.
    pub(crate) async fn would_lose_writes(&self, leader: u64) -> bool {
        let Ok(Some(mark)) = self.consensus.log().mark(self.consensus.applied()).await else {
            return false;
        };
        let mut members = self.consensus.effective_members();
        let question = Question::Entry(mark);
        members.retain(|id, _| *id == leader);
        let mut answers = self.verdicts.ask_all(&members, &question, TIMEOUT).await;
        match answers.remove(&leader) {
            Some(Answer::Holds) => false,
            Some(Answer::Lacks { leads, applied })
                if leads || self.consensus.log().contradicts(applied).await =>
            {
                self.note_contradiction(Contradiction::Entries);
                true
            }
            // The leader cannot tell, but another member may have. A verdict ends the dispute, and stops the leader
            // while its snapshot is on the way.
            _ => self.is_in_dispute() || self.verdicts.differing().contains(&leader),
        }
    }

    pub(crate) async fn answer_entry(&self, mark: Mark) -> io::Result<Answer> {
        let mut leads = false;
        loop {
            // Get the applied index before reading the log, because an entry that is not applied yet may be replaced
            // while it is read.
            let Some(applied) = self.applied_of_log().map(|it| it.min(mark.index)) else {
                return Ok(Answer::Behind);
            };

            match self.consensus.log().mark(mark.index).await? {
                Some(own) if matches(own, mark) => return Ok(Answer::Holds),

                // The entry has the same term, but other content. Only a member itself finds that it differs, and this
                // one may have ended its checks long ago. So start a new check.
                Some(own) if own.term == mark.term && self.contradiction.borrow().is_none() => {
                    self.note_contradiction(Contradiction::Content { index: mark.index });
                }

                None if self
                    .consensus
                    .log()
                    .purged()
                    .is_some_and(|it| it.index >= mark.index) =>
                {
                    return Ok(Answer::Purged);
                }

                // The log counts as that of a leader only after the confirmation, so confirm and then read it again.
                _ if !leads
                    && self.consensus.leads()
                    && self.consensus.confirm_leadership().await.is_ok() =>
                {
                    leads = true;
                }

                _ => {
                    // Send the applied entry as evidence. After a restart, this member may not know yet that an entry
                    // in dispute is committed, so that entry takes precedence.
                    let evidence = match *self.contradiction.borrow() {
                        Some(Contradiction::Content { index }) => index.min(mark.index),
                        _ => applied,
                    };
                    let applied = self.consensus.log().mark(evidence).await?;
                    return Ok(Answer::Lacks { leads, applied });
                }
            }
        }
    }

    /// Returns whether this member may have applied entries that the leader lacks.
    pub fn is_contradicted(&self) -> bool {
        self.contradiction.borrow().is_some() || self.is_in_dispute()
    }

    fn is_in_dispute(&self) -> bool {
        self.verdicts
            .disputing()
            .contains(&self.consensus.node_id())
    }

    /// Starts a check of the log.
    pub(crate) fn note_contradiction(&self, contradiction: Contradiction) {
        self.contradiction
            .send_modify(|first| _ = first.get_or_insert(contradiction));
    }
}
