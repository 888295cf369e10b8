//! Differences and undos to a moment must agree with a model at every revision.
//!
//! The model keeps a copy of the namespace for each revision. Deletes and undos also run as large changes, between
//! other writes.

use std::collections::BTreeSet;

use common::{
    Error,
    protocol::{Diff, End, Mutation, PurgeHistory, Reverted},
};
use proptest::{
    collection::vec,
    option,
    sample::{Index, select},
};

use super::*;
use crate::state_machine::tests::{
    collections::{elements, mutate},
    large_change::{SPACE, delete_prefix, revert},
};

type Name = &'static str;

const KEYS: [Name; 5] = ["a/1", "a/2", "a/3", "b/1", "b/2"];
const PREFIXES: [Name; 3] = ["", "a/", "b/"];

/// A command in a pipeline.
#[derive(Debug, Clone, Copy)]
enum Write {
    Put(Name, u8, Option<u64>),
    Touch(Name, Option<u64>),
    Delete(Name),
    Rename(Name, Name),
    Push(Name),
    Move(Name, Name),
}

#[derive(Debug, Clone)]
enum Turn {
    Pipeline(Vec<Write>),
    Wait(u64),
    Purge(Name),
    /// Deletes a prefix or takes it back to a revision. With writes, it is a large change, and they run between
    /// its pieces.
    Large(Name, Option<Index>, Option<Vec<Write>>),
}

fn any_write() -> impl Strategy<Value = Write> {
    let (key, ttl) = (|| select(&KEYS[..]), || option::weighted(0.3, 1..30u64));
    prop_oneof![
        10 => (key(), 0..4u8, ttl()).prop_map(|(key, value, ttl)| Write::Put(key, value, ttl)),
        2 => (key(), option::of(1..30u64)).prop_map(|(key, ttl)| Write::Touch(key, ttl)),
        2 => key().prop_map(Write::Delete),
        2 => (key(), key()).prop_map(|(from, to)| Write::Rename(from, to)),
        2 => key().prop_map(Write::Push),
        2 => (key(), key()).prop_map(|(from, to)| Write::Move(from, to)),
    ]
}

fn any_turn() -> impl Strategy<Value = Turn> {
    let large = (
        select(&PREFIXES[..]),
        option::weighted(0.8, any::<Index>()),
        option::weighted(0.7, vec(any_write(), 0..3)),
    );
    prop_oneof![
        12 => vec(any_write(), 1..5).prop_map(Turn::Pipeline),
        3 => (1..20u64).prop_map(Turn::Wait),
        1 => select(&KEYS[..]).prop_map(Turn::Purge),
        8 => large.prop_map(|(prefix, to, writes)| Turn::Large(prefix, to, writes)),
    ]
}

#[derive(Debug, Clone, PartialEq)]
enum Content {
    Value(Bytes),
    List(usize),
    Purged,
}

/// One write of a key.
#[derive(Debug, Clone)]
struct Version {
    content: Content,
    /// A history does not record a new TTL, so this changes in place.
    end: Option<u64>,
}

impl Version {
    fn value(&self) -> Option<Bytes> {
        match &self.content {
            Content::Value(value) => Some(value.clone()),
            _ => None,
        }
    }
}

/// The number of each key's version.
type State = BTreeMap<Name, usize>;

#[derive(Clone, Default)]
struct Copies {
    versions: Vec<Version>,
    current: State,
    /// By revision.
    past: Vec<State>,
    now: u64,
}

impl Copies {
    fn get(&self, key: Name) -> Option<Version> {
        Some(self.versions[*self.current.get(key)?].clone())
    }

    fn set(&mut self, key: Name, content: Content, end: Option<u64>) {
        self.current.insert(key, self.versions.len());
        self.versions.push(Version { content, end });
    }

    /// Returns the length of a list, unless the key has a value.
    fn length(&self, key: Name) -> Option<usize> {
        match self.get(key).map(|it| it.content) {
            None => Some(0),
            Some(Content::List(length)) => Some(length),
            Some(_) => None,
        }
    }

    fn resize(&mut self, key: Name, length: usize) {
        self.set(
            key,
            Content::List(length),
            self.get(key).and_then(|it| it.end),
        );
        self.current.retain(|other, _| *other != key || length > 0);
    }

