//! The receiving side of Raft: entries, votes and handovers. [`network`](crate::peer::network) is the sending side.
//!
//! openraft trusts each request. So entries reach it only if they fit on this member, and do not contradict its log:
//!
//! ```text
//! leader --> accepts? --yes--> openraft --> log --> sync --> Matching
//!               |                 '--> Conflict or HigherVote
//!               '--no--> RetryLater
//! ```
//!
//! A refusal or a rejection ends the connection, because the requests behind it build on the one that failed.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use common::{protocol::term_number, transport::Connection};
use futures::{FutureExt, SinkExt, StreamExt, future::ready};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use raftnoded_state::state_machine::Position;

use crate::{
    core::{consensus::Consensus, contact::Contact, failover::Failover, replication},
    peer::{
        leadership::LeaderTerm,
        protocol::{ControlReply, ControlRequest},
    },
    timing::stretch,
    types::{
        Entry, LogId, TypeConfig, Vote,
        codec::{Append, AppendReply, AppendResult},
    },
};

/// Passes the requests of other members to openraft.
pub(crate) struct Channels {
    consensus: Arc<Consensus>,
    contact: Arc<Contact>,
    failover: Arc<Failover>,
}

impl Channels {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        contact: &Arc<Contact>,
        failover: &Arc<Failover>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            contact: Arc::clone(contact),
            failover: Arc::clone(failover),
        })
    }

    /// Returns whether openraft may see a request. If not, the leader gets [`AppendResult::RetryLater`].
    fn accepts(&self, append: &Append) -> bool {
        let request = &append.request;
        if has_gap(request) {
            tracing::warn!("refused entries whose indexes are not consecutive");
            return false;
        }

        // One of the two logs is wrong. Keep this one as it is. The next greeting of the leader shows the fork.
        let entries = request.entries.iter().map(|entry| entry.log_id);
        if self
            .consensus
            .is_contradicted_by(request.vote, request.prev_log_id.into_iter().chain(entries))
        {
            return false;
        }

        // Even a request whose entries do not fit tells how far the leader has committed.
        let committed = request.leader_commit.map(|id| id.index());
        if let Some(index) = committed {
            self.contact
                .note_commit(request.vote.leader_id.term.0, index);
        }

        let entries = new_entries(request, self.consensus.log().last_index());
        self.consensus.free_space().can_store(entries, committed)
    }

    /// Returns the reply for a result. If clients wait for changes, it asks the leader to send each commit at once.
    fn append_reply(&self, result: AppendResult) -> AppendReply {
        let disk = replication::offered_level(&self.consensus);
        let result = match result {
            AppendResult::Matching(last) if self.consensus.hub().is_awaited() => {
                AppendResult::Awaited(last)
            }
            result => result,
        };
        AppendReply { disk, result }
    }

    /// Stores the entries that the member `from` sends, until the connection ends or a request fails.
    pub(super) async fn serve_append(
        self: &Arc<Self>,
        from: u64,
        connection: Connection<Append, AppendReply>,
    ) -> io::Result<()> {
        let (mut replies, requests) = connection.split();

        // End the requests when the connection breaks.
        let requests = requests
            .take_while(|request| {
                if let Err(error) = request {
                    tracing::debug!(%error, "append connection broken");
                }
                ready(request.is_ok())
            })
            .filter_map(|request| ready(request.ok()));

        // End them before the first one that this member refuses, too. openraft owns the stream, so a flag tells why it
        // has ended.
        let has_refused = Arc::new(AtomicBool::new(false));
        let refused = Arc::clone(&has_refused);
        let channels = Arc::clone(self);
        let consensus = Arc::clone(&self.consensus);
        let requests = requests
            .take_while(move |append| {
                let accepts = channels.accepts(append);
                refused.store(!accepts, Ordering::Relaxed);
                ready(accepts)
            })
            .map(move |append| with_proven_commit(append.request, consensus.log().last()));

        // The results are fused, because openraft's stream panics when it is polled after its end.
        let mut results = Box::pin(self.consensus.raft().stream_append(requests).fuse());
        while let Some(result) = results.next().await {
            // Send all replies that are ready in one write to the socket.
            let mut next = Some(result);
            while let Some(result) = next {
                let result = result.map_err(io::Error::other)?;
                let rejected = result.is_err();
                if !rejected {
                    self.consensus.peers().heard_leader(from);
                }

                let reply = self.append_reply(result.into());
                replies.feed(reply).await?;
                if rejected {
                    return replies.flush().await;
                }
                next = results.next().now_or_never().flatten();
            }
            replies.flush().await?;
        }

        // Replies have the order of the requests, so the refusal comes last.
        if has_refused.load(Ordering::Relaxed) {
            let reply = self.append_reply(AppendResult::RetryLater);
            replies.send(reply).await?;
        }
        Ok(())
    }

    /// Answers control requests until the caller closes the connection.
    pub(super) async fn serve_control(
        &self,
        from: u64,
        own_name: &str,
        mut connection: Connection<ControlRequest, ControlReply>,
    ) -> io::Result<()> {
        while let Some(request) = connection.next().await {
            let reply = match request? {
                // A member that has missed its removal hears no leader, and runs for leader. This reply stops it.
                ControlRequest::Vote { .. } if self.consensus.applied_members().removed(from) => {
                    ControlReply::Removed {
                        by: own_name.to_owned(),
                    }
                }
                // The connection may be older than the fork.
                ControlRequest::Vote { .. }
                    if self
                        .consensus
                        .forks()
                        .current()
                        .keys()
                        .any(|peer| peer.node == from) =>
                {
                    ControlReply::Failed
                }
                ControlRequest::Vote {
                    vote,
                    last,
                    transfer,
                    pre_vote,
                } => {
                    let last = last.map(Into::into);
                    self.answer_vote(from, vote.into(), last, transfer, pre_vote)
                        .await
                }
                ControlRequest::Term => match self.consensus.own_term() {
                    Some(own) => ControlReply::Term(own.term),
                    None => ControlReply::Failed,
                },
                ControlRequest::Transfer { from, to, last } => {
                    self.answer_transfer(from.into(), to, last.map(Into::into))
                        .await
                }
            };
            connection.send(reply).await?;
        }
        Ok(())
    }

    /// Answers the candidate `from`, whose log ends at `last`. See [`ControlRequest::Vote`].
    async fn answer_vote(
        &self,
        from: u64,
        vote: Vote,
        last: Option<LogId>,
        transfer: bool,
        pre_vote: bool,
    ) -> ControlReply {
        let term = vote.leader_id.term.0;
        let mut request: VoteRequest<TypeConfig> = VoteRequest::new(vote, last);
        bug!(
            CarelessVote,
            request.last_log_id = Some(crate::types::log_id(term, 0))
        );
        if transfer {
            request.leadership_transfer_from = handing_over(&vote, self.consensus.log().vote());
        }
        self.failover.note_vote_request(from, last);

        // Two members with equal logs that ask each other would split the votes. So the one with the lower id refuses
        // the pre-vote, and goes first.
        let is_rival = pre_vote
            && self.consensus.node_id() < from
            && self
                .consensus
                .peers()
                .pre_vote_crosses(from, term_number(term), last);

        // openraft decides by the term, the log and the leader's lease. It stores a real vote before it replies.
        let response = if pre_vote {
            self.consensus.raft().pre_vote(request).await
        } else {
            self.consensus.raft().vote(request).await
        };
        let Ok(response) = response else {
            return ControlReply::Failed;
        };

        ControlReply::Vote {
            vote: response.vote.into(),
            last: response.last_log_id.map(Into::into),
            granted: response.vote_granted && !is_rival,
        }
    }

    /// Answers a `leader` that hands over, and whose log ends at `last`.
    ///
    /// Every member gets this request, but only the `successor` runs for leader.
    async fn answer_transfer(
        &self,
        leader: Vote,
        successor: u64,
        last: Option<LogId>,
    ) -> ControlReply {
        self.consensus
            .leadership()
            .handed_over(LeaderTerm::from(&leader));

        // A delayed request of an earlier leader causes no election.
        if self.consensus.log().vote() == Some(leader) {
            self.consensus.timing().expect_election();
        }

        // The successor waits up to one election timeout for the sync of its log. It does so on this task, which
        // therefore needs the stretched timeouts.
        let request = TransferLeaderRequest::new(leader, successor, last);
        let handling = self.consensus.raft().handle_transfer_leader(request);
        match stretch::scope(Arc::clone(self.consensus.timing()), handling).await {
            Ok(Ok(())) => ControlReply::Done,
            _ => ControlReply::Failed,
        }
    }
}

