//! An undo reverts whole actions and nothing else, while clients of all protocols write.
//!
//! The keys of an action are `WRITER/NUMBER/INDEX`. No other action writes them.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use ::redis::aio::MultiplexedConnection;
use bytes::Bytes;
use common::{
    Client,
    client::Namespace,
    types::{ChangeSelection, Consistency, Delete, Operation, Put, Revision, Txn, WatchTarget},
};
use futures::{TryStreamExt, future::join_all};
use hyper::Method;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde_json::json;

use crate::harness::{
    cluster::{Cluster, Http, contents},
    grpc::{Grpc, NAMESPACE, messages as etcd},
    seed,
};

/// The number of actions of each writer before the undos.
const ACTIONS: usize = 32;

/// The number of actions in a pipeline.
const DEPTH: usize = 4;

/// The number of undos of each kind in a namespace.
const ROUNDS: usize = 4;

type Keys = BTreeSet<String>;

/// A key with its values before and after an action.
struct Write {
    key: String,
    old: Option<&'static str>,
    new: Option<&'static str>,
}

struct Action {
    number: usize,
    writes: Vec<Write>,
    /// Whether Redis gets a script, if no single command does it all.
    is_script: bool,
}

impl Action {
    /// Draws an action. Those that run beside the undos only create keys.
    fn draw(writer: usize, number: usize, random: &mut StdRng) -> Self {
        let writes = (0..random.random_range(1..=3)).map(|index| {
            let exists = number < ACTIONS && random.random_bool(0.7);
            Write {
                key: format!("{writer}/{number}/{index}"),
                old: exists.then_some("old"),
                new: (!exists || random.random_bool(0.5)).then_some("new"),
            }
        });
        Self {
            number,
            writes: writes.collect(),
            is_script: random.random(),
        }
    }

    fn keys(&self) -> impl Iterator<Item = String> {
        self.writes.iter().map(|write| write.key.clone())
    }

    fn add_to(&self, pipeline: &mut ::redis::Pipeline) {
        let (writes, keys) = (&self.writes, Vec::from_iter(self.keys()));
        let deletes = writes.iter().filter(|write| write.new.is_none()).count();
        if deletes == writes.len() {
            pipeline.cmd("DEL").arg(keys);
        } else if deletes == 0 {
            pipeline.cmd(if keys.len() == 1 { "SET" } else { "MSET" });
            for write in writes {
                pipeline.arg(&write.key).arg(write.new);
            }
        } else if self.is_script {
            let script = "for i, key in ipairs(KEYS) do \
                if ARGV[i] == '' then redis.call('DEL', key) else redis.call('SET', key, ARGV[i]) end end";
            let values = Vec::from_iter(writes.iter().map(|it| it.new.unwrap_or_default()));
            pipeline.cmd("EVAL").arg(script).arg(keys.len());
            pipeline.arg(keys).arg(values);
        } else {
            pipeline.cmd("MULTI");
            for write in writes {
                let name = write.new.map_or("DEL", |_| "SET");
                pipeline.cmd(name).arg(&write.key).arg(write.new);
            }
            pipeline.cmd("EXEC");
        }
    }
}

enum Link {
    Native(Client),
    Http(Http),
    Redis(MultiplexedConnection),
    Etcd(Grpc),
}

