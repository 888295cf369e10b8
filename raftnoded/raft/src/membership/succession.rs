//! Finds out whether another member has a later membership of the same history.
//!
//! An index or an id alone cannot tell. A member that runs from an old image may change its members, too, and then both
//! histories use the same numbers. So the other member must also have the entry of the asker's membership in its log.
//!
//! A member that has joined with a snapshot has never had that entry. It compares the members themselves.

use std::collections::BTreeMap;

use crate::{
    core::consensus::Consensus,
    peer::protocol::{self, Ancestry, Expected, Reply, Request, Seat},
    storage::log::marks::matches,
    timing::Timeouts,
    types::StoredMembership,
};

/// How the membership of another member is related to that of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Succession {
    /// It follows the membership with the index `after`, and was committed by `term`.
    Later { after: u64, term: u64 },
    /// It does not follow.
    Other,
}

/// Describes the membership that this member has applied, unless it has none or cannot read its log.
pub(crate) async fn ancestry(consensus: &Consensus) -> Option<Ancestry> {
    let applied = consensus.applied_members();
    let index = applied.membership.log_id().as_ref()?.index();

    // A later entry stands for one that the log has forgotten.
    let log = consensus.log();
    let mut entry = log.mark(index).await.ok()?;
    if let Some(purged) = log.purged().filter(|_| entry.is_none()) {
        entry = log.mark(purged.index).await.ok()?;
    }

    Some(Ancestry {
        asker: consensus.id(),
        membership: index,
        entry,
        highest_id: applied.highest_id,
        seats: seats(&applied.membership),
    })
}

/// Asks the member at an address about an `ancestry` of this one. Returns `None` if it cannot tell.
pub(crate) async fn ask(
    consensus: &Consensus,
    ancestry: Ancestry,
    address: &str,
    expected: Expected,
) -> Option<Succession> {
    let (after, request) = (ancestry.membership, Request::Succeeds(ancestry));
    let asked = protocol::ask(consensus.keys(), address, expected, request, Timeouts::CALL);
    match asked.await.ok()? {
        Reply::Succeeded { term } => Some(Succession::Later { after, term }),
        Reply::Done => Some(Succession::Other),
        _ => None,
    }
}

/// Answers [`ask`].
pub(crate) async fn answer(consensus: &Consensus, theirs: Ancestry) -> Reply {
    let applied = consensus.applied_members();
    let has_joined = applied.membership.get_node(&consensus.node_id()).is_some();
    if theirs.asker.cluster != consensus.id().cluster || !has_joined {
        return Reply::NotReady;
    }

    let index = applied.membership.log_id().map(|id| id.index());
    let follows = match theirs.entry {
        // The asker has never had another member, so at most its addresses have changed.
        _ if theirs.highest_id == 1 && applied.highest_id > 1 => Some(true),
        _ if index <= Some(theirs.membership) => Some(false),
        // All members of a cluster begin with the same membership, which has no mark.
        None => Some(true),
        Some(entry) => match consensus.log().mark(entry.index).await {
            Ok(Some(own)) => Some(matches(own, entry)),
            Ok(None) => has_grown_from(&theirs, &seats(&applied.membership), applied.highest_id),
            Err(_) => None,
        },
    };

    // The term is read last, so that it covers the commit.
    match follows.zip(consensus.own_term()) {
        Some((true, own)) => Reply::Succeeded { term: own.term },
        Some((false, _)) => Reply::Done,
        None => Reply::NotReady,
    }
}

fn seats(membership: &StoredMembership) -> BTreeMap<u64, Seat> {
    let seats = membership.nodes().map(|(&id, info)| {
        let incarnation = info.incarnation;
        let votes = membership.voter_ids().any(|voter| voter == id);
        (id, Seat { incarnation, votes })
    });
    seats.collect()
}

/// Returns whether the `own` members have come from `theirs` by additions, promotions and removals of others than the
/// asker. Returns `None` if the members do not tell.
fn has_grown_from(theirs: &Ancestry, own: &BTreeMap<u64, Seat>, highest_id: u64) -> Option<bool> {
    let mut keeps_all_votes = true;
    for (id, seat) in own.range(..=theirs.highest_id) {
        // The asker has removed this member, or has given its id to another node.
        let earlier = theirs.seats.get(id);
        let Some(earlier) = earlier.filter(|earlier| earlier.incarnation == seat.incarnation)
        else {
            return Some(false);
        };

        // This may be a demotion that the asker has missed, or a promotion that this history has missed.
        keeps_all_votes &= seat.votes || !earlier.votes;
    }

    let has_grown = highest_id > theirs.highest_id && own.contains_key(&theirs.asker.node);
    (has_grown && keeps_all_votes).then_some(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::MemberId;

    /// Each member is its id, its incarnation, and whether it votes.
    fn members(list: &[(u64, u64, bool)]) -> BTreeMap<u64, Seat> {
        let seat = |&(id, incarnation, votes)| (id, Seat { incarnation, votes });
        list.iter().map(seat).collect()
    }

    #[test]
    fn members_prove_only_a_history_that_has_missed_nothing() {
        let (first, third) = ((1, 1, true), (3, 3, true));
        let theirs = Ancestry {
            asker: MemberId {
                cluster: 7,
                node: 3,
                incarnation: 3,
            },
            membership: 10,
            entry: None,
            highest_id: 3,
            seats: members(&[first, third]),
        };
        let verdict = |own: &[_]| has_grown_from(&theirs, &members(own), 4);

        let new = (4, 4, true);
        assert_eq!(verdict(&[first, third, new]), Some(true));
        assert_eq!(verdict(&[third, new]), Some(true));
        assert_eq!(
            verdict(&[first, (3, 9, true), new]),
            Some(false),
            "another node"
        );
        assert_eq!(
            verdict(&[(2, 2, true), third, new]),
            Some(false),
            "a missed removal"
        );
        assert_eq!(
            verdict(&[first, (3, 3, false), new]),
            None,
            "a missed promotion"
        );
        assert_eq!(verdict(&[first, new]), None, "it does not know the asker");

        let only_removed = has_grown_from(&theirs, &members(&[third]), 3);
        assert_eq!(only_removed, None, "the asker may have added that member");
    }
}
