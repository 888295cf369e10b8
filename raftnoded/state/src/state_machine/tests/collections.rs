//! Collections against plain vectors. Redis's own tests cover the meaning of each command.

use std::ops::Bound;

use common::{
    Error,
    protocol::{
        AddRule, Aggregate, Answer, Combination, End, Lookup, Mutation, OnCollection, Selection,
        SetOperator, Span, Undo,
    },
};
use raftnoded_base::limits::TIED_BYTES;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::state_machine::{commands::run::read_large, layout::collection};

const DEFAULT: &str = "default";

pub(super) fn mutate(key: &'static str, kind: CollectionKind, operation: Mutation) -> Step {
    Step::Mutate(Box::new(OnCollection {
        namespace: DEFAULT.to_owned(),
        key: key.into(),
        kind,
        operation,
    }))
}

pub(super) fn push(end: End, values: Vec<Bytes>) -> Step {
    let only_existing = false;
    mutate(
        "list",
        CollectionKind::List,
        Mutation::Push {
            end,
            values,
            only_existing,
        },
    )
}

pub(super) fn alone(step: Step) -> Work {
    together(vec![step])
}

pub(super) fn together(steps: Vec<Step>) -> Work {
    work(Command::Run(Run {
        steps,
        ..Run::default()
    }))
}

/// Reads all pages.
pub(super) fn elements(store: &Store, key: &'static str) -> Vec<Element> {
    let (mut read, mut all) = (ReadElements::new(DEFAULT, key), Vec::new());
    read.limit = 7;
    loop {
        let page = read_elements(&**store.engine(), &read, store.now).unwrap();
        all.extend(page.elements);
        read.page = page.next;
        if read.page.is_none() {
            break;
        }
    }

    // A listing has the same elements, if it has any.
    let list = List {
        namespace: DEFAULT.to_owned(),
        ..List::default()
    };
    let page = list_whole(&*store.engine().snapshot(), &list, usize::MAX, store.now).unwrap();
    for (entry, listed) in page.typed.page.entries.iter().zip(page.elements) {
        if entry.key == key
            && let Some(listed) = listed
        {
            assert_eq!(listed, all);
        }
    }
    all
}

fn change_list(random: &mut StdRng, list: &mut Vec<Bytes>) -> Step {
    let value = Bytes::from(random.random_range(0..9).to_string());
    let (end, count) = (
        [End::Front, End::Back][random.random_range(0..2)],
        random.random_range(0..6),
    );
    let (is_front, at) = (end == End::Front, list.iter().position(|it| *it == value));
    let operation = match random.random_range(0..7) {
        0 => {
            let left = list.len().saturating_sub(count);
            list.drain(if is_front {
                0..list.len() - left
            } else {
                left..list.len()
            });
            Mutation::Pop {
                others: Vec::new(),
                end,
                count: count as u64,
            }
        }
        1 => {
            list.splice(
                at.map_or(0..0, |at| {
                    at + usize::from(!is_front)..at + usize::from(!is_front)
                }),
                at.map(|_| "new".into()),
            );
            Mutation::Insert {
                pivot: value,
                side: end,
                value: "new".into(),
            }
        }
        2 => {
            list.retain(|it| *it != value);
            Mutation::RemoveValue {
                value,
                from: end,
                limit: u64::MAX,
            }
        }
        3 => {
            list.truncate(40);
            list.drain(..count.min(list.len()));
            Mutation::Keep(count as i64, 39)
        }
        _ => {
            let at = if is_front { 0 } else { list.len() };
            list.splice(at..at, vec![value.clone(); count]);
            return push(end, vec![value; count]);
        }
    };
    mutate("list", CollectionKind::List, operation)
}

fn change_scores(random: &mut StdRng, sorted: &mut Vec<Element>) -> Step {
    let score =
        |random: &mut StdRng| Score::try_from(f64::from(random.random_range(-3..4)) / 2.0).unwrap();
    // Names that share more than the 16 bytes of an edge.
    let name = |random: &mut StdRng| {
        Bytes::from(format!(
            "{:\0>1$}",
            random.random_range(0..30),
            random.random_range(0..2) * 20
        ))
    };
    let operation = match random.random_range(0..8) {
        0 => {
            sorted.truncate(sorted.len().saturating_sub(2));
            Mutation::Pop {
                others: Vec::new(),
                end: End::Back,
                count: 2,
            }
        }
        1 => {
            let gone = score(random);
            sorted.retain(|it| it.score() != Some(gone));
            Mutation::RemoveSpan(Span::Scores(Bound::Included(gone), Bound::Included(gone)))
        }
        _ => {
            let new: Vec<_> = (0..3)
                .map(|_| Element::Scored(name(random), score(random)))
                .collect();
            for element in &new {
                sorted.retain(|it| it.name() != element.name());
                sorted.push(element.clone());
            }
            sorted.sort_by_key(|it| (it.score(), it.name().clone()));
            Mutation::Add(new, AddRule::default())
        }
    };
    mutate("scores", CollectionKind::SortedSet, operation)
}

