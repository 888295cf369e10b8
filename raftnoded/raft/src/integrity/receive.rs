//! Receives a snapshot from the leader, or refuses it.
//!
//! A snapshot replaces the whole state, and openraft trusts it. So each check comes before openraft sees it:
//!
//! | when | the member refuses if |
//! | --- | --- |
//! | at the offer | the disk has no room, or the snapshot might destroy writes that only this member has |
//! | during the [transfer](intake) | the data is damaged, or the disk fills up |
//! | at the end | the state would not fit in memory, is of another cluster, or comes from a second leader of one term |
//!
//! The member remembers its last refusal. It reports that as a problem, and declines at once the next offer that would
//! fill the disk again.

use std::{io, sync::Arc, time::Duration};

use bytesize::ByteSize;
use common::{
    protocol::{Lineage, Relation},
    transport::Connection,
    types::{Problem, ProblemCode, TransferDirection},
};
use futures::{SinkExt, StreamExt};
use openraft::storage::Snapshot;
use parking_lot::Mutex;
use raftnoded_base::process::disk::is_disk_full;

use super::repair::OwnLog;
use crate::{
    core::consensus::Consensus,
    peer::{
        protocol::{SnapshotFrame, SnapshotReply},
        snapshot::intake::{self, Broken, Received},
    },
    types::{SnapshotMeta, Vote, blocking::run_blocking, codec::decode_applied_members, log_id},
};

/// How long the connection stays open after a refusal. Closing it with unread data could discard the reply.
const LINGER: Duration = Duration::from_secs(1);

type SnapshotConnection = Connection<SnapshotFrame, SnapshotReply>;

/// Why this member has refused the last snapshot.
struct Refusal {
    problem: Problem,
    /// The end of the log at that time. A member whose log moves needs no snapshot.
    last_log: u64,
    shortfall: Option<Shortfall>,
}

/// The disk space that a snapshot has turned out to need. An offer may be far lower, if only the leader has RocksDB.
#[derive(Clone, Copy)]
struct Shortfall {
    offered: u64,
    needed: u64,
}

impl Shortfall {
    /// Returns the space that another offer probably needs. It is less, in proportion, if the leader's data has shrunk.
    fn space_for(self, offered: u64) -> u64 {
        let share = if offered < self.offered {
            offered as f64 / self.offered as f64
        } else {
            1.0
        };
        offered.max((self.needed as f64 * share) as u64)
    }
}

/// Why a snapshot was not installed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    /// The connection has broken. This is no refusal, so it gets no reply and is not remembered.
    #[error("{0}")]
    Connection(io::Error),
    #[error(
        "the disk has no space for the snapshot of the leader, which needs about {}",
        ByteSize(*.0)
    )]
    NoSpace(u64),
    #[error("{0}")]
    NoMemory(String),
    #[error("its log contradicts that of the others, so it keeps its files")]
    Differs,
    #[error(
        "it has missed too many elections to tell whether it has the history of the leader; replace it"
    )]
    TooOld,
    #[error("the leader's snapshot is not installed: {0}")]
    Other(#[from] io::Error),
}

impl Failure {
    fn code(&self) -> ProblemCode {
        match self {
            Self::NoSpace(_) => ProblemCode::SnapshotNoSpace,
            Self::NoMemory(_) => ProblemCode::SnapshotTooLarge,
            Self::Connection(_) | Self::Differs | Self::TooOld | Self::Other(_) => {
                ProblemCode::SnapshotRefused
            }
        }
    }
}

/// A snapshot that is arriving.
struct Arrival {
    from: u64,
    vote: Vote,
    /// The size that the leader has estimated.
    offered: u64,
    /// The bytes that have arrived so far.
    received: u64,
    /// The free disk space at its beginning.
    free: u64,
}

