//! Decides the role of a new node or of a learner, and whose place it takes. It has no side effects.
//!
//! A replacement may fail before it votes, and the operator then tries another node. That one supersedes it:
//!
//! ```text
//! before   1 n1   2 n2   3 n3 (dead)   4 n3 (dead, was to replace 3)
//! after    1 n1   2 n2   3 n3 (dead)   5 n3 (is to replace 3)
//! ```
//!
//! The request for node 5 may name either 3 or 4 as the member to replace.

use std::collections::BTreeSet;

use common::{Error, types::AssignedRole};

use super::{invalid, plan::ClusterView};
use crate::types::{MemberInfo, TargetRole};

/// How a node is added.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Admission {
    /// The role that the node is to reach. It always starts as a learner.
    pub(super) target: TargetRole,
    /// The learners that are removed in the same change.
    pub(super) superseded: BTreeSet<u64>,
}

/// Decides how to add a `node`, whose `target` is the role that it asks for. The request may name a member as `replaced`.
pub(super) fn admit(
    view: &ClusterView,
    node: &MemberInfo,
    replaced: Option<u64>,
) -> Result<Admission, Error> {
    let Some(named) = replaced else {
        check_unique(view, node, &BTreeSet::new())?;
        return Ok(Admission {
            target: node.target,
            superseded: BTreeSet::new(),
        });
    };

    // The named member may itself be the replacement of a `predecessor`. If it has no vote yet, it is only a failed
    // attempt, and the node takes the place of that predecessor.
    let voters = view.voters();
    let predecessor = view.replaced_by(named);
    let old_id = predecessor
        .filter(|_| !voters.contains(&named))
        .unwrap_or(named);
    let old = view.member(old_id)?;

    // The request has not named the predecessor, so do not remove one that runs. The exception is a node with the same
    // name, which is evidently meant for its place.
    if old_id != named && view.alive.contains(&old_id) && old.name != node.name {
        let name = &old.name;
        return Err(invalid(format!(
            "member {named} was to replace {name}, which is up. Remove member {named} to keep {name}, or replace \
             {name} itself"
        )));
    }

    // These members will be gone in the end, so the node may have their names and their addresses: the old member, all
    // attempts to fill its place, and the predecessor. That differs from the old member only if the named one votes.
    let mut leaving = BTreeSet::from_iter(view.replacements_of(old_id));
    leaving.insert(old_id);
    leaving.extend(predecessor);
    check_unique(view, node, &leaving)?;

    // A voter stays until its replacement has caught up. The node gets the role that the old member has now. Its own
    // flags may be from before a takeover.
    let old_votes = voters.contains(&old_id);
    let target = match (old_votes, node.target) {
        (true, TargetRole::Learner) => {
            return Err(invalid(format!(
                "member {old_id} votes, and a node that stays a learner cannot replace it"
            )));
        }
        (true, _) => TargetRole::Replacement { of: old_id },
        (false, _) if old.target == TargetRole::Learner => TargetRole::Learner,
        (false, _) if old.target.is_spare() => TargetRole::Spare(None),
        (false, wanted) => wanted,
    };

    // Members without a vote can go at once, because no majority needs them.
    let superseded = &leaving - &voters;
    Ok(Admission { target, superseded })
}

/// Returns the target role of the member `id`, to which an operator assigns a `role`.
pub(super) fn assign(view: &ClusterView, id: u64, role: AssignedRole) -> Result<TargetRole, Error> {
    let (voters, member) = (view.voters(), view.member(id)?);
    if voters.contains(&id) {
        let name = &member.name;
        return Err(invalid(format!(
            "{name} votes already; choose a learner, or run `raftctl members demote {name}` first"
        )));
    }

    let of = match role {
        AssignedRole::Learner => return Ok(TargetRole::Learner),
        // A spare keeps the note of its takeover.
        AssignedRole::Spare if member.target.is_spare() => return Ok(member.target),
        AssignedRole::Spare => return Ok(TargetRole::Spare(None)),
        AssignedRole::Replacement { of } => of,
    };

    let old = &view.member(of)?.name;
    if !voters.contains(&of) {
        return Err(invalid(format!(
            "{old} has no vote to hand on; remove it with `raftctl members remove {old}`"
        )));
    }
    if let Some(other) = view.replacements_of(of).find(|other| *other != id) {
        return Err(invalid(format!(
            "member {other} is to replace {old} already; remove or demote member {other} first"
        )));
    }
    Ok(TargetRole::Replacement { of })
}

