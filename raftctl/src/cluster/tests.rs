use common::{
    Error,
    protocol::Descent,
    types::{Formats, Lag, Role},
};

use super::{
    ask::{Reply, assemble_after, remark_on_relayed},
    *,
};

pub(crate) fn member(id: u64) -> Member {
    Member {
        id,
        name: format!("n{id}"),
        voter: true,
        stays_learner: false,
        replaces: None,
        client_address: format!("127.0.0.1:742{id}"),
        peer_address: format!("127.0.0.1:752{id}"),
    }
}

pub(crate) fn status(id: u64, role: Role, leader: Option<u64>) -> MemberStatus {
    let Member {
        name,
        client_address,
        peer_address,
        ..
    } = member(id);
    MemberStatus {
        cluster_id: "c0ffee".to_owned(),
        id,
        name,
        role,
        term: 7,
        leader,
        last_log: 1_284_913,
        commit: 1_284_913,
        applied: 1_284_913,
        snapshot: 0,
        purged: 0,
        store: "memory".to_owned(),
        durable: true,
        client_address,
        peer_address,
        version: "0.1.0".to_owned(),
        uptime: Duration::from_secs(60),
        log_bytes: 1,
        state_bytes: 2,
        fsync_p99: Duration::from_micros(300),
        since_leader: None,
        ready: true,
        read_only: None,
        disk: None,
        transfers: Vec::new(),
        lags: Vec::new(),
        formats: Formats::default(),
        since_quorum: (role == Role::Leader).then_some(Duration::from_millis(50)),
        alarms: Vec::new(),
        notices: Vec::new(),
        members: vec![member(1), member(2), member(3)],
    }
}

fn notices(survey: &Survey) -> Vec<String> {
    let findings = survey.findings().into_iter();
    let notices = findings.filter(|finding| finding.problem.severity == Severity::Notice);
    notices.map(|notice| notice.problem.message).collect()
}

/// Surveys members that each report some problems.
fn troubled(mut reports: Vec<(MemberStatus, Vec<Problem>)>, down: &[u64]) -> Survey {
    for (status, problems) in &mut reports {
        status.describe(problems);
    }
    let statuses = reports.iter().map(|(status, _)| status.clone());
    let mut survey = survey(statuses.collect(), down);

    for (status, problems) in reports {
        let mut details = MemberDetails::default();
        details.problems = problems;
        survey.add_details(&status, &details);
    }
    survey
}

/// The replies of these members at their own addresses.
pub(crate) fn survey(statuses: Vec<MemberStatus>, down: &[u64]) -> Survey {
    let mut replies: Vec<Reply> = statuses
        .into_iter()
        .map(|status| (status.client_address.clone(), Ok(status)))
        .collect();
    replies.extend(down.iter().map(|id| {
        let reason = "Connection refused".to_owned();
        (
            member(*id).client_address,
            Err(NoReport::Failed(Error::Unreachable { reason })),
        )
    }));
    assemble_after(None, replies, Duration::ZERO).unwrap()
}

pub(super) fn all_well() -> Vec<MemberStatus> {
    vec![
        status(2, Role::Leader, Some(2)),
        status(1, Role::Follower, Some(2)),
        status(3, Role::Follower, Some(2)),
    ]
}

#[test]
fn three_responding_members_are_healthy() {
    let survey = survey(all_well(), &[]);
    assert_eq!(survey.worst(), Severity::Notice);
    assert_eq!(survey.leader.as_ref().unwrap().name, "n2");
    assert_eq!(
        (survey.voters_up, survey.voters, survey.quorum()),
        (3, 3, 2)
    );
    let ids: Vec<u64> = survey.members.iter().map(|seen| seen.member.id).collect();
    assert_eq!(ids, [1, 2, 3]);
    assert!(survey.remarks.is_empty());
}

#[test]
fn a_dead_replacement_stands_for_its_original() {
    let mut statuses = all_well();
    for status in &mut statuses {
        status.members.push(Member {
            voter: false,
            replaces: Some(3),
            ..member(4)
        });
    }
    let returned = survey(statuses, &[4]);

    let advice = returned.problems().next().unwrap().problem.to_string();
    assert!(
        advice.ends_with("`raftctl members remove id:4`"),
        "{advice}"
    );
    let again = effect::Change::Replace(returned.member(4).unwrap());
    assert_eq!(effect::Effect::of(again, &returned).after.voters, 3);
    let promotion = effect::Change::Promote(returned.member(4).unwrap());
    assert_eq!(effect::Effect::of(promotion, &returned).after.voters, 3);
}

