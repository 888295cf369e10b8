//! The atomic change of the settings of a namespace, and its dry run.

use common::protocol::{Configure, Description, Losses, Recipient, SettingsPreview, Undo};

use super::*;

const SPACE: &str = "space";

/// Returns a change of the quota of keys and of the eviction.
fn change(max_keys: Change<u64>, evict: Option<bool>) -> Configure {
    let limits = SetNamespace {
        name: SPACE.into(),
        max_keys,
        ..SetNamespace::default()
    };
    Configure {
        limits,
        evict,
        ..Configure::default()
    }
}

fn configure(store: &mut Store, change: &Configure) -> Result<Description, Refusal> {
    let command = Command::Configure(Box::new(change.clone()));
    match store.apply(&[work(command)]).remove(0)? {
        Outcome::Configured(description) => Ok(*description),
        other => panic!("{other:?}"),
    }
}

fn described(store: &Store) -> Description {
    describe_settings(&**store.engine(), SPACE).unwrap()
}

fn preview(store: &Store, change: &Configure) -> Result<SettingsPreview, StoreError> {
    preview_settings(&**store.engine(), change, store.now)
}

/// Returns a store with a new namespace, whose values have different sizes.
fn filled(recipient: Recipient, evict: Option<bool>, keys: usize) -> Store {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(3)]);
    configure(
        &mut store,
        &Configure {
            recipient,
            ..change(Change::Keep, evict)
        },
    )
    .unwrap();
    let put = |key: usize| put(SPACE, key.to_string().as_bytes(), &vec![0; key % 100]);
    store.apply(&Vec::from_iter((0..keys).map(put)));
    store
}

#[test]
fn a_cache_evicts_only_by_the_result_of_a_change() {
    let mut store = filled(Recipient::New, Some(true), 100);
    assert_eq!(described(&store).history, None);
    for (max_keys, evict, left) in [(10, false, 100), (60, true, 60)] {
        let after = configure(&mut store, &change(Change::Set(max_keys), Some(evict))).unwrap();
        assert_eq!(
            (after.info.keys, after.cache.map(|it| it.evicted).is_some()),
            (left, evict)
        );
        assert_eq!(after, described(&store));
    }
}

#[test]
fn settings_that_a_change_does_not_name_stay() {
    let mut store = filled(Recipient::New, Some(true), 0);
    let mut all = change(Change::Set(5), None);
    (all.history_age, all.large_hashes) = (Change::Set(ms(5000)), Some(true));
    let mut expected = configure(&mut store, &all).unwrap();
    assert!(
        expected.large_hashes
            && expected.history.is_some()
            && expected.cache.map(|it| it.evicted).is_some()
    );
    expected.info.settings.max_keys = None;
    assert_eq!(
        configure(&mut store, &change(Change::Clear, None)),
        Ok(expected)
    );
}

#[test]
fn a_refused_part_changes_nothing() {
    let mut store = filled(Recipient::NewForEtcd, None, 0);
    let before = described(&store);
    let (mut evicts, mut forgets) = (
        change(Change::Set(1), Some(true)),
        change(Change::Set(1), None),
    );
    (evicts.history_age, evicts.large_hashes) = (Change::Set(ms(5000)), Some(true));
    forgets.history_age = Change::Clear;
    let mut creates = Configure {
        recipient: Recipient::NewForEtcd,
        ..evicts.clone()
    };
    creates.limits.name = "new".into();
    for change in [evicts, forgets, creates] {
        let refusal = configure(&mut store, &change).unwrap_err();
        assert_eq!(
            preview(&store, &change).unwrap_err().to_string(),
            refusal.to_string()
        );
        assert_eq!(described(&store), before);
    }
    assert!(!exists(&**store.engine(), "new").unwrap());
}

#[test]
fn a_history_keeps_the_keys_that_are_evicted_as_it_starts() {
    let mut store = filled(Recipient::New, Some(true), 100);
    let history_age = Change::Set(ms(5000));
    let lower = Configure {
        history_age,
        ..change(Change::Set(10), None)
    };
    assert_eq!(configure(&mut store, &lower).unwrap().info.keys, 10);
    let undo = Undo {
        namespace: SPACE.into(),
        target: WatchTarget::Prefix("".into()).into(),
        revision: Some(store.index),
    };
    configure(&mut store, &change(Change::Clear, None)).unwrap();
    assert!(store.apply(&[work(Command::Undo(undo))])[0].is_ok());
    assert_eq!(described(&store).info.keys, 100);
}

#[test]
fn a_dry_run_counts_what_is_evicted_and_erased() {
    let mut store = filled(Recipient::New, None, 100);
    let before = described(&store);
    let mut lower = change(Change::Keep, Some(true));
    (lower.limits.max_bytes, lower.history_age) = (Change::Set(1000), Change::Clear);
    let preview = preview(&store, &lower).unwrap();
    let after = configure(&mut store, &lower).unwrap();
    let losses = Losses {
        evicts_keys: 100 - after.info.keys,
        evicts_bytes: before.info.bytes - after.info.bytes,
        erases_history_bytes: before.history.unwrap().bytes,
        is_estimate: false,
    };
    assert!(losses.evicts_keys > 0 && losses.erases_history_bytes > 0);
    assert_eq!(preview, SettingsPreview { after, losses });
}

#[test]
fn a_dry_run_counts_the_changes_that_a_shorter_history_loses() {
    let mut store = filled(Recipient::New, None, 100);
    let old = described(&store).history.unwrap().bytes;
    store.now += 2 * 3_600_000;
    store.apply(&[put(SPACE, b"recent", b"")]);
    for (hours, erased) in [(3, 0), (1, old)] {
        let history_age = Change::Set(ms(hours * 3_600_000));
        let shorter = Configure {
            history_age,
            ..change(Change::Keep, None)
        };
        assert_eq!(
            preview(&store, &shorter)
                .unwrap()
                .losses
                .erases_history_bytes,
            erased
        );
    }
}

#[test]
fn a_dry_run_extrapolates_what_one_log_entry_cannot_evict() {
    let store = filled(Recipient::New, None, 2500);
    let SettingsPreview { after, losses } =
        preview(&store, &change(Change::Set(10), Some(true))).unwrap();
    assert_eq!(
        (after.info.keys, after.cache.map(|it| it.evicted)),
        (10, Some(2490))
    );
    assert_eq!((losses.evicts_keys, losses.is_estimate), (2490, true));
}
