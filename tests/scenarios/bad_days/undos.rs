//! Nothing vanishes in an undo. An undo that was offered works, and a dry run agrees with the real run.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use common::{
    Error, ErrorCode,
    client::{Namespace, UndoRequest},
    types::{Put, Revision, Run, Step, UndoReply},
};
use futures::TryStreamExt;
use rand::{
    RngExt,
    seq::{IndexedRandom, SliceRandom},
};

use super::{
    conditions::Condition,
    world::{MAX_VALUE, OTHER, Redis, SHOP, World},
};
use crate::harness::{cluster::Cluster, seed};

/// The prefix of so many keys that their delete and its undo run in pieces.
const BULK: &str = "a:bulk/";
const BULK_KEYS: usize = 2100;

/// The keys that take turns as lists and as plain values.
const KEYS: [&str; 5] = ["a:k0", "a:k1", "a:k2", "a:k3", "a:k4"];

/// The elements of the lists.
const ELEMENTS: [&str; 4] = ["e0", "e1", "e2", "e3"];

/// The value of each key, or `None` for a list.
type State = BTreeMap<Bytes, Option<Bytes>>;

#[derive(Clone, Copy, Debug)]
enum Action {
    Change,
    Move,
    DeleteBulk,
    UndoKey,
    UndoRevision,
    UndoTo,
    Diff,
}

/// Stores the data, before the condition begins.
pub(super) async fn prepare(world: &World) {
    let keys = (0..BULK_KEYS).map(|it| format!("{BULK}{it}"));
    let puts = keys.map(|key| Step::Put(Put::new(SHOP, key.clone(), format!("{key:90}"))));
    let run = Run {
        steps: puts.collect(),
        all_or_none: true,
        ..Run::default()
    };
    world.admin.write(run).await.expect("bulk");
    let mut redis = world.redis().await;
    for (key, elements) in KEYS.iter().zip(ELEMENTS.chunks(2)) {
        assert_eq!(
            redis
                .run(&format!("RPUSH {key} {}", elements.join(" ")))
                .await,
            "2"
        );
    }
    assert_eq!(redis.run("SET a:k2 text").await, "OK");
}

pub(super) async fn nothing_vanishes(world: &mut World, condition: Condition) {
    use Action::*;
    let mut day = Day {
        space: world.client().namespace(SHOP),
        redis: world.redis().await,
        states: Vec::new(),
        is_full: matches!(condition, Condition::MemoryFull | Condition::DiskFull),
        has_quota: matches!(condition, Condition::QuotaOnKeys | Condition::QuotaOnBytes),
        world,
    };
    day.record().await;
    let mut actions = [
        Change,
        Change,
        Move,
        Move,
        DeleteBulk,
        UndoKey,
        UndoRevision,
        UndoTo,
        Diff,
    ]
    .repeat(2);
    actions.shuffle(&mut day.world.rng);
    for action in actions {
        condition.renew(day.world).await;
        day.act(action).await;
        assert_eq!(day.elements().await, ELEMENTS, "after {action:?}");
    }
    day.diff(0).await;
    day.undo_to(0).await;
    assert_eq!(day.elements().await, ELEMENTS, "after the undo of all");
}

struct Day<'a> {
    world: &'a mut World,
    space: Namespace,
    redis: Redis,
    /// The state after each write. The last one is current.
    states: Vec<(Revision, State)>,
    /// Whether the history may drop changes.
    is_full: bool,
    has_quota: bool,
}

