//! Histories with real members. The tests of the state machine cover the details.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use common::{
    Error, ErrorCode,
    client::{Namespace, WatchItem},
    protocol::{
        Command, HistoryQuery, HistoryReply, ListChanges, Outcome, PurgeHistory, QueryReply, Undo,
    },
    types::{
        Change, Consistency, Cursor, Event, EventKind, Get, HistoryInfo, Operation, Put, Revision,
        WatchRequest, WatchTarget,
    },
};
use futures::{StreamExt, TryStreamExt};

use crate::harness::cluster::{Cluster, DEFAULT_TIMEOUT, rpc_result, wait_for, within};

async fn put(space: &Namespace, key: &'static str, value: &'static str) -> Revision {
    space.put(key, value).await.expect("put").revision
}

async fn describe(space: &Namespace) -> HistoryInfo {
    let info = space.describe_history().await.expect("description");
    info.expect("the history is on")
}

/// Returns the changes that one member reports from a revision on, with previous entries.
async fn changes_on(
    cluster: &Cluster,
    index: usize,
    namespace: &str,
    from: Revision,
) -> Result<Vec<Event>, Error> {
    let data = cluster.direct(index).await.data;
    let mut request = WatchRequest {
        namespace: namespace.to_owned(),
        target: WatchTarget::Prefix(Bytes::new()),
        from: Cursor::at(from),
        previous: true,
        keys_only: false,
        max_wait: Duration::ZERO,
    };
    let mut events = Vec::new();
    loop {
        let reply = data.watch(within(DEFAULT_TIMEOUT), None, request.clone());
        let reply = rpc_result(reply.await)?;
        if reply.next == request.from {
            return Ok(events);
        }
        events.extend(reply.events);
        request.from = reply.next;
    }
}

