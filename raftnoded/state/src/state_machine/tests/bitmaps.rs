//! Bitmaps against plain vectors of bits. Redis's own tests cover the meaning of each command.

use common::protocol::{
    Answer, BitChange, BitField, BitLookup, BitOperator, BitSpan, Browse, BrowseItem, Lookup,
    Mutation, OnCollection, Overflow, Window,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    collections::{alone, mutate, together},
    *,
};

const KEYS: [&str; 3] = ["a", "b", "c"];

fn set(key: &'static str, offset: usize, width: u8, is_on: bool) -> Step {
    let change = Some((BitChange::Set(-i64::from(is_on)), Overflow::Wrap));
    let field = BitField {
        offset: offset as u32,
        width,
        is_signed: true,
        change,
    };
    mutate(key, CollectionKind::Bitmap, Mutation::SetBits(vec![field]))
}

fn number(store: &Store, key: &'static str, lookup: BitLookup) -> i64 {
    let step = Step::Lookup(Box::new(OnCollection {
        namespace: DEFAULT_NAMESPACE.into(),
        key: key.into(),
        kind: CollectionKind::Bitmap,
        operation: Lookup::Bits(lookup),
    }));
    match read_steps(&**store.engine(), &[step], 0, 0)
        .unwrap()
        .results[..]
    {
        [StepResult::Found(Answer::Number(number))] => number,
        ref other => panic!("{other:?}"),
    }
}

/// Returns a position near the edge of a block.
fn position(rng: &mut StdRng) -> usize {
    (rng.random_range(0..6) * 4096 + rng.random_range(0..100_usize)).saturating_sub(70)
}

/// Changes one of the bitmaps in the model, and returns the work that does the same.
fn change(rng: &mut StdRng, model: &mut [Vec<bool>; 3], at: usize) -> Work {
    let [one, other] = [0; 2].map(|_| rng.random_range(0..3));
    let (operator, combine): (_, fn(bool, bool) -> bool) = match rng.random_range(0..12) {
        0 => (BitOperator::And, |one, other| one & other),
        1 => (BitOperator::Or, |one, other| one | other),
        2 => (BitOperator::Xor, |one, other| one ^ other),
        3 => (BitOperator::Not, |one, _| !one),
        4 | 5 => {
            model[at] = vec![true; 8];
            return put(DEFAULT_NAMESPACE, KEYS[at].as_bytes(), &[u8::MAX]);
        }
        _ => {
            let steps = (0..=one).map(|_| {
                let (start, width, is_on) = (position(rng), rng.random_range(1..=64), rng.random());
                let (bits, end) = (&mut model[at], start + usize::from(width));
                bits.resize(bits.len().max(end.next_multiple_of(8)), false);
                bits[start..end].fill(is_on);
                set(KEYS[at], start, width, is_on)
            });
            return together(steps.collect());
        }
    };
    let sources = &[one, other][..if operator == BitOperator::Not { 1 } else { 2 }];
    let length = sources.iter().map(|it| model[*it].len()).max().unwrap();
    let bit = |key: usize, at| model[key].get(at) == Some(&true);
    model[at] = Vec::from_iter((0..length).map(|at| combine(bit(one, at), bit(other, at))));
    let sources = sources.iter().map(|it| KEYS[*it].into()).collect();
    alone(mutate(
        KEYS[at],
        CollectionKind::Bitmap,
        Mutation::CombineBits(operator, sources),
    ))
}

#[test]
fn both_forms_have_the_same_bits_on_every_engine() {
    for mut store in Store::on_every_engine() {
        let (rng, mut model) = (&mut StdRng::seed_from_u64(66), Default::default());
        store.apply(&[raise(4)]);
        for _ in 0..300 {
            let at = rng.random_range(0..3);
            store.apply(&[change(rng, &mut model, at), reclaim(9)]);
            invariants::check(&**store.engine());
            let (key, bits) = (KEYS[at], &model[at]);
            let Some(entry) = get(&**store.engine(), &Get::new(DEFAULT_NAMESPACE, key), 0).unwrap()
            else {
                assert!(bits.is_empty());
                continue;
            };
            let bytes = bits
                .chunks(8)
                .map(|it| it.iter().fold(0, |byte, bit| byte << 1 | u8::from(*bit)));
            assert!(bytes.eq(entry.value));
            let (first, last) = (position(rng), position(rng));
            let span = BitSpan {
                first: first as i64,
                last: Some(last as i64),
                in_bits: true,
            };
            let having = |wanted| (first..=last).filter(move |at| bits.get(*at) == Some(&wanted));
            assert_eq!(
                number(&store, key, BitLookup::Count(span)),
                having(true).count() as i64
            );
            for wanted in [false, true] {
                let expected = having(wanted).next().map_or(-1, |at| at as i64);
                assert_eq!(
                    number(&store, key, BitLookup::Find(wanted, span)),
                    expected,
                    "{span:?}"
                );
            }
        }
    }
}