#[test]
fn a_change_in_progress_needs_the_next_voters_too() {
    let mut statuses = all_well();
    statuses.pop();
    for status in &mut statuses {
        (status.role, status.leader) = (Role::Candidate, None);
        status.members.push(Member {
            voter: false,
            ..member(4)
        });
    }
    let mut details = MemberDetails::default();
    details.next_voters = vec![1, 2, 3, 4];

    let mut stuck = survey(statuses.clone(), &[3, 4]);
    for status in &statuses {
        stuck.add_details(status, &details);
    }
    let first = stuck.problems().next().unwrap().problem.to_string();
    let expected = "a change of the members is in progress: 2 of 4 new voters up, 3 needed; start n3, n4 again";
    assert!(first.starts_with(expected), "{first}");
    assert!(!stuck.has_quorum());
}

#[test]
fn a_broken_link_is_a_problem_unless_its_end_is_down() {
    let mut details = MemberDetails::default();
    details.unreachable_voters = vec![(3, "127.0.0.1:7523".to_owned())];
    let mut all = survey(all_well(), &[]);
    all.add_details(&all_well()[1], &details);
    assert_eq!(all.reasons(), ["n1 cannot connect to n3 at 127.0.0.1:7523"]);
    assert_eq!(all.counts().tolerates, 0);
    let mut two = survey(all_well()[..2].to_vec(), &[3]);
    two.add_details(&all_well()[1], &details);
    assert_eq!(two.reasons().len(), 1);
}

#[test]
fn a_member_that_is_down_is_still_there_and_degrades() {
    let mut answers = all_well();
    answers.pop();
    let survey = survey(answers, &[3]);
    let down = &survey.members[2];
    assert_eq!(down.health, Health::Unreachable);
    assert_eq!(down.detail(), "Connection refused");
    assert!(survey.has_quorum());
    assert_eq!(survey.worst(), Severity::Problem);
    assert_eq!(survey.reasons(), ["n3 unreachable (Connection refused)"]);
}

#[test]
fn one_of_three_members_is_no_quorum_even_if_it_leads() {
    let mut leader = status(2, Role::Leader, Some(2));
    leader.since_quorum = Some(Duration::from_secs(2));
    let survey = survey(vec![leader], &[1, 3]);
    let (verdict, reasons) = (survey.worst(), survey.reasons());
    assert_eq!(verdict, Severity::Outage);
    assert_eq!(reasons[0], "1 of 3 voters up, 2 needed");
}

#[test]
fn members_that_only_this_client_cannot_reach_are_no_outage() {
    // The leader hears from a majority, or a follower hears from the leader.
    let mut follower = status(1, Role::Follower, Some(2));
    follower.since_leader = Some(Duration::from_millis(40));
    for (known, silent) in [
        (status(2, Role::Leader, Some(2)), [1, 3]),
        (follower, [2, 3]),
    ] {
        let survey = survey(vec![known], &silent);
        assert!(survey.has_quorum());
        assert_eq!(survey.leader.as_ref().unwrap().id, 2);
        assert_eq!(survey.worst(), Severity::Problem);
    }
}

#[test]
fn no_hint_destroys_data() {
    let lost = survey(vec![status(1, Role::Candidate, None)], &[2, 3]);
    let mut removed = all_well();
    for status in &mut removed[..2] {
        status.members.pop();
    }
    removed[2].term = 6;
    for survey in [lost, survey(removed, &[])] {
        let hints = Vec::from_iter(
            survey
                .findings()
                .into_iter()
                .filter_map(|it| it.problem.remedy),
        );
        assert!(!hints.is_empty());
        for help in hints {
            for harm in ["recover", "delete", "--force", "--yes"] {
                assert!(!help.contains(harm), "{help}");
            }
        }
    }
}

#[test]
fn a_leader_that_hears_no_majority_has_no_quorum() {
    let mut answers = all_well();
    answers[0].since_quorum = Some(Duration::from_secs(4));
    let survey = survey(answers, &[]);
    let (verdict, reasons) = (survey.worst(), survey.reasons());
    assert_eq!(verdict, Severity::Outage);
    assert_eq!(
        reasons,
        ["the leader has not heard from a majority for 4.0 s"]
    );
}

