//! Scenario 18: a large delete and a large undo stay atomic through kills, restarts and snapshots.
//!
//! Slow links stretch each change. If it still ends before its fault does, the round is repeated with slower links.

use std::{collections::BTreeSet, fs, sync::Arc, time::Duration};

use bytes::Bytes;
use common::{
    Client, Error,
    client::{Backup, Namespace, WatchItem},
    types::{
        Consistency, Count, Cursor, EventKind, Get, GetMany, LeaseId, Put, Revision, Run, Step,
    },
};
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::sleep};

use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, Direct, wait_for},
    faults::links::{Delay, Links},
    resp,
    run::Plan,
};

const NAMESPACE: &str = "default";
const PREFIX: &str = "large/";
const KEYS: u64 = 20_000;

/// The other keys of the namespace.
const OTHERS: [&str; 3] = ["leased", "native", "redis"];

/// The delay of the links in each attempt.
const DELAYS_MS: [u64; 4] = [25, 50, 100, 200];

/// The pause between two requests of an observer.
const PACE: Duration = Duration::from_millis(100);

fn key(number: u64) -> String {
    format!("{PREFIX}{number:05}")
}

fn value(number: u64) -> String {
    format!("{number:0400}")
}

fn assert_transient(error: &Error) {
    assert!(
        error.is_retryable() || matches!(error, Error::OutcomeUnknown { .. }),
        "{error}"
    );
}

/// Asserts that a member shows all keys or none, if it replies.
async fn read(member: &Direct, consistency: Consistency) -> [Result<(), Error>; 3] {
    let count = async |prefix: &'static str, others: u64| {
        let count = Count {
            namespace: NAMESPACE.to_owned(),
            prefix: prefix.into(),
        };
        let count = member.read(count, consistency).await?.count;
        assert!(
            [others, others + KEYS].contains(&count),
            "{consistency:?}: {count} keys with {prefix:?}"
        );
        Ok(())
    };
    let ends = async {
        let keys = [0, KEYS - 1].map(|it| Get::new(NAMESPACE, key(it))).into();
        let ends = member.read(GetMany { keys }, consistency).await?.entries;
        assert_eq!(ends[0].is_some(), ends[1].is_some(), "{consistency:?}");
        Ok(())
    };
    tokio::join!(count(PREFIX, 0), count("", OTHERS.len() as u64), ends).into()
}

async fn keep_reading(address: String, consistency: Consistency) {
    loop {
        if let Ok(member) = Direct::open(&address, false).await {
            let errors = read(&member, consistency)
                .await
                .into_iter()
                .filter_map(Result::err);
            errors.for_each(|it| assert_transient(&it));
        }
        sleep(PACE).await;
    }
}

async fn keep_alive(client: Client, lease: LeaseId) {
    loop {
        if let Err(error) = client.keep_alive_lease(lease).await {
            assert_transient(&error);
        }
        sleep(PACE).await;
    }
}

/// The changes of which the watcher has got each key exactly once.
type Watched = Arc<Mutex<Vec<(Revision, EventKind)>>>;

async fn keep_watching(space: Namespace, from: Revision, watched: Watched) {
    let mut watch = space.watch(PREFIX).keys_only().from(Cursor::at(from));
    let (mut current, mut keys) = (None, BTreeSet::new());
    loop {
        let event = match watch.next().await.expect("the watch continues") {
            Ok(WatchItem::Event(event)) => event,
            Ok(other) => panic!("the watch has {other:?}"),
            Err(error) => {
                assert_transient(&error);
                continue;
            }
        };
        if keys.is_empty() {
            assert!(
                !is_running(&space, event.revision).await,
                "an event precedes the end"
            );
            current = Some((event.revision, event.kind));
        }
        assert_eq!(
            current,
            Some((event.revision, event.kind)),
            "after {} keys",
            keys.len()
        );
        assert!(keys.insert(event.key), "an event is repeated");
        if keys.len() as u64 == KEYS {
            watched.lock().extend(current);
            keys.clear();
        }
    }
}

async fn is_running(space: &Namespace, revision: Revision) -> bool {
    let change = space.large_change(PREFIX).await.expect("progress");
    change.is_some_and(|it| it.revision == revision)
}

/// What happens in the middle of a change.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    OtherWrites,
    Backup,
    KillLeader,
    KillAll,
    Snapshot,
}

struct Scene {
    /// They end only if a check fails.
    observers: JoinSet<()>,
    cluster: Cluster,
    links: Links,
    client: Client,
    space: Namespace,
    watched: Watched,
}

