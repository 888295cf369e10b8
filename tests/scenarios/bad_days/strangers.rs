//! Another node takes the addresses of a leader that has just lost its power. The time is simulated.

use std::time::Duration;

use common::types::Consistency;
use simulator::Crash;
use tokio::time::sleep;

use crate::{
    compatibility::levels::join,
    harness::{
        cluster::{Access, Cluster, copy_directory, try_contents, wait_for},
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

fn followers_send_nothing_to_the_new_node(is_image: bool) {
    simulation::run(async || {
        let mut cluster = grow().await;

        // The followers do not notice a power cut, so they keep their leader for an election timeout.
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
