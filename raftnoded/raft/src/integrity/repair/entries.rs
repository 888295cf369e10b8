//! Passes lost log entries to a damaged member, over [`Channel::Entries`](crate::peer::protocol::Channel).
//!
//! The sender needs no leader, and may be damaged itself. So members that have lost different entries repair each other.

use std::{io, sync::Arc};

use bytes::Bytes;
use common::{
    protocol::{Lineage, Relation},
    transport::Connection,
};
use futures::SinkExt;
use raftnoded_base::limits::BATCH_BYTES;
use raftnoded_state::state_machine::Position;
use serde::{Deserialize, Serialize};

use crate::{
    storage::log::{
        LogStore,
        damaged::{DamagedLog, Hole},
    },
    types::{Entry, blocking::run_blocking, codec, position},
};

/// The only frame of the channel.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Copies {
    /// The id, kind and payload of each entry. There is none if the sender lacks the anchor of the hole.
    entries: Vec<(Position, u8, Bytes)>,
    /// The last entry that the sender knows to be committed.
    pub(super) committed: Option<Position>,
}

common::wire_as_postcard!(Copies);

impl Copies {
    pub(super) fn into_entries(self) -> io::Result<Vec<Entry>> {
        let entries = self.entries.into_iter();
        entries
            .map(|(id, kind, payload)| codec::entry_from(kind, id.term, id.index, payload))
            .collect()
    }
}

/// The log of this member, which may be under repair.
#[derive(Clone)]
pub enum OwnLog {
    Sound(LogStore),
    Damaged(Arc<DamagedLog>),
}

impl OwnLog {
    /// Returns the last entry that is known to be committed.
    pub(super) fn committed(&self) -> Option<Position> {
        match self {
            Self::Sound(log) => log.committed().max(log.purged()),
            Self::Damaged(log) => log.committed().max(log.base()),
        }
    }

    /// Returns whether another history of the cluster has other entries in the place of those that this log has committed.
    /// The state of this member is not needed for that.
    pub(crate) fn has_forked_from(&self, other: &Lineage) -> bool {
        let Some(committed) = self.committed() else {
            return false;
        };

        // Compare the last entry that both have. If this log does not know that one, a later one may still tell.
        let index = committed.index.min(other.last());
        let term = match self {
            Self::Sound(log) => log.term_at(index),
            Self::Damaged(log) => log.term_at(index),
        };
        let entry = term.map_or(committed, |term| Position { term, index });
        let own = Lineage::of_entry(other.cluster(), entry.term, entry.index);
        matches!(own.relate(other), Relation::Forked { .. })
    }

    /// Sends the first entries of a hole that this log has.
    pub(crate) async fn serve(
        self,
        hole: Hole,
        mut connection: Connection<Copies, Copies>,
    ) -> io::Result<()> {
        let committed = self.committed();
        let entries = run_blocking(move || self.read(hole)).await??;
        let encode = |entry: &Entry| {
            let (kind, payload) = codec::payload_of(entry);
            (position(entry.log_id), kind, payload.into_owned())
        };
        let entries = entries.iter().map(encode).collect();
        connection.send(Copies { entries, committed }).await
    }

    fn read(&self, hole: Hole) -> io::Result<Vec<Entry>> {
        match self {
            Self::Sound(log) if log.contains(hole.anchor) => {
                let entries =
                    log.read_files(hole.first, hole.last.saturating_add(1), BATCH_BYTES)?;
                // A new leader may have replaced entries during the read.
                let is_current = log.contains(hole.anchor)
                    && entries.iter().all(|it| log.contains(position(it.log_id)));
                Ok(if is_current { entries } else { Vec::new() })
            }
            Self::Damaged(log) if log.had(hole.anchor) => log.entries(hole.first, hole.last),
            Self::Sound(_) | Self::Damaged(_) => Ok(Vec::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log::races::{interrupted_log, replace_entries};

    #[test]
    fn no_entries_are_sent_if_their_anchor_is_replaced_during_the_read() {
        let anchor = Position { term: 1, index: 4 };
        let hole = Hole {
            first: 2,
            last: 3,
            anchor,
        };

        let directory = tempfile::tempdir().unwrap();
        let log = interrupted_log(&directory.path().join("quiet"), |_| Ok(()));
        assert_eq!(OwnLog::Sound(log).read(hole).unwrap().len(), 2);
        let log = interrupted_log(&directory.path().join("replaced"), replace_entries);
        assert_eq!(OwnLog::Sound(log).read(hole).unwrap().len(), 0);
    }
}
