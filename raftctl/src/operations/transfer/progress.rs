//! What a writer has done so far. It is up to date whenever the writer waits, so a command may stop at any time.

use std::ops::RangeInclusive;

use bytes::Bytes;
use common::{ErrorCode, types::Revision};

use super::{
    Writer,
    change::{Action, Change},
    place::Unit,
};
use crate::output::{
    Exit, Failure,
    text::{counted, grouped},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    /// The number of keys that were written or moved.
    pub(crate) written: u64,
    pub(crate) deleted: u64,
    /// The revisions that have changed a key, in ascending order.
    pub(crate) revisions: Vec<RangeInclusive<Revision>>,
    pub(crate) created_namespace: bool,
    /// All lines of the source up to this one have their outcome.
    pub(crate) line: u64,
    /// The first and the last line of a request whose outcome is unknown.
    pub(crate) doubt: Option<(u64, u64)>,
    pub(crate) touched: Touched,
}

/// The keys that were changed, or may have been.
#[derive(Clone, Debug, Default)]
pub(crate) struct Touched {
    /// The lowest and the highest one.
    pub(crate) bounds: Option<[Bytes; 2]>,
}

impl Progress {
    /// Returns the last revision that has changed a key.
    pub(crate) fn revision(&self) -> Option<Revision> {
        self.revisions.last().map(|range| *range.end())
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// Gives the failure that has stopped a writer another message. A request without a reply decides the exit code.
    pub(crate) fn retell(&self, failure: &Failure, message: String) -> Failure {
        match self.is_in_doubt() {
            true => Failure::new(Exit::TIMEOUT, ErrorCode::OutcomeUnknown.as_str(), message),
            false => failure.retold(message),
        }
    }

    /// Notes that a request for some changes is on its way.
    pub(super) fn begin_doubt(&mut self, changes: &[Change]) {
        let ends = changes.first().zip(changes.last());
        self.doubt = ends.map(|(first, last)| (first.item.line, last.item.line));
    }

    pub(super) fn add_revision(&mut self, revision: Revision) {
        match self.revisions.last_mut() {
            Some(last) if last.end() + 1 == revision => *last = *last.start()..=revision,
            _ => self.revisions.push(revision..=revision),
        }
    }

    /// Counts the changes of a transaction, except for a number of writes that the cluster has refused.
    pub(super) fn count(&mut self, changes: &[Change], refused: usize, revision: Revision) {
        let count = |action| {
            changes
                .iter()
                .filter(|change| change.action == action)
                .count()
        };
        let (deleted, kept) = (count(Action::Delete), count(Action::Keep));
        let written = (changes.len() - deleted - kept).saturating_sub(refused);

        self.written += written as u64;
        self.deleted += deleted as u64;
        if written + deleted > 0 {
            self.add_revision(revision);
        }
    }
}

impl Writer<'_> {
    /// Returns a clause such as "imported 12 keys (up to line 12)". It names `lines` if the keys were in their order.
    pub(crate) fn describe(&self, done: &str, skipped: u64, lines: Option<Unit>) -> String {
        let progress = &self.progress;
        let mut text = format!("{done} {}", counted(progress.written, "key"));
        for (verb, count) in [("skipped", skipped), ("deleted", progress.deleted)] {
            if count > 0 {
                text += &format!(", {verb} {}", grouped(count));
            }
        }

        if let Some(unit) = lines.filter(|_| progress.line > 0) {
            text += &format!(" (up to {unit} {})", progress.line);
        }
        match (progress.doubt, lines) {
            (Some(range), Some(unit)) => text += &format!("; {} may be stored", unit.range(range)),
            (Some(_), None) => text += "; the last transaction may be stored",
            (None, _) => {}
        }

        text.extend(self.remains().map(|remains| format!("; {remains}")));
        text
    }
}

impl Touched {
    pub(super) fn add(&mut self, changes: &[Change]) {
        for change in changes
            .iter()
            .filter(|change| change.action != Action::Keep)
        {
            let key = &change.item.key;
            let [low, high] = self
                .bounds
                .get_or_insert_with(|| [key.clone(), key.clone()]);
            if key < low {
                *low = key.clone();
            } else if key > high {
                *high = key.clone();
            }
        }
    }
}
