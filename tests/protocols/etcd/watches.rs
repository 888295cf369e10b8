//! Events, progress and compaction. The mirrors of the scenarios check them under faults.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use common::{
    protocol::SetHistory,
    types::{Change, DeleteNamespace},
};

use super::{assert_fails, start};
use crate::harness::{
    cluster::FAST_ELECTIONS,
    grpc::{NAMESPACE, messages::*},
};

async fn a_lease_expires_with_all_its_keys_in_one_revision() {
    let (_cluster, client) = start(&[]).await;
    let id = client.call(Grant { id: 0, ttl: 2 }).await.unwrap().id;
    let put = |number| Put::new(format!("k{number}"), "v").with_lease(id);
    client.call(Txn::of((0..3000).map(put))).await.unwrap();
    let mut stream = client
        .watch(Watch {
            previous: true,
            ..Watch::prefix("k")
        })
        .await
        .unwrap();
    let events = stream.next().await.unwrap().events;
    let revision = events[0].pair.revision;
    assert_eq!(events.len(), 3000);
    for Event {
        is_delete,
        pair,
        previous,
    } in events
    {
        assert_eq!(
            (is_delete, pair.revision, previous.unwrap().lease),
            (true, revision, id)
        );
    }
    let count = async |revision| {
        client
            .call(Range {
                revision,
                ..Range::prefix("k")
            })
            .await
            .unwrap()
            .count
    };
    assert_eq!(
        (count(revision - 1).await, count(revision).await),
        (3000, 0)
    );
    assert_eq!(client.call(KeepAlive { id }).await.unwrap().ttl, 0);
}

simulated!(a_lease_expires_with_all_its_keys_in_one_revision);

async fn progress_is_reported_but_never_below_the_start() {
    let (_cluster, client) = start(&[]).await;
    let quiet = Watch {
        notify: true,
        ..Watch::key("quiet")
    };
    let mut stream = client.watch(quiet.clone()).await.unwrap();
    let revision = client
        .call(Put::new("other", "v"))
        .await
        .unwrap()
        .header
        .revision;
    stream.send(WatchRequest::PROGRESS);
    // First the answer for all watches, then the regular one for this watch.
    for id in [-1, 0] {
        let update = stream.next().await.unwrap();
        assert_eq!((update.id, update.events.len()), (id, 0));
        assert!(update.header.revision >= revision);
    }
    let patient = client.with_timeout(Duration::from_secs(7));
    let mut future = patient
        .watch(Watch {
            start: revision + 1000,
            ..quiet
        })
        .await
        .unwrap();
    future.send(WatchRequest::PROGRESS);
    assert_eq!(future.next().await.unwrap_err().text(), "Elapsed(())");
}

simulated!(progress_is_reported_but_never_below_the_start);

async fn a_watch_ends_below_a_compaction_and_with_its_namespace() {
    let (cluster, client) = start(&[]).await;
    // A follower replies to the compaction before it has applied it.
    for _ in 0..20 {
        let revision = client
            .call(Put::new("k", "v"))
            .await
            .unwrap()
            .header
            .revision;
        client.call(Compact { revision }).await.unwrap();
        let mut stream = client
            .watch(Watch {
                start: revision - 1,
                ..Watch::key("k")
            })
            .await
            .unwrap();
        let ended = stream.next().await.unwrap();
        assert_eq!((ended.canceled, ended.compacted), (true, revision));
    }
    let mut stream = client.watch(Watch::key("k")).await.unwrap();
    let delete = DeleteNamespace {
        name: NAMESPACE.to_owned(),
        only_if_empty: false,
    };
    cluster.client().await.write(delete).await.unwrap();
    let ended = stream.next().await.unwrap();
    assert!(ended.canceled && ended.compacted > 0, "{ended:?}");
}

simulated!(a_watch_ends_below_a_compaction_and_with_its_namespace);

async fn a_large_revision_is_whole_or_in_fragments() {
    let (mut cluster, client) = start(&[]).await;
    let value = Bytes::from(vec![b'v'; 4000]);
    for part in 0..10 {
        let put = |number| Put::new(format!("k{part}/{number}"), value.clone());
        client.call(Txn::of((0..300).map(put))).await.unwrap();
    }
    let deleted = client.call(Delete::prefix("k")).await.unwrap();
    assert_eq!(deleted.count, 3000);
    for fragment in [false, true] {
        let watch = Watch {
            start: deleted.header.revision,
            previous: true,
            fragment,
            ..Watch::prefix("k")
        };
        let mut stream = cluster.grpc(0).watch(watch).await.unwrap();
        let mut updates = vec![stream.next().await.unwrap()];
        while updates.last().unwrap().fragment {
            updates.push(stream.next().await.unwrap());
        }
        assert_eq!(updates.len() > 1, fragment);
        let events = updates.iter().flat_map(|it| &it.events);
        assert_eq!(
            events
                .filter(|it| it.previous.as_ref().unwrap().value == value)
                .count(),
            3000
        );
        // The second watch reads the history.
        cluster.kill_all();
        cluster.start_all();
        cluster.settled().await;
    }
}

simulated!(a_large_revision_is_whole_or_in_fragments);

