//! The read index without a round of heartbeats.
//!
//! A read needs proof that no later leader was elected before the read began. So members look up the term of their vote
//! after the read began. If they are a majority with the leader, and none of them has voted in a later term, that is the
//! proof. It needs no clock.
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
    /// Returns whether it answers, and has not voted after a term.
    async fn confirms(&mut self, term: u64) -> bool {
        self.has_failed = true;
        let answer = self.client.term().await;
        self.has_failed = answer.is_err();
        answer.is_ok_and(|own| own <= term)
    }
}

/// Proves that the term of this leader is still the latest, by asking voters for theirs.
pub(crate) struct TermProof<C> {
    own_id: u64,
    log: LogStore,
    progress: Arc<Progress>,
    /// Returns whether all members understand the question.
    is_supported: Box<dyn FnMut() -> bool + Send>,
    new_client: NewClient<C>,
    membership: Arc<StoredMembership>,
    /// The other voters. The first `needed` ones are a majority with this member.
    voters: Vec<Voter<C>>,
    needed: usize,
}

impl<C: AskTerm> TermProof<C> {
    /// Once `is_supported` has returned true, it is not called again.
    pub(crate) fn new(
        own_id: u64,
        log: LogStore,
        progress: Arc<Progress>,
        is_supported: impl Fn() -> bool + Send + 'static,
        new_client: impl Fn(u64, &MemberInfo) -> C + Send + 'static,
    ) -> Self {
        let mut was_supported = false;
        Self {
            own_id,
            log,
            progress,
            is_supported: Box::new(move || {
                was_supported = was_supported || is_supported();
                was_supported
            }),
            new_client: Box::new(new_client),
            membership: Arc::default(),
            voters: Vec::new(),
            needed: 0,
        }
    }

    /// Waits until the state contains everything that was acknowledged or read before this call. Returns false if the
    /// voters cannot prove that. It is safe to cancel, and has no timeout.
    pub(crate) async fn confirm(&mut self, raft: &RaftHandle) -> bool {
        let Some((term, membership)) = leading(raft).filter(|_| (self.is_supported)()) else {
            self.choose(Arc::default());
            return false;
        };
        if membership.log_id() != self.membership.log_id() {
            self.choose(membership);
        }
        // A follower may learn of a commit before the local log does.
        let committed = self.log.committed().map_or(0, |it| it.index);
        let index = committed.max(self.progress.announced());
        let asked = self.voters[..self.needed].iter_mut();
        let answers = join_all(asked.map(|voter| voter.confirms(term))).await;
        let is_same = |(now, membership): (u64, Arc<StoredMembership>)| {
            now == term && membership.log_id() == self.membership.log_id()
        };
        let is_proven = answers.into_iter().all(|confirms| confirms)
            && self
                .log
                .vote()
                .is_some_and(|own| own.leader_id.term == term)
            && leading(raft).is_some_and(is_same);
        if !is_proven || *self.progress.applied.borrow() >= index {
            return is_proven;
        }
        let mut applied = self.progress.applied.subscribe();
        applied.wait_for(|it| *it >= index).await.is_ok()
    }

    /// Prefers other voters to those that have not answered the last question.
    pub(super) fn replace_failed(&mut self) {
        self.voters.sort_by_key(|voter| voter.has_failed);
        for voter in &mut self.voters {
            voter.has_failed = false;
        }
        self.count_needed();
    }

    fn choose(&mut self, membership: Arc<StoredMembership>) {
        let others = membership.voter_ids().filter(|id| *id != self.own_id);
        let asked = |id| {
            Some(Voter {
                id,
                client: (self.new_client)(id, membership.get_node(&id)?),
                has_failed: false,
            })
        };
        self.voters = others.filter_map(asked).collect();
        self.membership = membership;
        self.count_needed();
    }

    fn count_needed(&mut self) {
        let mut members = vec![self.own_id];
        for voter in &self.voters {
            if !is_majority(&self.membership, &members) {
                members.push(voter.id);
            }
        }
        self.needed = members.len() - 1;
    }
}

/// Returns the term and the membership, if this member leads and has applied all entries of earlier terms.
fn leading(raft: &RaftHandle) -> Option<(u64, Arc<StoredMembership>)> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let term = metrics.last_applied?.committed_leader_id().term;
    let leads = metrics.running_state.is_ok()
        && metrics.current_leader == Some(metrics.id)
        && metrics.current_term == term;
    leads.then(|| (term, Arc::clone(&metrics.membership_config)))
}
