//! The leader stays near a majority, and a distant member delays a failover only by a few round trips. The time is
//! simulated.

use std::time::Duration;

use common::types::TransferLeaderRequest;
use futures::future::try_join_all;
use tokio::time::{Instant, sleep};

use crate::harness::{
    cluster::{Cluster, FAST_ELECTIONS, wait_for},
    simulation::{self, change_link},
};

const FAR: Duration = Duration::from_millis(300);

/// Members measure a new distance within this time.
const MEASURED: Duration = Duration::from_secs(12);

/// Sets the round trip between one member and all others.
fn set_distance(cluster: &Cluster, index: usize, round_trip: Duration) {
    let moved = &cluster.members()[index];
    for other in cluster
        .members()
        .iter()
        .filter(|other| other.name() != moved.name())
    {
        for (from, to) in [(moved, other), (other, moved)] {
            change_link(from, to, |link| link.delay = round_trip / 2);
        }
    }
}

async fn choose(cluster: &Cluster, index: usize) {
    let request = TransferLeaderRequest {
        to: Some(index as u64 + 1),
    };
    let client = cluster.client().await;
    client.transfer_leader(request).await.expect("transfer");
}

#[test]
fn a_near_member_succeeds_a_leader_that_stops_or_dies() {
    simulation::run(async || {
        let mut cluster = Cluster::start_many(5, &FAST_ELECTIONS).await;

        // By their ids alone, a handover would choose the last member, and a failover the first.
        for (far, is_killed) in [(4, false), (0, true)] {
            choose(&cluster, 2).await;
            set_distance(&cluster, far, FAR);
            sleep(MEASURED).await;

            let began = Instant::now();
            match is_killed {
                true => _ = cluster.member(2).kill(),
                false => {
                    cluster.member(2).terminate();
                    cluster.member(2).exited().await;
                }
            }
            assert_ne!(cluster.leader().await, far);
            assert!(began.elapsed() < 2 * FAR, "{:?}", began.elapsed());

            set_distance(&cluster, far, Duration::ZERO);
            cluster.member(2).start();
            cluster.settled().await;
        }
    });
}

#[test]
fn a_distant_leader_moves_unless_an_operator_has_chosen_it() {
    simulation::run(async || {
        let cluster = Cluster::start(&FAST_ELECTIONS).await;
        let far = cluster.leader().await;
        set_distance(&cluster, far, FAR);
        wait_for("a near member leads", async || {
            cluster.leader_now().await.filter(|leader| *leader != far)
        })
        .await;

        // Nothing may happen, so there is no condition to wait for.
        for expected in [cluster.leader().await, far] {
            if expected == far {
                choose(&cluster, far).await;
            }
            let term = cluster.status(expected).await.expect("status").term;
            sleep(Duration::from_secs(45)).await;
            let status = cluster.status(expected).await.expect("status");
            assert_eq!(
                (status.leader, status.term),
                (Some(expected as u64 + 1), term)
            );
        }
    });
}

#[test]
fn a_failover_does_not_search_the_log() {
    simulation::run(async || {
        let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
        choose(&cluster, 0).await;
        let space = cluster.client().await.namespace("default");
        for _ in 0..40 {
            let puts = (0..100).map(|_| space.put("k", "v").into_future());
            try_join_all(puts).await.expect("puts");
        }
        set_distance(&cluster, 2, FAR);
        sleep(MEASURED).await;

        // The distant member lacks the last write.
        let (leader, far) = (&cluster.members()[0], &cluster.members()[2]);
        change_link(leader, far, |link| link.rate = Some(1_000));
        space.put("k", vec![1; 10_000]).await.expect("put");
        cluster.member(0).kill();

        let began = Instant::now();
        let client = cluster.client_of(1).await.with_timeout(100 * FAR);
        client
            .namespace("default")
            .put("k", "v")
            .await
            .expect("put");
        assert!(began.elapsed() < 9 * FAR, "{:?}", began.elapsed());
    });
}
