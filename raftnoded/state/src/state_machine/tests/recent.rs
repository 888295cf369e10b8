//! The replies that are kept for retries, from feature level 1 on.

use std::ops::Bound;

use proptest::{collection::vec, prelude::*};
use raftnoded_base::engine::{Record, join};

use super::*;
use crate::state_machine::layout::keys::{Key, Slot};

const MINUTE: u64 = 60_000;

fn upgraded(engine: TestEngine) -> Store {
    let mut store = Store::new(engine);
    store.apply(&[raise(1), put("default", b"large", &vec![b'x'; 1 << 20])]);
    store
}

fn once(now: u64, user: u64, id: u128, work: Work) -> Request {
    let mut request = Request::new(now, work);
    request.tag = Some(Tag::Once(id));
    request.author.user = user;
    request
}

fn increment() -> Work {
    work(Increment {
        namespace: "default".to_owned(),
        key: "counter".into(),
        by: 1,
        lifetime: Lifetime::Keep,
    })
}

/// Returns a transaction whose reply has 7 MiB.
fn large_reply(writes: bool) -> Work {
    let mut then = vec![Operation::Get(Get::new("default", "large")); 7];
    then.extend(writes.then(|| Operation::Put(Put::new("default", "written", "v"))));
    work(Txn {
        then,
        ..Txn::default()
    })
}

fn send(store: &mut Store, request: &Request) -> Reply {
    store.run(std::slice::from_ref(request)).remove(0)
}

fn records(store: &Store) -> Vec<Record> {
    let all = store
        .engine()
        .scan(Bound::Unbounded, Bound::Unbounded, false);
    let is_recent = |(key, _): &Record| matches!(Key::decode(key), Ok(Key::Recent(..)));
    all.map(Result::unwrap).filter(is_recent).collect()
}

#[test]
fn a_reply_is_kept_for_its_retention_and_then_reclaimed_on_every_engine() {
    let on_every_engine = |start| engines().into_iter().map(move |engine| (engine, start));
    for (engine, start) in [MINUTE - 1, 7 * MINUTE]
        .into_iter()
        .flat_map(on_every_engine)
    {
        let mut store = upgraded(engine);
        let requests = |now| {
            [
                once(now, 0, 1, increment()),
                once(now, 0, 2, large_reply(true)),
            ]
        };
        let first = store.run(&requests(start));
        let end = start + ONCE_RETENTION.as_millis() as u64;
        assert!(store.run(&requests(end)) == first);
        assert!(!has_dropped(&**store.engine()).unwrap());
        let other = once(end, 0, 1, put("default", b"k", b"v"));
        assert_eq!(send(&mut store, &other), Err(Rejection::TagReused.into()));

        store.now = end + MINUTE;
        store.apply(&[expire(0)]);
        while has_dropped(&**store.engine()).unwrap() {
            store.apply(&[reclaim(2)]);
        }
        assert_eq!(records(&store), []);
        let again = send(&mut store, &once(end + MINUTE, 0, 1, increment()));
        assert!(matches!(again, Ok(Outcome::Incremented(it)) if it.value == 2));
    }
}

#[test]
fn a_reply_from_level_0_survives_the_upgrade() {
    let mut store = Store::new(TestEngine::memory());
    let (old, new) = (once(0, 0, 1, increment()), once(0, 0, 2, increment()));
    let first = send(&mut store, &old);
    store.apply(&[raise(1)]);
    let second = send(&mut store, &new);
    assert_eq!(store.run(&[old, new]), [first, second]);
    send(&mut store, &once(10 * MINUTE, 0, 3, increment())).unwrap();
    assert_eq!(store.engine().get(&Key::Outcome(1).encode()).unwrap(), None);
}

#[test]
fn the_replies_of_level_0_have_a_limit() {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[put("default", b"large", &[1; 1 << 20])]);
    let mut replies = (0..10).map(|id| send(&mut store, &once(0, 0, id, large_reply(true))));
    assert!(replies.any(|reply| reply == Err(Rejection::SessionRequired.into())));
}

