//! Scenario 12: members are replaced, wiped and copied, while others are killed.

use std::time::Duration;

use common::{
    Client, Error,
    types::{AddMemberRequest, RemoveMemberRequest, Role},
};

use crate::{
    cluster::membership::{add, members, operator, wait_for_members},
    harness::{
        cluster::{DEFAULT_TIMEOUT, client_config, wait_at_most, wait_for},
        run::{Plan, Run},
    },
};

/// Number of acknowledged calls between two faults.
const CALLS: usize = 100;

const REPLACED: &str = "leader killed during a replacement";
const JOINT: &str = "all members killed in the joint configuration";
const WIPED: &str = "wiped member started under its old id";
const COPIED: &str = "copied data directory started";

/// Exit code of a removed member.
const REMOVED: i32 = 6;

/// Exit code for an unusable data directory.
const REFUSED: i32 = 3;

/// Returns n1, n2 and n3 without one of them, plus other names.
fn names(without: usize, and: &[&'static str]) -> Vec<&'static str> {
    let mut names = vec!["n1", "n2", "n3"];
    names.remove(without);
    names.extend(and);
    names
}

async fn exit_code(run: &mut Run, index: usize) -> Option<i32> {
    run.cluster.member(index).exited().await.code()
}

async fn s12_leader_killed_during_replacement(store: &'static str) {
    let plan = Plan::new(store);
    let mut run = Run::start(plan.clone()).await;
    run.wait_for_calls(CALLS).await;
    let leader = run.leader().await;
    let old = run.cluster.follower().await;
    let node = run.cluster.add(&plan.arguments());
    run.cluster.member(node).set(&["--wait"]);
    run.cluster.member(node).start();
    wait_for("the node waits", async || {
        (run.cluster.status(node).await?.role == Role::Joining).then_some(())
    })
    .await;
    let request = AddMemberRequest {
        replaces: Some(old as u64 + 1),
        ..add(run.cluster.members()[node].peer())
    };

    run.start_fault(REPLACED, format!("n{} by n{}", old + 1, node + 1));
    let client = operator(&run.cluster).await;
    let (other_client, replacing) = (client.clone(), request.clone());
    let replacing = tokio::spawn(async move { other_client.add_member(replacing).await });
    wait_for("the replacement has begun", async || {
        let known = run.cluster.status(leader).await?.members;
        known.iter().any(|member| member.name == "n4").then_some(())
    })
    .await;
    run.kill(leader).await;
    let outcome = replacing.await.expect("task");
    run.note(format!("result of the replacement: {outcome:?}"));
    run.confirm_fault(REPLACED);
    run.restart(leader).await;
    // The next leader finishes the replacement if it is in its log. Otherwise request it again.
    let voters = names(old, &["n4"]);
    wait_for("the replacement is finished or undone", async || {
        let members = members(&run.cluster).await?;
        if members.iter().all(|member| member.name != "n4") {
            let again = client.add_member(request.clone()).await;
            assert!(!matches!(again, Err(Error::Invalid { .. })), "{again:?}");
            return None;
        }
        let mut names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
        names.sort_unstable();
        (names == voters).then_some(())
    })
    .await;
    wait_for_members(&run.cluster, &voters, &[]).await;
    assert_eq!(exit_code(&mut run, old).await, Some(REMOVED));
    run.recover().await;
    run.finish(200).await;
}

scenario!(s12_leader_killed_during_replacement);

/// The old voters have a majority and the new ones do not, so the change stops in the joint
/// configuration. Then all members are killed.
async fn s12_killed_in_joint_configuration(store: &'static str) {
    let mut run = Run::start(Plan::new(store)).await;
    run.wait_for_calls(CALLS).await;
    let leader = run.leader().await;
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    let (dead, gone) = (others[0], others[1]);
    run.kill(dead).await;
    let mut config = client_config([run.cluster.address(leader)]);
    config.timeout = Duration::from_secs(3);
    let client = Client::connect(config).await.expect("connection");
    let forced = RemoveMemberRequest {
        id: gone as u64 + 1,
        force: true,
    };
    run.start_fault(JOINT, format!("n{} is being removed", gone + 1));
    let stuck = client.remove_member(forced).await;
    if matches!(stuck, Err(Error::OutcomeUnknown { .. })) {
        run.confirm_fault(JOINT);
    }
    for index in run.cluster.running() {
        run.kill(index).await;
    }
    for index in 0..3 {
        run.restart(index).await;
    }
    wait_for_members(&run.cluster, &names(gone, &[]), &[]).await;
    assert_eq!(exit_code(&mut run, gone).await, Some(REMOVED));
    run.recover().await;
    run.wait_for_calls(CALLS).await;
    run.finish(200).await;
}

scenario!(s12_killed_in_joint_configuration);

/// A wiped member has forgotten its votes, so it must rejoin with a new id.
async fn s12_wiped_member_is_rejected(store: &'static str) {
    let mut run = Run::start(Plan::new(store)).await;
    run.wait_for_calls(CALLS).await;
    let wiped = run.cluster.follower().await;
    run.kill(wiped).await;
    run.cluster.member(wiped).wipe();
    for _ in 0..2 {
        run.start_fault(WIPED, format!("n{}", wiped + 1));
        let (code, stderr) = run.cluster.member(wiped).refused().await;
        assert_eq!(code, Some(REFUSED), "{stderr}");
        let words = "must not come back under its old id";
        assert!(stderr.contains(words), "{stderr}");
        run.confirm_fault(WIPED);
        run.wait_for_calls(CALLS).await;
    }
    run.cluster.allow_rejoin(wiped);
    run.restart(wiped).await;
    let old = wiped as u64 + 1;
    wait_for("three voters, one of them with a new id", async || {
        let members = members(&run.cluster).await?;
        let new = members.iter().any(|member| member.id == 4 && member.voter);
        let three = members.len() == 3 && members.iter().all(|member| member.id != old);
        (new && three).then_some(())
    })
    .await;
    run.recover().await;
    run.finish(300).await;
}

scenario!(s12_wiped_member_is_rejected);

/// At most one of two processes with the same votes and log may run.
async fn s12_copied_member_is_rejected(store: &'static str) {
    let plan = Plan::new(store);
    let mut run = Run::start(plan.clone()).await;
    run.wait_for_calls(CALLS).await;
    let original = run.cluster.follower().await;
    run.kill(original).await;
    let second = run.cluster.add(&plan.arguments());
    let name = run.cluster.members()[original].name().to_owned();
    let copy = run.cluster.directory().join("copy");
    run.cluster.members()[original].copy_data(&copy);
    run.cluster.member(second).rename(&name);
    run.cluster.member(second).set_data(&copy);
    run.restart(original).await;
    run.recover().await;

    run.start_fault(COPIED, format!("{name} runs, and its copy starts"));
    let (code, stderr) = run.cluster.member(second).refused().await;
    assert_eq!(code, Some(REFUSED), "{stderr}");
    assert!(stderr.contains("is a copy of one in use"), "{stderr}");
    run.confirm_fault(COPIED);
    run.wait_for_calls(CALLS).await;

    run.kill(original).await;
    run.start_fault(COPIED, format!("{name} and its copy start together"));
    run.restart(original).await;
    run.restart(second).await;
    wait_at_most(DEFAULT_TIMEOUT, "one of them exits", async || {
        let both = [original, second];
        both.iter()
            .any(|index| run.cluster.member(*index).has_exited())
            .then_some(())
    })
    .await;
    run.confirm_fault(COPIED);
    run.wait_for_calls(CALLS).await;
    run.recover().await;
    run.finish(300).await;
}

scenario!(s12_copied_member_is_rejected);