/// Fails if a member that is not `leaving` has the name or an address of a node.
fn check_unique(
    view: &ClusterView,
    node: &MemberInfo,
    leaving: &BTreeSet<u64>,
) -> Result<(), Error> {
    for (id, info) in view.members.iter().filter(|(id, _)| !leaving.contains(id)) {
        let pairs = [
            (&info.name, &node.name),
            (&info.peer_address, &node.peer_address),
            (&info.client_address, &node.client_address),
        ];
        if let Some((what, _)) = pairs.into_iter().find(|(known, new)| known == new) {
            return Err(Error::MemberExists {
                what: what.clone(),
                name: info.name.clone(),
                id: *id,
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, target: TargetRole) -> MemberInfo {
        MemberInfo {
            name: name.to_owned(),
            client_address: format!("{name}:7420"),
            peer_address: format!("{name}:7421"),
            target,
            ..MemberInfo::default()
        }
    }

    /// Returns a cluster in which member 4 is to replace member 3.
    fn replacing(voters: &[u64]) -> ClusterView {
        let founders = ["n1", "n2", "n3"].map(|name| node(name, TargetRole::Voter));
        let replacement = node("n3", TargetRole::Replacement { of: 3 });
        ClusterView {
            me: 1,
            configs: vec![voters.iter().copied().collect()],
            members: (1..)
                .zip(founders.into_iter().chain([replacement]))
                .collect(),
            ..ClusterView::default()
        }
    }

    #[test]
    fn a_node_that_comes_back_empty_gets_the_role_that_its_member_has_now() {
        let spare = TargetRole::Spare(None);
        let mut view = replacing(&[1, 2, 3]);
        view.members.insert(4, node("n4", spare));
        let target = |name, asked, old| admit(&view, &node(name, asked), Some(old)).unwrap().target;

        assert_eq!(target("n3", spare, 3), TargetRole::Replacement { of: 3 });
        for asked in [TargetRole::Voter, TargetRole::Learner, spare] {
            assert_eq!(target("n4", asked, 4), spare);
        }
    }

    #[test]
    fn only_a_member_without_a_vote_is_assigned_a_role_and_only_a_voter_is_replaced() {
        let mut view = replacing(&[1, 2, 3]);
        view.members.insert(5, node("n5", TargetRole::Learner));
        let replace = |of, by| assign(&view, by, AssignedRole::Replacement { of });

        assert_eq!(replace(2, 5), Ok(TargetRole::Replacement { of: 2 }));
        assert_eq!(replace(3, 4), Ok(TargetRole::Replacement { of: 3 }));
        assert_eq!(replace(9, 5), Err(Error::MemberNotFound { id: 9 }));

        let voter_as_spare = assign(&view, 2, AssignedRole::Spare);
        for refused in [replace(3, 2), replace(5, 5), replace(3, 5), voter_as_spare] {
            assert!(matches!(refused, Err(Error::Invalid { .. })), "{refused:?}");
        }
    }

    #[test]
    fn a_second_replacement_supersedes_one_without_a_vote() {
        let admission = |of, superseded: &[u64]| {
            Ok(Admission {
                target: TargetRole::Replacement { of },
                superseded: superseded.iter().copied().collect(),
            })
        };
        let n3 = node("n3", TargetRole::Voter);
        let joining = replacing(&[1, 2, 3]);
        for named in [3, 4] {
            assert_eq!(admit(&joining, &n3, Some(named)), admission(3, &[4]));
        }

        let n5 = node("n5", TargetRole::Voter);
        let mut returned = replacing(&[1, 2, 3]);
        assert_eq!(admit(&returned, &n5, Some(4)), admission(3, &[4]));
        returned.alive.insert(3);
        assert!(admit(&returned, &n5, Some(4)).is_err());
        assert_eq!(admit(&returned, &n5, Some(3)), admission(3, &[4]));

        // A stored membership may have a replacement that votes beside the old member.
        let voting = replacing(&[1, 2, 3, 4]);
        assert_eq!(admit(&voting, &n3, Some(4)), admission(4, &[]));

        for replaced in [None, Some(2)] {
            let refused = admit(&joining, &n3, replaced);
            assert!(matches!(refused, Err(Error::MemberExists { id: 3, .. })));
        }
    }
}
