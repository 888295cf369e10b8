//! The requests from which `scripts/build-profiled` learns which code of the daemon is hot.
//!
//! They imitate applications, and differ from the benchmarks in their mix, sizes and numbers of clients. The compiler
//! optimizes code that never runs here for size, so each common request belongs here.
//!
//! ```text
//! TRAINING_STORES    the stores of the daemon (memory)
//! TRAINING_MILLIS    the duration of each load (20)
//! ```

use std::time::{Duration, Instant};

use futures::future::join_all;
use hyper::Method;

use crate::harness::{
    cluster::{Access, Cluster, Http},
    grpc::messages::{Compare, Delete, Grant, KeepAlive, Put, Range, Revoke, Txn, Watch},
    resp, variable,
};

/// The numbers of concurrent clients. One client takes other paths than a batch of them.
const CLIENTS: [usize; 2] = [1, 40];

/// The arguments of `raftctl bench`.
const NATIVE: [&str; 6] = [
    "mixed --ratio 30 --exactly-once --clients 90 --connections 9 --keys 60000 --value-size 90",
    "mixed --ratio 90 --exactly-once --clients 40 --connections 5 --keys 60000 --value-size 700",
    "mixed --ratio 50 --clients 2 --keys 200 --value-size 20000",
    "txn --ops 5 --exactly-once --clients 12 --keys 5000 --value-size 40",
    "put --exactly-once --watchers 10 --clients 6 --keys 300 --value-size 1500",
    "put --namespace sessions --clients 120 --connections 30 --keys 2000 --value-size 400",
];

/// Pipelines of Redis commands. `#` stands for a random number, and `$` for a value.
const REDIS: [&str; 10] = [
    "SET page:# $",
    "GET page:#",
    "SET cart:# $; SET price:# #; SET page:# $; SET stock:# 7; SET session:# $ EX 2",
    "GET cart:#; GET price:#; GET page:#; GET session:#; MGET page:# stock:#; EXISTS cart:#",
    "MULTI; INCR hits:#; EXPIRE hits:# 1; EXEC; SET lock:# me NX PX 500; DEL lock:#",
    "HSET user:# name $ visits 1; HINCRBY user:# visits 1; HGET user:# name; HGETALL user:#",
    "LPUSH jobs $; RPUSH jobs $; LLEN jobs; LRANGE jobs 0 9; BRPOP jobs 1; LPOP jobs; PUBLISH done #",
    "SADD seen #; SISMEMBER seen #; ZADD due # job:#; ZRANGE due 0 4; SETBIT active # 1; PFADD visitors #",
    "XADD orders MAXLEN ~ 1000 * item $; XREADGROUP GROUP billing me COUNT 2 STREAMS orders >",
    "EVAL return{redis.call('INCR',KEYS[1]),redis.call('PEXPIRE',KEYS[1],900)} 1 rate:#",
];

fn duration() -> Duration {
    Duration::from_millis(variable("TRAINING_MILLIS", 20))
}

/// Repeats a request for the duration of a load. It gets a random number and a value.
async fn repeat(mut request: impl AsyncFnMut(u16, String)) {
    let end = Instant::now() + duration();
    while Instant::now() < end {
        let length = rand::random_range(1..25_usize).pow(2);
        request(rand::random(), "v".repeat(length)).await;
    }
}

fn raftctl(cluster: &Cluster, line: &str) {
    let run = cluster.raftctl(0).run(&Vec::from_iter(line.split(' ')));
    assert_eq!(run.code, 0, "{line}: {}", run.stderr);
}

async fn redis(address: &str, commands: &str) {
    let client = ::redis::Client::open(format!("redis://{address}")).expect("URL");
    let config = ::redis::AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    let connecting = client.get_multiplexed_async_connection_with_config(&config);
    let mut connection = connecting.await.expect("connection");
    repeat(async |number, value| {
        let words = commands
            .replace('#', &number.to_string())
            .replace('$', &value);
        let mut pipeline = ::redis::pipe();
        for command in words.split("; ") {
            pipeline.add_command(resp::command(command));
        }
        pipeline.exec_async(&mut connection).await.expect(commands);
    })
    .await;
}

