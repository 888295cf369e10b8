//! What members report about themselves: request counts, latencies, election causes and the log tail.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use common::{
    Client, Error, Rejection,
    client::{Observer, Route},
    transport::write_postcard,
    types::{
        Activity, ActivityRequest, Consistency, CreateNamespace, Cursor, DeleteNamespace, Election,
        ElectionCause, Latencies, Lifetime, List, LogLine, NamespaceSettings, Operation,
        OperationKind, Put, TransferLeaderRequest, Txn, WatchRequest, WatchTarget,
    },
};

use crate::harness::cluster::{Cluster, DEFAULT_TIMEOUT, client_of, wait_for, within};

const EVERYTHING: ActivityRequest = ActivityRequest {
    log_tail: 500,
    namespaces: true,
    slow: false,
    diagnostics: false,
};

async fn look(cluster: &Cluster, index: usize, request: ActivityRequest) -> Activity {
    let address = cluster.address(index);
    let mut observer = Observer::new(&client_of(address), address);
    let looked = wait_for("a member reports its activity", async || {
        observer.look(request, Duration::from_secs(5)).await.ok()
    });
    looked.await.1
}

fn latencies(activity: &Activity, kind: OperationKind) -> Latencies {
    let mut operations = activity.operations.iter();
    let found = operations.find(|operation| operation.kind == kind);
    found.map_or_else(Latencies::default, |found| found.latencies.clone())
}

async fn the_status_of_an_unreachable_member_is_relayed() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let timeout = Duration::from_secs(5);
    let client = client_of(cluster.address(0));
    // Port 1 is closed, so only the second member can be reached directly.
    let route = |id| Route::relayed("127.0.0.1:1", cluster.address(1), id);
    for id in 1..=3 {
        let (status, relayed) = client
            .relayed_status_of(route(id), timeout)
            .await
            .expect("status");
        assert_eq!((status.id, relayed), (id, true));
    }
    // The error explains why the direct connection failed.
    let unknown = client.status_of(route(9), timeout).await.unwrap_err();
    assert!(matches!(unknown, Error::Unreachable { .. }), "{unknown}");
    let third = Route::relayed("127.0.0.1:1", cluster.address(1), 3);
    cluster.member(2).kill();
    let down = client.status_of(third, timeout).await.unwrap_err();
    assert!(matches!(down, Error::Unreachable { .. }), "{down}");
}

simulated!(the_status_of_an_unreachable_member_is_relayed);

/// Adds up the latencies of all members.
async fn total(cluster: &Cluster, kind: OperationKind) -> Latencies {
    let mut total = Latencies::default();
    for index in cluster.running() {
        let activity = look(cluster, index, ActivityRequest::default()).await;
        total = total.and(&latencies(&activity, kind));
    }
    total
}

/// Returns the number of writes and reads in a namespace, over all members.
async fn in_namespace(cluster: &Cluster, name: &str) -> (u64, u64) {
    let mut sum = (0, 0);
    for index in cluster.running() {
        let activity = look(cluster, index, EVERYTHING).await;
        for namespace in activity.namespaces {
            if namespace.name == name {
                sum = (sum.0 + namespace.writes, sum.1 + namespace.reads);
            }
        }
    }
    sum
}

