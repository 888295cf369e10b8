//! Random commands at feature level 1. Reads, lists and changes at every revision must agree with the events of
//! the model, across trims, purges, undos, snapshots and restarts.

use common::{
    Error,
    protocol::{ListChanges, PurgeHistory, SetHistory, Undo},
};
use proptest::{collection::vec, option, sample::Index};

use super::{drafts, *};
use crate::state_machine::commands::undo::compat::testing::plan_undo;

type Event = common::types::Event;

#[derive(Debug, Clone)]
enum Turn {
    Move(Move),
    Set(SetHistory),
    Trim(String, u64),
    Purge(PurgeHistory),
    /// Undoes the revision of an event, or the latest one.
    Undo(String, WatchTarget, Option<Index>),
}

fn any_turn() -> impl Strategy<Value = Turn> {
    let (name, key) = (drafts::name, drafts::key);
    // A chunk spans a few milliseconds with these ages.
    let age = prop_oneof![1 => Just(Change::Clear), 6 => (20..200u64).prop_map(|age| Change::Set(ms(age)))];
    let bytes = prop_oneof![Just(Change::Clear), (500..3000u64).prop_map(Change::Set)];
    let target = prop_oneof![
        key().prop_map(WatchTarget::Key),
        Just(WatchTarget::Prefix(Bytes::new()))
    ];
    prop_oneof![
        20 => drafts::any_move().prop_map(Turn::Move),
        3 => (name(), age, bytes).prop_map(|(namespace, max_age, max_bytes)| {
            Turn::Set(SetHistory { namespace, max_age, max_bytes })
        }),
        1 => (name(), 0..2u64).prop_map(|(name, bytes)| Turn::Trim(name, bytes)),
        1 => (name(), option::weighted(0.8, key()))
            .prop_map(|(namespace, key)| Turn::Purge(PurgeHistory { namespace, key })),
        6 => (name(), target, option::of(any::<Index>()))
            .prop_map(|(name, target, revision)| Turn::Undo(name, target, revision)),
    ]
}

/// The state of the histories in the model.
#[derive(Clone, Default)]
struct Known {
    /// The revision of the last purge of each key.
    purged: BTreeMap<(String, Bytes), u64>,
    /// The namespaces whose history may have lost changes.
    limited: Vec<String>,
}

struct Game {
    play: Play,
    /// Applies each log entry as its own batch.
    single: Store,
    known: Known,
    saved: Known,
}

impl Game {
    fn new(make: fn() -> Vec<Store>) -> Self {
        let mut game = Self {
            play: Play::new(make),
            single: Store::new(TestEngine::memory()),
            known: Known::default(),
            saved: Known::default(),
        };
        game.apply(raise(1)).unwrap();
        game.take(&Turn::Move(Move::Save));
        game
    }

    /// Applies what changes no entry.
    fn apply(&mut self, work: Work) -> Reply {
        let request = Request::new(self.play.now, work);
        self.play
            .model
            .apply(&Request::new(self.play.now, reclaim(0)))
            .unwrap();
        self.run(&[request]).remove(0)
    }

    fn run(&mut self, requests: &[Request]) -> Vec<Reply> {
        let replies: Vec<_> = requests
            .chunks(1)
            .flat_map(|it| self.single.run(it))
            .collect();
        for store in &mut self.play.stores {
            assert_eq!(store.run(requests), replies);
        }
        replies
    }

    fn engine(&self) -> &dyn Reader {
        &**self.single.engine()
    }

    /// Returns the oldest revision of a history.
    fn oldest(&self, name: &str) -> Option<u64> {
        Some(
            describe_histories(self.engine(), Some(name))
                .ok()?
                .pop()?
                .oldest,
        )
    }

    fn events(&self, name: &str, after: u64) -> Vec<Event> {
        let told = self.play.model.told.iter();
        let kept = told.filter(|(namespace, event)| namespace == name && event.revision > after);
        kept.map(|(_, event)| event.clone()).collect()
    }

    /// Whether the value that an event replaced is gone.
    fn lacks_previous(&self, name: &str, event: &Event) -> bool {
        let purged = self.known.purged.get(&(name.to_owned(), event.key.clone()));
        event.kind == EventKind::Change || purged.is_some_and(|purge| *purge > event.revision)
    }

