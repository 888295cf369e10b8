//! Watches deliver every change once and in order, whatever happens to the members.

mod bitmaps;
mod http;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use common::{
    Client, Error,
    client::{Start, WatchItem, WatchOptions},
    protocol::{MoveKey, Run, Step},
    types::{
        Consistency, CreateNamespace, Cursor, Delete, DeleteNamespace, DeletePrefix, Event,
        EventKind, KeyName, Put, Txn, WatchRequest, WatchTarget,
    },
};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, FAST_ELECTIONS, contents, wait_for, within},
    journal::{Load, NAMESPACE},
    resp,
};
use http::Watcher;

fn everything(namespace: &str, start: Start) -> WatchOptions {
    WatchOptions {
        namespace: namespace.to_owned(),
        target: WatchTarget::Prefix(Bytes::new()),
        start,
        previous: false,
        keys_only: false,
        resync: false,
    }
}

/// Collects the items of a watch in the background.
struct Collector {
    items: Arc<Mutex<Vec<WatchItem>>>,
    task: JoinHandle<()>,
}

impl Collector {
    fn start(client: &Client, options: WatchOptions) -> Self {
        let mut watch = client.watch(options);
        let items: Arc<Mutex<Vec<WatchItem>>> = Arc::default();
        let collected = Arc::clone(&items);
        let task = tokio::spawn(async move {
            loop {
                match watch.next().await {
                    Ok(item) => collected.lock().push(item),
                    // No member responds at the moment.
                    Err(error) if error.is_retryable() => {}
                    Err(error) => panic!("{error}"),
                }
            }
        });
        Self { items, task }
    }

    fn items(&self) -> Vec<WatchItem> {
        assert!(!self.task.is_finished(), "the watch has ended");
        let items = self.items.lock();
        items.clone()
    }

    fn events(&self) -> Vec<Event> {
        let event = |item| match item {
            WatchItem::Event(event) => Some(event),
            _ => None,
        };
        self.items().into_iter().filter_map(event).collect()
    }

    /// Waits until the current entries are read.
    async fn ready(&self) {
        wait_for("the watch is ready", async || {
            self.items().contains(&WatchItem::Ready).then_some(())
        })
        .await;
    }

    /// Waits for an event with this revision or a later one.
    async fn reached(&self, revision: u64) {
        wait_for("the watch catches up", async || {
            let last = self.events().last().map_or(0, |event| event.revision);
            (last >= revision).then_some(())
        })
        .await;
    }

