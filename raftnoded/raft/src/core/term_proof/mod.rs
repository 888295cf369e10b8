//! The read index without a round of heartbeats.
//!
//! A read needs proof that no later leader was elected before the read began. So members look up the term of their vote
//! after the read began. If they are a majority with the leader, and none of them has voted in a later term, that is the
//! proof. It needs no clock.
//!
//! For example, member 1 leads three voters in term 7. After a read has begun, member 2 answers "term 7". Any leader of
//! term 8 needs the vote of 1 or 2. Neither had given it, so no such leader had acknowledged a write before the read.
//!
//! A follower that asks for the read index sends its own term, which suffices with up to three voters. For reads that
//! the leader serves, a [`TermProof`] asks as few voters as it needs. They answer without openraft, whose heartbeats
//! are most of the work of a single read.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;

use crate::{
    peer::terms::AskTerm,
    storage::{
        log::LogStore,
        machine::{Progress, RaftHandle},
    },
    types::{MemberInfo, StoredMembership, majority::is_majority},
};

/// Creates the client for a member.
type NewClient<C> = Box<dyn Fn(u64, &MemberInfo) -> C + Send>;

struct Voter<C> {
    id: u64,
    client: C,
    /// Whether the last question failed, or was cancelled.
    has_failed: bool,
}

impl<C: AskTerm> Voter<C> {
    /// Returns whether the voter answers, and has not voted after a `term`.
    async fn confirms(&mut self, term: u64) -> bool {
        // Assume a failure, because a cancelled call does not get past the wait.
        self.has_failed = true;
        let answer = self.client.term().await;
        self.has_failed = answer.is_err();

        answer.is_ok_and(|voter_term| voter_term <= term)
    }
}

/// Proves that the term of this leader is still the latest, by asking voters for theirs.
pub(crate) struct TermProof<C> {
    own_id: u64,
    log: LogStore,
    progress: Arc<Progress>,
    new_client: NewClient<C>,
    /// The membership from which `voters` were chosen.
    membership: Arc<StoredMembership>,
    /// The other voters. The first `needed` ones are a majority with this member.
    voters: Vec<Voter<C>>,
    needed: usize,
}

impl<C: AskTerm> TermProof<C> {
    pub(crate) fn new(
        own_id: u64,
        log: LogStore,
        progress: Arc<Progress>,
        new_client: impl Fn(u64, &MemberInfo) -> C + Send + 'static,
    ) -> Self {
        Self {
            own_id,
            log,
            progress,
            new_client: Box::new(new_client),
            membership: Arc::default(),
            voters: Vec::new(),
            needed: 0,
        }
    }

    /// Waits until the state contains everything that was acknowledged or read before this call. Returns false if the
    /// voters cannot prove that. It is safe to cancel, and has no timeout.
    pub(crate) async fn confirm(&mut self, raft: &RaftHandle) -> bool {
        let Some((term, membership)) = leading(raft) else {
            // Close the connections, which only a leader needs.
            self.choose(Arc::default());
            return false;
        };
        if membership.log_id() != self.membership.log_id() {
            self.choose(membership);
        }

        // Take the read index. A follower may learn of a commit before the local log does, and show it to a client. So
        // the commits that were sent count, too.
        let committed = self.log.committed().map_or(0, |entry| entry.index);
        let read_index = committed.max(self.progress.announced());

        // Ask the voters. This member completes the majority, so it checks its own vote, too.
        let asked = self.voters[..self.needed].iter_mut();
        let answers = join_all(asked.map(|voter| voter.confirms(term))).await;

        // All three must hold after the answers: the voters' terms, this member's own term, and the membership.
        let is_proven = answers.into_iter().all(|confirms| confirms)
            && self
                .log
                .vote()
                .is_some_and(|own| own.leader_id.term.0 == term)
            && self.has_same_members(raft);
        if !is_proven {
            return false;
        }

        // Wait until the state has the read index. It usually does already.
        let mut applied = self.progress.applied.subscribe();
        applied
            .wait_for(|applied| *applied >= read_index)
            .await
            .is_ok()
    }

    /// Returns whether this member still leads the membership for which the voters were chosen. They may be no majority of
    /// another one.
    fn has_same_members(&self, raft: &RaftHandle) -> bool {
        leading(raft).is_some_and(|(_, membership)| membership.log_id() == self.membership.log_id())
    }

    /// Prefers other voters to those that have not answered the last question.
    pub(super) fn replace_failed(&mut self) {
        self.voters.sort_by_key(|voter| voter.has_failed);
        for voter in &mut self.voters {
            voter.has_failed = false;
        }
        self.count_needed();
    }

    /// Creates clients for the other voters of a membership, and drops the old ones.
    fn choose(&mut self, membership: Arc<StoredMembership>) {
        let others = membership.voter_ids().filter(|id| *id != self.own_id);
        let new_voter = |id| {
            Some(Voter {
                id,
                client: (self.new_client)(id, membership.get_node(&id)?),
                has_failed: false,
            })
        };

        self.voters = others.filter_map(new_voter).collect();
        self.membership = membership;
        self.count_needed();
    }

    /// Counts how many of the first voters make a majority with this member.
    fn count_needed(&mut self) {
        let mut witnesses = vec![self.own_id];
        for voter in &self.voters {
            if !is_majority(&self.membership, &witnesses) {
                witnesses.push(voter.id);
            }
        }
        self.needed = witnesses.len() - 1;

        debug_assert!(
            self.voters.is_empty() || is_majority(&self.membership, &witnesses),
            "only a majority can confirm a read"
        );
    }
}

/// Returns the term and the membership, if this member leads and has applied all entries of earlier terms.
fn leading(raft: &RaftHandle) -> Option<(u64, Arc<StoredMembership>)> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();

    // A new leader does not know how much of its log is committed, until an entry of its own term is.
    let term = metrics.last_applied?.committed_leader_id().term.0;
    let leads = metrics.running_state.is_ok()
        && metrics.current_leader == Some(metrics.id)
        && metrics.current_term.0 == term;
    leads.then(|| (term, Arc::clone(&metrics.membership_config)))
}