    /// Such a hash becomes a collection, which the model does not have.
    fn may_outgrow_hash(&self, request: &Request) -> bool {
        let text = format!("{:?}", request.work);
        (text.contains("SetFields") || text.contains("IncrementField"))
            && format!("{:?}", self.play.model.clone().apply(request)).contains("ValueTooLarge")
    }

    fn take(&mut self, turn: &Turn) {
        match turn {
            Turn::Move(Move::Apply(drafts)) => {
                let (mut requests, mut expected) = (Vec::new(), Vec::new());
                for draft in drafts {
                    // The model keeps replies for retries as level 0 does.
                    let request = self.play.request(&Draft {
                        tag: None,
                        ..draft.clone()
                    });
                    if self.may_outgrow_hash(&request) {
                        continue;
                    }
                    expected.push(self.play.model.apply(&request));
                    requests.push(request);
                }
                assert_eq!(self.run(&requests), expected);
            }
            Turn::Move(Move::List(list, max_bytes)) => self.check(list, *max_bytes),
            Turn::Move(step) => {
                self.play.step(step);
                match step {
                    Move::Save => self.saved = self.known.clone(),
                    Move::Restore => {
                        self.single.restore(&self.play.saved.0).unwrap();
                        self.known = self.saved.clone();
                    }
                    _ => {}
                }
            }
            Turn::Set(set) => {
                self.known.limited.push(set.namespace.clone());
                let _ = self.apply(work(Command::SetHistory(set.clone())));
            }
            Turn::Trim(name, bytes) => {
                self.known.limited.push(name.clone());
                let namespace = describe(self.engine(), name).map_or(99, |info| info.id);
                let bytes = *bytes;
                self.apply(Work::Upkeep(Upkeep::Trim { namespace, bytes }))
                    .unwrap();
            }
            Turn::Purge(purge) => {
                let (name, _) = (
                    purge.namespace.clone(),
                    self.apply(work(Command::PurgeHistory(purge.clone()))),
                );
                match &purge.key {
                    Some(key) => drop(
                        self.known
                            .purged
                            .insert((name, key.clone()), self.single.index),
                    ),
                    None => self.known.limited.push(name),
                }
            }
            Turn::Undo(name, target, revision) => self.undo(name, target, *revision),
        }
        let expected = hash(self.engine()).unwrap();
        for store in &self.play.stores {
            assert_eq!(
                hash(&**store.engine()).unwrap(),
                expected,
                "batches or engines matter"
            );
        }
        invariants::check(self.engine());
    }

    /// Applies an undo to the stores, and the transaction that it stands for to the model.
    fn undo(&mut self, name: &str, target: &WatchTarget, revision: Option<Index>) {
        let Some(oldest) = self.oldest(name) else {
            return;
        };
        let mut events = self.events(name, oldest);
        events.retain(|event| target.includes(&event.key));
        let is_decision = |event: &&Event| event.kind != EventKind::Expire;
        let revision = revision
            .filter(|_| !events.is_empty())
            .map(|it| it.get(&events).revision);
        let undone = revision.or(events.iter().rfind(is_decision).map(|it| it.revision));
        let mut first = BTreeMap::new();
        for event in events.iter().filter(|event| Some(event.revision) == undone) {
            first.entry(event.key.clone()).or_insert(event);
        }
        let is_conflict =
            |event: &&Event| Some(event.revision) > undone && first.contains_key(&event.key);
        let conflict = events.iter().filter(is_decision).find(is_conflict);
        let (namespace, target) = (name.to_owned(), target.clone());
        let undo = Undo {
            namespace: namespace.clone(),
            target: target.into(),
            revision,
        };
        let refusal = match (undone, conflict) {
            (Some(undone), Some(later)) => {
                let (key, later) = (later.key.clone(), later.revision);
                Error::UndoConflict {
                    namespace,
                    key,
                    undone,
                    later,
                }
            }
            (Some(undone), None) => return self.revert(name, undone, &first, &undo),
            (None, _) => Error::ChangeNotFound {
                namespace,
                revision,
            },
        };
        assert_eq!(self.apply(work(Command::Undo(undo))), Err(refusal.into()));
    }

