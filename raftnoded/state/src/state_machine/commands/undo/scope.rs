//! Finds the changes that an undo reverts, and the later ones that forbid it.
//!
//! An undo restores the entry that the *first* of its changes to a key replaced. It may have millions of keys, so it
//! keeps no table of them all. A change is the first if it replaced an entry from before the scope. Only a key that
//! was created since needs a mark.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use common::{
    Error,
    protocol::{Revert, Reverted},
};
use raftnoded_base::engine::EngineError;
use siphasher::sip128::SipHasher13;

use crate::state_machine::derived::history::log::{
    CONTINUE, Change, ChangePosition, Log, STOP, Visited,
};
use crate::state_machine::range::KeyRange;
use crate::state_machine::reads::past::moment::revision_at;
use crate::state_machine::refusal::StoreError;

/// Stands for a key in a table, whatever its length.
pub(super) type KeyHash = [u8; 16];

pub(super) fn hash(key: &[u8]) -> KeyHash {
    SipHasher13::new().hash(key).as_bytes()
}

/// The changes that an undo reverts.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// One change of a revision. The commands of a Redis pipeline share their revision.
    Change(u64, ChangePosition),
    Revision(u64),
    After(u64),
}

/// The relation of a change in the scope to the undo.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    First,
    /// It is the first, but its key has changed again after the scope.
    Outdated,
    /// Its key has an earlier change in the scope.
    Later,
    /// The undo does not name its key.
    OtherKey,
}

impl Scope {
    pub(super) fn of(log: &Log<'_>, revert: &Revert, now_ms: u64) -> Result<Self, StoreError> {
        let range = KeyRange::from(&revert.target);
        if let Some(previewed) = revert.unchanged_since {
            require_unchanged(log, range, previewed)?;
        }
        match revert.changes {
            Reverted::After(moment) | Reverted::AfterBeside(moment, _) => {
                Ok(Self::After(revision_at(log, moment, now_ms)?))
            }
            Reverted::Revision(revision) | Reverted::RevisionBeside(revision, _) => log
                .check_changes(revision)
                .map(|()| Self::Revision(revision)),
            Reverted::Latest => Self::latest(log, range)?.ok_or_else(|| not_found(log, None)),
        }
    }

    fn latest(log: &Log<'_>, range: KeyRange<'_>) -> Result<Option<Self>, EngineError> {
        let mut latest = None;
        log.visit(u64::MAX, true, |change| {
            if change.head.is_expiry() || !range.contains(change.key) {
                return CONTINUE;
            }
            latest = Some(match range.as_key() {
                Some(_) => Self::Change(change.head.revision, change.place),
                None => Self::Revision(change.head.revision),
            });
            STOP
        })?;
        Ok(latest)
    }

    /// Returns the revision that a reply names.
    pub(super) fn named(self) -> u64 {
        match self {
            Self::Change(revision, _) | Self::Revision(revision) | Self::After(revision) => {
                revision
            }
        }
    }

    /// Returns the revision before the scope, unless that is only one change of a revision.
    pub(super) fn before(self) -> Option<u64> {
        match self {
            Self::Change(..) => None,
            Self::Revision(revision) => Some(revision - 1),
            Self::After(revision) => Some(revision),
        }
    }

    /// Passes the changes of all keys from the start of the scope on, and whether each is in the scope.
    pub(super) fn scan(
        self,
        log: &Log<'_>,
        mut visit: impl FnMut(&Change<'_>, bool) -> Visited,
    ) -> Result<(), EngineError> {
        match self {
            // The key has no later change.
            Self::Change(_, place) => {
                log.visit(place.0, false, |change| match change.place == place {
                    true => visit(change, true).and(STOP),
                    false => CONTINUE,
                })
            }
            Self::Revision(revision) => log.after(revision - 1, |change| {
                visit(change, change.head.revision == revision)
            }),
            Self::After(revision) => log.after(revision, |change| visit(change, true)),
        }
    }

    /// Visits the changes in the scope, oldest first.
    ///
    /// # Errors
    /// [`Error::UndoConflict`] if a key has changed again after the scope, unless `keeps_newer` is set.
    pub(super) fn visit(
        self,
        log: &Log<'_>,
        range: KeyRange<'_>,
        keeps_newer: bool,
        mut visit: impl FnMut(&Change<'_>, Role) -> Result<(), EngineError>,
    ) -> Result<(), StoreError> {
        // The scope has the revisions after `before`, up to and including `last`.
        let (before, last) = match self {
            Self::After(revision) => (revision, u64::MAX),
            Self::Revision(revision) => (revision - 1, revision),
            Self::Change(..) => {
                return Ok(self.scan(log, |change, _| visit(change, Role::First).and(CONTINUE))?);
            }
        };

        // The first pass finds the keys that were created after `before`, and the `newer` ones that have changed after
        // the scope. `created` says for each key whether the second pass has visited it.
        let mut created = BTreeMap::new();
        let mut newer = BTreeSet::new();
        log.after(before, |change| {
            if change.old.is_none() && range.contains(change.key) {
                created.insert(hash(change.key), false);
            }
            let is_later = change.head.revision > last && !change.head.is_expiry();
            if keeps_newer && is_later && range.contains(change.key) {
                newer.insert(hash(change.key));
            }
            CONTINUE
        })?;

        // The second pass visits the changes in the scope, and then looks for a conflict.
        let mut conflict = None;
        log.after(before, |change| {
            let (head, is_named) = (change.head, range.contains(change.key));
            let mark = match is_named && !created.is_empty() {
                true => created.get_mut(&hash(change.key)),
                false => None,
            };

            // A change after the scope is a conflict if its key has changed in the scope. For a created key, the mark
            // says so. For any other, the change has replaced an entry that the scope wrote.
            if head.revision > last {
                if keeps_newer {
                    return STOP;
                }
                if is_named && !head.is_expiry() && mark.map_or(head.old_revision == last, |it| *it)
                {
                    conflict = Some((Bytes::copy_from_slice(change.key), head.revision));
                    return STOP;
                }
                return CONTINUE;
            }

            // The matched value says whether the key has an earlier change in the scope. A created key gets its mark
            // here.
            let role = match mark
                .map_or(head.old_revision > before, |it| std::mem::replace(it, true))
            {
                _ if !is_named => Role::OtherKey,
                true => Role::Later,
                false if !newer.is_empty() && newer.contains(&hash(change.key)) => Role::Outdated,
                false => Role::First,
            };
            visit(change, role).and(CONTINUE)
        })?;

        conflict.map_or(Ok(()), |(key, later)| {
            let namespace = log.name.to_owned();
            Err(Error::UndoConflict {
                namespace,
                key,
                undone: last,
                later,
            }
            .into())
        })
    }
}

pub(super) fn not_found(log: &Log<'_>, revision: Option<u64>) -> StoreError {
    let namespace = log.name.to_owned();
    Error::ChangeNotFound {
        namespace,
        revision,
    }
    .into()
}

fn require_unchanged(log: &Log<'_>, range: KeyRange<'_>, since: u64) -> Result<(), StoreError> {
    log.check_state(since)?;
    let mut outdated = None;
    log.after(since, |change| {
        if change.head.is_expiry() || !range.contains(change.key) {
            return CONTINUE;
        }
        outdated = Some(Error::PreviewOutdated {
            namespace: log.name.to_owned(),
            key: Bytes::copy_from_slice(change.key),
            later: change.head.revision,
        });
        STOP
    })?;
    outdated.map_or(Ok(()), |error| Err(error.into()))
}
