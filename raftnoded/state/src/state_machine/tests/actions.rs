//! Commands with several actions, the undo of some revisions, and that of a trim.

use common::{
    Error,
    protocol::{
        Actions, Delivery, End, GroupChange, GroupRow, Mutation, NewId, Newer, ReadGroups,
        Retained, Revert, Reverted, Rows, Start, Trim,
    },
};

use super::{
    collections::{elements, mutate, results},
    kept::{pop, push},
    large_change::{SPACE, at_level, revert, undo},
    moves::set,
    *,
};

const LEVEL: FeatureLevel = 6;

/// The id of the session in [`with_session`].
const SESSION: u64 = 2;

const TAGS: [Tag; 2] = [
    Tag::Once(7),
    Tag::Session {
        session: SESSION,
        seq: 1,
        first_unacked: 1,
    },
];

fn with_session() -> Store {
    let mut store = at_level(LEVEL);
    let opened = store.submit(OpenSession { ttl: ms(60_000) });
    assert_eq!(opened, Ok(Outcome::Session(SESSION)));
    store
}

fn increment(key: &'static str) -> Step {
    Step::Increment(Increment {
        namespace: SPACE.to_owned(),
        key: key.into(),
        by: 1,
        lifetime: Lifetime::Keep,
    })
}

/// Returns the log entries of three actions. They increment `a`, then `b` and `c`, and then `d`.
fn entries(tag: Option<Tag>) -> Vec<Request> {
    let command = Command::Actions(Actions {
        run: Run {
            steps: ["a", "b", "c", "d"].map(increment).into(),
            ..Run::default()
        },
        lengths: vec![1, 2, 1],
    });
    let first = Request {
        tag,
        ..Request::new(1000, work(command))
    };
    let next = Request::new(first.now, Work::Upkeep(Upkeep::Continue));
    vec![first, next.clone(), next]
}

/// Returns all keys, as `a=1 b=2`.
fn values(store: &Store) -> String {
    let all = invariants::contents(&**store.engine()).into_values();
    let shown = all.map(|it| format!("{}={}", it.key.escape_ascii(), it.value.escape_ascii()));
    Vec::from_iter(shown).join(" ")
}

fn state_hash(store: &Store) -> u64 {
    hash(&**store.engine()).unwrap()
}

/// Returns the revision in the reply to some increments, and that of each of them.
fn revisions(reply: &Reply) -> (u64, Vec<u64>) {
    let Ok(Outcome::Ran(ran)) = reply else {
        panic!("{reply:?}");
    };
    let each = results(reply.clone()).into_iter().map(|it| match it {
        StepResult::Incremented(it) => it.revision,
        other => panic!("{other:?}"),
    });
    (ran.revision, each.collect())
}

fn undo_of(revisions: [u64; 2]) -> Command {
    let all = revert("", Reverted::Latest);
    let target = all.target.of_revisions(revisions.map(|it| it..=it));
    Command::Revert(Revert { target, ..all })
}

#[test]
fn each_action_gets_one_revision_and_the_last_entry_has_the_reply() {
    let mut store = at_level(LEVEL);
    let first = store.index + 1;
    let replies = store.run(&entries(None));
    let expected = vec![first, first + 1, first + 1, first + 2];
    assert_eq!(replies[..2], [Ok(Outcome::Done), Ok(Outcome::Done)]);
    assert_eq!(revisions(&replies[2]), (first, expected.clone()));
    let stored = invariants::contents(&**store.engine()).into_values();
    assert_eq!(Vec::from_iter(stored.map(|it| it.revision)), expected);

    store.complete(undo("", first + 1)).unwrap();
    assert_eq!(values(&store), "a=1 d=1");
}

#[test]
fn the_first_entry_tells_the_leader_which_ones_to_append() {
    let entries = entries(None);
    let Work::Command(command) = &entries[0].work else {
        panic!("no command");
    };
    let mut first = encode(command, None, entries[0].policy(), Author::default());
    stamp(&mut first, entries[0].now, entries[0].now);
    assert_eq!(continuations(&first), 2);

    let next = continuation_of(&first);
    assert_eq!(Proposal::decode(&next).unwrap(), entries[1].decoded());
    assert_eq!(continuations(&next), 0);
    assert!(is_continuation(&next) && !is_continuation(&first));
}

#[test]
fn batches_and_snapshots_change_neither_the_state_nor_the_replies() {
    for [one, other] in [TAGS, [TAGS[1], TAGS[0]]] {
        // A run that is cut off, its retry, a complete run, and the retry of that.
        let (cut, whole) = (entries(Some(one)), entries(Some(other)));
        let log = [&cut[..2], &cut[..], &whole[..], &whole[..]].concat();
        let apply = |size: usize, restores: bool| {
            let (mut store, mut replies) = (with_session(), Vec::new());
            for batch in log.chunks(size) {
                replies.extend(store.run(batch));
                if restores {
                    let snapshot = store.save();
                    store = Store::new(TestEngine::memory());
                    store.restore(&snapshot).unwrap();
                }
            }
            invariants::check(&**store.engine());
            assert_eq!(values(&store), "a=2 b=2 c=2 d=1");
            (state_hash(&store), replies)
        };

        let expected = apply(log.len(), false);
        for size in 1..log.len() {
            assert_eq!(apply(size, false), expected, "batches of {size}");
            assert_eq!(apply(size, true), expected, "a snapshot every {size}");
        }
    }
}

