//! What must hold under each condition.

use std::{collections::BTreeSet, time::Duration};

use ::redis::{Cmd, Value};
use common::{
    Error, ErrorCode,
    protocol::{Command, Outcome, StepResult},
    types::{Change, SetNamespace},
};
use rand::{RngExt, seq::IndexedRandom};
use tokio::time::sleep;

use super::{
    conditions::Condition,
    operations::{commands, redis_request},
    world::{JOBS, Redis, SHOP, World, new_token},
};
use crate::harness::resp::{command, eval, show};

/// Parts of the errors of our limits. After any other error, Redis itself keeps the earlier writes.
const LIMITS: [&str; 6] = [
    "-OOM ",
    "-NOPERM ",
    "exceeds",
    "too many elements",
    "too large",
    "has at most",
];

/// A script that takes a job as Laravel does.
pub(super) const WORKER: &str =
    "return redis.call('zadd', 'a:reserved', 1, redis.call('lpop', 'a:ready'))";

fn names_a_limit(reply: &str) -> bool {
    LIMITS.iter().any(|part| reply.contains(part))
}

pub(super) fn assert_unchanged(before: &BTreeSet<String>, after: &BTreeSet<String>, by: &str) {
    let changed: Vec<_> = before.symmetric_difference(after).collect();
    assert!(changed.is_empty(), "{by}\nhas changed: {changed:#?}");
}

/// Returns the reply to the last command.
async fn call_all(redis: &mut Redis, commands: &[Cmd]) -> Value {
    let mut reply = Value::Nil;
    for command in commands {
        reply = redis.call(command).await;
    }
    reply
}

/// A limit refuses all of a request or nothing, and a full cluster refuses nothing that frees space.
pub(super) async fn a_refused_redis_request_changes_nothing(
    world: &mut World,
    condition: Condition,
) {
    let request = redis_request(&mut world.rng);
    condition.renew(world).await;
    let before = world.digest().await;
    let reply = call_all(&mut world.redis().await, &request.commands).await;
    let (is_error, reply) = (matches!(reply, Value::ServerError(_)), show(&reply));
    let context = format!("{}\ngot: {reply:.300}", request.description);
    // WAIT is no step, so the script is all that the transaction does.
    let is_lone_script = request.description.starts_with("script in multi: wait");
    let is_error = is_error || (is_lone_script && names_a_limit(&reply));
    assert!(
        is_error || !names_a_limit(&reply),
        "a part is refused: {context}"
    );
    if is_error && (request.is_atomic || names_a_limit(&reply)) {
        assert_unchanged(&before, &world.digest().await, &context);
    }
    // A quota on values also applies to those that a command rewrites.
    if !request.may_add && condition != Condition::QuotaOnValues {
        assert!(!reply.starts_with("-OOM "), "it adds nothing: {context}");
    }
}

/// The same for the native protocol.
pub(super) async fn a_refused_command_changes_nothing(world: &mut World, condition: Condition) {
    let all = commands(&mut world.rng);
    let (command, may_add) = all.choose(&mut world.rng).expect("command");
    condition.renew(world).await;
    let before = world.digest().await;
    let result = world.client().apply(command).await;
    let context = format!(
        "{:.300}\ngot: {:.300}",
        format!("{command:?}"),
        format!("{result:?}")
    );
    let is_limit = |code| {
        use ErrorCode::{QuotaExceeded, ReadOnly, TooLarge};
        matches!(code, QuotaExceeded | ReadOnly | TooLarge)
    };
    match result {
        // These steps are separate commands, so a limit may refuse only some.
        Ok(_) if matches!(command, Command::Actions(_)) => {}
        Ok(Outcome::Ran(reply)) => {
            let mut results = reply.results.iter().flatten();
            let is_cut =
                results.any(|it| matches!(it, StepResult::Rejected(it) if is_limit(it.code())));
            assert!(!is_cut, "a part is refused: {context}");
        }
        Ok(_) => {}
        Err(Error::OutcomeUnknown { .. }) => panic!("the cluster has a leader: {context}"),
        Err(error) => {
            assert_unchanged(&before, &world.digest().await, &context);
            assert!(
                *may_add || !is_limit(error.code()),
                "it adds nothing: {context}"
            );
        }
    }
}

/// Workers take jobs in the ways of popular libraries.
pub(super) async fn jobs_move_and_none_vanishes(world: &mut World, condition: Condition) {
    for _ in 0..JOBS {
        let mut redis = world.redis().await;
        condition.renew(world).await;
        let next = redis.run("LINDEX a:ready 0").await;
        let mut other = world.redis().await;
        let commands = match world.rng.random_range(0..9) {
            // A job that has failed too often.
            8 => {
                assert_eq!(other.run("LPOP a:ready").await, next);
                let store = format!("ZADD a:reserved 1 {next}");
                ["MULTI", &store, "ZREMRANGEBYSCORE a:reserved 0 0", "EXEC"]
                    .map(command)
                    .into()
            }
            // At a shutdown, any connection returns the jobs to their end of the list.
            7 => {
                assert_eq!(other.run("LPOP a:ready").await, next);
                vec![command(&format!("LPUSH a:active {next}"))]
            }
            // A pool may give the retry another connection.
            6 => {
                assert_eq!(other.run("LPOP a:ready").await, next);
                vec![command(&format!("ZADD a:reserved 1 {next}"))]
            }
            0 => vec![command("BLMOVE a:ready a:active LEFT RIGHT 1")],
            1 => vec![eval(WORKER)],
            2 => vec![eval(
                "local job = redis.call('lmove', 'a:ready', 'a:active', 'left', 'right')
                 redis.call('set', 'a:lock:' .. job, 'token', 'ex', 129600)
                 redis.call('hset', 'a:job:' .. job, 'started', 1)
                 redis.call('xadd', 'a:events', '*', 'active', job)",
            )],
            3 => ["BLPOP a:ready 1", &format!("ZADD a:reserved 1 {next}")]
                .map(command)
                .into(),
            4 => vec![
                eval("return redis.call('lpop', 'a:ready')"),
                command(&format!("RPUSH a:active {next}")),
            ],
            _ => [
                "MULTI",
                &format!("ZADD a:reserved 1 {next}"),
                "LPOP a:ready",
                "EXEC",
            ]
            .map(command)
            .into(),
        };
        let reply = show(&call_all(&mut redis, &commands).await);
        assert!(!names_a_limit(&reply), "a worker gets: {reply}");
    }
    let mut redis = world.redis().await;
    let active = redis.run("LRANGE a:active 0 -1").await;
    let both = active + &redis.run("ZRANGE a:reserved 0 -1").await;
    let found = both.split(['[', ']', ' ']).filter(|it| !it.is_empty());
    let mut found: Vec<usize> = found.map(|job| job[3..].parse().expect("job")).collect();
    found.sort_unstable();
    assert_eq!(found, Vec::from_iter(0..JOBS));
    // They would take the room of the overdraft.
    redis.run("DEL a:active a:reserved").await;
}