#[test]
fn an_election_is_seen_as_one() {
    let mut candidate = status(1, Role::Candidate, None);
    candidate.term = 8;
    let survey = survey(vec![candidate, status(3, Role::Follower, None)], &[2]);
    assert_eq!(survey.leader, None);
    assert_eq!(survey.term, 8);
    let (verdict, reasons) = (survey.worst(), survey.reasons());
    assert_eq!(verdict, Severity::Outage);
    assert_eq!(
        reasons,
        [
            "no leader",
            "n1 electing",
            "n2 unreachable (Connection refused)",
            "n3 electing"
        ]
    );
}

#[test]
fn a_leader_only_we_cannot_reach_still_leads() {
    let answers = vec![
        status(1, Role::Follower, Some(2)),
        status(3, Role::Follower, Some(2)),
    ];
    let survey = survey(answers, &[2]);
    assert_eq!(survey.leader.as_ref().unwrap().id, 2);
    assert_eq!(survey.worst(), Severity::Problem);
}

#[test]
fn of_two_leaders_the_one_with_the_later_term_counts() {
    let mut old = status(1, Role::Leader, Some(1));
    old.term = 6;
    old.applied -= 5000;
    let mut answers = all_well();
    answers[1] = old;
    let survey = survey(answers, &[]);
    assert_eq!(survey.leader.as_ref().unwrap().id, 2);
    assert_eq!(survey.term, 7);
    assert_eq!(survey.members[0].entries_behind, Some(5000));
    assert_eq!(survey.members[0].health, Health::CatchingUp);
}

#[test]
fn an_alarm_degrades() {
    let mut answers = all_well();
    answers[1].alarms = vec!["disk 95 % full".to_owned()];
    let survey = survey(answers, &[]);
    let (verdict, reasons) = (survey.worst(), survey.reasons());
    assert_eq!(verdict, Severity::Problem);
    assert_eq!(reasons, ["n1 alarm (disk 95 % full)"]);
}

#[test]
fn the_code_chooses_the_remedy_whatever_the_words_are() {
    let mut details = MemberDetails::default();
    details.problems = vec![
        Problem::new(ProblemCode::BackupFailed, "the disk of the backups is gone"),
        Problem::new(ProblemCode::MemoryFull, "no room"),
    ];
    let mut answers = all_well();
    answers[1].describe(&details.problems);
    let mut survey = survey(answers.clone(), &[]);
    survey.add_details(&answers[1], &details);
    let found = survey.findings().remove(0);
    assert_eq!(found.problem.code, ProblemCode::MemoryFull);
    assert_eq!(found.problem.remedy, details.problems[1].remedy);
    assert_eq!(found.causes, details.problems);
}

#[test]
fn a_notice_is_no_alarm_and_is_told_once() {
    let soon_full = |percent| {
        let message = format!("namespace x uses {percent} % of its max-keys");
        vec![Problem::new(ProblemCode::QuotaNearLimit, message)]
    };
    let mut reports = Vec::from_iter(all_well().into_iter().zip([85, 84, 84].map(soon_full)));
    let led = troubled(reports.clone(), &[]);
    assert_eq!(led.worst(), Severity::Notice);
    assert_eq!(notices(&led), ["namespace x uses 85 % of its max-keys"]);
    let led_from_afar = troubled(reports.split_off(1), &[2]);
    assert_eq!(
        notices(&led_from_afar),
        ["namespace x uses 84 % of its max-keys"]
    );
}

#[test]
fn a_node_of_another_cluster_at_the_address_of_a_member_is_named() {
    let mut all = all_well();
    all[2].cluster_id = "beef".to_owned();
    let id = all[2].id;
    let reply = |status: MemberStatus| (status.client_address.clone(), Ok(status));
    let replies: Vec<Reply> = all.into_iter().map(reply).collect();

    let survey = assemble_after(None, replies, Duration::ZERO).unwrap();
    let seen = survey.member(id).unwrap();
    assert!(matches!(seen.answer, Err(NoReport::Stranger)));
    assert_eq!(seen.detail(), "a node of another cluster responds there");
}

