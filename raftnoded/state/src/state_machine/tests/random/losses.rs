//! An undo loses no value that was live, unless its preview names that key as deleted and no move is involved.
//!
//! Random clients write, move and renew values and lists in two namespaces, and undo that with all rights or with a few.
//! The model gives each value and each job its own number. It also gives each key an identity, which stays with it
//! through writes and moves.

use std::collections::BTreeSet;

use common::protocol::{End, Mutation, Newer, OnCollection, Revert, Reverted};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::*;
use crate::state_machine::tests::{
    collections::together,
    large_change::SPACE,
    moves::{OTHER, mv, name, of_key, set, touch},
};

type Name = &'static str;

const KEYS: [Name; 6] = ["t/a", "t/b", "t/c", "s/a", "other:t/a", "other:s/a"];

/// The tenant may use the keys below `t/`.
const GRANTS: [&str; 2] = ["write:default/t/", "write:other/t/"];

fn is_tenants(name: &KeyName) -> bool {
    name.key.starts_with(b"t/")
}

/// The contents of a key: one value, or the jobs of a list.
#[derive(Clone, Debug, PartialEq)]
struct Contents {
    is_list: bool,
    numbers: Vec<u64>,
}

/// The identity and the contents of each key.
type State = BTreeMap<Name, (u64, Contents)>;

struct Game {
    store: Store,
    random: StdRng,
    tenant: Author,
    current: State,
    /// By revision.
    past: Vec<State>,
    /// The revisions of one step of a client. Only those are one change of each key.
    single: BTreeSet<u64>,
    /// The revisions in the middle of a large undo. The names that it has not locked change at those.
    halfway: BTreeSet<u64>,
    next_number: u64,
    /// The numbers that were ever under a key of the tenant.
    known_to_tenant: BTreeSet<u64>,
    /// The number of keys that have moved back, and that of those which could not.
    seen: (usize, usize),
}

impl Game {
    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    fn key(&mut self) -> Name {
        KEYS.choose(&mut self.random).unwrap()
    }

    fn read(&self, key: Name) -> Option<Contents> {
        let (KeyName { namespace, key }, state) = (name(key), &**self.store.engine());
        let entry = get_many(state, &[Get::new(&namespace, key.clone())], 0, 0)
            .unwrap()
            .remove(0)?;
        let parse = |text: &[u8]| str::from_utf8(text).unwrap().parse().unwrap();

        let numbers = match entry.collection() {
            Some(_) => {
                let page = read_elements(state, &ReadElements::new(namespace, key), 0).unwrap();
                page.elements.iter().map(|job| parse(job.name())).collect()
            }
            None => vec![parse(&entry.value)],
        };
        let is_list = entry.collection().is_some();
        Some(Contents { is_list, numbers })
    }

    /// Copies the model for each new revision.
    fn note(&mut self) {
        for (key, (_, contents)) in &self.current {
            if is_tenants(&name(key)) {
                self.known_to_tenant.extend(&contents.numbers);
            }
        }
        self.past
            .resize(self.store.index as usize + 1, self.current.clone());
    }

    /// Applies a random step to the model, and returns it.
    fn any_step(&mut self) -> Step {
        let (key, other, number) = (self.key(), self.key(), self.number());
        let step = match self.random.random_range(0..12) {
            0..3 => {
                let identity = self
                    .current
                    .get(key)
                    .map_or(number, |(identity, _)| *identity);
                let (is_list, numbers) = (false, vec![number]);
                self.current
                    .insert(key, (identity, Contents { is_list, numbers }));
                set(key, &number.to_string())
            }
            3 | 4 => self.push(key, number),
            5 => {
                self.current.remove(key);
                let KeyName { namespace, key } = name(key);
                Step::Delete(Delete::new(namespace, vec![key]))
            }
            6..10 if key != other => {
                if let Some(moved) = self.current.remove(key) {
                    self.current.insert(other, moved);
                }
                mv(key, other)
            }
            _ => touch(key, *[10, 1_000_000].choose(&mut self.random).unwrap()),
        };

        // Even a state within a pipeline counts as stored.
        self.note();
        step
    }