#[test]
fn a_continuation_stands_for_those_before_it() {
    let entries = entries(Some(TAGS[0]));
    let mut whole = with_session();
    let first = whole.index + 1;
    let replies = whole.run(&entries);

    let short = with_session();
    let mut applier = Applier::new(&**short.engine()).unwrap();
    applier.apply(first, entries[0].decoded()).unwrap().unwrap();
    let reply = applier.apply(first + 2, entries[2].decoded()).unwrap();
    let writes = applier.finish(None).writes;
    short.engine().write(writes).unwrap();

    assert_eq!(reply, replies[2]);
    assert_eq!(state_hash(&short), state_hash(&whole));
}

#[test]
fn the_retry_of_a_run_that_was_cut_off_gets_the_results_so_far() {
    for tag in TAGS {
        for (arrived, steps, kept) in [(1, 1, "a=1 x=new"), (2, 3, "a=1 b=1 c=1 x=new")] {
            let (mut store, entries) = (with_session(), entries(Some(tag)));
            let first = store.index + 1;
            assert!(!has_reply(&**store.engine(), tag).unwrap());
            store.run(&entries[..arrived]);
            assert!(has_reply(&**store.engine(), tag).unwrap());

            // The first entry of the new leader ends the run.
            store.now = entries[0].now;
            store.steps([set("x", "new")]);
            let retry = store.run(&entries);
            let expected = [first, first + 1, first + 1][..steps].to_vec();
            assert_eq!(revisions(&retry[2]), (first, expected), "{tag:?}");
            assert_eq!(values(&store), kept, "{tag:?}");
            invariants::check(&**store.engine());
        }
    }
}

#[test]
fn stray_continuations_change_nothing() {
    // They follow no run, one that was cut off, and a complete one.
    for arrived in 0..=3 {
        let (mut store, entries) = (at_level(LEVEL), entries(Some(TAGS[0])));
        store.now = entries[0].now;
        store.run(&entries[..arrived]);
        if arrived < entries.len() {
            store.steps([set("x", "new")]);
        }

        let before = state_hash(&store);
        let refused = [Err(Refusal::Misplaced), Err(Refusal::Misplaced)];
        assert_eq!(store.run(&entries[1..]), refused);
        assert_eq!(state_hash(&store), before, "after {arrived} entries");
    }
}

#[test]
fn the_retry_of_a_complete_run_applies_nothing_and_has_the_same_reply() {
    for tag in TAGS {
        let (mut store, entries) = (with_session(), entries(Some(tag)));
        let first = store.run(&entries);
        store.events.clear();
        assert_eq!(store.run(&entries), first, "{tag:?}");
        assert_eq!(revisions(&first[2]).1.len(), 4);
        assert_eq!(values(&store), "a=1 b=1 c=1 d=1");
        assert!(store.events.is_empty());
    }
}

#[test]
fn an_undo_of_several_revisions_reverts_only_those() {
    // The undo runs in one log entry, and in pieces.
    for max_small_keys in [100, 0] {
        let mut store = at_level(LEVEL);
        store.max_small_keys = max_small_keys;
        store.steps([set("a", "old"), set("b", "old")]);
        let [first, _, last, _] = ["a", "b", "c", "d"].map(|key| store.steps([set(key, "new")]));
        store.complete(undo_of([first, last])).unwrap();
        assert_eq!(values(&store), "a=old b=new d=new");
    }
}

#[test]
fn an_undo_of_several_revisions_refuses_if_another_has_changed_one_of_their_keys() {
    // The first and the third revision are selected. The other change is between them, or after them.
    for (keys, changed, undone, later) in [
        (["a", "a", "b", "x"], "a", 0, 1),
        (["a", "a", "a", "x"], "a", 0, 1),
        (["a", "x", "b", "a"], "a", 0, 3),
        (["a", "x", "b", "b"], "b", 2, 3),
    ] {
        let mut store = at_level(LEVEL);
        let written = keys.map(|key| store.steps([increment(key)]));
        let before = values(&store);
        let conflict = Error::UndoConflict {
            namespace: SPACE.to_owned(),
            key: changed.into(),
            undone: written[undone],
            later: written[later],
        };
        let refused = store.complete(undo_of([written[0], written[2]]));
        assert_eq!(refused, Err(conflict), "{keys:?}");
        assert_eq!(values(&store), before);
    }
}