impl Scene {
    async fn start() -> Self {
        let plan = Plan::new("rocksdb");
        let (cluster, links) = Cluster::prepare_behind_links(3, &plan.arguments(), plan.seed);
        let cluster = cluster.started().await;
        let client = cluster.client().await.with_timeout(DEFAULT_TIMEOUT);
        let space = client.namespace(NAMESPACE);
        cluster.turn_off_history("ballast").await;
        for first in (0..KEYS).step_by(1000) {
            let puts =
                (first..first + 1000).map(|it| Step::Put(Put::new(NAMESPACE, key(it), value(it))));
            let run = Run {
                steps: puts.collect(),
                all_or_none: true,
                ..Run::default()
            };
            client.write(run).await.expect("keys");
        }
        for key in OTHERS {
            space.put(key, "v").await.expect("put");
        }
        let lease = client
            .grant_lease(Duration::from_secs(5))
            .await
            .expect("lease")
            .id;
        let mut observers = JoinSet::new();
        observers.spawn(keep_alive(client.clone(), lease));
        let last = space.put("leased", "v").lease(lease).await.expect("put");
        let watched = Watched::default();
        observers.spawn(keep_watching(
            space.clone(),
            last.revision,
            Arc::clone(&watched),
        ));
        cluster.settled().await;
        for index in 0..3 {
            // After a restart, a stale read must not show a state from before all keys were stored.
            save_snapshot(&cluster, index).await;
            for consistency in [Consistency::Linearizable, Consistency::STALE] {
                observers.spawn(keep_reading(cluster.address(index).to_owned(), consistency));
            }
        }
        Self {
            observers,
            cluster,
            links,
            client,
            space,
            watched,
        }
    }

    /// Deletes the keys, or restores them. Returns whether the change has outlasted the fault.
    async fn change(&mut self, kind: EventKind, fault: Fault, delay: Duration) -> bool {
        eprintln!("{kind:?} with {fault:?} and a delay of {delay:?}");
        let follower = self.cluster.follower().await;
        if fault == Fault::Snapshot {
            self.leave_behind(follower).await;
        }
        self.links.delay(Delay::new(delay, Duration::ZERO));
        let (space, earlier) = (self.space.clone(), self.watched.lock().clone());
        let undo = match earlier.last() {
            Some((deleted, _)) if fault == Fault::KillAll => {
                space.undo_prefix(PREFIX).to(deleted - 1)
            }
            _ => space.undo_prefix(PREFIX),
        };
        let request = tokio::spawn(async move {
            match kind == EventKind::Delete {
                true => space
                    .delete_prefix(PREFIX)
                    .await
                    .map(|it| (it.revision, it.deleted)),
                false => undo.await.map(|it| (it.revision, it.restored)),
            }
        });
        let begun = wait_for("some keys have changed", async || {
            let change = self.space.large_change(PREFIX).await.expect("progress");
            let change = change.filter(|it| it.done > 0);
            (change.is_some() || request.is_finished()).then_some(change)
        });
        let has_outlasted = match begun.await {
            Some(change) => self.inject(fault, change.revision, follower).await,
            None => false,
        };
        self.links.heal();
        self.cluster.start_all();
        let (revision, keys) = request.await.expect("task").expect("reply");
        assert_eq!(keys, KEYS);
        wait_for("the watcher has all events", async || {
            assert!(
                self.observers.try_join_next().is_none(),
                "an observer has failed"
            );
            (self.watched.lock().len() > earlier.len()).then_some(())
        })
        .await;
        assert_eq!(self.watched.lock()[earlier.len()..], [(revision, kind)]);
        self.cluster.settled().await;
        for index in 0..3 {
            assert_eq!(has_keys(&self.cluster, index).await, kind == EventKind::Put);
        }
        has_outlasted
    }

    async fn inject(&mut self, fault: Fault, revision: Revision, follower: usize) -> bool {
        let leader = self.cluster.leader().await;
        match fault {
            Fault::OtherWrites => return self.write_others(revision, [leader, follower]).await,
            Fault::Backup => return self.back_up(revision, follower).await,
            Fault::KillLeader => drop(self.cluster.member(leader).kill()),
            Fault::KillAll => {
                self.cluster.kill_all();
                self.cluster.start_all();
            }
            Fault::Snapshot => {
                save_snapshot(&self.cluster, leader).await;
                let member = self.cluster.member(follower);
                let before = member.events("snapshot installed").len();
                member.start();
                wait_for("the follower installs a snapshot", async || {
                    (member.events("snapshot installed").len() > before).then_some(())
                })
                .await;
            }
        }
        is_running(&self.space, revision).await
    }

