//! Erased values in kept replies and backups.

use common::{
    Error,
    protocol::{Effects, End, Mutation, PurgeHistory, Scrub, SetHistory},
};

use super::{
    collections::{mutate, push},
    *,
};

const SECRET: &[u8] = b"SECRET";

/// The namespace of the collections in these tests.
const VAULT: &str = DEFAULT_NAMESPACE;

fn has_secret(bytes: &[u8]) -> bool {
    bytes.windows(SECRET.len()).any(|it| it == SECRET)
}

fn store_at(level: FeatureLevel) -> Store {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(level)]);
    store
}

fn purge(key: Option<&'static str>) -> Work {
    let (namespace, key) = (VAULT.to_owned(), key.map(Bytes::from));
    work(Command::PurgeHistory(PurgeHistory { namespace, key }))
}

fn step(step: Step) -> Work {
    work(Command::Run(Run {
        steps: vec![step],
        ..Run::default()
    }))
}

/// A request, and its first reply.
struct Sent(Request, Reply);

impl Sent {
    fn new(store: &mut Store, tag: Option<Tag>, work: Work) -> Self {
        let mut request = Request::new(store.now, work);
        request.tag = tag.or(Some(Tag::Once(store.index.into())));
        let reply = store.run(&[request.clone()]).remove(0);
        assert!(reply.is_ok(), "{reply:?}");
        Self(request, reply)
    }

    /// Sends a retry, which must either get the first reply or learn that it is erased.
    fn is_kept(&self, store: &mut Store) -> bool {
        match store.run(std::slice::from_ref(&self.0)).remove(0) {
            Err(Refusal::Other(error)) if matches!(*error, Error::ReplyErased { .. }) => false,
            again => {
                assert!(again == self.1, "the retry has another reply");
                true
            }
        }
    }
}

fn take(
    store: &mut Store,
    tag: Option<Tag>,
    namespace: &str,
    key: &'static str,
    value: &[u8],
) -> Sent {
    store.apply(&[put(namespace, key.as_bytes(), value)]);
    let delete = Delete {
        previous: true,
        ..Delete::new(namespace, vec![Bytes::from(key)])
    };
    Sent::new(store, tag, work(delete))
}

/// Leaves the secret of key `k` in each kind of record that the level has for replies.
fn take_in_all_layouts(store: &mut Store) -> Vec<Sent> {
    store.apply(&[work(OpenSession {
        ttl: MAX_SESSION_TTL,
    })]);
    let (session, mut sent) = (store.index, Vec::new());
    for (seq, copies) in (1..).zip([1, 1, 100, 50_000]) {
        for tag in [
            None,
            Some(Tag::Session {
                session,
                seq,
                first_unacked: 1,
            }),
        ] {
            sent.push(take(store, tag, VAULT, "k", &SECRET.repeat(copies)));
        }
    }
    sent
}

fn request_scrub(store: &mut Store) -> Reply {
    let namespace = VAULT.to_owned();
    store
        .apply(&[work(Command::Scrub(Scrub { namespace }))])
        .remove(0)
}

/// Applies the steps that are due, and returns their number.
fn sweep(store: &mut Store) -> usize {
    let steps = std::iter::from_fn(|| {
        let step = due_sweep(&**store.engine()).unwrap()?;
        Some(store.apply(&[Work::Upkeep(step)]))
    });
    steps.count()
}

fn backup(store: &Store) -> Vec<u8> {
    let mut writer = SnapshotWriter::new(store.engine().snapshot(), CLUSTER)
        .unwrap()
        .for_backup();
    std::iter::from_fn(|| writer.next_chunk().unwrap())
        .flatten()
        .collect()
}

#[test]
fn no_retry_gets_an_erased_value_before_or_after_the_sweep() {
    let off = work(Command::SetHistory(SetHistory {
        namespace: VAULT.to_owned(),
        max_age: Change::Clear,
        max_bytes: Change::Keep,
    }));
    for erase in [purge(Some("k")), purge(None), off, delete_namespace(VAULT)] {
        let mut store = store_at(0);
        let mut secrets = take_in_all_layouts(&mut store);
        store.apply(&[raise(2)]);
        secrets.extend(take_in_all_layouts(&mut store));
        store.apply(&[step(push(End::Back, vec![SECRET.into()]))]);
        let pop = Mutation::Pop {
            others: Vec::new(),
            end: End::Front,
            count: 1,
        };
        let job = Sent::new(
            &mut store,
            None,
            step(mutate("list", CollectionKind::List, pop)),
        );
        let mut script = |reply: &'static str| {
            let effects = Effects {
                reply: reply.into(),
                ..Effects::default()
            };
            Sent::new(&mut store, None, step(Step::Effects(effects)))
        };
        secrets.push(script("+SECRET\r\n"));
        let number = script(":1\r\n");
        let other_key = take(&mut store, None, VAULT, "other", b"public");
        let other_space = take(&mut store, None, "other", "k", b"public");
        let is_one_key = erase == purge(Some("k"));
        store.apply(&[erase]).remove(0).unwrap();
        let later = take(&mut store, None, VAULT, "k", b"new");

        assert_eq!(sweep(&mut store), 0);
        assert!(secrets.iter().all(|it| !it.is_kept(&mut store)));
        assert!(
            [&number, &other_space, &later]
                .iter()
                .all(|it| it.is_kept(&mut store))
        );
        assert_eq!(
            [&job, &other_key].map(|it| it.is_kept(&mut store)),
            [is_one_key; 2]
        );

        request_scrub(&mut store).unwrap();
        sweep(&mut store);
        assert!(!has_secret(&store.save()));
        assert!(secrets.iter().all(|it| !it.is_kept(&mut store)));
        assert!(number.is_kept(&mut store) && later.is_kept(&mut store));
        assert_eq!(other_key.is_kept(&mut store), is_one_key);

        // A backup passes the blank replies a second time.
        store.restore(&backup(&store)).unwrap();
        assert!(secrets.iter().all(|it| !it.is_kept(&mut store)));
    }
}

