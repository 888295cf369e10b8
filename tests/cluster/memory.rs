//! Full memory. A member rejects writes that add data, and stays alive within its limit.

use common::{
    Client, Error,
    types::{AddMemberRequest, Consistency},
};

use super::membership::{add, wait_for_members};
use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, wait_for},
    resp as redis,
};

/// The documented minimum of a member. The data gets half of it, so two states do not fit.
const AVAILABLE: u64 = 512 << 20;

/// Members that keep no log for those that lag.
const SNAPSHOTS: [&str; 4] = ["--log-retain", "0", "--log-segment", "8MiB"];

/// Stores a megabyte.
async fn put(client: &Client, number: u64) -> Result<(), Error> {
    let value = vec![b'v'; 1_000_000];
    let space = client.namespace("default");
    space.put(format!("k{number}"), value).await.map(drop)
}

/// Stores values until the cluster rejects one. Returns their number.
async fn fill(client: &Client) -> u64 {
    for number in 0..1000 {
        match put(client, number).await {
            Ok(()) => {}
            Err(Error::ReadOnly { reason }) if reason.contains("memory") => return number,
            Err(error) => panic!("{error}"),
        }
    }
    panic!("no write is rejected");
}

async fn alarm(cluster: &Cluster, index: usize, words: &str) {
    wait_for(words, async || {
        let alarms = cluster.status(index).await?.alarms;
        alarms.iter().any(|it| it.contains(words)).then_some(())
    })
    .await;
}

