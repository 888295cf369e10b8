//! One log entry of a membership change.
//!
//! openraft needs only one entry to add or remove one voter. But then a leader stops sending to a removed voter at once.
//! If the change waits for a member that is down, those two can later elect a leader without it. So each change of the
//! voters passes through a joint configuration.

use std::convert::Infallible;

use openraft::{
    ChangeMembers,
    errors::MembershipError,
    membership::{RaftMembership, RaftMembershipEdit},
};

use super::{MemberInfo, Membership};

pub(crate) type Change = ChangeMembers<u64, MemberInfo>;

/// The next entry of a change.
#[derive(Clone, Debug)]
pub struct Step(pub(crate) Change);

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl RaftMembershipEdit<Membership> for Step {
    type Error = Infallible;

    fn apply(
        self,
        old: &Membership,
        retain: bool,
    ) -> Result<Membership, MembershipError<u64, Infallible>> {
        let new = self.0.apply(old, retain)?;

        // A change of the voters enters a joint configuration, unless it is the step that leaves one.
        let keeps_voters = new.get_joint_config() == old.get_joint_config();
        if keeps_voters || is_joint(old) {
            Ok(new)
        } else {
            Ok(old.joint_with(&new))
        }
    }
}

pub(crate) fn is_joint(membership: &Membership) -> bool {
    membership.get_joint_config().len() > 1
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_voter_leaves_in_two_entries_and_a_learner_in_one() {
        let (three, two) = (BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2]));
        let old = Membership::new_with_defaults(vec![three.clone()], [4]);
        let apply = |change, to: &Membership| Step(change).apply(to, false).unwrap();

        let joint = apply(ChangeMembers::RemoveVoters([3].into()), &old);
        let both = vec![three.clone(), two.clone()];
        assert_eq!(joint, Membership::new_with_defaults(both, [4]));
        let new = apply(ChangeMembers::AddVoterIds([].into()), &joint);
        assert_eq!(new, Membership::new_with_defaults(vec![two], [4]));

        let swap = vec![
            ChangeMembers::RemoveVoters([3].into()),
            ChangeMembers::AddVoterIds([4].into()),
        ];
        let joint = apply(ChangeMembers::Batch(swap), &old);
        assert_eq!(*joint.get_joint_config(), [three.clone(), [1, 2, 4].into()]);

        let new = apply(ChangeMembers::RemoveNodes([4].into()), &old);
        assert_eq!(new, Membership::new_with_defaults(vec![three], []));
    }
}
