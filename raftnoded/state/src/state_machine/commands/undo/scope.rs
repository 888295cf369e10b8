//! Finds the changes that an undo reverts, and the later ones that forbid it.
//!
//! An undo restores the entry that the *first* of its changes to a key replaced. It may have millions of keys, so it
//! keeps no table of them all. A change is the first if it replaced an entry from outside of the scope. Only a key
//! that was created since, or that others have changed, needs a mark.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    Error,
    protocol::{Revert, Reverted},
};
use raftnoded_base::engine::EngineError;
use siphasher::sip128::SipHasher13;

use crate::state_machine::context::Context;
use crate::state_machine::derived::history::log::{
    CONTINUE, Change, ChangePosition, Log, STOP, Visited,
};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::reads::past::{moment::revision_at, selection::Selected};
use crate::state_machine::refusal::StoreError;

/// Stands for a key in a table, whatever its length.
pub(super) type KeyHash = [u8; 16];

pub(super) fn hash(key: &[u8]) -> KeyHash {
    SipHasher13::new().hash(key).as_bytes()
}

/// The changes that an undo reverts.
pub(super) struct Scope<'a> {
    /// Its revisions tell all, because those of other users are left out.
    pub selected: Selected<'a>,
    pub kind: Kind,
    /// The revision that a reply names.
    pub named: u64,
}

/// The ways to choose the changes of an undo.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The last change of one key. Only undos without [`Feature::WholeActions`] revert a part of a revision.
    Change(ChangePosition),
    /// The last action on one key. The user may not know what that was.
    Latest,
    /// One action.
    Action,
    /// Several actions. Those of others may lie between them.
    Actions,
    /// All changes after a moment.
    Rollback,
}

/// The relation of a change in the scope to the undo.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    First,
    /// It is the first, but its key has changed again after the scope.
    Outdated,
    /// Its key has an earlier change in the scope.
    Later,
    /// The undo does not name its key, or its revision.
    OtherKey,
}

impl<'a> Scope<'a> {
    pub(super) fn of(
        state: &Context<'_>,
        log: &Log<'_>,
        revert: &'a Revert,
    ) -> Result<Self, StoreError> {
        let has_actions = state.has(Feature::WholeActions);
        let mut selected = Selected::new(log, &revert.target)?;
        selected.has_drafts |= !has_actions;
        if let Some(previewed) = revert.unchanged_since {
            require_unchanged(log, &selected, previewed)?;
        }

        let (kind, named, revisions) = match revert.changes {
            Reverted::Revision(revision) | Reverted::RevisionBeside(revision, _) => {
                log.check_changes(revision)?;
                (Kind::Action, revision, revision..=revision)
            }
            Reverted::After(moment) | Reverted::AfterBeside(moment, _) => {
                let revision = revision_at(log, moment, state.date)?;
                // With a rule for newer keys, a moment only brings back what is missing, whoever has deleted that.
                let only_adds =
                    revert.changes.newer().is_some() && revert.target.revisions.is_empty();
                let kind = match only_adds || revert.target.has_all_changes() {
                    true => Kind::Rollback,
                    false => Kind::Actions,
                };
                (kind, revision, revision + 1..=u64::MAX)
            }
            Reverted::Latest if !revert.target.revisions.is_empty() => {
                (Kind::Actions, 0, 0..=u64::MAX)
            }
            Reverted::Latest => {
                let (revision, place) =
                    latest(log, &selected)?.ok_or_else(|| not_found(log, None))?;
                let kind = match selected.range.as_key() {
                    None => Kind::Action,
                    Some(_) if has_actions => Kind::Latest,
                    Some(_) => Kind::Change(place),
                };
                (kind, revision, revision..=revision)
            }
        };

        // A reply names the first of some listed revisions.
        let listed = revert
            .target
            .revisions
            .first()
            .filter(|_| kind == Kind::Actions);
        Ok(Self {
            selected: selected.within(revisions).with_only_own_revisions(log)?,
            kind,
            named: listed.map_or(named, |first| *first.start()),
        })
    }

