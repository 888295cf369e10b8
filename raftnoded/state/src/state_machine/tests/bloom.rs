//! Bloom filters on every engine: they deny no item, and leave no blocks behind.

use std::collections::{BTreeMap, BTreeSet};

use proptest::{collection::vec, prelude::*};

use super::*;

const KEYS: [&str; 3] = ["a", "b", "c"];

fn filter(capacity: u64, error_rate: f64, expansion: u32) -> BloomFilter {
    BloomFilter {
        hash_key: (1, 2),
        ..BloomFilter::new(capacity, error_rate, expansion).unwrap()
    }
}

fn add(key: &'static str, items: impl IntoIterator<Item = u32>, filter: &BloomFilter) -> AddItems {
    let items = items
        .into_iter()
        .map(|item| item.to_be_bytes().to_vec().into());
    AddItems {
        namespace: "n".to_owned(),
        key: key.into(),
        items: items.collect(),
        filter: Box::new(filter.clone()),
        condition: None,
    }
}

/// Returns whether a filter may have each item.
fn look_up(store: &Store, key: &'static str, items: impl IntoIterator<Item = u32>) -> Vec<bool> {
    let get = Get {
        items: add(key, items, &BloomFilter::small()).items,
        ..Get::new("n", key)
    };
    let found = get_many(&**store.engine(), &[get], u64::MAX, 0).unwrap();
    let entry = found[0].as_ref().expect("the filter exists");
    entry.value.iter().map(|answer| *answer == 1).collect()
}

fn added(reply: &Reply) -> usize {
    match reply {
        Ok(Outcome::ItemsAdded(reply)) => reply.added.iter().filter(|added| **added).count(),
        other => panic!("{other:?}"),
    }
}

