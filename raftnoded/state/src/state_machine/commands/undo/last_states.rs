//! Finds the collections that one revision has first changed or created, and then deleted.
//!
//! A transaction or a script may pop a job, or create the queue, before it deletes that. Before feature level 6, so
//! could the commands of several Redis clients. The first change of that key then has nothing to restore. An undo
//! that merges reverts the delete instead, which has the last state of the queue.

use std::collections::BTreeMap;

use raftnoded_base::engine::EngineError;

use super::scope::{self, KeyHash, Role, Scope};
use crate::state_machine::derived::history::log::{
    CONTINUE, Change, ChangePosition, Log, Replaced,
};
use crate::state_machine::layout::{entry, keys::Key};

/// The deletes that stand in for the first change of their key.
#[derive(Clone, Default)]
pub(super) struct LastStates {
    /// The place of each delete, and the role of that first change once it has passed.
    deletes: BTreeMap<KeyHash, (ChangePosition, Role)>,
}

impl LastStates {
    /// Searches the first revision of a scope. A collection that a later one has both created and deleted is scratch.
    pub(super) fn find(log: &Log<'_>, scope: &Scope<'_>) -> Result<Self, EngineError> {
        let before = scope.selected.before();

        // Find the first delete of each collection that the same revision has written.
        let mut deletes = BTreeMap::new();
        log.between(before, before + 1, |change| {
            let head = change.head;
            if head.gives_parts && head.old_revision > before && scope.selected.has_key(change.key)
            {
                let delete = (change.place, Role::First);
                deletes.entry(scope::hash(change.key)).or_insert(delete);
            }
            CONTINUE
        })?;
        if deletes.is_empty() {
            return Ok(Self::default());
        }

        // A key that had a value before, or an earlier collection that was deleted as a whole, gets that back instead.
        let mut replaced = Replaced::new(log.space.id);
        log.between(before, before + 1, |change| {
            let head = change.head;
            if let Some(old) = change.old
                && head.old_revision <= before
                && !head.is_expiry()
                && deletes.contains_key(&scope::hash(change.key))
            {
                let place = Key::Entry(log.space.id, change.key);
                let is_value = entry::parts_id(place, replaced.read(log.reader, old)?)?.is_none();
                if is_value || head.gives_parts {
                    deletes.remove(&scope::hash(change.key));
                }
            }
            CONTINUE
        })?;
        Ok(Self { deletes })
    }

    /// Returns the role of the next change of the undo. A delete swaps roles with the first change of its key.
    pub(super) fn role_of(&mut self, change: &Change<'_>, role: Role) -> Role {
        if self.deletes.is_empty() {
            return role;
        }
        let Some((delete, first_role)) = self.deletes.get_mut(&scope::hash(change.key)) else {
            return role;
        };

        if change.place == *delete {
            return *first_role;
        }
        if role != Role::Later {
            *first_role = role;
        }
        Role::Later
    }
}