#[test]
fn collections_follow_their_model_on_every_engine() {
    for mut store in Store::on_every_engine() {
        store.apply(&[raise(1), create(DEFAULT)]);
        let (mut random, mut list, mut sorted) =
            (StdRng::seed_from_u64(31), Vec::new(), Vec::new());
        for round in 1..=400 {
            let steps = [
                change_list(&mut random, &mut list),
                change_scores(&mut random, &mut sorted),
            ];
            store.apply(&steps.map(alone));
            if round % 97 == 0 {
                // A long collection is reclaimed later, and a short one at once.
                store.apply(&[
                    put(DEFAULT, b"scores", b"v"),
                    work(Delete::new(DEFAULT, vec!["scores".into()])),
                ]);
                sorted.clear();
            }
            store.apply(&[reclaim(5)]);
            let values: Vec<_> = list.iter().cloned().map(Element::Plain).collect();
            assert_eq!(elements(&store, "list"), values, "round {round}");
            assert_eq!(elements(&store, "scores"), sorted, "round {round}");
            invariants::check(&**store.engine());
        }
        let snapshot = store.save();
        store.apply(&[delete_namespace(DEFAULT), reclaim(1000), reclaim(1000)]);
        let records = store
            .engine()
            .scan(Bound::Unbounded, Bound::Unbounded, false);
        let mut places = records.map(|found| found.unwrap().0);
        assert!(!places.any(|it| matches!(keys::Key::decode(&it), Ok(keys::Key::Element(..)))));
        drop(places);
        store.restore(&snapshot).unwrap();
        assert_eq!(elements(&store, "scores"), sorted);
    }
}

/// Returns a member whose name has `length` equal bytes before its end.
fn long_member(score: u8, length: usize, end: &[u8]) -> Element {
    let name = [&vec![b'x'; length][..], end].concat();
    Element::Scored(name.into(), f64::from(score).try_into().unwrap())
}

fn change_sorted(store: &mut Store, operation: Mutation) -> Answer {
    let step = mutate("scores", CollectionKind::SortedSet, operation);
    match results(store.apply(&[alone(step)]).remove(0)).remove(0) {
        StepResult::Mutated(answer) => answer,
        other => panic!("{other:?}"),
    }
}

fn read_sorted(store: &Store, operation: Lookup) -> Answer {
    let step = Step::Lookup(Box::new(OnCollection {
        namespace: DEFAULT.to_owned(),
        key: "scores".into(),
        kind: CollectionKind::SortedSet,
        operation,
    }));
    let reply = read_large(&**store.engine(), &[step], Default::default(), store.now);
    match reply.unwrap().results.remove(0) {
        StepResult::Found(answer) => answer,
        other => panic!("{other:?}"),
    }
}

fn pop_sorted(store: &mut Store, end: End, count: u64) -> Answer {
    let others = Vec::new();
    change_sorted(store, Mutation::Pop { others, end, count })
}

/// Asserts that the sorted set has these members in this order, from both ends.
fn assert_order(store: &Store, sorted: &[Element]) {
    let reversed = sorted.iter().rev().cloned().collect();
    for (from, expected) in [(End::Front, sorted.to_vec()), (End::Back, reversed)] {
        let every_score = Span::Scores(Bound::Unbounded, Bound::Unbounded);
        let selection = Selection {
            from,
            ..every_score.into()
        };
        let found = read_sorted(store, Lookup::Select(selection));
        assert!(found == Answer::Elements(expected), "from {from:?}");
    }
}

