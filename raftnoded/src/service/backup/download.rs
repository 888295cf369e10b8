//! The backups that clients download: the state of a member at one moment, as a snapshot stream in pieces.
//!
//! The view is encoded only as far as the client has read, so a slow client costs the memory of one piece.

use std::sync::Arc;

use bytes::Bytes;
use common::{
    Error,
    protocol::{Query, QueryReply},
    types::{BACKUP_IDLE, Consistency, GetRevision, OpenBackupReply},
};
use parking_lot::Mutex;
use raftnoded_state::state_machine::SnapshotWriter;

use super::state::{Pinned, pin, unreadable};
use crate::service::{
    access::audit::AuditLog,
    budget::{Budget, pool::Pool},
    context::{call::Call, internal, node::LocalNode, replica::Replica},
    requests::read::Reads,
    rules::Audit,
};

/// The maximum number of open backups. Each keeps old data that was overwritten or deleted.
const MAX_BACKUPS: usize = 4;

/// The minimum size of a piece, except the last.
const PIECE_BYTES: usize = 768 << 10;

/// Keeps the backups that clients have opened.
pub(crate) struct Downloads {
    node: Arc<LocalNode>,
    replica: Arc<Replica>,
    budget: Arc<Budget>,
    audit: Arc<AuditLog>,
    reads: Arc<Reads>,
    streams: Pool<Arc<Mutex<Stream>>>,
}

impl Downloads {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        replica: &Arc<Replica>,
        budget: &Arc<Budget>,
        audit: &Arc<AuditLog>,
        reads: &Arc<Reads>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            replica: Arc::clone(replica),
            budget: Arc::clone(budget),
            audit: Arc::clone(audit),
            reads: Arc::clone(reads),
            streams: Pool::new(MAX_BACKUPS, BACKUP_IDLE, "backups"),
        })
    }

    /// Pins the state of this member, and opens a stream of it. Each member can serve a backup.
    pub(crate) async fn open(
        &self,
        call: &Call,
        consistency: Consistency,
    ) -> Result<OpenBackupReply, Error> {
        // Fail before any work if too many backups are open.
        self.streams.check()?;

        if consistency == Consistency::Linearizable {
            self.await_latest_revision(call).await?;
        }

        let line = self
            .audit
            .begin(call.sender, Audit::after("read backup", ""))
            .await?;
        let pinned = pin(&self.replica, call.reply_deadline()).await;
        self.audit.record_result(line, pinned.as_ref().err());
        let Pinned {
            writer,
            revision,
            keys,
            estimated_bytes,
            ..
        } = pinned?;

        let stream = Stream::new(writer.for_backup());
        let backup = self.streams.open(Arc::new(Mutex::new(stream)))?;
        tracing::info!(revision, keys, "backup started");

        Ok(OpenBackupReply {
            backup,
            cluster_id: format!("{:032x}", self.replica.cluster_id),
            node_id: self.replica.consensus.node_id(),
            name: self.node.name.clone(),
            revision,
            keys,
            estimated_bytes,
        })
    }

    /// Asks the leader for the current revision, and waits until the state of this member has it.
    async fn await_latest_revision(&self, call: &Call) -> Result<(), Error> {
        // The backup is taken here, so forward the query even for a client that would follow the leader.
        let call = Call {
            follow_leader: false,
            ..*call
        };
        let query = Query::from(GetRevision);
        let latest = self.reads.read(&call, Consistency::Linearizable, &query);
        let QueryReply::Revision(revision) = latest.await? else {
            return Err(internal("the leader replied to another query"));
        };

        let consensus = &self.replica.consensus;
        if !consensus
            .wait_for_applied(revision, call.reply_deadline())
            .await
        {
            return Err(call.timed_out());
        }
        Ok(())
    }

    /// Returns the piece of an open backup that starts at an offset.
    pub(crate) async fn read(&self, backup: u64, offset: u64) -> Result<Bytes, Error> {
        let stream = self.streams.get(backup).ok_or(Error::BackupNotFound)?;
        let read = move || stream.lock().read(offset);
        self.budget.lookups.run(|| read).await?
    }

    pub(crate) fn close(&self, backup: u64) {
        self.streams.remove(backup);
    }
}

/// A stream and its last piece.
struct Stream {
    writer: SnapshotWriter,
    /// The offset of the next piece.
    offset: u64,
    last: Bytes,
}

impl Stream {
    fn new(writer: SnapshotWriter) -> Self {
        Self {
            writer,
            offset: 0,
            last: Bytes::new(),
        }
    }

    /// Returns the next piece, or the last one again.
    fn read(&mut self, offset: u64) -> Result<Bytes, Error> {
        // A client that has lost a reply asks for the same offset again.
        let is_last_again = offset + self.last.len() as u64 == self.offset && offset != self.offset;
        if is_last_again {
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
