//! Tells whether the log of another member contradicts this one.
//!
//! Raft takes entries with the same term and index for equal. But members whose disks were rolled back use those numbers
//! again, for other writes. A [`Mark`] also has the content of its entry, so it tells two such logs apart.

use std::io;

use openraft::EntryPayload;
use raftnoded_state::state_machine;
use serde::{Deserialize, Serialize};

use super::{LogStore, lineage::Lineage};
use crate::types::{LogId, Vote, codec::Append, position};

/// Identifies a log entry by its content, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub index: u64,
    pub term: u64,
    /// The hash of its command or its members, unless it is blank or purged. Releases before 0.6 hash no members.
    pub hash: Option<u64>,
    /// A hash of how its term began, if that is known. It outlasts a purge.
    pub origin: Option<u64>,
}

/// A request of a leader that Raft rules out, unless disks have lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contradiction {
    /// The leader has other entries in the place of committed ones. openraft would take them for equal.
    Entries,
    /// The leader has another entry with the term and the `index` of one in this log. openraft would continue one history
    /// with the other.
    Content { index: u64 },
    /// This member has followed another leader in the same term, so openraft would reject this one forever. The first
    /// leader may have acknowledged the log up to its `last` index.
    SecondLeader { term: u64, last: u64 },
}

/// Returns whether two marks of one index may stand for the same entry.
pub(crate) fn matches(one: Mark, other: Mark) -> bool {
    let agree = |a: Option<u64>, b: Option<u64>| a.zip(b).is_none_or(|(a, b)| a == b);
    one.term == other.term && agree(one.hash, other.hash) && agree(one.origin, other.origin)
}

impl LogStore {
    /// Returns whether another member has applied another entry than this one. Both have applied that index.
    pub(crate) async fn contradicts(&self, theirs: Option<Mark>) -> bool {
        let Some(theirs) = theirs else { return false };
        matches!(self.mark(theirs.index).await, Ok(Some(own)) if !matches(own, theirs))
    }

    /// Returns the mark of an entry, if the log has or remembers it. Index 0 also stands for no entry.
    pub(crate) async fn mark(&self, index: u64) -> io::Result<Option<Mark>> {
        if index == 0 {
            return Ok(None);
        }
        let entry = self.read(index, index.saturating_add(1), 0).await?.pop();
        let (found, hash) = match entry.map(|it| (position(it.log_id), it.payload)) {
            Some((at, EntryPayload::Normal(command))) => {
                (Some(at), Some(state_machine::hash_bytes(&command.0)))
            }
            Some((at, EntryPayload::Membership(membership))) => {
                let incarnations = membership.nodes().map(|(_, info)| info.incarnation);
                let bytes = Vec::from_iter(incarnations.flat_map(u64::to_le_bytes));
                (Some(at), Some(state_machine::hash_bytes(&bytes)))
            }
            Some((at, EntryPayload::Blank)) => (Some(at), None),
            None => (self.purged(), None),
        };
        let term = found.filter(|it| it.index == index).map(|it| it.term);
        let lineage = self.lineage_of(index);
        Ok(term.or(lineage.map(|it| it.0)).map(|term| Mark {
            index,
            term,
            hash,
            // The entry may have been replaced since it was read.
            origin: lineage.filter(|it| it.0 == term).and_then(|it| it.1),
        }))
    }

    /// Returns the term of an entry that may be purged, and a hash of how that term began.
    /// See [`lineage`](super::lineage).
    pub(super) fn lineage_of(&self, index: u64) -> Option<(u64, Option<u64>)> {
        self.state().index.lineage.find(index)
    }

    /// Returns a hash of how the term of an entry began, if this log has or remembers that entry.
    pub(crate) fn origin_of(&self, entry: LogId) -> Option<u64> {
        self.state().index.lineage.origin_of(entry)
    }

    /// Returns a contradiction if this member has followed another leader in the term of this one.
    pub(crate) fn second_leader(&self, leader: Vote) -> Option<Contradiction> {
        let (index, term) = (&self.state().index, leader.leader_id.term);
        let own = index.vote?;
        let is_second = term == own.leader_id.term && own.committed && own != leader;

        let last = index.last().map_or(0, |id| id.index());
        is_second.then_some(Contradiction::SecondLeader { term, last })
    }

    /// Returns how the request of a current leader contradicts this log, if it does.
    pub(crate) fn contradiction(&self, append: &Append) -> Option<Contradiction> {
        let request = &append.request;
        if let Some(second) = self.second_leader(request.vote) {
            return Some(second);
        }

        let (index, term) = (&self.state().index, request.vote.leader_id.term);
        if index.vote.is_some_and(|own| term < own.leader_id.term) {
            return None;
        }

        if let Some(other) = first_with_other_content(&index.lineage, append) {
            return Some(Contradiction::Content {
                index: other.index(),
            });
        }

        let committed = index.committed.max(index.purged)?;
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let ids = request.prev_log_id.into_iter().chain(entries);
        ids.take_while(|id| id.index() <= committed.index())
            .any(|id| id > committed || index.id(id.index()).is_some_and(|own| own != id))
            .then_some(Contradiction::Entries)
    }
}

