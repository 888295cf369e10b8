//! Tells which changes a listing, a diff or an undo covers.

use std::ops::RangeInclusive;

use common::types::{ChangeSelection, Rejection, is_draft};
use raftnoded_base::engine::EngineError;

use crate::state_machine::derived::history::log::{CONTINUE, Change, Log};
use crate::state_machine::layout::user;
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;

/// A [`ChangeSelection`] within one history.
pub(crate) struct Selected<'a> {
    /// It has all selected keys.
    pub range: KeyRange<'a>,
    /// Whether drafts count as keys. Only the undos in old logs need that.
    pub has_drafts: bool,
    selection: &'a ChangeSelection,
    user: Option<u64>,
    /// In ascending order.
    revisions: Vec<RangeInclusive<u64>>,
}

impl<'a> Selected<'a> {
    /// # Errors
    /// If the user does not exist, or the history lacks a revision that the selection names.
    pub(crate) fn new(log: &Log<'_>, selection: &'a ChangeSelection) -> Result<Self, StoreError> {
        let mut user = None;
        if let Some(name) = &selection.user {
            let what = format!("user {name:?}");
            user =
                Some(user::user_id(log.reader, name)?.ok_or(Rejection::AccessNotFound { what })?);
        }

        let mut revisions = vec![0..=u64::MAX];
        if let Some((first, last)) = selection.revisions.first().zip(selection.revisions.last()) {
            log.check_changes(*first.start())?;
            log.check_changes(*last.end())?;
            revisions.clone_from(&selection.revisions);
        }

        let range = KeyRange::from(&selection.keys);
        Ok(Self {
            range,
            has_drafts: range.as_key().is_some_and(is_draft),
            selection,
            user,
            revisions,
        })
    }

    /// Leaves out the revisions outside of some bounds.
    pub(crate) fn within(mut self, bounds: RangeInclusive<u64>) -> Self {
        self.revisions.retain_mut(|range| {
            *range = *range.start().max(bounds.start())..=*range.end().min(bounds.end());
            !RangeInclusive::is_empty(range)
        });
        self
    }

    /// Leaves out the revisions of other users. Each revision has one author, so its number then tells all.
    pub(crate) fn with_only_own_revisions(mut self, log: &Log<'_>) -> Result<Self, EngineError> {
        if self.user.is_none() {
            return Ok(self);
        }

        let (mut own, mut is_adjacent) = (Vec::<RangeInclusive<u64>>::new(), false);
        log.between(self.before(), self.last(), |change| {
            let revision = change.head.revision;
            let is_own = self.has_revision(revision) && self.user == Some(change.head.user);
            match own.last_mut() {
                Some(last) if is_own && is_adjacent => *last = *last.start()..=revision,
                _ => own.extend(is_own.then_some(revision..=revision)),
            }
            is_adjacent = is_own;
            CONTINUE
        })?;

        self.revisions = own;
        Ok(self)
    }

    /// Returns the revision before the first selected one.
    pub(crate) fn before(&self) -> u64 {
        let first = self
            .revisions
            .first()
            .map_or(u64::MAX, |range| *range.start());
        first.saturating_sub(1)
    }

    pub(crate) fn last(&self) -> u64 {
        self.revisions.last().map_or(0, |range| *range.end())
    }

    pub(crate) fn has_revision(&self, revision: u64) -> bool {
        let next = self
            .revisions
            .partition_point(|range| *range.end() < revision);
        self.revisions
            .get(next)
            .is_some_and(|range| range.contains(&revision))
    }

    pub(crate) fn has_key(&self, key: &[u8]) -> bool {
        self.selection.has_key(key) && (self.has_drafts || !is_draft(key))
    }

    pub(crate) fn has(&self, change: &Change<'_>) -> bool {
        self.has_revision(change.head.revision)
            && self.user.is_none_or(|user| user == change.head.user)
            && self.has_key(change.key)
    }
}
