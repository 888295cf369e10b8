//! Commands that cost much more than their size.

use raftnoded_base::{engine::EngineError, limits::MANY_KEYS};

use super::*;
use crate::state_machine::{
    cost::estimate::{self, DataUse},
    layout::keys::Key,
};

const MIB: usize = 1 << 20;

fn at_level(level: FeatureLevel) -> Store {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(level), put("default", b"large", &vec![b'x'; MIB])]);
    store
}

/// Changes one byte, and rewrites the value.
fn overwrite(key: impl Into<Bytes>, offset: usize) -> Step {
    Step::Edit(Edit {
        namespace: "default".to_owned(),
        key: key.into(),
        change: ValueChange::Overwrite {
            offset: offset as u64,
            bytes: "y".into(),
        },
    })
}

fn run(steps: Vec<Step>, all_or_none: bool) -> Command {
    Command::Run(Run {
        compare: Vec::new(),
        steps,
        all_or_none,
    })
}

/// Returns an entry that may create values of 1 MiB.
fn entry(command: &Command) -> Proposal {
    let policy = Policy {
        create_namespaces: true,
        max_value_bytes: MIB as u64,
        room: None,
        scale: raftnoded_base::limits::Scale::SMALL,
    };
    Proposal::decode(&encode(command, None, policy, Author::default())).unwrap()
}

/// Applies a command without storing its changes.
fn try_out(store: &Store, command: &Command) -> (Reply, Applied) {
    let mut applier = Applier::new(&**store.engine()).unwrap();
    applier.limit_events(16 * MIB);
    let reply = applier.apply(store.index + 1, entry(command)).unwrap();
    (reply, applier.finish(None))
}

