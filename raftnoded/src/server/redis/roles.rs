//! Derives the roles that Redis clients expect from the state of the cluster.
//!
//! Every member accepts writes, and its reads are linearizable. But clients expect all Sentinels to name the same master,
//! and they check the role of a named member with INFO or ROLE. So the members agree on two roles:
//!
//! | role | member |
//! | --- | --- |
//! | master | at first the working voter with the highest id, apart from the Sentinel that is asked; when it fails, the next lower one, in a circle |
//! | replica | the working voter with the highest id, apart from the master |
//!
//! If the master changes, go-redis closes its busy connections and repeats their commands. So a master stays until it
//! fails, whoever leads and whoever returns. As in Redis, each choice has an epoch. The members report their choice in
//! their status, and adopt the latest one.
//!
//! A program that connects without a Sentinel may expect a master at any member. So only the replica reports another
//! role, and only after some Sentinel has been asked for a replica.

use common::types::{FeatureLevel, NodeId, RedisMaster};

use crate::service::{Other, Service};

/// Programs that support only lower levels always take the working voter with the highest id for the replica.
const AGREEING_LEVEL: FeatureLevel = 6;

/// What this member knows about itself, or about another one.
#[derive(Clone, Copy)]
struct Seen {
    id: NodeId,
    is_voter: bool,
    /// `None` until it has answered, or has failed to.
    is_fit: Option<bool>,
    /// Whether its program is below [`AGREEING_LEVEL`].
    is_old: bool,
    /// Whether its Sentinel has been asked for a replica.
    has_readers: bool,
    choice: Option<RedisMaster>,
}

/// The members that a Sentinel names.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Roles {
    pub(super) master: Option<NodeId>,
    pub(super) replica: Option<NodeId>,
    /// The choice that this member should adopt.
    pub(super) choice: Option<RedisMaster>,
    /// Whether this is the first choice, and the other members would choose this member instead.
    pub(super) steps_aside: bool,
    has_readers: bool,
}

impl Roles {
    /// Returns the roles as of the last survey of the other members.
    pub(super) fn of(service: &Service, others: &[Other]) -> Self {
        let others = Vec::from_iter(others.iter().map(Seen::of));

        // A member that is cut off misses the others before it counts as unfit.
        let is_alone = others.iter().all(|other| other.is_fit != Some(true));
        let is_cut_off = is_alone && service.is_stalled();

        let welcome = service.welcome();
        let mut members = welcome.members.iter();
        let own = Seen {
            id: welcome.node_id,
            is_voter: members.any(|member| member.id == welcome.node_id && member.voter),
            is_fit: Some(service.fitness().unfit().is_none() && !is_cut_off),
            is_old: false,
            has_readers: service.census().has_redis_readers(),
            choice: service.census().redis_master(),
        };
        Self::decide(own, &others)
    }

    fn decide(own: Seen, others: &[Seen]) -> Self {
        let all = || others.iter().chain([&own]);
        let voters = || all().filter(|member| member.is_voter);

        // A voter works until it is known to have failed. Otherwise a late answer would replace the master.
        let working = || voters().filter(|voter| voter.is_fit != Some(false));
        let mut candidates = Vec::from_iter(working().map(|voter| voter.id));
        candidates.sort_unstable();
        if candidates.len() > 1 && working().any(|voter| voter.is_old) {
            candidates.pop();
        }

        // Some clients listen only to the Sentinel that they have asked. So the first one names another member.
        let latest = all().filter_map(|member| member.choice).max();
        let steps_aside =
            latest.is_none() && candidates.len() > 1 && candidates.last() == Some(&own.id);
        if steps_aside {
            candidates.pop();
        }

        // Keep the master, or go on in the circle. If two members cannot reach each other, they so arrive at a third one,
        // instead of taking turns. A learner serves clients if no voter does.
        let start = latest.map_or(NodeId::MAX, |choice| choice.id);
        let next = candidates.iter().rfind(|id| **id <= start);
        let last_resort = (own.is_fit == Some(true)).then_some(own.id);
        let master = next.or(candidates.last()).copied().or(last_resort);

        // The choice of a minority does not count. It would replace a working master when the network heals.
        let has_majority = 2 * working().count() > voters().count();
        let choice = match master {
            Some(id) if has_majority && id != start => {
                let epoch = latest.map_or(0, |choice| choice.epoch + 1);
                Some(RedisMaster { epoch, id })
            }
            _ => latest,
        };

        let fit = voters().filter(|voter| voter.is_fit == Some(true));
        let replicas = fit.map(|voter| voter.id).filter(|id| Some(*id) != master);
        Self {
            master,
            replica: replicas.max(),
            choice,
            steps_aside,
            has_readers: all().any(|member| member.has_readers),
        }
    }

