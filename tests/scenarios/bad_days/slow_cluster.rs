//! The default settings work if all disks or all links are slow. The time is simulated.

use std::time::Duration;

use common::types::TransferLeaderRequest;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{
    cluster::{Access, Cluster, FAST_ELECTIONS, client_of, wait_at_most},
    grpc::messages::Put,
    simulation::{self, machine, tell},
};

/// The start of a new node alone takes dozens of syncs.
const STARTS_WITHIN: Duration = Duration::from_secs(120);

/// The time of a sync and of a round trip, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Slow(u64, u64);

impl Slow {
    fn apply(self, cluster: &Cluster) {
        cluster.set_sync_time(Duration::from_millis(self.0));
        cluster.set_round_trip(Duration::from_millis(self.1));
    }

    /// Returns the time for a few elections and a write.
    fn failover(self) -> Duration {
        Duration::from_millis(3000 + 12 * self.0 + 24 * self.1)
    }
}

async fn problems(cluster: &Cluster) -> Vec<String> {
    let endpoints = [cluster.address(0).to_owned()];
    raftctl::problems(&cluster.client().await, &endpoints)
        .await
        .unwrap()
}

async fn await_voters(cluster: &Cluster, count: usize) {
    for index in 0..count {
        wait_at_most(STARTS_WITHIN, "all members vote", async || {
            // This wait is long, and each look costs a new connection. So look rarely.
            sleep(Duration::from_millis(250)).await;
            let status = cluster.status(index).await?;
            let voters = status.members.iter().filter(|member| member.voter);
            status.leader.filter(|_| voters.count() == count)
        })
        .await;
    }
}

/// Writes through the member after a lost leader.
async fn assert_fails_over(cluster: &Cluster, lost: usize, slow: Slow, fault: &str) {
    let began = Instant::now();
    let client = cluster.grpc((lost + 1) % cluster.members().len());
    let writing = async { while client.call(Put::new("k", "v")).await.is_err() {} };
    timeout(slow.failover(), writing).await.expect(fault);
    tell(format_args!(
        "{slow:?}, {fault}: a write after {:?}",
        began.elapsed()
    ));
}

fn forms_elects_and_grows(access: Access, count: usize, slow: Slow) {
    simulation::run(async || {
        let mut cluster = access.prepare(count, &FAST_ELECTIONS);
        slow.apply(&cluster);
        cluster.start_all();
        await_voters(&cluster, count).await;
        let mut cluster = cluster.started().await.with_etcd().await;
        cluster.followers_connected().await;

        let leader = cluster.leader().await;
        cluster.member(leader).kill();
        assert_fails_over(&cluster, leader, slow, "kill").await;
        cluster.member(leader).start();
        await_voters(&cluster, count).await;
        cluster.settled().await;

        let leader = cluster.leader().await;
        cluster.member(leader).pause();
        assert_fails_over(&cluster, leader, slow, "freeze").await;
        cluster.member(leader).resume();
        cluster.settled().await;

        let client = cluster.client().await.with_timeout(slow.failover());
        client
            .transfer_leader(TransferLeaderRequest { to: None })
            .await
            .unwrap();

        let first = cluster.members()[0].peer().to_owned();
        let new = cluster.add(&[["--join", &first], FAST_ELECTIONS].concat());
        slow.apply(&cluster);
        cluster.member(new).start();
        let writing = async {
            loop {
                client.namespace("default").put("k", "v").await.unwrap();
            }
        };
        tokio::select! {
            biased;
            () = await_voters(&cluster, count + 1) => {}
            () = writing => {}
        }
    });
}

#[test]
fn three_open_members_on_slow_disks() {
    forms_elects_and_grows(Access::Open, 3, Slow(1000, 0));
}

#[test]
fn three_secured_members_far_apart() {
    forms_elects_and_grows(Access::Closed, 3, Slow(0, 500));
}

#[test]
fn five_open_members_far_apart() {
    forms_elects_and_grows(Access::Open, 5, Slow(0, 500));
}

#[test]
fn five_secured_members_far_apart_on_slow_disks() {
    forms_elects_and_grows(Access::Closed, 5, Slow(1000, 500));
}

