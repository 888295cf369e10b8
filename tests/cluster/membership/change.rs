//! Changing votes and addresses of members.

use common::{
    Error,
    types::{Role, SetMemberRequest},
};

use super::{add_waiting, joined, members, operator, put, set, wait_for_members};
use crate::harness::cluster::{Access, Cluster, FAST_ELECTIONS, free_port, wait_for};

async fn a_leader_can_be_demoted_and_promoted_again() {
    let cluster = Cluster::start(&[]).await;
    let client = operator(&cluster).await;
    for _ in 0..2 {
        let index = cluster.leader().await;
        let id = index as u64 + 1;
        let demote = SetMemberRequest {
            voter: Some(false),
            ..set(id)
        };
        let member = client.set_member(demote).await.expect("demotion");
        assert!(!member.voter && member.stays_learner);
        put(&client, "default", "k").await;
        wait_for("the member becomes a learner", async || {
            let status = cluster.status(index).await?;
            (status.role == Role::Learner).then_some(())
        })
        .await;
        let promote = SetMemberRequest {
            voter: Some(true),
            ..set(id)
        };
        client.set_member(promote).await.expect("promotion");
        wait_for_members(&cluster, &["n1", "n2", "n3"], &[]).await;
    }
}

simulated!(a_leader_can_be_demoted_and_promoted_again);

#[tokio::test]
async fn members_with_new_addresses_update_the_cluster() {
    let mut cluster = Cluster::start(&[]).await;
    let client = operator(&cluster).await;
    put(&client, "default", "k").await;
    // Move one member after the other. In the end, no original address is left.
    for index in 0..3 {
        cluster.settled().await;
        let (client_address, peer_address) = (
            format!("127.0.0.1:{}", free_port()),
            format!("127.0.0.1:{}", free_port()),
        );
        let member = cluster.member(index);
        member.kill();
        member.forget_settings();
        member.move_to(&client_address, &peer_address);
        member.start();
        wait_for("the cluster knows the new addresses", async || {
            let members = members(&cluster).await?;
            let found = members
                .iter()
                .find(|member| member.id == index as u64 + 1)?;
            let now = (&*found.client_address, &*found.peer_address);
            (now == (&*client_address, &*peer_address)).then_some(())
        })
        .await;
    }
    cluster.settled().await;
    // Elections use the new addresses, too.
    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    let next = cluster.leader().await;
    assert_ne!(next, leader);
    let direct = cluster.direct(next).await;
    direct.put("default", "k2", "v").await.expect("put");
    cluster.member(leader).start();
    cluster.assert_replicas_equal("default").await;
}

async fn members_that_move_at_the_same_time_find_each_other(access: Access) {
    let mut cluster = access.start(3, &FAST_ELECTIONS).await;
    let fresh = || format!("127.0.0.1:{}", free_port());
    for round in 0..3 {
        // The leader reports addresses before they are committed. A later write commits them.
        put(&operator(&cluster).await, "default", "k").await;
        cluster.settled().await;
        cluster.kill_all();
        let old: Vec<(String, String)> = cluster
            .members()
            .iter()
            .map(|member| (member.client().to_owned(), member.peer().to_owned()))
            .collect();
        let mut new: Vec<(String, String)> = (0..3).map(|_| (fresh(), fresh())).collect();
        let mut settings = Vec::new();
        match round {
            // All members move, and know the new address of one of them.
            0 => settings = vec!["--join".to_owned(), new[0].0.clone()],
            // One member keeps its address, and the others get no settings.
            1 => new[2].clone_from(&old[2]),
            // The members swap their addresses.
            _ => {
                new.clone_from(&old);
                new.rotate_left(1);
                let peers = new.iter().zip(1..);
                let peers: Vec<String> = peers
                    .map(|((_, peer), number)| format!("n{number}={peer}"))
                    .collect();
                settings = vec!["--peers".to_owned(), peers.join(",")];
            }
        }
        for (index, (client, peer)) in new.iter().enumerate() {
            let member = cluster.member(index);
            member.forget_settings();
            member.set(&FAST_ELECTIONS);
            member.set(&settings.iter().map(String::as_str).collect::<Vec<_>>());
            cluster.move_to(index, client, peer);
        }
        cluster.start_all();
        wait_for("the cluster knows the new addresses", async || {
            let members = members(&cluster).await?;
            let now = members
                .into_iter()
                .map(|member| (member.client_address, member.peer_address));
            now.eq(new.iter().cloned()).then_some(())
        })
        .await;
    }
    put(&operator(&cluster).await, "default", "k2").await;
    cluster.assert_replicas_equal("default").await;
}

open_and_closed!(members_that_move_at_the_same_time_find_each_other);

async fn a_new_address_is_verified() {
    let mut cluster = Cluster::start(&[]).await;
    let index = cluster.add(&["--wait"]);
    cluster.member(index).start();
    let id = add_waiting(&cluster, index).await.id;
    wait_for_members(&cluster, &["n1", "n2", "n3", "n4"], &[]).await;
    let client = operator(&cluster).await;
    let unused = format!("127.0.0.1:{}", free_port());
    let wrong = SetMemberRequest {
        peer_address: Some(unused.clone()),
        ..set(id)
    };
    let refused = client.set_member(wrong).await;
    assert!(
        matches!(&refused, Err(Error::NodeUnavailable { reason, .. }) if reason.contains("does not answer")),
        "{refused:?}"
    );
    let taken = SetMemberRequest {
        peer_address: Some(cluster.members()[0].peer().to_owned()),
        ..set(id)
    };
    let refused = client.set_member(taken).await;
    assert!(
        matches!(&refused, Err(Error::NodeUnavailable { reason, .. }) if reason.contains("n1 answers there, not n4")),
        "{refused:?}"
    );
    // Another name for the current address is accepted.
    let (_, port) = cluster.members()[index]
        .peer()
        .rsplit_once(':')
        .expect("port");
    let same = format!("localhost:{port}");
    let right = SetMemberRequest {
        peer_address: Some(same.clone()),
        ..set(id)
    };
    let member = client.set_member(right).await.expect("change");
    assert_eq!(member.peer_address, same);
    assert_eq!(joined(&cluster, index).await.id, id);
    let unknown = client.set_member(set(99)).await;
    assert!(
        matches!(unknown, Err(Error::MemberNotFound { id: 99 })),
        "{unknown:?}"
    );
}

simulated!(a_new_address_is_verified);
