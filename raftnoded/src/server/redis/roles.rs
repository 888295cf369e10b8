//! Derives the roles that Redis clients expect from the state of the cluster.
//!
//! Every member accepts writes, and its reads are linearizable. But a client that has asked a Sentinel for a master or
//! for a replica checks that role with INFO or ROLE, and a new connection does not tell which one it expects. So each
//! member has one role, on which all agree because they see the same members work:
//!
//! | member | role |
//! | --- | --- |
//! | the working voter with the highest id, unless it is the only one | replica |
//! | each other working voter | master |
//!
//! The leader plays no part in this. If the named master changes, go-redis closes its busy connections and repeats their
//! commands, so an election must change no role.
//!
//! A program that connects without a Sentinel may expect a master at any member. So the replica is a master, too, until
//! some Sentinel has been asked for a replica.
//!
//! Every member but the replica reports the role of a master, even one that is unfit or has not joined yet. A client
//! without a Sentinel may reject any other role, and a Sentinel names only members that it has found fit.

use common::types::NodeId;

use crate::service::{Other, Service};

/// What this member knows about itself, or about another one.
#[derive(Clone, Copy)]
struct Seen {
    id: NodeId,
    is_voter: bool,
    is_fit: bool,
    /// Whether its Sentinel has been asked for a replica.
    has_readers: bool,
}

/// The members that a Sentinel may name.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Roles {
    /// The masters, ordered by id. They include the replica while it has no readers.
    pub(super) masters: Vec<NodeId>,
    pub(super) replica: Option<NodeId>,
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
            has_readers: service.census().has_redis_readers(),
        };

        let others = Vec::from_iter(others.iter().map(Seen::of));
        Self::decide(own, &others)
    }

    fn decide(own: Seen, others: &[Seen]) -> Self {
        let all = || others.iter().chain([&own]);
        let working = all().filter(|member| member.is_voter && member.is_fit);
        let mut masters = Vec::from_iter(working.map(|member| member.id));
        masters.sort_unstable();

        // A learner serves clients if no voter does.
        if masters.is_empty() && own.is_fit {
            masters.push(own.id);
        }

        let has_replica = masters.len() > 1;
        let replica = masters.last().copied().filter(|_| has_replica);
        if has_replica && all().any(|member| member.has_readers) {
            masters.pop();
        }
        Self { masters, replica }
    }

    /// Returns the master that a member reports, if it calls itself a replica.
    pub(super) fn master_of(&self, member: NodeId) -> Option<NodeId> {
        let is_replica = self.replica == Some(member) && !self.masters.contains(&member);
        self.masters.first().copied().filter(|_| is_replica)
    }
}

impl Seen {
    fn of(other: &Other) -> Self {
        let last = other.report.as_ref().map(|report| &report.details);

        Self {
            id: other.member.id,
            is_voter: other.member.voter,
            is_fit: other.is_fit() == Some(true),
            has_readers: last.is_some_and(|details| details.has_redis_readers),
        }
    }
}

/// The role that the client expects. One port serves both roles, so it is inferred from the client's commands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Unknown,
    /// It has sent SENTINEL, and no command that only a master needs.
    Sentinel,
    /// It has then checked that role with INFO, as StackExchange.Redis does.
    CheckedSentinel,
    /// It uses the data, at a master or at a replica.
    Data,
    /// It has also sent CONFIG, as StackExchange.Redis does. No Sentinel names a replica to that client.
    Master,
}

impl Role {
    pub(super) fn is_sentinel(self) -> bool {
        matches!(self, Self::Sentinel | Self::CheckedSentinel)
    }

    pub(super) fn uses_data(self) -> bool {
        matches!(self, Self::Data | Self::Master)
    }

    pub(super) fn may_expect_replica(self) -> bool {
        matches!(self, Self::Unknown | Self::Data)
    }

    /// Returns the role after a command.
    ///
    /// StackExchange.Redis sends SENTINEL to each server, and then asks INFO for the role. But it has sent CLIENT and
    /// CONFIG before that to a server that it takes for a master.
    pub(super) fn after(self, command: &str) -> Self {
        match (self, command) {
            (_, "config") => Self::Master,
            (Self::Data | Self::Master, _) | (Self::CheckedSentinel, "sentinel") => self,
            (Self::Sentinel, "info") => Self::CheckedSentinel,
            (_, "sentinel") => Self::Sentinel,
            (_, "auth" | "hello" | "ping" | "info" | "role" | "command") => self,
            _ => Self::Data,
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
            has_readers: id == 1,
        };
        (1..=count).map(voter).collect()
    }

    fn seen_by(own: &Seen, all: &[Seen]) -> Roles {
        let others = Vec::from_iter(all.iter().copied().filter(|other| other.id != own.id));
        Roles::decide(*own, &others)
    }

    #[test]
    fn each_named_member_reports_that_role_and_two_members_have_both() {
        for fit in 1..32 {
            let all = voters(5, fit);
            let is_replica = |id| seen_by(&all[id as usize - 1], &all).master_of(id);

            for sentinel in &all {
                let named = seen_by(sentinel, &all);
                assert!(!named.masters.is_empty());
                assert!(named.masters.iter().all(|id| is_replica(*id).is_none()));
                assert!(named.replica.is_none_or(|id| is_replica(id).is_some()));
                assert_eq!(named.replica.is_some(), fit.count_ones() > 1);
            }
        }
    }

    #[test]
    fn the_replica_is_a_master_without_readers() {
        let mut all = voters(3, 0b111);
        assert_eq!(seen_by(&all[2], &all).master_of(3), Some(1));

        all[0].has_readers = false;
        let roles = seen_by(&all[2], &all);
        assert_eq!((roles.master_of(3), roles.masters), (None, vec![1, 2, 3]));
    }
}
