//! Removals in parts.

use std::ops::Bound;

use common::protocol::{Answer, Delivery, GroupChange, Mutation, Retained, Span, Start, Trim};
use raftnoded_base::limits::SHRINK_ELEMENTS;

use super::{
    collections::{alone, elements, mutate},
    *,
};

const LENGTH: u64 = SHRINK_ELEMENTS as u64 + 500;

/// Returns a store with one long collection. Two consumers share the items of a stream.
fn filled(kind: CollectionKind) -> Store {
    let element = |number: u64| match (kind, Bytes::from(number.to_string())) {
        (CollectionKind::List, name) => Element::Plain(name),
        (CollectionKind::Stream, name) => {
            Element::Item(StreamId::new(number, 0), vec![(name, Bytes::new())])
        }
        (_, name) => Element::Scored(name, (number as f64).try_into().unwrap()),
    };
    let mut all = vec![Mutation::Load {
        elements: (1..=LENGTH).map(element).collect(),
        is_first: true,
        last_id: None,
        lifetime: Lifetime::Forever,
    }];
    if kind == CollectionKind::Stream {
        let start = Start {
            after: Some(StreamId::MIN),
            read: None,
        };
        let deliver = |(name, limit): (&'static str, _)| {
            GroupChange::Deliver(Delivery {
                consumer: name.into(),
                others: Vec::new(),
                after: vec![None],
                limit,
                needs_ack: true,
            })
        };
        let deliveries = [("dead", 9), ("alive", LENGTH - 99), ("dead", 90)].map(deliver);
        let changes = [GroupChange::Create {
            start,
            creates_stream: false,
        }]
        .into_iter()
        .chain(deliveries);
        all.extend(changes.map(|change| Mutation::Group("g".into(), change)));
    }
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(3)]);
    for mutation in all {
        answer(&mut store, mutate("k", kind, mutation));
    }
    store
}

fn answer(store: &mut Store, step: Step) -> Answer {
    let Ok(Outcome::Ran(ran)) = store.apply(&[alone(step)]).remove(0) else {
        panic!("no run")
    };
    match ran.results.unwrap().remove(0) {
        StepResult::Mutated(answer) => answer,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_parts_remove_what_the_whole_would() {
    use CollectionKind::{List, SortedSet, Stream};
    let trim = |keep| {
        Mutation::Trim(Trim {
            keep,
            limit: u64::MAX,
        })
    };
    let scores = Span::Scores(Bound::Excluded(7.0.try_into().unwrap()), Bound::Unbounded);
    for (kind, mutation) in [
        (List, Mutation::Keep(0, 9)),
        (List, Mutation::Keep(-9, -1)),
        (SortedSet, Mutation::RemoveSpan(scores)),
        (SortedSet, Mutation::RemoveSpan(Span::Ranks(9, -4))),
        (Stream, trim(Retained::Newest(9))),
        (Stream, trim(Retained::From(StreamId::new(LENGTH - 9, 0)))),
        (
            Stream,
            Mutation::Group("g".into(), GroupChange::RemoveConsumer("dead".into())),
        ),
    ] {
        let (step, mut whole, mut parted) =
            (mutate("k", kind, mutation), filled(kind), filled(kind));
        let Step::Mutate(part) = &step else {
            unreachable!()
        };
        let parts = [0; 2].map(|_| answer(&mut parted, Step::Shrink(part.clone())));
        let [Answer::Shrunk(first, true), Answer::Shrunk(second, false)] = parts else {
            panic!("{step:?}: {parts:?}")
        };
        assert_eq!(
            answer(&mut whole, step.clone()),
            Answer::Number((first + second) as i64)
        );
        assert_eq!(answer(&mut parted, step), Answer::Number(0));
        assert_eq!(elements(&parted, "k"), elements(&whole, "k"));
        invariants::check(&**parted.engine());
    }
}