#[derive(Clone, Debug)]
enum Act {
    Add(&'static str, Vec<u32>, u32),
    Put(&'static str),
    Delete(&'static str),
    Rename(&'static str, &'static str),
    DeleteNamespace,
    Reclaim(u32),
    /// Restores a snapshot into new engines.
    Migrate,
}

fn act() -> impl Strategy<Value = Act> {
    let key = || prop::sample::select(&KEYS[..]);
    prop_oneof![
        8 => (key(), vec(0..40_u32, 0..9), prop_oneof![Just(0_u32), Just(2)])
            .prop_map(|(key, items, expansion)| Act::Add(key, items, expansion)),
        1 => key().prop_map(Act::Put),
        1 => key().prop_map(Act::Delete),
        2 => (key(), key()).prop_map(|(from, to)| Act::Rename(from, to)),
        1 => Just(Act::DeleteNamespace),
        3 => (0..4_u32).prop_map(Act::Reclaim),
        1 => Just(Act::Migrate),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn a_filter_never_denies_an_item_that_it_has_on_every_engine(acts in vec(act(), 1..40)) {
        let mut stores = Store::on_every_engine();
        let mut known: BTreeMap<&str, BTreeSet<u32>> = BTreeMap::new();
        for act in acts {
            let step = match &act {
                Act::Add(key, items, expansion) => {
                    work(add(key, items.iter().copied(), &filter(5, 0.1, *expansion)))
                }
                Act::Put(key) => put("n", key.as_bytes(), b"v"),
                Act::Delete(key) => work(Delete::new("n", vec![(*key).into()])),
                Act::Rename(from, to) => work(Rename {
                    namespace: "n".to_owned(),
                    from: (*from).into(),
                    to: (*to).into(),
                    condition: None,
                }),
                Act::DeleteNamespace => delete_namespace("n"),
                Act::Reclaim(limit) => reclaim(*limit),
                Act::Migrate => {
                    let stream = stores[0].save();
                    stores = Store::on_every_engine();
                    for store in &mut stores {
                        store.restore(&stream).unwrap();
                    }
                    continue;
                }
            };
            let replies: Vec<_> = stores.iter_mut().map(|store| store.apply(std::slice::from_ref(&step))).collect();
            prop_assert!(replies.iter().all(|reply| *reply == replies[0]));
            let succeeded = replies[0][0].is_ok();
            match act {
                // All items or none.
                Act::Add(key, items, _) if succeeded => known.entry(key).or_default().extend(items),
                Act::Put(key) | Act::Delete(key) if succeeded => drop(known.remove(key)),
                Act::Rename(from, to) if succeeded && from != to => {
                    if let Some(items) = known.remove(from) {
                        known.insert(to, items);
                    } else if let Ok(Outcome::Renamed(RenameReply { found: true, .. })) = replies[0][0] {
                        known.remove(to);
                    }
                }
                Act::DeleteNamespace => known.clear(),
                _ => {}
            }
            let sum = hash(&**stores[0].engine()).unwrap();
            for store in &stores {
                invariants::check(&**store.engine());
                assert_eq!(hash(&**store.engine()).unwrap(), sum);
                for (key, items) in &known {
                    let found = look_up(store, key, items.iter().copied());
                    assert!(!found.contains(&false), "{key} denies an item");
                }
            }
        }
        // Nothing is left of deleted filters.
        for store in &mut stores {
            store.apply(&[delete_namespace("n")]);
            while has_dropped(&**store.engine()).unwrap() {
                store.apply(&[reclaim(3)])[0].as_ref().unwrap();
            }
            let blocks = scan(&**store.engine(), keys::blocks(0, None), false);
            assert_eq!(blocks.count(), 0);
            let rest = (keys::blocks(0, None).0, keys::blocks(u64::MAX, None).1);
            assert_eq!(scan(&**store.engine(), rest, false).count(), 0);
        }
    }
}

#[test]
fn a_filter_expires_like_any_key() {
    let mut store = Store::new(TestEngine::memory());
    let touch = Touch {
        namespace: "n".to_owned(),
        key: "a".into(),
        lifetime: Lifetime::Ttl(ms(10)),
        when: TouchWhen::Always,
    };
    store.apply(&[work(add("a", 0..10, &BloomFilter::small())), work(touch)]);
    store.now = 10;
    store.apply(&[expire(10), reclaim(10)]);
    let engine = &**store.engine();
    invariants::check(engine);
    assert_eq!(namespaces(engine).unwrap()[1].bytes, 0);
    assert!(!has_dropped(engine).unwrap());
}

/// All members must set the same bits, also after an update.
#[test]
fn the_bits_never_change() {
    let mut store = Store::new(TestEngine::memory());
    let work = (0..10).map(|part| {
        work(add(
            "a",
            part * 100..(part + 1) * 100,
            &filter(100, 0.01, 2),
        ))
    });
    store.apply(&work.collect::<Vec<_>>());
    assert_eq!(
        format!("{:016x}", hash(&**store.engine()).unwrap()),
        "0890205fe6b85faf"
    );
}

/// Fills a filter, and returns the share of other items that it confirms.
fn measure(count: u32, error_rate: f64) -> f64 {
    let mut store = Store::new(TestEngine::memory());
    let shape = filter(count.into(), error_rate, 0);
    let (mut present, mut confirmed) = (0, 0);
    for start in (0..count).step_by(1000) {
        let reply = store.apply(&[work(add("a", start..start + 1000, &shape))]);
        present += added(&reply[0]);
    }
    for start in (0..count).step_by(1000) {
        assert!(!look_up(&store, "a", start..start + 1000).contains(&false));
        let others = look_up(&store, "a", count + start..count + start + 1000);
        confirmed += others.iter().filter(|found| **found).count();
    }
    let rate = confirmed as f64 / f64::from(count);
    println!(
        "{count} items, {present} added, {} KiB: {:.4} % of other items are confirmed, {:.4} % are promised",
        shape.size() / 1024,
        rate * 100.0,
        shape.error_rate() * 100.0
    );
    rate
}

#[test]
fn a_full_filter_keeps_its_error_rate() {
    assert!(measure(50_000, 0.01) <= 0.01);
}

#[test]
#[ignore = "takes a minute: `cargo test -p raftnoded-state --lib full_filters -- --ignored --nocapture`"]
fn full_filters_of_a_million_items_keep_their_error_rates() {
    for error_rate in [0.01, 0.001, 0.0001] {
        assert!(measure(1_000_000, error_rate) <= error_rate);
    }
}

#[test]
fn a_growing_filter_keeps_its_error_rate() {
    let mut store = Store::new(TestEngine::memory());
    for start in (0..50_000).step_by(1000) {
        store.apply(&[work(add("a", start..start + 1000, &filter(100, 0.01, 2)))]);
    }
    let others = (0..50).flat_map(|part| {
        let start = (1 << 20) + part * 1000;
        look_up(&store, "a", start..start + 1000)
    });
    let rate = others.filter(|found| *found).count() as f64 / 50_000.0;
    println!(
        "a filter that grew from 100 to 50,000 items confirms {:.3} % of others",
        rate * 100.0
    );
    assert!(rate <= 0.01, "{rate}");
}