    /// Kills a member, and writes until it needs a snapshot.
    async fn leave_behind(&mut self, index: usize) {
        self.cluster.member(index).kill();
        let ballast = Put::new("ballast", "key", vec![0; 512 << 10]);
        let lacks = self
            .client
            .write(ballast.clone())
            .await
            .expect("put")
            .revision;
        for other in self.cluster.running() {
            wait_for("the log is purged", async || {
                self.client.write(ballast.clone()).await.ok()?;
                (self.cluster.status(other).await?.purged > lacks).then_some(())
            })
            .await;
        }
    }

    /// Writes other keys, while Redis clients of the same members wait for a locked one.
    async fn write_others(&self, revision: Revision, members: [usize; 2]) -> bool {
        let addresses = members.map(|it| self.cluster.address(it).to_owned());
        let waiting = tokio::task::spawn_blocking(move || {
            addresses.map(|address| {
                let mut waiting = resp::Client::connect(&address);
                waiting.send(&format!("DEL {PREFIX}missing"));
                assert_eq!(resp::Client::connect(&address).run("SET redis v"), "OK");
                waiting
            })
        });
        self.space.put("native", "v").await.expect("put");
        let waiting = waiting.await.expect("Redis clients");
        let has_outlasted = is_running(&self.space, revision).await;
        let replies = tokio::task::spawn_blocking(|| waiting.map(|mut it| it.receive()));
        assert_eq!(replies.await.expect("replies"), ["0", "0"]);
        assert!(
            !is_running(&self.space, revision).await,
            "a locked key was written"
        );
        has_outlasted
    }

    /// Restores the first backup that a member grants.
    async fn back_up(&self, revision: Revision, member: usize) -> bool {
        let has_outlasted = is_running(&self.space, revision).await;
        let backup = wait_for("the backup opens", async || {
            let address = self.cluster.address(member);
            let opened = Backup::open(&self.client, address, Consistency::STALE, DEFAULT_TIMEOUT);
            opened.await.inspect_err(assert_transient).ok()
        });
        let (mut bytes, file) = (Vec::new(), self.cluster.directory().join("backup"));
        backup.await.write_to(&mut bytes).await.expect("backup");
        fs::write(&file, bytes).expect("file");
        let mut restored = Cluster::prepare(1, &[]);
        fs::create_dir_all(restored.member(0).data()).expect("directory");
        restored.member(0).restore(&file);
        has_keys(&restored.started().await, 0).await;
        has_outlasted
    }
}

async fn save_snapshot(cluster: &Cluster, index: usize) {
    let client = cluster.client_of(index).await;
    let saved = client.trigger_snapshot_of(cluster.address(index), DEFAULT_TIMEOUT);
    saved.await.expect("snapshot");
}

/// Returns whether a member has all keys with their values. Otherwise it must have none.
async fn has_keys(cluster: &Cluster, index: usize) -> bool {
    let mut found = cluster.replica(index, NAMESPACE).await;
    found.retain(|key, _| key.starts_with(PREFIX.as_bytes()));
    let all = (0..KEYS).map(|it| (Bytes::from(key(it)), Bytes::from(value(it))));
    let count = found.len();
    assert!(
        count == 0 || all.eq(found),
        "member {index} has {count} keys, or wrong values"
    );
    count > 0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: a long fault scenario"]
async fn s18_large_changes_stay_atomic() {
    use Fault::{KillAll, KillLeader, OtherWrites, Snapshot};
    let mut scene = Scene::start().await;
    for fault in [OtherWrites, Fault::Backup, KillLeader, KillAll, Snapshot] {
        let (mut delays, mut is_hit) = (DELAYS_MS.into_iter(), [false; 2]);
        while is_hit != [true; 2] {
            let delay = delays.next().expect("a change that outlasts its fault");
            for (is_hit, kind) in is_hit.iter_mut().zip([EventKind::Delete, EventKind::Put]) {
                *is_hit |= scene
                    .change(kind, fault, Duration::from_millis(delay))
                    .await;
            }
        }
    }
    assert!(scene.space.get("leased").await.expect("get").is_some());
    assert!(
        scene.observers.try_join_next().is_none(),
        "an observer has failed"
    );
}