#[test]
fn ids_in_one_bucket_are_all_kept() {
    let mut store = upgraded(TestEngine::memory());
    // Another reply of 4 KiB fills the bucket of the id.
    send(&mut store, &once(0, 0, 1, increment())).unwrap();
    let is_bucket = |key: &[u8]| matches!(Key::decode(key), Ok(Key::Recent(.., Slot::Bucket(_))));
    let (bucket, _) = records(&store)
        .into_iter()
        .find(|it| is_bucket(&it.0))
        .unwrap();
    let mut writes = Writes::default();
    writes.set(bucket, Some(join(&[&[9; 16], &[16, 0], &[0; 4096]])));
    store.engine().write(writes).unwrap();

    let request = once(0, 0, 1, increment());
    let first = send(&mut store, &request);
    assert!(matches!(&first, Ok(Outcome::Incremented(it)) if it.value == 2));
    assert_eq!(send(&mut store, &request), first);
}

#[test]
fn users_who_fill_their_room_block_no_other_user() {
    let mut store = upgraded(TestEngine::memory());
    for user in 1..=3 {
        let mut replies = (0..10).map(|id| send(&mut store, &once(0, user, id, large_reply(true))));
        assert!(replies.any(|reply| reply == Err(Rejection::SessionRequired.into())));
        send(&mut store, &once(0, 10 + user, 1, increment())).unwrap();
    }
    // Retries still work, and there is room again later.
    send(&mut store, &once(0, 1, 0, large_reply(true))).unwrap();
    send(&mut store, &once(6 * MINUTE, 1, 20, increment())).unwrap();
}

/// Applies single writes at 5,000 per second. Returns the size of the tables.
fn write_for(store: &mut Store, seconds: u64) -> usize {
    let engine = Arc::clone(store.engine());
    let mut proposal = once(0, 0, 0, increment()).decoded();
    // The revisions of a busy cluster.
    store.index = 1 << 33;
    for second in 0..seconds {
        let mut applier = Applier::new(&*engine).unwrap();
        for number in 0..5000 {
            store.index += 1;
            proposal.now = second * 1000 + number / 5;
            if let Action::Write { tag, .. } = &mut proposal.action {
                *tag = Some(Tag::Once(store.index.into()));
            }
            applier.apply(store.index, &proposal).unwrap().unwrap();
        }
        applier
            .apply(store.index, Request::new(0, reclaim(500)).decoded())
            .unwrap()
            .unwrap();
        engine.write(applier.finish(None).writes).unwrap();
    }
    records(store).iter().map(|(_, value)| value.len()).sum()
}

#[test]
fn the_room_of_a_user_holds_5000_writes_per_second() {
    let mut store = upgraded(TestEngine::memory());
    let bytes = write_for(&mut store, 2);
    assert!(bytes / 10_000 < 48, "{bytes}");
    // A table with 30 times the replies and all buckets, in each of the 6 minutes that are kept.
    let usage = [(bytes * 30 + (128 << 14)) as u64; 6];
    let mut writes = Writes::default();
    for user in [0, u64::MAX] {
        let key = Key::Recent(5, user, Slot::Usage);
        writes.set(key.encode(), Some(record::encode(&usage)));
    }
    store.engine().write(writes).unwrap();
    send(&mut store, &once(6 * MINUTE - 1, 0, 1, increment())).unwrap();
}

#[test]
#[ignore = "takes a minute: `cargo test -p raftnoded-state --lib a_user_sustains -- --ignored --nocapture`"]
fn a_user_sustains_5000_writes_per_second() {
    let mut store = upgraded(TestEngine::memory());
    let bytes = write_for(&mut store, 400);
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find(|line| line.starts_with("VmHWM"));
    println!("{bytes} bytes in the tables; {}", peak.unwrap_or_default());
    assert!(bytes < 80 << 20);
}