async fn http(address: &str) {
    let mut client = Http::new(address);
    repeat(async |number, value| {
        let path = format!("/v1/kv/config/flags/{number}");
        for (method, body) in [(Method::PUT, value), (Method::GET, String::new())] {
            let response = client
                .send(method, &path, &[], body)
                .await
                .expect("response");
            assert!(response.status().is_success(), "{response:?}");
        }
    })
    .await;
}

/// Acts like a controller of Kubernetes, which has a lease, and watches the objects that it changes.
async fn etcd(cluster: &Cluster, member: usize, controller: usize) {
    let (client, prefix) = (cluster.grpc(member), format!("/objects/{controller}/"));
    let id = client
        .call(Grant { id: 0, ttl: 600 })
        .await
        .expect("lease")
        .id;
    let mut events = client.watch(Watch::prefix(&prefix)).await.expect("watch");
    repeat(async |number, value| {
        let key = format!("{prefix}{}", number % 200);
        let put = Put::new(key.clone(), value);
        client.call(put.clone()).await.expect("put");
        events.next().await.expect("event");
        let found = client.call(Range::key(key.clone())).await.expect("get");
        if number % 4 == 0 {
            let update = Txn {
                compare: vec![Compare::key(key).has_revision(found.pairs[0].revision)],
                ..Txn::of([put.with_lease(id)])
            };
            assert!(client.call(update).await.expect("update").succeeded);
            events.next().await.expect("event");
            let range = Range {
                limit: 30,
                ..Range::prefix(&prefix)
            };
            client.pages(range, drop).await.expect("list");
            client.call(KeepAlive { id }).await.expect("renewal");
        }
    })
    .await;
    client.call(Revoke { id }).await.expect("revocation");
    client.call(Delete::prefix(&prefix)).await.expect("delete");
}

/// Stops all members. Only then do they write their profiles.
async fn stop(cluster: &mut Cluster) {
    for member in cluster.members_mut() {
        member.terminate();
        assert!(member.exited().await.success());
    }
}

async fn train(store: &str, access: Access) {
    let mut cluster = access.start(3, &["--store", store]).await.with_etcd().await;
    // A history is full in most clusters that have run for a while.
    raftctl(&cluster, "ns create sessions --history-bytes 256KiB");
    for arguments in NATIVE {
        let millis = 2 * duration().as_millis();
        raftctl(
            &cluster,
            &format!("bench {arguments} --warmup 0s --duration {millis}ms"),
        );
    }
    let members = [cluster.leader().await, cluster.follower().await];
    let member = |client: usize| members[usize::from(client % 8 == 7)];
    for clients in CLIENTS {
        join_all((0..clients).map(|it| etcd(&cluster, member(it), it))).await;
        join_all((0..clients).map(|it| http(cluster.address(member(it))))).await;
    }
    // The Redis client has no TLS.
    if access == Access::Open {
        let mut admin = resp::Client::connect(cluster.address(0));
        assert_eq!(admin.run("XGROUP CREATE orders billing 0 MKSTREAM"), "OK");
        for commands in REDIS {
            for clients in CLIENTS {
                join_all((0..clients).map(|it| redis(cluster.address(member(it)), commands))).await;
            }
        }
        maintain(&mut cluster).await;
    }
    stop(&mut cluster).await;
}

/// Runs the work on many keys: a copy, a delete and its undo, a comparison, a snapshot and a restart.
async fn maintain(cluster: &mut Cluster) {
    let client = cluster.client().await;
    raftctl(cluster, "cp bench copy");
    let last = client
        .namespace("copy")
        .put("copied", "yes")
        .await
        .expect("put")
        .revision;
    raftctl(cluster, "del copy --prefix k --yes");
    raftctl(cluster, &format!("undo copy --to {last} --yes"));
    raftctl(cluster, "members compare");
    let snapshot = client.trigger_snapshot_of(cluster.address(0), Duration::from_secs(60));
    snapshot.await.expect("snapshot");
    stop(cluster).await;
    cluster.start_all();
    cluster.settled().await;
}

#[tokio::test]
#[ignore = "test-load: heavy load"]
async fn all_requests_succeed() {
    for store in variable("TRAINING_STORES", "memory".to_owned()).split(' ') {
        for access in [Access::Open, Access::Closed] {
            train(store, access).await;
        }
    }
}