/// Returns the vote of the leader that has handed over to a candidate, if that is this member's `own` vote.
///
/// openraft ignores the lease only for a candidate that names this vote, so a delayed handover cannot depose a later
/// leader. The request has just a flag. But the candidate runs in the term after that leader's, and a term has one leader.
fn handing_over(candidate: &Vote, own: Option<Vote>) -> Option<Vote> {
    let number = |vote: &Vote| term_number(vote.leader_id.term.0);
    own.filter(|own| own.committed && number(own) + 1 == number(candidate))
}

/// Returns the entries of a request after the end of the log. A new leader also sends entries that the
/// follower has, to find the place where the logs differ.
fn new_entries(request: &AppendEntriesRequest<TypeConfig>, last: u64) -> &[Entry] {
    let entries = &request.entries;
    let first_new = entries.partition_point(|entry| entry.log_id.index() <= last);
    &entries[first_new..]
}

/// Returns whether a request skips or repeats an index. No leader does that, and the log could not store it.
fn has_gap(request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let mut next = request
        .prev_log_id
        .map_or(Some(0), |id| id.index().checked_add(1));

    for entry in &request.entries {
        let index = entry.log_id.index();
        if next != Some(index) {
            return true;
        }
        next = index.checked_add(1);
    }
    false
}

