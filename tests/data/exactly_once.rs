//! Retried writes are applied once.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use common::{
    Client, ClientConfig, Error, Rejection,
    types::{Condition, Consistency, Get, Increment, Lifetime, OpenSession, Put, Tag},
};

use crate::harness::cluster::{Cluster, FAST_ELECTIONS, Member, wait_for};

const KEY: &str = "counter";

fn increment() -> Increment {
    Increment {
        namespace: "default".to_owned(),
        key: KEY.into(),
        by: 1,
        lifetime: Lifetime::Keep,
    }
}

/// Results of eight clients that increment one counter.
#[derive(Default)]
struct Counted {
    stop: AtomicBool,
    acknowledged: AtomicI64,
    unknown: AtomicI64,
    /// Replies that were not greater than the previous reply to the same client.
    not_increasing: AtomicU64,
}

async fn count(client: Client, counted: Arc<Counted>) {
    let mut last = 0;
    while !counted.stop.load(Ordering::Relaxed) {
        match client.write(increment()).await {
            Ok(reply) => {
                if reply.value <= last {
                    counted.not_increasing.fetch_add(1, Ordering::Relaxed);
                }
                last = reply.value;
                counted.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            Err(Error::OutcomeUnknown { .. }) => {
                counted.unknown.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) if error.is_retryable() => {}
            Err(error) => panic!("{error}"),
        }
    }
}

/// Increments a counter with eight clients while leaders are killed and paused.
#[tokio::test]
async fn increments_are_applied_once_while_leaders_fail() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    let counted = Arc::new(Counted::default());
    let mut clients = Vec::new();
    for _ in 0..8 {
        let mut config = ClientConfig::new(cluster.members().iter().map(Member::client));
        // Longer than any of the faults.
        config.timeout = Duration::from_secs(30);
        config.exactly_once = true;
        let client = wait_for("a client connects", async || {
            Client::connect(config.clone()).await.ok()
        })
        .await;
        clients.push(tokio::spawn(count(client, Arc::clone(&counted))));
    }
    let more = async |count: i64| {
        let goal = counted.acknowledged.load(Ordering::Relaxed) + count;
        wait_for("increments are acknowledged", async || {
            (counted.acknowledged.load(Ordering::Relaxed) >= goal).then_some(())
        })
        .await;
    };
    more(100).await;
    for round in 0..2 {
        let leader = cluster.leader().await;
        if round % 2 == 0 {
            cluster.member(leader).kill();
            more(100).await;
            cluster.member(leader).start();
        } else {
            cluster.member(leader).pause();
            more(20).await;
            cluster.member(leader).resume();
        }
        cluster.settled().await;
        more(100).await;
    }
    counted.stop.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.expect("client");
    }
    cluster.settled().await;
    let direct = cluster.direct(0).await;
    let found = direct.get("default", KEY, Consistency::Linearizable).await;
    let value = found.expect("get").entry.expect("counter").value;
    let sum: i64 = std::str::from_utf8(&value)
        .expect("UTF-8")
        .parse()
        .expect("number");
    cluster.assert_replicas_equal("default").await;
    assert_eq!(counted.unknown.load(Ordering::Relaxed), 0);
    assert_eq!(sum, counted.acknowledged.load(Ordering::Relaxed));
    assert_eq!(counted.not_increasing.load(Ordering::Relaxed), 0);
}

async fn a_retry_gets_the_first_reply_after_leader_changes_and_restarts() {
    let settings = ["--snapshot-every", "1MiB", "--log-segment", "4MiB"];
    let mut cluster = Cluster::start(&settings).await;
    let client = cluster.client().await;
    let unknown = client.with_tag(Some(Tag::Session {
        session: 999_999,
        seq: 1,
        first_unacked: 1,
    }));
    assert_eq!(
        unknown.write(Put::new("default", "k", "v")).await,
        Err(Error::Rejected(Rejection::SessionExpired {
            session: 999_999
        }))
    );
    let opened = client
        .write(OpenSession {
            ttl: Duration::from_secs(3600),
        })
        .await
        .expect("session");
    let tagged = |seq| {
        client.with_tag(Some(Tag::Session {
            session: opened,
            seq,
            first_unacked: 1,
        }))
    };
    let mut create = Put::new("default", "k", "v");
    create.condition = Some(Condition::Absent);
    let created = tagged(1).write(create.clone()).await.expect("put");
    let refused = tagged(2).write(create.clone()).await;
    assert!(
        matches!(
            refused,
            Err(Error::Rejected(Rejection::ConditionFailed { .. }))
        ),
        "{refused:?}"
    );
    let sum = tagged(3).write(increment()).await.expect("sum");
    // After this delete, applying the rejected write again would succeed.
    let keys = vec!["k".into()];
    let delete = common::types::Delete::new("default", keys);
    client.write(delete).await.expect("delete");
    for round in 0..3 {
        assert_eq!(tagged(1).write(create.clone()).await, Ok(created.clone()));
        assert_eq!(tagged(2).write(create.clone()).await, refused);
        let again = tagged(3).write(increment()).await;
        assert_eq!(again, Ok(sum.clone()));
        // The same number with a different command is rejected.
        let other = Put::new("default", "k", "another");
        let reused = tagged(1).write(other).await;
        assert!(
            matches!(reused, Err(Error::Rejected(Rejection::TagReused))),
            "{reused:?}"
        );
        match round {
            0 => {
                let leader = cluster.leader().await;
                cluster.member(leader).kill();
                cluster.leader().await;
                cluster.member(leader).start();
            }
            _ => {
                // Write enough for a snapshot, which includes the session.
                let large = bytes::Bytes::from(vec![0; 300_000]);
                for _ in 0..8 {
                    let put = Put::new("default", "large", large.clone());
                    client.write(put).await.expect("put");
                }
                cluster.kill_all();
                cluster.start_all();
                cluster.leader().await;
            }
        }
    }
    let get = Get::new("default", "k");
    let found = client
        .read(get, Consistency::Linearizable)
        .await
        .expect("get");
    assert_eq!(found.entry, None, "a write was applied twice");
}

simulated!(a_retry_gets_the_first_reply_after_leader_changes_and_restarts);

#[tokio::test]
async fn a_single_put_costs_one_log_entry() {
    let cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let revision = || -> u64 {
        let put = raftctl.run(&["put", "default", "k", "v", "-o", "json"]);
        let revision = put.objects()[0]["revision"].clone();
        let revision = revision.as_str().expect("revision");
        revision.parse().expect("number")
    };
    let first = revision();
    assert_eq!(revision(), first + 1);
}