/// Purges the leader's log, so that a member that lags needs a snapshot.
async fn compact(cluster: &Cluster) {
    let leader = cluster.leader().await;
    let applied = cluster.status(leader).await.expect("status").applied;
    let (client, route) = (cluster.client().await, cluster.address(leader));
    wait_for("the log is purged", async || {
        let snapshot = client.trigger_snapshot_of(route, DEFAULT_TIMEOUT).await;
        snapshot.expect("snapshot");
        (cluster.status(leader).await?.purged + 1 >= applied).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "test-load: heavy load"]
async fn a_full_member_restarts_and_receives_a_snapshot_within_its_limit() {
    let mut cluster = Cluster::prepare(3, &SNAPSHOTS);
    for member in cluster.members_mut() {
        member.limit_memory(AVAILABLE);
    }
    cluster.start_all();
    let client = cluster.client().await;
    let stored = fill(&client).await;
    assert!((200..256).contains(&stored), "{stored}");
    let health = cluster.raftctl(0).run(&["health"]);
    assert_eq!(health.code, 1);
    assert!(health.text().contains("memory is full"), "{health:?}");
    let space = client.namespace("default");
    assert!(space.get("k0").await.expect("get").is_some());
    let pipeline = "EXISTS k0; SET a 1; MSET a 1 b 2; DEL a; SET a 1; EXISTS k0".split("; ");
    let pipeline: Vec<_> = pipeline.map(redis::command).collect();
    let replies = redis::Client::connect(cluster.address(0)).pipeline(&pipeline);
    let codes: Vec<_> = replies.iter().flat_map(|it| it.split(' ').next()).collect();
    assert_eq!(codes, ["1", "-OOM", "-OOM", "0", "-OOM", "1"]);

    // All values change while a full member is down, so it has to replace its whole state.
    cluster.settled().await;
    let lagging = cluster.follower().await;
    cluster.member(lagging).kill();
    space.delete_prefix("k").await.expect("delete");
    // The leader may accept a write, and then act on a report from before the delete.
    let is_refilled = async || (fill(&client).await == stored).then_some(());
    wait_for("as many values fit as before", is_refilled).await;
    compact(&cluster).await;
    cluster.member(lagging).start();
    cluster.settled().await;
    // Another thread writes the log.
    wait_for("the snapshot is logged", async || {
        let mut installed = cluster.members()[lagging].events("snapshot installed");
        installed.pop()
    })
    .await;

    cluster.kill_all();
    cluster.start_all();
    cluster.settled().await;
    for number in 0..10 {
        space.delete(format!("k{number}")).await.expect("delete");
    }
    alarm(&cluster, lagging, "memory is low").await;
    wait_for("writes resume", async || put(&client, 0).await.ok()).await;
}

#[tokio::test]
#[ignore = "test-all: heavy load"]
async fn a_full_member_survives_scripts_that_allocate_without_end() {
    let mut cluster = Cluster::prepare(1, &[]);
    cluster.member(0).limit_memory(AVAILABLE);
    cluster.start_all();
    fill(&cluster.client().await).await;
    let mut client = redis::Client::connect(cluster.address(0));
    // Each script allocates other sizes, so it cannot reuse the memory of the one before.
    for body in [
        "all[i] = ('x'):rep(1e5) .. i",
        "all[1] = (all[1] or 'x'):rep(2)",
        "all[i] = {}",
        "all[i] = i",
    ] {
        let script = redis::eval(&format!("local all = {{}} for i = 1, 1e9 do {body} end"));
        for reply in client.pipeline(&[script.clone(), script]) {
            assert!(reply.contains("changed nothing"), "{body}: {reply}");
        }
    }
    assert_eq!(
        client.pipeline(&[redis::eval("return redis.call('DEL', 'k0')")]),
        ["1"]
    );
}

#[tokio::test]
#[ignore = "test-all: needs RocksDB"]
async fn rocksdb_stores_more_than_its_memory() {
    let mut cluster = Cluster::prepare(1, &["--store", "rocksdb"]);
    cluster.member(0).limit_memory(AVAILABLE);
    cluster.start_all();
    let client = cluster.client().await;
    for number in 0..600 {
        put(&client, number).await.expect("put");
    }
    cluster.kill_all();
    cluster.start_all();
    cluster.leader().await;
    assert_eq!(client.namespace("default").count("").await, Ok(600));
}

async fn a_follower_with_less_memory_lags_until_the_data_fits() {
    let mut cluster = Cluster::start(&SNAPSHOTS).await;
    let small = cluster.follower().await;
    cluster.member(small).kill();
    cluster.member(small).set(&["--max-memory", "16MiB"]);
    cluster.member(small).start();
    cluster.settled().await;
    let client = cluster.client().await;
    for number in 0..80 {
        put(&client, number).await.expect("put");
    }
    alarm(&cluster, small, "memory is full").await;
    compact(&cluster).await;
    alarm(&cluster, small, "snapshot needs").await;
    let used = cluster.details(small).await.expect("details").memory_bytes;
    assert!(used < 80 << 20, "{used}");
    let space = client.namespace("default");
    space.delete_prefix("k").await.expect("delete");
    // The leader has enough memory to keep the old values, so its snapshots would not fit yet.
    space.purge_history().await.expect("purge");
    wait_for("the follower has recovered", async || {
        cluster.status(small).await?.alarms.is_empty().then_some(())
    })
    .await;
    cluster.assert_replicas_equal("default").await;
}

simulated!(a_follower_with_less_memory_lags_until_the_data_fits);

async fn a_newcomer_replaces_a_voter_only_when_the_data_fits() {
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    // That fills the newcomer, but it still stores the whole log.
    for number in 0..17 {
        put(&client, number).await.expect("put");
    }
    let new = cluster.add(&["--wait", "--max-memory", "16MiB"]);
    cluster.member(new).start();
    let request = AddMemberRequest {
        replaces: Some(3),
        ..add(cluster.members()[new].peer())
    };
    wait_for("the node is added", async || {
        client.add_member(request.clone()).await.ok()
    })
    .await;

    alarm(&cluster, new, "memory is full").await;
    wait_for(
        "the newcomer has been full for many steps of the leader",
        async || (cluster.status(new).await?.uptime.as_secs() >= 3).then_some(()),
    )
    .await;
    cluster.synced(new).await;
    wait_for_members(&cluster, &["n1", "n2", "n3"], &["n4"]).await;

    let member = cluster.member(new);
    member.kill();
    member.unset("--max-memory");
    member.start();
    wait_for_members(&cluster, &["n1", "n2", "n4"], &[]).await;
}

simulated!(a_newcomer_replaces_a_voter_only_when_the_data_fits);

/// The steps of docs/reference/operations.md.
#[tokio::test]
#[ignore = "test-all: needs RocksDB"]
async fn a_full_cluster_moves_to_rocksdb_while_it_runs() {
    let mut cluster = Cluster::prepare(3, &["--max-memory", "16MiB"]);
    cluster.close();
    cluster.start_all();
    cluster.leader().await;
    let client = cluster.client().await;
    let stored = fill(&client).await;
    for index in 0..3 {
        let invited = cluster.raftctl(index).run(&["members", "invite"]).text();
        let mut words = invited.split([' ', '=']);
        let token = words.find(|word| word.starts_with("rnj_")).expect("token");
        let other = cluster.members()[(index + 1) % 3].peer().to_owned();
        let member = cluster.member(index);
        member.terminate();
        member.exited().await;
        member.wipe();
        member.forget_settings();
        member.set(&["--store", "rocksdb", "--rejoin"]);
        member.set(&["--join", &other, "--token", token]);
        member.start();
        wait_for("the new member has replaced the old one", async || {
            let status = cluster.status(index).await?;
            let votes = status
                .members
                .iter()
                .any(|it| it.id == status.id && it.voter);
            (votes && status.members.len() == 3).then_some(())
        })
        .await;
        let direct = cluster.direct(index).await;
        let found = direct.get("default", "k0", Consistency::Linearizable).await;
        assert!(found.expect("get").entry.is_some());
    }
    wait_for("writes resume", async || put(&client, stored).await.ok()).await;
    assert_eq!(client.namespace("default").count("").await, Ok(stored + 1));
    cluster.assert_replicas_equal("default").await;
}

#[tokio::test]
#[ignore = "test-load: heavy load"]
async fn a_deleted_set_costs_no_cache_a_key_raises_no_alarm_and_fails_no_write() {
    let cluster = Cluster::start(&["--max-memory", "64MiB"]).await;
    let raftctl = cluster.raftctl(0);
    let mut redis = redis::Client::connect(cluster.address(0));
    let client = cluster.client().await;

    // The set takes about two thirds of the memory.
    let lose_set = |redis: &mut redis::Client| {
        for part in 0..55 {
            let members =
                Vec::from_iter((0..5000).map(|member| format!("{:010}", part * 5000 + member)));
            let add = redis::command("SADD seen").arg(members).to_owned();
            assert_eq!(redis.pipeline(&[add]), ["5000"]);
        }
        assert_eq!(redis.run("DEL seen"), "1");
    };

    lose_set(&mut redis);
    assert_eq!(raftctl.run(&["ns", "create", "cache", "--evict"]).code, 0);
    let cache = client.namespace("cache");
    for number in 0..130 {
        cache
            .put(format!("page{number}"), vec![0; 250_000])
            .await
            .expect("put");
        let alarms = cluster.status(0).await.expect("status").alarms;
        assert_eq!(alarms, [""; 0], "after {number} pages");
    }
    assert_eq!(cache.count("").await, Ok(130));

    assert_eq!(raftctl.run(&["ns", "delete", "cache", "--yes"]).code, 0);
    lose_set(&mut redis);
    let set = |number| {
        redis::command(&format!("SET page{number}"))
            .arg(vec![0_u8; 250_000])
            .to_owned()
    };
    assert_eq!(
        redis.pipeline(&Vec::from_iter((0..170).map(set))),
        ["OK"; 170]
    );
}
