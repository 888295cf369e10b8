//! Namespaces for etcd clients.

use std::collections::BTreeMap;

use common::{
    Error,
    protocol::{
        SetHistory, Undo,
        etcd::{
            self as api, Action, Answer, Branch, Field, Keys, Operation, Page, Pair, Range, Test,
        },
    },
};
use raftnoded_base::limits::ETCD_LEASE_KEYS;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{super::etcd, *};

const SPACE: &str = "etcd";

fn create_tenant(name: &str) -> Command {
    Command::CreateEtcdNamespace(api::CreateNamespace(CreateNamespace {
        name: name.to_owned(),
        ..CreateNamespace::default()
    }))
}

fn tenant(engine: TestEngine) -> Store {
    let mut store = Store::new(engine);
    store.apply(&[raise(2), work(create_tenant(SPACE))]);
    store
}

fn write(namespace: &str, action: Action) -> Command {
    let namespace = namespace.to_owned();
    Command::Etcd(api::Write { namespace, action })
}

fn txn(operations: impl IntoIterator<Item = Operation>) -> Action {
    Action::Txn(api::Txn(operations.into_iter().collect()))
}

fn store(key: impl Into<Bytes>, value: impl Into<Bytes>, lease: i64) -> Operation {
    Operation::Put(api::Put {
        key: key.into(),
        value: Some(value.into()),
        lease: Some(lease),
        previous: false,
    })
}

fn grant(id: i64) -> Action {
    let ttl = ms(2000);
    Action::Grant { id, ttl }
}

fn all() -> Range {
    Range {
        keys: Keys::with_prefix(""),
        ..Range::default()
    }
}

impl Store {
    fn act(&mut self, action: Action) -> Result<Vec<Answer>, Error> {
        match self.submit(write(SPACE, action))? {
            Outcome::Etcd(reply) => Ok(reply.answers),
            Outcome::Deleted(_) => Ok(Vec::new()),
            other => panic!("{other:?}"),
        }
    }

    fn page(&self, range: Range, counts: Option<&etcd::Counts>) -> Result<Page, Error> {
        let limits = etcd::Limits {
            viewer: 0,
            spend: &|_| Ok(()),
            max_bytes: u64::MAX,
            counts,
        };
        let read = Operation::Range(range).into();
        match etcd::read(&**self.engine(), (SPACE, self.index), &read, limits)?.pop() {
            Some(Answer::Range(page)) => Ok(page),
            other => panic!("{other:?}"),
        }
    }

    fn pairs(&self) -> Vec<Pair> {
        self.page(all(), None).unwrap().pairs
    }
}

fn random_key(rng: &mut StdRng) -> Bytes {
    format!("{}/{}", rng.random_range(0..3), rng.random_range(0..6)).into()
}

fn random_keys(rng: &mut StdRng) -> Keys {
    let key = random_key(rng);
    match rng.random_range(0..5) {
        0 => Keys::with_prefix(key.slice(..2)),
        1 => Keys {
            key,
            end: random_key(rng),
        },
        2 => Keys {
            key,
            end: Keys::OPEN,
        },
        _ => Keys::one(key),
    }
}

fn random_work(rng: &mut StdRng) -> Work {
    let lease = rng.random_range(-3..4).max(0);
    let (keys, previous) = (random_keys(rng), rng.random());
    let value = vec![rng.random(); rng.random_range(0..300)];
    work(write(
        SPACE,
        match rng.random_range(0..16) {
            0 => return expire(2),
            1 => return put(SPACE, &random_key(rng), &value),
            2 => txn([Operation::Delete(api::Delete { keys, previous })]),
            3 | 4 => grant(lease + 1),
            5 => Action::Revoke(lease + 1),
            6 => Action::KeepAlive(lease + 1),
            7..10 => txn([store("0/a", "", 0), store(random_key(rng), value, lease)]),
            _ => txn([store(random_key(rng), value, lease)]),
        },
    ))
}

