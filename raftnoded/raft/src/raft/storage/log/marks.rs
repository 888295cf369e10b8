//! Tells whether the log of another member contradicts this one.
//!
//! Raft takes entries with the same term and index for equal. But members whose disks were rolled back use those numbers
//! again, for other writes. A [`Mark`] also has the content of its entry, so it tells two such logs apart.

use std::io;

use openraft::{EntryPayload, raft::AppendEntriesRequest};
use serde::{Deserialize, Serialize};

use super::LogStore;
use crate::{
    raft::types::{TypeConfig, position},
    state_machine,
};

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

    /// Returns how the request of a current leader contradicts this log, if it does.
    pub(crate) fn contradiction(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<Contradiction> {
        let (index, term) = (&self.state().index, request.vote.leader_id.term);
        if let Some(own) = index.vote {
            if term < own.leader_id.term {
                return None;
            }
            if term == own.leader_id.term && own.committed && own != request.vote {
                let last = index.last().map_or(0, |id| id.index());
                return Some(Contradiction::SecondLeader { term, last });
            }
        }
        let committed = index.committed.max(index.purged)?;
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let ids = request.prev_log_id.into_iter().chain(entries);
        ids.take_while(|id| id.index() <= committed.index())
            .any(|id| id > committed || index.id(id.index()).is_some_and(|own| own != id))
            .then_some(Contradiction::Entries)
    }
}
