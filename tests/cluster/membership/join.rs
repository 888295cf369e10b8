//! Nodes that join a cluster, wait to be added, or are rejected.

use common::{
    Error,
    types::{AddMemberRequest, Role},
};

use super::{add, add_waiting, operator, put, wait_for_members};
use crate::harness::cluster::{Cluster, free_port, wait_for};

#[tokio::test]
async fn nodes_join_through_any_address_and_become_voters() {
    let mut cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    put(&client, "default", "k").await;
    // First the peer address of n1, then the client address of n2.
    let peer = cluster.members()[0].peer().to_owned();
    let second = cluster.add(&["--join", &peer]);
    cluster.member(second).start();
    wait_for_members(&cluster, &["n1", "n2"], &[]).await;
    let clients = cluster.address(second).to_owned();
    let third = cluster.add(&["--join", &clients]);
    cluster.member(third).start();
    let members = wait_for_members(&cluster, &["n1", "n2", "n3"], &[]).await;
    assert_eq!(members.iter().map(|m| m.id).collect::<Vec<_>>(), [1, 2, 3]);
    assert!(members.iter().all(|member| !member.stays_learner));
    cluster.assert_replicas_equal("default").await;

    // The new members can elect a leader without n1, and need no `--join` to restart.
    cluster.member(0).kill();
    let leader = cluster.leader().await;
    let direct = cluster.direct(leader).await;
    direct.put("default", "k2", "v").await.expect("put");
    cluster.member(third).kill();
    cluster.member(third).start();
    cluster.member(0).start();
    cluster.settled().await;
    cluster.assert_replicas_equal("default").await;
}

#[tokio::test]
async fn a_node_that_has_run_alone_does_not_pretend_to_join() {
    let mut cluster = Cluster::single(&[]).await;
    let index = cluster.add_open(&[]);
    cluster.member(index).start();
    wait_for("the node leads its own cluster", async || {
        cluster.status(index).await?.leader
    })
    .await;
    cluster.member(index).kill();

    let peer = cluster.members()[0].peer().to_owned();
    cluster.member(index).set(&["--join", &peer]);
    let (code, stderr) = cluster.member(index).refused().await;
    assert_eq!(code, Some(3), "{stderr}");
    assert!(stderr.contains("with a new --data-dir"), "{stderr}");

    // It cannot tell a cluster that is down from members that have yet to join it.
    cluster.member(0).kill();
    cluster.member(index).start();
    wait_for("the node says that it stays alone", async || {
        let stdout = cluster.members()[index].stdout();
        stdout.contains("joins no other cluster").then_some(())
    })
    .await;
    cluster.member(index).kill();

    cluster.member(index).set(&["--token-file", "token"]);
    let (code, stderr) = cluster.member(index).refused().await;
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.contains("this node cannot join"), "{stderr}");
}

async fn a_waiting_node_can_be_added() {
    let mut cluster = Cluster::start(&[]).await;
    let index = cluster.add(&["--wait"]);
    cluster.member(index).start();
    let status = wait_for("the node waits", async || {
        let status = cluster.status(index).await?;
        (status.role == Role::Joining).then_some(status)
    })
    .await;
    assert_eq!(status.id, 0);
    assert_eq!(status.peer_address, cluster.members()[index].peer());
    let refused = cluster.direct(index).await.put("default", "k", "v").await;
    let Err(Error::NoLeader { reason }) = refused else {
        panic!("{refused:?}");
    };
    assert!(reason.contains("waiting to join"), "{reason}");
    let member = add_waiting(&cluster, index).await;
    assert_eq!((member.id, &*member.name), (4, "n4"));
    assert!(!member.stays_learner);
    wait_for_members(&cluster, &["n1", "n2", "n3", "n4"], &[]).await;
    // A restart with the same flags keeps the membership.
    cluster.member(index).kill();
    cluster.member(index).start();
    cluster.settled().await;
}

simulated!(a_waiting_node_can_be_added);

