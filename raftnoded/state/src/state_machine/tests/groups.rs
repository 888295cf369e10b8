//! Consumer groups against a plain model. Redis's own tests cover the meaning of each command.

use std::collections::BTreeMap;

use common::protocol::{
    Answer, Candidates, Claim, Delivered, Delivery, GroupChange, GroupRow, Mutation, NewId,
    ReadGroups, Retained, Rows, Start, Trim,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    collections::{mutate, results, together},
    *,
};

/// A stream with one group. Ids are milliseconds.
#[derive(Default)]
struct Model {
    items: Vec<u64>,
    newest: u64,
    last_delivered: u64,
    pending: BTreeMap<u64, Bytes>,
}

fn id(ms: u64) -> StreamId {
    StreamId::new(ms, 0)
}

fn on_stream(mutation: Mutation) -> Step {
    mutate("stream", CollectionKind::Stream, mutation)
}

fn on_group(change: GroupChange) -> Step {
    on_stream(Mutation::Group("g".into(), change))
}

fn create() -> Step {
    let start = Start {
        after: Some(StreamId::MIN),
        read: None,
    };
    on_group(GroupChange::Create {
        start,
        creates_stream: true,
    })
}

impl Model {
    fn append(&mut self) -> Step {
        self.newest += 1;
        self.items.push(self.newest);
        on_stream(Mutation::Append {
            id: NewId::Exact(id(self.newest)),
            fields: vec![("f".into(), "v".into())],
            only_existing: false,
            trim: None,
        })
    }

    /// Returns a step, and the items that it delivers.
    fn change(&mut self, random: &mut StdRng) -> (Step, Vec<u64>) {
        let consumer = Bytes::from(random.random_range(0..3).to_string());
        let (some, limit) = (
            self.newest.saturating_sub(random.random_range(0..12)),
            random.random_range(1..4),
        );
        let step = match random.random_range(0..40) {
            0..14 => self.append(),
            14..24 => {
                let new = self.items.iter().filter(|it| **it > self.last_delivered);
                let new = Vec::from_iter(new.take(limit as usize).copied());
                self.last_delivered = new.last().copied().unwrap_or(self.last_delivered);
                self.pending
                    .extend(new.iter().map(|it| (*it, consumer.clone())));
                let delivery = Delivery {
                    consumer,
                    others: Vec::new(),
                    after: vec![None],
                    limit,
                    needs_ack: true,
                };
                return (on_group(GroupChange::Deliver(delivery)), new);
            }
            24..31 => {
                self.pending.remove(&some);
                on_group(GroupChange::Acknowledge(vec![id(some)]))
            }
            31..35 => {
                if self.pending.remove(&some).is_some() && self.items.contains(&some) {
                    self.pending.insert(some, consumer.clone());
                }
                on_group(GroupChange::Claim(Claim {
                    consumer,
                    candidates: Candidates::Named {
                        ids: vec![id(some)],
                        force: false,
                    },
                    min_idle: 0,
                    only_ids: true,
                    delivered: Delivered::Ago(0),
                    deliveries: None,
                    last: None,
                }))
            }
            35 => {
                self.pending.retain(|_, owner| *owner != consumer);
                on_group(GroupChange::RemoveConsumer(consumer))
            }
            36..39 => {
                self.items.retain(|it| *it != some);
                on_stream(Mutation::RemoveItems(vec![id(some)]))
            }
            _ => {
                self.items.drain(..self.items.len().saturating_sub(5));
                on_stream(Mutation::Trim(Trim {
                    keep: Retained::Newest(5),
                    limit: u64::MAX,
                }))
            }
        };
        (step, Vec::new())
    }

    fn check(&self, store: &Store) {
        let mut query = ReadGroups {
            read: ReadElements::new("default", "stream"),
            rows: Rows::All,
        };
        query.read.limit = 3;
        let (mut pending, mut lags) = (BTreeMap::new(), Vec::new());
        loop {
            let page = read_groups(&**store.engine(), &query, store.now).unwrap();
            for row in page.elements.iter().filter_map(Element::of_group) {
                match row {
                    GroupRow::Group(it) => lags.push(it.lag),
                    GroupRow::Pending(it) => {
                        assert!(pending.insert(it.id.ms(), it.consumer.clone()).is_none())
                    }
                    GroupRow::Consumer(it) => {
                        assert_eq!(
                            it.pending as usize,
                            self.pending
                                .values()
                                .filter(|owner| **owner == it.name)
                                .count()
                        );
                    }
                }
            }
            query.read.page = page.next;
            if query.read.page.is_none() {
                break;
            }
        }
        let lag = self
            .items
            .iter()
            .filter(|it| **it > self.last_delivered)
            .count() as u64;
        assert_eq!((&pending, lags), (&self.pending, vec![Some(lag)]));
        let waiting = backlog(&**store.engine(), "default", b"stream", b"g").unwrap();
        assert_eq!(waiting.map(|it| it > 0), Some(lag > 0));
        invariants::check(&**store.engine());
    }
}

fn delivered(result: StepResult) -> Vec<u64> {
    let ms = |item| match item {
        Element::Item(id, _) => id.ms(),
        other => panic!("{other:?}"),
    };
    match result {
        StepResult::Mutated(Answer::Delivered(streams)) => {
            streams.into_iter().flatten().map(ms).collect()
        }
        StepResult::Mutated(_) => Vec::new(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_group_follows_its_model_on_every_engine() {
    for mut store in Store::on_every_engine() {
        let (mut random, mut model) = (StdRng::seed_from_u64(47), Model::default());
        store.apply(&[raise(2), together(vec![create()])]);
        for round in 1..=300 {
            let (steps, expected): (_, Vec<_>) = (0..4).map(|_| model.change(&mut random)).unzip();
            let found = results(store.apply(&[together(steps), reclaim(3)]).remove(0));
            assert_eq!(
                Vec::from_iter(found.into_iter().map(delivered)),
                expected,
                "round {round}"
            );
            match round {
                100 => {
                    store.apply(&[together(vec![on_group(GroupChange::Destroy), create()])]);
                    (model.last_delivered, model.pending) = (0, BTreeMap::new());
                }
                // A trim of so many items gives the stream a new id.
                200 => {
                    let mut steps = Vec::from_iter((0..3000).map(|_| model.append()));
                    steps.push(on_stream(Mutation::Trim(Trim {
                        keep: Retained::Newest(2),
                        limit: u64::MAX,
                    })));
                    model.items.drain(..model.items.len() - 2);
                    for part in steps.chunks(500) {
                        store.apply(&[together(part.to_vec())]);
                    }
                    store.apply(&[reclaim(5000)]);
                }
                _ => {}
            }
            model.check(&store);
        }
        let snapshot = store.save();
        store.apply(&[
            delete_namespace("default"),
            reclaim(1000),
            reclaim(1000),
            reclaim(1000),
        ]);
        assert!(!has_dropped(&**store.engine()).unwrap());
        invariants::check(&**store.engine());
        store.restore(&snapshot).unwrap();
        model.check(&store);
    }
}
