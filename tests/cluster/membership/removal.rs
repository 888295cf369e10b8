//! Removing members, and removals that are rejected.

use common::{
    Error,
    types::{SetMemberRequest, TransferLeaderRequest},
};

use super::{add_waiting, operator, put, remove, set, wait_for_members};
use crate::harness::cluster::{Access, Cluster};

/// Waits until a removed member exits, and asserts that it does not start again.
async fn exits_after_removal(cluster: &mut Cluster, index: usize) {
    let status = cluster.member(index).exited().await;
    assert_eq!(
        status.code(),
        Some(6),
        "{}",
        cluster.members()[index].stderr()
    );
    let stderr = cluster.members()[index].stderr();
    assert!(stderr.contains("was removed from the cluster"), "{stderr}");
    let (code, stderr) = cluster.member(index).refused().await;
    assert_eq!(code, Some(6), "{stderr}");
    assert!(stderr.contains("was removed from the cluster"), "{stderr}");
}

async fn a_leader_can_be_removed() {
    let mut cluster = Cluster::start(&[]).await;
    let client = operator(&cluster).await;
    let index = cluster.leader().await;
    client
        .remove_member(remove(index as u64 + 1))
        .await
        .expect("removal");
    exits_after_removal(&mut cluster, index).await;
    let again = client.remove_member(remove(index as u64 + 1)).await;
    assert!(
        matches!(again, Err(Error::MemberNotFound { .. })),
        "{again:?}"
    );
    put(&client, "default", "k").await;
    let next = cluster.leader().await;
    assert_ne!(next, index);
    // Remove the next leader, too. The last member cannot be removed.
    client
        .remove_member(remove(next as u64 + 1))
        .await
        .expect("removal");
    exits_after_removal(&mut cluster, next).await;
    let last = cluster.leader().await;
    let refused = client.remove_member(remove(last as u64 + 1)).await;
    let Err(Error::Invalid { message }) = &refused else {
        panic!("{refused:?}");
    };
    assert!(message.contains("only one voter"), "{message}");
    let forced = common::types::RemoveMemberRequest {
        id: last as u64 + 1,
        force: true,
    };
    assert_eq!(client.remove_member(forced).await, refused);
    put(&client, "default", "k").await;
}

simulated!(a_leader_can_be_removed);

async fn a_member_that_was_down_learns_of_its_removal(access: Access) {
    let mut cluster = access.start(3, &[]).await;
    let client = operator(&cluster).await;
    let index = cluster.follower().await;
    cluster.member(index).kill();
    client
        .remove_member(remove(index as u64 + 1))
        .await
        .expect("removal");
    cluster.member(index).start();
    exits_after_removal(&mut cluster, index).await;

    // A learner does not run for leader, so it has to ask the others.
    let other = cluster.add(&["--wait", "--learner"]);
    cluster.member(other).start();
    let added = add_waiting(&cluster, other).await;
    cluster.settled().await;
    cluster.member(other).kill();
    client
        .remove_member(remove(added.id))
        .await
        .expect("removal");
    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    cluster.member(leader).start();
    cluster.leader().await;
    cluster.member(other).start();
    exits_after_removal(&mut cluster, other).await;
}

open_and_closed!(a_member_that_was_down_learns_of_its_removal);

async fn a_removal_that_risks_the_majority_is_rejected() {
    let mut cluster = Cluster::start(&[]).await;
    let client = operator(&cluster).await;
    let leader = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    cluster.member(others[0]).kill();
    let gone = others[1] as u64 + 1;
    let Err(Error::QuorumAtRisk {
        voters,
        reachable,
        quorum,
    }) = client.remove_member(remove(gone)).await
    else {
        panic!("the removal was not rejected");
    };
    assert_eq!((voters, reachable, quorum), (2, 1, 2));
    let demote = SetMemberRequest {
        voter: Some(false),
        ..set(gone)
    };
    let refused = client.set_member(demote).await;
    assert!(
        matches!(refused, Err(Error::QuorumAtRisk { .. })),
        "{refused:?}"
    );
    // The dead member can be removed.
    client
        .remove_member(remove(others[0] as u64 + 1))
        .await
        .expect("removal");
    put(&client, "default", "k").await;
}

simulated!(a_removal_that_risks_the_majority_is_rejected);

async fn ids_are_never_reused() {
    let mut cluster = Cluster::single(&[]).await;
    for expected in 2..5 {
        let index = cluster.add(&["--wait"]);
        cluster.member(index).start();
        let member = add_waiting(&cluster, index).await;
        assert_eq!(member.id, expected);
        operator(&cluster)
            .await
            .remove_member(remove(member.id))
            .await
            .expect("removal");
        cluster.member(index).kill();
        if expected == 3 {
            // The highest id is part of the replicated state.
            cluster.member(0).kill();
            cluster.member(0).start();
            cluster.leader().await;
        }
    }
    wait_for_members(&cluster, &["n1"], &[]).await;
}

simulated!(ids_are_never_reused);

async fn leadership_can_be_transferred() {
    let mut cluster = Cluster::start(&[]).await;
    let index = cluster.add(&["--wait", "--learner"]);
    cluster.member(index).start();
    add_waiting(&cluster, index).await;
    let client = operator(&cluster).await;
    for _ in 0..4 {
        let to = (cluster.leader().await + 1) % 3;
        let id = to as u64 + 1;
        let leader = client
            .transfer_leader(TransferLeaderRequest { to: Some(id) })
            .await
            .expect("transfer");
        assert_eq!(leader.id, id);
        assert_eq!(cluster.leader().await, to);
    }
    let before = cluster.leader().await as u64 + 1;
    let leader = client
        .transfer_leader(TransferLeaderRequest { to: None })
        .await
        .expect("transfer");
    assert_ne!(leader.id, before);
    let refused = client
        .transfer_leader(TransferLeaderRequest { to: Some(4) })
        .await;
    let Err(Error::Invalid { message }) = &refused else {
        panic!("{refused:?}");
    };
    assert!(message.contains("is a learner"), "{message}");
    let refused = client
        .transfer_leader(TransferLeaderRequest { to: Some(9) })
        .await;
    assert!(
        matches!(refused, Err(Error::MemberNotFound { id: 9 })),
        "{refused:?}"
    );
    let dead = (cluster.leader().await + 1) % 3;
    cluster.member(dead).kill();
    let to = Some(dead as u64 + 1);
    let refused = client.transfer_leader(TransferLeaderRequest { to }).await;
    assert!(
        matches!(refused, Err(Error::NodeUnavailable { .. })),
        "{refused:?}"
    );
}

simulated!(leadership_can_be_transferred);