#[test]
fn a_majority_of_an_old_release_is_not_called_down() {
    let with_outdated = |outdated: &[u64]| {
        let reply = |status: MemberStatus| {
            let message = "too old".to_owned();
            let refusal = NoReport::Failed(Error::Incompatible { message });
            match outdated.contains(&status.id) {
                true => (status.client_address, Err(refusal)),
                false => (status.client_address.clone(), Ok(status)),
            }
        };
        let replies = all_well().into_iter().map(reply).collect();
        assemble_after(None, replies, Duration::ZERO).unwrap()
    };
    assert_eq!(with_outdated(&[3]).outdated_majority(), None);

    let survey = with_outdated(&[1, 2]);
    let problems = survey.problems().map(|finding| finding.problem);
    let outages = problems.filter(|problem| problem.severity == Severity::Outage);
    assert_eq!(
        Vec::from_iter(outages.map(|outage| outage.sentence())),
        [
            "most voters run an old release: n1, n2; stop them all, and start them with the current release"
        ]
    );
}

#[test]
fn a_member_reached_twice_counts_once_and_a_wrong_endpoint_is_told() {
    let mut replies: Vec<Reply> = vec![("localhost:7422".to_owned(), Ok(all_well().remove(0)))];
    replies.extend(
        all_well()
            .into_iter()
            .map(|status| (status.client_address.clone(), Ok(status))),
    );
    let reason = "Connection refused".to_owned();
    replies.push((
        "127.0.0.1:9".to_owned(),
        Err(NoReport::Failed(Error::Unreachable { reason })),
    ));
    let mut foreign = status(1, Role::Leader, Some(1));
    foreign.cluster_id = "beef".to_owned();
    replies.push(("other:7420".to_owned(), Ok(foreign)));
    let survey = assemble_after(None, replies, Duration::ZERO).unwrap();
    assert_eq!(survey.members.len(), 3);
    assert_eq!(survey.worst(), Severity::Notice);
    assert_eq!(
        survey.remarks,
        [
            "other:7420 belongs to another cluster (beef) and is ignored",
            "127.0.0.1:9 did not respond: Connection refused"
        ]
    );
}

#[test]
fn a_cluster_that_has_grown_from_an_old_image_is_kept_apart() {
    let mut statuses = all_well();
    let image = &mut statuses[1];
    (image.role, image.term) = (Role::Leader, 99);
    image.members[2].name = "another".to_owned();

    let parted = survey(statuses.clone(), &[]);
    assert_eq!(parted.rivals, [member(1).client_address]);
    assert_eq!(parted.leader.as_ref().unwrap().name, "n2");
    assert!(parted.find("another").is_err());
    assert!(parted.reasons()[0].contains("a second cluster"));

    // An addition that is not committed proves nothing.
    statuses[1].members[2].voter = false;
    statuses[1].last_log += 1;
    assert!(survey(statuses, &[]).rivals.is_empty());
}

#[test]
fn a_restored_member_replaces_a_cluster_without_a_majority() {
    let restored = MemberStatus {
        cluster_id: format!("{:032x}", Descent::descendant(0xc0ffee, 1 << 50)),
        members: vec![member(1)],
        ..status(1, Role::Leader, Some(1))
    };
    for (survivors, expected) in [(1, &*restored.cluster_id), (2, "c0ffee")] {
        let old = all_well().into_iter().take(survivors);
        let replies = old.chain([restored.clone()]).enumerate();
        let replies = replies.map(|(at, status)| (format!("host{at}:7420"), Ok(status)));
        assert_eq!(
            assemble_after(None, replies.collect(), Duration::ZERO)
                .unwrap()
                .cluster_id,
            expected
        );
    }
}

#[test]
fn members_that_wait_for_each_other_are_forming() {
    let forming = |id| MemberStatus {
        cluster_id: String::new(),
        id: 0,
        members: Vec::new(),
        commit: 0,
        applied: 0,
        term: 0,
        ..status(id, Role::Forming, None)
    };
    let survey = survey(vec![forming(1), forming(2)], &[]);
    assert_eq!(survey.members.len(), 2);
    let (verdict, reasons) = (survey.worst(), survey.reasons());
    assert_eq!(verdict, Severity::Outage);
    assert_eq!(
        reasons,
        ["the cluster is not formed yet", "n1 forming", "n2 forming"]
    );
    // A member of a formed cluster has the same role while it reads its data.
    let loading = MemberStatus {
        ready: false,
        ..forming(1)
    };
    let reasons = self::survey(vec![loading], &[]).reasons();
    assert_eq!(reasons[0], "no member that responds has finished its start");
}

