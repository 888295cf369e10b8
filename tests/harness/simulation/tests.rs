//! Each fault of the simulation has the effect of the real one.

use std::{
    io::ErrorKind,
    net::ToSocketAddrs,
    time::{Duration, Instant},
};

use common::{Error, types::Consistency};
use simulator::{Ending, Lookup};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{cut, heal, machine};
use crate::harness::{
    cluster::{Access, Cluster, wait_for},
    resp,
};

const MINUTE: Duration = Duration::from_secs(60);

async fn all_clocks_follow_the_simulation() {
    let cluster = Cluster::single(&[]).await;
    let mut redis = resp::Client::connect(cluster.address(0));
    let mut date = || -> i64 {
        let reply = redis.run("TIME");
        let (seconds, _) = reply[1..].split_once(' ').expect("two numbers");
        seconds.parse().expect("seconds")
    };
    let (began, first) = (Instant::now(), date());
    sleep(MINUTE).await;
    assert_eq!(began.elapsed().as_secs(), 60);
    machine(&cluster.members()[0]).set_date_ahead(-3600);
    assert!((-3540..=-3539).contains(&(date() - first)));
}

simulated!(all_clocks_follow_the_simulation);

async fn a_crash_loses_exactly_the_unsynced_writes() {
    let mut cluster = Cluster::single(&[]).await;
    let (direct, machine) = (cluster.direct(0).await, machine(&cluster.members()[0]));
    direct.put("default", "synced", "v").await.expect("put");
    machine.stall_disk(true);
    let put = timeout(Duration::from_secs(1), direct.put("default", "lost", "v")).await;
    assert!(put.is_err(), "{put:?}");
    cluster.member(0).kill();
    machine.stall_disk(false);
    cluster.member(0).start();
    cluster.settled().await;
    let keys = cluster.replica(0, "default").await.into_keys();
    assert_eq!(Vec::from_iter(keys), ["synced"]);
}

simulated!(a_crash_loses_exactly_the_unsynced_writes);

async fn a_full_disk_refuses_writes() {
    let cluster = Cluster::single(&[]).await;
    let direct = cluster.direct(0).await;
    machine(&cluster.members()[0]).set_free_space(1 << 20);
    wait_for("the member notices its disk", async || {
        let put = direct.put("default", "k", "v").await;
        matches!(put, Err(Error::ReadOnly { .. })).then_some(())
    })
    .await;
}

simulated!(a_full_disk_refuses_writes);

async fn a_member_behind_a_cut_catches_up_with_a_snapshot() {
    let settings = ["--snapshot-every", "1MiB", "--log-retain", "0"];
    let cluster = Access::Closed.start(3, &settings).await;
    let (old, members) = (cluster.leader().await, cluster.members());
    for other in members.iter().filter(|it| it.name() != members[old].name()) {
        cut(&members[old], other);
        cut(other, &members[old]);
    }
    let new = wait_for("another leader", async || {
        cluster.leader_now().await.filter(|new| *new != old)
    })
    .await;
    let direct = cluster.direct(new).await;
    for number in 0..100_u8 {
        let put = direct.put("default", vec![number], vec![number; 50_000]);
        put.await.expect("put");
        sleep(Duration::from_millis(200)).await;
    }
    let isolated = cluster.direct(old).await;
    let count = isolated.count("default", Consistency::STALE).await;
    assert_eq!(count.expect("count").count, 0);
    heal();
    cluster.assert_replicas_equal("default").await;
    assert!(!members[old].events("receiving a snapshot").is_empty());
}

simulated!(a_member_behind_a_cut_catches_up_with_a_snapshot);

async fn signals_stop_and_end_a_member() {
    let mut cluster = Cluster::single(&[]).await;
    cluster.member(0).pause();
    assert!(cluster.status(0).await.is_none());
    cluster.member(0).resume();
    assert!(cluster.status(0).await.is_some());
    cluster.member(0).terminate();
    assert_eq!(cluster.member(0).exited().await.code(), Some(0));
    cluster.member(0).start();
    cluster.settled().await;
}

simulated!(signals_stop_and_end_a_member);

async fn a_connection_and_its_refusal_take_a_round_trip() {
    let mut cluster = Cluster::single(&[]).await;
    let member = Some(machine(&cluster.members()[0]));
    for (from, to) in [(None, member), (member, None)] {
        simulator::change_link(from, to, |link| link.delay = Duration::from_secs(1));
    }
    for error in [None, Some(ErrorKind::ConnectionRefused)] {
        let began = Instant::now();
        let connected = TcpStream::connect(cluster.address(0)).await;
        assert_eq!(connected.err().map(|it| it.kind()), error);
        assert_eq!(began.elapsed().as_secs(), 2);
        cluster.member(0).kill();
    }
}

simulated!(a_connection_and_its_refusal_take_a_round_trip);

async fn a_write_takes_a_round_trip_and_a_sync() {
    let cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let direct = cluster.direct(cluster.leader().await).await;
    cluster.set_round_trip(Duration::from_millis(40));
    cluster.set_sync_time(Duration::from_millis(100));
    let began = Instant::now();
    direct.put("default", "k", "v").await.expect("put");
    assert!(began.elapsed() >= Duration::from_millis(140));
}

simulated!(a_write_takes_a_round_trip_and_a_sync);

async fn a_lookup_is_instant_or_slow_or_fails() {
    let mut cluster = Cluster::prepare(1, &[]);
    cluster.use_host_names();
    let member = &cluster.members()[0];
    for (lookup, minutes, code) in [
        (Lookup::Instant, 0, 0),
        (Lookup::Slow(MINUTE), 1, 0),
        (Lookup::Failing, 0, 1),
    ] {
        cluster.set_lookup(lookup);
        let name = member.named_peer();
        machine(member).start(move || {
            let began = Instant::now();
            let found = name.to_socket_addrs();
            assert_eq!(began.elapsed(), minutes * MINUTE);
            found.is_err().into()
        });
        sleep(2 * MINUTE).await;
        assert_eq!(machine(member).ending(), Some(Ending::Exited(code)));
    }
}

simulated!(a_lookup_is_instant_or_slow_or_fails);

async fn a_host_name_follows_its_member() {
    let mut cluster = Access::Closed.prepare(3, &[]);
    cluster.use_host_names();
    let mut cluster = cluster.started().await;
    let moved = cluster.follower().await;
    cluster.member(moved).kill();
    cluster.member(moved).change_address();
    cluster.member(moved).start();
    let space = cluster.client().await.namespace("default");
    space.put("k", "v").await.expect("put");
    cluster.assert_replicas_equal("default").await;
}

simulated!(a_host_name_follows_its_member);
