//! What a command wants for a key, and what became of that.

use std::time::Duration;

use common::{
    Error, ErrorCode, Rejection,
    types::{Entry, KeyName, Lifetime, Quota, Revision},
};

use super::place::Unit;
use crate::{
    formats::{Item, OnConflict},
    output::Failure,
};

/// The change of one key, or one part of that.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    /// The key in the destination, with the contents that the action needs.
    pub(crate) item: Item,
    pub(crate) action: Action,
    pub(crate) guard: Guard,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Write,
    Delete,
    /// Only the guard counts.
    Keep,
    /// The cluster gives the key with this name its new one. It takes whatever the key has by then.
    Rename(KeyName),
}

/// The condition on a key in the destination. A missing key has revision 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guard {
    Any,
    Is(Revision),
    NotAfter(Revision),
}

impl Guard {
    pub(crate) const ABSENT: Self = Self::Is(0);

    /// Returns the guard for a key that must be as it was read.
    pub(crate) fn unchanged(read: Option<&Entry>) -> Self {
        Self::Is(read.map_or(0, |entry| entry.revision))
    }

    pub(super) fn holds(self, found: Option<&Entry>) -> bool {
        let revision = found.map_or(0, |entry| entry.revision);
        match self {
            Self::Any => true,
            Self::Is(expected) => revision == expected,
            Self::NotAfter(latest) => revision <= latest,
        }
    }
}

impl Change {
    pub(crate) fn new(item: Item, action: Action, guard: Guard) -> Self {
        Self {
            item,
            action,
            guard,
        }
    }

    /// Creates the write of a new key, which replaces an existing one only if the user has asked for that.
    pub(crate) fn write(item: Item, on_conflict: OnConflict) -> Self {
        let guard = match on_conflict {
            OnConflict::Overwrite => Guard::Any,
            OnConflict::Skip | OnConflict::Fail => Guard::ABSENT,
        };
        Self::new(item, Action::Write, guard)
    }

    /// Returns the old name of a key that moves.
    pub(super) fn source(&self) -> Option<&KeyName> {
        match &self.action {
            Action::Rename(source) => Some(source),
            Action::Write | Action::Delete | Action::Keep => None,
        }
    }

    /// Returns whether the key is a collection or a Bloom filter.
    pub(super) fn has_parts(&self) -> bool {
        self.item.is_part() || self.item.origin.is_some_and(|origin| origin.has_parts)
    }
}

/// The problems that the writer passes over. It stops at any other.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rules {
    /// Whether it leaves out a key whose guard fails.
    pub(crate) skips_conflicts: bool,
    /// Whether it leaves out a key that is too large.
    pub(crate) skips_too_large: bool,
    /// Whether it stores a binary value that is too large as a bitmap. Redis does not tell those from other strings.
    pub(crate) splits_binary: bool,
}

impl Rules {
    pub(super) fn stop_at(self, outcome: &Outcome) -> bool {
        *outcome == Outcome::Conflict && !self.skips_conflicts
    }
}

/// What became of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    /// It is one part of a key, and another part has the outcome of that key.
    Part,
    /// Its guard has failed.
    Conflict,
    /// Another client has deleted the key that should move.
    SourceGone,
    /// Another client has kept the key from moving for a moment, so another attempt may succeed.
    SourceChanged,
    /// The cluster refuses the key for its size, and the rules skip it.
    TooLarge(Error),
    /// Its transaction has the [error](Report::error) of the report.
    Failed,
    /// The writer has stopped before it.
    Unsent,
}

/// The outcome of each change of a batch.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) outcomes: Vec<(Change, Outcome)>,
    /// The error at which the writer has stopped.
    pub(crate) error: Option<Error>,
}

impl Report {
    pub(super) fn add(&mut self, changes: impl IntoIterator<Item = Change>, outcome: &Outcome) {
        let outcomes = changes.into_iter().map(|change| (change, outcome.clone()));
        self.outcomes.extend(outcomes);
    }

    /// Fails if the writer has stopped at an error. The failure names the keys of that transaction.
    pub(crate) fn result(&self, unit: Unit) -> Result<(), Failure> {
        let Some(error) = self.error.clone() else {
            return Ok(());
        };
        let all = self.outcomes.iter();
        let failed = all.filter(|(_, outcome)| *outcome == Outcome::Failed);
        let items = Vec::from_iter(failed.map(|(change, _)| change.item.clone()));
        Err(unit.refused(&items, error))
    }
}

/// Returns whether an error is about a size, so that a smaller transaction or another key may pass.
pub(super) fn is_too_large(error: &Error) -> bool {
    let exceeds_quota = matches!(
        error,
        Error::Rejected(Rejection::QuotaExceeded {
            quota: Quota::Value,
            ..
        })
    );
    exceeds_quota || error.code() == ErrorCode::TooLarge
}

/// Returns the lifetime that lets a copy expire with its original. The default TTL of a namespace does not apply.
pub(crate) fn lifetime_of(original: &Entry) -> Lifetime {
    let ttl = original.ttl.map(|ttl| ttl.max(Duration::from_millis(1)));
    ttl.map_or(Lifetime::Forever, Lifetime::Ttl)
}
