//! The next step towards the membership that the target roles describe.
//!
//! The step depends only on a [`ClusterView`], and the target roles are part of the membership. So one leader completes
//! what another has begun. A step is one membership change:
//!
//! - First comes the end of a joint configuration that a dead leader left.
//! - A replacement that has caught up gets its vote in the step that removes the old member. If that is the leader, it
//!   hands leadership over before.
//! - All other learners that have caught up are promoted together.
//! - Last, a spare takes the vote of a member that has been [away](super::absence) for too long. The two swap their
//!   target roles in the entry that begins the change, so the next leader only has a joint configuration to end.
//!
//! So no step needs more members than the memberships before and after it. For example, 1 and 2 are a majority all the
//! way from {1, 2, 3} to {1, 2, 4}. They would be no majority of {1, 2, 3, 4}.
//!
//! A step waits if no majority of the voters after it would acknowledge entries.

use std::collections::{BTreeMap, BTreeSet};

use common::Error;

use crate::types::{LogId, MemberInfo, TargetRole, majority::quorum};

/// The leader's view of the members.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterView {
    /// The log entry with the membership. A change fails if there is another one by then.
    pub(super) version: Option<LogId>,
    /// The id of this member, which leads.
    pub(super) me: u64,
    /// One set of voters. A joint configuration has two: first the old voters, then the new ones.
    pub(super) configs: Vec<BTreeSet<u64>>,
    /// The voters and the learners.
    pub(super) members: BTreeMap<u64, MemberInfo>,
    /// The members that have replied lately and have not lost their logs, and the leader.
    pub(super) alive: BTreeSet<u64>,
    /// The other members that are fit to vote, and whose logs are nearly as long as the leader's. A learner needs this to get a vote.
    pub(super) caught_up: BTreeSet<u64>,
    /// The members that count for a quorum: they store entries in time, and their disks have room. This may include the
    /// leader.
    pub(super) acknowledging: BTreeSet<u64>,
    /// The voters that have been away for so long that a spare may take over.
    pub(super) overdue: BTreeSet<u64>,
}

/// What the leader does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MembershipStep {
    /// Leaves the joint configuration. Members that lose their vote stay as learners if `stay`.
    Finish { stay: bool },
    /// Makes learners voters.
    Promote { ids: BTreeSet<u64> },
    /// Removes the member `of`, and makes its replacement `by` a voter.
    Replace { of: u64, by: u64 },
    /// Makes the spare `by` a voter, and the voter `of` a spare.
    TakeOver { of: u64, by: u64 },
    /// Hands leadership over, because the next step removes the leader, or it has no vote.
    HandOver,
}

impl ClusterView {
    /// Returns the voters, or the new voters during a change.
    pub(super) fn voters(&self) -> BTreeSet<u64> {
        self.configs.last().cloned().unwrap_or_default()
    }

    /// Returns whether these `voters` could commit an entry now.
    pub(super) fn majority_acknowledges(&self, voters: &BTreeSet<u64>) -> bool {
        voters.intersection(&self.acknowledging).count() >= quorum(voters.len())
    }

    /// Returns whether all members have their target roles and reply. Then there is nothing to do.
    pub(super) fn is_settled(&self) -> bool {
        let voters = self.voters();
        self.configs.len() == 1
            && self.members.iter().all(|(id, info)| {
                let has_role = info.target.is_to_vote() == voters.contains(id);
                has_role && self.replaced_by(*id).is_none() && self.alive.contains(id)
            })
    }

    /// Returns the members that lose their vote in the current change.
    pub(super) fn leaving(&self) -> BTreeSet<u64> {
        let old_and_new = self.configs.iter().flatten().copied();
        old_and_new
            .filter(|id| !self.voters().contains(id))
            .collect()
    }

    /// Returns the next step, unless there is none or it must wait.
    pub(super) fn next(&self) -> Option<MembershipStep> {
        // Finish a joint configuration. The members that lose their vote stay if all of them are to be learners or spares.
        if self.configs.len() > 1 {
            let is_demoted = |id: &u64| !self.members[id].target.is_to_vote();
            let stay = self.leaving().iter().all(is_demoted);
            return Some(MembershipStep::Finish { stay });
        }

        // A leader without a vote hands over. It may have won an election during its demotion, and completed the change.
        // openraft then keeps it as the leader.
        if self.members.contains_key(&self.me) && !self.voters().contains(&self.me) {
            return Some(MembershipStep::HandOver);
        }

        self.next_replacement()
            .or_else(|| self.next_promotion())
            .or_else(|| self.next_takeover())
    }

