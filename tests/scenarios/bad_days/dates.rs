//! One wrong clock changes nothing, and a date is a date.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use common::{
    Error,
    protocol::{HistoryQuery, Undo},
    types::{Moment, WatchTarget},
};
use hyper::Method;
use rand::{RngExt, seq::IndexedRandom};
use tokio::time::sleep;

use super::world::{Redis, SHOP, World};
use crate::harness::{
    cluster::{Cluster, Http, wait_for},
    resp::{command, eval, show},
    simulation::machine,
};

/// Returns the true date in milliseconds.
fn today() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("date").as_millis() as u64
}

/// Sets the wall clock of the leader, or of the member that serves the clients. Returns that member.
pub(super) async fn set_one_clock(world: &mut World) -> usize {
    let members = [world.cluster.leader().await, world.member];
    let member = *members.choose(&mut world.rng).expect("member");
    let days = [2, 2, 400, -2, -400].choose(&mut world.rng).expect("days");
    machine(&world.cluster.members()[member]).set_date_ahead(days * 86_400);
    member
}

pub(super) async fn correct_clocks(world: &World) {
    for member in world.cluster.members() {
        machine(member).set_date_ahead(0);
    }
    // Until the next check of the links, another wrong clock would be the second one.
    sleep(Duration::from_secs(3)).await;
}

/// Stores a key that expires at a date, in one of the ways that Redis has. Each works in a full cluster.
async fn store_until(world: &mut World, redis: &mut Redis, key: &str, date: u64) {
    let way = world.rng.random_range(0..4);
    if way > 0 {
        assert_eq!(redis.run(&format!("SET {key} 1 NX EX 1")).await, "OK");
    }
    let script = eval(&format!(
        "return redis.call('pexpireat', '{key}', '{date}')"
    ));
    let reply = match way {
        0 => redis.run(&format!("SET {key} 1 NX PXAT {date}")).await,
        1 => redis.run(&format!("PEXPIREAT {key} {date} GT")).await,
        2 => redis.run(&format!("GETEX {key} PXAT {date}")).await,
        _ => show(&redis.call(&script).await),
    };
    assert_eq!(reply, if way == 0 { "OK" } else { "1" });
}

/// One clock jumps, and the cluster may have an outage. Dates and TTLs pass on time, and nothing else ends.
pub(super) async fn a_date_is_a_date(world: &mut World) {
    correct_clocks(world).await;
    let mut redis = world.redis().await;
    let (soon, later) = (today() + 6000, today() + 3_600_000);
    assert_eq!(redis.run("SET a:ttl 1 NX EX 600").await, "OK");
    assert_eq!(redis.run("SET a:brief 1 NX EX 5").await, "OK");
    store_until(world, &mut redis, "a:soon", soon).await;
    let left = soon.saturating_sub(today());
    let ttl: u64 = redis.run("PTTL a:soon").await.parse().expect("TTL");
    assert!(ttl <= left, "a TTL of {ttl} ms, {left} ms before the date");
    let wrong = set_one_clock(world).await;
    store_until(world, &mut redis, "a:later", later).await;
    sleep(Duration::from_secs(3)).await;
    let undo = Undo {
        namespace: SHOP.to_owned(),
        target: WatchTarget::Key("a:ttl".into()).into(),
        revision: None,
    };
    let plan = HistoryQuery::PlanUndo(undo);
    let plan = world.admin.run_history(&plan, Default::default()).await;
    plan.expect("the history has the change of a moment ago");
    let past = world
        .admin
        .namespace(SHOP)
        .count("a:ttl")
        .at(Moment::Ago(Duration::from_secs(3)));
    assert_eq!(past.await, Ok(1), "one clock is no jump of the date");
    assert_eq!(redis.run("EXISTS a:soon a:brief").await, "2");

    let outage = *["none", "restart", "pause"]
        .choose(&mut world.rng)
        .expect("outage");
    match outage {
        "restart" => world.cluster.kill_all(),
        "pause" => (0..3).for_each(|it| world.cluster.member(it).pause()),
        _ => {}
    }
    sleep(Duration::from_millis(soon + 50 - today())).await;
    match outage {
        "restart" => world.cluster.start_all(),
        "pause" => (0..3).for_each(|it| world.cluster.member(it).resume()),
        _ => {}
    }
    world.cluster.leader().await;
    let mut redis = world.redis().await;
    let reads = [
        command("GET a:soon"),
        command("GETDEL a:soon"),
        eval("return redis.call('keys', 'a:soon')[1]"),
    ];
    assert_eq!(
        show(
            &redis
                .call(reads.choose(&mut world.rng).expect("read"))
                .await
        ),
        "nil",
        "outage: {outage}"
    );
    assert_eq!(redis.run("GET a:brief").await, "nil", "outage: {outage}");
    assert_eq!(redis.run("PEXPIRETIME a:later").await, later.to_string());
    let left: u64 = redis.run("PTTL a:later").await.parse().expect("number");
    assert!(
        later.abs_diff(today() + left) <= 1000,
        "{left} ms, outage: {outage}"
    );
    assert_eq!(redis.run("DEL a:ttl a:later").await, "2");
    for index in 0..3 {
        wait_for("only the wrong clock has an alarm", async || {
            let alarms = world.cluster.status(index).await?.alarms;
            let has_alarm = alarms.iter().any(|it| it.contains("its clock is"));
            (has_alarm == (index == wrong)).then_some(())
        })
        .await;
    }
    correct_clocks(world).await;
}

