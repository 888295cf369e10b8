//! Namespaces that evict keys.

use common::protocol::{CacheInfo, EvictionPolicy, NoteReads, SetEviction, SetEvictionPolicy};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;

const CACHE: &str = "cache";

fn set_eviction(is_on: bool) -> Work {
    work(Command::SetEviction(SetEviction {
        namespace: CACHE.into(),
        is_on,
    }))
}

fn set_policy(policy: EvictionPolicy) -> Work {
    let namespace = CACHE.into();
    work(Command::SetEvictionPolicy(SetEvictionPolicy {
        namespace,
        policy,
    }))
}

fn read(key: impl Into<Bytes>) -> Work {
    work(Command::NoteReads(Box::new(NoteReads {
        namespace: CACHE.into(),
        keys: vec![key.into()],
        hits: 2,
        misses: 1,
    })))
}

fn expiring(key: &[u8], time: u64) -> Work {
    put_for(CACHE, key, Lifetime::Ttl(ms(time)))
}

fn info(store: &Store) -> CacheInfo {
    describe_cache(&**store.engine(), CACHE).unwrap().unwrap()
}

fn limit(max_keys: Change<u64>, max_bytes: Change<u64>) -> Work {
    work(SetNamespace {
        name: CACHE.into(),
        max_keys,
        max_bytes,
        ..SetNamespace::default()
    })
}

fn keys(store: &Store) -> String {
    let all = invariants::contents(&**store.engine())
        .into_keys()
        .filter(|(name, _)| name == CACHE);
    Vec::from_iter(all.map(|(_, key)| String::from_utf8(key.into()).unwrap())).join(" ")
}

fn shortage(cache_bytes: u64, cache_floor: u64) -> Shortage {
    Shortage {
        cache_bytes,
        cache_floor,
        ..Shortage::default()
    }
}

/// Applies upkeep until none is due.
fn keep_up(store: &mut Store, shortage: Shortage) {
    let due = |state: &dyn Reader| {
        [due_evictions(state), plan_relief(state, shortage)]
            .map(Result::unwrap)
            .concat()
    };
    while let due @ [_, ..] = &due(&**store.engine())[..] {
        store.apply(&Vec::from_iter(due.iter().cloned().map(Work::Upkeep)));
    }
}

#[test]
fn the_least_recently_used_key_goes_first_whatever_its_ttl() {
    let mut store = Store::new(TestEngine::memory());
    // The cache is older than the feature.
    store.apply(&[
        raise(2),
        create(CACHE),
        limit(Change::Set(3), Change::Keep),
        set_eviction(true),
    ]);
    store.apply(&[
        put(CACHE, b"a", b""),
        put(CACHE, b"b", b""),
        expiring(b"c", 1000),
        raise(3),
    ]);
    keep_up(&mut store, Shortage::default());
    let touch = work(Touch {
        namespace: CACHE.into(),
        key: "c".into(),
        lifetime: Lifetime::Ttl(ms(500)),
        ..Touch::default()
    });
    for (uses, new, left) in [
        (vec![read("a"), read("missing")], b"d", "a c d"),
        (vec![touch], b"e", "c d e"),
        (vec![read("d"), read("c"), read("d")], b"f", "c d f"),
        (vec![], b"g", "d f g"),
    ] {
        store.apply(&uses);
        store.apply(&[expiring(new, 100)]);
        assert_eq!(keys(&store), left);
        invariants::check(&**store.engine());
    }
    assert_eq!((info(&store).hits, info(&store).misses), (10, 5));
}

#[test]
fn a_volatile_cache_keeps_keys_without_a_ttl() {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[
        raise(3),
        put(CACHE, b"a", b""),
        expiring(b"x", 9),
        expiring(b"y", 9),
    ]);
    store.apply(&[
        limit(Change::Set(3), Change::Keep),
        set_policy(EvictionPolicy::Volatile),
    ]);
    for (write, is_stored, left) in [
        (set_eviction(true), true, "a x y"),
        (expiring(b"z", 9), true, "a y z"),
        (put(CACHE, b"b", b""), true, "a b z"),
        (put(CACHE, b"c", b""), true, "a b c"),
        (put(CACHE, b"d", b""), false, "a b c"),
        (expiring(b"x", 9), false, "a b c"),
        (limit(Change::Set(1), Change::Keep), true, "a b c"),
        (set_policy(EvictionPolicy::AllKeys), true, "c"),
    ] {
        assert_eq!(store.apply(&[write])[0].is_ok(), is_stored);
        keep_up(&mut store, Shortage::default());
        assert_eq!(keys(&store), left);
    }
}