    fn revert(&mut self, name: &str, undone: u64, first: &BTreeMap<Bytes, &Event>, undo: &Undo) {
        let now = self.play.now.max(clock(self.engine()).unwrap());
        // Events have no expiry.
        let past = Past::new(self.engine(), name, (undone - 1).into(), 0).unwrap();
        let all = List {
            keys_only: true,
            ..List::default()
        };
        let before = past.list(&all, usize::MAX, now).unwrap().page.entries;
        let (mut then, mut puts) = (Vec::new(), Vec::new());
        for (key, event) in first {
            let old = before.iter().find(|entry| entry.key == key);
            let Some(old) = old.filter(|_| event.kind != EventKind::Expire) else {
                then.push(Operation::Delete(Delete::new(name, vec![key.clone()])));
                continue;
            };
            let lifetime = match (old.lease, old.ttl) {
                _ if self.lacks_previous(name, event) || old.ttl == Some(ms(0)) => continue,
                (Some(lease), _) => Lifetime::Lease(lease),
                (None, ttl) => ttl.map_or(Lifetime::Forever, Lifetime::Ttl),
            };
            let value = event.previous.clone().unwrap().value;
            puts.push(Operation::Put(Put {
                lifetime,
                ..Put::new(name, key.clone(), value)
            }));
        }
        let restored = puts.len() as u64;
        if let Err(error) = plan_undo(self.engine(), undo) {
            let Error::ValueNotKept { key, .. } = Error::from(error) else {
                panic!("no plan")
            };
            assert!(self.lacks_previous(name, first[&key]) && first.len() > 1);
            return;
        }
        then.extend(puts);
        let txn = work(Txn {
            then,
            ..Txn::default()
        });
        let expected = self.play.model.apply(&Request::new(now, txn));
        match self
            .run(&[Request::new(now, work(Command::Undo(undo.clone())))])
            .remove(0)
        {
            Ok(Outcome::Undone(reply)) => {
                assert!(expected.is_ok());
                assert_eq!((reply.undone, reply.restored), (undone, restored));
            }
            rejected => assert_eq!(rejected, expected),
        }
    }

    fn check(&self, list: &List, max_bytes: usize) {
        let name = &list.namespace;
        self.play.model.check(&self.single, &NAMES);
        let Some(oldest) = self.oldest(name) else {
            return;
        };
        if !self.known.limited.contains(name) {
            let created = describe(self.engine(), name).unwrap().create_revision;
            assert!(oldest < created.max(1), "changes were lost");
        }
        for store in &self.play.stores {
            let engine = &**store.engine();
            let (mut watcher, mut told) =
                (Watcher::default(), self.play.model.told.iter().peekable());
            for revision in oldest..=store.index {
                while let Some(event) = told.next_if(|(_, event)| event.revision <= revision) {
                    watcher.hear(event);
                }
                let entries = watcher
                    .0
                    .iter()
                    .filter(|((namespace, _), _)| namespace == name);
                let entries: Vec<_> = entries.map(|(_, entry)| entry.clone()).collect();
                self.check_state(engine, revision, &entries, list, max_bytes);
            }
            for revision in oldest.checked_sub(1).into_iter().chain([store.index + 1]) {
                let error = Past::new(engine, name, revision.into(), 0)
                    .err()
                    .map(Error::from);
                assert!(
                    matches!(error, Some(Error::RevisionUnavailable { oldest: from, newest, .. })
                        if (from, newest) == (oldest, store.index)),
                    "{error:?}"
                );
            }
            self.check_changes(engine, oldest, list, max_bytes);
        }
    }