    /// Applies all items to an empty map. Panics if a change is duplicated or out of order.
    fn replay(&self) -> BTreeMap<Bytes, Bytes> {
        let mut known = BTreeMap::new();
        let mut last = 0;
        for item in self.items() {
            match item {
                WatchItem::Entry(entry) => {
                    let twice = known.insert(entry.key, entry.value);
                    assert_eq!(twice, None);
                }
                WatchItem::Event(event) => {
                    assert!(event.revision >= last, "{event:?} after {last}");
                    last = event.revision;
                    match event.kind {
                        EventKind::Put => {
                            known.insert(event.key, event.value);
                        }
                        EventKind::Delete | EventKind::Expire => {
                            let gone = known.remove(&event.key);
                            assert!(gone.is_some(), "{event:?} is duplicated or deletes nothing");
                        }
                        EventKind::NamespaceDeleted => known.clear(),
                        EventKind::Change => unreachable!("there are no sketches"),
                    }
                }
                WatchItem::Ready => {}
                WatchItem::Resync => known.clear(),
            }
        }
        known
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Kills two leaders, and then each member in turn, under eight writers. The Rust client, an HTTP
/// stream and long polls must all see every change.
#[tokio::test]
async fn watches_see_every_change_while_members_are_killed() {
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let namespace = CreateNamespace {
        name: NAMESPACE.to_owned(),
        ..CreateNamespace::default()
    };
    let created = client.write(namespace).await.expect("created");
    let over_http = [
        Watcher::stream(&cluster, NAMESPACE).await,
        Watcher::poll(&cluster, NAMESPACE, created.create_revision),
    ];
    let watched = Collector::start(&client, everything(NAMESPACE, Start::Initial));
    watched.ready().await;
    let load = Load::start(&cluster, "watched").await;
    load.more(200).await;
    let killed = cluster.leader().await;
    cluster.member(killed).kill();
    load.more(200).await;
    cluster.member(killed).start();
    cluster.settled().await;
    // The client prefers the first endpoint, so also kill the member that serves its watch.
    for index in 0..3 {
        cluster.member(index).kill();
        load.more(50).await;
        cluster.member(index).start();
        cluster.settled().await;
    }
    let journal = load.stop().await;
    journal.verify(&cluster).await;
    let last = client
        .write(Put::new(NAMESPACE, "the last", ""))
        .await
        .expect("put");
    watched.reached(last.revision).await;
    let direct = cluster.direct(0).await;
    let content = contents(&direct, NAMESPACE, Consistency::Linearizable).await;
    assert!(content.len() > 500, "{}", content.len());
    assert!(
        watched.replay() == content,
        "the watch differs from the data"
    );
    let events = watched.events();
    // Every key was written once, so there is one event for each key.
    assert_eq!(events.len(), content.len());
    let events: Vec<_> = events.iter().map(http::change).collect();
    for watcher in over_http {
        assert!(watcher.until(last.revision).await == events);
    }
}

async fn the_initial_entries_and_later_changes_fit_together() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    // Several pages of entries, which change while they are read.
    let pages: Vec<String> = (0..40).map(|n| format!("k{n:02}")).collect();
    let value = Bytes::from(vec![b'v'; 100_000]);
    for key in &pages {
        let request = Put::new("default", key.clone(), value.clone());
        client.write(request).await.expect("put");
    }
    let writer = client.clone();
    let keys = pages.clone();
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let writing = tokio::spawn(async move {
        let mut number = 0_u32;
        while !stopped.load(Ordering::Relaxed) {
            for key in keys.iter().rev() {
                number += 1;
                if number.is_multiple_of(5) {
                    let keys = vec![key.clone().into()];
                    let request = Delete::new("default", keys);
                    writer.write(request).await.expect("delete");
                } else {
                    let request = Put::new("default", key.clone(), number.to_string());
                    writer.write(request).await.expect("put");
                }
            }
        }
    });
    for _ in 0..10 {
        let watched = Collector::start(&client, everything("default", Start::Initial));
        watched.ready().await;
        let seen = watched.events().last().map_or(0, |event| event.revision);
        watched.reached(seen + 100).await;
        // Panics if a change is missing or duplicated.
        watched.replay();
    }
    let watched = Collector::start(&client, everything("default", Start::Initial));
    watched.ready().await;
    // An aborted write could be applied after the last one.
    stop.store(true, Ordering::Relaxed);
    writing.await.expect("no write fails");
    let last = client.write(Put::new("default", "last", "")).await;
    watched.reached(last.expect("put").revision).await;
    let direct = cluster.direct(0).await;
    let content = contents(&direct, "default", Consistency::Linearizable).await;
    assert_eq!(watched.replay(), content);
}

simulated!(the_initial_entries_and_later_changes_fit_together);

async fn events_have_a_kind_a_time_and_the_previous_value() {
    let cluster = Cluster::start(&[]).await;
    let follower = cluster.follower().await;
    let client = cluster.client_of(follower).await;
    let mut options = everything("default", Start::Now);
    options.target = WatchTarget::Prefix("a".into());
    options.previous = true;
    let watched = Collector::start(&client, options);
    // `Start::Now` begins when the watch is established, so write until the first event arrives.
    let begun = wait_for("the first event", async || {
        let put = client.write(Put::new("default", "a", "0")).await;
        put.expect("put");
        watched.events().first().cloned()
    })
    .await;
    assert_eq!((begun.kind, begun.key), (EventKind::Put, "a".into()));
    // Events carry the time of the change.
    let now = || std::time::SystemTime::UNIX_EPOCH.elapsed().expect("date");
    let before = now();
    let put = client.write(Put::new("default", "a", "1")).await;
    let put = put.expect("put");
    let after = now();
    client
        .write(Put::new("default", "b", "unwatched"))
        .await
        .expect("put");
    let mut two = Put::new("default", "a/2", "2");
    two.lifetime = common::types::Lifetime::Ttl(Duration::from_millis(50));
    let two = client.write(two).await.expect("put");
    watched.reached(two.revision + 1).await;
    let prefix = DeletePrefix {
        namespace: "default".to_owned(),
        prefix: "a".into(),
    };
    let deleted = client.write(prefix).await.expect("delete");
    watched.reached(deleted.revision).await;
    let events = watched.events();
    let tail = &events[events.len() - 4..];
    let received: Vec<_> = tail
        .iter()
        .map(|event| (event.kind, &event.key[..], &event.value[..], event.version))
        .collect();
    assert_eq!(
        received,
        [
            (EventKind::Put, &b"a"[..], &b"1"[..], put.version),
            (EventKind::Put, b"a/2", b"2", 1),
            (EventKind::Expire, b"a/2", b"", 0),
            (EventKind::Delete, b"a", b"", 0),
        ]
    );
    assert_eq!(tail[0].revision, put.revision);
    let range = before.as_millis()..=after.as_millis();
    assert!(range.contains(&tail[0].at_ms.into()), "{range:?}");
    assert_eq!(tail[0].create_revision, begun.create_revision);
    let before: Vec<_> = tail
        .iter()
        .map(|event| event.previous.as_ref().map(|found| &found.value[..]))
        .collect();
    assert_eq!(
        before,
        [Some(&b"0"[..]), None, Some(&b"2"[..]), Some(&b"1"[..])]
    );
}

simulated!(events_have_a_kind_a_time_and_the_previous_value);

async fn a_watch_continues_after_its_namespace_is_deleted_and_recreated() {
    let cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    let watched = Collector::start(&client, everything("later", Start::Initial));
    watched.ready().await;
    let put = |value: &'static str| client.write(Put::new("later", "k", value));
    put("one").await.expect("put");
    let delete = DeleteNamespace {
        name: "later".to_owned(),
        only_if_empty: false,
    };
    client.write(delete).await.expect("deleted");
    let last = put("two").await.expect("put");
    watched.reached(last.revision).await;
    let received: Vec<_> = watched
        .events()
        .into_iter()
        .map(|event| (event.kind, event.value))
        .collect();
    assert_eq!(
        received,
        [
            (EventKind::Put, "one".into()),
            (EventKind::NamespaceDeleted, "".into()),
            (EventKind::Put, "two".into()),
        ]
    );
}

simulated!(a_watch_continues_after_its_namespace_is_deleted_and_recreated);

async fn a_watch_without_a_history_continues_at_another_member_or_reports_compaction() {
    let settings = [
        "--watch-history",
        "32MiB",
        "--snapshot-every",
        "1MiB",
        "--log-retain",
        "0",
        "--log-segment",
        "4MiB",
    ];
    let mut cluster = Cluster::start(&settings).await;
    for namespace in ["default", "other"] {
        cluster.turn_off_history(namespace).await;
    }
    let client = cluster.client().await;
    let first = client
        .write(Put::new("default", "k", "first"))
        .await
        .expect("put");
    cluster.settled().await;
    let restarted = cluster.follower().await;
    let large = Bytes::from(vec![b'v'; 300_000]);
    // The member's own snapshot covers the first put, so replaying its log does not restore the event.
    wait_for("the log before the snapshot is gone", async || {
        let put = Put::new("other", "k", large.clone());
        client.write(put).await.expect("put");
        let purged = cluster.status(restarted).await?.purged;
        (purged > first.revision).then_some(())
    })
    .await;
    cluster.member(restarted).terminate();
    cluster.member(restarted).exited().await;
    cluster.member(restarted).start();
    cluster.settled().await;
    let request = |revision| WatchRequest {
        namespace: "default".to_owned(),
        target: WatchTarget::Key("k".into()),
        from: Cursor::at(revision),
        previous: false,
        keys_only: false,
        max_wait: Duration::ZERO,
    };
    let direct = cluster.direct(restarted).await;
    let timeout = Duration::from_secs(30);
    let reply = direct
        .data
        .watch(within(timeout), None, request(first.revision));
    let Err(Error::Compacted { oldest }) = reply.await.expect("reply") else {
        panic!("the member cannot know changes before its snapshot");
    };
    assert!(oldest > first.revision);
    // It serves changes from the revision that it reports.
    let reply = direct
        .data
        .watch(within(timeout), None, request(oldest))
        .await;
    reply.expect("reply").expect("no gap");

    let from = |client: &Client, revision| {
        let mut options = everything("default", Start::At(Cursor::at(revision)));
        options.target = WatchTarget::Key("k".into());
        client.watch(options)
    };
    let nearby = cluster.client_of(restarted).await;
    let received = from(&nearby, first.revision).next().await;
    assert!(
        matches!(&received, Ok(WatchItem::Event(event)) if event.value == "first"),
        "{received:?}"
    );
    // Once no member has the change, the client reports the oldest available revision.
    for _ in 0..80 {
        let put = Put::new("other", "k", large.clone());
        client.write(put).await.expect("put");
    }
    cluster.settled().await;
    let lost = from(&nearby, first.revision).next().await;
    assert!(
        matches!(&lost, Err(Error::Compacted { oldest }) if *oldest > first.revision),
        "{lost:?}"
    );
    // With `resync`, the watch starts over instead.
    let mut options = everything("default", Start::At(Cursor::at(first.revision)));
    options.resync = true;
    let mut resynced = nearby.watch(options);
    assert_eq!(resynced.next().await, Ok(WatchItem::Resync));
    let entry = resynced.next().await;
    assert!(
        matches!(&entry, Ok(WatchItem::Entry(entry)) if entry.value == "first"),
        "{entry:?}"
    );
    assert_eq!(resynced.next().await, Ok(WatchItem::Ready));
}

simulated!(a_watch_without_a_history_continues_at_another_member_or_reports_compaction);

async fn a_cursor_within_a_transaction_is_valid_on_every_member() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let put = |n: u32| {
        common::types::Operation::Put(Put {
            namespace: "default".to_owned(),
            key: format!("k{n}").into(),
            value: Bytes::new(),
            lifetime: common::types::Lifetime::Default,
            previous: false,
            condition: None,
        })
    };
    let txn = Txn {
        then: (0..10).map(put).collect(),
        ..Txn::default()
    };
    let revision = client.write(txn).await.expect("transaction").revision;
    cluster.settled().await;
    for seen in 0..10 {
        for index in 0..3 {
            let direct = cluster.direct(index).await;
            let request = WatchRequest {
                namespace: "default".to_owned(),
                target: WatchTarget::Prefix("k".into()),
                from: Cursor { revision, seen },
                previous: false,
                keys_only: false,
                max_wait: Duration::ZERO,
            };
            let reply = direct
                .data
                .watch(within(Duration::from_secs(30)), None, request)
                .await;
            let reply = reply.expect("reply").expect("reply");
            let keys: Vec<_> = reply.events.into_iter().map(|event| event.key).collect();
            let expected: Vec<Bytes> = (seen..10).map(|n| format!("k{n}").into()).collect();
            assert_eq!(keys, expected, "n{} from {seen}", index + 1);
        }
    }
}