#[test]
fn at_level_2_keys_near_their_expiry_go_first_and_then_the_oldest() {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[
        raise(2),
        create(CACHE),
        limit(Change::Set(4), Change::Keep),
        set_eviction(true),
    ]);
    store.apply(&[
        put(CACHE, b"b", b""),
        put(CACHE, b"a", b""),
        expiring(b"late", 9000),
        expiring(b"soon", 5000),
    ]);
    for (write, left) in [
        // A write does not evict its own key.
        (expiring(b"first", 1000), "a b first late"),
        (put(CACHE, b"c", b""), "a b c late"),
        (put(CACHE, b"d", b""), "a b c d"),
        (put(CACHE, b"b", b"again"), "a b c d"),
        (put(CACHE, b"e", b""), "b c d e"),
        (limit(Change::Set(2), Change::Keep), "b e"),
    ] {
        assert!(store.apply(&[write])[0].is_ok());
        assert_eq!(keys(&store), left);
    }
    assert_eq!(info(&store).evicted, 6);
    assert_eq!(
        store
            .events
            .iter()
            .filter(|it| it.kind == EventKind::Delete)
            .count(),
        6
    );

    let replies = store.apply(&[
        limit(Change::Keep, Change::Set(50)),
        put(CACHE, b"large", &[0; 50]),
    ]);
    assert!(replies[1].is_err(), "it cannot fit, so it evicts nothing");
    let replies = store.apply(&[set_eviction(false), put(CACHE, b"f", b"")]);
    assert!(replies[1].is_err());
    assert_eq!(keys(&store), "b e");
}

#[test]
fn a_shortage_of_memory_takes_only_keys_of_caches() {
    let mut store = Store::new(TestEngine::memory());
    let fill = |name| (0..50u8).map(move |key| put(name, &[b'A' + key], b"value"));
    store.apply(&Vec::from_iter(
        [raise(2)]
            .into_iter()
            .chain(fill("safe"))
            .chain(fill(CACHE)),
    ));
    store.apply(&[set_eviction(true)]);
    let count = |store: &Store, name| describe(&**store.engine(), name).unwrap().keys;
    keep_up(&mut store, shortage(u64::MAX, 3200));
    assert_eq!([count(&store, "safe"), count(&store, CACHE)], [50, 10]);
    assert!(caches_exceed(&**store.engine(), 3000).unwrap());
    keep_up(&mut store, shortage(1, 0));
    assert_eq!([count(&store, "safe"), count(&store, CACHE)], [50, 0]);
}

#[test]
fn the_least_recently_used_keys_of_all_caches_go_first() {
    let mut store = Store::new(TestEngine::memory());
    let fill = |name, count: u8| (0..count).map(move |key| put(name, &[key], &[0; 1000]));
    let make_cache = |name: &str| {
        let (namespace, is_on) = (name.into(), true);
        work(Command::SetEviction(SetEviction { namespace, is_on }))
    };
    let writes = fill(CACHE, 10)
        .chain(fill("idle", 20))
        .chain(fill("busy", 100));
    store.apply(&Vec::from_iter([raise(3)].into_iter().chain(writes)));
    store.apply(&[CACHE, "idle", "busy"].map(make_cache));
    store.apply(&Vec::from_iter((0..10).map(|key| read(vec![key]))));
    // The memory of 100 such keys.
    keep_up(&mut store, shortage(10_000, 100 * 1427));
    let count = |name| describe(&**store.engine(), name).unwrap().keys;
    assert_eq!([CACHE, "idle", "busy"].map(count), [10, 0, 90]);
}

#[test]
fn the_history_of_a_cache_yields_before_its_keys() {
    let mut store = Store::new(TestEngine::memory());
    let writes = (0..200u8).map(|turn| put(CACHE, &[b'a' + turn % 5], &[turn; 1000]));
    store.apply(&Vec::from_iter([raise(2)].into_iter().chain(writes)));
    store.apply(&[set_eviction(true)]);
    let shortage = shortage(3000, 0);
    let due = plan_relief(&**store.engine(), shortage).unwrap();
    assert!(
        matches!(due[..], [Upkeep::Trim { bytes: 3000, .. }]),
        "{due:?}"
    );
}

