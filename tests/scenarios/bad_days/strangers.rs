//! A node of another cluster takes the addresses of a member. The time is simulated.

use std::time::Duration;

use common::types::Consistency;
use simulator::Crash;
use tokio::time::sleep;

use crate::harness::{
    cluster::{Access, try_contents, wait_for},
    simulation::{self, machine},
};

#[test]
fn a_follower_forwards_nothing_to_a_stranger_in_the_place_of_its_leader() {
    simulation::run(async || {
        let mut cluster = Access::Open.start(3, &[]).await;
        cluster.settled().await;
        let (leader, follower) = (cluster.leader().await, cluster.follower().await);

        // The followers do not notice a power cut, so they keep their leader for an election timeout.
        let dead = &cluster.members()[leader];
        let (client, peer) = (dead.client().to_owned(), dead.peer().to_owned());
        machine(dead).crash(Crash {
            survival: 1.0,
            is_silent: true,
        });
        cluster.member(leader).kill();

        let stranger = cluster.add_open(&[]);
        cluster.member(stranger).move_to(&client, &peer);
        cluster.member(stranger).start();

        // Until it listens, a connection would go to the dead machine, and hang.
        sleep(Duration::from_millis(100)).await;
        let at_stranger = cluster.direct(stranger).await;
        let keys = async || try_contents(&at_stranger, "default", Consistency::Linearizable).await;
        wait_for("the stranger serves", async || keys().await.ok()).await;

        let status = cluster.status(follower).await.expect("status");
        assert_eq!(status.leader, Some(leader as u64 + 1));
        let direct = cluster.direct(follower).await;
        direct.put("default", "k", "v").await.expect("put");
        assert_eq!(keys().await.expect("keys").len(), 0);
    });
}
