//! Checks the watches against the calls on the registers, and against each other.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use common::types::{Event, EventKind, Revision};

use super::{Received, Watches};
use crate::harness::workload::{
    Checked,
    registers::{Change, Changes, number},
};

/// Converts an event. Returns `None` for events that no client can have caused.
fn change(event: &Event) -> Option<Change> {
    let value = match event.kind {
        EventKind::Put => Some(number(&event.value)?),
        EventKind::Delete => None,
        EventKind::Expire | EventKind::NamespaceDeleted | EventKind::Change => return None,
    };
    Some(Change {
        key: event.key.clone(),
        value,
    })
}

impl Watches {
    /// Checks what all watchers have received.
    pub(in crate::harness::workload) fn check(&self) -> Checked {
        let changes = self.registers.changes();
        let mut checked = Checked::default();
        let mut everything = BTreeMap::new();
        for watcher in &self.watchers {
            let received = watcher.received.lock().clone();
            let name = &watcher.name;
            checked.changes += received.events.len();
            let found = [
                received.unexpected.clone(),
                out_of_order(&received.events),
                versions(&received),
                compare_with_calls(&received, &changes),
                compare_with_others(&received, &mut everything),
            ];
            let named = |violation| format!("watcher {name}: {violation}");
            checked
                .violations
                .extend(found.into_iter().flatten().map(named));
        }
        checked
    }
}

/// Revisions never decrease, and no event comes twice. The changes of a pipeline share a revision.
fn out_of_order(events: &[Event]) -> Vec<String> {
    let wrong = events
        .windows(2)
        .filter(|pair| pair[0].revision > pair[1].revision || pair[0] == pair[1]);
    wrong
        .map(|pair| format!("{:?} came before {:?}", pair[0], pair[1]))
        .collect()
}

/// The version of a key counts its puts, so it reveals missing and duplicated events.
fn versions(received: &Received) -> Vec<String> {
    let mut violations = Vec::new();
    let mut last: HashMap<&Bytes, &Event> = HashMap::new();
    for event in &received.events {
        let (version, created) = match last.insert(&event.key, event) {
            // The first event of the key, or the first after a gap.
            None => continue,
            Some(before) if gap_between(received, before.revision, event.revision) => continue,
            Some(before) if before.kind == EventKind::Put => {
                (before.version + 1, before.create_revision)
            }
            Some(_) => (1, event.revision),
        };
        let is_expected = (event.version, event.create_revision) == (version, created);
        if event.kind == EventKind::Put && !is_expected {
            violations.push(format!(
                "{event:?} should have version {version} and create_revision {created}"
            ));
        }
    }
    violations
}

fn gap_between(received: &Received, from: Revision, to: Revision) -> bool {
    received
        .gaps
        .iter()
        .any(|(gap, oldest)| *gap < to && *oldest > from)
}

/// Every acknowledged change was received, and no other changes.
fn compare_with_calls(received: &Received, changes: &Changes) -> Vec<String> {
    let mut violations = Vec::new();
    let events: BTreeMap<Revision, &Event> = received
        .events
        .iter()
        .map(|event| (event.revision, event))
        .collect();
    for (revision, acknowledged) in &changes.acknowledged {
        match events.get(revision) {
            None if received.lacks(*revision) || *revision > received.last() => {}
            None => violations.push(format!("revision {revision} is missing: {acknowledged:?}")),
            Some(event) if change(event).as_ref() == Some(acknowledged) => {}
            Some(event) => violations.push(format!("{event:?} instead of {acknowledged:?}")),
        }
    }
    for event in &received.events {
        let unknown = |change: &Change| changes.unknown.contains(change);
        if !changes.acknowledged.contains_key(&event.revision)
            && !change(event).as_ref().is_some_and(unknown)
        {
            violations.push(format!("no client did this: {event:?}"));
        }
    }
    violations
}

/// All watchers received the same change for each version of a key. `everything` collects the changes.
fn compare_with_others(
    received: &Received,
    everything: &mut BTreeMap<(Revision, Bytes, u64), Option<Change>>,
) -> Vec<String> {
    let mut violations = Vec::new();
    for event in &received.events {
        let this = change(event);
        let first = everything
            .entry((event.revision, event.key.clone(), event.version))
            .or_insert_with(|| this.clone());
        if *first != this {
            violations.push(format!("{event:?}, but another watcher received {first:?}"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(revision: Revision, value: u64, version: u64) -> Event {
        Event {
            kind: EventKind::Put,
            key: "r0".into(),
            revision,
            at_ms: 1_795_541_528_250,
            value: value.to_string().into(),
            size: 1,
            version,
            create_revision: revision + 1 - version,
            previous: None,
        }
    }

    fn received(events: &[Event]) -> Received {
        Received {
            from: 1,
            events: events.to_vec(),
            ..Received::default()
        }
    }

    fn changes(revisions: &[(Revision, u64)]) -> Changes {
        let change = |value| Change {
            key: "r0".into(),
            value: Some(value),
        };
        Changes {
            acknowledged: revisions
                .iter()
                .map(|(revision, value)| (*revision, change(*value)))
                .collect(),
            unknown: Vec::new(),
        }
    }

    #[test]
    fn missing_duplicated_and_invented_changes_are_found() {
        let known = changes(&[(5, 1), (6, 2), (7, 3)]);
        let all = [put(5, 1, 1), put(6, 2, 2), put(7, 3, 3)];
        let found = |events: &[Event]| {
            let received = received(events);
            [
                out_of_order(events).len(),
                versions(&received).len(),
                compare_with_calls(&received, &known).len(),
            ]
        };
        assert_eq!(found(&all), [0, 0, 0]);
        assert_eq!(found(&[all[0].clone(), all[2].clone()]), [0, 1, 1]);
        assert_eq!(found(&[all[0].clone(), all[0].clone()]), [1, 1, 0]);
        let invented = [all.to_vec(), vec![put(8, 9, 4)]].concat();
        assert_eq!(found(&invented), [0, 0, 1]);
    }

    #[test]
    fn a_reported_gap_explains_only_the_changes_in_it() {
        let known = changes(&[(5, 1), (6, 2), (7, 3)]);
        let mut received = received(&[put(5, 1, 1), put(7, 3, 3)]);
        received.gaps.push((6, 7));
        assert_eq!(compare_with_calls(&received, &known), Vec::<String>::new());
        assert_eq!(versions(&received), Vec::<String>::new());
        received.events.pop();
        received.events.push(put(8, 4, 4));
        assert_eq!(compare_with_calls(&received, &known).len(), 2);
    }
}
