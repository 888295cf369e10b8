//! The reserve of a full cluster is there when a worker needs it.

use super::{conditions::Condition, promises::WORKER, world::World};
use crate::harness::{
    resp::{command, eval, show},
    seed,
};

async fn full(condition: Condition) -> World {
    let mut world = World::start(seed()).await;
    world.reset().await;
    condition.begin(&mut world).await;
    world
}

async fn a_retry_outlasts_a_leader_that_hangs() {
    let mut world = full(Condition::MemoryFull).await;
    let leader = world.cluster.leader().await;
    world.member = (leader + 1) % 3;
    let (mut worker, mut producer) = (world.redis().await, world.redis().await);
    assert_eq!(worker.run("LPOP a:ready").await, "job0");
    Condition::MemoryFull.renew(&world).await;
    world.cluster.member(leader).pause();
    worker.send(&command("ZADD a:retry 1 job0")).await;
    producer.send(&command("RPUSH a:ready new")).await;
    assert_eq!(show(&worker.receive().await), "1");
    let refusal = show(&producer.receive().await);
    assert!(refusal.starts_with("-OOM "), "{refusal}");
}

simulated!(a_retry_outlasts_a_leader_that_hangs);

async fn a_retry_outlasts_the_member_of_its_worker() {
    let mut world = full(Condition::MemoryFull).await;
    let first = world.member;
    for (job, member) in [("job0", (first + 1) % 3), ("job1", first)] {
        world.member = first;
        assert_eq!(world.redis().await.run("LPOP a:ready").await, job);
        Condition::MemoryFull.renew(&world).await;
        world.cluster.member(first).kill();
        world.cluster.member(first).start();
        world.cluster.settled().await;
        world.member = member;
        let mut redis = world.redis().await;
        let refusal = redis.run("RPUSH a:ready new").await;
        assert!(refusal.starts_with("-OOM "), "{refusal}");
        assert_eq!(redis.run(&format!("ZADD a:retry 1 {job}")).await, "1");
    }
}

simulated!(a_retry_outlasts_the_member_of_its_worker);

async fn the_texts_of_scripts_do_not_take_it() {
    let world = full(Condition::MemoryFull).await;
    let mut redis = world.redis().await;
    let comment = "-".repeat(60_000);
    for number in 0..200 {
        let script = eval(&format!("return {number} {comment}"));
        assert_eq!(show(&redis.call(&script).await), number.to_string());
    }
    assert_eq!(show(&redis.call(&eval(WORKER)).await), "1");
}

simulated!(the_texts_of_scripts_do_not_take_it);

async fn keys_that_detect_duplicates_leave_half_of_it() {
    let world = full(Condition::QuotaOnKeys).await;
    let mut redis = world.redis().await;
    for number in 0.. {
        let reply = redis.run(&format!("SET a:{number} 1 NX EX 86400")).await;
        if reply != "OK" {
            assert!(number > 0 && reply.starts_with("-OOM "), "{reply}");
            break;
        }
    }
    assert_eq!(show(&redis.call(&eval(WORKER)).await), "1");
    let lock = world.client().namespace("shop").lock("a:lock").await;
    lock.expect("a lock");
}

simulated!(keys_that_detect_duplicates_leave_half_of_it);