    /// Passes the changes of all keys from the start of the scope on, and whether the scope has the revision of each.
    pub(super) fn scan(
        &self,
        log: &Log<'_>,
        mut visit: impl FnMut(&Change<'_>, bool) -> Visited,
    ) -> Result<(), EngineError> {
        match self.kind {
            // The key has no later change.
            Kind::Change(place) => {
                log.visit(place.0, false, |change| match change.place == place {
                    true => visit(change, true).and(STOP),
                    false => CONTINUE,
                })
            }
            Kind::Latest | Kind::Action | Kind::Actions | Kind::Rollback => log
                .after(self.selected.before(), |change| {
                    visit(change, self.selected.has_revision(change.head.revision))
                }),
        }
    }

    /// Returns whether the undo also reverts the change that wrote an entry in this revision.
    pub(super) fn covers(&self, revision: u64) -> bool {
        !matches!(self.kind, Kind::Change(_)) && self.selected.has_revision(revision)
    }

    /// Visits the changes from the first to the last revision of the scope, oldest first.
    ///
    /// # Errors
    /// [`Error::UndoConflict`] if another change has followed one in the scope, unless `keeps_newer` is set.
    pub(super) fn visit(
        &self,
        log: &Log<'_>,
        keeps_newer: bool,
        mut visit: impl FnMut(&Change<'_>, Role) -> Result<(), EngineError>,
    ) -> Result<(), StoreError> {
        if let Kind::Change(_) = self.kind {
            return Ok(self.scan(log, |change, _| visit(change, Role::First).and(CONTINUE))?);
        }
        let selected = &self.selected;

        // The first pass marks the keys that were created since the start of the scope. It also marks those that
        // others have changed, if that is no conflict.
        let mut marks = BTreeMap::<KeyHash, Mark>::new();
        self.scan(log, |change, is_in_scope| {
            let is_newer = keeps_newer && !is_in_scope && !change.head.is_expiry();
            if (is_newer || change.old.is_none()) && selected.has_key(change.key) {
                let mark = marks.entry(hash(change.key)).or_default();
                if is_newer {
                    mark.newer = change.head.revision;
                }
            }
            CONTINUE
        })?;

        // The second pass visits the changes in the scope, and looks for a conflict.
        let mut conflict = None;
        self.scan(log, |change, is_in_scope| {
            let (head, is_named) = (change.head, selected.has_key(change.key));
            let is_past = head.revision > selected.last();
            if is_past && keeps_newer {
                return STOP;
            }

            // Find out whether the key has an earlier change in the scope. Without a mark, the scope has then written
            // the entry that this change has replaced.
            let mark = match is_named && !marks.is_empty() {
                true => marks.get_mut(&hash(change.key)),
                false => None,
            };
            let follows_own = mark
                .as_ref()
                .map_or(self.covers(head.old_revision), |mark| mark.is_visited);

            if !is_in_scope && is_named && follows_own && !keeps_newer && !head.is_expiry() {
                conflict = Some((Bytes::copy_from_slice(change.key), head));
                return STOP;
            }

            let role = match mark {
                _ if is_past => return CONTINUE,
                _ if !is_named || !is_in_scope => Role::OtherKey,
                _ if follows_own => Role::Later,
                None => Role::First,
                Some(mark) => {
                    mark.is_visited = true;
                    if mark.newer > head.revision {
                        Role::Outdated
                    } else {
                        Role::First
                    }
                }
            };
            visit(change, role).and(CONTINUE)
        })?;

        conflict.map_or(Ok(()), |(key, later)| {
            Err(Error::UndoConflict {
                namespace: log.name.to_owned(),
                key,
                undone: if self.covers(later.old_revision) {
                    later.old_revision
                } else {
                    selected.before() + 1
                },
                later: later.revision,
            }
            .into())
        })
    }
}

/// The state of one key during the scan of a scope.
#[derive(Default)]
struct Mark {
    /// Whether it has passed a change of the key in the scope.
    is_visited: bool,
    /// The last revision outside of the scope that has changed the key, or 0.
    newer: u64,
}

/// Returns the revision and the position of the latest selected change. An expiry is nobody's action.
fn latest(
    log: &Log<'_>,
    selected: &Selected<'_>,
) -> Result<Option<(u64, ChangePosition)>, EngineError> {
    let mut latest = None;
    log.visit(u64::MAX, true, |change| {
        if change.head.is_expiry() || !selected.has(change) {
            return CONTINUE;
        }
        latest = Some((change.head.revision, change.place));
        STOP
    })?;
    Ok(latest)
}

pub(super) fn not_found(log: &Log<'_>, revision: Option<u64>) -> StoreError {
    let namespace = log.name.to_owned();
    Error::ChangeNotFound {
        namespace,
        revision,
    }
    .into()
}

fn require_unchanged(log: &Log<'_>, selected: &Selected<'_>, since: u64) -> Result<(), StoreError> {
    log.check_state(since)?;
    let mut outdated = None;
    log.after(since, |change| {
        if change.head.is_expiry() || !selected.has(change) {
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
