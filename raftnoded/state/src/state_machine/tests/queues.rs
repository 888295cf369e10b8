//! A contender for a lock keeps its place until its lease ends.

use common::protocol::{FirstPlace, Place, SetEviction, contender_key};

use super::*;

const TTL: u64 = 10_000;

fn start(level: FeatureLevel) -> Store {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(level), create("n")]);
    store
}

/// Enters the queue of the lock `job`.
fn enter(store: &mut Store) -> Place {
    store.apply(&[work(GrantLease { ttl: ms(TTL) })]);
    let lease = store.index;
    let key = contender_key(b"job/", lease);
    store.apply(&[put_for("n", &key, Lifetime::Lease(lease))]);

    let token = store.index;
    Place { token, lease }
}

fn first(store: &Store, namespace: &str, prefix: &'static str) -> Option<Place> {
    invariants::check(&**store.engine());
    let query = FirstPlace {
        namespace: namespace.to_owned(),
        prefix: prefix.into(),
    };
    first_place(&**store.engine(), &query).unwrap()
}

#[test]
fn a_place_outlasts_each_loss_of_its_key() {
    let losses: [fn(Bytes) -> Vec<Work>; 6] = [
        |key| vec![work(Delete::new("n", vec![key]))],
        |key| vec![put("n", &key, b"no lease")],
        |_| vec![delete_namespace("n"), reclaim(100)],
        |_| {
            vec![work(DeletePrefix {
                namespace: "n".into(),
                prefix: Bytes::new(),
            })]
        },
        |from| {
            vec![work(Rename {
                namespace: "n".into(),
                from,
                to: "other".into(),
                condition: None,
            })]
        },
        |_| {
            let cache = SetEviction {
                namespace: "n".into(),
                is_on: true,
            };
            let quota = SetNamespace {
                name: "n".into(),
                max_keys: Change::Set(1),
                ..SetNamespace::default()
            };
            vec![work(cache), work(quota), put("n", b"newer", b"")]
        },
    ];

    for loss in losses {
        let mut store = start(SUPPORTED_LEVEL);
        let holder = enter(&mut store);
        let key = contender_key(b"job/", holder.lease);
        let loss = loss(key.clone());
        store.apply(&loss);
        let entry = get(&**store.engine(), &Get::new("n", key), 0);
        assert_eq!(entry.ok().flatten().and_then(|entry| entry.lease), None);

        let waiter = enter(&mut store);
        assert_eq!(first(&store, "n", "job/"), Some(holder), "{loss:?}");
        assert_eq!(first(&store, "n", "jo/"), None);
        assert_eq!(first(&store, "default", "job/"), None);

        store.apply(&[work(RevokeLease { id: holder.lease })]);
        assert_eq!(first(&store, "n", "job/"), Some(waiter), "{loss:?}");

        store.now += TTL;
        store.apply(&[expire(100)]);
        assert_eq!(first(&store, "n", "job/"), None);
    }
}

#[test]
fn an_old_log_creates_no_places() {
    let mut store = start(5);
    enter(&mut store);
    assert_eq!(first(&store, "n", "job/"), None);
}

#[test]
fn a_holder_from_before_the_upgrade_keeps_its_place() {
    let mut store = start(5);
    let holder = enter(&mut store);
    enter(&mut store);

    let key = contender_key(b"job/", holder.lease);
    store.apply(&[raise(6), work(Delete::new("n", vec![key]))]);
    assert_eq!(first(&store, "n", "job/"), Some(holder));
}