/// A node without data at the address of a member. It waits to be added to a cluster.
pub(crate) fn empty_node(id: u64) -> MemberStatus {
    MemberStatus {
        cluster_id: String::new(),
        id: 0,
        members: Vec::new(),
        last_log: 0,
        commit: 0,
        applied: 0,
        term: 0,
        ..status(id, Role::Joining, None)
    }
}

/// The survey that follows `previous` if only one node responds.
pub(crate) fn survey_after(previous: &Survey, status: MemberStatus) -> Survey {
    let replies = vec![(status.client_address.clone(), Ok(status))];
    assemble_after(Some(previous), replies, Duration::ZERO).unwrap()
}

/// A cluster of one at the address of a member.
pub(crate) fn stray_node(id: u64, cluster_id: &str) -> MemberStatus {
    MemberStatus {
        cluster_id: cluster_id.to_owned(),
        members: vec![member(id)],
        ..status(id, Role::Leader, Some(id))
    }
}

/// The survey that follows `previous` if these nodes respond.
fn next_survey(previous: &Survey, statuses: Vec<MemberStatus>) -> Survey {
    let reply = |status: MemberStatus| -> Reply { (status.client_address.clone(), Ok(status)) };
    let replies = statuses.into_iter().map(reply).collect();
    assemble_after(Some(previous), replies, Duration::ZERO).unwrap()
}

#[test]
fn one_member_of_the_first_cluster_outweighs_a_stray_node() {
    let statuses = vec![stray_node(1, "decade"), status(3, Role::Candidate, None)];
    let after = next_survey(&survey(all_well(), &[]), statuses);

    assert_eq!(after.cluster_id, "c0ffee");
    assert!(!after.is_replaced());
    assert_eq!(after.reasons()[0], "1 of 3 voters up, 2 needed");
    let displaced = after.member(1).unwrap();
    assert!(matches!(displaced.answer, Err(NoReport::Stranger)));
}

#[test]
fn surveys_keep_asking_the_first_cluster_and_return_to_it() {
    let first = survey(all_well(), &[]);
    let asks_first_cluster = |later: &Survey| {
        let asked = Vec::from_iter(later.known_addresses().cloned());
        asked.starts_with(&first.addresses())
    };

    let replaced = survey_after(&first, stray_node(1, "decade"));
    assert_eq!(replaced.cluster_id, "decade");
    assert!(replaced.is_replaced());
    assert!(asks_first_cluster(&replaced));
    assert!(asks_first_cluster(&survey_after(&replaced, empty_node(1))));

    let statuses = vec![stray_node(1, "decade"), status(2, Role::Candidate, None)];
    let back = next_survey(&replaced, statuses);
    assert_eq!(back.cluster_id, "c0ffee");
    assert!(!back.is_replaced());
    assert!(!back.knows("decade"));
}

#[test]
fn a_cluster_that_has_replaced_the_first_also_outweighs_a_stray_node() {
    let successor = MemberStatus {
        cluster_id: "decade".to_owned(),
        ..status(3, Role::Candidate, None)
    };
    let replaced = survey_after(&survey(all_well(), &[]), successor.clone());

    let after = next_survey(&replaced, vec![stray_node(1, "facade"), successor]);
    assert_eq!(after.cluster_id, "decade");
    assert!(after.is_replaced());
}

#[test]
fn a_node_without_a_cluster_does_not_erase_the_previous_survey() {
    let before = survey(all_well(), &[]);
    let after = |status| survey_after(&before, status);

    let kept = after(empty_node(1));
    assert_eq!(kept.cluster_id, before.cluster_id);
    assert_eq!((kept.term, kept.commit), (before.term, before.commit));
    assert_eq!(kept.addresses(), before.addresses());
    assert_eq!(kept.reasons()[0], "0 of 3 voters up, 2 needed");

    // A member of another cluster does replace it.
    let replaced = after(MemberStatus {
        cluster_id: "decade".to_owned(),
        members: vec![member(1)],
        ..status(1, Role::Leader, Some(1))
    });
    assert_eq!(replaced.cluster_id, "decade");
    assert_eq!(replaced.voters, 1);
}