    /// Returns the old member that is being replaced by the member `id`. If 4 is to replace 3, `replaced_by(4)` is 3.
    ///
    /// Returns `None` once the old member is removed, although `id` may still have the target role of a replacement.
    pub(super) fn replaced_by(&self, id: u64) -> Option<u64> {
        match self.members.get(&id)?.target {
            TargetRole::Replacement { of } if self.members.contains_key(&of) => Some(of),
            _ => None,
        }
    }

    /// Returns the members that are to replace the member `old`.
    pub(super) fn replacements_of(&self, old: u64) -> impl Iterator<Item = u64> {
        let ids = self.members.keys().copied();
        ids.filter(move |id| self.replaced_by(*id) == Some(old))
    }

    /// Returns the spares that have caught up, and would count for a quorum.
    pub(super) fn ready_spares(&self) -> impl Iterator<Item = u64> {
        let spares = self
            .members
            .iter()
            .filter(|(_, info)| info.target.is_spare());
        let ids = spares.map(|(id, _)| *id);
        ids.filter(|id| self.is_ready_to_vote(*id) && self.acknowledging.contains(id))
    }

    fn is_ready_to_vote(&self, id: u64) -> bool {
        self.caught_up.contains(&id) && self.alive.contains(&id)
    }

    /// Returns the step for the first replacement that can go ahead.
    fn next_replacement(&self) -> Option<MembershipStep> {
        let voters = self.voters();
        self.members.keys().find_map(|&new_id| {
            let old_id = self.replaced_by(new_id)?;

            // Wait until the replacement has caught up, unless it votes already.
            if !voters.contains(&new_id) && !self.is_ready_to_vote(new_id) {
                return None;
            }

            let mut voters_after = voters.clone();
            voters_after.insert(new_id);
            voters_after.remove(&old_id);

            // A leader does not remove itself. It hands over, and its successor takes the step.
            let step = if old_id != self.me {
                MembershipStep::Replace {
                    of: old_id,
                    by: new_id,
                }
            } else if voters.len() > 1 {
                MembershipStep::HandOver
            } else {
                // The only voter can hand over to nobody but its replacement, so that one votes first.
                let ids = BTreeSet::from([new_id]);
                MembershipStep::Promote { ids }
            };
            self.majority_acknowledges(&voters_after).then_some(step)
        })
    }

    /// Returns the promotion of the learners that are ready, and replace nobody.
    fn next_promotion(&self) -> Option<MembershipStep> {
        let voters = self.voters();
        let waiting = self.members.iter().filter(|(id, info)| {
            let is_to_vote = info.target.is_to_vote() && self.replaced_by(**id).is_none();
            is_to_vote && !voters.contains(id) && self.is_ready_to_vote(**id)
        });
        let ready = BTreeSet::from_iter(waiting.map(|(id, _)| *id));

        // Promote all of them if a majority would still acknowledge. Otherwise leave out those that do not acknowledge,
        // so that they do not hold the others back.
        let acknowledging = &ready & &self.acknowledging;
        let voters_with = |ids: &BTreeSet<u64>| -> BTreeSet<u64> { &voters | ids };
        let is_possible =
            |ids: &BTreeSet<u64>| !ids.is_empty() && self.majority_acknowledges(&voters_with(ids));
        let ids = [ready, acknowledging].into_iter().find(is_possible)?;
        Some(MembershipStep::Promote { ids })
    }

    /// Returns the takeover of the first voter that is overdue.
    fn next_takeover(&self) -> Option<MembershipStep> {
        // A change that an operator has begun comes first. A newcomer that is down must not hold up all others, though.
        let voters = self.voters();
        let mut learners = self.members.iter().filter(|(id, _)| !voters.contains(id));
        if learners.any(|(id, info)| info.target.is_to_vote() && self.alive.contains(id)) {
            return None;
        }

        let mut overdue = self.overdue.iter().copied();
        let of = overdue.find(|id| self.replacements_of(*id).next().is_none())?;
        let by = self.ready_spares().next()?;

        // The joint configuration needs both majorities. The new one follows from the old one, because the spare counts.
        self.majority_acknowledges(&voters)
            .then_some(MembershipStep::TakeOver { of, by })
    }