#[test]
fn a_bit_costs_the_history_little_at_any_length() {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(4), alone(set("a", u32::MAX as usize, 1, true))]);
    store.apply(&Vec::from_iter(
        (0..200).map(|user| alone(set("a", user * 1_000_003, 1, true))),
    ));
    let history = describe_histories(&**store.engine(), None)
        .unwrap()
        .remove(0);
    assert!(history.bytes < 200 * 100, "{history:?}");
    assert!(
        describe(&**store.engine(), DEFAULT_NAMESPACE)
            .unwrap()
            .bytes
            < 200 * 512
    );
}

#[test]
fn a_history_has_every_state_of_a_short_bitmap() {
    let (mut store, rng) = (
        Store::new(TestEngine::memory()),
        &mut StdRng::seed_from_u64(7),
    );
    store.apply(&[raise(4)]);
    let gets = KEYS.map(|key| Get::new(DEFAULT_NAMESPACE, key));
    let values = |store: &Store| {
        gets.each_ref()
            .map(|it| Some(get(&**store.engine(), it, 0).unwrap()?.value))
    };
    let mut states = vec![(revision(&**store.engine()).unwrap(), values(&store))];
    for _ in 0..300 {
        let at = rng.random_range(0..3);
        match rng.random_range(0..12) {
            0 => drop(
                store
                    .submit(Delete::new(DEFAULT_NAMESPACE, vec![KEYS[at].into()]))
                    .unwrap(),
            ),
            1 => {
                let (to, expected) = &states[rng.random_range(0..states.len())];
                if let Outcome::Started(revision) = store
                    .submit(Command::Revert(super::large_change::revert(
                        "",
                        common::protocol::Reverted::After((*to).into()),
                    )))
                    .unwrap()
                {
                    store.finish_large(revision).unwrap();
                }
                assert!(values(&store) == *expected);
            }
            _ => drop(store.apply(&[change(rng, &mut Default::default(), at), reclaim(9)])),
        }
        states.push((revision(&**store.engine()).unwrap(), values(&store)));
    }
    // Growth beyond the limit keeps the earlier states.
    store.apply(&[together(vec![
        set("a", 5, 64, true),
        set("a", 1 << 30, 1, true),
    ])]);
    for (revision, expected) in states {
        let past = Past::new(&**store.engine(), DEFAULT_NAMESPACE, revision.into(), 0).unwrap();
        assert!(
            gets.each_ref()
                .map(|it| Some(past.get(it, 0).unwrap()?.value))
                == expected,
            "{revision}"
        );
    }
}

#[test]
fn a_short_bitmap_of_an_earlier_level_is_listed_and_parsed_as_a_value() {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[
        raise(3),
        alone(set("a", 47_999, 1, true)),
        alone(set("a", 1, 1, true)),
        raise(4),
    ]);
    let list = List {
        namespace: DEFAULT_NAMESPACE.into(),
        keys_only: true,
        ..List::default()
    };
    let page = list_typed(&**store.engine(), &list, 1000, 0).unwrap().page;
    let listed = &page.entries[0];
    assert_eq!((listed.size, listed.collection()), (6000, None));

    let request = Browse {
        namespace: DEFAULT_NAMESPACE.into(),
        prefix: "".into(),
        folds: false,
        window: Window::First,
    };
    let page = browse(&**store.engine(), &request, 0).unwrap();
    let [BrowseItem::Key { entry, head, .. }] = &page.items[..] else {
        panic!("{page:?}");
    };
    assert_eq!((entry, &head[..2]), (listed, &b"@\0"[..]));

    let sum = store.submit(Increment {
        namespace: DEFAULT_NAMESPACE.into(),
        key: "a".into(),
        by: 1,
        lifetime: Lifetime::Keep,
    });
    assert!(
        matches!(
            sum,
            Err(common::Error::Rejected(Rejection::NotAnInteger { .. }))
        ),
        "{sum:?}"
    );
}