async fn requests_are_counted_where_they_are_executed() {
    let began = Instant::now();
    let cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let (near, far) = (cluster.direct(leader).await, cluster.direct(follower).await);
    for number in 0..20 {
        let key = format!("{number}");
        far.put("default", key, "v").await.expect("put");
    }
    for number in 0..10 {
        let key = format!("{number}");
        near.put("default", key, "v").await.expect("put");
    }
    cluster.settled().await;
    for _ in 0..7 {
        let get = far.get("default", "1", Consistency::Linearizable).await;
        get.expect("get");
    }
    let stale = Consistency::Stale { max_age: None };
    for _ in 0..5 {
        far.get("default", "1", stale).await.expect("get");
    }
    let refused = far.get("made-up", "1", Consistency::Linearizable).await;
    assert!(
        matches!(
            refused,
            Err(Error::Rejected(Rejection::NamespaceNotFound { .. }))
        ),
        "{refused:?}"
    );

    let puts = total(&cluster, OperationKind::Put).await;
    assert_eq!(puts.count(), 30);
    let p99 = puts.quantile(0.99).expect("p99");
    assert!(p99 > Duration::ZERO && p99 < began.elapsed(), "{p99:?}");
    // The rejected read is counted, but not in a namespace.
    assert_eq!(total(&cluster, OperationKind::Get).await.count(), 13);
    assert_eq!(in_namespace(&cluster, "default").await, (30, 12));
    assert_eq!(in_namespace(&cluster, "made-up").await, (0, 0));

    // A follower executes reads, unless it lags.
    assert_eq!(cluster.leader().await, leader, "the leader has changed");
    let leading = look(&cluster, leader, ActivityRequest::default()).await;
    assert_eq!(latencies(&leading, OperationKind::Put).count(), 30);
    let following = look(&cluster, follower, ActivityRequest::default()).await;
    assert_eq!(latencies(&following, OperationKind::Put).count(), 0);
    assert!(latencies(&following, OperationKind::Get).count() > 5);
    // Optional parts are omitted unless requested.
    assert!(leading.namespaces.is_empty() && leading.log.is_empty());
}

simulated!(requests_are_counted_where_they_are_executed);

async fn statistics_of_a_deleted_namespace_are_removed() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    for name in ["shop", "depot"] {
        let create = CreateNamespace {
            name: name.to_owned(),
            settings: NamespaceSettings::default(),
        };
        client.write(create).await.expect("namespace");
    }
    let put = |namespace: &str| {
        Operation::Put(Put {
            namespace: namespace.to_owned(),
            key: "k".into(),
            value: "v".into(),
            lifetime: Lifetime::Default,
            previous: false,
            condition: None,
        })
    };
    let txn = Txn {
        then: vec![put("shop"), put("depot"), put("shop")],
        otherwise: vec![put("made-up")],
        ..Txn::default()
    };
    client.write(txn).await.expect("transaction");
    let put = Put::new("shop", "k", "v");
    client.write(put).await.expect("put");
    let list = List {
        namespace: "shop".to_owned(),
        ..List::default()
    };
    client
        .read(list, Consistency::Linearizable)
        .await
        .expect("listing");
    assert_eq!(in_namespace(&cluster, "shop").await, (2, 1));
    assert_eq!(in_namespace(&cluster, "depot").await, (1, 0));
    assert_eq!(in_namespace(&cluster, "made-up").await, (0, 0));

    let delete = DeleteNamespace {
        name: "shop".to_owned(),
        only_if_empty: false,
    };
    client.write(delete).await.expect("deletion");
    cluster.settled().await;
    assert_eq!(in_namespace(&cluster, "shop").await, (0, 0));
    assert_eq!(in_namespace(&cluster, "depot").await, (1, 0));
}

simulated!(statistics_of_a_deleted_namespace_are_removed);

/// Returns the election of the leader of a term, as reported by a member.
async fn election(cluster: &Cluster, index: usize, term: u64) -> Election {
    wait_for("a member reports the election", async || {
        let activity = look(cluster, index, ActivityRequest::default()).await;
        let reported = activity.elections.into_iter();
        let mut reported = reported.filter(|election| election.term == term);
        let found = reported.next()?;
        assert_eq!(reported.next(), None, "reported twice");
        Some(found)
    })
    .await
}

/// Returns the first election after a term, as reported by a member. On a busy machine, a slow survivor may cause a second
/// one.
async fn election_after(cluster: &Cluster, index: usize, term: u64) -> Election {
    wait_for("a member reports a later election", async || {
        let activity = look(cluster, index, ActivityRequest::default()).await;
        activity.elections.into_iter().find(|it| it.term > term)
    })
    .await
}

/// Returns the leader and its term.
async fn lead(cluster: &Cluster) -> (usize, u64) {
    let leader = cluster.leader().await;
    (leader, cluster.status(leader).await.expect("status").term)
}

fn id(index: usize) -> u64 {
    index as u64 + 1
}

