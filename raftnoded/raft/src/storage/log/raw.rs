//! Log entries for use outside the cluster, in a backup.

use std::io;

use bytes::Bytes;
use raftnoded_state::state_machine::Position;

use super::LogStore;
use crate::types::{
    Entry,
    codec::{self, kind},
    position,
};

/// A log entry, encoded as it is on disk. It is the same on all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawEntry {
    pub position: Position,
    pub kind: u8,
    pub payload: Bytes,
}

impl RawEntry {
    /// Creates the entry of an encoded [`Proposal`](raftnoded_state::state_machine::Proposal).
    pub fn of_command(position: Position, payload: Bytes) -> Self {
        Self {
            position,
            kind: kind::COMMAND,
            payload,
        }
    }

    /// Returns the encoded [`Proposal`](raftnoded_state::state_machine::Proposal), if the entry has one.
    pub fn command(&self) -> Option<&Bytes> {
        (self.kind == kind::COMMAND).then_some(&self.payload)
    }

    fn encode(entry: &Entry) -> Self {
        let (kind, payload) = codec::payload_of(entry);
        Self {
            position: position(entry.log_id),
            kind,
            payload: payload.into_owned(),
        }
    }

    pub(crate) fn decode(self) -> io::Result<Entry> {
        let Position { term, index } = self.position;
        codec::entry_from(self.kind, term, index, self.payload)
    }
}

impl LogStore {
    /// Returns the entries from `start` to before `end`: at least one, and about `max_bytes` at most. Returns none if
    /// the log lacks `start`.
    pub async fn read_raw(
        &self,
        start: u64,
        end: u64,
        max_bytes: usize,
    ) -> io::Result<Vec<RawEntry>> {
        let entries = self.read(start, end, max_bytes).await?;
        // A purge during the read makes it skip entries.
        let adjacent = (start..).zip(&entries);
        let adjacent = adjacent.take_while(|(index, entry)| entry.log_id.index() == *index);
        Ok(adjacent.map(|(_, entry)| RawEntry::encode(entry)).collect())
    }
}