#[test]
fn a_forming_node_alone_shows_an_outage_and_no_upgrade() {
    let forming = MemberStatus {
        role: Role::Forming,
        ..empty_node(1)
    };
    let mut details = MemberDetails::default();
    details.supported_level = 5;

    let mut after = survey_after(&survey(all_well(), &[]), forming.clone());
    after.add_details(&forming, &details);
    assert!(after.member(1).unwrap().details.is_some());
    assert!(!after.upgrade().is_in_progress());
    assert_eq!(after.reasons()[0], "0 of 3 voters up, 2 needed");
}

#[test]
fn a_member_below_the_base_level_is_not_ready() {
    let reasons = |level, unfit: Option<&str>| {
        let mut details = MemberDetails::default();
        (details.level, details.unfit) = (level, unfit.map(str::to_owned));

        let mut cluster = survey(all_well(), &[]);
        cluster.add_details(&status(1, Role::Follower, Some(2)), &details);
        cluster.reasons()
    };
    assert_eq!(reasons(3, Some("serves no data")), ["n1 serves no data"]);

    // A member of 0.6 serves data at any level.
    assert!(reasons(3, None).is_empty());
    // Other findings judge a lag.
    assert!(reasons(5, Some("is behind")).is_empty());
}

#[test]
fn a_member_that_waits_for_disk_space_is_starting() {
    let waiting = MemberStatus {
        cluster_id: String::new(),
        id: 0,
        members: Vec::new(),
        ready: false,
        ..status(1, Role::Forming, None)
    };
    let problem = Problem::new(ProblemCode::WaitsForDisk, "waits for disk space to start");
    let survey = troubled(vec![(waiting, vec![problem])], &[]);
    let expected = [
        "no member that responds has finished its start",
        "n1 starting (waits for disk space to start)",
    ];
    assert_eq!(survey.reasons(), expected);
    let help = survey.findings().swap_remove(1).problem.remedy.unwrap();
    assert!(help.contains("free some space"), "{help}");
}

#[test]
fn a_secured_member_that_waits_for_disk_space_names_the_code() {
    let mut answers = all_well();
    let waiting = answers.remove(1);
    let mut survey = survey(answers, &[waiting.id]);

    let reason = format!("any words {}", ProblemCode::WaitsForDisk.tag());
    let seen = survey
        .members
        .iter_mut()
        .find(|seen| seen.member.id == waiting.id);
    seen.unwrap().answer = Err(NoReport::Other(reason));

    let found = survey.findings().remove(0);
    assert_eq!(found.problem.code, ProblemCode::WaitsForDisk);
}

#[test]
fn if_no_member_responds_every_attempt_is_named() {
    let reason = || "Connection refused".to_owned();
    let error = assemble_after(
        None,
        vec![
            (
                "a:1".to_owned(),
                Err(NoReport::Failed(Error::Unreachable { reason: reason() })),
            ),
            (
                "b:2".to_owned(),
                Err(NoReport::Failed(Error::Unreachable { reason: reason() })),
            ),
        ],
        Duration::ZERO,
    )
    .unwrap_err();
    assert_eq!(
        error.to_string(),
        "no member could be reached: a:1: Connection refused; b:2: Connection refused"
    );
}

fn leader_with(lags: Vec<Lag>) -> MemberStatus {
    MemberStatus {
        lags,
        ..status(2, Role::Leader, Some(2))
    }
}

fn lag(id: u64, matched: u64, behind: Duration) -> Lag {
    Lag {
        id,
        matched: Some(matched),
        behind,
        last_contact: Some(Duration::from_millis(20)),
    }
}

#[test]
fn the_time_behind_decides_who_lags() {
    let late = |entries: u64, behind| {
        let mut follower = status(1, Role::Follower, Some(2));
        follower.applied -= entries;
        let leader = leader_with(vec![lag(1, follower.applied, behind)]);
        survey(
            vec![leader, follower, status(3, Role::Follower, Some(2))],
            &[],
        )
        .members[0]
            .health
    };
    // Many entries within a moment are load, few for long are a fault.
    assert_eq!(late(20_000, Duration::from_millis(30)), Health::Ok);
    assert_eq!(late(3, Duration::from_secs(6)), Health::CatchingUp);
    assert_eq!(late(500_000, Duration::ZERO), Health::CatchingUp);
}