#[tokio::test]
async fn every_member_reports_the_cause_of_an_election() {
    let began = Instant::now();
    // None of these elections waits for the timeout. A new leader that stalls must not cause another one.
    let mut cluster = Cluster::start(&["--election-timeout", "5s"]).await;
    cluster.settled().await;
    let (first, term) = lead(&cluster).await;
    for index in 0..3 {
        let activity = look(&cluster, index, ActivityRequest::default()).await;
        let oldest = activity.elections.first().expect("election");
        assert_eq!((oldest.cause, oldest.from), (ElectionCause::First, None));
        assert_eq!(election(&cluster, index, term).await.to, id(first));
    }

    // The process of the leader ends.
    cluster.followers_connected().await;
    cluster.member(first).kill();
    let before = term;
    let (second, term) = lead(&cluster).await;
    for index in cluster.running() {
        let reported = election_after(&cluster, index, before).await;
        assert_eq!(
            (reported.cause, reported.from, reported.to),
            (ElectionCause::ProcessEnded, Some(id(first)), id(second)),
            "n{}: {reported:?}",
            id(index)
        );
        assert!(reported.leaderless < began.elapsed(), "{reported:?}");
    }
    cluster.member(first).start();
    cluster.settled().await;
    let reported = election(&cluster, first, term).await;
    assert_eq!(
        (reported.cause, reported.from),
        (ElectionCause::First, None)
    );

    // Leadership is transferred on request.
    let operator = Client::connect(common::ClientConfig::new([cluster.address(second)])).await;
    let to = TransferLeaderRequest {
        to: Some(id(first)),
    };
    let transferred = operator.expect("client").transfer_leader(to).await;
    assert_eq!(transferred.expect("transfer").id, id(first));
    let (third, term) = lead(&cluster).await;
    assert_eq!(third, first);
    for index in 0..3 {
        let reported = election(&cluster, index, term).await;
        assert_eq!(
            (reported.cause, reported.from, reported.to),
            (ElectionCause::HandedOver, Some(id(second)), id(third)),
            "n{}: {reported:?}",
            id(index)
        );
        assert!(reported.leaderless < began.elapsed(), "{reported:?}");
    }

    // A stopping leader transfers leadership, too. A new leader first needs contact with the others.
    wait_for("the leader has contact with the others", async || {
        let lags = cluster.status(third).await?.lags;
        let heard = lags.iter().filter(|lag| lag.last_contact.is_some());
        (heard.count() == 2).then_some(())
    })
    .await;
    cluster.member(third).terminate();
    cluster.member(third).exited().await;
    let (fourth, _) = lead(&cluster).await;
    for index in cluster.running() {
        let reported = election_after(&cluster, index, term).await;
        assert_eq!(
            (reported.cause, reported.from, reported.to),
            (ElectionCause::HandedOver, Some(id(third)), id(fourth)),
            "n{}: {reported:?}",
            id(index)
        );
    }
}

async fn a_paused_leader_is_reported_as_silent() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let (paused, _) = lead(&cluster).await;
    cluster.member(paused).pause();
    let (second, term) = lead(&cluster).await;
    for index in (0..3).filter(|index| *index != paused) {
        let reported = election(&cluster, index, term).await;
        assert_eq!(
            (reported.cause, reported.from, reported.to),
            (ElectionCause::Silence, Some(id(paused)), id(second)),
            "n{}: {reported:?}",
            id(index)
        );
        // Measured since the last contact, not since the election timeout.
        assert!(
            reported.leaderless > Duration::from_millis(100),
            "{reported:?}"
        );
    }
    cluster.member(paused).resume();
    let reported = election(&cluster, paused, term).await;
    assert_eq!((reported.from, reported.to), (Some(id(paused)), id(second)));
}

simulated!(a_paused_leader_is_reported_as_silent);

const SECRET: &[u8] = b"a secret value";

fn assert_secret_is_absent(activity: &Activity) {
    let mut bytes = BytesMut::new();
    write_postcard(activity, &mut bytes).expect("encoded");
    let mut windows = bytes.windows(SECRET.len());
    assert!(!windows.any(|window| window == SECRET));
}

