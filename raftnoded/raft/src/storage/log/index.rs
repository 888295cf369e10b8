//! The entries of the log and their positions, kept in memory and rebuilt from the records when the
//! log is opened.
//!
//! ```text
//! purged < first,   first + positions.len() - 1 == last,   without a gap
//! ```

use std::collections::{BTreeMap, VecDeque};

use raftnoded_base::wal::{RecordPosition, RecordRef};

use super::seal::Seal;
use crate::types::{
    LogId, MemberId, Vote,
    codec::{self, kind},
    log_id, position,
};

/// The kinds of records that are no entries; see [`kind`] for those.
pub(crate) mod record {
    /// The payload is the vote. With an `index` above 0, it is a seal, and names the last entry.
    pub(crate) const VOTE: u8 = 16;
    pub(crate) const COMMITTED: u8 = 17;
    /// Voids the entries after `index`, or all entries if there is a payload.
    pub(crate) const TRUNCATE: u8 = 18;
    /// Drops the entries up to `index`. Releases 0.4 to 0.6 add a payload, which is ignored.
    pub(crate) const PURGE: u8 = 19;
    /// Names the member that the log belongs to. It is the first record, and every purge repeats
    /// it.
    pub(crate) const OWNER: u8 = 20;
}

#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) owner: Option<MemberId>,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    /// The index of the first entry, or of the next one if there is none.
    first: u64,
    /// The packed [`RecordPosition`]s of the entries: 8 bytes each, because there are millions.
    positions: VecDeque<u64>,
    /// The first index of each term. The first term covers `first`.
    terms: VecDeque<(u64, u64)>,
    /// The highest index in each segment, including void entries.
    last_in_segment: BTreeMap<u32, u64>,
}

impl Index {
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// Returns the index after the last entry.
    pub(super) fn next(&self) -> u64 {
        self.first + self.positions.len() as u64
    }

    /// Returns the last log id, or that of the last purged entry if there is no other.
    pub(super) fn last(&self) -> Option<LogId> {
        match self.positions.len() as u64 {
            0 => self.purged,
            held => self.id(self.first + held - 1),
        }
    }

    pub(super) fn seal(&self) -> Option<Seal> {
        let last = self.last().map(position);
        self.vote.map(|vote| Seal { vote, last })
    }

    pub(super) fn id(&self, index: u64) -> Option<LogId> {
        if index < self.first || index >= self.next() {
            return None;
        }
        let term = self.terms.partition_point(|(first, _)| *first <= index);
        self.terms
            .get(term.checked_sub(1)?)
            .map(|(_, term)| log_id(*term, index))
    }

    /// Like [`id`](Self::id), and also for the last purged entry.
    pub(super) fn known_id(&self, index: u64) -> Option<LogId> {
        self.id(index)
            .or(self.purged.filter(|id| id.index() == index))
    }

    pub(super) fn position(&self, index: u64) -> Option<RecordPosition> {
        let offset = index.checked_sub(self.first)?;
        self.positions
            .get(usize::try_from(offset).ok()?)
            .map(|packed| RecordPosition::from_u64(*packed))
    }

    /// Returns the first index at or after a position.
    pub(super) fn index_at(&self, position: RecordPosition) -> u64 {
        let before = self
            .positions
            .partition_point(|packed| *packed < position.to_u64());
        self.first + before as u64
    }

    /// Adds an entry at the end. The first entry of an empty log may have any index.
    pub(super) fn push(&mut self, id: LogId, position: RecordPosition) {
        let index = id.index();
        let term = id.committed_leader_id().term.0;
        if self.positions.is_empty() {
            self.first = index;
            self.terms.clear();
        }

        let begins_term = self.terms.back().is_none_or(|(_, last)| *last != term);
        if begins_term {
            self.terms.push_back((index, term));
        }
        self.positions.push_back(position.to_u64());

        // After a truncation, the segment may already have a void entry with a higher index.
        let highest = self.last_in_segment.entry(position.segment()).or_default();
        *highest = (*highest).max(index);
    }

