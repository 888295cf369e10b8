//! The two ways to ask for a majority: by number, and by membership.

use super::StoredMembership;

/// Returns how many of `voters` are a majority.
pub(crate) fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns whether every election needs the vote of one of these members.
pub(crate) fn is_majority(membership: &StoredMembership, members: &[u64]) -> bool {
    // During a change there are two sets of voters, and the members must be a majority of each.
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
