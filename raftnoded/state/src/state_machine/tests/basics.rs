//! Tests the initial state, the applied position and the membership.

use super::*;

fn proposal(work: Work) -> Proposal {
    Request::new(0, work).decoded()
}

#[test]
fn initializing_twice_changes_nothing_on_every_engine() {
    for mut store in Store::on_every_engine() {
        store.apply(&[put("default", b"a", b"1"), put("other", b"b", b"2")]);
        let before = store.save();
        let mut batch = Batch::new(&**store.engine());
        initialize(&mut batch).unwrap();
        assert!(batch.writes().is_empty());
        assert_eq!(store.save(), before);
    }
}

#[test]
fn another_layout_is_refused_on_every_engine() {
    for store in Store::on_every_engine() {
        let with_layout = |version: u32| {
            let mut batch = Batch::new(&**store.engine());
            batch.put(keys::Key::Layout.encode(), record::encode(&version));
            let before = batch.writes().clone();
            let error = initialize(&mut batch).unwrap_err();
            assert_eq!(batch.writes(), &before);
            error
        };
        for version in [LAYOUT_VERSION + 1, LAYOUT_VERSION - 1] {
            let error = with_layout(version);
            assert!(matches!(error, OpenError::OtherLayout { found } if found == version));
        }
    }
}

#[test]
fn damage_in_a_record_is_a_fault_and_not_a_reply_on_every_engine() {
    for mut store in Store::on_every_engine() {
        store.apply(&[put("default", b"a", b"1")]);
        let id = describe(&**store.engine(), "default").unwrap().id;
        for bytes in [&b""[..], b"\xff", b"\x00\xff"] {
            let mut applier = Applier::new(&**store.engine()).unwrap();
            applier
                .store()
                .batch
                .put(keys::Key::Entry(id, b"a").encode(), bytes);
            let refused = applier.apply(9, proposal(put("default", b"a", b"2")));
            assert!(
                matches!(refused, Err(EngineError::Corrupt { .. })),
                "{refused:?}"
            );
            let refused = get(&applier.store().batch, &Get::new("default", "a"), 0);
            assert!(
                matches!(
                    refused,
                    Err(StoreError::Engine(EngineError::Corrupt { .. }))
                ),
                "{refused:?}"
            );
        }
    }
}

#[test]
fn an_uninitialized_engine_is_a_fault_on_every_engine() {
    for engine in engines() {
        let mut applier = Applier::new(&**engine.get()).unwrap();
        let result = applier.apply(1, proposal(put("default", b"a", b"1")));
        assert!(
            matches!(result, Err(EngineError::Corrupt { .. })),
            "{result:?}"
        );
    }
}

#[test]
fn numbers_of_namespaces_run_out_without_reuse_on_every_engine() {
    for mut store in Store::on_every_engine() {
        let mut batch = Batch::new(&**store.engine());
        let last = record::encode(&u32::MAX);
        batch.put(keys::Key::NextNamespaceId.encode(), last);
        let writes = batch.into_writes();
        store.engine().write(writes).unwrap();
        for work in [put("m", b"a", b"1"), create("n")] {
            assert_eq!(
                store.apply(&[work]),
                [Err(Rejection::NamespacesExhausted.into())]
            );
        }
    }
}

#[test]
fn membership_and_position_are_kept_on_every_engine() {
    for mut store in Store::on_every_engine() {
        assert_eq!(applied(&**store.engine()).unwrap(), None);
        assert_eq!(membership(&**store.engine()).unwrap(), None);
        let mut applier = Applier::new(&**store.engine()).unwrap();
        let position = Position {
            term: 3,
            index: 70_000,
        };
        applier.set_membership(b"n1,n2,n3");
        let writes = applier.finish(Some(position)).writes;
        store.engine().write(writes).unwrap();
        store.engine.reopen();
        assert_eq!(applied(&**store.engine()).unwrap(), Some(position));
        assert_eq!(
            membership(&**store.engine()).unwrap().as_deref(),
            Some(&b"n1,n2,n3"[..])
        );
    }
}

#[test]
fn hashes_tell_data_apart_and_ignore_the_position_on_every_engine() {
    let mut hashes = Vec::new();
    for mut store in Store::on_every_engine() {
        store.apply(&[put("default", b"a", b"1")]);
        let first = hash(&**store.engine()).unwrap();
        // A rejected command only changes the position.
        store.apply(&[create("default")]);
        assert_eq!(hash(&**store.engine()).unwrap(), first);
        store.apply(&[put("default", b"a", b"2")]);
        let second = hash(&**store.engine()).unwrap();
        assert_ne!(first, second);
        hashes.push((first, second));
    }
    assert!(hashes.iter().all(|pair| *pair == hashes[0]));
}

#[test]
fn the_parts_of_the_data_cover_each_record_once_on_every_engine() {
    use crate::state_machine::snapshot::digest::digest_up_to;

    let parts = |store: &Store| {
        let (mut all, mut next) = (Vec::new(), Some(Vec::new()));
        while let Some(start) = next {
            let part = digest_up_to(&**store.engine(), &start, 1).unwrap();
            next = part.next.clone();
            all.push(part);
        }
        all
    };
    let write = |store: &Store, key: keys::Key<'_>| {
        let mut batch = Batch::new(&**store.engine());
        batch.put(key.encode(), record::encode(&7_u64));
        store.engine().write(batch.into_writes()).unwrap();
    };
    let mut results = Vec::new();
    for mut store in Store::on_every_engine() {
        store.apply(&[
            put("default", b"a", b"1"),
            put("default", b"ab", b"2"),
            put("default", b"abcd", b"3"),
        ]);
        let before = parts(&store);
        let records = scan(&**store.engine(), keys::data(), false).count();
        assert_eq!(before.len(), records);
        assert!(before.iter().all(|part| part.records == 1));
        write(&store, keys::Key::Swept);
        assert_eq!(parts(&store), before);
        write(&store, keys::Key::NextNamespaceId);
        assert_ne!(parts(&store)[0], before[0]);
        results.push(before);
    }
    assert!(results.iter().all(|it| *it == results[0]));
    // Other releases compute the same.
    assert_eq!(hash_bytes(b"a"), 0x529a_4ddc_8ff5_6bbf);
}

