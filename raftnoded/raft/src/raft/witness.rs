//! The read index without a round of heartbeats.
//!
//! A read needs proof that no later leader was elected before the read began. A *witness* is a member that looks up the
//! term of its vote after the read began. If the leader and its witnesses are a majority, and none of them had voted in
//! a later term, that is the proof. It needs no clock.
//!
//! A follower that asks for the read index is itself a witness, which suffices with up to three voters. For reads that
//! the leader serves, it asks as few [`Witnesses`] as it needs. They answer without openraft, whose heartbeats
//! are most of the work of a single read.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use common::protocol::{Feature, Witness};
use futures::future::join_all;
use openraft::{async_runtime::WatchReceiver, raft::ReadPolicy};

use super::{
    Consensus, RaftHandle, ReadError,
    log::LogStore,
    peer::{network::Context, terms::TermClient},
    types::StoredMembership,
};
use crate::{engine::Engine, state_machine};

impl Consensus {
    /// Returns this member with its latest term. The log has each vote before another member learns of it.
    pub fn witness(&self) -> Option<Witness> {
        Some(Witness {
            cluster: self.id.cluster,
            id: self.id.node,
            term: self.log.vote()?.leader_id.term,
        })
    }

    /// Returns an index that includes everything that was acknowledged or read before `witness` was created.
    pub async fn read_index(&self, witness: Witness) -> Result<u64, ReadError> {
        if witness.cluster != self.id.cluster {
            return Err(ReadError::NotLeader);
        }
        let is_majority = || {
            is_majority(
                &self.metrics().membership_config,
                &[self.id.node, witness.id],
            )
        };
        // The lease proves nothing here. It only is the way to get the commit index without a round.
        if is_majority()
            && let Ok(committed) = self.raft.ensure_linearizable(ReadPolicy::LeaseRead).await
            && committed.committed_leader_id().term == witness.term
            && is_majority()
        {
            return Ok(committed.index());
        }
        self.read_barrier().await?;
        Ok(self.applied())
    }
}

/// The voters that the leader asks for their term.
pub(super) struct Witnesses {
    context: Arc<Context>,
    log: LogStore,
    engine: Arc<dyn Engine>,
    /// Whether all members understand the question.
    is_supported: bool,
    membership: Arc<StoredMembership>,
    /// The other voters. The first `needed` ones are a majority with this member.
    voters: Vec<TermClient>,
    needed: usize,
}

impl Witnesses {
    pub(super) fn new(context: Arc<Context>, log: LogStore, engine: Arc<dyn Engine>) -> Self {
        Self {
            context,
            log,
            engine,
            is_supported: false,
            membership: Arc::default(),
            voters: Vec::new(),
            needed: 0,
        }
    }

    /// Waits until the state contains everything that was acknowledged or read before this call. Returns false if the
    /// witnesses cannot prove that. It is safe to cancel, and has no timeout.
    pub(super) async fn confirm(&mut self, raft: &RaftHandle) -> bool {
        let level = || state_machine::level(&*self.engine);
        self.is_supported =
            self.is_supported || level().is_ok_and(|it| Feature::Witnesses.at_level(it));
        let Some((term, membership)) = leading(raft).filter(|_| self.is_supported) else {
            self.choose(Arc::default());
            return false;
        };
        if membership.log_id() != self.membership.log_id() {
            self.choose(membership);
        }
        let progress = Arc::clone(&self.context.progress);
        // A follower may learn of a commit before the local log does.
        let committed = self.log.committed().map_or(0, |it| it.index);
        let index = committed.max(progress.announced.load(SeqCst));
        let asked = self.voters[..self.needed].iter_mut().map(TermClient::term);
        let terms = join_all(asked).await;
        let is_same = |(now, membership): (u64, Arc<StoredMembership>)| {
            now == term && membership.log_id() == self.membership.log_id()
        };
        let is_proven = terms
            .into_iter()
            .all(|other| other.is_ok_and(|other| other <= term))
            && self
                .log
                .vote()
                .is_some_and(|own| own.leader_id.term == term)
            && leading(raft).is_some_and(is_same);
        if !is_proven || *progress.applied.borrow() >= index {
            return is_proven;
        }
        let mut applied = progress.applied.subscribe();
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
        let others = membership
            .voter_ids()
            .filter(|id| *id != self.context.id.node);
        let asked = |id| {
            Some(TermClient::new(
                &self.context,
                id,
                membership.get_node(&id)?,
            ))
        };
        self.voters = others.filter_map(asked).collect();
        self.membership = membership;
        self.count_needed();
    }

    fn count_needed(&mut self) {
        let mut members = vec![self.context.id.node];
        for voter in &self.voters {
            if !is_majority(&self.membership, &members) {
                members.push(voter.id());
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

/// Returns whether every election needs the vote of one of these members.
fn is_majority(membership: &StoredMembership, members: &[u64]) -> bool {
    let configs = membership.membership().get_joint_config();
    configs.iter().all(|voters| {
        let present = voters.iter().filter(|id| members.contains(id));
        2 * present.count() > voters.len()
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use openraft::Membership;

    use super::*;

    #[test]
    fn only_a_voter_among_few_completes_a_majority() {
        for (configs, witness, expected) in [
            (&[&[1, 2, 3][..]][..], 2, true),
            (&[&[1, 2, 3]], 1, false),
            (&[&[1, 2, 3]], 4, false),
            (&[&[1, 2, 3, 4]], 2, false),
            (&[&[1, 2, 3], &[1, 3, 4]], 2, false),
            (&[&[1, 2, 3], &[1, 3, 4]], 3, true),
        ] {
            let sets = configs
                .iter()
                .map(|it| BTreeSet::from_iter(it.iter().copied()));
            let membership = Membership::new_with_defaults(sets.collect(), []);
            let membership = StoredMembership::new(None, membership);
            assert_eq!(
                is_majority(&membership, &[1, witness]),
                expected,
                "{configs:?} {witness}"
            );
        }
    }
}
