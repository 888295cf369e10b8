//! The overdraft of a full cluster is there when a worker needs it.

use hyper::Method;

use super::{conditions::Condition, promises::WORKER, world::World};
use crate::harness::{
    cluster::{Access, Http, wait_for},
    resp::{command, eval, show},
    seed,
    simulation::machine,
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
    worker.send(&command("ZADD a:later 1 job0")).await;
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
        assert_eq!(redis.run(&format!("ZADD a:later 1 {job}")).await, "1");
    }
}

simulated!(a_retry_outlasts_the_member_of_its_worker);

/// Returns a job of Sidekiq, with `more` fields.
fn job(id: usize, more: &str) -> String {
    let padding = "x".repeat(800);
    format!(r#"{{"class":"Job","args":[{{"retry_count":"{padding}"}}],"jid":"{id:024x}"{more}}}"#)
}

/// Stores a job in each way in which Sidekiq's workers do: for a retry, as dead, and at a shutdown.
async fn return_jobs(world: &World) {
    let mut worker = world.redis().await;
    let failed = job(0, r#","error_message":"failed","retry_count":0"#);
    assert_eq!(worker.run(&format!("ZADD retry 1 {failed}")).await, "1");
    worker.run("MULTI").await;
    worker.run(&format!("ZADD app:dead 1 {failed}")).await;
    worker.run("ZREMRANGEBYSCORE app:dead -inf 0").await;
    assert_eq!(worker.run("EXEC").await, "[1 0]");
    // The second command of the pipeline needs no room.
    let push = format!("RPUSH queue:other {}", job(1, ""));
    worker
        .send_all(&[command(&push), command("DEL a:n0")])
        .await;
    assert_eq!(show(&worker.receive().await), "1");
}

async fn producers_leave_the_room_of_sidekiqs_workers() {
    for condition in [Condition::QuotaOnBytes, Condition::MemoryFull] {
        let mut world = World::start(seed()).await;
        world.reset().await;
        let mut worker = world.redis().await;
        for id in 0..10 {
            worker.run(&format!("LPUSH queue:a {}", job(id, ""))).await;
            worker.run("BRPOP queue:a 1").await;
        }
        let schedule = format!("ZADD schedule 1 {} 2 {}", job(0, ""), job(2, ""));
        worker.run(&schedule).await;
        condition.begin(&mut world).await;

        // A running job adds jobs on the connection that took it.
        for add in ["ZADD schedule 2", "LPUSH queue:a"] {
            let refusal = worker.run(&format!("{add} {}", job(1, ""))).await;
            assert!(refusal.starts_with("-OOM "), "{add}: {refusal}");
        }
        // Another library spends the credit of the namespace.
        for id in 0.. {
            let reply = worker.run(&format!("ZADD delayed 1 {id}")).await;
            if reply != "1" {
                assert!(reply.starts_with("-OOM "), "{reply}");
                break;
            }
        }
        // The scheduler moves a job that is due, and only that one.
        let take = eval("return redis.call('zpopmin', 'schedule')[1]");
        assert_eq!(show(&worker.call(&take).await), job(0, ""));
        condition.renew(&world).await;
        let push = format!("LPUSH queue:a {}", job(0, r#","enqueued_at":1"#));
        assert_eq!(worker.run(&push).await, "1");
        let refusal = worker.run(&push).await;
        assert!(refusal.starts_with("-OOM "), "{refusal}");
        // Older schedulers have no script.
        worker.run("ZRANGEBYSCORE schedule -inf 2 LIMIT 0 1").await;
        worker.run(&format!("ZREM schedule {}", job(2, ""))).await;
        condition.renew(&world).await;
        assert_eq!(
            worker.run(&format!("LPUSH queue:a {}", job(2, ""))).await,
            "2"
        );
        return_jobs(&world).await;
    }
}

simulated!(producers_leave_the_room_of_sidekiqs_workers);

async fn a_retry_of_sidekiq_outlasts_all_members() {
    let mut world = World::start_with(seed(), &["--snapshot-every", "1MiB"]).await;
    world.reset().await;
    assert_eq!(world.redis().await.run("LPOP a:ready").await, "job0");
    Condition::MemoryFull.begin(&mut world).await;
    Condition::AfterRestart.begin(&mut world).await;
    Condition::MemoryFull.renew(&world).await;
    // The members have started from snapshots, so none knows of the pop.
    let refusal = world.redis().await.run("ZADD a:later 1 job0").await;
    assert!(refusal.starts_with("-OOM "), "{refusal}");
    return_jobs(&world).await;
}

simulated!(a_retry_of_sidekiq_outlasts_all_members);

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

async fn a_dry_run_of_settings_has_the_same_room_as_the_change() {
    let cluster = Access::Open.start(3, &[]).await;
    let send = async |member, method, path: &str| {
        let mut http = Http::new(cluster.address(member));
        let response = http.send(method, path, &[], "").await;
        response.expect("response").status()
    };
    for member in cluster.members() {
        machine(member).set_free_space(200 << 20);
    }
    wait_for("the disks are full", async || {
        (send(0, Method::PUT, "/v1/kv/default/k").await == 507).then_some(())
    })
    .await;
    for member in 0..3 {
        for option in ["&dry_run", ""] {
            let create = format!("/v1/ns/new?max_keys=9{option}");
            assert_eq!(send(member, Method::PUT, &create).await, 507, "{create}");
            let set = format!("/v1/ns/default?max_keys=9{option}");
            assert_eq!(send(member, Method::PATCH, &set).await, 200, "{set}");
        }
    }
}

simulated!(a_dry_run_of_settings_has_the_same_room_as_the_change);
