//! The history and its watchers.

mod large_changes;
mod random;
mod waiting;

use std::time::Duration;

use common::{
    protocol::Command,
    types::{DeleteNamespace, Operation, Put, Txn},
};
use raftnoded_base::engine::{Batch, Engine, Memory};

use super::*;
use crate::state_machine::{self, Applier, Author, Policy, Proposal};

/// Returns a deadline that has passed.
fn now() -> Instant {
    Instant::now()
}

/// Returns a deadline after the end of any test.
fn later() -> Instant {
    Instant::now() + Duration::from_secs(600)
}

const ALL: Bounds = Bounds {
    events: usize::MAX,
    bytes: usize::MAX,
};

/// A state machine that makes events.
struct Source {
    engine: Memory,
    index: u64,
}

impl Source {
    fn new() -> Self {
        let engine = Memory::new();
        let mut batch = Batch::new(&engine);
        state_machine::initialize(&mut batch).unwrap();
        let writes = batch.into_writes();
        engine.write(writes).unwrap();
        Self { engine, index: 0 }
    }

    /// Applies a command at the next index, and returns its events.
    fn apply(&mut self, command: &Command) -> Vec<Event> {
        self.index += 1;
        let proposal = Proposal::decode(&state_machine::encode(
            command,
            None,
            Policy {
                create_namespaces: true,
                ..Policy::default()
            },
            Author::default(),
        ))
        .unwrap();
        let mut applier = Applier::new(&self.engine).unwrap();
        applier.apply(self.index, proposal).unwrap().unwrap();
        let applied = applier.finish(Some(state_machine::Position {
            term: 1,
            index: self.index,
        }));
        self.engine.write(applied.writes).unwrap();
        applied.events
    }

    /// Puts all keys in one transaction.
    fn put_all(&mut self, namespace: &str, keys: &[&str]) -> Vec<Event> {
        let put = |key: &&str| Operation::Put(Put::new(namespace, (*key).to_owned(), "value"));
        let txn = Txn {
            then: keys.iter().map(put).collect(),
            ..Txn::default()
        };
        self.apply(&txn.into())
    }

    fn put(&mut self, namespace: &str, key: &str) -> Vec<Event> {
        self.put_all(namespace, &[key])
    }

    fn delete_namespace(&mut self, name: &str) -> Vec<Event> {
        let delete = DeleteNamespace {
            name: name.to_owned(),
            only_if_empty: false,
        };
        self.apply(&delete.into())
    }

    /// Puts a key and publishes the event.
    fn publish(&mut self, hub: &Hub, namespace: &str, key: &str) {
        let events = self.put(namespace, key);
        hub.publish(self.index, events, LargeChangeEvents::default());
    }
}

fn one<'a>(namespace: &'a str, key: &'a str) -> Selection<'a> {
    let keys = KeyRange::of_key(key.as_bytes());
    Selection { namespace, keys }
}

fn prefix<'a>(namespace: &'a str, prefix: &'a str) -> Selection<'a> {
    let keys = KeyRange::with_prefix(prefix.as_bytes());
    Selection { namespace, keys }
}

/// Returns the revisions and keys of events.
fn summary(found: &Found) -> Vec<(u64, String)> {
    let events = found.events.iter();
    events
        .map(|event| {
            let key = String::from_utf8(event.key().to_vec()).unwrap();
            (event.revision, key)
        })
        .collect()
}

fn at(revision: u64, seen: u64) -> Cursor {
    Cursor { revision, seen }
}

#[tokio::test]
async fn a_poll_returns_only_selected_keys() {
    let (hub, mut source) = (Hub::new(1 << 20, 0), Source::new());
    for (namespace, key) in [("a", "x"), ("a", "x/1"), ("b", "x"), ("a", ""), ("a", "y")] {
        source.publish(&hub, namespace, key);
    }
    for (selection, expected) in [
        (one("a", "x"), &[1][..]),
        (one("a", ""), &[4]),
        (one("a", "x/"), &[]),
        (prefix("a", "x"), &[1, 2]),
        (prefix("a", "x/"), &[2]),
        (prefix("a", ""), &[1, 2, 4, 5]),
        (prefix("b", ""), &[3]),
        (prefix("c", ""), &[]),
    ] {
        let found = hub.poll(&selection, at(1, 0), ALL, now()).await.unwrap();
        let revisions: Vec<u64> = found.events.iter().map(|event| event.revision).collect();
        assert_eq!(revisions, expected, "{selection:?}");
        // All events were checked, even if none matched.
        assert_eq!(found.next, at(6, 0), "{selection:?}");
    }
}

#[tokio::test]
async fn every_watcher_of_a_namespace_sees_its_deletion() {
    let (hub, mut source) = (Hub::new(1 << 20, 0), Source::new());
    source.publish(&hub, "a", "x");
    let events = source.delete_namespace("a");
    hub.publish(source.index, events, LargeChangeEvents::default());
    source.publish(&hub, "a", "x");
    for (selection, expected) in [
        (one("a", "x"), &[1, 2, 3][..]),
        (one("a", "y"), &[2]),
        (prefix("a", "y"), &[2]),
        (prefix("b", ""), &[]),
    ] {
        let found = hub.poll(&selection, at(1, 0), ALL, now()).await.unwrap();
        let revisions: Vec<u64> = found.events.iter().map(|event| event.revision).collect();
        assert_eq!(revisions, expected, "{selection:?}");
    }
}