impl Link {
    fn namespace(&self) -> &'static str {
        match self {
            Self::Etcd(_) => NAMESPACE,
            Self::Native(_) | Self::Http(_) | Self::Redis(_) => "default",
        }
    }

    /// Sends actions, which must succeed. Redis gets them in one pipeline.
    async fn send(&mut self, actions: &[Action]) {
        match self {
            Self::Native(client) => {
                for action in actions {
                    let mut txn = Txn::default();
                    for Write { key, new, .. } in &action.writes {
                        let key = Bytes::from(key.clone());
                        txn.then.push(match *new {
                            Some(value) => Operation::Put(Put::new("default", key, value)),
                            None => Operation::Delete(Delete::new("default", vec![key])),
                        });
                    }
                    client.write(txn).await.expect("transaction");
                }
            }
            Self::Http(http) => {
                for action in actions {
                    let then = action.writes.iter().map(|write| match write.new {
                        Some(value) => json!({"put": {"key": write.key, "value": value}}),
                        None => json!({"delete": {"key": write.key}}),
                    });
                    let txn = json!({"namespace": "default", "then": Vec::from_iter(then)});
                    let headers = [("content-type", "application/json")];
                    let sent = http.send(Method::POST, "/v1/txn", &headers, txn.to_string());
                    let response = sent.await.expect("response");
                    assert_eq!(response.status(), 200, "{response:?}");
                }
            }
            Self::Redis(connection) => {
                let mut pipeline = ::redis::pipe();
                for action in actions {
                    action.add_to(&mut pipeline);
                }
                pipeline.exec_async(connection).await.expect("pipeline");
            }
            Self::Etcd(grpc) => {
                for action in actions {
                    let then = action.writes.iter().map(|write| match write.new {
                        Some(value) => etcd::Put::new(write.key.clone(), value).into(),
                        None => etcd::Operation::from(etcd::Delete::key(write.key.clone())),
                    });
                    grpc.call(etcd::Txn::of(then)).await.expect("transaction");
                }
            }
        }
    }
}

/// Returns two clients of each protocol, and two more that share one connection to Redis.
async fn connect(cluster: &Cluster) -> Vec<Link> {
    let address = cluster.address(0);
    let redis = ::redis::Client::open(format!("redis://{address}")).expect("URL");
    // The default is too short for a busy machine.
    let config = ::redis::AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    let open = async || {
        let opened = redis.get_multiplexed_async_connection_with_config(&config);
        opened.await.expect("connection")
    };

    let (mut links, shared) = (Vec::new(), open().await);
    for _ in 0..2 {
        links.extend([
            Link::Native(cluster.client().await),
            Link::Http(Http::new(address)),
            Link::Redis(open().await),
            Link::Redis(shared.clone()),
            Link::Etcd(cluster.grpc(0)),
        ]);
    }
    links
}

struct Writer {
    link: Link,
    random: StdRng,
    actions: Vec<Action>,
}

impl Writer {
    /// Draws the first actions, and stores the values that they replace.
    async fn prepare(name: usize, mut link: Link, mut random: StdRng) -> Self {
        let actions = Vec::from_iter((0..ACTIONS).map(|it| Action::draw(name, it, &mut random)));
        let writes = actions.iter().flat_map(|action| &action.writes);
        let writes = writes.filter(|it| it.old.is_some()).map(|write| Write {
            key: write.key.clone(),
            old: None,
            new: write.old,
        });
        let setup = Action {
            number: 0,
            writes: writes.collect(),
            is_script: false,
        };
        link.send(&[setup]).await;
        Self {
            link,
            random,
            actions,
        }
    }

    async fn keep_writing(&mut self, name: usize, is_done: &Cell<bool>) {
        while !is_done.get() {
            let first = self.actions.len();
            let next = (first..first + DEPTH).map(|it| Action::draw(name, it, &mut self.random));
            self.actions.extend(next);
            self.link.send(&self.actions[first..]).await;
        }
    }
}

fn actions_in<'a>(writers: &'a [Writer], namespace: &str) -> Vec<&'a Action> {
    let own = writers.iter().filter(|it| it.link.namespace() == namespace);
    own.flat_map(|writer| &writer.actions).collect()
}

/// Returns the keys of each revision after `start`.
async fn revisions(space: &Namespace, start: Revision) -> BTreeMap<Revision, Keys> {
    let changes: Vec<_> = space
        .history("")
        .changes()
        .try_collect()
        .await
        .expect("history");
    let mut found = BTreeMap::<_, Keys>::new();
    for change in changes.iter().filter(|it| it.event.revision > start) {
        let key = String::from_utf8_lossy(&change.event.key).into_owned();
        found.entry(change.event.revision).or_default().insert(key);
    }
    found
}