simulated!(a_cursor_within_a_transaction_is_valid_on_every_member);

async fn a_watch_leaves_a_paused_member() {
    let mut cluster = Cluster::start(&[]).await;
    let follower = cluster.follower().await;
    let client = cluster.client_of(follower).await;
    let watched = Collector::start(&client, everything("default", Start::Initial));
    watched.ready().await;
    cluster.member(follower).pause();
    let others = cluster.client().await;
    let put = others.write(Put::new("default", "k", "v")).await;
    watched.reached(put.expect("put").revision).await;
    cluster.member(follower).resume();
}

simulated!(a_watch_leaves_a_paused_member);

async fn a_stopping_member_does_not_wait_for_watchers() {
    let mut cluster = Cluster::single(&[]).await;
    let direct = cluster.direct(0).await;
    let stopping = async {
        // The member reads the requests of a connection in order, so the poll waits after this one.
        direct.put("default", "other", "v").await.expect("put");
        cluster.member(0).terminate();
        cluster.member(0).exited().await
    };
    let poll = long_poll(DEFAULT_TIMEOUT);
    let polling = direct.data.watch(within(DEFAULT_TIMEOUT), None, poll);
    let (reply, status) = futures::join!(polling, stopping);
    assert_eq!(reply.expect("reply"), Err(Error::ShuttingDown));
    assert_eq!(status.code(), Some(0));
}