async fn only_waiting_nodes_can_be_added() {
    let mut cluster = Cluster::start(&[]).await;
    let other = Cluster::single(&[]).await;
    let founder = {
        let peers = format!("n4=127.0.0.1:{},n9=127.0.0.1:{}", free_port(), free_port());
        let index = cluster.add(&["--peers", &peers]);
        cluster.member(index).start();
        wait_for("the node responds", async || cluster.status(index).await).await;
        cluster.members()[index].peer().to_owned()
    };
    let client = operator(&cluster).await;
    let foreign = other.status(0).await.expect("status").cluster_id;
    for (address, words) in [
        (
            format!("127.0.0.1:{}", free_port()),
            "no node answers there",
        ),
        (other.members()[0].peer().to_owned(), &*foreign),
        (founder, "waiting for the founders of its --peers"),
    ] {
        let refused = client.add_member(add(&address)).await;
        let Err(Error::NodeUnavailable { reason, .. }) = &refused else {
            panic!("{address}: {refused:?}");
        };
        assert!(reason.contains(words), "{words:?} is not in {reason}");
    }
    for own in [cluster.members()[1].peer(), cluster.address(1)] {
        let refused = client.add_member(add(own)).await;
        assert!(
            matches!(&refused, Err(Error::MemberExists { id: 2, .. })),
            "{refused:?}"
        );
    }
    let refused = client.add_member(add("nonsense")).await;
    assert!(matches!(refused, Err(Error::Invalid { .. })), "{refused:?}");
    let waiting = cluster.add(&["--wait"]);
    cluster.member(waiting).start();
    wait_for("the node waits", async || {
        (cluster.status(waiting).await?.role == Role::Joining).then_some(())
    })
    .await;
    let request = AddMemberRequest {
        replaces: Some(77),
        ..add(cluster.members()[waiting].peer())
    };
    let refused = client.add_member(request).await;
    assert_eq!(refused, Err(Error::MemberNotFound { id: 77 }));
    wait_for_members(&cluster, &["n1", "n2", "n3"], &[]).await;
}

simulated!(only_waiting_nodes_can_be_added);

async fn names_are_unique() {
    let mut cluster = Cluster::start(&[]).await;
    let peer = cluster.members()[0].peer().to_owned();
    let index = cluster.add(&["--wait"]);
    cluster.member(index).rename("n2");
    cluster.member(index).start();
    let client = operator(&cluster).await;
    let address = cluster.members()[index].peer().to_owned();
    wait_for("the node waits", async || {
        let status = cluster.status(index).await?;
        (status.role == Role::Joining).then_some(())
    })
    .await;
    let refused = client.add_member(add(&address)).await;
    assert!(
        matches!(&refused, Err(Error::MemberExists { what, id: 2, .. }) if what == "n2"),
        "{refused:?}"
    );
    cluster.member(index).kill();
    cluster.member(index).forget_settings();
    cluster.member(index).set(&["--join", &peer]);
    let (code, stderr) = cluster.member(index).refused().await;
    assert_eq!(code, Some(5), "{stderr}");
    assert!(stderr.contains("n2 is already a member"), "{stderr}");
    wait_for_members(&cluster, &["n1", "n2", "n3"], &[]).await;
}

simulated!(names_are_unique);

async fn a_joining_node_retries_until_there_is_a_leader() {
    let mut cluster = Cluster::prepare(1, &[]);
    let peer = cluster.members()[0].peer().to_owned();
    let index = cluster.add(&["--join", &peer]);
    cluster.member(index).start();
    wait_for("the node logs that it waits", async || {
        cluster.members()[index]
            .events("waiting to join the cluster")
            .pop()
    })
    .await;
    assert_eq!(
        cluster.status(index).await.expect("status").role,
        Role::Joining
    );
    cluster.member(0).start();
    wait_for_members(&cluster, &["n1", "n2"], &[]).await;
}

simulated!(a_joining_node_retries_until_there_is_a_leader);
