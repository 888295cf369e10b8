//! The receiving side of Raft: entries, votes and handovers.
//!
//! openraft trusts each request. So entries reach it only if they fit on this member, and do not contradict its log.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use common::transport::Connection;
use futures::{FutureExt, SinkExt, StreamExt, future::ready};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};

use crate::raft::{
    Consensus,
    peer::{
        leadership::LeaderTerm,
        protocol::{ControlReply, ControlRequest},
    },
    timing::stretch,
    types::{
        Entry, TypeConfig, Vote,
        codec::{Append, AppendReply, AppendResult},
    },
};

impl Consensus {
    pub(super) async fn serve_append(
        &self,
        from: u64,
        connection: Connection<Append, AppendReply>,
    ) -> io::Result<()> {
        let (mut replies, requests) = connection.split();
        let disk_full = Arc::new(AtomicBool::new(false));
        let (space, log, full) = (self.space.clone(), self.log.clone(), disk_full.clone());
        let (freshness, progress) = (self.freshness.clone(), self.progress.clone());
        let consensus = self.clone();
        let requests = requests
            .take_while(|request| {
                if let Err(error) = request {
                    tracing::debug!(%error, "append connection broken");
                }
                ready(request.is_ok())
            })
            .filter_map(|request| ready(request.ok().map(|append| append.0)))
            .take_while(move |request| {
                // The leader pauses as for a full disk, while the comparison finds out who differs.
                if let Some(contradiction) = log.contradiction(request) {
                    consensus.note_contradiction(contradiction);
                    full.store(true, Ordering::Relaxed);
                    return ready(false);
                }
                let committed = request.leader_commit.map(|id| id.index());
                if let Some(index) = committed {
                    let (term, applied) = (request.vote.leader_id.term, *progress.applied.borrow());
                    freshness.heard(term, index, applied, std::time::Instant::now());
                }
                let reject = !space.can_store(new_entries(request, log.last_index()), committed);
                full.store(reject, Ordering::Relaxed);
                ready(!reject)
            });
        // openraft's stream panics when it is polled after its end.
        let mut results = Box::pin(self.raft.stream_append(requests).fuse());
        while let Some(result) = results.next().await {
            let mut next = Some(result);
            // One write to the socket for all replies that are ready.
            while let Some(result) = next {
                let result = result.map_err(io::Error::other)?;
                let rejected = result.is_err();
                if !rejected {
                    self.peers.heard_leader(from);
                }
                let reply = AppendReply {
                    disk: self.space.level(),
                    result: result.into(),
                };
                replies.feed(reply).await?;
                if rejected {
                    return replies.flush().await;
                }
                next = results.next().now_or_never().flatten();
            }
            replies.flush().await?;
        }
        if disk_full.load(Ordering::Relaxed) {
            let reply = AppendReply {
                disk: self.space.level(),
                result: AppendResult::DiskFull,
            };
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
                ControlRequest::Vote { .. } if self.applied_members().removed(from) => {
                    ControlReply::Removed {
                        by: own_name.to_owned(),
                    }
                }
                ControlRequest::Vote {
                    vote,
                    last,
                    transfer,
                    pre_vote,
                } => {
                    let last = last.map(Into::into);
                    let mut request: VoteRequest<TypeConfig> = VoteRequest::new(vote.into(), last);
                    bug!(
                        CarelessVote,
                        request.last_log_id =
                            Some(crate::raft::types::log_id(request.vote.leader_id.term, 0))
                    );
                    if transfer {
                        request.leadership_transfer_from =
                            handing_over(&request.vote, self.log.vote());
                    }
                    self.vote_requests.send_modify(|all| {
                        all.insert(from, last);
                    });
                    // Two members with equal logs that ask each other would split the votes. The lower id goes first.
                    let is_rival = pre_vote
                        && self.id.node < from
                        && self
                            .peers
                            .pre_vote_crosses(from, request.vote.leader_id.term, last);
                    let response = if pre_vote {
                        self.raft.pre_vote(request).await
                    } else {
                        self.raft.vote(request).await
                    };
                    response.map_or(ControlReply::Failed, |response| ControlReply::Vote {
                        vote: response.vote.into(),
                        last: response.last_log_id.map(Into::into),
                        granted: response.vote_granted && !is_rival,
                    })
                }
                ControlRequest::Term => match self.witness() {
                    Some(witness) => ControlReply::Term(witness.term),
                    None => ControlReply::Failed,
                },
                ControlRequest::Transfer { from, to, last } => {
                    let vote: Vote = from.into();
                    // Every member gets this request, and the named one runs for leader.
                    self.leadership.handed_over(LeaderTerm::from(&vote));
                    if self.log.vote() == Some(vote) {
                        self.timing.expect_election();
                    }
                    let request = TransferLeaderRequest::new(vote, to, last.map(Into::into));
                    // The successor waits for the sync of its log, for one election timeout.
                    let handling = self.raft.handle_transfer_leader(request);
                    match stretch::scope(Arc::clone(&self.timing), handling).await {
                        Ok(Ok(())) => ControlReply::Done,
                        _ => ControlReply::Failed,
                    }
                }
            };
            connection.send(reply).await?;
        }
        Ok(())
    }
}

/// Returns the vote of the leader that has handed over to a candidate, if that is this member's `own` vote.
///
/// openraft ignores the lease only for a candidate that names this vote, so a delayed handover cannot depose a later
/// leader. The request has just a flag. But the candidate runs in the term after that leader's, and a term has one leader.
fn handing_over(candidate: &Vote, own: Option<Vote>) -> Option<Vote> {
    let term = candidate.leader_id.term.checked_sub(1)?;
    own.filter(|own| own.committed && own.leader_id.term == term)
}

/// Returns the entries of a request after the end of the log. A new leader also sends entries that the
/// follower has, to find the place where the logs differ.
fn new_entries(request: &AppendEntriesRequest<TypeConfig>, last: u64) -> &[Entry] {
    let entries = &request.entries;
    &entries[entries.partition_point(|entry| entry.log_id.index() <= last)..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handover_counts_only_for_the_leader_of_the_term_before() {
        let (leader, candidate) = (Vote::new_committed(4, 1), Vote::new(5, 2));
        assert_eq!(handing_over(&candidate, Some(leader)), Some(leader));
        let others = [3, 5, 6].map(|term| Vote::new_committed(term, 3));
        for own in others.into_iter().chain([Vote::new(4, 1)]) {
            assert_eq!(handing_over(&candidate, Some(own)), None, "{own}");
        }
        assert_eq!(handing_over(&candidate, None), None);
        assert_eq!(handing_over(&Vote::new(0, 2), Some(leader)), None);
    }
}