async fn a_time_before_now_does_not_depend_on_the_member() {
    let cluster = Cluster::start(&[]).await;
    let follower = cluster.follower().await;
    machine(&cluster.members()[follower]).set_date_ahead(3600);
    let space = cluster.client().await.namespace("default");
    for value in ["old", "new"] {
        sleep(Duration::from_secs(10)).await;
        space.put("k", value).await.expect("put");
    }
    let mut http = Http::new(cluster.address(follower));
    let past = http.send(Method::GET, "/v1/kv/default/k?at=5s", &[], "");
    assert_eq!(past.await.expect("response").into_body(), "old");
}

simulated!(a_time_before_now_does_not_depend_on_the_member);

async fn a_time_is_known_across_an_outage_but_not_across_a_jump() {
    let mut cluster = Cluster::start(&[]).await;
    let space = cluster.client().await.namespace("default");
    let ago = |seconds| Moment::Ago(Duration::from_secs(seconds));
    let get = async |moment| {
        space
            .get("k")
            .at(moment)
            .await
            .map(|it| it.expect("key").value)
    };
    space.put("k", "old").await.expect("put");
    cluster.kill_all();
    sleep(Duration::from_secs(60)).await;
    cluster.start_all();
    cluster.leader().await;
    space.put("k", "new").await.expect("put");
    assert_eq!(get(ago(30)).await.expect("get"), "old");

    // Nobody writes, so only the members can notice the jumps.
    for ahead in [3600, 1800] {
        sleep(Duration::from_secs(20)).await;
        assert_eq!(get(ago(10)).await.expect("get"), "new");
        for member in cluster.members() {
            machine(member).set_date_ahead(ahead);
        }
        let error = wait_for("the date jumps", async || get(ago(10)).await.err()).await;
        let Error::TimeUnknown { latest, .. } = error else {
            panic!("{error}");
        };
        assert_eq!(get(latest.into()).await.expect("get"), "new");
        let undone = space.undo_prefix("").to(ago(10)).await;
        assert!(
            matches!(undone, Err(Error::TimeUnknown { .. })),
            "{undone:?}"
        );
        let skipped = get(Moment::Date(today() + 600_000)).await;
        assert!(
            matches!(skipped, Err(Error::TimeUnknown { .. })),
            "{skipped:?}"
        );
    }
}

simulated!(a_time_is_known_across_an_outage_but_not_across_a_jump);
