//! Scenario 16: the history of every member stays complete through kills, partitions and snapshots.
//!
//! A list at one revision, plus the events up to a later one, must equal the list at the later one. It must
//! also equal what a client read at the time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use common::{
    Client, Error, ErrorCode,
    protocol::{DataClient, HistoryQuery, HistoryReply, QueryReply},
    types::{
        Consistency, Cursor, Entry, Event, EventKind, List, ListReply, Operation, Put, Revision,
        WatchRequest, WatchTarget,
    },
};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio_util::task::AbortOnDropHandle;

use crate::harness::{
    cluster::{DEFAULT_TIMEOUT, rpc_result, wait_for, within},
    run::{Plan, Run},
};

const NAMESPACE: &str = "past";

/// The prefix of the keys without a TTL. A current list hides the others before their removal.
const LASTING: &str = "k/";

/// The memory of a member holds only a few changes, so watches read the history.
const SETTINGS: [&str; 2] = ["--watch-history", "4KiB"];

/// Number of writes between two lists.
const WRITES: usize = 10;

/// Number of lists during a fault, and after it.
const LISTS: usize = 4;

/// Pause between two writes.
const PACE: Duration = Duration::from_millis(10);

/// Value, revision, version and create revision, by key.
type State = BTreeMap<Bytes, (Bytes, Revision, u64, Revision)>;

fn state_of(entries: &[Entry]) -> State {
    let fields = |it: &Entry| {
        (
            it.value.clone(),
            it.revision,
            it.version,
            it.create_revision,
        )
    };
    let entries = entries.iter();
    entries.map(|it| (it.key.clone(), fields(it))).collect()
}

/// Applies an event, and checks its previous entry.
fn apply(state: &mut State, event: &Event) {
    let (key, value) = (event.key.clone(), event.value.clone());
    let old = match event.kind {
        EventKind::Put => {
            let new = (value, event.revision, event.version, event.create_revision);
            state.insert(key, new)
        }
        EventKind::Delete | EventKind::Expire => Some(state.remove(&key).expect("deleted key")),
        EventKind::NamespaceDeleted | EventKind::Change => panic!("no client did this: {event:?}"),
    };
    let previous = event.previous.clone();
    assert_eq!(
        previous.map(|it| (it.value, it.revision, it.version)),
        old.map(|(value, revision, version, _)| (value, revision, version)),
        "{event:?}"
    );
}

/// Makes one random change.
async fn change(client: &Client, rng: &mut StdRng) -> Result<(), Error> {
    let space = client.namespace(NAMESPACE);
    let group = format!("{LASTING}{}/", rng.random_range(0..4));
    let [key, other] = [0..5, 5..10].map(|range| format!("{group}{}", rng.random_range(range)));
    let value = rng.random::<u64>().to_string();
    match rng.random_range(0..12) {
        0 => space.delete(key).await.map(drop),
        1 => space.delete_prefix(group).await.map(drop),
        2 => match space.undo_prefix(group).await {
            Err(Error::ChangeNotFound { .. }) => Ok(()),
            undone => undone.map(drop),
        },
        3 | 4 => {
            let ttl = Duration::from_millis(rng.random_range(1..200));
            let put = space.put(format!("expiring/{}", rng.random_range(0..3)), value);
            put.ttl(ttl).await.map(drop)
        }
        5..8 => {
            let put = |key| Operation::Put(Put::new(NAMESPACE, key, value.clone()));
            client.txn().then(put(other)).then(put(key)).await.map(drop)
        }
        _ => space.put(key, value).await.map(drop),
    }
}

/// Whether a fault explains an error.
fn is_transient(error: &Error) -> bool {
    error.is_retryable() || matches!(error, Error::OutcomeUnknown { .. })
}

/// A client that changes keys and lists them, until it is dropped.
struct Writer {
    lists: Arc<Mutex<Vec<ListReply>>>,
    task: AbortOnDropHandle<()>,
}

impl Writer {
    async fn start(run: &mut Run, lists: &Arc<Mutex<Vec<ListReply>>>) -> Self {
        let client = run.cluster.client().await;
        let mut rng = StdRng::seed_from_u64(run.rng.random());
        let recorded = Arc::clone(lists);
        let task = tokio::spawn(async move {
            loop {
                for _ in 0..WRITES {
                    if let Err(error) = change(&client, &mut rng).await {
                        assert!(is_transient(&error), "{error}");
                    }
                    tokio::time::sleep(PACE).await;
                }
                match client.namespace(NAMESPACE).list(LASTING).await {
                    Ok(list) => recorded.lock().push(list),
                    Err(error) => assert!(is_transient(&error), "{error}"),
                }
            }
        });
        Self {
            lists: Arc::clone(lists),
            task: AbortOnDropHandle::new(task),
        }
    }

    async fn makes_progress(&self) {
        let goal = self.lists.lock().len() + LISTS;
        wait_for("the writer makes progress", async || {
            assert!(!self.task.is_finished(), "the writer failed");
            (self.lists.lock().len() >= goal).then_some(())
        })
        .await;
    }
}

/// Repeats a request to a member that may still catch up.
async fn retry<T>(mut request: impl AsyncFnMut() -> Result<T, Error>) -> T {
    wait_for("the member replies", async || match request().await {
        Ok(reply) => Some(reply),
        Err(error) if error.is_retryable() || error.code() == ErrorCode::FutureRevision => None,
        Err(error) => panic!("{error}"),
    })
    .await
}

