//! Works out which entries a damaged log had.
//!
//! A gap may hide anything: entries, a truncation or a vote. The next entry or seal shows where the log has ended after
//! it. An entry from before the gap is then certain if it was committed, or if the log has gone on in the same term.
//! Other entries may have been replaced, and count as lost.

use std::collections::BTreeMap;

use raftnoded_base::wal::{Found, RecordPosition, encoded_size};
use raftnoded_state::state_machine::Position;
use serde::{Deserialize, Serialize};

use crate::{
    storage::log::{index::record, seal::Seal},
    types::{
        MemberId, Vote,
        codec::{self, kind},
    },
};

/// Consecutive entries that are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hole {
    pub first: u64,
    pub last: u64,
    /// The id of the last one, or of the next entry. In Raft, logs that share an entry share all earlier ones.
    pub anchor: Position,
}

/// The place of a readable entry.
#[derive(Clone, Copy)]
pub(super) enum Source {
    File {
        position: RecordPosition,
        bytes: u32,
    },
    Fetched,
}

/// An entry whose id is known.
struct Slot {
    term: u64,
    source: Option<Source>,
}

/// The facts that the sound records of a log prove.
#[derive(Default)]
pub(super) struct Outline {
    owner: Option<MemberId>,
    vote: Option<Vote>,
    committed: Option<Position>,
    purged: Option<Position>,
    slots: BTreeMap<u64, Slot>,
    /// After a gap, the first index that it may have replaced, until the end of the log is known again.
    doubtful_from: Option<u64>,
}

impl Outline {
    /// Applies the next part of the log.
    pub(super) fn add(&mut self, found: Found<'_>) {
        // A record whose payload is lost still has its kind and its id.
        let (kind, term, index, payload, source) = match found {
            Found::Record(position, record) => {
                let bytes = encoded_size(record.payload.len()) as u32;
                (
                    record.kind,
                    record.term,
                    record.index,
                    Some(record.payload),
                    Some(Source::File { position, bytes }),
                )
            }
            Found::Header { kind, term, index } => (kind, term, index, None, None),
            Found::Gap => return self.add_gap(),
        };

        let id = Position { term, index };
        let vote = || codec::decode_vote(payload?).ok();

        match kind {
            // `index + 1` must not overflow below, so such a record counts as a gap.
            _ if index == u64::MAX => self.add_gap(),
            kind::BLANK | kind::COMMAND | kind::MEMBERSHIP => {
                self.end_at(id);
                self.slots.insert(index, Slot { term, source });
            }
            record::VOTE if index == 0 => self.vote = vote(),
            // A seal only repeats the vote, so the known vote stays if the payload is lost.
            record::VOTE => {
                self.end_at(id);
                self.vote = vote().or(self.vote);
            }
            record::COMMITTED => self.committed = Some(id),
            // An empty payload keeps the entries up to the index. Any other payload, or a lost one, voids all entries.
            record::TRUNCATE if payload.is_some_and(<[u8]>::is_empty) => self.truncate(index + 1),
            record::TRUNCATE => self.truncate(0),
            record::PURGE => {
                self.slots = self.slots.split_off(&(index + 1));
                self.purged = self.purged.max(Some(id));
            }
            record::OWNER => {
                self.owner = payload.and_then(|it| codec::decode(it).ok()).or(self.owner)
            }
            _ => self.add_gap(),
        }
    }

    /// Returns whether the log seems to have ended in order: no gap leaves its vote or its end open.
    pub(super) fn seems_whole(&self) -> bool {
        let is_empty = self.last().is_none();
        self.knows_end() && (self.vote.is_some() || is_empty)
    }

    /// Notes that unreadable records follow, which have led to a seal.
    pub(super) fn add_lost_end(&mut self, seal: Seal) {
        if let Some(last) = seal.last.filter(|last| self.last() < Some(*last)) {
            self.add_gap();
            self.end_at(last);
        }
        self.vote = Some(seal.vote);
    }

    fn add_gap(&mut self) {
        self.vote = None;
        let uncommitted = self.committed.map_or(0, |it| it.index + 1);
        self.doubtful_from.get_or_insert(uncommitted);
    }

    /// Notes that the log ends with an entry now.
    fn end_at(&mut self, last: Position) {
        if let Some(doubtful) = self.doubtful_from.take() {
            self.truncate(last.index + 1);
            if self
                .slots
                .last_key_value()
                .is_some_and(|(_, slot)| slot.term != last.term)
            {
                self.truncate(doubtful);
            }
        }
        if self.purged != Some(last) {
            self.slots.entry(last.index).or_insert(Slot {
                term: last.term,
                source: None,
            });
        }
    }

    /// Drops the entries from an index on.
    pub(super) fn truncate(&mut self, first: u64) {
        self.slots.split_off(&first);
    }

    pub(super) fn owner(&self) -> Option<MemberId> {
        self.owner
    }

    /// Returns the latest vote, if it is certain.
    pub(super) fn vote(&self) -> Option<Vote> {
        self.vote
    }

    pub(super) fn committed(&self) -> Option<Position> {
        self.committed
    }

    pub(super) fn purged(&self) -> Option<Position> {
        self.purged
    }