#[test]
fn distant_survivors_do_not_split_the_votes() {
    simulation::run(async || {
        let cluster = Access::Open.prepare(3, &FAST_ELECTIONS);
        // The survivors take turns by the round trip that they have measured.
        Slow(0, 120).apply(&cluster);
        let mut cluster = cluster.started().await;
        for _ in 0..3 {
            cluster.followers_connected().await;
            cluster.settled().await;
            let old = cluster.leader().await;
            let term = cluster.status(old).await.unwrap().term;
            cluster.member(old).kill();
            let new = cluster.leader().await;
            assert_eq!(cluster.status(new).await.unwrap().term, term + 1);
            cluster.member(old).start();
            await_voters(&cluster, 3).await;
        }
    });
}

#[test]
fn an_election_succeeds_under_conditions_that_nobody_has_measured() {
    simulation::run(async || {
        let mut cluster = Cluster::start(&FAST_ELECTIONS).await.with_etcd().await;
        for slow in [Slow(300, 0), Slow(0, 100), Slow(1000, 500)] {
            cluster.followers_connected().await;
            let leader = cluster.leader().await;
            slow.apply(&cluster);
            cluster.member(leader).kill();
            assert_fails_over(&cluster, leader, slow, "kill").await;
            Slow(0, 0).apply(&cluster);
            cluster.member(leader).start();
            cluster.settled().await;
        }
    });
}

#[test]
fn congestion_costs_no_leader_no_write_and_no_client() {
    simulation::run(async || {
        let cluster = Access::Closed
            .start(3, &FAST_ELECTIONS)
            .await
            .with_etcd()
            .await;
        let term = cluster.status(0).await.unwrap().term;
        for slow in [Slow(0, 350), Slow(0, 0), Slow(0, 500), Slow(1000, 500)] {
            slow.apply(&cluster);
            let write = async |writer: usize| {
                let client = cluster.grpc(writer % 3);
                for _ in 0..10 {
                    sleep(Duration::from_millis(100 * writer as u64)).await;
                    client.call(Put::new("k", "v")).await.unwrap();
                    assert_eq!(problems(&cluster).await, [""; 0], "{slow:?}");
                }
            };
            join_all((0..6).map(write)).await;
            assert_eq!(cluster.status(0).await.unwrap().term, term, "{slow:?}");
        }
        for member in cluster.members() {
            assert!(!member.stderr().contains("sending waiting clients away"));
        }
    });
}

#[test]
fn a_leader_stays_if_all_disks_seem_to_hang() {
    simulation::run(async || {
        let cluster = Cluster::start(&FAST_ELECTIONS).await;
        let term = cluster.status(0).await.unwrap().term;
        Slow(4000, 0).apply(&cluster);
        let client = cluster.client().await.with_timeout(STARTS_WITHIN);
        for _ in 0..5 {
            client.namespace("default").put("k", "v").await.unwrap();
        }
        assert_eq!(cluster.status(0).await.unwrap().term, term);
    });
}

#[test]
fn a_client_with_default_settings_reaches_a_distant_secured_cluster() {
    simulation::run(async || {
        let cluster = Access::Closed.start(1, &[]).await;
        let member = Some(machine(&cluster.members()[0]));
        for (from, to) in [(None, member), (member, None)] {
            simulator::change_link(from, to, |link| link.delay = Duration::from_millis(250));
        }
        let client = client_of(cluster.address(0));
        client.namespace("default").put("k", "v").await.unwrap();
        let endpoints = [cluster.address(0).to_owned()];
        let problems = raftctl::problems(&client, &endpoints).await;
        assert_eq!(problems.unwrap(), [""; 0]);

        // The distance does not extend a timeout that the program has chosen. The clock is simulated.
        let began = tokio::time::Instant::now();
        let status = client.status_of(cluster.address(0), Duration::from_secs(1));
        assert!(status.await.is_err());
        assert!(began.elapsed() < Duration::from_millis(1100));
    });
}

#[test]
fn an_idle_cluster_notices_that_its_disks_are_fast_again() {
    simulation::run(async || {
        let cluster = Cluster::start(&FAST_ELECTIONS).await;
        let allowance = async || cluster.details(0).await.unwrap().allowance_ms;
        Slow(500, 0).apply(&cluster);
        let space = cluster.client().await.namespace("default");
        for _ in 0..3 {
            space.put("k", "v").await.unwrap();
        }
        sleep(Duration::from_secs(30)).await;
        assert!(allowance().await >= 1000);

        Slow(0, 0).apply(&cluster);
        wait_at_most(Duration::from_secs(15), "the allowance fades", async || {
            (allowance().await < 100).then_some(())
        })
        .await;
    });
}