    /// Applies a write, and returns its step.
    fn write(&mut self, write: Write) -> Step {
        let (now, namespace) = (self.now, SPACE.to_owned());
        let lifetime = |ttl: Option<u64>| ttl.map_or(Lifetime::Forever, |it| Lifetime::Ttl(ms(it)));
        match write {
            Write::Put(key, number, ttl) => {
                // Long values fill several chunks.
                let value = Bytes::from(vec![number; usize::from(number) * 500]);
                self.set(key, Content::Value(value.clone()), ttl.map(|it| now + it));
                Step::Put(Put {
                    lifetime: lifetime(ttl),
                    ..Put::new(SPACE, key, value)
                })
            }
            Write::Touch(key, ttl) => {
                if let Some(version) = self.current.get(key) {
                    self.versions[*version].end = ttl.map(|it| now + it);
                }
                Step::Touch(Touch {
                    namespace,
                    key: key.into(),
                    lifetime: lifetime(ttl),
                    when: TouchWhen::Always,
                })
            }
            Write::Delete(key) => {
                self.current.remove(key);
                Step::Delete(Delete::new(SPACE, vec![key.into()]))
            }
            Write::Rename(from, to) | Write::Move(from, to) if from == to => {
                Step::Get(Get::new(SPACE, from))
            }
            Write::Rename(from, to) => {
                if let Some(moved) = self.get(from) {
                    self.current.remove(from);
                    self.set(to, moved.content, moved.end);
                }
                Step::Rename(Rename {
                    namespace,
                    from: from.into(),
                    to: to.into(),
                    condition: None,
                })
            }
            Write::Push(key) => {
                if let Some(length) = self.length(key) {
                    self.resize(key, length + 1);
                }
                let push = Mutation::Push {
                    end: End::Back,
                    values: vec!["job".into()],
                    only_existing: false,
                };
                mutate(key, CollectionKind::List, push)
            }
            Write::Move(from, to) => {
                if let (Some(source @ 1..), Some(target)) = (self.length(from), self.length(to)) {
                    self.resize(from, source - 1);
                    self.resize(to, target + 1);
                }
                let operation = Mutation::Move {
                    from: End::Front,
                    to: to.into(),
                    onto: End::Back,
                };
                mutate(from, CollectionKind::List, operation)
            }
        }
    }

    /// Returns the keys with a prefix that have another version in a later state.
    fn changed(&self, prefix: Name, from: usize, to: usize) -> Vec<(Name, [Option<Version>; 2])> {
        let keys = KEYS.into_iter().filter(|key| key.starts_with(prefix));
        keys.map(|key| (key, [from, to].map(|revision| self.past[revision].get(key))))
            .filter(|(_, [before, after])| before != after)
            .map(|(key, sides)| (key, sides.map(|it| it.map(|it| self.versions[*it].clone()))))
            .collect()
    }

    fn undo(&mut self, prefix: Name, to: usize) -> Vec<(Bytes, UndoEffect)> {
        let mut effects = Vec::new();
        for (key, [then, now]) in self.changed(prefix, to, self.past.len() - 1) {
            let effect = match (then, now) {
                (None, None) => continue,
                (Some(then), Some(now))
                    if then.value().is_some()
                        && (&then.content, then.end) == (&now.content, now.end) =>
                {
                    continue;
                }
                (Some(then), _) if then.end.is_some_and(|end| end <= self.now) => {
                    UndoEffect::SkipExpired
                }
                (then, now) if then.iter().chain(&now).any(|it| it.value().is_none()) => {
                    UndoEffect::SkipNotKept
                }
                (None, Some(_)) => {
                    self.current.remove(key);
                    UndoEffect::Delete
                }
                (Some(then), now) => {
                    self.set(key, then.content, then.end);
                    now.map_or(UndoEffect::Recreate, |_| UndoEffect::Revert)
                }
            };
            effects.push((key.into(), effect));
        }
        effects
    }
}

struct Game {
    store: Store,
    model: Copies,
}