    fn push(&mut self, key: Name, number: u64) -> Step {
        let (is_list, numbers) = (true, Vec::new());
        let (_, list) = self
            .current
            .entry(key)
            .or_insert((number, Contents { is_list, numbers }));
        list.numbers.extend(list.is_list.then_some(number));

        let KeyName { namespace, key } = name(key);
        Step::Mutate(Box::new(OnCollection {
            namespace,
            key,
            kind: CollectionKind::List,
            operation: Mutation::Push {
                end: End::Back,
                values: vec![number.to_string().into()],
                only_existing: false,
            },
        }))
    }

    fn write(&mut self) {
        let count = *[1, 1, 1, 3].choose(&mut self.random).unwrap();
        let steps = (0..count).map(|_| self.any_step()).collect();
        self.store.apply(&[together(steps)]);

        self.single.extend((count == 1).then_some(self.store.index));
        for key in KEYS {
            assert_eq!(
                self.read(key),
                self.current.get(key).map(|(_, contents)| contents.clone())
            );
        }
    }

    fn wait(&mut self) {
        self.store.now += 11;
        self.store.apply(&[expire(100)]);

        let expired = Vec::from_iter(KEYS.into_iter().filter(|key| self.read(key).is_none()));
        self.current.retain(|key, _| !expired.contains(key));
    }

    fn any_undo(&mut self) -> Revert {
        let revision = self.store.index - self.random.random_range(0..4);
        let moment = Moment::from(revision - 1);
        let changes = *[
            Reverted::Latest,
            Reverted::Revision(revision),
            Reverted::RevisionBeside(revision, Newer::Merge),
            Reverted::After(moment),
            Reverted::After(moment),
            Reverted::AfterBeside(moment, Newer::Keep),
        ]
        .choose(&mut self.random)
        .unwrap();

        let mut undo = of_key(self.key(), changes);
        if let length @ (0 | 2) = self.random.random_range(0..3) {
            undo.target = WatchTarget::Prefix(undo.target.keys.prefix().slice(..length)).into();
        }
        undo
    }

    fn undo(&mut self) {
        let undo = self.any_undo();
        let by_tenant = undo.target.keys.prefix().starts_with(b"t/") && self.random.random();
        let author = if by_tenant {
            self.tenant
        } else {
            Author::default()
        };
        let Ok(preview) = self.store.preview(&undo, author) else {
            return;
        };
        let first = self.store.index + 1;

        self.store.max_small_keys = *[0, 100].choose(&mut self.random).unwrap();
        let outcome = match self.store.submit_as(author, &undo).unwrap() {
            Outcome::Started(revision) => self.store.finish_large(revision).unwrap(),
            outcome => outcome,
        };
        self.halfway.extend(first..self.store.index);

        let mut expected = preview.effects.clone();
        expected.revision += 1;
        assert_eq!(outcome, Outcome::Undone(Box::new(expected)));
        invariants::check(&**self.store.engine());

        let after = BTreeMap::from_iter(
            KEYS.into_iter()
                .filter_map(|key| Some((key, self.read(key)?))),
        );
        self.check_losses(&undo, &preview, &after);
        self.check_rollback(&undo, &preview, &after);
        if by_tenant {
            self.check_rights(&preview, &after);
        }
        self.follow(&preview, after);
    }

    fn state_at(&self, revision: u64) -> Option<&State> {
        (!self.halfway.contains(&revision)).then(|| &self.past[revision as usize])
    }

    fn check_losses(&self, undo: &Revert, preview: &UndoPreview, after: &BTreeMap<Name, Contents>) {
        let live = Vec::from_iter(after.values().flat_map(|contents| &contents.numbers));
        let jobs = after.values().filter(|contents| contents.is_list);
        let jobs = Vec::from_iter(jobs.flat_map(|list| &list.numbers));
        assert_eq!(
            BTreeSet::from_iter(&jobs).len(),
            jobs.len(),
            "a job exists twice"
        );

        // The model lacks the states within a revision, to which the undo of one change may return.
        let undone = preview.effects.undone;
        let is_one_change =
            undo.changes == Reverted::Latest && matches!(undo.target.keys, WatchTarget::Key(_));
        let start = match undo.changes {
            Reverted::After(_) | Reverted::AfterBeside(..) => self.state_at(undone),
            _ if is_one_change && !self.single.contains(&undone) => None,
            _ => self.state_at(undone - 1),
        };

        for (key, (identity, contents)) in &self.current {
            if contents.numbers.iter().all(|number| live.contains(&number)) {
                continue;
            }
            let context = format!("{key} in {:?}, by {undo:?}: {preview:?}", self.current);

            let KeyName {
                namespace,
                key: bytes,
            } = name(key);
            let is_named = |effect| preview.effects.keys.contains(&(bytes.clone(), effect));
            let is_named = is_named(UndoEffect::Delete) || is_named(UndoEffect::Revert);
            assert!(
                namespace == undo.namespace && is_named,
                "a silent loss of {context}"
            );

            // A key that has moved is back, with the contents that it had. Those may have moved back even further.
            let origin = start
                .into_iter()
                .flatten()
                .find(|(_, (own, _))| own == identity);
            if let Some((old_name, (_, former))) = origin
                && old_name != key
            {
                assert_eq!(
                    after.get(old_name),
                    Some(former),
                    "the loss of the moved key {context}"
                );
            }
        }
    }

