//! A record of the latest terms of the log. It is kept after their entries are purged.
//!
//! A member whose disk is rolled back restarts, so the writes that follow are in a new term. Another history may have a
//! term with that number, but not with the same first command, which has a date. So a few bytes for each term let
//! members [compare](crate::integrity::comparison) logs that they no longer have.

use bytes::Bytes;
use raftnoded_state::state_machine::{Position, hash_bytes};
use serde::{Deserialize, Serialize};

use crate::types::{LogId, codec, log_id, position};

/// The most terms that are remembered. Each purge writes all of them.
const MAX_TERMS: usize = 128;

/// Consecutive entries of one term.
#[derive(Debug, Serialize, Deserialize)]
struct Span {
    term: u64,
    first: u64,
    last: u64,
    /// Whether `first` is known to be the first entry of the term.
    is_whole: bool,
    /// The index and the hash of the first command.
    command: Option<(u64, u64)>,
}

/// The latest terms, oldest first.
#[derive(Debug, Default)]
pub(super) struct Lineage(Vec<Span>);

impl Lineage {
    /// Notes a new entry. `previous` was the end of the log.
    pub(super) fn push(&mut self, previous: Option<LogId>, id: LogId, command: Option<&[u8]>) {
        let previous = previous.map(position);
        let entry = position(id);
        let follows = |index: u64| index.checked_add(1) == Some(entry.index);
        let hashed_command = || command.map(|bytes| (entry.index, hash_bytes(bytes)));

        // Nearly every entry extends the latest span. Only the first command of a span is hashed.
        if let Some(span) = self.0.last_mut()
            && span.term == entry.term
            && follows(span.last)
        {
            span.last = entry.index;
            span.command = span.command.or_else(hashed_command);
            return;
        }

        // Otherwise begin a span. Forget what it replaces, and the oldest span if there are too many.
        self.truncate_after(entry.index.checked_sub(1));
        self.0.drain(..self.0.len().saturating_sub(MAX_TERMS - 1));
        self.0.push(Span {
            term: entry.term,
            first: entry.index,
            last: entry.index,
            is_whole: previous
                .is_some_and(|previous| follows(previous.index) && previous.term < entry.term),
            command: hashed_command(),
        });
    }

    /// Forgets the entries after `last`, or all of them.
    pub(super) fn truncate_after(&mut self, last: Option<u64>) {
        self.0.retain(|span| Some(span.first) <= last);
        if let Some((span, last)) = self.0.last_mut().zip(last) {
            span.last = span.last.min(last);
            span.command = span.command.filter(|(index, _)| *index <= last);
        }
    }

    /// Returns the last entry that is remembered.
    pub(super) fn end(&self) -> Option<LogId> {
        self.0.last().map(|span| log_id(span.term, span.last))
    }

    /// Extends the latest term to an entry, if that is its term and its first command is known. Returns whether it is.
    pub(super) fn continue_term(&mut self, entry: Position) -> bool {
        let is_known = |span: &&mut Span| span.term == entry.term && span.command.is_some();
        let Some(span) = self.0.last_mut().filter(is_known) else {
            return false;
        };

        span.last = span.last.max(entry.index);
        true
    }

    /// Returns the term of an entry, and a hash of how that term began, if they are known.
    pub(super) fn find(&self, index: u64) -> Option<(u64, Option<u64>)> {
        let mut spans = self.0.iter();
        let span = spans.rfind(|span| (span.first..=span.last).contains(&index))?;
        let command = span.command.filter(|(first, _)| *first <= index);
        let origin = hash_bytes(&codec::encode(&(span.first, command)));
        Some((span.term, span.is_whole.then_some(origin)))
    }

    /// Returns the hash of how the term of an entry began, if that is known.
    pub(super) fn origin_of(&self, entry: LogId) -> Option<u64> {
        let (term, origin) = self.find(entry.index())?;
        origin.filter(|_| term == position(entry).term)
    }

    /// Returns the hash of an entry, if it is the first command that is known of its term.
    pub(super) fn first_command(&self, entry: LogId) -> Option<u64> {
        let at = position(entry);
        let latest = self.0.iter().rev().find(|span| span.term <= at.term)?;
        let (index, hash) = latest.command?;
        ((latest.term, index) == (at.term, at.index)).then_some(hash)
    }

    /// Returns the payload for the record of a purge. Releases before 0.4 ignore it, and write an empty one.
    pub(super) fn encode(&self) -> Bytes {
        match self.0.is_empty() {
            true => Bytes::new(),
            false => codec::encode(&self.0),
        }
    }

    /// Takes over the payload of a purge, if it has one.
    pub(super) fn restore(&mut self, payload: &[u8]) {
        if let Ok(spans) = codec::decode(payload) {
            self.0 = spans;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each entry is its term, its index, and its command unless that is empty.
    fn lineage(mut previous: Option<LogId>, entries: &[(u64, u64, &str)]) -> Lineage {
        let mut lineage = Lineage::default();
        for &(term, index, command) in entries {
            let command = Some(command.as_bytes()).filter(|it| !it.is_empty());
            lineage.push(previous, log_id(term, index), command);
            previous = Some(log_id(term, index));
        }
        lineage
    }

    #[test]
    fn the_origin_of_an_entry_has_the_first_command_up_to_it() {
        let start = Some(log_id(1, 4));
        let [one, other] = ["a", "b"].map(|first| {
            lineage(
                start,
                &[(2, 5, ""), (2, 6, first), (2, 7, "c"), (3, 8, "d")],
            )
        });
        let is_equal = |index| one.find(index).unwrap() == other.find(index).unwrap();
        assert_eq!([5, 6, 7, 8].map(is_equal), [true, false, false, true]);

        assert!(one.origin_of(log_id(2, 7)).is_some());
        assert_eq!(one.origin_of(log_id(2, 8)), None);
        let commands = [(2, 6), (2, 7), (3, 6)].map(|it| one.first_command(log_id(it.0, it.1)));
        assert_eq!(commands, [Some(hash_bytes(b"a")), None, None]);
    }

    #[test]
    fn a_term_has_no_origin_if_its_first_entry_is_unknown() {
        // The log begins after a snapshot.
        for previous in [None, Some(log_id(2, 4)), Some(log_id(1, 3))] {
            assert_eq!(lineage(previous, &[(2, 5, "a")]).find(5), Some((2, None)));
        }

        // A snapshot has replaced some entries of the term.
        let interrupted = lineage(Some(log_id(1, 4)), &[(2, 5, ""), (2, 9, "a")]);
        assert_eq!(
            [7, 9].map(|it| interrupted.find(it)),
            [None, Some((2, None))]
        );
    }
}