impl Game {
    /// Copies the model for each new revision.
    fn note(&mut self) {
        let Copies { past, current, .. } = &mut self.model;
        past.resize(self.store.index as usize + 1, current.clone());
    }

    fn pipeline(&mut self, writes: &[Write]) -> Result<(), Error> {
        let mut model = self.model.clone();
        let steps = writes.iter().map(|it| model.write(*it)).collect();
        let reply = self.store.submit(Command::Run(Run {
            steps,
            ..Run::default()
        }));
        if reply.is_ok() {
            self.model = model;
        }
        self.note();
        reply.map(drop)
    }

    /// Runs a command that the model has applied. Returns its outcome.
    fn large(&mut self, command: Command, prefix: Name, between: Option<&[Write]>) -> Outcome {
        self.store.max_small_keys = between.map_or(100, |_| 0);
        let outcome = self.store.submit(command).unwrap();
        self.note();
        let Outcome::Started(revision) = outcome else {
            return outcome;
        };
        let mut writes = between.unwrap_or_default().iter();
        loop {
            if let Some(write) = writes.next()
                && let Err(error) = self.pipeline(&[*write])
            {
                assert_eq!(error, Error::Locked { revision });
                assert!(
                    format!("{write:?}").contains(prefix),
                    "only its range is locked"
                );
                self.store.restore(&self.store.save()).unwrap();
            }
            let outcome = self.store.step_large(revision, 2);
            self.note();
            if let Some(outcome) = outcome {
                return outcome.unwrap();
            }
        }
    }

    fn undo(&mut self, prefix: Name, to: usize, between: Option<&[Write]>) {
        let request = revert(prefix, Reverted::After((to as u64).into()));
        let plan = preview_undo(&**self.store.engine(), &request, 0, 0, Shortage::default());
        let mut expected = plan.unwrap().preview.effects;
        assert_eq!(expected.keys, self.model.undo(prefix, to), "to {to}");
        expected.revision += 1;
        let outcome = self.large(Command::Revert(request), prefix, between);
        assert_eq!(outcome, Outcome::Undone(Box::new(expected)));
    }

    fn take(&mut self, turn: &Turn) {
        match turn {
            Turn::Pipeline(writes) => self.pipeline(writes).unwrap(),
            Turn::Wait(time) => {
                let Copies {
                    versions,
                    current,
                    now,
                    ..
                } = &mut self.model;
                *now += time;
                current.retain(|_, version| versions[*version].end.is_none_or(|end| end > *now));
                self.store.now = *now;
                self.store.apply(&[expire(100)]);
            }
            Turn::Purge(key) => {
                let Copies {
                    versions,
                    current,
                    past,
                    ..
                } = &mut self.model;
                for version in past.iter().filter_map(|state| state.get(key)) {
                    if current.get(key) != Some(version) {
                        versions[*version].content = Content::Purged;
                    }
                }
                let purge = PurgeHistory {
                    namespace: SPACE.to_owned(),
                    key: Some((*key).into()),
                };
                self.store.submit(Command::PurgeHistory(purge)).unwrap();
            }
            Turn::Large(prefix, Some(to), between) => {
                self.undo(prefix, to.index(self.model.past.len()), between.as_deref())
            }
            Turn::Large(prefix, None, between) => {
                let before = self.model.current.len();
                self.model.current.retain(|key, _| !key.starts_with(prefix));
                let deleted = (before - self.model.current.len()) as u64;
                let outcome = self.large(delete_prefix(prefix), prefix, between.as_deref());
                assert!(matches!(outcome, Outcome::Deleted(reply) if reply.deleted == deleted));
            }
        }
        self.note();
        self.check_current();
    }

    /// Compares the store with the model, and returns its contents.
    fn check_current(&self) -> [Option<(Content, Option<u64>)>; 5] {
        invariants::check(&**self.store.engine());
        KEYS.map(|key| {
            let mut entries =
                get_many(&**self.store.engine(), &[Get::new(SPACE, key)], 0, 0).unwrap();
            let found = entries.remove(0).map(|entry| {
                let content = match entry.collection() {
                    Some(_) => Content::List(elements(&self.store, key).len()),
                    None => Content::Value(entry.value),
                };
                (content, entry.ttl.map(|it| it.as_millis() as u64))
            });
            assert_eq!(
                found,
                self.model.get(key).map(|it| (it.content, it.end)),
                "{key}"
            );
            found
        })
    }