#[test]
fn the_jobs_of_a_queue_that_a_trim_has_emptied_come_back_ahead_of_newer_ones() {
    for (producers, workers, expected) in [
        (End::Front, End::Back, [5, 4, 3, 2, 1]),
        (End::Back, End::Front, [1, 2, 3, 4, 5]),
    ] {
        let mut store = at_level(LEVEL);
        let trim = mutate("q", CollectionKind::List, Mutation::Keep(1, 0));
        let trimmed = store.steps([push("q", producers, 0..4), pop("q", workers), trim]);
        assert!(store.jobs("q").is_empty());

        store.steps([push("q", producers, 4..6)]);
        let merge = revert("", Reverted::RevisionBeside(trimmed, Newer::Merge));
        assert_eq!(store.effects(Command::Revert(merge)), [UndoEffect::Merge]);
        assert_eq!(store.jobs("q"), expected);
        invariants::check(&**store.engine());
    }
}

fn remove_job(job: u64, from: End, limit: u64) -> Step {
    let value = format!("job-{job}").into();
    mutate(
        "q",
        CollectionKind::List,
        Mutation::RemoveValue { value, from, limit },
    )
}

#[test]
fn a_merge_leaves_out_the_jobs_that_were_cancelled_since() {
    let unknown = Vec::from_iter((100..2500).map(|job| remove_job(job, End::Front, 1)));
    for (removals, expected) in [
        (vec![remove_job(1, End::Front, 1)], &[0, 2, 0, 1, 2, 2][..]),
        (vec![remove_job(1, End::Back, 1)], &[0, 1, 2, 0, 2, 2]),
        (vec![remove_job(2, End::Front, u64::MAX)], &[0, 1, 0, 1]),
        // The newer list has the job, so the old one loses none.
        (vec![remove_job(2, End::Back, 1)], &[0, 1, 2, 0, 1, 2]),
        // Workers ask for more jobs than there are notes.
        (
            [&[remove_job(0, End::Front, 2)], &unknown[..]].concat(),
            &[1, 2, 1, 2, 2],
        ),
    ] {
        let mut store = at_level(LEVEL);
        let trim = mutate("q", CollectionKind::List, Mutation::Keep(1, 0));
        store.steps([push("q", End::Back, 0..3), push("q", End::Back, 0..3)]);
        let trimmed = store.steps([trim]);
        store.steps([push("q", End::Back, 2..3)]);
        for part in removals.chunks(100) {
            store.steps(part.to_vec());
        }

        let merge = revert("", Reverted::RevisionBeside(trimmed, Newer::Merge));
        store.complete(Command::Revert(merge)).unwrap();
        assert_eq!(store.jobs("q"), expected);
        invariants::check(&**store.engine());
    }
}

fn on_stream(mutation: Mutation) -> Step {
    mutate("stream", CollectionKind::Stream, mutation)
}

/// Returns the names of the groups of the stream, and the ids of their pending items.
fn groups_and_pending(store: &Store) -> (Vec<Bytes>, Vec<u64>) {
    let query = ReadGroups {
        read: ReadElements::new(SPACE, "stream"),
        rows: Rows::All,
    };
    let page = read_groups(&**store.engine(), &query, store.now).unwrap();
    let (mut names, mut pending) = (Vec::new(), Vec::new());
    for row in page.elements.iter().filter_map(Element::of_group) {
        match row {
            GroupRow::Group(it) => names.push(it.name.clone()),
            GroupRow::Pending(it) => pending.push(it.id.ms()),
            GroupRow::Consumer(_) => {}
        }
    }
    (names, pending)
}

#[test]
fn a_stream_that_is_trimmed_to_nothing_keeps_its_group_and_an_undo_restores_its_items() {
    let append = |id| Mutation::Append {
        id: NewId::Exact(StreamId::new(id, 0)),
        fields: vec![("f".into(), "v".into())],
        only_existing: false,
        trim: None,
    };
    let create = GroupChange::Create {
        start: Start {
            after: Some(StreamId::MIN),
            read: None,
        },
        creates_stream: false,
    };
    let deliver = GroupChange::Deliver(Delivery {
        consumer: "worker".into(),
        others: Vec::new(),
        after: vec![None],
        limit: 2,
        needs_ack: true,
    });
    let mut store = at_level(LEVEL);
    store.steps((1..=3).map(append).map(on_stream));
    store.steps([create, deliver].map(|it| on_stream(Mutation::Group("g".into(), it))));
    let (items, group) = (elements(&store, "stream"), groups_and_pending(&store));
    assert_eq!(items.len(), 3);
    assert_eq!(group, (vec![Bytes::from("g")], vec![1, 2]));

    let trimmed = store.steps([on_stream(Mutation::Trim(Trim {
        keep: Retained::Newest(0),
        limit: u64::MAX,
    }))]);
    assert_eq!(elements(&store, "stream"), []);
    assert_eq!(groups_and_pending(&store), group);
    invariants::check(&**store.engine());

    assert_eq!(store.effects(undo("", trimmed)), [UndoEffect::Revert]);
    assert_eq!(elements(&store, "stream"), items);
    assert_eq!(groups_and_pending(&store), group);
    invariants::check(&**store.engine());
}
