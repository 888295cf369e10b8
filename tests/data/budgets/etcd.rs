//! The calls of etcd's API.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use hyper::Method;

use super::Limited;
use crate::harness::{
    cluster::Http,
    grpc::{Call, Failed, Grpc, NAMESPACE, assert_all_calls, framed, messages::*},
};

/// The size of a large value.
const LARGE: usize = 1_500_000;

/// Copies of a request with a large reply. Together they exceed the memory of a member.
const FLOOD: usize = 400;

/// Copies of other requests.
const SOME: usize = 8;

/// The number of keys below `many/`. The first 15,000 have the [`LEASE`].
const MANY: usize = 40_000;

const LEASE: i64 = 1;

const OK: u8 = 0;
const INVALID: u8 = 3;
const EXHAUSTED: u8 = 8;

/// The client gives up, or the member does just before.
const LATE: u8 = 14;

/// The member gives up at the same time as the client. Either may be first.
const DEADLINE_EXCEEDED: u8 = 4;

/// A call, how many copies are sent at once, and the code of at least one of them.
type Row = ((&'static str, Bytes), usize, u8);

fn large(key: impl Into<Bytes>) -> Put {
    Put::new(key, vec![b' '; LARGE])
}

/// Stores 30 MB in large values, and many keys. Returns the revision before the last changes.
async fn fill(client: &Grpc) -> i64 {
    client
        .call(Grant {
            id: LEASE,
            ttl: 3600,
        })
        .await
        .expect("lease");
    let mut past = 0;
    for number in 0..20 {
        past = client
            .call(large(format!("large/{number}")))
            .await
            .expect("put")
            .header
            .revision;
    }
    for first in (0..MANY).step_by(5000) {
        let put = |number| {
            Put::new(format!("many/k{number}"), "v").with_lease(LEASE * i64::from(first < 15_000))
        };
        client
            .call(Txn::of((first..first + 5000).map(put)))
            .await
            .expect("puts");
    }
    past
}

/// Returns a transaction that is nested this deeply. A recursive encoder would exhaust its stack.
fn nested(depth: usize) -> (&'static str, Bytes) {
    let mut message = Vec::new();
    for tag in [4 << 3 | 2, 2 << 3 | 2].into_iter().cycle().take(2 * depth) {
        let mut head = vec![tag];
        prost::encode_length_delimiter(message.len(), &mut head).expect("room");
        message.splice(..0, head);
    }
    (Txn::PATH, framed(&message))
}

/// The last calls delete the data.
#[rustfmt::skip]
fn rows(past: i64) -> Vec<Row> {
    let (all, many) = (Range::prefix(""), Range::prefix("many/"));
    let count = Range { count_only: true, ..many.clone() };
    let writing = |operations: Vec<Range>| Txn { otherwise: vec![Put::new("k", "v").into()], ..Txn::of(operations) };
    let compare = Compare { result: 3, ..Compare::prefix("many/").has_revision(1) };
    let winner = || Winner { name: "many".into(), key: "many/k0".into(), revision: past + 1, lease: LEASE };
    let value = large("").value;
    let mut rows = vec![
        (Range::key("large/0").encoded(), FLOOD, OK),
        (all.clone().encoded(), SOME, OK),
        (Range { order: 2, sort_by: 4, ..all.clone() }.encoded(), SOME, OK),
        (Range { order: 2, sort_by: 3, limit: 1, ..all.clone() }.encoded(), 50, OK),
        (Range { revision: past, limit: 500, ..many }.encoded(), 50, OK),
        (count.clone().encoded(), 50, OK),
        (Txn::of(vec![Range::key("large/0"); 9000]).encoded(), 2, EXHAUSTED),
        (Txn::of(vec![count.clone(); 9000]).encoded(), 2, LATE),
        (writing(vec![count.clone(); 9000]).encoded(), 2, INVALID),
        (writing(vec![Range { revision: past, ..Range::key("missing") }; 9000]).encoded(), 2, INVALID),
        (writing(vec![all.clone()]).encoded(), SOME, INVALID),
        (writing(vec![Range::key("large/0"); 5]).encoded(), 40, OK),
        (Txn { compare: vec![compare; 9000], ..writing(Vec::new()) }.encoded(), 2, INVALID),
        (Txn::of(vec![Operation::default(); 700_000]).encoded(), SOME, INVALID),
        (nested(3000), SOME, INVALID),
        (Put { previous: true, ..large("large/0") }.encoded(), 20, OK),
        (Put::new("k", vec![0; 20 << 20]).encoded(), SOME, INVALID),
        (WatchRequest::from(Watch { start: past, previous: true, ..Watch::prefix("") }).encoded(), FLOOD, OK),
        (Grant { id: 0, ttl: 3600 }.encoded(), FLOOD, OK),
        (KeepAlive { id: LEASE }.encoded(), FLOOD, OK),
        (TimeToLive { id: LEASE, keys: true }.encoded(), 50, OK),
        (Lock { name: "many".into(), lease: 0 }.encoded(), SOME, LATE),
        (Campaign { name: "election".into(), lease: LEASE, value: value.clone() }.encoded(), SOME, OK),
        (Proclaim { winner: winner(), value }.encoded(), SOME, OK),
        (Leader { name: "many".into() }.encoded(), 50, OK),
        (Observe { name: "large".into() }.encoded(), 50, OK),
        (Resign { winner: winner() }.encoded(), FLOOD, OK),
        (Unlock { key: "large/1".into() }.encoded(), FLOOD, OK),
        (Authenticate { user: String::new(), password: " ".repeat(LARGE) }.encoded(), SOME, INVALID),
        (Compact { revision: past }.encoded(), FLOOD, OK),
    ];
    rows.extend(WITHOUT_ARGUMENTS.map(|path| ((path, framed(&[])), FLOOD, OK)));
    rows.extend([
        (Delete { previous: true, ..Delete::prefix("") }.encoded(), SOME, INVALID),
        (Revoke { id: LEASE }.encoded(), SOME, OK),
        (Delete { end: "many/k9".into(), ..Delete::key("many/") }.encoded(), SOME, OK),
        (Delete::prefix("").encoded(), SOME, OK),
    ]);
    rows
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: heavy load"]
async fn no_etcd_call_harms_a_cluster() {
    let mut limited = Limited::start("memory").await;
    limited.cluster.create_etcd_namespace(NAMESPACE).await;
    let follower = limited.cluster.follower().await;
    let client = limited.cluster.grpc(follower);
    let past = fill(&client).await;
    limited.assert_unharmed("storing the data").await;

    let mut stalled = Vec::new();
    for _ in 0..100 {
        let watch = Watch {
            start: past - 19,
            previous: true,
            ..Watch::prefix("")
        };
        stalled.push(
            limited
                .cluster
                .grpc(follower)
                .watch(watch)
                .await
                .expect("watch"),
        );
    }
    client
        .call(Range::key("many/k0"))
        .await
        .expect("a small reply");
    limited.assert_unharmed("watches that read nothing").await;
    drop(stalled);

    let address = limited.cluster.address(follower).to_owned();
    let empty = format!(r#"{{"success": [{}{{}}]}}"#, r#"{"":0},"#.repeat(440_000));
    for (path, body, status) in [
        ("range", r#"{"key": "AA==", "range_end": "AA=="}"#, 200),
        ("txn", &empty, 400),
    ] {
        let path = format!("/v3/kv/{path}");
        let send = async |_| {
            Http::new(&address)
                .send(Method::POST, &path, &[], body.to_owned())
                .await
        };
        let responses = join_all((0..SOME).map(send)).await;
        limited.assert_unharmed(&path).await;
        assert!(
            responses.iter().flatten().any(|it| it.status() == status),
            "{path}"
        );
    }

    let rows = rows(past);
    assert_all_calls(rows.iter().map(|((path, _), ..)| *path));
    for (number, ((path, body), copies, expected)) in rows.into_iter().enumerate() {
        let seconds = if expected == LATE { 1 } else { 60 };
        let client = limited
            .cluster
            .grpc(follower)
            .with_timeout(Duration::from_secs(seconds));
        let send = async |_| match client.send(path, body.clone()).await {
            Ok(_) => (OK, String::new()),
            Err(Failed::Status(DEADLINE_EXCEEDED, message)) => (LATE, message),
            Err(Failed::Status(code, message)) => (code, message),
            Err(Failed::Cut(reason) | Failed::Unsent(reason)) => (LATE, reason),
        };
        let (results, row) = (
            join_all((0..copies).map(send)).await,
            format!("{path} in row {number}"),
        );
        limited.assert_unharmed(&row).await;
        assert!(
            results.iter().any(|it| it.0 == expected),
            "{row}: {:?}",
            results[0]
        );
    }
}
