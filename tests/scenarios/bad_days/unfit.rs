//! An unfit member lets its waiting clients go, in every protocol. The time is simulated.

use std::time::Duration;

use futures::{FutureExt, future::join_all};
use hyper::Method;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use crate::harness::{
    cluster::{Cluster, FAST_ELECTIONS, Http, wait_for},
    grpc::{Call, Failed, NAMESPACE, messages::*},
    simulation::{self, change_link, cut, heal, machine},
};

const LEAVES_WITHIN: Duration = Duration::from_secs(5);

/// The status of gRPC after which a library tries another member.
const UNAVAILABLE: u8 = 14;

/// The only text after which the library for Go does not.
const NO_LEADER: &str = "etcdserver: no leader";

/// The leases of the holder of the lock `l`, and of those that wait for it.
const HOLDER: i64 = 1;
const WAITER: i64 = 2;

async fn start() -> Cluster {
    let cluster = Cluster::start(&FAST_ELECTIONS).await.with_etcd().await;
    let client = cluster.grpc(0);
    for id in [HOLDER, WAITER] {
        client.call(Grant { id, ttl: 600 }).await.unwrap();
    }
    client.call(lock(HOLDER)).await.unwrap();
    let (mut http, path) = (Http::new(cluster.address(0)), "/v1/locks/default/l?ttl=10m");
    let held = http.send(Method::POST, path, &[], "").await.unwrap();
    assert_eq!(held.status(), 200);
    cluster.settled().await;
    cluster
}

fn lock(lease: i64) -> Lock {
    let name = "l".into();
    Lock { name, lease }
}

fn isolate(cluster: &Cluster, index: usize) {
    let members = cluster.members();
    for other in [1, 2].map(|it| &members[(index + it) % 3]) {
        cut(&members[index], other);
        cut(other, &members[index]);
    }
}

async fn post(address: &str, path: &str, body: &'static str) -> (u16, String) {
    let mut http = Http::new(address);
    let response = http.send(Method::POST, path, &[], body).await.unwrap();
    let text = String::from_utf8_lossy(response.body()).into_owned();
    (response.status().as_u16(), text)
}

/// Sends commands of Redis. Returns the replies once the member has closed the connection.
async fn until_closed(address: &str, commands: &str) -> String {
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(commands.as_bytes()).await.unwrap();
    let mut replies = String::new();
    let _ = socket.read_to_string(&mut replies).await;
    replies
}

/// Reads a stream until it ends as unavailable. Returns the message.
async fn drain<C: Call>(cluster: &Cluster, index: usize, first: C) -> String {
    let reading = async {
        let mut stream = cluster.grpc(index).open(first).await?;
        while stream.next().await.map(|_| true)? {}
        Ok(())
    };
    match reading.await {
        Err(Failed::Status(UNAVAILABLE, text)) => text,
        other => panic!("{}: {other:?}", C::PATH),
    }
}