simulated!(a_stopping_member_does_not_wait_for_watchers);

/// Returns a request for a change that never happens.
fn long_poll(max_wait: Duration) -> WatchRequest {
    WatchRequest {
        namespace: "default".to_owned(),
        target: WatchTarget::Key("k".into()),
        from: Cursor::at(1_000_000),
        previous: false,
        keys_only: false,
        max_wait,
    }
}

#[tokio::test]
async fn a_long_poll_of_a_single_member_lasts_as_long_as_requested() {
    // The poll outlasts the time after which a member without contact knows no leader.
    let cluster = Cluster::single(&FAST_ELECTIONS).await;
    let direct = cluster.direct(0).await;
    let wait = Duration::from_secs(3);
    let began = std::time::Instant::now();
    let reply = direct
        .data
        .watch(within(DEFAULT_TIMEOUT), None, long_poll(wait))
        .await;
    let reply = reply.expect("reply").expect("reply");
    assert!(reply.in_contact && reply.events.is_empty(), "{reply:?}");
    assert!(began.elapsed() >= wait);
    let health = cluster.raftctl(0).run(&["health"]);
    assert_eq!(health.code, 0, "{}", health.text());
}

#[tokio::test]
async fn a_move_is_a_delete_and_a_put_for_watches_and_a_rename_or_a_set_for_subscribers() {
    let cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    let [mut subscriber, mut redis] = [0; 2].map(|_| resp::Client::connect(cluster.address(0)));
    redis.run("SET a v; SELECT 2; SET other v; CONFIG SET notify-keyspace-events KA");
    subscriber.run("PSUBSCRIBE __keyspace@*");
    let start = Cursor::at(client.revision().await.expect("revision") + 1);
    let [source, target] = ["default", "2"]
        .map(|namespace| Collector::start(&client, everything(namespace, Start::At(start))));

    // Move the key within its namespace, and then to another one.
    let mut revisions = Vec::new();
    for (from, (namespace, to)) in [("a", ("default", "b")), ("b", ("2", "c"))] {
        let (from, to) = (KeyName::new("default", from), KeyName::new(namespace, to));
        let run = Run {
            compare: Vec::new(),
            steps: vec![Step::Move(Box::new(MoveKey { from, to }))],
            all_or_none: true,
        };
        revisions.push(client.write(run).await.expect("move").revision);
    }

    for notification in [
        "0__:a rename_from",
        "0__:b rename_to",
        "0__:b del",
        "2__:c set",
    ] {
        let expected = format!("[pmessage __keyspace@* __keyspace@{notification}]");
        assert_eq!(subscriber.receive(), expected);
    }

    wait_for("both watches have the moves", async || {
        (source.events().len() + target.events().len() >= 4).then_some(())
    })
    .await;
    let events = [source.events(), target.events()].concat();
    let seen = events
        .into_iter()
        .map(|event| (event.revision, event.kind, event.key, event.value));
    let expected = [
        (revisions[0], EventKind::Delete, "a", ""),
        (revisions[0], EventKind::Put, "b", "v"),
        (revisions[1], EventKind::Delete, "b", ""),
        (revisions[1], EventKind::Put, "c", "v"),
    ]
    .map(|(revision, kind, key, value)| (revision, kind, Bytes::from(key), Bytes::from(value)));
    assert_eq!(Vec::from_iter(seen), expected);
}