/// Limits the commit index of a request to its own entries, until the log has an entry of that leader. `last` is the end
/// of the log.
///
/// openraft remembers a commit index beyond the log, and applies it to the entries of any later leader. But a leader whose
/// disk was rolled back has another history. Its commit index refers to entries that this member will refuse, and must not
/// commit the entries that take their place.
fn with_proven_commit(
    mut request: AppendEntriesRequest<TypeConfig>,
    last: Option<Position>,
) -> AppendEntriesRequest<TypeConfig> {
    let lacks_entry_of_leader = last.is_none_or(|last| last.term < request.vote.leader_id.term.0);
    if lacks_entry_of_leader {
        let last_sent = request.entries.last().map(|entry| entry.log_id);
        let last_proven = last_sent.or(request.prev_log_id);
        request.leader_commit = request.leader_commit.min(last_proven);
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Payload, log_id};

    #[test]
    fn the_entries_of_a_request_must_follow_each_other() {
        let request = |previous: Option<u64>, indexes: &[u64]| AppendEntriesRequest {
            vote: Vote::new_committed(1.into(), 1),
            prev_log_id: previous.map(|index| log_id(1, index)),
            entries: Vec::from_iter(indexes.iter().map(|index| Entry {
                log_id: log_id(1, *index),
                payload: Payload::Blank,
            })),
            leader_commit: None,
        };
        assert!(!has_gap(&request(None, &[0, 1])));
        assert!(!has_gap(&request(Some(5), &[6, 7])));
        assert!(has_gap(&request(Some(5), &[6, 8])));
        assert!(has_gap(&request(Some(5), &[7])));
        assert!(has_gap(&request(Some(u64::MAX), &[0])));
    }

    #[test]
    fn a_handover_counts_only_for_the_leader_of_the_term_before() {
        let leader = Vote::new_committed(4.into(), 1);
        let candidate = Vote::new(5.into(), 2);
        assert_eq!(handing_over(&candidate, Some(leader)), Some(leader));
        let others = [3, 5, 6].map(|term| Vote::new_committed(term.into(), 3));
        for own in others.into_iter().chain([Vote::new(4.into(), 1)]) {
            assert_eq!(handing_over(&candidate, Some(own)), None, "{own}");
        }
        assert_eq!(handing_over(&candidate, None), None);
        assert_eq!(handing_over(&Vote::new(0.into(), 2), Some(leader)), None);
    }
}
