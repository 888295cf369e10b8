//! A running cluster does not need its name server. The time is simulated.

use std::time::Duration;

use simulator::Lookup;
use tokio::time::sleep;

use crate::harness::{
    cluster::{Cluster, FAST_ELECTIONS},
    grpc::messages::Put,
    simulation,
};

const SLOW: Lookup = Lookup::Slow(Duration::from_secs(5));

async fn start() -> Cluster {
    let mut cluster = Cluster::prepare(3, &FAST_ELECTIONS);
    cluster.use_host_names();
    for member in cluster.members_mut() {
        let name = format!("clients.{}.test", member.name());
        simulator::set_address(&name, [127, 0, 0, 1].into());
        member.set(&["--advertise", &member.client().replace("127.0.0.1", &name)]);
    }
    cluster.started().await.with_etcd().await
}

#[test]
fn members_serve_and_elect_without_a_name_server() {
    simulation::run(async || {
        let mut cluster = start().await;
        for lookup in [Lookup::Failing, SLOW] {
            sleep(Duration::from_secs(3)).await;
            cluster.set_lookup(lookup);
            sleep(Duration::from_secs(15)).await;
            for index in 0..3 {
                assert_eq!(cluster.details(index).await.unwrap().unfit, None);
                let notices = cluster.status(index).await.unwrap().notices.concat();
                assert_eq!(
                    notices.contains("cannot resolve"),
                    lookup == Lookup::Failing
                );
            }
            let leader = cluster.leader().await;
            cluster.member(leader).kill();
            for index in cluster.running() {
                let client = cluster.grpc(index).with_timeout(Duration::from_secs(2));
                client.call(Put::new("k", "v")).await.unwrap();
            }
            cluster.set_lookup(Lookup::Instant);
            cluster.member(leader).start();
            cluster.settled().await;
        }
    });
}

#[test]
fn a_new_leader_reaches_a_learner_without_a_name_server() {
    simulation::run(async || {
        let mut cluster = start().await;
        let leader = cluster.leader().await;
        let peer = cluster.members()[leader].named_peer();
        let learner = cluster.add(&["--join", &peer, "--learner"]);
        cluster.member(learner).use_host_name();
        cluster.member(learner).start();
        cluster.settled().await;
        sleep(Duration::from_secs(3)).await;
        cluster.set_lookup(Lookup::Failing);
        cluster.member(leader).kill();
        let client = cluster.grpc(learner);
        client.call(Put::new("k", "v")).await.unwrap();
        cluster.settled().await;
    });
}

#[test]
fn members_follow_a_name_to_its_new_address() {
    simulation::run(async || {
        let mut cluster = start().await;
        for lookup in [Lookup::Instant, SLOW] {
            cluster.set_lookup(lookup);
            let moved = cluster.follower().await;
            cluster.member(moved).kill();
            cluster.member(moved).change_address();
            let client = cluster.grpc(cluster.leader().await);
            client.call(Put::new("k", "v")).await.unwrap();
            cluster.member(moved).start();
            cluster.settled().await;
            cluster.assert_replicas_equal("etcd").await;
        }
    });
}