#[test]
fn only_voters_that_can_acknowledge_count_for_the_tolerance() {
    let tolerates = |change: fn(&mut MemberStatus, &mut Lag)| {
        let mut answers = all_well();
        let mut lags = [1, 3].map(|id| lag(id, answers[0].last_log, Duration::ZERO));
        change(&mut answers[1], &mut lags[0]);
        answers[0].lags = lags.into();
        let survey = survey(answers, &[]);
        assert!(survey.voters_up == 3 && survey.has_quorum());
        survey.counts().tolerates
    };
    const LONG: Duration = Duration::from_secs(4);
    assert_eq!(tolerates(|_, _| {}), 1);
    assert_eq!(tolerates(|it, _| it.alarms.push("backup failed".into())), 1);
    assert_eq!(tolerates(|_, lag| lag.behind = LONG), 0);
    assert_eq!(tolerates(|_, lag| lag.last_contact = Some(LONG)), 0);
    assert_eq!(tolerates(|_, lag| lag.matched = None), 0);
    assert_eq!(tolerates(|it, _| it.applied -= 500_000), 0);
    assert_eq!(tolerates(|it, _| it.read_only = Some("full".into())), 0);
}

#[test]
fn a_majority_that_responds_but_stores_nothing_is_an_outage() {
    let mut answers = all_well();
    let (matched, behind) = (answers[0].last_log, Duration::from_secs(4));
    answers[0].last_log += 1;
    answers[0].lags = vec![lag(1, matched, behind)];
    assert_eq!(survey(answers.clone(), &[]).worst(), Severity::Problem);
    answers[0].lags.push(lag(3, matched, behind));
    let stalled = survey(answers, &[]);
    assert!(stalled.worst() == Severity::Outage && !stalled.has_quorum());
    let reason = "no majority stores the entries of the leader";
    assert_eq!(stalled.reasons()[0], reason);
}

#[test]
fn a_dispute_that_stops_all_writes_is_an_outage() {
    // The leader has never heard from n1, and n3 refuses its log.
    let mut answers = all_well();
    answers.remove(1);
    answers[0].last_log += 1;
    let unmatched = |id| Lag {
        matched: None,
        ..lag(id, 0, Duration::from_secs(60))
    };
    answers[0].lags = vec![unmatched(1), unmatched(3)];

    // Without the dispute, the leader may just be new.
    let mut seen = survey(answers.clone(), &[1]);
    assert_eq!(seen.worst(), Severity::Problem);

    let mut details = MemberDetails::default();
    details.disputing = vec![2, 3];
    seen.add_details(&answers[1], &details);
    let first = seen.problems().next().unwrap().problem;
    assert_eq!(first.code, common::types::ProblemCode::CommitStalled);
    assert!(first.remedy.unwrap().contains("raftnoded recover"));
}

#[test]
fn no_advice_needs_a_leader_while_there_is_none() {
    let candidates = [1, 2].map(|id| status(id, Role::Candidate, None));
    let seen = survey(candidates.into(), &[3]);

    let remedies = Vec::from_iter(seen.problems().filter_map(|found| found.problem.remedy));
    let [remedy] = &remedies[..] else {
        panic!("{remedies:?}");
    };
    assert!(
        remedy.ends_with("If none comes, start n3 again"),
        "{remedy}"
    );
}

#[test]
fn a_read_only_member_gets_the_right_advice_and_hides_no_alarm() {
    for (code, reason, advice) in [
        (ProblemCode::DiskFull, "the disk is full", "free disk space"),
        (
            ProblemCode::MemoryFull,
            "memory is full: 2 GiB",
            "more memory",
        ),
    ] {
        let backup = Problem::new(ProblemCode::BackupFailed, "backup failed").without_remedy();
        let problems = [vec![], vec![Problem::new(code, reason), backup], vec![]];
        let reports = all_well().into_iter().zip(problems).collect();
        let found = troubled(reports, &[]).findings().remove(0);
        let what = format!("n1 read-only ({reason}; backup failed)");
        assert_eq!(found.problem.message, what);
        assert!(found.problem.remedy.unwrap().contains(advice));
    }
}