#[test]
fn without_a_scrub_the_sweep_follows_later_and_leaves_no_marks() {
    let mut store = store_at(2);
    let secrets = take_in_all_layouts(&mut store);
    store.apply(&[purge(Some("k"))]);
    store.now += 600_000;
    store.apply(&[expire(0)]);
    sweep(&mut store);
    assert!(!has_secret(&store.save()) && !secrets[1].is_kept(&mut store));
    let state = &**store.engine();
    let (last, _) = scan(state, keys::replies_and_marks(), true)
        .next()
        .unwrap()
        .unwrap();
    assert!(!matches!(
        keys::Key::decode(&last),
        Ok(keys::Key::Erased(_))
    ));
    assert_eq!(Erasure::of(state).unwrap().clean, 0);
}

#[test]
fn a_scrub_works_in_steps_and_only_once_for_each_purge() {
    for mut store in Store::on_every_engine() {
        store.apply(&[raise(2)]);
        for number in 0..1500_u32 {
            Sent::new(&mut store, None, put(VAULT, &number.to_be_bytes(), SECRET));
        }
        store.apply(&[delete_namespace(VAULT)]);
        request_scrub(&mut store).unwrap();
        let first = due_sweep(&**store.engine()).unwrap().unwrap();
        store.apply(&[Work::Upkeep(first)]);

        take(&mut store, None, VAULT, "k", SECRET);
        let purged = store.apply(&[purge(None)]).remove(0);
        assert_eq!(request_scrub(&mut store), purged);
        assert!(sweep(&mut store) > 5 && !has_secret(&store.save()));
        assert_eq!(
            Ok(Outcome::Purged(
                Erasure::of(&**store.engine()).unwrap().clean
            )),
            purged
        );
        assert_eq!((request_scrub(&mut store), sweep(&mut store)), (purged, 0));
        invariants::check(&**store.engine());
    }
}

#[test]
fn a_backup_has_no_values_of_replies_and_still_applies_no_retry() {
    for level in 0..=SUPPORTED_LEVEL {
        let mut store = store_at(level);
        let secrets = take_in_all_layouts(&mut store);
        let plain = Sent::new(&mut store, None, put(VAULT, b"k", b"new"));
        store.apply(&[raise(2)]);
        let saved = backup(&store);
        assert!(!has_secret(&saved));
        store.restore(&saved).unwrap();
        assert!(plain.is_kept(&mut store) && secrets.iter().all(|it| !it.is_kept(&mut store)));
    }
}

#[test]
fn a_backup_has_no_rest_of_an_expired_reply() {
    let mut store = store_at(2);
    take(&mut store, None, VAULT, "k", &SECRET.repeat(50_000));
    store.now += 600_000;
    for _ in 0..5 {
        store.apply(&[reclaim(1)]);
        assert!(!has_secret(&backup(&store)));
    }
}

#[test]
fn a_backup_has_the_state_after_all_dropped_records_are_reclaimed() {
    let mut store = store_at(2);
    store.apply(&[work(GrantLease { ttl: ms(60_000) })]);
    let leased = Lifetime::Lease(store.index);
    let list = step(push(End::Back, vec![SECRET.into(); 100]));
    let replies = store.apply(&[
        list.clone(),
        work(Delete::new(VAULT, vec![Bytes::from("list")])),
        list,
        put(VAULT, b"k", SECRET),
        put_for(VAULT, b"SECRET1", leased),
        put_for(VAULT, b"SECRET2", Lifetime::Ttl(ms(1000))),
        put_for("other", b"stays", leased),
        delete_namespace(VAULT),
    ]);
    assert!(replies.iter().all(Result::is_ok));
    let (saved, mut restored) = (backup(&store), store_at(0));
    assert!(has_secret(&store.save()) && !has_secret(&saved));
    restored.restore(&saved).unwrap();
    invariants::check(&**restored.engine());

    store.apply(&[reclaim(1000)]);
    restored.apply(&[reclaim(0)]);
    assert!(backup(&store) == backup(&restored));
}