#[test]
fn a_large_namespace_becomes_a_cache_in_steps() {
    let mut store = Store::new(TestEngine::memory());
    let count = raftnoded_base::limits::PIECE_KEYS * 2 + 5;
    store.apply(&[raise(3)]);
    store.apply(&Vec::from_iter(
        (0..count).map(|key| put(CACHE, key.to_string().as_bytes(), b"")),
    ));
    store.apply(&[
        set_policy(EvictionPolicy::Volatile),
        put(CACHE, b"999", b"again"),
        expiring(b"0", 9),
    ]);
    keep_up(&mut store, Shortage::default());
    invariants::check(&**store.engine());
    store.apply(&[
        set_policy(EvictionPolicy::AllKeys),
        read("998"),
        put(CACHE, b"999", b"again"),
    ]);
    invariants::check(&**store.engine());
    keep_up(&mut store, Shortage::default());
    store.apply(&[limit(Change::Set(1), Change::Keep)]);
    keep_up(&mut store, Shortage::default());
    assert_eq!(keys(&store), "999");
    invariants::check(&**store.engine());
}

#[test]
fn reading_ahead_in_a_large_cache_keeps_the_order() {
    let mut store = Store::new(TestEngine::memory());
    let full = raftnoded_base::limits::PREFETCH_FROM;
    store.apply(&[
        raise(2),
        create(CACHE),
        limit(Change::Set(full), Change::Keep),
        set_eviction(true),
    ]);
    // The order of the names differs from that of the writes.
    let names = Vec::from_iter((0..full + 1000).map(|it| (it * 7919 % 100_003).to_string()));
    // The store of the tests copies its batch for each entry.
    for some in names.chunks(10) {
        let writes = some.iter().map(|name| put(CACHE, name.as_bytes(), b""));
        store.apply(&Vec::from_iter(writes));
    }
    let gone = info(&store).evicted as usize;
    assert!((1000..1100).contains(&gone), "{gone}");
    let mut youngest = names[gone..].to_vec();
    youngest.sort();
    assert!(keys(&store) == youngest.join(" "));
}

#[test]
fn a_cache_stays_within_its_quota_with_any_batches() {
    let mut random = StdRng::seed_from_u64(47);
    let mut change = || {
        let [key, other] = [(); 2].map(|()| Bytes::from(random.random_range(0..60).to_string()));
        let lifetime = [
            Lifetime::Forever,
            Lifetime::Ttl(ms(random.random_range(1..400))),
        ][random.random_range(0..2)];
        match random.random_range(0..100) {
            0 => work(DeletePrefix {
                namespace: CACHE.into(),
                prefix: "".into(),
            }),
            1..10 => work(Delete::new(CACHE, vec![key])),
            10..20 => work(Touch {
                namespace: CACHE.into(),
                key,
                lifetime,
                ..Touch::default()
            }),
            20..30 => work(Rename {
                namespace: CACHE.into(),
                from: key,
                to: other,
                condition: None,
            }),
            30..35 => expire(3),
            35..40 => reclaim(20),
            40..43 => Work::Upkeep(Upkeep::Evict {
                namespace: 2,
                bytes: 500,
            }),
            43..55 => read(key),
            55 => set_policy(EvictionPolicy::ALL[random.random_range(0..2)]),
            size => work(Put {
                lifetime,
                ..Put::new(CACHE, key, vec![0; size])
            }),
        }
    };
    let (mut stores, mut single) = (Store::on_every_engine(), Store::new(TestEngine::memory()));
    let mut batch = vec![
        raise(3),
        create(CACHE),
        limit(Change::Set(20), Change::Set(1400)),
        set_eviction(true),
    ];
    for _ in 0..150 {
        single.now += 10;
        for one in &batch {
            single.apply(std::slice::from_ref(one));
        }
        for store in &mut stores {
            store.now = single.now;
            store.apply(&batch);
            invariants::check(&**store.engine());
            let info = describe(&**store.engine(), CACHE).unwrap();
            assert!(info.keys <= 20 && info.bytes <= 1400, "{info:?}");
            assert_eq!(keys(store), keys(&single));
        }
        batch = Vec::from_iter((0..6).map(|_| change()));
    }
    assert!(info(&single).evicted > 20);
}