impl Day<'_> {
    fn current(&self) -> &State {
        &self.states[self.states.len() - 1].1
    }

    async fn record(&mut self) {
        let entries = self.space.list("a:").entries();
        let state = entries.map_ok(|it| {
            (
                it.key.clone(),
                it.collection().is_none().then_some(it.value),
            )
        });
        let state = state.try_collect().await.expect("list");
        let revision = self.world.admin.revision().await.expect("revision");
        self.states.push((revision, state));
    }

    fn keys(&self, are_lists: bool) -> Vec<&'static str> {
        let is_list = |key: &str| self.current().get(key.as_bytes()) == Some(&None);
        KEYS.into_iter()
            .filter(|key| is_list(key) == are_lists)
            .collect()
    }

    async fn elements(&mut self) -> Vec<String> {
        let mut found = Vec::new();
        for key in self.keys(true) {
            let list = self.redis.run(&format!("LRANGE {key} 0 -1")).await;
            found.extend(list.trim_matches(['[', ']']).split(' ').map(str::to_owned));
        }
        found.sort();
        found
    }

    async fn act(&mut self, action: Action) {
        let choices = [self.keys(true), self.keys(false), KEYS.to_vec()];
        let rng = &mut self.world.rng;
        let [list, plain, any] = choices.map(|it| *it.choose(rng).expect("key"));
        let (past, coin) = (rng.random_range(0..self.states.len()), rng.random());
        let words = match action {
            Action::Change if coin => format!("SET {plain} v{past}"),
            Action::Change => format!("DEL {plain}"),
            Action::Move if coin => format!("RENAME {list} {plain}"),
            Action::Move => format!("LMOVE {list} {any} LEFT RIGHT"),
            Action::DeleteBulk => return self.delete_bulk(coin).await,
            Action::UndoKey => return drop(self.undo(self.space.undo(any)).await),
            Action::UndoRevision => return drop(self.undo(self.space.undo_prefix("a:")).await),
            Action::UndoTo => return self.undo_to(past).await,
            Action::Diff => return self.diff(past).await,
        };
        // The condition may refuse it.
        self.redis.run(&words).await;
        self.record().await;
    }

    /// A delete works under each condition, and says before whether the history will keep it.
    async fn delete_bulk(&mut self, is_undone: bool) {
        let before = self.current().clone();
        let preview = self
            .space
            .preview_delete_prefix(BULK)
            .await
            .expect("preview");
        let deleted = self.space.delete_prefix(BULK).await.expect("delete");
        self.record().await;
        let gone = (before.len() - self.current().len()) as u64;
        assert_eq!([preview.keys, deleted.deleted], [gone; 2]);
        assert!(
            self.is_full || preview.irreversible.is_none(),
            "{preview:?}"
        );
        if gone > 0 && preview.irreversible.is_none() && (is_undone || self.is_full) {
            match self
                .undo(self.space.undo_prefix(BULK).revision(deleted.revision))
                .await
            {
                Ok(_) => assert!(*self.current() == before, "the undo restores other values"),
                Err(error) => assert_eq!(error.code(), ErrorCode::QuotaExceeded, "{error}"),
            }
        }
    }

    /// Runs an undo after its dry run, and compares the two.
    async fn undo(&mut self, undo: UndoRequest) -> Result<UndoReply, Error> {
        let before = self.current().clone();
        let preview = undo.preview().await;
        let result = match &preview {
            Ok(preview) => undo.unless_changed_since(preview.effects.revision).await,
            Err(_) => undo.await,
        };
        self.record().await;
        match (preview, &result) {
            (Ok(mut preview), Ok(reply)) => {
                preview.effects.revision = reply.revision;
                assert_eq!(preview.effects, *reply, "the dry run differs");
            }
            (Ok(preview), Err(error)) => {
                assert!(preview.is_at_risk, "an offered undo fails: {error}")
            }
            (Err(dry), Ok(_)) => panic!("only the dry run fails: {dry}"),
            (Err(dry), Err(real)) => assert!(
                self.is_full || dry.code() == real.code(),
                "{dry}, but {real}"
            ),
        }
        if let Err(error) = &result {
            assert!(*self.current() == before, "a refusal changes keys: {error}");
            assert!(
                self.explains(error)
                    || matches!(
                        error,
                        Error::ChangeNotFound { .. } | Error::ValueNotKept { .. }
                    ),
                "{error}"
            );
        }
        result
    }

    /// Returns whether the condition explains an error.
    fn explains(&self, error: &Error) -> bool {
        let code = error.code();
        (self.is_full && matches!(code, ErrorCode::ReadOnly | ErrorCode::Compacted))
            || (self.has_quota && code == ErrorCode::QuotaExceeded)
    }

    /// Each key is as it was, or the reply names it.
    async fn undo_to(&mut self, past: usize) {
        let undo = self.space.undo_prefix("a:").to(self.states[past].0);
        let reply = match self.undo(undo).await {
            Ok(reply) => reply,
            Err(error) => return assert!(self.explains(&error), "{error}"),
        };
        for (key, sides) in self.changed_since(past) {
            let is_named = reply.keys.iter().any(|it| it.0 == key && it.1.is_skip());
            assert!(
                is_named && sides.contains(&Some(None)),
                "{key:?} is not restored: {sides:?}"
            );
        }
    }

    async fn diff(&self, past: usize) {
        let diff = self.space.diff("a:", self.states[past].0).with_values();
        let sides = diff.differences().map_ok(|it| {
            let sides = [it.before, it.after];
            (
                it.key,
                sides.map(|side| side.map(|it| (!it.lacks_value).then_some(it.value))),
            )
        });
        let mut found: Vec<_> = match sides.try_collect().await {
            Ok(found) => found,
            Err(error) => return assert!(self.explains(&error), "{error}"),
        };
        // A state does not have the elements of a list.
        found.retain(|(_, sides)| *sides != [Some(None), Some(None)]);
        assert_eq!(found, self.changed_since(past), "the diff is wrong");
    }

    fn changed_since(&self, past: usize) -> Vec<(Bytes, Sides)> {
        let states = [&self.states[past].1, self.current()];
        let keys: BTreeSet<_> = states.into_iter().flat_map(State::keys).collect();
        let sides = keys
            .into_iter()
            .map(|key| (key.clone(), states.map(|it| it.get(key).cloned())));
        sides
            .filter(|(_, [before, after])| before != after)
            .collect()
    }
}