#[test]
fn the_events_give_each_past_state_and_its_pages_on_every_engine() {
    for (seed, engine) in (0..).zip(engines()) {
        let (mut store, rng) = (tenant(engine), &mut StdRng::seed_from_u64(seed));
        let (mut state, mut states) = (BTreeMap::new(), Vec::new());
        store.events.clear();
        for _ in 0..400 {
            store.now += rng.random_range(0..200);
            store.apply(&[random_work(rng)]);
            for event in std::mem::take(&mut store.events) {
                let (pair, previous) = event.read_pairs(true).unwrap();
                let replaced = match event.kind == EventKind::Put {
                    true => state.insert(pair.key.clone(), pair),
                    false => state.remove(&pair.key),
                };
                assert_eq!(replaced, previous);
            }
            assert!(
                state.values().eq(&store.pairs()),
                "revision {}",
                store.index
            );
            states.push((store.index, state.clone()));
            invariants::check(&**store.engine());
        }
        let (mut copy, counts) = (Store::new(TestEngine::memory()), etcd::Counts::default());
        copy.restore(&store.save()).unwrap();
        for (revision, state) in states {
            let mut keys = random_keys(rng);
            let within = |it: &&Pair| KeyRange::from(&keys).contains(&it.key);
            let expected = Vec::from_iter(state.values().filter(within).cloned());
            let mut rest = &expected[..];
            loop {
                let limit = rng.random_range(1..4);
                let range = Range {
                    keys: keys.clone(),
                    revision,
                    limit,
                    ..Range::default()
                };
                // Another member gets some of the pages.
                let page = match rng.random() {
                    true => store.page(range, Some(&counts)).unwrap(),
                    false => copy.page(range, None).unwrap(),
                };
                assert_eq!(page.count, rest.len() as u64);
                let first;
                (first, rest) = rest.split_at(rest.len().min(limit as usize));
                assert_eq!((&page.pairs[..], page.has_more), (first, !rest.is_empty()));
                match first.last().filter(|_| page.has_more) {
                    Some(last) => keys.key = [&last.key[..], &[0]].concat().into(),
                    None => break,
                }
            }
        }
    }
}

#[test]
fn a_first_page_reads_few_keys_if_an_earlier_count_or_the_other_keys_help() {
    let mut it = tenant(TestEngine::memory());
    let fill = |it: &mut Store, prefix: &str, keys: usize| {
        for key in 0..keys {
            it.act(txn([store(format!("{prefix}/{key:03}"), "", 0)]))
                .unwrap();
        }
    };
    // Returns the count, and about how many keys were read.
    let first_page = |it: &Store, revision, counts: &etcd::Counts| {
        let work = std::cell::Cell::new(0);
        let limits = etcd::Limits {
            viewer: 0,
            spend: &|more| {
                work.set(work.get() + more);
                Ok(())
            },
            max_bytes: u64::MAX,
            counts: Some(counts),
        };
        let read = Operation::Range(Range {
            keys: Keys::with_prefix("pods/"),
            limit: 5,
            revision,
            ..Range::default()
        });
        let answers = etcd::read(&**it.engine(), (SPACE, it.index), &read.into(), limits);
        let Some(Answer::Range(page)) = answers.unwrap().pop() else {
            panic!("no page");
        };
        (
            page.count,
            work.get() / raftnoded_base::limits::ETCD_VISIT_WORK,
        )
    };
    fill(&mut it, "pods", 400);
    fill(&mut it, "a", 2);
    fill(&mut it, "z", 2);
    let counts = etcd::Counts::default();
    assert!(matches!(first_page(&it, 0, &counts), (400, ..80)));

    fill(&mut it, "z", 500);
    assert!(matches!(first_page(&it, 0, &counts), (400, 400..500)));
    let keys = Keys::with_prefix("pods/00");
    let previous = false;
    it.act(txn([Operation::Delete(api::Delete { keys, previous })]))
        .unwrap();
    let deleted = it.index;
    fill(&mut it, "pods/new", 3);
    fill(&mut it, "pods", 1);
    assert!(matches!(first_page(&it, deleted, &counts), (390, ..40)));
    assert!(matches!(first_page(&it, 0, &counts), (394, ..40)));
}

