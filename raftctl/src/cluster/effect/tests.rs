use common::types::{MemberStatus, Role};

use super::*;
use crate::cluster::tests::{member, status, survey};

/// `voters` members led by n1; the last `down` of them do not answer.
fn cluster(voters: u64, down: u64) -> Survey {
    let members: Vec<_> = (1..=voters).map(member).collect();
    let up: Vec<MemberStatus> = (1..=voters - down)
        .map(|id| {
            let role = if id == 1 {
                Role::Leader
            } else {
                Role::Follower
            };
            MemberStatus {
                members: members.clone(),
                ..status(id, role, Some(1))
            }
        })
        .collect();
    let down: Vec<u64> = (voters - down + 1..=voters).collect();
    survey(up, &down)
}

fn effect(change: impl Fn(&Survey) -> Change<'_>, survey: &Survey) -> Effect {
    Effect::of(change(survey), survey)
}

fn removes(id: u64) -> impl Fn(&Survey) -> Change<'_> {
    move |survey| Change::Remove(survey.member(id).unwrap())
}

fn adds(_: &Survey) -> Change<'_> {
    Change::Add { learner: false }
}

#[test]
fn a_fourth_voter_raises_the_quorum_and_tolerates_no_more() {
    let effect = effect(adds, &cluster(3, 0));
    assert_eq!(
        effect.to_string(),
        "voters 3 -> 4, quorum 2 -> 3, tolerates 1 -> 1"
    );
    assert_eq!(
        effect.warnings,
        ["4 voters tolerate no more failures than 3"]
    );
    assert!(!effect.breaks_quorum());
}

#[test]
fn the_replacement_of_a_learner_adds_no_voter() {
    let mut survey = cluster(3, 0);
    let learner = &mut survey.members[2].member;
    (learner.voter, learner.stays_learner) = (false, true);
    let effect = effect(|all| Change::Replace(all.member(3).unwrap()), &survey);
    assert_eq!(effect.before, effect.after);
}

#[test]
fn a_fifth_voter_and_a_learner_need_no_warning() {
    let fifth = effect(adds, &cluster(4, 0));
    assert_eq!(
        fifth.to_string(),
        "voters 4 -> 5, quorum 3 -> 3, tolerates 1 -> 2"
    );
    assert!(fifth.warnings.is_empty());
    let learner = effect(|_| Change::Add { learner: true }, &cluster(4, 0));
    assert_eq!(
        learner.to_string(),
        "voters 4 -> 4, quorum 3 -> 3, tolerates 1 -> 1"
    );
    assert!(learner.warnings.is_empty(), "the four were there before");
}

#[test]
fn adding_a_member_while_another_is_down_suggests_replace() {
    let effect = effect(adds, &cluster(3, 1));
    assert_eq!(
        effect.to_string(),
        "voters 3 -> 4, quorum 2 -> 3, tolerates 0 -> 0"
    );
    assert_eq!(
        effect.warnings[..2],
        [
            "n3 cannot acknowledge writes but still counts: with 3 of 4 voters, the cluster tolerates 0 failures",
            "to replace n3 with the new node, use `raftctl members replace n3 HOST:PORT`"
        ]
    );
}

#[test]
fn removing_voters_down_to_two_or_one_causes_a_warning() {
    let two = effect(removes(3), &cluster(3, 0));
    assert_eq!(
        two.to_string(),
        "voters 3 -> 2, quorum 2 -> 2, tolerates 1 -> 0"
    );
    assert_eq!(two.warnings, ["two voters tolerate no failure"]);
    let one = effect(removes(2), &cluster(2, 0));
    assert_eq!(
        one.warnings,
        ["one voter tolerates no failure, and has the only copy"]
    );
    assert!(!one.breaks_quorum());
}

#[test]
fn only_removing_a_healthy_member_risks_the_quorum() {
    let cluster = cluster(3, 1);
    let dead = effect(removes(3), &cluster);
    assert!(dead.after.acknowledging == 2 && !dead.breaks_quorum());
    let alive = effect(removes(2), &cluster);
    assert!(alive.after.acknowledging == 1 && alive.breaks_quorum());
}

#[test]
fn removing_the_only_voter_breaks_the_quorum() {
    let effect = effect(removes(1), &cluster(1, 0));
    assert_eq!(
        effect.to_string(),
        "voters 1 -> 0, quorum 1 -> 0, tolerates 0 -> 0"
    );
    assert!(effect.breaks_quorum());
}

#[test]
fn a_removed_leader_hands_over_first() {
    let effect = effect(removes(1), &cluster(5, 0));
    assert_eq!(
        effect.warnings[0],
        "n1 leads: it hands leadership over first"
    );
}

#[test]
fn numbers_hold_for_every_cluster_and_change() {
    for voters in 1..=9_u64 {
        for down in 0..=(voters - 1) / 2 {
            let cluster = cluster(voters, down);
            for id in 1..=voters {
                let effect = effect(removes(id), &cluster);
                let after = effect.after;
                assert_eq!(after.voters + 1, cluster.voters);
                if after.voters > 0 {
                    assert!(after.quorum * 2 > after.voters);
                    assert!((after.quorum - 1) * 2 <= after.voters);
                }
                let gone_is_down = id > voters - down;
                let up = voters - down - u64::from(!gone_is_down);
                assert_eq!(after.acknowledging as u64, up);
                assert_eq!(
                    effect.breaks_quorum(),
                    after.acknowledging < after.quorum.max(1),
                    "{voters} voters, {down} down, n{id} goes"
                );
            }
        }
    }
}