/// Returns an entry of a request whose term and index stand for another entry in a log.
///
/// Two histories with the same term differ in its first command. The origin covers that if it comes before the entries.
fn first_with_other_content(own: &Lineage, append: &Append) -> Option<LogId> {
    if let Some((previous, theirs)) = append.request.prev_log_id.zip(append.origin)
        && own.origin_of(previous).is_some_and(|own| own != theirs)
    {
        return Some(previous);
    }

    append.request.entries.iter().find_map(|entry| {
        let EntryPayload::Normal(command) = &entry.payload else {
            return None;
        };
        let first = own.first_command(entry.log_id)?;
        (first != state_machine::hash_bytes(&command.0)).then_some(entry.log_id)
    })
}

#[cfg(test)]
mod tests {
    use openraft::{
        raft::AppendEntriesRequest,
        storage::{IOFlushed, RaftLogStorage},
    };
    use raftnoded_base::wal::Options;
    use tempfile::TempDir;

    use super::*;
    use crate::types::{Entry, Payload, Proposal, log_id};

    fn entry(term: u64, index: u64, command: &'static str) -> Entry {
        Entry {
            log_id: log_id(term, index),
            payload: Payload::Normal(Proposal(command.into())),
        }
    }

    /// Returns a log that follows member 1 in term 3. Its entries 0 to 2 are committed, and entry 3 is not.
    async fn follower() -> (TempDir, LogStore) {
        let directory = TempDir::new().unwrap();
        let options = Options {
            segment_bytes: 16 << 10,
            fsync: false,
        };
        let opened = LogStore::open(directory.path().join("wal"), options, Box::new(|_| {}));
        let mut log = opened.unwrap();

        let entries =
            [(1, 0), (1, 1), (3, 2), (3, 3)].map(|(term, index)| entry(term, index, "own"));
        log.save_vote(&Vote::new_committed(3, 1)).await.unwrap();
        log.append(entries, IOFlushed::noop()).await.unwrap();
        log.save_committed(Some(log_id(3, 2))).await.unwrap();
        (directory, log)
    }

    /// Returns a request of a leader, which is a term and a member.
    fn append(leader: (u64, u64), previous: (u64, u64), entries: Vec<Entry>) -> Append {
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(leader.0, leader.1),
            prev_log_id: Some(log_id(previous.0, previous.1)),
            entries,
            leader_commit: None,
        };
        Append {
            request,
            origin: None,
        }
    }

    #[test]
    fn marks_match_unless_a_part_that_both_know_differs() {
        let mark = |term, hash, origin| Mark {
            index: 1,
            term,
            hash,
            origin,
        };
        let own = mark(2, Some(3), Some(4));
        assert!(matches(own, own) && matches(own, mark(2, None, None)));

        for other in [
            mark(9, None, None),
            mark(2, Some(9), None),
            mark(2, None, Some(9)),
        ] {
            assert!(!matches(own, other), "{other:?}");
        }
    }

    #[tokio::test]
    async fn only_an_entry_in_the_log_or_its_memory_has_a_mark() {
        let (_directory, mut log) = follower().await;
        assert_eq!(log.mark(0).await.unwrap(), None);
        assert!(log.mark(1).await.unwrap().is_some());

        log.purge(log_id(5, 9)).await.unwrap();
        assert_eq!(log.mark(8).await.unwrap(), None);
        assert_eq!(log.mark(9).await.unwrap().map(|it| it.term), Some(5));
    }

    #[tokio::test]
    async fn a_leader_may_replace_only_entries_that_are_not_committed() {
        let (_directory, log) = follower().await;
        let finds = |previous, entries| log.contradiction(&append((4, 2), previous, entries));
        assert_eq!(finds((3, 2), vec![entry(4, 3, "new")]), None);

        let replaced = Some(Contradiction::Entries);
        assert_eq!(finds((1, 1), vec![entry(4, 2, "new")]), replaced);
        assert_eq!(finds((2, 2), Vec::new()), replaced);

        // openraft itself rejects a former leader.
        assert_eq!(log.contradiction(&append((2, 2), (2, 2), Vec::new())), None);
    }

    #[tokio::test]
    async fn a_term_has_one_leader() {
        let (_directory, mut log) = follower().await;
        let heartbeat = |leader| append(leader, (3, 3), Vec::new());
        let second = Contradiction::SecondLeader { term: 3, last: 3 };
        assert_eq!(log.contradiction(&heartbeat((3, 1))), None);
        assert_eq!(log.contradiction(&heartbeat((3, 2))), Some(second));
        assert_eq!(log.second_leader(Vote::new_committed(3, 2)), Some(second));

        // Its candidate has lost.
        log.save_vote(&Vote::new(4, 1)).await.unwrap();
        assert_eq!(log.contradiction(&heartbeat((4, 2))), None);
    }

    #[tokio::test]
    async fn equal_terms_and_indexes_do_not_hide_other_commands() {
        let (_directory, log) = follower().await;
        let resent = |command| append((4, 2), (1, 1), vec![entry(3, 2, command)]);
        let other = |index| Some(Contradiction::Content { index });
        assert_eq!(log.contradiction(&resent("own")), None);
        assert_eq!(log.contradiction(&resent("other")), other(2));

        let own = log.origin_of(log_id(3, 3)).unwrap();
        for (origin, expected) in [(own, None), (!own, other(3))] {
            let heartbeat = Append {
                origin: Some(origin),
                ..append((4, 2), (3, 3), Vec::new())
            };
            assert_eq!(log.contradiction(&heartbeat), expected);
        }
    }
}
