//! Protects committed entries from a leader with another history.
//!
//! A greeting shows a fork only once both sides have applied something, and a connection outlasts its greeting. openraft
//! would take any entry at a committed index for its own. So each request of a leader is checked against the log.

use super::LogStore;
use crate::types::{LogId, Vote};

impl LogStore {
    /// Returns the term of an entry in the log, or of the last purged one.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        Some(
            self.state()
                .index
                .known_id(index)?
                .committed_leader_id()
                .term
                .0,
        )
    }

    /// Returns the index at which a `leader` contradicts this log, if it has entries with these ascending `ids`. Raft
    /// rules that out, unless disks have lost data.
    pub(crate) fn contradiction(
        &self,
        leader: Vote,
        ids: impl Iterator<Item = LogId>,
    ) -> Option<u64> {
        let index = &self.state().index;
        if let Some(own) = index.vote {
            // openraft itself rejects a former leader.
            if leader.leader_id.term.0 < own.leader_id.term.0 {
                return None;
            }

            // openraft panics at a second leader of a term. Only a plain term can have one.
            if leader.leader_id.term.0 == own.leader_id.term.0 && own.committed && own != leader {
                return Some(index.next());
            }
        }

        let committed = index.committed.max(index.purged)?;
        let differs = |id: &LogId| {
            *id > committed || index.known_id(id.index()).is_some_and(|own| own != *id)
        };
        let mut ids = ids.take_while(|id| id.index() <= committed.index());
        ids.find(differs).map(|id| id.index())
    }
}

#[cfg(test)]
mod tests {
    use openraft::storage::{IOFlushed, RaftLogStorage};
    use raftnoded_base::wal::Options;
    use tempfile::TempDir;

    use super::*;
    use crate::types::{Entry, Payload, log_id};

    fn entry((term, index): (u64, u64)) -> Entry {
        Entry {
            log_id: log_id(term, index),
            payload: Payload::Blank,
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

        let entries = [(1, 0), (1, 1), (3, 2), (3, 3)].map(entry);
        log.save_vote(&Vote::new_committed(3.into(), 1))
            .await
            .unwrap();
        log.append(entries, IOFlushed::noop()).await.unwrap();
        log.save_committed(Some(log_id(3, 2))).await.unwrap();
        (directory, log)
    }

    /// A `leader` is a term and a member, and each of the `ids` a term and an index.
    fn finds(log: &LogStore, leader: (u64, u64), ids: &[(u64, u64)]) -> Option<u64> {
        let ids = ids.iter().map(|(term, index)| log_id(*term, *index));
        log.contradiction(Vote::new_committed(leader.0.into(), leader.1), ids)
    }

    #[tokio::test]
    async fn a_leader_may_replace_only_entries_that_are_not_committed() {
        let (_directory, mut log) = follower().await;
        assert_eq!(finds(&log, (4, 2), &[(3, 2), (4, 3)]), None);
        assert_eq!(finds(&log, (4, 2), &[(1, 1), (4, 2)]), Some(2));
        assert_eq!(finds(&log, (2, 2), &[(2, 2)]), None, "a former leader");

        // The last committed entry counts, even after its purge.
        assert_eq!(finds(&log, (4, 2), &[(2, 2)]), Some(2));
        log.purge(log_id(3, 2)).await.unwrap();
        assert_eq!(finds(&log, (4, 2), &[(2, 2)]), Some(2));
    }

    #[tokio::test]
    async fn a_term_has_one_leader() {
        let (_directory, mut log) = follower().await;
        assert_eq!(finds(&log, (3, 1), &[(3, 3)]), None);
        assert_eq!(finds(&log, (3, 2), &[(3, 3)]), Some(4));

        // Its candidate has lost.
        log.save_vote(&Vote::new(4.into(), 1)).await.unwrap();
        assert_eq!(finds(&log, (4, 2), &[(3, 3)]), None);
    }
}