#[test]
fn a_part_of_the_data_does_not_end_between_long_similar_keys() {
    use crate::state_machine::snapshot::digest::digest_up_to;

    let mut store = Store::new(TestEngine::memory());
    let keys = [b'1', b'2'].map(|last| [vec![b'k'; 20_000], vec![last]].concat());
    store.apply(&keys.map(|key| put("default", &key, b"")));

    // The start of a part must fit in a handshake.
    let mut next = Some(Vec::new());
    while let Some(start) = next {
        assert!(start.len() < 100);
        next = digest_up_to(&**store.engine(), &start, 1).unwrap().next;
    }
}

#[test]
fn replies_with_entries_have_a_limit() {
    let mut store = Store::new(TestEngine::memory());
    let large = vec![0; 3 << 20];
    let keys: Vec<Bytes> = vec!["a".into(), "b".into(), "c".into()];
    for key in &keys {
        store.apply(&[put("default", key, &large)]);
    }
    let delete = |keys: &[Bytes]| Delete {
        previous: true,
        ..Delete::new("default", keys.to_vec())
    };
    let get = |key: &Bytes| Operation::Get(Get::new("default", key.clone()));
    let txn = |keys: &[Bytes]| Txn {
        then: keys.iter().map(get).collect(),
        ..Txn::default()
    };
    for (all, two) in [
        (work(txn(&keys)), work(txn(&keys[..2]))),
        (work(delete(&keys)), work(delete(&keys[..2]))),
    ] {
        let rejected = store.apply(&[all]).remove(0);
        assert!(matches!(
            rejected,
            Err(Refusal::Rejected(Rejection::ReplyTooLarge { .. }))
        ));
        store.apply(&[two]).remove(0).unwrap();
    }
}

#[test]
fn a_page_token_belongs_to_one_direction() {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[put("default", b"a", b"1"), put("default", b"b", b"2")]);
    let engine = &**store.engine();
    let mut page = List {
        namespace: "default".to_owned(),
        limit: 1,
        ..List::default()
    };
    page.page = list(engine, &page, 100, 0).unwrap().next;
    assert_eq!(list(engine, &page, 100, 0).unwrap().entries[0].key, "b");
    page.reverse = true;
    let rejected = list(engine, &page, 100, 0);
    assert!(matches!(
        rejected,
        Err(StoreError::Refused(Refusal::Rejected(
            Rejection::InvalidPage
        )))
    ));
}

#[test]
fn a_retry_of_a_run_gets_small_values_only_on_every_engine() {
    for mut store in Store::on_every_engine() {
        let put = |key, size| Step::Put(Put::new("default", key, vec![b'x'; size]));
        let get = |key| Step::Get(Get::new("default", key));
        let run = Run {
            steps: vec![
                put("small", 4000),
                put("large", 4097),
                get("small"),
                get("large"),
                Step::Delete(Delete {
                    previous: true,
                    ..Delete::new("default", vec!["large".into()])
                }),
            ],
            ..Run::default()
        };
        let request = Request {
            tag: Some(Tag::Once(1)),
            ..Request::new(0, work(Command::Run(run)))
        };
        let replies = store.run(&[request.clone(), request]);
        let results = |reply: &Reply| match reply {
            Ok(Outcome::Ran(RunReply {
                results: Some(results),
                ..
            })) => results.clone(),
            other => panic!("{other:?}"),
        };
        let (first, retry) = (results(&replies[0]), results(&replies[1]));
        assert!(matches!(&first[3], StepResult::Entry(Some(entry)) if entry.size == 4097));
        assert_eq!(retry[..3], first[..3]);
        assert_eq!(retry[3], StepResult::Forgotten);
        // This is the last copy of the value.
        assert_eq!(retry[4], first[4]);
    }
}

#[test]
fn a_run_with_all_steps_or_none_changes_nothing_if_its_reply_is_too_large_on_every_engine() {
    for mut store in Store::on_every_engine() {
        let get = || Step::Get(Get::new("default", "large"));
        let rename = |from: &'static str, to: &'static str| {
            Step::Rename(Rename {
                namespace: "default".to_owned(),
                from: from.into(),
                to: to.into(),
                condition: None,
            })
        };
        store.apply(&[put("default", b"large", &vec![b'x'; 5 << 20])]);
        store.apply(&[put("default", b"a", b"1")]);
        let mut run = Run {
            steps: vec![rename("a", "b"), get(), rename("b", "c"), get()],
            all_or_none: true,
            ..Run::default()
        };
        let rejected = store.apply(&[work(Command::Run(run.clone()))]).remove(0);
        assert!(matches!(
            rejected,
            Err(Refusal::Rejected(Rejection::ReplyTooLarge { .. }))
        ));
        run.steps = vec![rename("a", "d")];
        let renamed = store.apply(&[work(Command::Run(run))]).remove(0);
        assert!(matches!(
            renamed,
            Ok(Outcome::Ran(RunReply { results: Some(results), .. }))
                if matches!(results[..], [StepResult::Renamed(RenameReply { found: true, .. })])
        ));
    }
}