fn steps_that_ran(reply: Reply) -> usize {
    match reply {
        Ok(Outcome::Ran(ran)) => ran.results.unwrap().len(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_run_ends_early_from_level_1_on() {
    let edits = run(vec![overwrite("large", 0); 20], false);
    assert_eq!(steps_that_ran(try_out(&at_level(0), &edits).0), 20);
    let (reply, applied) = try_out(&at_level(1), &edits);
    let ran = steps_that_ran(reply);
    assert!((1..5).contains(&ran), "{ran}");
    assert_eq!((applied.events.len(), applied.skipped), (ran, None));
    let small = run(vec![overwrite("small", 0); 10_000], false);
    assert_eq!(steps_that_ran(try_out(&at_level(1), &small).0), 10_000);
}

#[test]
fn an_atomic_command_that_costs_too_much_changes_nothing() {
    let store = at_level(1);
    let comparison = Comparison {
        namespace: "default".to_owned(),
        key: "large".into(),
        target: Target::Exists(true),
    };
    let compare = Command::Txn(Txn {
        compare: vec![comparison; 600],
        ..Txn::default()
    });
    let create = |count: usize| (0..count).map(|key| overwrite(key.to_string(), MIB - 1));
    let mut get_and_fail = Put::new("default", "large", "v");
    get_and_fail.condition = Some(Condition::Absent);
    for command in [
        compare,
        run(create(40).collect(), true),
        run(vec![Step::Put(get_and_fail); 600], true),
    ] {
        let (reply, applied) = try_out(&store, &command);
        assert!(matches!(
            reply,
            Err(Refusal::Rejected(Rejection::ReplyTooLarge { .. }))
        ));
        assert!(applied.writes.is_empty() && applied.events.is_empty());
        assert_eq!(applied.skipped, None);
    }
    // One value counts once, however often it changes.
    let same = run(vec![overwrite("large", 0); 40], true);
    assert_eq!(steps_that_ran(try_out(&store, &same).0), 40);
}

#[test]
fn events_that_no_history_holds_are_dropped() {
    let store = at_level(0);
    let mut applier = Applier::new(&**store.engine()).unwrap();
    applier.limit_events(4 * MIB);
    let small = entry(&run(vec![overwrite("small", 0)], false));
    let large = entry(&run(vec![overwrite("large", 0); 10], true));
    for (index, proposal) in (10..).zip([&small, &large, &small]) {
        applier.apply(index, proposal).unwrap().unwrap();
    }
    let applied = applier.finish(None);
    let revisions: Vec<_> = applied.events.iter().map(|it| it.revision).collect();
    assert_eq!((applied.skipped, revisions), (Some(11), vec![12]));
}

#[test]
fn a_savepoint_keeps_no_values_that_were_overwritten_after_it() {
    let store = at_level(0);
    let mut batch = Batch::new(&**store.engine());
    let value = Slice::from(*b"first");
    batch.put(*b"k", *b"before");
    batch.set_savepoint();
    batch.put(*b"k", Slice::clone(&value));
    batch.set_savepoint();
    batch.put(*b"k", *b"second");
    batch.release_savepoint();
    assert_eq!(Arc::strong_count(&value), 1);
    batch.roll_back();
    assert_eq!(batch.get(b"k").unwrap().as_deref(), Some(&b"before"[..]));
}

#[test]
fn long_work_can_be_interrupted() {
    let store = at_level(0);
    let mut applier = Applier::new(&**store.engine()).unwrap();
    applier.interrupt_at(3 * MIB as u64);
    let result = applier.apply(10, entry(&run(vec![overwrite("large", 0); 10_000], true)));
    assert!(matches!(result, Err(EngineError::Interrupted)));
}

#[test]
fn a_delete_of_more_than_a_reply_holds_is_complete_on_every_engine() {
    for mut store in Store::on_every_engine() {
        let keys: Vec<Bytes> = (0..24).map(|key| format!("k{key:02}").into()).collect();
        for key in &keys {
            store.apply(&[put("default", key, &vec![0; MIB])]);
        }
        let prefix = DeletePrefix {
            namespace: "default".to_owned(),
            prefix: "k".into(),
        };
        for delete in [
            work(Delete::new("default", keys[..12].to_vec())),
            work(prefix),
        ] {
            let reply = store.apply(&[delete]).remove(0);
            assert!(matches!(reply, Ok(Outcome::Deleted(it)) if it.deleted == 12));
        }
        let left = describe(&**store.engine(), "default").unwrap();
        assert_eq!((left.keys, left.bytes), (0, 0));
    }
}

#[test]
fn deletes_by_prefix_count_each_key_that_they_visit() {
    let mut store = at_level(1);
    let key = |number: usize| format!("{number:04000}");
    let puts = (0..100).map(|number| Step::Put(Put::new("default", key(number), "")));
    store.apply(&[work(run(puts.collect(), true))]);
    let check = |times| {
        let delete = DeletePrefix {
            namespace: "default".to_owned(),
            prefix: "0".into(),
        };
        let uses = vec![DataUse::DeletesPrefix(&delete); times];
        estimate::check_memory(&**store.engine(), &uses).unwrap()
    };
    assert_eq!(check(300), None);
    assert!(check(400).unwrap().to_string().contains("longer prefixes"));
}

#[test]
fn very_many_keys_are_all_deleted_in_constant_time() {
    let mut store = at_level(1);
    store.apply(&[put_for("default", b"brief", Lifetime::Ttl(ms(100)))]);
    // Storing that many keys would take seconds.
    let engine = Arc::clone(store.engine());
    let mut batch = Batch::new(&*engine);
    let mut space = namespace::require(&batch, "default").unwrap();
    space.keys += MANY_KEYS;
    // The history cannot keep them.
    space.bytes += 1 << 30;
    namespace::store(&mut batch, "default", &space);
    engine.write(batch.into_writes()).unwrap();

    let all = Command::DeletePrefix(DeletePrefix {
        namespace: "default".to_owned(),
        prefix: Bytes::new(),
    });
    let (reply, applied) = try_out(&store, &all);
    assert!(matches!(reply, Ok(Outcome::Deleted(it)) if it.deleted == MANY_KEYS + 2));
    assert_eq!(applied.skipped, Some(store.index + 1));
    store.apply(&[work(all), put("default", b"new", b"v"), reclaim(10)]);
    assert_eq!(describe(&*engine, "default").unwrap().keys, 1);
    assert_eq!(
        engine
            .get(&Key::Entry(space.id, b"large").encode())
            .unwrap(),
        None
    );
    invariants::check(&*engine);
}
