//! Keys that expire at a date, while the date moves against the clock.

use std::collections::BTreeMap;

use common::protocol::{Dated, ExpiringWrite, TypedPut};
use proptest::prelude::*;

use super::*;

fn put_until(key: u8, date: u64) -> Work {
    let write = ExpiringWrite::Put(TypedPut {
        put: Put::new(DEFAULT_NAMESPACE, vec![key], "v"),
        value_type: None,
    });
    work(Command::Run(Run {
        steps: vec![Step::Dated(Box::new(Dated { date, write }))],
        ..Run::default()
    }))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_key_ends_at_its_date_and_never_returns(
        steps in prop::collection::vec((0..3_u64, 1..30_u64, 0..8_u8, 1..100_u64), 1..40),
    ) {
        for mut store in Store::on_every_engine() {
            store.apply(&[raise(2), put_for(DEFAULT_NAMESPACE, b"ttl", Lifetime::Ttl(ms(1000)))]);
            let mut live = BTreeMap::new();
            for &(pause, epoch, key, date) in &steps {
                (store.now, store.epoch) = (store.now + 10 * pause, 10 * epoch);
                if key < 6 {
                    // The date goes back when the expired keys are gone.
                    store.apply(&[expire(100), put_until(key, 10 * date)]);
                    live.insert(key, 10 * date);
                } else {
                    store.apply(&[expire(u32::from(key) - 6)]);
                }
                live.retain(|_, date| *date > store.now + store.epoch);
                let state = &**store.engine();
                for key in 0..6 {
                    let found = get(state, &Get::new(DEFAULT_NAMESPACE, vec![key]), store.now);
                    prop_assert_eq!(found.unwrap().is_some(), live.contains_key(&key));
                }
                let keys = describe(state, DEFAULT_NAMESPACE).unwrap().keys;
                prop_assert_eq!(keys, 1 + live.len() as u64, "a TTL ignores the date");
                invariants::check(state);
            }
        }
    }
}
