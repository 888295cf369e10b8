//! Derives the roles that Redis clients expect from the state of the cluster.
//!
//! Every member accepts writes, and its reads are linearizable. But a client that has asked a Sentinel for a master or
//! for a replica checks that role with INFO or ROLE, and a new connection does not tell which one it expects. So each
//! member has one role, on which all agree because they agree on the leader:
//!
//! | member | role |
//! | --- | --- |
//! | a follower | master |
//! | the leader, while a follower works | replica |
//! | the leader otherwise | master |
//!
//! A program that connects without a Sentinel may expect a master at any member. So the leader calls itself a replica
//! only once some Sentinel has been asked for one. No Sentinel names it as a master before that either, so the first
//! reader cannot surprise a writer.

use common::{protocol::Feature, types::NodeId};

use crate::service::{Other, Service};

/// What this member knows about itself, or about another one.
#[derive(Clone, Copy)]
struct Seen {
    id: NodeId,
    is_voter: bool,
    is_fit: bool,
    /// Whether it runs a release before 0.6. Its Sentinel may name the leader as a master, and is its own replica.
    is_old: bool,
    /// Whether its Sentinel has been asked for a replica.
    has_readers: bool,
}

/// The members that a Sentinel may name.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Roles {
    /// The masters, ordered by id.
    pub(super) masters: Vec<NodeId>,
    pub(super) replica: Option<NodeId>,
    /// Whether the replica reports that role.
    pub(super) has_readers: bool,
}

impl Roles {
    /// Returns the roles as of the last survey of the other members.
    pub(super) fn of(service: &Service, others: &[Other]) -> Self {
        let welcome = service.welcome();
        let mut members = welcome.members.iter();
        let own = Seen {
            id: welcome.node_id,
            is_voter: members.any(|member| member.id == welcome.node_id && member.voter),
            // A member that is cut off misses the others before it counts as unfit.
            is_fit: service.fitness().unfit().is_none() && !service.is_stalled(),
            is_old: false,
            has_readers: service.census().has_redis_readers(),
        };

        let others = Vec::from_iter(others.iter().map(Seen::of));
        Self::decide(own, &others, welcome.leader.map(|leader| leader.id))
    }

    fn decide(own: Seen, others: &[Seen], leader: Option<NodeId>) -> Self {
        let all = || others.iter().chain([&own]);
        let working = all().filter(|member| member.is_voter && member.is_fit);
        let (leading, mut masters): (Vec<_>, Vec<_>) = working
            .map(|member| member.id)
            .partition(|id| Some(*id) == leader);
        masters.sort_unstable();

        let mut replica = None;
        if masters.is_empty() {
            masters.extend(leading.first().copied().or(own.is_fit.then_some(own.id)));
        } else if !all().any(|member| member.is_old) {
            replica = leading.first().copied();
        }

        Self {
            masters,
            replica,
            has_readers: all().any(|member| member.has_readers),
        }
    }

    /// Returns the master that a member reports, if it calls itself a replica.
    pub(super) fn master_of(&self, member: NodeId) -> Option<NodeId> {
        let is_replica = self.has_readers && self.replica == Some(member);
        self.masters.first().copied().filter(|_| is_replica)
    }
}

impl Seen {
    fn of(other: &Other) -> Self {
        let knows_roles = |level| Feature::RedisRoles.at_level(level);
        let current = other.current().map(|report| &report.details);
        let last = other.report.as_ref().map(|report| &report.details);

        Self {
            id: other.member.id,
            is_voter: other.member.voter,
            is_fit: other.is_fit() == Some(true),
            is_old: current.is_some_and(|details| !knows_roles(details.supported_level)),
            has_readers: last.is_some_and(|details| details.has_redis_readers),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns voters from id 1 on. Bit `n` of `fit` is for member `n + 1`, and member 1 has readers.
    fn voters(count: u64, fit: u64) -> Vec<Seen> {
        let voter = |id| Seen {
            id,
            is_voter: true,
            is_fit: fit >> (id - 1) & 1 == 1,
            is_old: false,
            has_readers: id == 1,
        };
        (1..=count).map(voter).collect()
    }

    fn seen_by(own: &Seen, all: &[Seen], leader: NodeId) -> Roles {
        let others = Vec::from_iter(all.iter().copied().filter(|other| other.id != own.id));
        Roles::decide(*own, &others, Some(leader))
    }

    #[test]
    fn each_named_member_reports_that_role_and_two_members_have_both() {
        for (fit, leader) in (1..32).flat_map(|fit| (1..=5).map(move |leader| (fit, leader))) {
            let all = voters(5, fit);
            let working = Vec::from_iter(all.iter().filter(|member| member.is_fit));
            let is_replica = |id| seen_by(&all[id as usize - 1], &all, leader).master_of(id);

            for sentinel in &all {
                let named = seen_by(sentinel, &all, leader);
                assert!(!named.masters.is_empty());
                assert!(named.masters.iter().all(|id| is_replica(*id).is_none()));
                assert!(named.replica.is_none_or(|id| is_replica(id).is_some()));

                let has_two = working.len() > 1 && all[leader as usize - 1].is_fit;
                assert_eq!(named.replica.is_some(), has_two);
            }
        }
    }

    #[test]
    fn the_leader_is_a_master_without_readers_or_beside_an_old_member() {
        let mut all = voters(3, 0b111);
        assert_eq!(seen_by(&all[1], &all, 2).master_of(2), Some(1));

        all[2].is_old = true;
        assert_eq!(seen_by(&all[1], &all, 2).replica, None);

        (all[2].is_old, all[0].has_readers) = (false, false);
        let roles = seen_by(&all[1], &all, 2);
        assert_eq!((roles.master_of(2), roles.masters), (None, vec![1, 3]));
    }
}
