//! Follows each key that has moved within the scope of an undo, from its first name to its current one.
//!
//! After `a -> b` and `b -> c`, one trail leads from `a` to `c`. A write to the key continues its trail, and a delete
//! ends it. There may be a million trails, so they have the places of changes instead of names.

use std::collections::BTreeMap;

use common::types::KeyName;
use raftnoded_base::engine::EngineError;
use siphasher::sip128::SipHasher13;

use super::scope::{self, KeyHash, Scope};
use crate::state_machine::derived::history::log::{
    CONTINUE, Change, ChangePosition, Link, Log, Replaced, Stamp,
};
use crate::state_machine::layout::{keys::Key, record};

/// The moves of one key.
pub(super) struct Trail {
    /// A change of its first move. That has its old name.
    pub first: ChangePosition,
    /// A change of its last move. That has its current name.
    pub last: ChangePosition,
    /// The entry that the last move has written.
    pub entry: Stamp,
    /// The current name.
    pub name: KeyHash,
    /// Whether the undo reverts the change of the old name.
    pub starts_inside: bool,
    /// Whether it reverts the change of the current name.
    pub ends_inside: bool,
    /// Whether the key has the contents that it had before the scope.
    pub is_intact: bool,
    /// Whether the undo also reverts the creation of the key. It then has no name to return to.
    is_new: bool,
    old_name: KeyHash,
    /// The other change of the last move, until it is seen: the name that the key has left, and whether it is the arrival.
    awaited: Option<(KeyHash, bool)>,
}

impl Trail {
    /// Returns whether the key is back at the name that it had left just before the scope.
    ///
    /// A large undo changes the two names of a move in different revisions. A scope can start between those.
    pub fn is_back_early(&self) -> bool {
        self.name == self.old_name && !self.starts_inside
    }
}

/// Returns the name that a change has moved a key from, and the name that it has moved it to.
pub(super) fn names(namespace: &str, change: &Change<'_>) -> Option<(KeyName, KeyName)> {
    let link = change.link?;
    let own = KeyName::new(namespace, change.key.to_vec());

    Some(match link.is_arrival {
        true => (link.name(namespace), own),
        false => (own, link.name(namespace)),
    })
}

/// Returns the trails that start or end at a key of the undo, ordered by their first move.
pub(super) fn find(log: &Log<'_>, scope: &Scope<'_>) -> Result<Vec<Trail>, EngineError> {
    let mut tracer = Tracer {
        log,
        scope,
        replaced: Replaced::new(log.space.id),
        trails: BTreeMap::new(),
    };
    scope.scan(log, |change, is_in_scope| {
        match change.link {
            _ if !is_in_scope => tracer.after_scope(change),
            Some(link) => tracer.on_move(change, link)?,
            None => tracer.on_other_change(change),
        }
        CONTINUE
    })?;

    let mut trails = Vec::new();
    for trail in tracer.trails.into_values() {
        let has_moved = trail.name != trail.old_name || trail.is_back_early();
        if has_moved && !trail.is_new && (trail.starts_inside || trail.ends_inside) {
            trails.push(trail);
        }
    }
    trails.sort_unstable_by_key(|trail| trail.first);
    Ok(trails)
}

fn hash_of(link: Link<'_>) -> KeyHash {
    if link.namespace.is_empty() {
        return scope::hash(link.key);
    }
    SipHasher13::new_with_key(&scope::hash(link.namespace.as_bytes()))
        .hash(link.key)
        .as_bytes()
}

struct Tracer<'a> {
    log: &'a Log<'a>,
    scope: &'a Scope<'a>,
    replaced: Replaced,
    /// By the current name of their key.
    trails: BTreeMap<KeyHash, Trail>,
}