#[test]
fn tests_see_the_state_before_a_transaction_and_reads_its_writes() {
    let mut it = tenant(TestEngine::memory());
    it.act(txn([store("a", "old", 0)])).unwrap();
    let is_old = Test {
        field: Field::Value,
        operator: Operator::Equal,
        number: 0,
        bytes: "old".into(),
    };
    let branch = |keys| {
        Operation::Branch(Branch {
            compare: vec![(keys, is_old.clone())],
            then: 1,
            otherwise: 1,
        })
    };
    let past = Range {
        revision: it.index,
        ..all()
    };
    let answers = it.act(txn([
        store("a", "new", 0),
        branch(Keys::with_prefix("")),
        Operation::Range(all()),
        store("b", "", 0),
        branch(Keys::one("missing")),
        store("c", "", 0),
        Operation::Range(past),
    ]));
    let show = |answer: &Answer| match answer {
        Answer::Branch { holds, .. } => holds.to_string().into(),
        other => other
            .pairs()
            .first()
            .map_or("-".into(), |pair| pair.value.clone()),
    };
    assert_eq!(
        Vec::from_iter(answers.unwrap().iter().map(show)),
        ["-", "true", "new", "false", "old"]
    );
    // `Store::run` checks that a refusal writes nothing.
    it.act(txn([store("a", "lost", 0), store("b", "", 7)]))
        .unwrap_err();
    assert_eq!(it.pairs().len(), 1);
}

#[test]
fn the_keys_of_a_lease_stay_until_one_revision_removes_them() {
    let mut it = tenant(TestEngine::memory());
    it.act(grant(7)).unwrap();
    it.act(txn((0..100).map(|number| store(number.to_string(), "v", 7))))
        .unwrap();
    it.now += 5000;
    assert_eq!(it.act(Action::KeepAlive(7)), Ok(vec![Answer::Lease(None)]));
    it.act(txn([store("late", "v", 7)])).unwrap_err();
    assert_eq!(
        (
            it.pairs().len(),
            describe(&**it.engine(), SPACE).unwrap().keys
        ),
        (100, 100)
    );
    it.apply(&[expire(10)]);
    assert_eq!(it.pairs(), []);
    assert_eq!(
        it.act(grant(7)),
        Ok(vec![Answer::Lease(Some((7, ms(2000))))])
    );

    let keys = (0..ETCD_LEASE_KEYS + 10).map(|number| store(number.to_string(), "", 7));
    it.act(txn(keys)).unwrap();
    assert_eq!(it.act(Action::Revoke(7)), Ok(vec![Answer::Revoked(false)]));
    it.apply(&[expire(10)]);
    assert_eq!(it.pairs(), []);
    invariants::check(&**it.engine());
}

#[test]
fn the_id_of_a_lease_belongs_to_one_life_of_one_namespace() {
    let mut it = tenant(TestEngine::memory());
    it.submit(create_tenant("other")).unwrap();
    it.submit(write("other", grant(7))).unwrap();
    // The cluster would choose the revision of the grant.
    let taken = it.index.cast_signed() + 2;
    for (id, is_granted) in [(taken, true), (0, true), (7, true), (7, false)] {
        let answers = it.act(grant(id)).unwrap();
        let [Answer::Lease(lease)] = answers[..] else {
            panic!("{answers:?}")
        };
        assert_eq!(lease.is_some(), is_granted);
        assert!(id != 0 || lease.unwrap().0 != taken);
    }
    it.apply(&[delete_namespace(SPACE), work(create_tenant(SPACE))]);
    assert_eq!(
        etcd::leases(&**it.engine(), (SPACE, Author::default())).unwrap(),
        [0; 0]
    );
    it.apply(&[delete_namespace(SPACE), create(SPACE)]);
    it.act(grant(7)).unwrap_err();
    invariants::check(&**it.engine());
}

#[test]
fn other_protocols_store_only_what_etcd_can_describe() {
    let mut it = tenant(TestEngine::memory());
    it.submit(GrantLease { ttl: ms(2000) }).unwrap();
    let (native, name) = (it.index, || SPACE.to_owned());
    let replies = it.apply(&[
        put(SPACE, b"k", b"v"),
        put_for(SPACE, b"k", Lifetime::Ttl(ms(100))),
        put_for(SPACE, b"k", Lifetime::Lease(native)),
        work(Touch {
            namespace: name(),
            key: "k".into(),
            lifetime: Lifetime::Ttl(ms(100)),
            ..Touch::default()
        }),
        work(SetNamespace {
            name: name(),
            default_ttl: Change::Set(ms(100)),
            ..SetNamespace::default()
        }),
        work(Command::SetHistory(SetHistory {
            namespace: name(),
            max_age: Change::Clear,
            max_bytes: Change::Keep,
        })),
    ]);
    assert!(replies[0].is_ok());
    for reply in replies.into_iter().skip(1) {
        let error = Error::from(reply.unwrap_err()).to_string();
        assert!(error.contains("is for etcd clients"), "{error}");
    }
}