/// A write that frees space succeeds, although it stores a value.
pub(super) async fn a_value_can_shrink(world: &mut World, condition: Condition) {
    condition.renew(world).await;
    let set = "SET a:large small";
    let commands = match world.rng.random_range(0..4) {
        0 => vec![command(set)],
        1 => ["MULTI", set, "EXEC"].map(command).into(),
        2 => vec![eval("return redis.call('set', 'a:large', 'small')")],
        _ => {
            let space = world.client().namespace(SHOP);
            space.put("a:large", "small").await.expect("put");
            Vec::new()
        }
    };
    let mut redis = world.redis().await;
    let reply = show(&call_all(&mut redis, &commands).await);
    assert_eq!(redis.run("STRLEN a:large").await, "5", "{reply}");
}

/// Operators get tokens and change quotas, and programs get locks.
pub(super) async fn the_cluster_can_be_managed(world: &mut World, condition: Condition) {
    condition.renew(world).await;
    new_token(&world.admin).await.expect("a new token");
    let set = SetNamespace {
        name: "default".to_owned(),
        max_keys: Change::Set(world.rng.random_range(1..1000)),
        ..SetNamespace::default()
    };
    world.admin.write(set).await.expect("a new quota");
    let lock = world.client().namespace(SHOP).lock("a:lock").await;
    lock.expect("a lock").release().await.expect("release");
    let mut redis = world.redis().await;
    assert_eq!(redis.run("SET a:mutex token NX EX 60").await, "OK");
    assert_eq!(redis.run("EXPIRE a:mutex 120").await, "1");
    let script = eval("return redis.call('set', 'a:scripted', 'token', 'nx', 'ex', 60)");
    assert_eq!(show(&redis.call(&script).await), "OK");
    assert_eq!(redis.run("DEL a:mutex a:scripted").await, "2");
}

/// Prepares a transaction with a watched key, up to its EXEC.
async fn watch_and_queue(redis: &mut Redis, words: &str) {
    let commands = ["WATCH a:watched", "MULTI", words].map(command);
    assert_eq!(show(&call_all(redis, &commands).await), "QUEUED");
}

/// Without a majority, the commands of clients that leave have no effect. That of a client that stays is applied once.
pub(super) async fn only_clients_that_wait_are_served(world: &mut World) {
    let (mut staying, mut leaving) = (world.redis().await, Vec::new());
    // It works under each condition, unless the key exists.
    assert_eq!(staying.run("SET a:waited token NX EX 129600").await, "OK");
    for _ in 0..8 {
        leaving.push(world.redis().await);
    }
    let (mut last, mut expected) = ("DEL a:waited", "1");
    if world.rng.random() {
        watch_and_queue(&mut staying, last).await;
        (last, expected) = ("EXEC", "[1]");
    }
    // Each of them waits for a read before its write.
    let (mut watching, mut counting) = (world.redis().await, world.redis().await);
    watch_and_queue(&mut watching, "SET a:left token NX EX 129600").await;
    let mut before = world.digest().await;
    let member = world.member;
    let others = (0..3).filter(|index| *index != member);
    others
        .clone()
        .for_each(|it| world.cluster.member(it).pause());
    staying.send(&command(last)).await;
    sleep(Duration::from_secs(3)).await;
    let mut sent = Vec::new();
    for mut redis in leaving {
        let request = redis_request(&mut world.rng);
        for command in &request.commands {
            redis.send(command).await;
        }
        sent.push(request.description);
        sleep(Duration::from_millis(world.rng.random_range(0..300))).await;
    }
    sleep(Duration::from_secs(world.rng.random_range(1..12))).await;
    watching.send(&command("EXEC")).await;
    for words in ["DBSIZE", "SET a:left token NX EX 129600"] {
        counting.send(&command(words)).await;
    }
    drop((watching, counting));
    sleep(Duration::from_millis(300)).await;
    others.for_each(|it| world.cluster.member(it).resume());
    assert_eq!(show(&staying.receive().await), expected);
    world.cluster.settled().await;
    sleep(Duration::from_secs(1)).await;
    let mut after = world.digest().await;
    for digest in [&mut before, &mut after] {
        digest.retain(|line| !line.contains("a:waited") && !line.starts_with("NamespaceInfo"));
    }
    assert_unchanged(&before, &after, &format!("clients that left: {sent:#?}"));
}