/// Begins each kind of wait at a member. Returns when each has ended, as its library needs it.
async fn all_waits(cluster: &Cluster, index: usize) -> Vec<Instant> {
    let address = cluster.address(index);
    let redis = async |command: &str| {
        let replies = until_closed(address, command).await;
        assert!(!replies.starts_with('-'), "{command}: {replies}");
    };
    let http = async |method, path: &str| {
        let response = Http::new(address).send(method, path, &[], "").await;
        assert_eq!(response.unwrap().status(), 503, "{path}");
    };
    let events = async {
        let response = Http::new(address)
            .events("/v1/watch/default?key=k", None)
            .await;
        let mut events = response.unwrap().into_body();
        while events.next().await.unwrap().is_some() {}
    };
    let keep_alive = async {
        // The library for Go would give up a lease after this error.
        let text = drain(cluster, index, KeepAlive { id: HOLDER }).await;
        assert_ne!(text, NO_LEADER);
    };
    let locking = async {
        let locked = cluster.grpc(index).call(lock(WAITER)).await;
        assert!(
            matches!(locked, Err(Failed::Status(UNAVAILABLE, _))),
            "{locked:?}"
        );
    };
    let json_watch = async {
        let watch = r#"{"create_request": {"key": "aw=="}}"#;
        let (status, text) = post(address, "/v3/watch", watch).await;
        assert!(
            status == 503 || text.contains(r#""grpc_code":14"#),
            "{text}"
        );
    };
    let waits = [
        drain(cluster, index, WatchRequest::from(Watch::key("k")))
            .map(drop)
            .boxed_local(),
        drain(cluster, index, Observe { name: "l".into() })
            .map(drop)
            .boxed_local(),
        keep_alive.boxed_local(),
        locking.boxed_local(),
        json_watch.boxed_local(),
        events.boxed_local(),
        http(Method::GET, "/v1/watch/default?key=k&wait=60s").boxed_local(),
        http(Method::POST, "/v1/locks/default/l?ttl=10m&wait=60s").boxed_local(),
        redis("BLPOP jobs 0\r\n").boxed_local(),
        redis("XREAD BLOCK 0 STREAMS events $\r\n").boxed_local(),
        redis("SUBSCRIBE news\r\n").boxed_local(),
    ];
    let ends = join_all(waits.map(|it| it.map(|()| Instant::now())));
    timeout(4 * LEAVES_WITHIN, ends)
        .await
        .expect("all waits end")
}

/// Asserts that all waits at a member end soon after its fault, and not before.
async fn assert_lets_go(cluster: &Cluster, index: usize, fault: impl Future<Output = ()>) {
    let began = async {
        sleep(LEAVES_WITHIN).await;
        let began = Instant::now();
        fault.await;
        began
    };
    let (ends, began) = tokio::join!(all_waits(cluster, index), began);
    let is_in_time = |end: &Instant| (began..began + LEAVES_WITHIN).contains(end);
    assert!(ends.iter().all(is_in_time), "{began:?}: {ends:?}");
}

#[test]
fn a_member_that_is_cut_off_lets_all_clients_go() {
    simulation::run(async || {
        let cluster = start().await;
        for is_leader in [false, true] {
            let sick = (cluster.leader().await + usize::from(!is_leader)) % 3;
            let watch = || drain(&cluster, sick, WatchRequest::from(Watch::key("k")));
            let cut_off = assert_lets_go(&cluster, sick, async { isolate(&cluster, sick) });
            assert_ne!(tokio::join!(watch(), cut_off).0, NO_LEADER);
            let began = Instant::now();
            assert_eq!(watch().await, NO_LEADER);
            assert!(began.elapsed() < LEAVES_WITHIN / 20);

            let began = Instant::now();
            let ends = all_waits(&cluster, sick).await;
            assert!(
                ends.iter().all(|it| *it < began + LEAVES_WITHIN / 4),
                "{ends:?}"
            );
            // Patroni would take a success without a TTL for the end of its lease.
            let renewed = post(cluster.address(sick), "/v3/lease/keepalive", r#"{"ID": 1}"#);
            assert_eq!(renewed.await.0, 503);
            // StackExchange.Redis begins a connection to a master like this.
            let replies = until_closed(cluster.address(sick), "CLIENT ID\r\nINFO replication\r\n");
            let replies = timeout(LEAVES_WITHIN, replies).await.unwrap();
            assert!(!replies.contains("role:master"), "{replies}");
            heal();
            cluster.settled().await;
        }
    });
}

#[test]
fn a_member_that_lags_lets_all_clients_go_but_still_writes() {
    simulation::run(async || {
        let cluster = start().await;
        let sick = cluster.follower().await;
        let stall = async {
            // Once it has noticed that, it stores nothing, but still hears the leader.
            machine(&cluster.members()[sick]).set_free_space(0);
            let client = cluster.grpc((sick + 1) % 3);
            for _ in 0..20 {
                client.call(Put::new("other", "v")).await.unwrap();
                sleep(Duration::from_millis(100)).await;
            }
        };
        assert_lets_go(&cluster, sick, stall).await;

        // A client that knows no other member keeps its lease.
        let address = cluster.address(sick);
        let (status, text) = post(address, "/v3/lease/keepalive", r#"{"ID": 1}"#).await;
        assert!(status == 200 && text.contains(r#""TTL":"600""#), "{text}");
        let old = post(
            address,
            "/v3/kv/range",
            r#"{"key": "aw==", "serializable": true}"#,
        )
        .await;
        assert_eq!(old.0, 503, "{old:?}");
    });
}

#[test]
fn a_follower_whose_disk_hangs_lets_all_clients_go() {
    simulation::run(async || {
        let cluster = start().await;
        let sick = cluster.follower().await;
        let hang = async {
            machine(&cluster.members()[sick]).stall_disk(true);
            let client = cluster.grpc((sick + 1) % 3);
            client.call(Put::new("other", "v")).await.unwrap();
        };
        assert_lets_go(&cluster, sick, hang).await;
    });
}

#[test]
fn a_member_that_stops_lets_all_clients_go() {
    simulation::run(async || {
        let cluster = start().await;
        let (index, other) = (cluster.leader().await, cluster.follower().await);
        assert_lets_go(&cluster, index, async {
            cluster.members()[index].terminate()
        })
        .await;
        wait_for("the waiter has left the queue", async || {
            let queue = cluster.grpc(other).call(Range::prefix("l/")).await.ok()?;
            (queue.count == 1).then_some(())
        })
        .await;
    });
}

#[test]
fn an_election_sends_no_client_away() {
    simulation::run(async || {
        let mut cluster = start().await;
        let (leader, follower) = (cluster.leader().await, cluster.follower().await);
        cluster.member(leader).pause();
        sleep(LEAVES_WITHIN).await;
        cluster.member(leader).resume();
        let log = cluster.members()[follower].stderr();
        assert!(log.contains("leader elected") && !log.contains("sending waiting clients away"));
    });
}

#[test]
fn a_pause_of_the_member_ends_no_watch() {
    simulation::run(async || {
        let mut cluster = start().await;
        let leader = cluster.leader().await;
        for paused in [&[(leader + 1) % 3][..], &[leader], &[0, 1, 2]] {
            let client = cluster.grpc(paused[0]);
            let mut watch = client.watch(Watch::key("k")).await.unwrap();
            paused
                .iter()
                .for_each(|index| cluster.member(*index).pause());
            sleep(2 * LEAVES_WITHIN).await;
            paused
                .iter()
                .for_each(|index| cluster.member(*index).resume());
            sleep(LEAVES_WITHIN).await;
            client.call(Put::new("k", "v")).await.unwrap();
            assert_eq!(watch.next().await.unwrap().events.len(), 1, "{paused:?}");
        }
    });
}

/// Sends some bytes. Returns the replies within a time, and whether the connection has closed.
async fn listen(address: &str, request: &[u8], time: Duration) -> (Vec<u8>, bool) {
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(request).await.unwrap();
    let mut replies = Vec::new();
    let ended = timeout(time, socket.read_to_end(&mut replies)).await;
    (replies, ended.is_ok())
}

/// Returns which connections a member sheds: idle ones of gRPC, Redis and a Sentinel, and one with a long poll.
async fn shed_connections(address: &str) -> [bool; 4] {
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    const GOAWAY: &[u8] = b"\0\0\x08\x07\0\0\0\0\0";
    const POLL: &[u8] = b"GET /v1/watch/default?key=k&wait=60s HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let requests = [PREFACE, b"PING\r\n", b"SUBSCRIBE +switch-master\r\n", POLL];
    let all = join_all(requests.map(|request| listen(address, request, LEAVES_WITHIN))).await;
    let has_goaway = all[0].0.windows(GOAWAY.len()).any(|bytes| bytes == GOAWAY);
    [has_goaway, all[1].1, all[2].1, all[3].1]
}

#[test]
fn a_member_sheds_connections_only_if_another_one_may_work() {
    simulation::run(async || {
        let mut cluster = start().await;
        let sick = cluster.follower().await;
        let address = cluster.address(sick).to_owned();
        assert_eq!(shed_connections(&address).await, [false; 4]);
        isolate(&cluster, sick);
        assert_eq!(shed_connections(&address).await, [true, true, false, true]);
        // These clients connect to a member that is unfit already.
        assert_eq!(shed_connections(&address).await, [true, false, false, true]);
        heal();
        sleep(2 * LEAVES_WITHIN).await;
        for step in [1, 2] {
            cluster.member((sick + step) % 3).kill();
        }
        assert_eq!(shed_connections(&address).await, [false; 4]);
    });
}

#[test]
fn a_restarted_member_serves_no_old_state_as_current() {
    simulation::run(async || {
        let mut cluster = start().await;
        let (leader, follower) = (cluster.leader().await, cluster.follower().await);
        let space = cluster.client().await.namespace(NAMESPACE);
        space.put("k", "old").await.unwrap();
        cluster.synced(follower).await;
        cluster.member(follower).terminate();
        cluster.member(follower).exited().await;
        space.put("large", vec![0; 500_000]).await.unwrap();
        space.put("k", "new").await.unwrap();
        let members = cluster.members();
        change_link(&members[leader], &members[follower], |it| {
            it.rate = Some(1 << 20)
        });
        cluster.member(follower).start();
        let range = Range {
            serializable: true,
            ..Range::key("k")
        };
        let read = async || cluster.grpc(follower).call(range.clone()).await.ok();
        let first = wait_for("it answers", read).await;
        assert!(
            first.pairs.iter().map(|it| &it.value).eq(["new"]),
            "{first:?}"
        );
    });
}

#[test]
fn a_call_ends_at_its_deadline_without_a_cancel() {
    simulation::run(async || {
        let cluster = start().await;
        let mut http = Http::new(cluster.address(0));
        for (path, body) in [
            ("/v3/lock/lock", r#"{"name": "bA==", "lease": 2}"#),
            ("/v3/watch", r#"{"create_request": {"key": "aw=="}}"#),
        ] {
            let began = Instant::now();
            let response = http.send(Method::POST, path, &[("grpc-timeout", "2S")], body);
            let response = timeout(LEAVES_WITHIN, response).await.unwrap().unwrap();
            let text = String::from_utf8_lossy(response.body());
            assert!(text.contains("context deadline exceeded"), "{text}");
            assert_eq!(began.elapsed().as_secs(), 2);
        }
        let queue = cluster.grpc(0).call(Range::prefix("l/")).await.unwrap();
        assert_eq!(queue.count, 1);
    });
}

#[test]
fn the_renewals_of_10_000_leases_survive_a_pause_of_the_leader() {
    const RENEWALS: usize = 10_000;
    simulation::run(async || {
        let mut cluster = Cluster::start(&[]).await.with_etcd().await;
        let (leader, client) = (
            cluster.leader().await,
            cluster.grpc(cluster.follower().await),
        );
        // The smallest id makes the smallest frames.
        let id = client.call(Grant { id: 1, ttl: 60 }).await.unwrap().id;
        let mut stream = client.open(KeepAlive { id }).await.unwrap();
        stream.next().await.unwrap();
        cluster.member(leader).pause();
        (0..RENEWALS).for_each(|_| stream.send(KeepAlive { id }));
        sleep(Duration::from_secs(2)).await;
        cluster.member(leader).resume();
        for _ in 0..RENEWALS {
            assert_eq!(stream.next().await.unwrap().ttl, 60);
        }
    });
}