    /// Checks that a rollback gives each key that it does not skip the contents of its moment.
    fn check_rollback(
        &self,
        undo: &Revert,
        preview: &UndoPreview,
        after: &BTreeMap<Name, Contents>,
    ) {
        let effects = &preview.effects;
        let (Some(state), Reverted::After(_)) = (self.state_at(effects.undone), undo.changes)
        else {
            return;
        };

        for key in KEYS {
            let KeyName {
                namespace,
                key: bytes,
            } = name(key);
            let is_skipped = effects
                .keys
                .iter()
                .any(|(own, effect)| *own == bytes && effect.is_skip());
            if namespace == undo.namespace && undo.target.has_key(&bytes) && !is_skipped {
                let former = state.get(key).map(|(_, contents)| contents);
                assert_eq!(after.get(key), former, "{key}, by {undo:?}: {preview:?}");
            }
        }
    }

    fn check_rights(&self, preview: &UndoPreview, after: &BTreeMap<Name, Contents>) {
        for key in KEYS {
            let (before, after) = (
                self.current.get(key).map(|(_, contents)| contents),
                after.get(key),
            );
            match is_tenants(&name(key)) {
                true => {
                    let mut numbers = after.into_iter().flat_map(|contents| &contents.numbers);
                    assert!(
                        numbers.all(|number| self.known_to_tenant.contains(number)),
                        "{key}"
                    );
                }
                false => assert_eq!(after, before, "{key}"),
            }
        }
        assert!(!format!("{preview:?}").contains("s/a"), "{preview:?}");
    }

    /// Applies the result of an undo to the model.
    fn follow(&mut self, preview: &UndoPreview, after: BTreeMap<Name, Contents>) {
        let key_of = |wanted: &KeyName| KEYS.into_iter().find(|key| name(key) == *wanted).unwrap();
        for note in &preview.notes {
            if let UndoNote::MovesBack { from, to } = note {
                let moved = self.current.remove(key_of(from)).unwrap();
                assert_eq!(after.get(key_of(to)), Some(&moved.1));
                self.current.insert(key_of(to), moved);
                self.seen.0 += 1;
            }
            self.seen.1 += usize::from(matches!(note, UndoNote::CannotMoveBack { .. }));
        }

        // Any other change is a write like that of a client.
        let before = std::mem::take(&mut self.current);
        for (key, contents) in after {
            let identity = before
                .get(key)
                .map_or_else(|| self.number(), |(identity, _)| *identity);
            self.current.insert(key, (identity, contents));
        }
    }
}

#[test]
fn an_undo_loses_no_live_value_and_reveals_none() {
    let stores = (0..300).map(|_| Store::new(TestEngine::memory()));
    let (mut moved_back, mut held) = (0, 0);

    for (seed, mut store) in (0..).zip(stores.chain(Store::on_every_engine())) {
        println!("seed {seed}");
        store.apply(&[raise(5), create(OTHER), create(SPACE), expire(1)]);
        let mut game = Game {
            tenant: store.add_user(&GRANTS),
            store,
            random: StdRng::seed_from_u64(seed),
            current: State::new(),
            past: Vec::new(),
            single: BTreeSet::new(),
            halfway: BTreeSet::new(),
            next_number: 0,
            known_to_tenant: BTreeSet::new(),
            seen: (0, 0),
        };

        for _ in 0..80 {
            game.note();
            match game.random.random_range(0..12) {
                0 => game.wait(),
                1..5 => game.undo(),
                _ => game.write(),
            }
        }
        (moved_back, held) = (moved_back + game.seen.0, held + game.seen.1);
    }
    assert!(
        moved_back > 300 && held > 50,
        "{moved_back} keys moved back, and {held} were held"
    );
}