/// What an earlier and a later [`State`] have for a key.
type Sides = [Option<Option<Bytes>>; 2];

async fn an_offered_undo_works_after_the_memory_has_nearly_filled() {
    let world = World::start(seed()).await;
    let [space, other] = [SHOP, OTHER].map(|name| world.admin.namespace(name));
    // Small histories are never trimmed for memory.
    for number in 0..16 {
        space
            .put(number.to_string(), vec![1; MAX_VALUE])
            .await
            .expect("put");
    }
    let deleted = space.delete_prefix("").await.expect("delete");
    let undo = space.undo_prefix("").revision(deleted.revision);
    assert!(!undo.preview().await.expect("preview").is_at_risk);
    for number in 0.. {
        other
            .put(number.to_string(), vec![0; MAX_VALUE])
            .await
            .expect("put");
        let preview = other.preview_delete_prefix("").await.expect("preview");
        if preview.irreversible.is_some() {
            assert!(number > 100, "the memory is not nearly full: {preview:?}");
            break;
        }
    }
    // The time is simulated. The leader must not trim, so there is no condition to wait for.
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(undo.await.expect("undo").restored, 16);
}

simulated!(an_offered_undo_works_after_the_memory_has_nearly_filled);

async fn a_low_disk_keeps_a_delete_of_many_small_keys() {
    // The simulated disk has 100 GiB.
    let cluster = Cluster::single(&["--disk-reserve", "60GiB"]).await;
    let alarms = cluster.status(0).await.expect("status").alarms.concat();
    assert!(alarms.contains("disk space is low"), "{alarms}");
    let client = cluster.client().await;
    let puts = (0..BULK_KEYS).map(|it| Step::Put(Put::new(SHOP, format!("{BULK}{it}"), "v")));
    let run = Run {
        steps: puts.collect(),
        ..Run::default()
    };
    client.write(run).await.expect("bulk");
    let space = client.namespace(SHOP);
    space.delete_prefix(BULK).await.expect("delete");
    let undone = space.undo_prefix(BULK).await.expect("undo");
    assert_eq!(undone.restored, BULK_KEYS as u64);
}

simulated!(a_low_disk_keeps_a_delete_of_many_small_keys);
