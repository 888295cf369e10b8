//! Decides which side of a [fork](crate::peer::forks) stops.
//!
//! Both sides may have acknowledged writes, so the one that stops keeps its files. If neither must stop, both raise an
//! alarm, and `health` fails.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::{
    protocol::Relation,
    types::{Problem, ProblemCode},
};

use super::verdicts::Verdicts;
use crate::{
    core::consensus::Consensus,
    peer::protocol::{Answer, Question, Side},
    timing::Timeouts,
    types::MemberId,
};

/// The pause between two decisions, while a fork lasts.
const DECIDE_EVERY: Duration = Duration::from_millis(200);

/// Returns whether a member must stop, because of the sides of the peers that have `forked` from its `own`.
///
/// A side stops if a majority of its voters is on one other side. But an old image of a machine is a majority by its own
/// voters, if it was the only one then. So a side also stops if only the other one has changed its members since the fork,
/// unless its own members can outvote that one.
fn must_stop(own: &Side, forked: &BTreeMap<MemberId, Side>) -> bool {
    let fork_of = |one: &Side, other: &Side| match one.lineage.relate(&other.lineage) {
        Relation::Forked { index } => Some(index),
        _ => None,
    };
    let may_be_with_us =
        |member: &MemberId| own.members.contains(member) && !forked.contains_key(member);

    forked.values().any(|other| {
        let agrees = |side: &Side| fork_of(side, other).is_none();
        let is_outvoted = own.has_majority(|voter| forked.get(voter).is_some_and(agrees));

        let is_outdated = fork_of(own, other)
            .is_some_and(|fork| own.membership < fork && fork <= other.membership);
        is_outvoted || (is_outdated && !other.has_majority(may_be_with_us))
    })
}

/// Stops this member if it is on the wrong side of a fork.
pub(crate) async fn settle_forks(consensus: Arc<Consensus>, verdicts: Arc<Verdicts>) {
    let forks = consensus.forks();

    // A learner is called only by the leader, so ask the others. One that hangs must not delay the decision.
    let asking = async {
        loop {
            forks.found().await;
            let members = verdicts.comparable_members();
            for (id, answer) in verdicts
                .ask_all(&members, &Question::Side, Timeouts::CALL)
                .await
            {
                if let Answer::Side(side) = answer {
                    let is_proven = true;
                    forks.compare(verdicts.member_id(id, &members[&id]), side, is_proven);
                }
            }
            tokio::time::sleep(DECIDE_EVERY).await;
        }
    };

    let deciding = async {
        loop {
            forks.found().await;
            let proven = forks
                .current()
                .into_iter()
                .filter_map(|(peer, fork)| Some((peer, fork.side?)));
            if must_stop(&forks.own_side(), &proven.collect()) {
                return verdicts.condemn(vec![consensus.node_id()]).await;
            }
            tokio::time::sleep(DECIDE_EVERY).await;
        }
    };

    tokio::select! {
        () = asking => {}
        () = deciding => {}
    }
}

/// Reports a fork with a node that is no member on this side. A fork with a member is a [dispute](Verdicts::disputing).
pub(crate) fn problem(consensus: &Consensus) -> Option<Problem> {
    let mut forks = consensus.forks().current().into_iter();
    let (MemberId { node, .. }, fork) = forks.find(|(peer, _)| !consensus.lists(*peer))?;

    // Without a proof, it may be a member that was removed.
    if fork.side.is_none() && node > consensus.highest_id() {
        let message = format!(
            "a node with a certificate of the cluster calls as member {node}, which this member does not know"
        );
        return Some(Problem::new(ProblemCode::UnknownMember, message));
    }

    let message = format!(
        "a node calls as member {node} of this cluster, but has other members and data. One side has probably grown from \
         an old image of a machine: clients may write to both"
    );
    Some(Problem::new(ProblemCode::SecondCluster, message))
}

#[cfg(test)]
mod tests {
    use common::protocol::{Lineage, Terms, unique_term_after};

    use super::*;

    /// The index of the first entry after the fork.
    const FORK: u64 = 10;

    /// The voters of one side, whether they have changed since the fork, and the nodes on that side.
    type Half<'a> = (&'a [u64], bool, &'a [u64]);

    fn member(node: u64) -> MemberId {
        MemberId {
            cluster: 7,
            node,
            incarnation: node,
        }
    }

    fn side(branch: u32, (voters, has_changed, nodes): Half) -> Side {
        let mut terms = Terms::default();
        terms.note(unique_term_after(1, branch), FORK);
        Side {
            lineage: Lineage::new(7, terms, 20),
            membership: if has_changed { FORK + 1 } else { 1 },
            voters: vec![voters.iter().copied().map(member).collect()],
            members: voters.iter().chain(nodes).copied().map(member).collect(),
        }
    }

    /// Returns which of two sides stop, after each has heard all nodes of the other.
    fn stops(one: Half, other: Half) -> [bool; 2] {
        [(0, one, other), (1, other, one)].map(|(branch, own, theirs)| {
            let forked = theirs
                .2
                .iter()
                .map(|node| (member(*node), side(1 - branch, theirs)));
            must_stop(&side(branch, own), &forked.collect())
        })
    }

    #[test]
    fn the_side_without_a_majority_or_from_the_past_stops() {
        let three = &[1, 2, 3][..];
        let table: [(&str, Half, Half, [bool; 2]); 7] = [
            (
                "a majority is put back",
                (three, false, &[1, 2]),
                (three, false, &[3]),
                [false, true],
            ),
            (
                "no majority tells",
                (three, false, &[1]),
                (three, false, &[3]),
                [false, false],
            ),
            (
                "a newcomer is left",
                (three, false, &[1, 2]),
                (&[1, 2, 4], true, &[4]),
                [false, true],
            ),
            (
                "one of the two is down",
                (three, false, &[1]),
                (&[1, 2, 4], true, &[4]),
                [false, false],
            ),
            (
                "an image of the only voter",
                (&[1], false, &[1]),
                (three, true, &[2]),
                [true, false],
            ),
            (
                "images of a small cluster",
                (three, false, &[1, 2]),
                (&[1, 2, 3, 4, 5], true, &[3, 4, 5]),
                [true, false],
            ),
            (
                "the image has grown, too",
                (&[1, 6], true, &[1, 6]),
                (three, true, &[2, 3]),
                [false, false],
            ),
        ];
        for (case, one, other, expected) in table {
            assert_eq!(stops(one, other), expected, "{case}");
        }
    }

    #[test]
    fn a_fork_stops_both_sides_only_if_neither_has_a_majority() {
        // Each of five nodes is on the side with the first voters, or on that with all five.
        for (first, bits) in (1..=5).flat_map(|first| (1..31).map(move |bits| (first, bits))) {
            let all = [1, 2, 3, 4, 5];
            let (old, new): (Vec<u64>, Vec<u64>) =
                all.iter().partition(|node| bits >> (*node - 1) & 1 == 1);
            let stopped = stops((&all[..first], false, &old), (&all, first < 5, &new));

            let old_voters = old
                .iter()
                .filter(|node| all[..first].contains(node))
                .count();
            let one_works = old_voters > first / 2 || new.len() > all.len() / 2;
            assert!(stopped != [true, true] || !one_works, "{first} {old:?}");
        }
    }

    #[test]
    fn voters_that_disagree_with_each_other_outvote_nobody() {
        let half = |branch| side(branch, (&[1, 2, 3], false, &[]));
        let forked = BTreeMap::from([(member(2), half(2)), (member(3), half(3))]);
        assert!(!must_stop(&half(1), &forked));
    }
}