/// Reverts random actions, each at most once. Returns the keys that each undo was to change, by its revision.
async fn undo_some(
    space: &Namespace,
    start: Revision,
    mut left: Vec<(Revision, Keys)>,
    random: &mut StdRng,
) -> BTreeMap<Revision, Keys> {
    let mut undos = BTreeMap::new();
    let mut numbers = Vec::from_iter(0..ACTIONS);
    numbers.shuffle(random);
    left.shuffle(random);

    // A pattern selects one action of each writer.
    let mut patterns = Vec::new();
    for number in &numbers[..ROUNDS] {
        let part = format!("/{number}/");
        let matching = left.extract_if(.., |(_, keys)| keys.iter().any(|it| it.contains(&part)));
        patterns.push((format!("*{part}*"), Vec::from_iter(matching)));
    }

    for (pattern, matching) in patterns {
        let one = left.split_off(left.len() - 1);
        let several = left.split_off(left.len() - random.random_range(2..=8));
        let all = ChangeSelection::from(WatchTarget::Prefix(Bytes::new()));
        let listed = all.of_revisions(several.iter().map(|it| it.0..=it.0));
        let by_pattern = ChangeSelection::matching([pattern]);
        for (undo, selected) in [
            (space.undo_prefix("").revision(one[0].0), one),
            (space.undo_of(listed), several),
            (space.undo_of(by_pattern).to(start), matching),
        ] {
            let keys = Keys::from_iter(selected.into_iter().flat_map(|(_, keys)| keys));
            let reply = undo.await.unwrap_or_else(|it| panic!("{keys:?}: {it}"));
            assert_eq!(
                reply.restored + reply.deleted,
                keys.len() as u64,
                "{keys:?}: {reply:?}"
            );
            assert!(undos.insert(reply.revision, keys).is_none());
        }
    }
    undos
}

/// Asserts that the revisions and the actions have the same sets of keys.
fn assert_one_revision_each(revisions: &BTreeMap<Revision, Keys>, actions: &[&Action]) {
    let mut left = BTreeSet::from_iter(actions.iter().map(|it| Keys::from_iter(it.keys())));
    for (revision, keys) in revisions {
        assert!(
            left.remove(keys),
            "revision {revision} is not one action: {keys:?}"
        );
    }
    assert!(left.is_empty(), "not in the history: {left:?}");
}

async fn an_undo_changes_only_the_keys_of_the_selected_actions(store: &str) {
    println!("seed {}", seed());
    let mut random = StdRng::seed_from_u64(seed());
    let cluster = Cluster::single(&["--store", store]).await.with_etcd().await;
    let client = cluster.client().await;
    let mut writers = Vec::new();
    for (name, link) in connect(&cluster).await.into_iter().enumerate() {
        writers.push(Writer::prepare(name, link, StdRng::from_rng(&mut random)).await);
    }

    let start = client.revision().await.expect("revision");
    join_all(writers.iter_mut().map(async |writer| {
        for actions in writer.actions.chunks(DEPTH) {
            writer.link.send(actions).await;
        }
    }))
    .await;

    for namespace in ["default", NAMESPACE] {
        let space = client.namespace(namespace);
        let mut first = revisions(&space, start).await;
        let actions = actions_in(&writers, namespace);
        assert_one_revision_each(&first, &actions);
        let early = actions.iter().filter(|action| action.number < ACTIONS);
        let early = Keys::from_iter(early.flat_map(|action| action.keys()));
        first.retain(|_, keys| keys.is_subset(&early));

        let is_done = Cell::new(false);
        let writing = writers.iter_mut().enumerate();
        let writing = writing.map(|(name, writer)| writer.keep_writing(name, &is_done));
        let (_, undos) = tokio::join!(join_all(writing), async {
            let undos = undo_some(&space, start, Vec::from_iter(first), &mut random).await;
            is_done.set(true);
            undos
        });

        let mut all = revisions(&space, start).await;
        for (revision, keys) in &undos {
            assert_eq!(all.remove(revision).as_ref(), Some(keys), "undo {revision}");
        }
        let actions = actions_in(&writers, namespace);
        assert_one_revision_each(&all, &actions);

        let undone = Keys::from_iter(undos.into_values().flatten());
        let direct = cluster.direct(0).await;
        let mut stored = contents(&direct, namespace, Consistency::Linearizable).await;
        for Write { key, old, new } in actions.iter().flat_map(|action| &action.writes) {
            let expected = if undone.contains(key) { old } else { new };
            assert_eq!(
                stored.remove(key.as_bytes()),
                expected.map(Bytes::from),
                "{key}"
            );
        }
        assert!(stored.is_empty(), "nobody wrote {stored:?}");
    }
}
on_both_stores!(an_undo_changes_only_the_keys_of_the_selected_actions);
