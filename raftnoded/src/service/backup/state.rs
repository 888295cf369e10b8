//! What a backup takes from this member: its state at one moment, and the hash of a log entry.

use std::time::Instant;

use common::Error;
use raftnoded_state::state_machine::{self, SnapshotError, SnapshotWriter};

use crate::{
    backup,
    service::{
        context::{internal, replica::Replica},
        requests::large_change::POLL_EVERY,
    },
};

/// The estimated overhead of the stream for each key.
pub(crate) const PER_KEY: u64 = 48;

/// Converts an error of a stream, so that a client tries another member if this one is damaged.
pub(super) fn unreadable(error: SnapshotError) -> Error {
    match error {
        SnapshotError::Engine(error) => error.into(),
        SnapshotError::Format(_) | SnapshotError::ForeignCluster { .. } => internal(error),
    }
}

/// The state of a member at one moment.
pub(super) struct Pinned {
    /// It writes the whole state. A plain backup needs [`SnapshotWriter::for_backup`].
    pub(super) writer: SnapshotWriter,
    pub(super) revision: u64,
    /// No write in the state is later.
    pub(super) date: u64,
    /// The number of keys in all namespaces.
    pub(super) keys: u64,
    /// The estimated size of the stream.
    pub(super) estimated_bytes: u64,
}

/// Pins the state of this member. It waits for running large changes, because a backup lacks the history that
/// completes them.
pub(super) async fn pin(replica: &Replica, until: Instant) -> Result<Pinned, Error> {
    let view = loop {
        let view = replica.engine.snapshot();
        let Some(revision) = state_machine::large_changes(&*view)?
            .first()
            .map(|large| large.revision)
        else {
            break view;
        };
        if Instant::now() >= until {
            return Err(Error::Locked { revision });
        }
        drop(view);
        tokio::time::sleep(POLL_EVERY).await;
    };

    let (cluster_id, now) = (replica.cluster_id, replica.consensus.date().millis());
    let prepared = common::task::blocking(move || {
        let all = state_machine::namespaces(&*view)?;
        let keys: u64 = all.iter().map(|namespace| namespace.keys).sum();
        let bytes: u64 = all.iter().map(|namespace| namespace.bytes).sum();
        Ok(Pinned {
            keys,
            estimated_bytes: bytes + keys * PER_KEY,
            revision: state_machine::revision(&*view)?,
            // The leader's clock may be ahead.
            date: now.max(state_machine::date(&*view)?),
            writer: SnapshotWriter::new(view, cluster_id).map_err(unreadable)?,
        })
    });
    prepared.await.map_err(internal)?
}

/// Returns the hash of an entry, if the log of this member has it.
pub(super) async fn hash_at(replica: &Replica, index: u64) -> Result<Option<u32>, String> {
    let entries = replica.consensus.log().read_raw(index, index + 1, 0).await;
    let entries = entries.map_err(|error| format!("cannot read the log of the member: {error}"))?;
    Ok(entries.first().map(backup::log::hash))
}