    fn check_diff(&self, prefix: Name, from: usize, to: usize) {
        let mut request = Diff {
            namespace: SPACE.to_owned(),
            target: WatchTarget::Prefix(prefix.into()).into(),
            from: (from as u64).into(),
            to: Some((to as u64).into()),
            with_values: true,
            limit: 2,
            page: None,
        };
        let mut found = Vec::new();
        loop {
            let page = diff(&**self.store.engine(), &request, 0, 0, 2000).unwrap();
            let value = |side: DiffEntry| (!side.lacks_value).then_some(side.value);
            found.extend(
                page.differences
                    .into_iter()
                    .map(|it| (it.key, [it.before.map(value), it.after.map(value)])),
            );
            request.page = page.next;
            if request.page.is_none() {
                break;
            }
        }
        let expected = self
            .model
            .changed(prefix, from, to)
            .into_iter()
            .map(|(key, sides)| {
                (
                    Bytes::from(key),
                    sides.map(|side| side.map(|it| it.value())),
                )
            })
            .filter(|(_, [before, after])| before != after || *before == Some(None));
        assert_eq!(found, Vec::from_iter(expected), "from {from} to {to}");
    }

    /// Checks the values that other reads take from the history, because a large change replaces them by references.
    fn check_past(&self, revision: usize) {
        let engine = &**self.store.engine();
        let past = Past::new(engine, SPACE, (revision as u64).into(), 0).unwrap();
        let (later, _) = events(
            engine,
            SPACE,
            KeyRange::ALL,
            Cursor::at(revision as u64 + 1),
            None,
            0,
            usize::MAX,
        )
        .unwrap();
        for (key, version) in &self.model.past[revision] {
            let Some(value) = self.model.versions[*version].value() else {
                continue;
            };
            assert_eq!(
                past.get(&Get::new(SPACE, *key), 0).unwrap().unwrap().value,
                value
            );
            let list = List {
                prefix: (*key).into(),
                ..List::default()
            };
            assert_eq!(
                past.list(&list, usize::MAX, 0).unwrap().page.entries[0].value,
                value
            );
            let next = later.iter().find(|(it, _)| it.key() == key.as_bytes());
            let previous = next.and_then(|(it, _)| it.read(true, false).unwrap().previous);
            assert!(previous.is_none_or(|it| it.value == value));
        }
    }
}

fn play(turns: &[Turn], mut store: Store) {
    store.apply(&[raise(2)]);
    let mut game = Game {
        store,
        model: Copies::default(),
    };
    game.note();
    turns.iter().for_each(|turn| game.take(turn));

    let (saved, contents, newest) = (
        game.store.save(),
        game.check_current(),
        game.store.index as usize,
    );
    for revision in 0..=newest {
        game.check_past(revision);
        for to in BTreeSet::from([newest.min(revision + 1), revision.midpoint(newest), newest]) {
            game.check_diff(PREFIXES[(newest - to) % 3], revision, to);
        }
        let mut copy = Game {
            store: Store::new(TestEngine::memory()),
            model: game.model.clone(),
        };
        copy.store.restore(&saved).unwrap();
        copy.store.now = game.store.now;
        let as_large = (revision % 2 == 0).then_some(&[][..]);
        copy.undo("", revision, as_large);
        copy.check_current();
        copy.undo("", newest, as_large);
        assert_eq!(copy.check_current(), contents, "an undo can be undone");
    }
}

proptest! {
    // Opening RocksDB takes its time.
    #![proptest_config(ProptestConfig { cases: 8, ..ProptestConfig::default() })]

    #[test]
    fn diff_and_undo_agree_with_the_model_on_every_engine(turns in vec(any_turn(), 1..30)) {
        Store::on_every_engine().into_iter().for_each(|store| play(&turns, store));
    }
}

proptest! {
    #[test]
    fn diff_and_undo_agree_with_the_model_at_every_revision(turns in vec(any_turn(), 1..40)) {
        play(&turns, Store::new(TestEngine::memory()));
    }
}