#[test]
fn long_members_are_in_order_although_an_earlier_level_has_stored_them() {
    // The names end before, at and after the last byte that a key holds.
    let mut sorted = Vec::new();
    for (score, length) in [(1, 1022), (1, 1023), (1, 1024), (1, 1100), (2, 1101)] {
        let ends: [&[u8]; 5] = [b"\0", b"a", b"ab", b"b", b"\xff"];
        sorted.extend(ends.map(|end| long_member(score, length, end)));
    }
    sorted.sort_by_key(|member| (member.score(), member.name().clone()));

    for mut store in Store::on_every_engine() {
        store.apply(&[raise(5), create(DEFAULT)]);
        change_sorted(
            &mut store,
            Mutation::Add(sorted.clone(), AddRule::default()),
        );
        store.apply(&[raise(6)]);
        assert_order(&store, &sorted);

        for (rank, member) in (0..).zip(&sorted) {
            let (name, from) = (member.name().clone(), End::Front);
            let found = read_sorted(&store, Lookup::Rank { name, from });
            assert_eq!(found, Answer::Numbered(rank, vec![member.clone()]));

            let span = Span::Ranks(rank as i64, rank as i64);
            let found = read_sorted(&store, Lookup::Select(span.into()));
            assert_eq!(found, Answer::Elements(vec![member.clone()]));
        }

        assert_eq!(elements(&store, "scores"), sorted);

        // The pops leave only the first score, as a range of names requires.
        for member in sorted[20..].iter().rev() {
            let popped = pop_sorted(&mut store, End::Back, 1);
            assert_eq!(popped, Answer::Numbered(0, vec![member.clone()]));
        }
        for first in 0..17 {
            let (low, high) = (sorted[first].name(), sorted[first + 3].name());
            let span = Span::Names(Bound::Excluded(low.clone()), Bound::Included(high.clone()));
            let found = read_sorted(&store, Lookup::Select(span.into()));
            assert_eq!(found, Answer::Elements(sorted[first + 1..][..3].to_vec()));
        }

        change_sorted(&mut store, Mutation::RemoveSpan(Span::Ranks(7, 12)));
        assert_order(&store, &[&sorted[..7], &sorted[13..20]].concat());
        invariants::check(&**store.engine());
    }
}

#[test]
fn an_old_log_pops_long_members_in_the_order_of_their_hashes() {
    let mut members = Vec::from_iter((b'a'..=b'h').map(|end| long_member(0, 1100, &[end])));
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(5)]);
    change_sorted(
        &mut store,
        Mutation::Add(members.clone(), AddRule::default()),
    );

    members.sort_by_key(|member| collection::hash(member.name()));
    assert_eq!(
        pop_sorted(&mut store, End::Front, 8),
        Answer::Numbered(0, members)
    );
}

#[test]
fn a_tie_is_in_order_although_it_is_sorted_in_parts() {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(6)]);

    // Sorting holds each name twice. The short members fit between the long ones.
    let length = |end: u8| {
        if end.is_multiple_of(2) {
            TIED_BYTES / 17
        } else {
            1
        }
    };
    let member = |end| long_member(0, 1024, &vec![end; length(end) as usize]);
    let sorted = Vec::from_iter((0..24).map(member));
    for members in sorted.chunks(2) {
        change_sorted(
            &mut store,
            Mutation::Add(members.to_vec(), AddRule::default()),
        );
    }
    assert_order(&store, &sorted);
}

#[test]
fn a_series_has_the_results_of_its_single_steps() {
    let mut stores = [(); 2].map(|()| Store::new(TestEngine::memory()));
    let limited = SetNamespace {
        name: DEFAULT.into(),
        max_value_bytes: Change::Set(100),
        max_bytes: Change::Set(1200),
        ..SetNamespace::default()
    };
    for store in &mut stores {
        store.apply(&[raise(1), work(limited.clone())]);
    }
    let [joined, single] = &mut stores;
    let mut random = StdRng::seed_from_u64(32);
    for round in 0..400 {
        let step = |_| match random.random_range(0..40) {
            0 => push(End::Back, vec![vec![0; 200].into()]),
            _ if round % 2 == 0 => change_scores(&mut random, &mut Vec::new()),
            1..20 => change_list(&mut random, &mut Vec::new()),
            count => {
                let end = [End::Front, End::Back][usize::from(count >= 30)];
                let (others, count) = (Vec::new(), count % 3 * 5);
                let pop = Mutation::Pop { others, end, count };
                mutate("list", CollectionKind::List, pop)
            }
        };
        let steps = Vec::from_iter((0..12).map(step));
        let expected = single.apply(&Vec::from_iter(steps.iter().cloned().map(alone)));
        assert_eq!(
            results(joined.apply(&[together(steps)]).remove(0)),
            Vec::from_iter(expected.into_iter().flat_map(results)),
            "round {round}"
        );
        for key in ["list", "scores"] {
            assert_eq!(elements(joined, key), elements(single, key));
        }
        invariants::check(&**joined.engine());
    }
}

#[test]
fn a_series_is_one_change() {
    let mut store = Store::new(TestEngine::memory());
    let pushes = vec![push(End::Back, vec!["a".into()]); 10];
    store.apply(&[raise(1), together(pushes)]);
    let get = Step::Get(Get::new(DEFAULT, "list"));
    let found = results(store.apply(&[alone(get)]).remove(0));
    // The first push creates the list.
    assert!(matches!(&found[..], [StepResult::Entry(Some(it))] if it.version == 2));
}