async fn the_log_tail_has_keys_but_no_values() {
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let put = Put::new("default", "a key", SECRET);
    let put = client.write(put).await.expect("put").revision;
    let txn = Txn {
        then: vec![Operation::Put(Put {
            namespace: "default".to_owned(),
            key: "another".into(),
            value: Bytes::from_static(SECRET),
            lifetime: Lifetime::Default,
            previous: false,
            condition: None,
        })],
        ..Txn::default()
    };
    let txn = client.write(txn).await.expect("transaction").revision;
    cluster.settled().await;

    let line = |log: &[LogLine], index: u64| {
        let found = log.iter().find(|line| line.index == index);
        found.cloned().expect("entry")
    };
    let check = |activity: &Activity| {
        let log = &activity.log;
        assert!(log.is_sorted_by(|one, next| one.index + 1 == next.index));
        for (index, operation, key) in [(put, "put", "a key"), (txn, "txn", "another")] {
            let reported = line(log, index);
            assert_eq!(reported.operation, operation);
            assert_eq!(reported.namespace.as_deref(), Some("default"));
            assert_eq!(reported.key.as_deref(), Some(key.as_bytes()));
            assert!(reported.size > SECRET.len() as u64, "{reported:?}");
        }
        // openraft writes the membership entry. Every new leader begins with a blank entry.
        for operation in ["membership", "blank"] {
            let mut lines = log.iter();
            let found = lines.find(|line| line.operation == operation);
            assert!(found.is_some(), "no {operation} in {log:?}");
        }
        assert_secret_is_absent(activity);
    };
    for index in 0..3 {
        check(&look(&cluster, index, EVERYTHING).await);
        let request = ActivityRequest {
            log_tail: 2,
            ..ActivityRequest::default()
        };
        assert_eq!(look(&cluster, index, request).await.log.len(), 2);
    }

    // After a restart, the entries are read from disk.
    cluster.kill_all();
    cluster.start_all();
    cluster.settled().await;
    for index in 0..3 {
        check(&look(&cluster, index, EVERYTHING).await);
    }
}

simulated!(the_log_tail_has_keys_but_no_values);

async fn reads_without_values_report_sizes() {
    let cluster = Cluster::single(&[]).await;
    let direct = cluster.direct(0).await;
    let first = direct.put("default", "k", "12345").await.expect("put");
    direct.put("default", "k", "1234567").await.expect("put");
    direct.delete("default", "k").await.expect("deletion");
    direct.put("default", "k", "123").await.expect("put");

    for keys_only in [false, true] {
        let value = |value: &'static str| if keys_only { "" } else { value };
        let list = List {
            namespace: "default".to_owned(),
            keys_only,
            ..List::default()
        };
        let listed = direct.list(list).await.expect("listing").entries;
        assert_eq!(listed.len(), 1);
        assert_eq!(
            (listed[0].size, &listed[0].value[..]),
            (3, value("123").as_bytes())
        );

        let watch = WatchRequest {
            namespace: "default".to_owned(),
            target: WatchTarget::Key("k".into()),
            from: Cursor::at(first.revision),
            previous: true,
            keys_only,
            max_wait: Duration::ZERO,
        };
        let reply = direct
            .data
            .watch(within(DEFAULT_TIMEOUT), None, watch)
            .await;
        let events = reply.expect("reply").expect("reply").events;
        let reported: Vec<_> = events
            .iter()
            .map(|event| {
                let previous = event.previous.as_ref();
                (
                    event.size,
                    &event.value[..],
                    previous.map(|previous| &previous.value[..]),
                )
            })
            .collect();
        let expected = [
            (5, value("12345"), None),
            (7, value("1234567"), Some(value("12345"))),
            (0, "", Some(value("1234567"))),
            (3, value("123"), None),
        ];
        let expected =
            expected.map(|(size, new, old)| (size, new.as_bytes(), old.map(str::as_bytes)));
        assert_eq!(reported, expected);
    }
    let get = direct.get("default", "k", Consistency::Linearizable).await;
    assert_eq!(get.expect("get").entry.expect("key").size, 3);
}

simulated!(reads_without_values_report_sizes);
