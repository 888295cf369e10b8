//! Scenario 12: members are killed in the middle of a change, wiped and copied.

use std::time::Duration;

use common::{Client, Error, types::RemoveMemberRequest};

use crate::{
    cluster::membership::{members, wait_for_members},
    harness::{
        cluster::{DEFAULT_TIMEOUT, client_config, wait_at_most, wait_for},
        run::{Plan, Run},
    },
};

/// Number of acknowledged calls between two faults.
const CALLS: usize = 100;

const JOINT: &str = "all members killed in the joint configuration";
const WIPED: &str = "wiped member started under its old id";
const COPIED: &str = "copied data directory started";

/// Exit code of a removed member.
const REMOVED: i32 = 6;

/// Exit code for an unusable data directory.
const REFUSED: i32 = 3;

/// The old voters have a majority and the new ones do not, so the change stops in the joint
/// configuration. Then all members are killed.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s12_killed_in_joint_configuration() {
    let mut run = Run::start(Plan::new("rocksdb")).await;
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
    let mut voters = vec!["n1", "n2", "n3"];
    voters.remove(gone);
    wait_for_members(&run.cluster, &voters, &[]).await;
    let status = run.cluster.member(gone).exited().await;
    assert_eq!(status.code(), Some(REMOVED));
    run.recover().await;
    run.wait_for_calls(CALLS).await;
    run.finish(200).await;
}

/// A wiped member has forgotten its votes, so it must rejoin with a new id.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s12_wiped_member_is_rejected() {
    let mut run = Run::start(Plan::new("rocksdb")).await;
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

/// At most one of two processes with the same votes and log may run.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s12_copied_member_is_rejected() {
    let plan = Plan::new("rocksdb");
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
