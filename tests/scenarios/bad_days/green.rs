//! Green means working: a member that cannot serve says so.

use std::time::{Duration, Instant};

use common::{
    Error,
    types::{Condition, Consistency, Cursor, Lifetime, Put, WatchRequest, WatchTarget},
};
use hyper::Method;
use rand::RngExt;
use tokio::time::sleep;

use super::world::{SHOP, World};
use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, Direct, FAST_ELECTIONS, Http, wait_for, within},
    simulation::{cut, heal, machine},
};

async fn is_ready(cluster: &Cluster, index: usize) -> bool {
    let mut http = Http::new(cluster.address(index));
    let response = http.send(Method::GET, "/readyz", &[], "").await;
    let response = response.expect("response");
    if !response.status().is_success() {
        eprintln!("/readyz: {:?}", response.body());
    }
    response.status().is_success()
}

/// Longer than it takes to notice any fault.
const NOTICE: Duration = Duration::from_secs(9);

/// Returns whether the metrics of any member say that a voter may fail.
async fn tolerates_a_failure(cluster: &Cluster) -> bool {
    for index in 0..3 {
        let mut http = Http::new(cluster.address(index));
        let response = http.send(Method::GET, "/metrics", &[], "").await;
        let metrics = response.expect("metrics").into_body();
        if String::from_utf8_lossy(&metrics).contains("\nraftnode_failures_tolerated 1") {
            return true;
        }
    }
    false
}

/// Returns a write that works under each condition.
fn lock(key: &str) -> Put {
    Put {
        condition: Some(Condition::Absent),
        lifetime: Lifetime::Ttl(Duration::from_secs(129_600)),
        ..Put::new(SHOP, key.to_owned(), "v")
    }
}

/// A disk may hang or be full, or a link may break in one direction. What is still green must work.
pub(super) async fn green_means_working(world: &mut World, day: usize) {
    let (cluster, rng) = (&mut world.cluster, &mut world.rng);
    cluster.settled().await;
    let leader = cluster.leader().await;
    let follower = (leader + rng.random_range(1..3)) % 3;
    let [first, second, third] =
        [leader, follower, 3 - leader - follower].map(|it| &cluster.members()[it]);
    // The conditions come in a random order. So each week has all faults, and in other pairs.
    let (fault, free) = (day % 6, machine(second).free_space());
    match fault {
        0 => {}
        1 => cut(first, second),
        2 => cut(second, first),
        3 => cut(second, third),
        4 => machine(second).stall_disk(true),
        // The member still hears the leader, but stores nothing.
        _ => {
            machine(second).set_free_space(0);
            sleep(NOTICE).await;
        }
    }
    let written = world.admin.write(lock("a:green")).await.expect("put");
    let acknowledged = Instant::now();
    sleep(NOTICE).await;
    for index in 0..3 {
        let context = format!("fault {fault} at {follower}, leader {leader}, member {index}");
        let (direct, since) = (cluster.direct(index).await, acknowledged.elapsed());
        let stale = direct.get(SHOP, "a:green", Consistency::Stale { max_age: None });
        let state = stale.await.expect("stale read").staleness.expect("age");
        assert!(
            state.applied >= written.revision
                || state
                    .age
                    .is_none_or(|age| age + Duration::from_millis(100) >= since),
            "{context}: {state:?} lacks a write of {since:?} ago"
        );
        if is_ready(cluster, index).await {
            let key = format!("a:green{index}");
            direct.write(None, lock(&key)).await.expect(&context);
            let read = direct.get(SHOP, key, Consistency::Linearizable).await;
            assert!(read.expect(&context).entry.is_some(), "{context}");
        } else {
            assert!(fault != 0 && index == follower, "{context} is not ready");
        }
    }
    if tolerates_a_failure(cluster).await {
        assert_eq!(fault, 0, "the next failure could stop the cluster");
        let victim = rng.random_range(0..3);
        cluster.member(victim).kill();
        world.admin.write(lock("a:tolerated")).await.expect("put");
        cluster.member(victim).start();
    }
    heal();
    machine(&cluster.members()[follower]).stall_disk(false);
    machine(&cluster.members()[follower]).set_free_space(free);
    cluster.settled().await;
}

async fn a_member_that_is_cut_off_with_a_former_leader_is_not_fresh() {
    let cluster = Cluster::start_many(5, &FAST_ELECTIONS).await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let member = |step: usize| &cluster.members()[(leader + step) % 5];
    for (few, many) in [0, 1]
        .into_iter()
        .flat_map(|few| (2..5).map(move |many| (few, many)))
    {
        cut(member(few), member(many));
        cut(member(many), member(few));
    }
    sleep(NOTICE).await;
    let (follower, max_age) = ((leader + 1) % 5, Some(NOTICE / 2));
    let direct = cluster.direct(follower).await;
    let read = direct
        .get("default", "k", Consistency::Stale { max_age })
        .await;
    assert!(matches!(read, Err(Error::TooStale { .. })), "{read:?}");
    assert!(!is_ready(&cluster, follower).await);
}