    /// Drops the entries after `last`, or all of them.
    pub(super) fn truncate_after(&mut self, last: Option<u64>) {
        let keep = last.map_or(0, |last| (last + 1).saturating_sub(self.first));
        self.positions
            .truncate(usize::try_from(keep).unwrap_or(usize::MAX));

        // Forget the terms that have no entry left.
        let next = self.next();
        while self.terms.back().is_some_and(|(first, _)| *first >= next) {
            self.terms.pop_back();
        }
    }

    /// Drops the entries up to `id`, which may be after the last one.
    pub(super) fn purge(&mut self, id: LogId) {
        let first = id.index() + 1;
        if first >= self.next() {
            self.positions.clear();
            self.terms.clear();
            self.first = first;
        } else if first > self.first {
            let gone = usize::try_from(first - self.first).unwrap_or(usize::MAX);
            self.positions.drain(..gone);
            self.first = first;

            // Forget the terms before that of the new first entry.
            while self.terms.get(1).is_some_and(|(start, _)| *start <= first) {
                self.terms.pop_front();
            }
        }

        if self.purged < Some(id) {
            self.purged = Some(id);
        }
    }

    /// Forgets the segments before `segment` that only have purged and void entries. An idle cluster would never purge
    /// the index of a void entry.
    pub(super) fn forget_void(&mut self, segment: u32) {
        let first = self.position(self.first).map_or(segment, |it| it.segment());
        self.last_in_segment = self.last_in_segment.split_off(&first.min(segment));
    }

    /// Returns the first segment that is needed after a purge, which has written its marks to
    /// segment `marks`.
    pub(super) fn oldest_needed(&mut self, marks: u32) -> u32 {
        let purged = self.purged.map_or(0, |id| id.index());
        let needed = self
            .last_in_segment
            .iter()
            .find(|(_, last)| **last > purged)
            .map_or(marks, |(segment, _)| *segment)
            .min(marks);
        self.last_in_segment = self.last_in_segment.split_off(&needed);
        needed
    }

    /// Applies a record when the log is opened. Returns an error if it cannot follow the earlier
    /// ones.
    pub(super) fn replay(
        &mut self,
        position: RecordPosition,
        found: &RecordRef<'_>,
    ) -> Result<(), String> {
        let payload = found.payload;

        // Reject the highest index, because `index + 1` must not overflow.
        if found.index == u64::MAX {
            return Err(format!("a record with the index {}", u64::MAX));
        }

        match found.kind {
            kind::BLANK | kind::COMMAND | kind::MEMBERSHIP => {
                let next = self.next();
                if !self.positions.is_empty() && found.index != next {
                    return Err(format!("entry {} follows entry {}", found.index, next - 1));
                }

                self.push(log_id(found.term, found.index), position);
            }
            record::VOTE => {
                let vote = codec::decode_vote(payload).map_err(|error| error.to_string())?;
                bug!(
                    ForgottenVote,
                    if !vote.committed {
                        return Ok(());
                    }
                );
                self.vote = Some(vote);
            }
            record::COMMITTED => self.committed = Some(log_id(found.term, found.index)),
            record::TRUNCATE => {
                bug!(ForgottenTruncation, return Ok(()));
                // An empty payload keeps the entries up to the index. Any other payload voids all entries.
                self.truncate_after(payload.is_empty().then_some(found.index));
            }
            record::OWNER => {
                let owner = codec::decode(payload);
                self.owner = Some(owner.map_err(|error| error.to_string())?);
            }
            record::PURGE => self.purge(log_id(found.term, found.index)),
            other => return Err(format!("a record of unknown kind {other}")),
        }

        Ok(())
    }

    /// Checks that no entry is missing between the purged ones and the first one.
    pub(super) fn check(&self) -> Result<(), String> {
        let begins = self.purged.map_or(0, |id| id.index() + 1);
        if !self.positions.is_empty() && self.first > begins {
            return Err(format!(
                "entries {begins} to {} are missing",
                self.first - 1
            ));
        }
        Ok(())
    }