/// Lists the replica of a member at a revision, in several pages.
async fn list_at(member: &DataClient, revision: Revision) -> State {
    let mut state = State::new();
    let mut list = List {
        namespace: NAMESPACE.to_owned(),
        limit: 16,
        ..List::default()
    };
    loop {
        let reply = retry(async || {
            let query = HistoryQuery::At(revision.into(), list.clone().into());
            let context = within(DEFAULT_TIMEOUT);
            let reply = member.history(context, None, Consistency::STALE, query);
            rpc_result(reply.await)
        });
        let HistoryReply::At(QueryReply::Entries(page)) = reply.await else {
            panic!("the reply is no list");
        };
        state.extend(state_of(&page.entries));
        list.page = page.next;
        if list.page.is_none() {
            return state;
        }
    }
}

/// Returns the events of a member after one revision, up to another.
async fn events_between(member: &DataClient, after: Revision, last: Revision) -> Vec<Event> {
    let mut request = WatchRequest {
        namespace: NAMESPACE.to_owned(),
        target: WatchTarget::Prefix(Bytes::new()),
        from: Cursor::at(after + 1),
        previous: true,
        keys_only: false,
        max_wait: Duration::from_millis(100),
    };
    let mut events = Vec::new();
    wait_for("the watch reaches the revision", async || {
        let reply = retry(async || {
            let reply = member.watch(within(DEFAULT_TIMEOUT), None, request.clone());
            rpc_result(reply.await)
        });
        let reply = reply.await;
        events.extend(reply.events.into_iter().filter(|it| it.revision <= last));
        request.from = reply.next;
        (reply.next.revision > last).then_some(())
    })
    .await;
    events
}

/// Checks the history of a member against the lists that the writer has read.
async fn check(run: &mut Run, index: usize, lists: &[ListReply]) {
    let member = run.cluster.direct(index).await.data;
    let (first, last) = (lists[0].revision, lists[lists.len() - 1].revision);
    let mut state = list_at(&member, first).await;
    let events = events_between(&member, first, last).await;
    let (name, count) = (format!("n{}", index + 1), events.len());
    assert!(count >= lists.len(), "{name} has only {count} events");
    let mut events = events.iter().peekable();
    for list in lists {
        let revision = list.revision;
        while let Some(event) = events.next_if(|event| event.revision <= revision) {
            apply(&mut state, event);
        }
        let past = list_at(&member, revision).await;
        assert_eq!(state, past, "events and list of {name} at {revision}");
        let mut lasting = past;
        lasting.retain(|key, _| key.starts_with(LASTING.as_bytes()));
        assert_eq!(lasting, state_of(&list.entries), "{name} at {revision}");
    }
    run.note(format!("{name}: {count} events fit {} lists", lists.len()));
}

/// Isolates a follower until it needs a snapshot, and waits until it has installed one.
async fn force_snapshot(run: &mut Run, writer: &Writer) {
    let behind = run.cluster.follower().await;
    let installed = |run: &Run| {
        let member = &run.cluster.members()[behind];
        member.events("snapshot installed").len()
    };
    let before = installed(run);
    run.isolate(behind).await;
    writer.makes_progress().await;
    let client = run.cluster.client_of(run.cluster.leader().await).await;
    let ballast = Put::new("ballast", "key", vec![0; 512 << 10]);
    let lacks = client.revision().await.expect("revision");
    for other in (0..3).filter(|index| *index != behind) {
        wait_for("the log is purged", async || {
            client.write(ballast.clone()).await.ok()?;
            (run.cluster.status(other).await?.purged > lacks).then_some(())
        })
        .await;
    }
    run.heal_network();
    wait_for("the follower installs a snapshot", async || {
        (installed(run) > before).then_some(())
    })
    .await;
}

#[derive(Clone, Copy)]
enum Fault {
    KillLeader,
    IsolateLeader,
    Snapshot,
    KillAll,
}

async fn inject(run: &mut Run, fault: Fault, writer: &Writer) {
    let leader = run.leader().await;
    match fault {
        Fault::KillLeader => {
            run.kill(leader).await;
            writer.makes_progress().await;
            run.restart(leader).await;
        }
        Fault::IsolateLeader => {
            run.isolate(leader).await;
            writer.makes_progress().await;
            run.heal_network();
        }
        Fault::Snapshot => force_snapshot(run, writer).await,
        Fault::KillAll => {
            for index in 0..3 {
                run.kill(index).await;
            }
            for index in 0..3 {
                run.restart(index).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: a long fault scenario"]
async fn s16_past_lists_and_events_fit_together() {
    let mut plan = Plan::new("rocksdb").with_fast_elections();
    plan.links = true;
    plan.settings.extend(SETTINGS.map(str::to_owned));
    let mut run = Run::start(plan).await;
    let client = run.cluster.client().await;
    client.create_namespace(NAMESPACE).await.expect("namespace");
    run.cluster.turn_off_history("ballast").await;
    let lists = Arc::default();
    for fault in [
        Fault::KillLeader,
        Fault::Snapshot,
        Fault::IsolateLeader,
        Fault::KillAll,
    ] {
        let writer = Writer::start(&mut run, &lists).await;
        writer.makes_progress().await;
        inject(&mut run, fault, &writer).await;
        writer.makes_progress().await;
        let read = writer.lists.lock().clone();
        for index in 0..3 {
            check(&mut run, index, &read).await;
        }
        // States can be compared only while nobody writes.
        drop(writer);
        run.recover().await;
    }
    run.finish(300).await;
}
