//! The read index for a follower, without a round of heartbeats.
//!
//! A read needs proof that no later leader was elected before the read began. A follower that asks for the read
//! index sends the term of its vote, which it looks up after the read began. If that is the leader's term, neither of
//! the two had voted in a later term. With up to three voters, they are a majority, so that is the proof. It needs no
//! clock.

use common::protocol::Witness;
use openraft::raft::ReadPolicy;

use super::{Consensus, ReadError, types::StoredMembership};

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
                [self.id.node, witness.id],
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

/// Returns whether every election needs the vote of one of these members.
fn is_majority(membership: &StoredMembership, members: [u64; 2]) -> bool {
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
                is_majority(&membership, [1, witness]),
                expected,
                "{configs:?} {witness}"
            );
        }
    }
}
