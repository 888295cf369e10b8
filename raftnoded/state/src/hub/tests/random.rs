//! Random publishing, eviction and polling, compared with a list of all events.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Step {
    /// Publishes commands, each with its keys.
    Publish(Vec<Vec<u8>>),
    /// Deletes a namespace.
    End(u8),
    /// Installs a snapshot that is some revisions ahead.
    Skip(u64),
    /// Polls as one watcher, checking this many events at a time.
    Poll {
        watcher: prop::sample::Index,
        events: usize,
        bytes: usize,
        piece: usize,
    },
}

/// Returns a namespace and a key for a small number.
fn place(number: u8) -> (&'static str, &'static str) {
    let names = ["a", "b"];
    let keys = ["", "x", "x/1", "y"];
    (
        names[usize::from(number) % 2],
        keys[usize::from(number) / 2 % 4],
    )
}

fn any_step() -> impl Strategy<Value = Step> {
    let command = prop::collection::vec(0..8u8, 0..5);
    prop_oneof![
        6 => prop::collection::vec(command, 0..4).prop_map(Step::Publish),
        1 => (0..2u8).prop_map(Step::End),
        1 => (0..4u64).prop_map(Step::Skip),
        8 => (any::<prop::sample::Index>(), 1..4usize, 1..2000usize, 1..4usize).prop_map(
            |(watcher, events, bytes, piece)| Step::Poll { watcher, events, bytes, piece }
        ),
    ]
}

/// A watcher that has followed a selection from the beginning.
struct Watcher {
    selection: Selection<'static>,
    next: Cursor,
    /// The revisions and keys of the next events.
    expected: std::collections::VecDeque<(u64, Vec<u8>)>,
}

struct World {
    source: Source,
    history: History,
    published: u64,
    watchers: Vec<Watcher>,
    /// The revisions and sizes of the events that must be kept.
    kept: std::collections::VecDeque<(u64, usize)>,
    floor: u64,
    budget: usize,
}

impl World {
    fn new(budget: usize) -> Self {
        let selections = [
            one("a", ""),
            one("a", "x"),
            one("b", "y"),
            prefix("a", ""),
            prefix("a", "x"),
            prefix("b", "x/"),
        ];
        let watchers = selections.map(|selection| Watcher {
            selection,
            next: at(1, 0),
            expected: std::collections::VecDeque::new(),
        });
        Self {
            source: Source::new(),
            history: History::new(budget, 0),
            published: 0,
            watchers: watchers.into(),
            kept: std::collections::VecDeque::new(),
            floor: 0,
            budget,
        }
    }