#[test]
fn sessions_keep_few_large_replies() {
    let mut store = upgraded(TestEngine::memory());
    let opened = store
        .apply(&[work(OpenSession { ttl: ms(MINUTE) })])
        .remove(0);
    let Ok(Outcome::Session(session)) = opened else {
        panic!("{opened:?}");
    };
    let numbered = |seq, first_unacked, work| Request {
        tag: Some(Tag::Session {
            session,
            seq,
            first_unacked,
        }),
        ..Request::new(0, work)
    };
    for seq in 1..=20 {
        send(&mut store, &numbered(seq, 1, large_reply(false))).unwrap();
    }
    for seq in 21..=25 {
        let request = numbered(seq, 1, large_reply(true));
        let first = send(&mut store, &request);
        assert!(first.is_ok() && send(&mut store, &request) == first);
    }
    // `send` checks that a rejected command changes nothing.
    let rejected = send(&mut store, &numbered(31, 1, large_reply(true)));
    assert_eq!(rejected, Err(Rejection::SessionRequired.into()));
    send(&mut store, &numbered(32, 1, increment())).unwrap();
    send(&mut store, &numbered(33, 33, large_reply(true))).unwrap();
    store.now = 2 * MINUTE;
    store.apply(&[expire(10)]);
    let (first, last) = (Key::SessionBytes(0).encode(), Key::Schedule("").encode());
    let left = (Bound::Included(first), Bound::Excluded(last));
    assert_eq!(scan(&**store.engine(), left, false).count(), 0);
}

#[test]
fn a_window_may_wrap_around() {
    for level in [expire(0), raise(1)] {
        let mut store = Store::new(TestEngine::memory());
        store.apply(&[work(OpenSession { ttl: ms(MINUTE) }), level]);
        let requests = [0, 1, u64::MAX].map(|seq| Request {
            tag: Some(Tag::Session {
                session: 1,
                seq,
                first_unacked: u64::MAX,
            }),
            ..Request::new(0, increment())
        });
        let first = store.run(&requests);
        assert!(first.iter().all(Result::is_ok), "{first:?}");
        assert_eq!(store.run(&requests), first);
        store.now = 2 * MINUTE;
        store.apply(&[expire(10)]);
        invariants::check(&**store.engine());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    /// Level 0 keeps each reply in a record, and the model checks it.
    #[test]
    fn a_session_replies_as_at_level_0(
        steps in vec((0..3_u64, 0..70_u64, 0..70_u64), 600),
        upgrade in 0..100_usize,
    ) {
        let mut stores = [(); 2].map(|()| Store::new(TestEngine::memory()));
        let mut highest = 70;
        for store in &mut stores {
            store.apply(&[work(OpenSession { ttl: ms(1000) })]);
        }
        for (step, (ahead, back, unacked)) in steps.into_iter().enumerate() {
            // Each second, this moves the deadline of the session.
            let now = 10 * step as u64;
            for (level, store) in stores.iter_mut().enumerate() {
                let upgrades = level == 1 && step == upgrade;
                send(store, &Request::new(now, if upgrades { raise(1) } else { expire(9) })).unwrap();
            }
            highest += ahead;
            let seq = highest - back;
            // The previous value makes replies of different sizes.
            let put = Put {
                previous: seq % 2 == 0,
                ..Put::new("default", "k", vec![0; seq as usize % 50])
            };
            let request = Request {
                tag: Some(Tag::Session { session: 1, seq, first_unacked: highest - 50 - unacked / 4 }),
                ..Request::new(now, work(put))
            };
            let [old, new] = stores.each_mut().map(|store| send(store, &request));
            prop_assert!(matches!(old, Ok(_) | Err(Refusal::Rejected(Rejection::TagOutOfWindow { .. }))), "{old:?}");
            prop_assert_eq!(old, new);
            invariants::check(&**stores[1].engine());
        }
    }
}