#[tokio::test]
async fn a_poll_can_continue_within_a_revision() {
    let (hub, mut source) = (Hub::new(1 << 20, 0), Source::new());
    let events = source.put_all("a", &["x1", "y", "x2", "x3"]);
    hub.publish(source.index, events, LargeChangeEvents::default());
    source.publish(&hub, "a", "x4");
    let selection = prefix("a", "x");
    let two = Bounds { events: 2, ..ALL };
    let found = hub.poll(&selection, at(1, 0), two, now()).await.unwrap();
    assert_eq!(summary(&found), [(1, "x1".into()), (1, "x2".into())]);
    assert_eq!(found.next, at(1, 2));
    let found = hub.poll(&selection, found.next, two, now()).await.unwrap();
    assert_eq!(summary(&found), [(1, "x3".into()), (2, "x4".into())]);
    assert_eq!(found.next, at(2, 1));
    let found = hub.poll(&selection, found.next, two, now()).await.unwrap();
    assert_eq!(summary(&found), []);
    assert_eq!(found.next, at(3, 0));
    // A poll returns at least one event, even if it exceeds the limit.
    let byte = Bounds { bytes: 1, ..ALL };
    let found = hub.poll(&selection, at(1, 1), byte, now()).await.unwrap();
    assert_eq!(summary(&found), [(1, "x2".into())]);
    assert_eq!(found.next, at(1, 2));
    // A position after all events of the revision.
    let found = hub.poll(&selection, at(1, 9), ALL, now()).await.unwrap();
    assert_eq!(summary(&found), [(2, "x4".into())]);
    // A position in the future does not change.
    let found = hub.poll(&selection, at(9, 3), ALL, now()).await.unwrap();
    assert_eq!((summary(&found), found.next), (vec![], at(9, 3)));
}

#[tokio::test]
async fn evicted_events_are_reported_as_compacted() {
    let mut source = Source::new();
    let size = source.put("a", "x")[0].size();
    // The history has room for three events that replace a value.
    let replaced = source.put("a", "x")[0].size();
    assert!(replaced > size);
    let hub = Hub::new(3 * replaced, source.index);
    assert_eq!(hub.extent(), (3, 0));
    for _ in 0..3 {
        source.publish(&hub, "a", "x");
    }
    assert_eq!(hub.extent(), (3, 3 * replaced));
    let everything = prefix("a", "");
    let found = hub.poll(&everything, at(3, 0), ALL, now()).await.unwrap();
    assert_eq!(found.events.len(), 3);
    source.publish(&hub, "a", "x");
    assert_eq!(hub.extent(), (4, 3 * replaced));
    for from in [at(0, 0), at(2, 0), at(3, 0), at(3, 1)] {
        let refused = hub.poll(&everything, from, ALL, now()).await.unwrap_err();
        assert_eq!(refused, Compacted { oldest: 4 }, "{from:?}");
    }
    let found = hub.poll(&everything, at(4, 0), ALL, now()).await.unwrap();
    assert_eq!(found.events.len(), 3);
    // A position after the last event is always valid.
    let found = hub.poll(&everything, at(7, 0), ALL, now()).await.unwrap();
    assert_eq!(found.next, at(7, 0));
}

#[tokio::test]
async fn a_revision_larger_than_the_history_is_not_kept_and_leaves_room_for_the_next() {
    let mut source = Source::new();
    let keys: Vec<String> = (0..10_000).map(|n| format!("{n:06}")).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let huge = source.put_all("a", &keys);
    let size = huge[0].size();
    let hub = Hub::new(100 * size, 0);
    hub.publish(source.index, huge, LargeChangeEvents::default());
    assert_eq!(hub.extent(), (2, 0));
    let selection = prefix("a", "");
    let refused = hub.poll(&selection, at(1, 0), ALL, now()).await;
    assert_eq!(refused.unwrap_err(), Compacted { oldest: 2 });
    let found = hub.poll(&selection, at(2, 0), ALL, now()).await.unwrap();
    assert_eq!(found.next, at(2, 0));
    // Published together with others: earlier events are evicted, too, and later ones stay.
    let mut events = source.put("a", "before");
    events.extend(source.put_all("a", &keys[..200]));
    events.extend(source.put("a", "behind"));
    hub.publish(source.index, events, LargeChangeEvents::default());
    assert_eq!(hub.extent().0, 4);
    let found = hub.poll(&selection, at(4, 0), ALL, now()).await.unwrap();
    assert_eq!(summary(&found), [(4, "behind".into())]);
    // Its memory was released.
    assert!(hub.state().history.capacity() < 1000);
}

#[tokio::test]
async fn replacing_the_state_leaves_a_gap() {
    let (hub, mut source) = (Hub::new(1 << 20, 0), Source::new());
    source.publish(&hub, "a", "x");
    hub.skip_to(10);
    assert_eq!(hub.extent(), (11, 0));
    let selection = one("a", "x");
    for from in [at(1, 0), at(2, 0), at(10, 0)] {
        let refused = hub.poll(&selection, from, ALL, now()).await.unwrap_err();
        assert_eq!(refused, Compacted { oldest: 11 }, "{from:?}");
    }
    source.index = 10;
    source.publish(&hub, "a", "x");
    let found = hub.poll(&selection, at(11, 0), ALL, now()).await.unwrap();
    assert_eq!(summary(&found), [(11, "x".into())]);
}