#[tokio::test]
async fn a_follower_serves_past_reads_changes_undo_and_purge() {
    let cluster = Cluster::start(&[]).await;
    let space = cluster.client().await.namespace("default");
    let good = put(&space, "k", "good").await;
    let bad = put(&space, "k", "bad").await;

    let follower = cluster.direct(cluster.follower().await).await.data;
    let read = async |query| {
        let context = within(DEFAULT_TIMEOUT);
        let reply = follower.history(context, None, Consistency::Linearizable, query);
        rpc_result(reply.await)
    };
    let write = async |command| {
        let reply = follower.write(within(DEFAULT_TIMEOUT), None, None, command);
        rpc_result(reply.await)
    };
    let value_at = async |revision: Revision| {
        let get = Get::new("default", "k");
        match read(HistoryQuery::At(revision.into(), get.into())).await? {
            HistoryReply::At(QueryReply::Entry(reply)) => Ok(reply.entry.expect("key").value),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(value_at(good).await, Ok("good".into()));
    let future: Error = value_at(bad + 1000).await.expect_err("future");
    assert_eq!(future.code(), ErrorCode::FutureRevision, "{future}");

    let undo = |revision| Undo {
        namespace: "default".to_owned(),
        target: WatchTarget::Key("k".into()).into(),
        revision,
    };
    let plan = read(HistoryQuery::PlanUndo(undo(None))).await;
    assert!(
        matches!(&plan, Ok(HistoryReply::Plan(plan)) if (plan.undone, plan.restored) == (bad, 1)),
        "{plan:?}"
    );
    let conflict = write(Command::Undo(undo(Some(good)))).await;
    assert!(
        matches!(conflict, Err(Error::UndoConflict { later, .. }) if later == bad),
        "{conflict:?}"
    );
    let undone = match write(Command::Undo(undo(Some(bad)))).await {
        Ok(Outcome::Undone(reply)) => reply.revision,
        other => panic!("{other:?}"),
    };
    assert_eq!(value_at(undone).await, Ok("good".into()));

    let list = ListChanges {
        namespace: "default".to_owned(),
        target: WatchTarget::Key("k".into()).into(),
        revision: None,
        only_deleted: false,
        with_values: true,
        limit: 0,
        page: None,
    };
    let page = match read(HistoryQuery::Changes(list)).await {
        Ok(HistoryReply::Changes(page)) => page,
        other => panic!("{other:?}"),
    };
    let events = page.changes.iter().map(|change| &change.event);
    let listed: Vec<_> = events.map(|it| (it.revision, &it.value[..])).collect();
    assert_eq!(
        listed,
        [(undone, &b"good"[..]), (bad, b"bad"), (good, b"good")]
    );

    let purge = PurgeHistory {
        namespace: "default".to_owned(),
        key: Some("k".into()),
    };
    write(Command::PurgeHistory(purge)).await.expect("purge");
    let purged = value_at(bad).await;
    assert!(
        matches!(purged, Err(Error::ValueNotKept { .. })),
        "{purged:?}"
    );
    assert_eq!(space.get("k").await.unwrap().expect("key").value, "good");
    cluster.assert_replicas_equal("default").await;
}

async fn a_paged_list_at_one_revision_ignores_later_writes() {
    let cluster = Cluster::single(&[]).await;
    let space = cluster.client().await.namespace("default");
    let key = |number: usize| format!("k{number:02}");
    for number in 0..30 {
        space.put(key(number), "old").await.expect("put");
    }
    let before = space.list("").await.expect("list");

    let pages = space.list("").limit(4).at(before.revision).entries();
    let mut pages = std::pin::pin!(pages);
    let mut listed = Vec::new();
    // Each entry is followed by changes in the pages that are still to come.
    while let Some(entry) = pages.try_next().await.expect("page") {
        listed.push(entry);
        let ahead = listed.len() + 4;
        space.put(key(ahead) + "+", "new").await.expect("put");
        space.put(key(ahead + 1), "new").await.expect("put");
        space.delete(key(ahead)).await.expect("delete");
    }
    assert_eq!(listed, before.entries);
    assert_eq!(space.count("").at(before.revision).await, Ok(30));
}

simulated!(a_paged_list_at_one_revision_ignores_later_writes);

async fn a_watch_resumes_after_a_snapshot_and_a_restart_of_all_members(store: &str) {
    let mut cluster = Cluster::start(&["--store", store]).await;
    cluster.turn_off_history("plain").await;
    let client = cluster.client().await;
    let space = client.namespace("default");
    let from = put(&space, "a", "red").await + 1;
    put(&client.namespace("plain"), "a", "red").await;
    put(&space, "a", "green").await;
    let write = |key| Operation::Put(Put::new("default", key, "blue"));
    let txn = client.txn().then(write("b")).then(write("a"));
    txn.await.expect("transaction");
    space.delete_prefix("").await.expect("delete");
    cluster.settled().await;
    let live = changes_on(&cluster, 0, "default", from).await;
    let live = live.expect("changes");
    let previous: Vec<_> = live
        .iter()
        .map(|event| event.previous.as_ref().map_or(&b""[..], |it| &it.value))
        .collect();
    assert_eq!(previous, [&b"red"[..], b"", b"green", b"blue", b"blue"]);

    let snapshots = cluster.raftctl(0).run(&["snapshot", "trigger"]);
    assert_eq!(snapshots.code, 0, "{snapshots:?}");
    cluster.kill_all();
    cluster.start_all();
    cluster.settled().await;
    for index in 0..3 {
        // The memory of the member lacks these revisions.
        let lost = changes_on(&cluster, index, "plain", from).await;
        assert!(matches!(lost, Err(Error::Compacted { .. })), "{lost:?}");
        let resumed = changes_on(&cluster, index, "default", from).await;
        assert_eq!(resumed.as_ref(), Ok(&live), "n{}", index + 1);
    }

    // The client continues within a transaction, and then with new changes.
    let position = Cursor {
        revision: live[1].revision,
        seen: 1,
    };
    let mut watch = space.watch("").from(position).previous();
    for event in &live[2..] {
        let item = watch.next().await;
        assert_eq!(item, Some(Ok(WatchItem::Event(event.clone()))));
    }
    let later = put(&space, "a", "new").await;
    let item = watch.next().await;
    assert!(
        matches!(&item, Some(Ok(WatchItem::Event(event))) if event.revision == later),
        "{item:?}"
    );
}

on_both_stores!(a_watch_resumes_after_a_snapshot_and_a_restart_of_all_members);

async fn no_member_serves_a_purged_value_to_a_watch() {
    let cluster = Cluster::start(&[]).await;
    let space = cluster.client().await.namespace("default");
    for is_whole in [false, true] {
        let leaked = put(&space, "password", "secret").await;
        let deleted = space.delete("password").await.expect("delete").revision;
        // The secret is the new value of the first change, and the previous value of the second.
        let assert_served = async |expected: bool| {
            cluster.settled().await;
            for index in 0..3 {
                for from in [leaked, deleted] {
                    let is_served = match changes_on(&cluster, index, "default", from).await {
                        Ok(events) => format!("{events:?}").contains("secret"),
                        Err(error) if error.code() == ErrorCode::Compacted => false,
                        Err(error) => panic!("{error}"),
                    };
                    assert_eq!(is_served, expected, "n{} from {from}", index + 1);
                }
            }
        };
        assert_served(true).await;
        let purged = match is_whole {
            true => space.purge_history().await,
            false => space.purge_key_history("password").await,
        };
        let purged = purged.expect("purge");
        assert_served(false).await;

        put(&space, "other", "value").await;
        cluster.settled().await;
        let later = changes_on(&cluster, 0, "default", purged + 1).await;
        let kinds: Vec<_> = later.expect("changes").iter().map(|it| it.kind).collect();
        assert_eq!(kinds, [EventKind::Put]);
    }
}

simulated!(no_member_serves_a_purged_value_to_a_watch);

async fn an_idle_cluster_trims_old_changes() {
    let cluster = Cluster::start(&[]).await;
    let space = cluster.client().await.namespace("default");
    let first = put(&space, "k", "first").await;
    let date = SystemTime::now();
    wait_for("the date is in the past", async || {
        (date.elapsed().ok()? > Duration::from_millis(2)).then_some(())
    })
    .await;
    let second = put(&space, "k", "second").await;
    let found = space.get("k").at(date).await.expect("get");
    assert_eq!(found.expect("key").revision, first);

    let age = Change::Set(Duration::from_secs(1));
    space.set_history(age, Change::Keep).await.expect("limit");
    wait_for("both changes are trimmed", async || {
        (describe(&space).await.oldest >= second).then_some(())
    })
    .await;
    let trimmed = space.get("k").at(first).await;
    assert!(
        matches!(trimmed, Err(Error::RevisionUnavailable { is_future: false, oldest, .. }) if oldest >= second),
        "{trimmed:?}"
    );
    assert_eq!(space.history("").await.expect("changes").changes, []);
    assert_eq!(space.get("k").await.unwrap().expect("key").value, "second");
}

simulated!(an_idle_cluster_trims_old_changes);

async fn a_history_gives_way_when_memory_is_low() {
    const LIMIT: u64 = 16 << 20;
    let cluster = Cluster::single(&["--max-memory", &LIMIT.to_string()]).await;
    let space = cluster.client().await.namespace("default");
    let value = Bytes::from(vec![b'v'; 250_000]);
    let write = async |number: u32| {
        let put = space.put(format!("k{number}"), value.clone()).await;
        put.expect("the history makes no write fail").revision
    };
    let first = write(0).await;
    for _ in 0..30 {
        write(0).await;
    }
    assert!(describe(&space).await.oldest < first);

    // The old values alone would exceed the memory.
    for _ in 0..100 {
        write(0).await;
    }
    assert!(describe(&space).await.oldest > first);

    // Current values take nine tenths of the memory, and are overwritten.
    for number in (0..53).chain(0..53) {
        write(number).await;
    }
    wait_for("the history has given way", async || {
        let used = cluster.details(0).await?.memory_bytes;
        (used < LIMIT && describe(&space).await.bytes < 1 << 20).then_some(())
    })
    .await;

    // The history grows again when there is room.
    space.delete_prefix("k").await.expect("delete");
    wait_for("a change can be undone", async || {
        write(0).await;
        space.undo("k0").await.ok()
    })
    .await;
}

simulated!(a_history_gives_way_when_memory_is_low);