#[test]
fn a_push_with_one_large_value_stores_none() {
    let mut store = Store::new(TestEngine::memory());
    let limited = SetNamespace {
        name: DEFAULT.into(),
        max_value_bytes: Change::Set(100),
        ..SetNamespace::default()
    };
    store.apply(&[
        raise(1),
        work(limited),
        alone(push(End::Back, vec!["a".into()])),
    ]);
    let values = vec!["b".into(), vec![0; 200].into()];
    let reply = store.apply(&[alone(push(End::Back, values))]).remove(0);
    assert!(matches!(results(reply)[..], [StepResult::Rejected(_)]));
    assert_eq!(elements(&store, "list"), [Element::Plain("a".into())]);
    invariants::check(&**store.engine());
}

pub(super) fn results(reply: Reply) -> Vec<StepResult> {
    match reply {
        Ok(Outcome::Ran(ran)) => ran.results.unwrap(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_retried_transaction_returns_the_elements_that_it_has_taken() {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[
        raise(1),
        alone(push(End::Back, vec![vec![7; 300].into(); 100])),
    ]);
    let read = Step::Lookup(Box::new(OnCollection {
        namespace: DEFAULT.to_owned(),
        key: "list".into(),
        kind: CollectionKind::List,
        operation: Lookup::Select(Span::ALL.into()),
    }));
    let steps = vec![
        read,
        mutate("list", CollectionKind::List, Mutation::Keep(100, -1)),
    ];
    let run = Command::Run(Run {
        steps,
        all_or_none: true,
        ..Run::default()
    });
    let request = Request {
        tag: Some(Tag::Once(1)),
        ..Request::new(0, work(run))
    };
    let mut replies = store
        .run(&[request.clone(), request])
        .into_iter()
        .map(results);
    assert_eq!(replies.next(), replies.next());
    assert_eq!(elements(&store, "list"), []);
}

#[test]
fn the_names_that_a_step_looks_up_count_as_work() {
    let mut store = Store::new(TestEngine::memory());
    let members = (0..250)
        .map(|it| Element::Plain(vec![it; 380].into()))
        .collect();
    let add = mutate(
        "set",
        CollectionKind::Set,
        Mutation::Add(members, AddRule::default()),
    );
    store.apply(&[raise(1), alone(add)]);
    // The lookups alone would be a third of the limit.
    let combination = Combination {
        operator: SetOperator::Difference,
        others: vec!["none".into(); 1500],
        weights: Vec::new(),
        aggregate: Aggregate::Sum,
    };
    let difference = mutate(
        "copy",
        CollectionKind::Set,
        Mutation::StoreCombination("set".into(), combination),
    );
    let results = results(store.apply(&[alone(difference)]).remove(0));
    assert!(
        matches!(results[..], [StepResult::Rejected(_)]),
        "{results:?}"
    );
}

#[test]
fn an_undo_keeps_an_element_that_has_moved() {
    let mut store = Store::new(TestEngine::memory());
    store.room = Some(1 << 30);
    store.apply(&[
        raise(1),
        alone(push(End::Back, vec!["a".into(), "b".into()])),
    ]);
    let moved = Mutation::Move {
        from: End::Front,
        to: "work".into(),
        onto: End::Back,
    };
    store.apply(&[alone(mutate("list", CollectionKind::List, moved))]);
    let undo = Undo {
        namespace: DEFAULT.to_owned(),
        target: WatchTarget::Prefix(Bytes::new()).into(),
        revision: Some(store.index),
    };
    let refused = store.apply(&[work(Command::Undo(undo))]).remove(0);
    assert!(
        matches!(&refused, Err(Refusal::Other(error)) if matches!(**error, Error::ValueNotKept { .. })),
        "{refused:?}"
    );
    assert_eq!(elements(&store, "work"), [Element::Plain("a".into())]);
}

#[test]
fn a_listing_has_the_elements_of_short_collections_within_its_size() {
    for mut store in Store::on_every_engine() {
        // The ids of the lists descend, and the middle one is not short.
        store.apply(&[raise(1), create(DEFAULT)]);
        for (key, size) in [("d", 1000), ("c", 1000), ("b", 70_000), ("a", 1000)] {
            let push = Mutation::Push {
                end: End::Back,
                values: vec![key.into(), vec![0; size].into()],
                only_existing: false,
            };
            store.apply(&[alone(mutate(key, CollectionKind::List, push))]);
        }

        let mut list = List {
            namespace: DEFAULT.to_owned(),
            ..List::default()
        };
        let view = store.engine().snapshot();
        let first = list_whole(&*view, &list, 2500, store.now).unwrap();
        let whole = |key| Some(elements(&store, key));
        assert_eq!(first.elements, [whole("a"), None, whole("c")]);

        list.page = first.typed.page.next;
        let second = list_whole(&*view, &list, 2500, store.now).unwrap();
        assert_eq!(second.elements, [whole("d")]);
    }
}
