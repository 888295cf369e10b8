//! An empty node or an old image takes the addresses of a leader. The time is simulated.

use std::time::Duration;

use common::{Client, Error, types::Consistency};
use simulator::Crash;
use tokio::time::sleep;

use crate::{
    compatibility::levels::join,
    harness::{
        cluster::{Access, Cluster, client_config, copy_directory, try_contents, wait_for},
        grpc::{self, messages::Put},
        simulation::{self, machine},
    },
};

/// Starts a cluster that has grown from its leader. Its directory has an image of that member from before.
async fn grow() -> Cluster {
    let mut cluster = Access::Open.start(1, &[]).await.with_etcd().await;
    cluster.members()[0].copy_data(&cluster.directory().join("image"));
    for _ in 0..2 {
        join(&mut cluster, &[]).await;
    }

    cluster.await_voters().await;
    cluster.settled().await;
    assert_eq!(cluster.leader().await, 0);
    cluster
}

/// Cuts the power of the leader, and starts an empty node or the image at its addresses. Returns the new node once it serves.
async fn replace_leader(cluster: &mut Cluster, is_image: bool) -> usize {
    let dead = &cluster.members()[0];
    let (client, peer) = (dead.client().to_owned(), dead.peer().to_owned());
    machine(dead).crash(Crash {
        survival: 1.0,
        is_silent: true,
    });
    cluster.member(0).kill();

    let new = cluster.add_open(&[]);
    cluster.member(new).rename("n1");
    cluster.member(new).move_to(&client, &peer);
    if is_image {
        copy_directory(
            &cluster.directory().join("image"),
            cluster.members()[new].data(),
        );
    }
    cluster.member(new).start();

    // Until it listens, a connection would go to the dead machine, and hang.
    sleep(Duration::from_millis(100)).await;
    let direct = cluster.direct(new).await;
    let read = async || try_contents(&direct, "default", Consistency::Linearizable).await;
    wait_for("the new node serves", async || read().await.ok()).await;
    new
}

fn followers_send_nothing_to_the_new_node(is_image: bool) {
    simulation::run(async || {
        let mut cluster = grow().await;
        let new = replace_leader(&mut cluster, is_image).await;

        // The followers do not notice a power cut, so they keep their leader for an election timeout.
        assert_eq!(cluster.status(1).await.expect("status").leader, Some(1));

        // A follower forwards a request of the first kind, and has its own client for the second.
        let (direct, etcd) = (cluster.direct(1).await, cluster.grpc(2));
        let (forwarded, sent) = tokio::join!(
            direct.put("default", "k", "v"),
            etcd.call(Put::new("k", "v"))
        );
        forwarded.expect("put");
        sent.expect("put");

        cluster.member(new).kill();
        for namespace in ["default", grpc::NAMESPACE] {
            let kept = try_contents(&direct, namespace, Consistency::Linearizable).await;
            assert_eq!(kept.expect("keys").len(), 1, "{namespace}");
        }
    });
}

#[test]
fn followers_send_nothing_to_an_empty_node_in_the_place_of_their_leader() {
    followers_send_nothing_to_the_new_node(false);
}

#[test]
fn followers_send_nothing_to_an_old_image_of_their_leader() {
    followers_send_nothing_to_the_new_node(true);
}

fn clients_send_nothing_to_the_new_node(is_image: bool) {
    simulation::run(async || {
        let mut cluster = grow().await;
        let connect = |count| {
            let endpoints = (0..count).map(|index| cluster.address(index));
            Client::new(client_config(endpoints))
        };

        // One client has learned the other members from the leader. The other one has not connected yet.
        let (old, fresh) = (connect(1), connect(3));
        old.revision().await.expect("revision");
        let new = replace_leader(&mut cluster, is_image).await;

        // An image would stop if the others could reach it.
        for other in &cluster.members()[1..3] {
            simulation::cut(other, &cluster.members()[new]);
        }
        let set_delay = |cluster: &Cluster, millis| {
            for member in &cluster.members()[1..3] {
                simulator::change_link(None, Some(machine(member)), |link| {
                    link.delay = Duration::from_millis(millis);
                });
            }
        };

        // The real cluster is too far away to answer in time.
        set_delay(&cluster, 60_000);
        for client in [&old, &fresh] {
            let space = client.namespace("default");
            space.put("k", "v").await.expect_err("no answer");
        }
        let error = fresh.revision().await.expect_err("no answer");
        assert!(
            matches!(&error, Error::NoLeader { reason } if reason.contains(cluster.address(2))),
            "{error}"
        );

        // Now it is only distant. A write may reach it or fail.
        set_delay(&cluster, 200);
        for client in [&old, &fresh] {
            let _ = client.namespace("default").put("k", "v").await;
        }

        let direct = cluster.direct(new).await;
        let stray = try_contents(&direct, "default", Consistency::Linearizable).await;
        assert_eq!(stray.expect("keys").len(), 0);

        // Neither client is stuck with the wrong cluster.
        set_delay(&cluster, 0);
        cluster.member(new).kill();
        for client in [&old, &fresh] {
            let space = client.namespace("default");
            space.put("k", "v").await.expect("put");
        }
    });
}

#[test]
fn clients_send_nothing_to_an_empty_node_beside_a_distant_cluster() {
    clients_send_nothing_to_the_new_node(false);
}

#[test]
fn clients_send_nothing_to_an_old_image_beside_a_distant_cluster() {
    clients_send_nothing_to_the_new_node(true);
}