    /// Returns the last entry whose id is known.
    pub(super) fn last(&self) -> Option<Position> {
        let last = self.slots.last_key_value().map(|(&index, slot)| Position {
            term: slot.term,
            index,
        });
        last.max(self.purged)
    }

    pub(super) fn knows_end(&self) -> bool {
        self.doubtful_from.is_none()
    }

    /// Returns the term of an entry, if it is known. Terms never fall, so its neighbours may tell.
    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        if let Some(mark) = self.purged.filter(|it| it.index == index) {
            return Some(mark.term);
        }
        let (_, before) = self.slots.range(..=index).next_back()?;
        let (_, after) = self.slots.range(index..).next()?;
        (before.term == after.term).then_some(after.term)
    }

    /// Returns whether the log has another entry in the place of a committed one. Then none of its later entries can ever
    /// be committed.
    pub(super) fn contradicts(&self, committed: Position) -> bool {
        let before = self.slots.range(..=committed.index).next_back();
        let after = self.slots.range(committed.index..).next();
        before.is_some_and(|(_, it)| it.term > committed.term)
            || after.is_some_and(|(_, it)| it.term < committed.term)
    }

    /// Returns the lost entries that are needed after a state with the last entry `base`.
    pub(super) fn holes(&self, base: Option<Position>) -> Vec<Hole> {
        let mut next = match base {
            None => 0,
            Some(base) if self.contradicts(base) => return Vec::new(),
            Some(base) if self.committed >= Some(base) || self.term_at(base.index).is_some() => {
                base.index + 1
            }
            // Only that entry itself can tell whether the log continues the state.
            Some(base) => base.index,
        };
        let mut holes = Vec::new();
        for (&index, slot) in self.slots.range(next..) {
            let end = index + u64::from(slot.source.is_none());
            if next < end {
                let last = end - 1;
                let anchor = match self.term_at(last) {
                    Some(term) => Position { term, index: last },
                    None => Position {
                        term: slot.term,
                        index,
                    },
                };
                holes.push(Hole {
                    first: next,
                    last,
                    anchor,
                });
            }
            next = index + 1;
        }
        holes
    }

    /// Notes a fetched entry. Returns `false` if it does not fit here.
    pub(super) fn fill(&mut self, entry: Position) -> bool {
        let fits = !self.contradicts(entry);
        if fits {
            self.slots.insert(
                entry.index,
                Slot {
                    term: entry.term,
                    source: Some(Source::Fetched),
                },
            );
        }
        fits
    }

    pub(super) fn next_readable(&self, from: u64) -> Option<(u64, Source)> {
        self.slots
            .range(from..)
            .find_map(|(index, slot)| Some((*index, slot.source?)))
    }

    /// Returns the bytes of the entries in the files, from an index on.
    pub(super) fn bytes_from(&self, first: u64) -> u64 {
        let sizes = self
            .slots
            .range(first..)
            .map(|(_, slot)| match slot.source {
                Some(Source::File { bytes, .. }) => u64::from(bytes),
                Some(Source::Fetched) | None => 0,
            });
        sizes.sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64, index: u64) -> Position {
        Position { term, index }
    }

    /// Returns the outline of entries whose payloads are lost.
    fn outline(entries: &[(u64, u64)]) -> Outline {
        let mut outline = Outline::default();
        for &(term, index) in entries {
            let kind = kind::BLANK;
            outline.add(Found::Header { kind, term, index });
        }
        outline
    }

    #[test]
    fn a_log_seems_whole_only_with_its_end_and_its_vote() {
        assert!(outline(&[]).seems_whole());
        let mut log = outline(&[(1, 0)]);
        assert!(!log.seems_whole());

        log.vote = Some(Vote::new(1.into(), 1));
        assert!(log.seems_whole());
        log.add_gap();
        log.vote = Some(Vote::new(1.into(), 1));
        assert!(!log.seems_whole());
    }

    #[test]
    fn a_seal_with_a_later_vote_does_not_shorten_the_log() {
        let mut log = outline(&[(1, 0), (1, 1), (1, 2)]);
        let (vote, last) = (Vote::new(2.into(), 1), Some(at(1, 1)));
        log.add_lost_end(Seal { vote, last });
        assert_eq!((log.vote(), log.last()), (Some(vote), Some(at(1, 2))));
    }

    #[test]
    fn the_last_purged_entry_keeps_its_term() {
        let mut log = outline(&[(3, 6)]);
        log.purged = Some(at(2, 5));
        assert_eq!([4, 5].map(|index| log.term_at(index)), [None, Some(2)]);
    }

    #[test]
    fn an_entry_fits_only_between_the_terms_of_its_neighbours() {
        let fits = |term| outline(&[(2, 0), (4, 2)]).fill(at(term, 1));
        assert_eq!([1, 2, 3, 4, 5].map(fits), [false, true, true, true, false]);
    }

    #[test]
    fn the_last_entry_of_the_state_is_needed_unless_the_log_is_known_to_continue_it() {
        let mut log = outline(&[(1, 0), (3, 4)]);
        let first = |log: &Outline| log.holes(Some(at(2, 2)))[0].first;
        assert_eq!(first(&log), 2);
        log.committed = Some(at(3, 4));
        assert_eq!(first(&log), 3);
    }
}