impl Tracer<'_> {
    /// Ends the trail of a key that has changed again. The undo never overwrites such a key.
    fn after_scope(&mut self, change: &Change<'_>) {
        if self.trails.is_empty()
            || change.head.is_expiry()
            || !self.scope.selected.has_key(change.key)
        {
            return;
        }
        let name = scope::hash(change.key);

        // The arrival of a move may have a later revision than its departure, if a large undo has made it.
        if let Some(link) = change.link
            && let Some(trail) = self.trails.get_mut(&name)
            && trail.awaited == Some((hash_of(link), link.is_arrival))
        {
            trail.awaited = None;
            return;
        }
        self.trails.remove(&name);
    }

    fn on_other_change(&mut self, change: &Change<'_>) {
        if self.trails.is_empty() {
            return;
        }
        let name = scope::hash(change.key);
        let Some(trail) = self.trails.get_mut(&name) else {
            return;
        };

        // A move first removes an expired entry at the new name. That is not the moved key.
        let is_of_former_key = change.head.is_expiry() && matches!(trail.awaited, Some((_, true)));
        if change.head.key_exists_after() {
            trail.is_intact = false;
        } else if !is_of_former_key {
            self.trails.remove(&name);
        }
    }

    fn on_move(&mut self, change: &Change<'_>, link: Link<'_>) -> Result<(), EngineError> {
        let (own, other) = (scope::hash(change.key), hash_of(link));
        let (source, destination) = if link.is_arrival {
            (other, own)
        } else {
            (own, other)
        };
        let is_inside = self.scope.selected.has_key(change.key);

        // A move within the namespace has two changes, and the first has extended the trail.
        if let Some(trail) = self.trails.get_mut(&destination)
            && trail.awaited == Some((source, link.is_arrival))
        {
            trail.awaited = None;
            match link.is_arrival {
                true => trail.ends_inside = is_inside,
                false => trail.starts_inside |= is_inside && trail.first == trail.last,
            }
            return Ok(());
        }

        // The move overwrites the key at its destination, which ends the trail of that key.
        self.trails.remove(&destination);

        // Another key may have taken the name while it was in another namespace. The first one has then left for good.
        let mut earlier = self.trails.remove(&source);
        if link.is_arrival
            && !link.namespace.is_empty()
            && let Some(trail) = earlier.as_mut().filter(|trail| trail.entry != link.entry)
        {
            trail.is_intact = false;
            earlier.take_if(|trail| {
                link.entry.parts_id.is_none() || trail.entry.parts_id != link.entry.parts_id
            });
        }

        let is_other_inside = link.namespace.is_empty() && self.scope.selected.has_key(link.key);
        let mut trail = match earlier {
            Some(trail) => trail,
            None if is_inside || is_other_inside => {
                self.start(change, link, source, is_inside && !link.is_arrival)?
            }
            None => return Ok(()),
        };
        (trail.last, trail.name, trail.entry) = (change.place, destination, link.entry);
        if link.is_arrival {
            trail.entry.revision = change.head.revision;
        }
        trail.ends_inside = is_inside && link.is_arrival;
        trail.awaited = link
            .namespace
            .is_empty()
            .then_some((source, !link.is_arrival));

        self.trails.insert(destination, trail);
        Ok(())
    }

    fn start(
        &mut self,
        change: &Change<'_>,
        link: Link<'_>,
        old_name: KeyHash,
        starts_inside: bool,
    ) -> Result<Trail, EngineError> {
        let mut trail = Trail {
            first: change.place,
            last: change.place,
            entry: link.entry,
            name: old_name,
            starts_inside,
            ends_inside: false,
            is_intact: true,
            is_new: false,
            old_name,
            awaited: None,
        };

        // The undo may also revert what happened to the key before it moved.
        if let Some(old) = change.old
            && starts_inside
            && self.scope.covers(change.head.old_revision)
        {
            let stored = self.replaced.read(self.log.reader, old)?;
            let (head, _) =
                record::decode_entry(Key::Entry(self.log.space.id, change.key), stored)?;
            (trail.is_intact, trail.is_new) = (false, self.scope.covers(head.create_revision));
        }
        Ok(trail)
    }
}
