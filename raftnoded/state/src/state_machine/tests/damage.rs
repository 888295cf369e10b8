//! Tests that inconsistent records stop the node, and never cause a wrong reply.

use super::*;
use layout::keys::{Due, Key};

const LEASE: u64 = 1;
const SESSION: u64 = 2;

fn tagged(seq: u64) -> Option<Tag> {
    Some(Tag::Session {
        session: SESSION,
        seq,
        first_unacked: 1,
    })
}

fn with_life(key: &'static [u8], lifetime: Lifetime) -> Work {
    work(Put {
        lifetime,
        ..Put::new("default", key, "v")
    })
}

/// A store with an entry of each kind, and a session with two replies.
fn store() -> Store {
    let mut store = Store::new(TestEngine::memory());
    let request = |tag, work| Request {
        tag,
        ..Request::new(10, work)
    };
    let lasting = with_life(b"k", Lifetime::Forever);
    for reply in store.run(&[
        request(None, work(GrantLease { ttl: ms(100) })),
        request(None, work(OpenSession { ttl: ms(1000) })),
        request(None, with_life(b"leased", Lifetime::Lease(LEASE))),
        request(None, with_life(b"mortal", Lifetime::Ttl(ms(100)))),
        request(tagged(1), lasting.clone()),
        request(tagged(2), lasting),
    ]) {
        reply.unwrap();
    }
    invariants::check(&**store.engine());
    store
}

/// Replaces or removes a record, and returns the error of a log entry that reads it.
fn fault(damage: (Key<'_>, Option<&[u8]>), tag: Option<Tag>, work: Work) -> String {
    let store = store();
    let mut writes = Writes::default();
    let (key, value) = damage;
    writes.set(key.encode(), value.map(Slice::from));
    store.engine().write(writes).unwrap();
    let request = Request {
        tag,
        ..Request::new(200, work)
    };
    let mut applier = Applier::new(&**store.engine()).unwrap();
    match applier.apply(7, request.decoded()) {
        Err(error @ EngineError::Corrupt { .. }) => error.to_string(),
        other => panic!("{key}: {other:?}"),
    }
}

#[test]
fn what_contradicts_something_else_is_named() {
    let expire = || expire(10);
    let again = || with_life(b"k", Lifetime::Forever);
    let leased = || with_life(b"leased", Lifetime::Forever);
    let id = 1;
    let no_counts = record::encode(&record::NamespaceRecord {
        id,
        create_revision: 0,
        keys: 0,
        bytes: 0,
        settings: NamespaceSettings::default(),
        cache: None,
    });
    let no_keys = record::encode(&record::LeaseRecord {
        owner: 0,
        ttl: ms(100),
        ends: 110,
        keys: 0,
        removed_to: None,
        etcd: None,
    });
    let session = store().engine().get(&Key::Session(SESSION).encode());
    let cut_reply = [&session.unwrap().unwrap()[..], &[1, 9, 0]].concat();
    for (damage, tag, command, expected) in [
        (
            (Key::Entry(id, b"mortal"), None),
            None,
            expire(),
            "entry 1/mortal",
        ),
        (
            (Key::Entry(id, b"leased"), None),
            None,
            expire(),
            "entry 1/leased",
        ),
        ((Key::Lease(LEASE), None), None, expire(), "lease 1"),
        ((Key::Lease(LEASE), None), None, leased(), "lease 1"),
        (
            (Key::Lease(LEASE), Some(&no_keys[..])),
            None,
            leased(),
            "lease 1",
        ),
        (
            (Key::Deadline(20, Due::Session(9)), Some(&[][..])),
            None,
            expire(),
            "session 9",
        ),
        (
            (Key::Deadline(20, Due::Lease(9)), Some(&[][..])),
            None,
            expire(),
            "lease 9",
        ),
        (
            (Key::Session(SESSION), Some(b"\x00\x01")),
            tagged(3),
            again(),
            "session 2",
        ),
        (
            (Key::Session(SESSION), Some(&cut_reply[..])),
            tagged(3),
            again(),
            "session 2",
        ),
        (
            (Key::Reply(SESSION, 2), None),
            tagged(2),
            again(),
            "reply 2 of session 2",
        ),
        (
            (Key::Reply(SESSION, 2), Some(b"\x07")),
            tagged(2),
            again(),
            "reply 2 of session 2",
        ),
        (
            (Key::Namespace("default"), Some(&no_counts[..])),
            None,
            again(),
            "counts of namespace 1",
        ),
        (
            (Key::Name(id), Some(b"gone")),
            None,
            expire(),
            "name of namespace 1",
        ),
        (
            (Key::Name(id), Some(b"\xff")),
            None,
            expire(),
            "name of namespace 1",
        ),
    ] {
        let message = fault(damage, tag, command);
        assert!(message.contains(expected), "{message}");
    }
}
