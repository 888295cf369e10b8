//! A record of the latest terms of the log. It is kept after their entries are purged.
//!
//! A member whose disk is rolled back restarts, so the writes that follow are in a new term. Another history may have a
//! term with that number, but not with the same first command, which has a date. So a few bytes for each term let
//! members [compare](crate::raft::integrity::comparison) logs that they no longer have.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    raft::types::{LogId, codec, position},
    state_machine::hash_bytes,
};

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
        let (previous, at) = (previous.map(position), position(id));
        let follows = |index: u64| index.checked_add(1) == Some(at.index);
        let described = || command.map(|it| (at.index, hash_bytes(it)));
        if let Some(span) = self.0.last_mut()
            && span.term == at.term
            && follows(span.last)
        {
            span.last = at.index;
            span.command = span.command.or_else(described);
            return;
        }
        self.truncate_after(at.index.checked_sub(1));
        self.0.drain(..self.0.len().saturating_sub(MAX_TERMS - 1));
        self.0.push(Span {
            term: at.term,
            first: at.index,
            last: at.index,
            is_whole: previous.is_some_and(|it| follows(it.index) && it.term < at.term),
            command: described(),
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

    /// Returns the term of an entry, and a hash of how that term began, if they are known.
    pub(super) fn find(&self, index: u64) -> Option<(u64, Option<u64>)> {
        let mut spans = self.0.iter();
        let span = spans.rfind(|it| (it.first..=it.last).contains(&index))?;
        let command = span.command.filter(|(first, _)| *first <= index);
        let origin = hash_bytes(&codec::encode(&(span.first, command)));
        Some((span.term, span.is_whole.then_some(origin)))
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
