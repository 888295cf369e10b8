//! Backups: the state of a member at one moment, as a snapshot stream in pieces.
//!
//! The view is encoded only as far as the client has read, so a slow client costs the memory of one
//! piece.
//!
//! The submodules serve the schedules:
//!
//! | module | job |
//! | --- | --- |
//! | [`schedules`] | Makes the backups that are due. |
//! | [`cleanup`] | Deletes old ones afterwards. |
//! | [`shipping`] | Uploads the log. |
//! | [`monitor`] | Runs the next two for each schedule. |
//! | [`losses`] | Reports what has vanished from a storage. |
//! | [`reach`] | Reports that this member cannot use a storage. |
//! | [`sharing`] | Keeps backups off an empty mount point. |
//! | [`verification`] | Reads the stored files on request. |
//! | [`stock`] | Lists a storage, and reads what it should have. |

mod cleanup;
pub(super) mod losses;
mod monitor;
pub(super) mod reach;
pub(super) mod schedules;
mod sharing;
pub(super) mod shipping;
mod stock;
mod verification;

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use common::{Error, types::BACKUP_IDLE};
use parking_lot::Mutex;
use raftnoded_state::state_machine::{self, SnapshotError, SnapshotWriter};

use super::{Replica, budget::pool::Pool, internal, requests::large_change::POLL_EVERY};

/// The maximum number of open backups. Each keeps old data that was overwritten or deleted.
const MAX_BACKUPS: usize = 4;

/// The minimum size of a piece, except the last.
const PIECE_BYTES: usize = 768 << 10;

/// The estimated overhead of the stream for each key.
pub(super) const PER_KEY: u64 = 48;

/// Returns the pool of open backups.
pub(super) fn backups() -> Pool<Arc<Mutex<Stream>>> {
    Pool::new(MAX_BACKUPS, BACKUP_IDLE, "backups")
}

/// Returns whether the URL of a schedule names a folder. Requests to it are free, but cannot be cancelled.
fn is_local(url: &str) -> bool {
    url.starts_with("file:")
}

/// Converts an error of a stream, so that a client tries another member if this one is damaged.
fn unreadable(error: SnapshotError) -> Error {
    match error {
        SnapshotError::Engine(error) => error.into(),
        SnapshotError::Format(_) | SnapshotError::ForeignCluster { .. } => internal(error),
    }
}

/// A stream and its last piece.
pub(super) struct Stream {
    writer: SnapshotWriter,
    /// The offset of the next piece.
    offset: u64,
    last: Bytes,
}

impl Stream {
    pub(super) fn new(writer: SnapshotWriter) -> Self {
        Self {
            writer,
            offset: 0,
            last: Bytes::new(),
        }
    }

    /// Returns the next piece, or the last one again.
    pub(super) fn read(&mut self, offset: u64) -> Result<Bytes, Error> {
        if offset + self.last.len() as u64 == self.offset && offset != self.offset {
            return Ok(self.last.clone());
        }
        if offset != self.offset {
            return Err(Error::Invalid {
                message: format!(
                    "a backup is read in order: the next piece begins at byte {}, not {offset}",
                    self.offset
                ),
            });
        }
        let mut piece = Vec::new();
        while piece.len() < PIECE_BYTES
            && let Some(chunk) = self.writer.next_chunk().map_err(unreadable)?
        {
            if piece.is_empty() {
                piece = chunk;
            } else {
                piece.extend(chunk);
            }
        }
        self.offset += piece.len() as u64;
        self.last = piece.into();
        Ok(self.last.clone())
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
    let prepared = tokio::task::spawn_blocking(move || {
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