    /// Returns the last log id of each term in a range, for openraft's start.
    pub(super) fn key_ids(&self, first: u64, last: u64) -> Vec<LogId> {
        let ends = self.terms.iter().skip(1).map(|(start, _)| start - 1);
        self.terms
            .iter()
            .zip(ends.chain([u64::MAX]))
            .filter(|((start, _), end)| *start <= last && *end >= first)
            .map(|((_, term), end)| log_id(*term, end.min(last)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(segment: u32, offset: u32) -> RecordPosition {
        RecordPosition::from_u64(u64::from(segment) << 32 | u64::from(offset))
    }

    fn filled(terms: &[u64]) -> Index {
        let mut index = Index::default();
        for (i, term) in terms.iter().enumerate() {
            index.push(
                log_id(*term, i as u64),
                at(i as u32 / 3, 4096 + i as u32 * 8),
            );
        }
        index
    }

    #[test]
    fn ids_follow_the_terms_through_truncation_and_purge() {
        let mut index = filled(&[1, 1, 2, 2, 2, 5]);
        assert_eq!(index.last(), Some(log_id(5, 5)));
        assert_eq!(index.id(1), Some(log_id(1, 1)));
        assert_eq!(
            index.key_ids(0, 5),
            vec![log_id(1, 1), log_id(2, 4), log_id(5, 5)]
        );
        index.truncate_after(Some(3));
        assert_eq!(index.last(), Some(log_id(2, 3)));
        index.push(log_id(6, 4), at(9, 4096));
        index.purge(log_id(1, 1));
        assert_eq!((index.first(), index.next()), (2, 5));
        assert_eq!(index.id(1), None);
        assert_eq!(index.key_ids(2, 4), vec![log_id(2, 3), log_id(6, 4)]);
        index.purge(log_id(7, 20));
        assert_eq!(index.last(), Some(log_id(7, 20)));
        assert_eq!((index.first(), index.next()), (21, 21));
    }

    #[test]
    fn a_segment_is_needed_while_it_holds_an_entry_that_is_not_purged() {
        let mut index = filled(&[1; 9]);
        assert_eq!(index.oldest_needed(2), 0);
        index.purge(log_id(1, 2));
        assert_eq!(index.oldest_needed(2), 1);
        index.purge(log_id(1, 4));
        assert_eq!(index.oldest_needed(2), 1);
        index.purge(log_id(1, 8));
        assert_eq!(index.oldest_needed(2), 2);
    }

    #[test]
    fn the_owner_is_read_back() {
        let owner = MemberId {
            cluster: u128::MAX - 7,
            node: 3,
            incarnation: u64::MAX - 1,
        };
        let bytes = codec::encode(&owner);
        let record = |payload| RecordRef {
            kind: record::OWNER,
            term: 0,
            index: 0,
            payload,
        };
        let mut index = Index::default();
        let truncated = &bytes[..bytes.len() - 1];
        assert!(index.replay(at(1, 8), &record(truncated)).is_err());
        index.replay(at(1, 8), &record(&bytes)).unwrap();
        assert_eq!(index.owner, Some(owner));
    }

    #[test]
    fn the_highest_index_is_rejected() {
        for kind in [
            kind::BLANK,
            record::COMMITTED,
            record::TRUNCATE,
            record::PURGE,
        ] {
            let found = RecordRef {
                kind,
                term: 1,
                index: u64::MAX,
                payload: &[],
            };
            let refused = Index::default().replay(at(1, 8), &found);
            assert!(refused.is_err(), "{kind}");
            let found = RecordRef {
                index: u64::MAX - 1,
                ..found
            };
            let mut index = Index::default();
            index.replay(at(1, 8), &found).unwrap();
            let _ = index.check();
        }
    }

    #[test]
    fn a_missing_entry_is_noticed() {
        let mut index = filled(&[1, 1]);
        let entry = |index| RecordRef {
            kind: kind::BLANK,
            term: 1,
            index,
            payload: &[],
        };
        assert!(index.replay(at(1, 8), &entry(3)).is_err());
        let mut index = Index::default();
        index.replay(at(1, 8), &entry(3)).unwrap();
        assert_eq!(index.check().unwrap_err(), "entries 0 to 2 are missing");
    }
}