    /// Returns the master that a member reports, if it calls itself a replica.
    pub(super) fn master_of(&self, member: NodeId) -> Option<NodeId> {
        let is_replica = self.has_readers && self.replica == Some(member);
        self.master.filter(|_| is_replica)
    }
}

impl Seen {
    fn of(other: &Other) -> Self {
        let last = other.report.as_ref().map(|report| &report.details);

        Self {
            id: other.member.id,
            is_voter: other.member.voter,
            is_fit: other.is_fit(),
            is_old: last.is_some_and(|details| details.supported_level < AGREEING_LEVEL),
            has_readers: last.is_some_and(|details| details.has_redis_readers),
            choice: last.and_then(|details| details.redis_master),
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

    /// Returns fit voters from id 1 on. Member 1 has readers.
    fn voters(count: u64) -> Vec<Seen> {
        let voter = |id| Seen {
            id,
            is_voter: true,
            is_fit: Some(true),
            is_old: false,
            has_readers: id == 1,
            choice: None,
        };
        (1..=count).map(voter).collect()
    }

    /// Returns the roles for a member that cannot reach the `hidden` ones, and lets it adopt the choice.
    fn ask(all: &mut [Seen], asked: NodeId, hidden: &[NodeId]) -> Roles {
        let index = asked as usize - 1;
        let mut others = all.to_vec();
        let own = others.remove(index);
        for other in others.iter_mut().filter(|it| hidden.contains(&it.id)) {
            other.is_fit = Some(false);
            other.choice = None;
        }

        let roles = Roles::decide(own, &others);
        all[index].choice = roles.choice;
        roles
    }

    #[test]
    fn all_members_agree_and_replace_only_a_master_that_has_failed() {
        // Bit `n` of a set is for member `n + 1`.
        let is_in = |set: u32, id: NodeId| (set >> (id - 1)) & 1 == 1;
        let majorities = || (0..32_u32).filter(|set| set.count_ones() >= 3);

        for (before, after) in majorities().flat_map(|set| majorities().map(move |it| (set, it))) {
            let mut all = voters(5);
            let [first, second] = [before, after].map(|fit| {
                for voter in &mut all {
                    voter.is_fit = Some(is_in(fit, voter.id));
                }

                let roles = ask(&mut all, 1, &[]);
                assert!((2..=5).all(|id| ask(&mut all, id, &[]) == roles));

                let (master, replica) = (roles.master.unwrap(), roles.replica.unwrap());
                assert!(is_in(fit, master) && is_in(fit, replica));
                assert_eq!(roles.master_of(master), None);
                assert_eq!(roles.master_of(replica), Some(master));
                master
            });
            assert_eq!(first == second, is_in(after, first));
        }
    }

    #[test]
    fn the_first_sentinel_that_is_asked_names_another_member() {
        for (first, master) in [(1, 3), (2, 3), (3, 2)] {
            let mut all = voters(3);
            let named = [first, 1, 2, 3].map(|id| ask(&mut all, id, &[]).master);
            assert_eq!(named, [Some(master); 4]);
        }
    }

    #[test]
    fn neither_a_late_answer_nor_a_minority_replaces_the_master() {
        let mut all = voters(5);
        assert_eq!(ask(&mut all, 1, &[]).master, Some(5));

        all[4].is_fit = None;
        assert_eq!(ask(&mut all, 1, &[]).master, Some(5));

        assert_eq!(ask(&mut all, 1, &[3, 4, 5]).master, Some(2));
        assert_eq!(ask(&mut all, 1, &[]).master, Some(5));
    }

    #[test]
    fn members_that_cannot_reach_each_other_agree_on_a_third_one() {
        let mut all = voters(3);
        let mut round = || {
            [(1, &[][..]), (2, &[3]), (3, &[2])]
                .map(|(id, hidden)| ask(&mut all, id, hidden).master)
        };
        round();
        round();
        assert_eq!([round(), round()], [[Some(1); 3]; 2]);
    }

    #[test]
    fn the_replica_of_an_old_member_stays_the_replica() {
        let mut all = voters(3);
        all[0].is_old = true;
        all[2].choice = Some(RedisMaster { epoch: 0, id: 3 });
        let roles = ask(&mut all, 2, &[]);
        assert_eq!((roles.master, roles.replica), (Some(2), Some(3)));

        let roles = ask(&mut all, 2, &[3]);
        assert_eq!((roles.master, roles.replica), (Some(1), Some(2)));
    }

    #[test]
    fn the_replica_reports_a_master_without_readers() {
        let mut all = voters(3);
        assert_eq!(ask(&mut all, 2, &[]).master_of(2), Some(3));

        all[0].has_readers = false;
        assert_eq!(ask(&mut all, 2, &[]).master_of(2), None);
    }
}