    /// Panics if a step would give a vote to a member that must not have one.
    pub(super) fn assert_allowed(&self, step: &MembershipStep) {
        let voters = self.voters();
        let (newcomers, is_takeover) = match step {
            MembershipStep::Finish { .. } | MembershipStep::HandOver => return,
            MembershipStep::Promote { ids } => (ids.clone(), false),
            MembershipStep::Replace { by, .. } => (BTreeSet::from([*by]), false),
            MembershipStep::TakeOver { of, by } => {
                debug_assert!(
                    voters.contains(of) && !self.alive.contains(of),
                    "only an absent voter loses its vote"
                );
                (BTreeSet::from([*by]), true)
            }
        };

        assert_eq!(
            self.configs.len(),
            1,
            "a change must end before the next begins"
        );
        for id in newcomers.difference(&voters) {
            assert!(
                self.caught_up.contains(id),
                "a member must catch up before it votes"
            );
            let target = self.members[id].target;
            let may_vote = if is_takeover {
                target.is_spare()
            } else {
                target.is_to_vote()
            };
            debug_assert!(may_vote, "a {target:?} gets no vote by {step:?}");
        }
    }

    pub(super) fn member(&self, id: u64) -> Result<&MemberInfo, Error> {
        self.members.get(&id).ok_or(Error::MemberNotFound { id })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Applies a step. If the leader dies in the middle, a joint configuration remains.
    fn apply(situation: &mut ClusterView, step: &MembershipStep, die_in_the_middle: bool) {
        situation.assert_allowed(step);
        let before = situation.voters();
        let mut after = before.clone();
        match step {
            MembershipStep::Finish { stay } => {
                for id in situation.leaving() {
                    if !stay {
                        situation.members.remove(&id);
                    }
                }
                situation.configs = vec![after];
                return;
            }
            MembershipStep::Promote { ids } => after.extend(ids),
            MembershipStep::Replace { of, by } => {
                after.insert(*by);
                after.remove(of);
                situation.members.get_mut(by).unwrap().target = TargetRole::Voter;
                if !before.contains(of) {
                    situation.members.remove(of);
                }
            }
            MembershipStep::TakeOver { of, by } => {
                after.insert(*by);
                after.remove(of);
                situation.members.insert(*by, info(TargetRole::Voter));
                situation.members.insert(*of, info(SPARE));
            }
            MembershipStep::HandOver => {
                let mut others = before.intersection(&situation.alive);
                let other = others.find(|id| **id != situation.me);
                situation.me = *other.expect("another member can lead");
                return;
            }
        }
        situation.configs = vec![before.clone(), after.clone()];
        situation.overdue.retain(|id| after.contains(id));
        if die_in_the_middle {
            let others = before.union(&after).copied();
            let other = others.filter(|id| situation.alive.contains(id)).last();
            situation.me = other.expect("a majority is alive");
            return;
        }
        let leaving = situation.leaving();
        let stays = |id: &u64, info: &MemberInfo| !leaving.contains(id) || info.target.is_spare();
        situation.members.retain(|id, info| stays(id, info));
        situation.configs = vec![after];
    }

    const SPARE: TargetRole = TargetRole::Spare(None);

    fn info(target: TargetRole) -> MemberInfo {
        MemberInfo {
            target,
            ..MemberInfo::default()
        }
    }

    fn situations() -> impl Strategy<Value = ClusterView> {
        let target = prop_oneof![
            3 => Just(TargetRole::Voter),
            1 => Just(TargetRole::Learner),
            2 => Just(SPARE),
            1 => (1..=6_u64).prop_map(|of| TargetRole::Replacement { of }),
        ];
        let each = (target, any::<bool>(), any::<bool>(), any::<bool>());
        proptest::collection::vec(each, 2..=6).prop_map(|all| {
            let mut voters = BTreeSet::new();
            let mut situation = ClusterView {
                me: 1,
                alive: BTreeSet::from([1]),
                acknowledging: BTreeSet::from([1]),
                ..ClusterView::default()
            };
            for (id, (mut target, votes, alive, caught_up)) in (1..).zip(all) {
                if votes || id == 1 {
                    voters.insert(id);
                }
                if alive {
                    situation.alive.insert(id);
                    situation.acknowledging.insert(id);
                }
                if caught_up && alive {
                    situation.caught_up.insert(id);
                }
                // A demotion changes target role and vote together, and no member replaces itself.
                let is_voter = voters.contains(&id);
                if target == (TargetRole::Replacement { of: id })
                    || is_voter && !target.is_to_vote()
                {
                    target = TargetRole::Voter;
                }
                situation.members.insert(id, info(target));
            }
            situation.overdue = &voters - &situation.alive;
            situation.configs.push(voters);
            situation
        })
    }

    proptest! {
        #[test]
        fn the_steps_end_and_keep_a_majority(
            mut situation in situations(),
            deaths in proptest::collection::vec(any::<bool>(), 40),
        ) {
            let began = situation.voters();
            prop_assume!(situation.majority_acknowledges(&began));
            let mut deaths = deaths.into_iter();
            let mut last = None;
            for _ in 0..40 {
                last = situation.next();
                let Some(step) = &last else { break };
                apply(&mut situation, step, deaths.next().unwrap_or(false));
                for voters in &situation.configs {
                    prop_assert!(situation.majority_acknowledges(voters), "{step:?}: {situation:?}");
                    for voter in voters {
                        prop_assert!(situation.members.contains_key(voter), "{step:?}");
                    }
                }
                for id in situation.voters().difference(&began) {
                    prop_assert!(situation.caught_up.contains(id), "{step:?}");
                }
            }
            prop_assert_eq!(last, None);
        }
    }

    fn three(fourth: TargetRole) -> ClusterView {
        let targets = [
            TargetRole::Voter,
            TargetRole::Voter,
            TargetRole::Voter,
            fourth,
        ];
        ClusterView {
            version: None,
            me: 1,
            configs: vec![BTreeSet::from([1, 2, 3])],
            members: (1..).zip(targets.map(info)).collect(),
            alive: BTreeSet::from([1, 2, 3, 4]),
            caught_up: BTreeSet::from([4]),
            acknowledging: BTreeSet::from([1, 2, 3, 4]),
            overdue: BTreeSet::new(),
        }
    }

    /// Like [`three`], but the third voter has been away for too long.
    fn third_is_overdue(fourth: TargetRole) -> ClusterView {
        let mut situation = three(fourth);
        situation.alive.remove(&3);
        situation.acknowledging.remove(&3);
        situation.overdue.insert(3);
        situation
    }

    /// The steps until there is nothing left to do.
    fn steps(mut situation: ClusterView) -> Vec<MembershipStep> {
        let mut steps = Vec::new();
        while let Some(step) = situation.next() {
            apply(&mut situation, &step, false);
            steps.push(step);
        }
        steps
    }

    #[test]
    fn a_learner_is_promoted_when_it_has_caught_up_and_a_majority_acknowledges() {
        let mut situation = three(TargetRole::Voter);
        let promote = Some(MembershipStep::Promote { ids: [4].into() });
        assert_eq!(situation.next(), promote);
        situation.acknowledging.remove(&3);
        assert_eq!(situation.next(), promote, "three of four");
        situation.acknowledging.remove(&2);
        assert_eq!(situation.next(), None, "replies are not enough");
        situation.acknowledging.insert(2);
        situation.caught_up.clear();
        assert_eq!(situation.next(), None);
        assert_eq!(three(TargetRole::Learner).next(), None);
    }

    #[test]
    fn learners_that_are_ready_together_vote_together() {
        let mut situation = three(TargetRole::Voter);
        situation.members.insert(5, info(TargetRole::Voter));
        situation.alive.insert(5);
        situation.caught_up.insert(5);
        let ids = [4, 5].into();
        assert_eq!(steps(situation), [MembershipStep::Promote { ids }]);
    }

    #[test]
    fn after_an_interrupted_change_only_a_learner_or_a_spare_stays() {
        for (target, stay) in [
            (TargetRole::Learner, true),
            (SPARE, true),
            (TargetRole::Voter, false),
        ] {
            let mut situation = three(target);
            situation.configs.insert(0, [1, 2, 3, 4].into());
            assert_eq!(situation.leaving(), [4].into());
            assert_eq!(situation.next(), Some(MembershipStep::Finish { stay }));
        }
    }

    #[test]
    fn a_leader_that_has_completed_its_own_demotion_hands_over() {
        let mut situation = three(TargetRole::Learner);
        situation.configs.insert(0, [1, 2, 3, 4].into());
        situation.me = 4;

        let finish = MembershipStep::Finish { stay: true };
        assert_eq!(steps(situation), [finish, MembershipStep::HandOver]);
    }

    #[test]
    fn a_replacement_that_votes_already_need_not_catch_up_again() {
        let mut situation = three(TargetRole::Replacement { of: 3 });
        situation.configs[0].insert(4);
        situation.caught_up.clear();
        assert_eq!(steps(situation), [MembershipStep::Replace { of: 3, by: 4 }]);
    }

    #[test]
    fn a_replacement_does_not_vote_beside_the_member_that_it_replaces() {
        // Only the member that leaves would make a majority.
        let mut situation = three(TargetRole::Replacement { of: 3 });
        situation.configs = vec![[1, 3].into()];
        situation.members.remove(&2);
        situation.acknowledging = [1, 3].into();
        assert_eq!(situation.next(), None);
    }

    #[test]
    fn a_replacement_takes_one_step() {
        let mut situation = three(TargetRole::Replacement { of: 3 });
        situation.alive.remove(&3);
        situation.acknowledging.remove(&3);
        assert_eq!(steps(situation), [MembershipStep::Replace { of: 3, by: 4 }]);
    }

    #[test]
    fn only_a_spare_that_counts_takes_over_and_only_from_an_overdue_voter() {
        let takeover = MembershipStep::TakeOver { of: 3, by: 4 };
        assert_eq!(steps(third_is_overdue(SPARE)), [takeover]);
        assert_eq!(third_is_overdue(TargetRole::Learner).next(), None);

        let obstacles: [fn(&mut ClusterView); 4] = [
            |situation| situation.overdue.clear(),
            |situation| situation.caught_up.clear(),
            |situation| situation.acknowledging = [1, 2].into(),
            |situation| situation.acknowledging = [1, 4].into(),
        ];
        for obstacle in obstacles {
            let mut situation = third_is_overdue(SPARE);
            obstacle(&mut situation);
            assert_eq!(situation.next(), None, "{situation:?}");
        }
    }

    #[test]
    fn a_takeover_waits_for_the_change_of_an_operator() {
        let takes_over = |newcomer, is_up| {
            let mut situation = third_is_overdue(SPARE);
            situation.members.insert(5, info(newcomer));
            if is_up {
                situation.alive.insert(5);
            }
            situation.next().is_some()
        };

        assert!(!takes_over(TargetRole::Voter, true));
        assert!(!takes_over(TargetRole::Replacement { of: 3 }, false));
        assert!(takes_over(TargetRole::Voter, false));
        assert!(takes_over(TargetRole::Learner, true));
    }

    #[test]
    fn a_leader_hands_over_before_it_is_replaced() {
        let promote = |id| MembershipStep::Promote { ids: [id].into() };
        let replace = |by| MembershipStep::Replace { of: 1, by };
        let situation = three(TargetRole::Replacement { of: 1 });
        assert_eq!(steps(situation), [MembershipStep::HandOver, replace(4)]);

        let alone = ClusterView {
            version: None,
            me: 1,
            configs: vec![BTreeSet::from([1])],
            members: BTreeMap::from([
                (1, info(TargetRole::Voter)),
                (2, info(TargetRole::Replacement { of: 1 })),
            ]),
            alive: BTreeSet::from([1, 2]),
            caught_up: BTreeSet::from([2]),
            acknowledging: BTreeSet::from([1, 2]),
            overdue: BTreeSet::new(),
        };
        assert_eq!(
            steps(alone),
            [promote(2), MembershipStep::HandOver, replace(2)]
        );
    }
}
