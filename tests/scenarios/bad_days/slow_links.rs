//! A cluster keeps working over links that take longer than a member usually waits. The time is simulated.

use std::time::Duration;

use futures::future::join_all;
use simulator::Link;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use crate::harness::{
    cluster::{Cluster, FAST_ELECTIONS},
    simulation::{self, change_link},
};

fn change_all_links(cluster: &Cluster, change: impl Fn(&mut Link)) {
    let members = cluster.members();
    for (from, step) in (0..3).flat_map(|from| [(from, 1), (from, 2)]) {
        change_link(&members[from], &members[(from + step) % 3], &change);
    }
}

/// Delays the links between one member and the others.
fn move_away(cluster: &Cluster, index: usize, delay: Duration) {
    let members = cluster.members();
    for other in [1, 2].map(|step| &members[(index + step) % 3]) {
        change_link(&members[index], other, |link| link.delay = delay);
        change_link(other, &members[index], |link| link.delay = delay);
    }
}

#[test]
fn no_request_waits_for_the_round_trip_of_another() {
    const TRIP: Duration = Duration::from_millis(100);
    simulation::run(async || {
        let cluster = Cluster::start(&["--heartbeat", "100ms", "--election-timeout", "1s"]).await;
        change_all_links(&cluster, |link| link.delay = TRIP / 2);
        // The leader forgets that the others were close.
        sleep(Duration::from_secs(25)).await;
        let leader = cluster.leader().await;
        for (request, reply) in [
            ("SET k v\r\n", b'+'),
            ("INCR n\r\n", b':'),
            ("GET k\r\n", b'$'),
        ] {
            let send = async |number| {
                let mut client = TcpStream::connect(cluster.address(leader)).await.unwrap();
                sleep(TRIP / 10 * number).await;
                let sent = Instant::now();
                client.write_all(request.as_bytes()).await.unwrap();
                assert_eq!(client.read_u8().await.unwrap(), reply);
                sent.elapsed()
            };
            // The first requests open sessions and connections.
            for _ in 0..3 {
                join_all((0..4).map(send)).await;
            }
            let times = join_all((0..4).map(send)).await;
            assert!(
                times.iter().all(|it| (TRIP..TRIP * 7 / 5).contains(it)),
                "{request}: {times:?}"
            );
        }
    });
}

#[test]
fn a_large_value_crosses_slow_links() {
    simulation::run(async || {
        let cluster = Cluster::start(&[]).await;
        cluster.settled().await;
        change_all_links(&cluster, |link| link.rate = Some(330_000));
        let client = cluster.client().await.with_timeout(Duration::from_secs(60));
        let space = client.namespace("default");
        space.put("large", vec![1; 1_000_000]).await.unwrap();
        space.put("small", "v").await.unwrap();
        cluster.assert_replicas_equal("default").await;
    });
}

#[test]
fn a_leader_with_distant_followers_serves_redis_clients() {
    simulation::run(async || {
        let cluster = Cluster::start(&["--heartbeat", "100ms", "--election-timeout", "1s"]).await;
        cluster.settled().await;
        let leader = cluster.leader().await;
        let space = cluster.client_of(leader).await.namespace("default");
        // A round trip takes four heartbeats. After the put, the latest replies have taken that long.
        change_all_links(&cluster, |link| link.delay = Duration::from_millis(200));
        space.put("k", "v").await.unwrap();

        // A stalled member would withdraw the command of a client that has closed its sending side.
        let mut producer = TcpStream::connect(cluster.address(leader)).await.unwrap();
        producer.write_all(b"RPUSH jobs one\r\n").await.unwrap();
        producer.shutdown().await.unwrap();
        let mut pushed = String::new();
        producer.read_to_string(&mut pushed).await.unwrap();
        assert_eq!(pushed, ":1\r\n");

        // It would also hold a pop back.
        let mut worker = TcpStream::connect(cluster.address(leader)).await.unwrap();
        worker.write_all(b"BLPOP jobs 0\r\n").await.unwrap();
        let expected = "*2\r\n$4\r\njobs\r\n$3\r\none\r\n";
        let mut popped = vec![0; expected.len()];
        let reading = timeout(Duration::from_secs(5), worker.read_exact(&mut popped));
        reading.await.expect("the worker gets its job").unwrap();
        assert_eq!(String::from_utf8_lossy(&popped), expected);
        assert_eq!(cluster.leader().await, leader);
    });
}

#[test]
fn a_distant_leader_serves_until_its_followers_miss_it() {
    simulation::run(async || {
        let cluster = Cluster::start(&FAST_ELECTIONS).await;
        for (millis, stays) in [(160, true), (250, true), (900, false)] {
            change_all_links(&cluster, |link| link.delay = Duration::ZERO);
            sleep(Duration::from_secs(5)).await;
            let leader = cluster.leader().await;
            move_away(&cluster, leader, Duration::from_millis(millis));
            sleep(Duration::from_secs(5)).await;
            let follower = cluster.direct((leader + 1) % 3).await;
            follower.put("default", "k", "v").await.unwrap();
            assert_eq!(cluster.leader().await == leader, stays, "{millis} ms");
        }
    });
}

#[test]
fn a_distant_follower_delays_no_write_and_deposes_no_leader() {
    const DELAY: Duration = Duration::from_millis(180);
    simulation::run(async || {
        let cluster = Cluster::start(&FAST_ELECTIONS).await;
        cluster.settled().await;
        let leader = cluster.leader().await;
        let space = cluster.client_of(leader).await.namespace("default");
        move_away(&cluster, (leader + 1) % 3, DELAY);
        for _ in 0..50 {
            let written = timeout(DELAY, space.put("k", "v")).await;
            assert!(matches!(written, Ok(Ok(_))), "{written:?}");
            sleep(DELAY / 2).await;
        }
        assert_eq!(cluster.leader().await, leader);
    });
}

#[test]
fn links_that_writes_fill_cause_no_election() {
    simulation::run(async || {
        let cluster = Cluster::start(&FAST_ELECTIONS).await;
        cluster.settled().await;
        let leader = cluster.leader().await;
        let term = cluster.status(leader).await.unwrap().term;
        change_all_links(&cluster, |link| {
            (link.delay, link.rate) = (Duration::from_millis(40), Some(500_000));
        });
        let client = cluster.client().await.with_timeout(Duration::from_secs(60));
        let space = client.namespace("default");
        for written in
            join_all((0..20).map(|_| space.put("k", vec![1; 100_000]).into_future())).await
        {
            written.unwrap();
        }
        assert_eq!(cluster.status(leader).await.unwrap().term, term);
    });
}