#[test]
fn an_undo_passes_a_compaction_and_keeps_a_live_lease() {
    let mut it = tenant(TestEngine::memory());
    it.act(grant(7)).unwrap();
    it.act(txn([store("k", "v", 7)])).unwrap();
    let (keys, revision) = (Keys::one("k"), it.index);
    it.act(txn([Operation::Delete(api::Delete {
        keys,
        previous: false,
    })]))
    .unwrap();
    it.act(Action::Compact(it.index.cast_signed())).unwrap();
    it.page(Range { revision, ..all() }, None).unwrap_err();
    let undo = Undo {
        namespace: SPACE.to_owned(),
        target: WatchTarget::Key("k".into()).into(),
        revision: None,
    };
    it.submit(Command::Undo(undo)).unwrap();
    assert_eq!(
        Vec::from_iter(it.pairs().into_iter().map(|it| (it.value, it.lease))),
        [("v".into(), 7)]
    );
    invariants::check(&**it.engine());
}

fn limit_history(max_age: Change<Duration>, max_bytes: Change<u64>) -> Work {
    let namespace = SPACE.to_owned();
    work(Command::SetHistory(common::protocol::SetHistory {
        namespace,
        max_age,
        max_bytes,
    }))
}

#[test]
fn a_history_ages_only_as_far_as_its_clients_have_compacted() {
    let mut store = tenant(TestEngine::memory());
    store.apply(&[raise(3), limit_history(Change::Set(ms(1000)), Change::Keep)]);
    for _ in 0..10 {
        store.apply(&[put(SPACE, b"k", b"v")]);
        store.now += 1000;
    }
    let (due, revision) = (
        |store: &Store| due_trims(&**store.engine(), store.now).unwrap(),
        store.index - 6,
    );
    assert_eq!(due(&store), []);
    store.act(Action::Compact(revision as i64)).unwrap();
    store.apply(&[Work::Upkeep(due(&store).remove(0))]);
    assert_eq!(
        describe_histories(&**store.engine(), Some(SPACE)).unwrap()[0].oldest,
        revision - 1
    );
    assert_eq!(cut_histories(&**store.engine()).unwrap(), []);
}

#[test]
fn a_sifted_watch_gets_all_its_events_or_is_compacted() {
    let (rng, mut store) = (&mut StdRng::seed_from_u64(66), tenant(TestEngine::memory()));
    store.apply(&[raise(3), limit_history(Change::Keep, Change::Set(30_000))]);
    let mut resumed = 0;
    for _ in 0..60 {
        let keys = Vec::from_iter((0..20).map(|_| random_keys(rng)));
        let ranges = Vec::from_iter(keys.iter().map(KeyRange::from));
        let sieves = sift(&**store.engine(), SPACE, &ranges, 1).unwrap();
        // A sieve also holds for later changes.
        store.apply(&Vec::from_iter((0..20).map(|_| random_work(rng))));
        let floor = describe_histories(&**store.engine(), Some(SPACE)).unwrap()[0].oldest;
        for (range, sieve) in ranges.into_iter().zip(&sieves) {
            let from = (floor + 5).saturating_sub(rng.random_range(0..20)).max(1);
            let Ok((found, _)) = events(
                &**store.engine(),
                SPACE,
                range,
                Cursor::at(from),
                Some(sieve),
                0,
                usize::MAX,
            ) else {
                assert!(from <= floor);
                continue;
            };
            let expected = store
                .events
                .iter()
                .filter(|it| it.revision >= from && range.contains(it.key()));
            let brief = |it: &Event| (it.revision, it.new.clone(), it.old.clone());
            assert!(
                found.iter().map(|it| brief(&it.0)).eq(expected.map(brief)),
                "{range:?} from {from}"
            );
            resumed += u32::from(from <= floor);
        }
    }
    assert!(resumed > 100, "{resumed}");
}