impl Arrival {
    /// Returns the failure for a disk that is full before the end. The next attempt needs a quarter more room than
    /// this one has used, and at least what was offered.
    fn overflow(&self) -> Failure {
        // RocksDB compresses, so it may store far less than it receives.
        let stored = self.received.min(self.free);
        Failure::NoSpace(self.offered.max(stored + stored / 4))
    }
}

/// Checks and installs the snapshots of the leader.
pub(crate) struct SnapshotReceiver {
    consensus: Arc<Consensus>,
    refusal: Mutex<Option<Refusal>>,
}

impl SnapshotReceiver {
    pub(crate) fn new(consensus: &Arc<Consensus>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            refusal: Mutex::default(),
        })
    }

    /// Returns why this member cannot take the snapshot that it needs.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let last_log = self.consensus.log().last_index();
        let refusal = self.refusal.lock();
        let refusal = refusal
            .as_ref()
            .filter(|refusal| refusal.last_log == last_log)?;
        Some(refusal.problem.clone())
    }

    /// Serves one transfer from the member `from`, and replies whether its snapshot is installed.
    pub(crate) async fn serve_snapshot(
        &self,
        from: u64,
        mut connection: SnapshotConnection,
    ) -> io::Result<()> {
        let Some(SnapshotFrame::Begin { vote, bytes }) = connection.next().await.transpose()?
        else {
            return Err(io::Error::other("the first frame is not a header"));
        };
        let mut arrival = Arrival {
            from,
            vote: vote.into(),
            offered: bytes,
            received: 0,
            free: self.consensus.free_space().disk().free(),
        };

        let failure = match self.receive_snapshot(&mut arrival, &mut connection).await {
            Ok(vote) => {
                *self.refusal.lock() = None;
                self.consensus.free_space().note_snapshot(arrival.offered);
                return connection.send(SnapshotReply::Installed(vote.into())).await;
            }
            Err(Failure::Connection(error)) => {
                tracing::warn!(%error, "snapshot not installed");
                return Ok(());
            }
            Err(Failure::Other(error)) if is_disk_full(&error) => arrival.overflow(),
            Err(failure) => failure,
        };
        self.note_refusal(&arrival, &failure);

        // Tell the leader why.
        let (code, message) = (failure.code(), failure.to_string());
        connection
            .send(SnapshotReply::Refused { code, message })
            .await?;
        tokio::time::sleep(LINGER).await;
        Ok(())
    }

    /// Remembers a refusal, for the status and for the next offer.
    fn note_refusal(&self, arrival: &Arrival, failure: &Failure) {
        let last_log = self.consensus.log().last_index();
        let mut refusal = self.refusal.lock();
        let previous = refusal
            .take()
            .filter(|previous| previous.last_log == last_log);

        // The leader repeats a declined offer often, so log only the first of a series.
        let has_only_declined = arrival.received == 0;
        if previous.is_none() || !has_only_declined {
            tracing::warn!(error = %failure, "snapshot not installed");
        }

        // Only a transfer shows how much space the snapshot needs. A declined offer keeps what an earlier one has shown.
        let shortfall = match *failure {
            _ if has_only_declined => previous.and_then(|previous| previous.shortfall),
            Failure::NoSpace(needed) => Some(Shortfall {
                offered: arrival.offered,
                needed,
            }),
            _ => None,
        };

        *refusal = Some(Refusal {
            problem: Problem::new(failure.code(), format!("cannot catch up: {failure}")),
            last_log,
            shortfall,
        });
    }

    /// Receives, verifies and installs a snapshot. Returns this member's vote afterwards.
    async fn receive_snapshot(
        &self,
        arrival: &mut Arrival,
        connection: &mut SnapshotConnection,
    ) -> Result<Vote, Failure> {
        // Decline the offer if the disk has no room. An earlier transfer may have shown that the offer is too low.
        let offered = arrival.offered;
        let shortfall = self
            .refusal
            .lock()
            .as_ref()
            .and_then(|refusal| refusal.shortfall);
        let needed = shortfall.map_or(offered, |shortfall| shortfall.space_for(offered));
        if !self.has_space(needed).await? {
            return Err(Failure::NoSpace(needed));
        }

        // Decline it, too, if there would be no room for the entries after it. Another snapshot would follow at once.
        if let Some(needed) = self.consensus.free_space().lacks_for_snapshot(offered) {
            return Err(Failure::NoSpace(needed));
        }

        let received = self.receive_chunks(arrival, connection).await?;
        let snapshot = Snapshot {
            meta: self.check(&received)?,
            snapshot: received.data,
        };

        // This check comes last, because the log may change during the transfer.
        if self
            .consensus
            .is_contradicted_by(arrival.vote, snapshot.meta.last_log_id.into_iter())
        {
            return Err(Failure::Differs);
        }

        let installed = self
            .consensus
            .raft()
            .install_full_snapshot(arrival.vote, snapshot);
        Ok(installed.await.map_err(io::Error::other)?.vote)
    }

    async fn has_space(&self, bytes: u64) -> io::Result<bool> {
        let space = Arc::clone(self.consensus.free_space());
        run_blocking(move || space.has(bytes)).await
    }

    /// Stores the data of the snapshot, and counts it in `arrival`.
    async fn receive_chunks(
        &self,
        arrival: &mut Arrival,
        connection: &mut SnapshotConnection,
    ) -> Result<Received, Failure> {
        let from = arrival.from;
        let direction = TransferDirection::Receiving;
        let transfer = self
            .consensus
            .peers()
            .begin_transfer(from, direction, arrival.offered);
        let count = |bytes: usize| {
            // Log the first chunk and not the offer, which may repeat each second.
            if arrival.received == 0 {
                tracing::info!(bytes = arrival.offered, "receiving a snapshot");
            }
            arrival.received += bytes as u64;
            transfer.add(bytes);
        };

        let space = Arc::clone(self.consensus.free_space());
        let has_room = move || space.has(0);
        let draft = Arc::clone(self.consensus.engine()).draft();
        let files = self.consensus.files().clone();

        // There is no timeout here, because the leader decides when a transfer takes too long.
        let received =
            intake::receive(connection, draft, files, Duration::MAX, has_room, count).await;
        received.map_err(|broken| match broken {
            Broken::Connection(error) => Failure::Connection(error),
            Broken::File(error) => Failure::Other(error),
        })
    }

    /// Checks that a snapshot fits in memory, and continues the history of this member. Returns its description for openraft.
    fn check(&self, Received { header, size, .. }: &Received) -> Result<SnapshotMeta, Failure> {
        let memory = self.consensus.free_space().memory();
        memory
            .admit_snapshot(size.records, size.bytes)
            .map_err(Failure::NoMemory)?;

        let is_ours = header.cluster_id == self.consensus.id().cluster;
        let Some(membership) = header.membership.as_ref().filter(|_| is_ours) else {
            return Err(io::Error::other("it is of another cluster").into());
        };

        let members = decode_applied_members(membership)?;
        let last = header.applied.map_or(0, |entry| entry.index);
        let theirs = Lineage::new(header.cluster_id, Arc::unwrap_or_clone(members.terms), last);
        if self.consensus.lineage().relate(&theirs) == Relation::Unknown {
            return Err(Failure::TooOld);
        }
        if OwnLog::Sound(self.consensus.log().clone()).has_forked_from(&theirs) {
            return Err(Failure::Differs);
        }

        Ok(SnapshotMeta {
            last_log_id: header.applied.map(|at| log_id(at.term, at.index)),
            last_membership: members.membership,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortfall_counts_until_the_data_shrinks() {
        let shortfall = Shortfall {
            offered: 100,
            needed: 800,
        };
        let spaces = [0, 50, 100, 200, 900].map(|it| shortfall.space_for(it));
        assert_eq!(spaces, [0, 400, 800, 800, 900]);
    }
}