    fn publish(&mut self, events: Vec<Event>) {
        self.published = self.source.index;
        for event in &events {
            self.kept.push_back((event.revision, event.size()));
            for watcher in &mut self.watchers {
                let Selection { namespace, keys } = watcher.selection;
                let concerned = *event.namespace == *namespace
                    && (event.kind == EventKind::NamespaceDeleted || keys.contains(event.key()));
                if concerned {
                    let heard = (event.revision, event.key().to_vec());
                    watcher.expected.push_back(heard);
                }
            }
        }
        self.history.push(events);
        while self.kept.iter().map(|(_, size)| size).sum::<usize>() > self.budget {
            self.floor = self.kept[0].0;
            let floor = self.floor;
            self.kept.retain(|(revision, _)| *revision > floor);
        }
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Publish(commands) => {
                let mut events = Vec::new();
                for command in commands {
                    let name = command.first().map_or("a", |number| place(*number).0);
                    let keys: Vec<&str> = command.iter().map(|number| place(*number).1).collect();
                    events.extend(self.source.put_all(name, &keys));
                }
                self.publish(events);
            }
            Step::End(number) => {
                let name = place(*number).0;
                self.source.put(name, "y");
                let events = self.source.delete_namespace(name);
                // The put is not published, as if another member had applied it.
                self.publish(events);
            }
            Step::Skip(ahead) => {
                self.source.index += ahead;
                self.published = self.source.index;
                self.floor = self.published;
                self.kept.clear();
                self.history.forget(self.floor);
            }
            Step::Poll {
                watcher,
                events,
                bytes,
                piece,
            } => {
                let number = watcher.index(self.watchers.len());
                let bounds = Bounds {
                    events: *events,
                    bytes: *bytes,
                };
                self.poll(number, bounds, *piece);
            }
        }
        let bytes = self.kept.iter().map(|(_, size)| size).sum::<usize>();
        assert_eq!(self.history.bytes(), bytes);
        assert_eq!(self.history.floor(), self.floor);
    }

    /// Polls and compares the result. Returns whether the watcher is at the end.
    fn poll(&mut self, number: usize, bounds: Bounds, piece: usize) -> bool {
        let watcher = &mut self.watchers[number];
        let from = watcher.next;
        let mut search = Search::new(&watcher.selection, from, bounds);
        let at_end = loop {
            match self.history.look(&mut search, piece) {
                Ok(Progress::More) => {}
                Ok(Progress::Full | Progress::Blocked) => break false,
                Ok(Progress::End) => {
                    search.pass(self.published);
                    break true;
                }
                Err(Compacted { oldest }) => {
                    assert_eq!(oldest, self.floor + 1);
                    assert!(from.revision <= self.floor, "refused at {from:?}");
                    watcher.next = at(oldest, 0);
                    watcher.expected.retain(|(revision, _)| *revision >= oldest);
                    return false;
                }
            }
        };
        assert!(from.revision > self.floor, "answered at {from:?}");
        let found = search.found();
        assert!(found.events.len() <= bounds.events);
        let sizes: Vec<usize> = found.events.iter().map(Event::size).collect();
        if let Some((_, before)) = sizes.split_last() {
            assert!(before.iter().sum::<usize>() < bounds.bytes, "too much");
        }
        assert!(at_end || !found.events.is_empty(), "it stands still");
        for event in &found.events {
            let heard = (event.revision, event.key().to_vec());
            assert_eq!(watcher.expected.pop_front(), Some(heard));
        }
        assert!(found.next >= from);
        watcher.next = found.next;
        if at_end {
            assert!(watcher.expected.is_empty(), "{:?}", watcher.expected);
            assert_eq!(found.next, at(self.published + 1, 0).max(from));
        }
        at_end
    }
}

proptest! {
    #[test]
    fn watchers_get_every_event_once_in_order_or_a_gap(
        steps in prop::collection::vec(any_step(), 1..60),
        budget in prop_oneof![0..600usize, 600..4000usize, Just(1 << 20)],
    ) {
        let mut world = World::new(budget);
        for step in &steps {
            world.step(step);
        }
        for number in 0..world.watchers.len() {
            while !world.poll(number, Bounds { events: 1, bytes: 1 }, 1) {}
        }
    }
}

/// Events that were checked already may be evicted during a poll.
#[test]
fn a_search_continues_while_old_events_are_evicted() {
    let mut source = Source::new();
    // The first put replaces nothing, so its event is smaller.
    source.put("a", "y");
    let events: Vec<Event> = (0..10).flat_map(|_| source.put("a", "y")).collect();
    let budget = events.iter().map(Event::size).sum();
    let mut history = History::new(budget, 1);
    history.push(events);
    let selection = one("a", "x");
    let mut search = Search::new(&selection, at(2, 0), ALL);
    for looked in 1..=5 {
        assert!(matches!(history.look(&mut search, 1), Ok(Progress::More)));
        history.push(source.put("a", "y"));
        assert_eq!(history.floor(), 1 + looked);
    }
    assert!(matches!(history.look(&mut search, 1), Ok(Progress::More)));
    history.push(source.put("a", "x"));
    while let Progress::More = history.look(&mut search, 1).unwrap() {}
    assert_eq!(summary(&search.found()), [(source.index, "x".into())]);
    // A watcher that falls behind gets an error, unless it has found events before.
    for (selection, has_found) in [(one("a", "z"), false), (one("a", "y"), true)] {
        let oldest = history.floor() + 1;
        let mut search = Search::new(&selection, at(oldest, 0), ALL);
        assert!(matches!(history.look(&mut search, 1), Ok(Progress::More)));
        for _ in 0..5 {
            history.push(source.put("a", "y"));
        }
        match history.look(&mut search, 1) {
            Ok(Progress::Full) => assert!(has_found),
            Err(Compacted { oldest }) => assert!(!has_found && oldest == history.floor() + 1),
            _ => panic!("it goes on across a gap"),
        }
    }
}
