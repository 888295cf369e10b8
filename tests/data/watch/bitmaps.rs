//! A bitmap that fits into a value is one to a watch.

use std::time::Duration;

use bytes::Bytes;
use common::types::{Change, Cursor, Event, EventKind, WatchRequest, WatchTarget};

use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, within},
    resp,
};

/// Returns the next events of the key `seats`.
async fn events(cluster: &Cluster, from: &mut Cursor, count: usize) -> Vec<Event> {
    let direct = cluster.direct(0).await;
    let mut events = Vec::new();
    while events.len() < count {
        let request = WatchRequest {
            namespace: "default".to_owned(),
            target: WatchTarget::Key("seats".into()),
            from: *from,
            previous: true,
            keys_only: false,
            max_wait: Duration::from_secs(20),
        };
        let reply = direct.data.watch(within(DEFAULT_TIMEOUT), None, request);
        let reply = reply.await.expect("reply").expect("events");
        assert!(!reply.events.is_empty(), "only {} events", events.len());
        let bytes: usize = reply.events.iter().map(|it| it.value.len()).sum();
        assert!(bytes <= 3 << 20, "a reply has {bytes} bytes");
        events.extend(reply.events);
        *from = reply.next;
    }
    events
}

/// Changes a bitmap in every way, and compares each event with the key. Returns the events.
async fn change_in_every_way(cluster: &Cluster, mut from: Cursor) -> Vec<Event> {
    use EventKind::{Change, Delete, Put};

    let space = cluster.client().await.namespace("default");
    let mut redis = resp::Client::connect(cluster.address(0));
    let (mut all, mut before) = (Vec::new(), None);
    for (command, kind) in [
        ("SET seats small", Put),
        ("SETBIT seats 48000 1", Put),
        ("BITFIELD seats SET u8 4090 255 INCRBY u8 4092 1", Put),
        ("APPEND seats end", Put),
        ("SETRANGE seats 2 middle", Put),
        ("BITOP NOT seats seats", Put),
        ("RENAME seats other", Delete),
        ("RENAME other seats", Put),
        ("SETBIT seats 8388607 1", Put),
        ("SETBIT seats 16777215 1", Put),
        ("SETBIT seats 16777214 1", Put),
        ("SETBIT seats 16777216 1", Change),
        ("DEL seats", Delete),
        ("COPY source seats", Put),
        ("SET seats plain", Put),
        ("SETBIT seats 4000000 1", Put),
    ] {
        assert!(!redis.run(command).starts_with('-'), "{command}");
        let event = events(cluster, &mut from, 1).await.remove(0);
        let mut value = space.get("seats").await.expect("get").map(|it| it.value);
        if kind == Change {
            (before, value) = (None, Some(Bytes::new()));
        }
        assert_eq!(event.kind, kind, "{command}");
        assert!(
            event.value == value.clone().unwrap_or_default(),
            "{command}"
        );
        assert!(
            event.previous.clone().map(|it| it.value) == before,
            "{command}"
        );
        before = value;
        all.push(event);
    }

    // One revision then takes several replies.
    let sets = String::from_iter((0..8).map(|bit| format!("SETBIT seats {} 1; ", 87 - bit)));
    redis.run(&format!("MULTI; {sets}EXEC"));
    let together = events(cluster, &mut from, 8).await;
    let bytes = Vec::from_iter(together.iter().map(|it| it.value[10]));
    assert_eq!(bytes, [1, 3, 7, 15, 31, 63, 127, 255]);
    all.extend(together);
    all
}

/// Starts a member, and returns the position before the first change of `seats`.
async fn start(store: &str, history: Change<Duration>) -> (Cluster, Cursor) {
    let cluster = Cluster::single(&["--store", store, "--max-value-bytes", "2MiB"]).await;
    let space = cluster.client().await.namespace("default");
    space
        .set_history(history, Change::Keep)
        .await
        .expect("history");
    let put = space.put("source", "").await.expect("put");
    resp::Client::connect(cluster.address(0)).run("SETBIT source 50000 1");
    (cluster, Cursor::at(put.revision))
}

async fn a_late_watch_gets_each_value_without_a_history(store: &str) {
    let (cluster, mut from) = start(store, Change::Clear).await;
    let live = change_in_every_way(&cluster, from).await;
    assert!(events(&cluster, &mut from, live.len()).await == live);
}
on_both_stores!(a_late_watch_gets_each_value_without_a_history);

async fn a_history_has_the_same_events(store: &str) {
    let (mut cluster, mut from) = start(store, Change::Keep).await;
    let live = change_in_every_way(&cluster, from).await;
    // The member then has no events in its memory.
    assert_eq!(cluster.raftctl(0).run(&["snapshot", "trigger"]).code, 0);
    cluster.kill_all();
    cluster.start_all();
    cluster.settled().await;
    assert!(events(&cluster, &mut from, live.len()).await == live);
}
on_both_stores!(a_history_has_the_same_events);

#[tokio::test]
async fn a_watch_gets_each_value_while_the_bitmap_changes() {
    const WRITES: usize = 500;
    let (cluster, mut from) = start("memory", Change::Clear).await;
    let mut redis = resp::Client::connect(cluster.address(0));
    let writer = std::thread::spawn(move || {
        for bit in 0..WRITES {
            assert_eq!(redis.run(&format!("SETBIT seats {} 1", 40_000 + bit)), "0");
        }
    });
    for (count, event) in (1..).zip(events(&cluster, &mut from, WRITES).await) {
        let ones: u32 = event.value.iter().map(|byte| byte.count_ones()).sum();
        assert_eq!(ones, count);
    }
    writer.join().expect("writer");
}