simulated!(a_member_that_is_cut_off_with_a_former_leader_is_not_fresh);

async fn a_member_that_stores_nothing_is_not_fresh() {
    let mut cluster = Cluster::start(&[]).await;
    let small = cluster.follower().await;
    cluster.member(small).kill();
    cluster.member(small).set(&["--max-memory", "16MiB"]);
    cluster.member(small).start();
    cluster.turn_off_history("default").await;
    cluster.settled().await;
    assert!(is_ready(&cluster, small).await);
    let client = cluster.client().await;
    for number in 0..55_u8 {
        let put = Put::new("default", vec![number], vec![0; 1_000_000]);
        client.write(put).await.expect("put");
    }
    let last = client.write(Put::new("default", "k", "new")).await;
    sleep(Duration::from_secs(5)).await;

    let max_age = Some(Duration::from_secs(4));
    let direct = cluster.direct(small).await;
    let read = direct
        .get("default", "k", Consistency::Stale { max_age })
        .await;
    assert!(matches!(read, Err(Error::TooStale { .. })), "{read:?}");
    assert!(!is_ready(&cluster, small).await);
    let watch = WatchRequest {
        namespace: "default".to_owned(),
        target: WatchTarget::Key("k".into()),
        from: Cursor::at(last.expect("put").revision),
        previous: false,
        keys_only: false,
        max_wait: Duration::ZERO,
    };
    let watched = direct
        .data
        .watch(within(DEFAULT_TIMEOUT), None, watch)
        .await;
    assert!(!watched.expect("reply").expect("watch").in_contact);

    // The steps of docs/reference/operations.md. The leader still has the log that the member cannot store.
    client
        .namespace("default")
        .delete_prefix("")
        .await
        .expect("delete");
    let leader = cluster.address(cluster.leader().await);
    client
        .trigger_snapshot_of(leader, DEFAULT_TIMEOUT)
        .await
        .expect("snapshot");
    cluster.assert_replicas_equal("default").await;
    wait_for("the member is ready", async || {
        is_ready(&cluster, small).await.then_some(())
    })
    .await;
}

simulated!(a_member_that_stores_nothing_is_not_fresh);

async fn a_member_reports_a_broken_link() {
    let cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let [one, other] = [1, 2].map(|step| (leader + step) % 3);
    let unreachable = async || Some(cluster.details(one).await?.unreachable_voters);
    let id = cluster.status(other).await.expect("status").id;
    cut(&cluster.members()[one], &cluster.members()[other]);
    wait_for("the link is reported", async || {
        unreachable()
            .await
            .filter(|it| matches!(it[..], [(to, _)] if to == id))
    })
    .await;
    assert!(is_ready(&cluster, one).await);
    let tolerates =
        async |expected| (tolerates_a_failure(&cluster).await == expected).then_some(());
    wait_for("the metrics agree", async || tolerates(false).await).await;
    heal();
    wait_for("the metrics recover", async || tolerates(true).await).await;
    wait_for("the report ends", async || {
        unreachable().await.filter(Vec::is_empty)
    })
    .await;
}

simulated!(a_member_reports_a_broken_link);

async fn a_follower_that_cannot_forward_requests_is_not_ready() {
    // No member listens there.
    const ADVERTISED: &str = "127.0.0.1:9";
    let mut cluster = Cluster::prepare(1, &["--advertise", ADVERTISED]);
    let peer = cluster.members()[0].peer().to_owned();
    let follower = cluster.add(&["--join", &peer]);
    cluster.start_all();
    wait_for("the client port is reported", async || {
        let voters = cluster.details(follower).await?.unreachable_voters;
        (voters == [(1, ADVERTISED.to_owned())]).then_some(())
    })
    .await;
    assert!(!is_ready(&cluster, follower).await);
}

simulated!(a_follower_that_cannot_forward_requests_is_not_ready);

async fn a_leader_without_room_for_connections_has_an_alarm_and_serves_its_followers() {
    let cluster = Cluster::start(&["--max-connections", "8"]).await;
    cluster.settled().await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let mut held = Vec::new();
    while let Ok(direct) = Direct::open(cluster.address(leader), false).await {
        held.push(direct);
    }
    let has_alarm = async |expected| {
        let alarms = cluster.status(leader).await?.alarms;
        (alarms.iter().any(|it| it.contains("--max-connections")) == expected).then_some(())
    };
    wait_for("the alarm begins", async || has_alarm(true).await).await;
    let direct = cluster.direct(follower).await;
    direct.put("default", "k", "v").await.expect("put");
    drop(held);
    wait_for("the alarm ends", async || has_alarm(false).await).await;
}

simulated!(a_leader_without_room_for_connections_has_an_alarm_and_serves_its_followers);