#[test]
fn a_member_that_joins_is_no_problem_and_one_that_is_full_is() {
    let joins = Member {
        voter: false,
        ..member(4)
    };
    let mut answers = all_well();
    for status in &mut answers {
        status.members.push(joins.clone());
    }
    let mut newcomer = status(4, Role::Learner, Some(2));
    newcomer.applied = 0;
    newcomer.last_log = 642_456;
    answers.push(newcomer);
    let joined = survey(answers.clone(), &[]);
    assert_eq!(joined.worst(), Severity::Notice);
    assert_eq!(joined.members[3].health, Health::Joining);
    assert_eq!(notices(&joined), ["n4 receives the log (49 %)"]);
    answers[1].read_only = Some("its disk is full".to_owned());
    let full = survey(answers, &[]);
    assert_eq!(full.worst(), Severity::Problem);
    assert_eq!(full.reasons(), ["n1 read-only (its disk is full)"]);
}

fn empty(id: u64) -> MemberStatus {
    MemberStatus {
        cluster_id: String::new(),
        id: 0,
        members: Vec::new(),
        commit: 0,
        applied: 0,
        term: 0,
        ..status(id, Role::Joining, None)
    }
}

#[test]
fn a_node_that_waits_to_be_added_says_so() {
    let alone = survey(vec![empty(4)], &[]);
    assert_eq!(alone.worst(), Severity::Outage);
    assert_eq!(alone.reasons()[0], "the node belongs to no cluster");
    let mut answers = all_well();
    answers.push(empty(4));
    let beside = survey(answers, &[]);
    assert_eq!(beside.worst(), Severity::Notice);
    assert_eq!(beside.membership().count(), 3);
    assert_eq!(notices(&beside), ["n4 waits to be added"]);
}

#[test]
fn an_empty_node_in_the_place_of_a_voter_is_not_that_voter() {
    let mut answers = all_well();
    answers[2] = empty(3);
    let survey = survey(answers, &[]);
    assert_eq!((survey.voters_up, survey.voters), (2, 3));
    let voter = survey.member(3).unwrap();
    assert_eq!(voter.health, Health::Unreachable);
    assert_eq!(voter.detail(), "an empty node responds there");
}

#[test]
fn only_an_empty_node_at_a_new_address_is_to_be_added() {
    let before = survey(all_well(), &[]);
    let remedy = |id| {
        let mut findings = survey_after(&before, empty_node(id)).findings();
        findings.retain(|found| found.problem.code == ProblemCode::NodeWaiting);
        findings.remove(0).problem.remedy.unwrap()
    };

    assert!(remedy(4).contains("members add"));
    assert!(!remedy(1).contains("members add"));
    assert!(remedy(1).contains("`raftctl members invite --replace n1`"));
}

#[test]
fn a_removed_node_that_still_runs_is_told_and_is_no_member() {
    let mut answers = all_well();
    for status in &mut answers[..2] {
        status.members.pop();
    }
    // It still believes what it knew when it was removed.
    answers[2].term = 6;
    let survey = survey(answers, &[]);
    assert_eq!(survey.voters, 2);
    assert!(survey.member(3).is_none());
    assert_eq!(survey.reasons(), ["n3 removed (it is no longer a member)"]);
}

#[test]
fn a_disk_is_nearly_full_by_share_and_by_size() {
    let with = |total: u64, free: u64| {
        let mut answers = all_well();
        answers[1].disk = Some(common::types::Disk { total, free });
        survey(answers, &[])
    };
    let gib = 1_u64 << 30;
    assert_eq!(notices(&with(100 * gib, 11 * gib)), [""; 0]);
    assert_eq!(
        notices(&with(100 * gib, 9 * gib)),
        ["n1: disk 91 % full, 9.0 GiB free"]
    );
    assert_eq!(with(100 * gib, 4 * gib).worst(), Severity::Problem);
    // A twentieth of a large disk is much.
    assert_eq!(with(10_000 * gib, 100 * gib).worst(), Severity::Notice);
    assert_eq!(notices(&with(10_000 * gib, 100 * gib)), [""; 0]);
    assert_eq!(with(0, 0).worst(), Severity::Notice);
}

#[tokio::test]
async fn a_relayed_member_is_called_unreachable_only_if_it_is() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut members = [member(1), member(2)];
    members[0].client_address = listener.local_addr().unwrap().to_string();
    // Nothing can listen on port 0.
    members[1].client_address = "127.0.0.1:0".to_owned();
    assert_eq!(remark_on_relayed(members[..1].iter()).await, None);
    let remark = remark_on_relayed(members.iter()).await.unwrap();
    assert!(remark.starts_with("n2 cannot be reached"), "{remark}");
}