    fn check_state(
        &self,
        engine: &dyn Reader,
        revision: u64,
        entries: &[Entry],
        list: &List,
        max_bytes: usize,
    ) {
        let name = &list.namespace;
        let past = Past::new(engine, name, revision.into(), 0).unwrap();
        let plain = |entry: Entry| Entry {
            value: invariants::told(&entry.value),
            ttl: None,
            lease: None,
            ..entry
        };
        let later = self.events(name, revision);
        let is_gone = |key: &Bytes| {
            let next = later.iter().find(|event| event.key == key);
            next.is_some_and(|event| self.lacks_previous(name, event))
        };
        let keys = entries
            .iter()
            .map(|it| &it.key)
            .chain(later.iter().map(|it| &it.key));
        for key in keys.collect::<std::collections::BTreeSet<_>>() {
            let found = past
                .get(&Get::new(name, key.clone()), 0)
                .map_err(Error::from);
            match entries.iter().find(|entry| entry.key == key) {
                Some(_) if is_gone(key) => {
                    assert!(matches!(found, Err(Error::ValueNotKept { .. })))
                }
                expected => assert_eq!(
                    found.unwrap().map(plain).as_ref(),
                    expected,
                    "at {revision}"
                ),
            }
        }

        let mut expected = entries.to_vec();
        expected.retain(|entry| entry.key.starts_with(&list.prefix));
        let count = Count {
            namespace: name.clone(),
            prefix: list.prefix.clone(),
        };
        assert_eq!(past.count(&count).unwrap(), expected.len() as u64);

        expected.retain(|entry| {
            list.start.as_ref().is_none_or(|start| entry.key >= start)
                && list.end.as_ref().is_none_or(|end| entry.key < end)
        });
        if list.reverse {
            expected.reverse();
        }
        let (mut list, mut found) = (list.clone(), Vec::new());
        if expected.iter().any(|entry| is_gone(&entry.key)) {
            list.keys_only = true;
            expected.iter_mut().for_each(|entry| entry.value.clear());
        }
        loop {
            let page = past.list(&list, max_bytes, 0).unwrap().page;
            found.extend(page.entries.into_iter().map(plain));
            list.page = page.next;
            if list.page.is_none() {
                break;
            }
        }
        assert_eq!(found, expected, "at {revision}");
    }

    fn check_changes(&self, engine: &dyn Reader, oldest: u64, list: &List, max_bytes: usize) {
        let (name, target) = (&list.namespace, WatchTarget::Prefix(list.prefix.clone()));
        let mut expected = self.events(name, oldest);
        expected.retain(|event| target.includes(&event.key));
        for number in 0..expected.len() {
            let (event, later) = expected[number..].split_first_mut().unwrap();
            let next = later.iter().find(|other| other.key == event.key);
            if next.is_some_and(|next| self.lacks_previous(name, next)) {
                event.value.clear();
            }
            if self.lacks_previous(name, event) {
                event
                    .previous
                    .iter_mut()
                    .for_each(|previous| previous.value.clear());
            }
        }

        let (mut from, mut watched) = (Cursor::at(oldest + 1), Vec::new());
        while from.revision <= self.single.index {
            let (page, next) =
                events(engine, name, (&target).into(), from, None, 0, max_bytes).unwrap();
            watched.extend(
                page.iter()
                    .map(|(event, _)| event.read(true, false).unwrap()),
            );
            from = next;
        }
        assert_eq!(watched, expected);

        let mut request = ListChanges {
            namespace: name.clone(),
            target: target.into(),
            revision: None,
            only_deleted: false,
            with_values: true,
            limit: list.limit,
            page: None,
        };
        let mut listed = Vec::new();
        loop {
            let page = list_changes(engine, &request, 0, max_bytes).unwrap();
            listed.extend(page.changes.into_iter().map(|change| change.event));
            request.page = page.next;
            if request.page.is_none() {
                break;
            }
        }
        listed.reverse();
        assert_eq!(listed, expected);
    }
}

fn play(turns: &[Turn], make: fn() -> Vec<Store>) {
    let mut game = Game::new(make);
    for turn in turns {
        game.take(turn);
    }
    for name in NAMES {
        let list = List {
            namespace: name.to_owned(),
            limit: 2,
            ..List::default()
        };
        game.check(&list, 1000);
    }
}

proptest! {
    // Opening RocksDB takes its time.
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]

    #[test]
    fn every_revision_agrees_with_the_model_on_every_engine(turns in vec(any_turn(), 1..40)) {
        play(&turns, Store::on_every_engine);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn every_revision_agrees_with_the_model(turns in vec(any_turn(), 1..50)) {
        play(&turns, || vec![Store::new(TestEngine::memory())]);
    }
}