async fn a_stream_that_needs_a_leader_ends_without_one() {
    let (mut cluster, _) = start(&FAST_ELECTIONS).await;
    let mut stream = cluster.grpc(0).watch(Watch::key("k")).await.unwrap();
    cluster.member(1).kill();
    cluster.member(2).kill();
    assert_fails(stream.next().await, 14, "etcdserver: no leader");
    let local = Range {
        serializable: true,
        ..Range::key("k")
    };
    assert_eq!(cluster.grpc(0).call(local).await.unwrap().count, 0);
}

simulated!(a_stream_that_needs_a_leader_ends_without_one);

async fn a_watch_passes_a_delete_that_is_too_large_for_the_hub() {
    let (_cluster, client) = start(&[]).await;
    let value = Bytes::from(vec![b'v'; 4000]);
    for part in 0..17 {
        let put = |number| Put::new(format!("k{part}/{number}"), value.clone());
        client.call(Txn::of((0..300).map(put))).await.unwrap();
    }
    let start = client
        .call(Put::new("k", "v"))
        .await
        .unwrap()
        .header
        .revision;
    client.call(Delete::prefix("k")).await.unwrap();
    let mut stream = client
        .watch(Watch {
            start,
            ..Watch::prefix("k")
        })
        .await
        .unwrap();
    for count in [1, 1 + 17 * 300] {
        assert_eq!(stream.next().await.unwrap().events.len(), count);
    }
}

simulated!(a_watch_passes_a_delete_that_is_too_large_for_the_hub);

async fn a_stream_that_is_not_read_leaves_room_for_other_replies() {
    let (_cluster, client) = start(&[]).await;
    let value = Bytes::from(vec![b'v'; 500_000]);
    let put = async || client.call(Put::new("k", value.clone())).await.unwrap();
    let start = put().await.header.revision;
    // The first events are then only in the history.
    for _ in 0..40 {
        put().await;
    }
    let mut stalled = client
        .watch(Watch {
            start,
            ..Watch::key("k")
        })
        .await
        .unwrap();
    stalled.next().await.unwrap();
    assert!(client.call(Range::key("k")).await.unwrap().pairs[0].value == value);
}

simulated!(a_stream_that_is_not_read_leaves_room_for_other_replies);

async fn many_watches_resume_unless_they_have_missed_something() {
    let (cluster, client) = start(&["--watch-history", "1MiB"]).await;
    let limits = SetHistory {
        namespace: NAMESPACE.to_owned(),
        max_age: Change::Keep,
        max_bytes: Change::Set(1 << 20),
    };
    cluster.client().await.write(limits).await.unwrap();
    let start = client
        .call(Put::new("k0", "missed"))
        .await
        .unwrap()
        .header
        .revision;
    for _ in 0..200 {
        client
            .call(Put::new("busy", vec![0; 20_000]))
            .await
            .unwrap();
    }
    let key = |number| format!("k{number}");
    client
        .call(Txn::of((0..100).map(|it| Put::new(key(it), "v"))))
        .await
        .unwrap();
    let watch = |number| Watch {
        start,
        ..Watch::key(key(number))
    };
    let mut stream = client.watch(watch(0)).await.unwrap();
    (1..100).for_each(|number| stream.send(watch(number).into()));
    let mut open = BTreeSet::from_iter(0..100);
    while !open.is_empty() {
        let update = stream.next().await.unwrap();
        if !update.created {
            assert!(open.remove(&update.id));
            let keys = update.events.iter().map(|it| it.pair.key.clone());
            assert!(
                keys.eq((update.id > 0).then(|| key(update.id))),
                "{update:?}"
            );
            assert_eq!(update.compacted > start, update.id == 0);
        }
    }
}

simulated!(many_watches_resume_unless_they_have_missed_something);

#[tokio::test]
async fn each_watch_of_one_key_gets_its_own_events() {
    const WATCHES: usize = 150;
    let (_cluster, client) = start(&[]).await;
    let put = async |value: usize| {
        let reply = client.call(Put::new("k", value.to_string())).await;
        reply.unwrap().header.revision
    };
    let first = put(0).await;
    // Most are alike. Some want the previous value, and some start later.
    let (wants_previous, skipped) = (|id| id % 50 == 7, |id| 2 * usize::from(id % 50 == 9));
    let watch = |id| Watch {
        previous: wants_previous(id),
        start: first + 1 + skipped(id) as i64,
        ..Watch::key("k")
    };
    let mut stream = client.watch(watch(0)).await.unwrap();
    for id in 1..WATCHES {
        stream.send(watch(id).into());
        assert!(stream.next().await.unwrap().created);
    }
    let mut revisions = Vec::new();
    for value in 1..=20 {
        revisions.push(put(value).await);
    }
    let (mut received, mut complete) = (vec![Vec::new(); WATCHES], 0);
    while complete < WATCHES {
        let update = stream.next().await.unwrap();
        let id = update.id as usize;
        for event in update.events {
            assert_eq!(event.previous.is_some(), wants_previous(id), "watch {id}");
            received[id].push(event.pair.revision);
            complete += usize::from(event.pair.value == "20");
        }
    }
    for (id, received) in received.into_iter().enumerate() {
        let start = watch(id).start;
        let expected = revisions.iter().copied().filter(|it| *it >= start);
        assert_eq!(received, Vec::from_iter(expected), "watch {id}");
    }
}
