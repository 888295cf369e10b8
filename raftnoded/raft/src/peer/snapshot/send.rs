//! Sends a snapshot to a member that needs entries which the log no longer has.
//!
//! The leader sends one snapshot at a time. From the start of a transfer, it keeps the log after the snapshot, because the
//! member continues there. The member's [`CatchUp`] has that state, and the pause after a failure.

use std::{
    io,
    time::{Duration, Instant},
};

use common::{
    transport::Connection,
    types::{ProblemCode, TransferDirection},
};
use futures::StreamExt;
use raftnoded_base::engine::View;
use tokio::time::sleep;

use super::chunks;
use crate::{
    peer::{
        catch_up::{CatchUp, Obstacle},
        network::{Link, RaftSnapshot, deposing},
        protocol::{Channel, SnapshotFrame, SnapshotReply},
    },
    storage::machine::SnapshotData,
    types::{LogId, Vote},
};

/// How long installing a snapshot may take, apart from the time for its size.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

/// The installation gets one more second for this many bytes.
const MIN_INSTALL_RATE: u64 = 1 << 20;

type SnapshotConnection = Connection<SnapshotReply, SnapshotFrame>;

/// Ends a transfer when it is dropped, so that the leader no longer keeps the log for it. It has no effect once the
/// snapshot is installed. It is a guard, because openraft may cancel a transfer at any time.
struct Hold<'a>(&'a Link);

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.0.catch_up(CatchUp::cancel_transfer);
    }
}

impl Link {
    /// Gives access to what the leader knows of this member's attempts to catch up.
    fn catch_up<T>(&self, update: impl FnOnce(&mut CatchUp) -> T) -> T {
        self.context.peers.catch_up(self.id, update)
    }

    /// Streams a snapshot and waits until it is installed. Returns the member's vote.
    ///
    /// It fails instead of waiting for its turn, and openraft soon calls it again. A view that waited would keep old
    /// values in memory, and be outdated.
    pub(crate) async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: RaftSnapshot,
    ) -> io::Result<Vote> {
        let context = &self.context;
        let last_entry = snapshot.meta.last_log_id;
        let SnapshotData::View(view) = snapshot.snapshot else {
            return Err(io::Error::other("only a view can be sent"));
        };

        // Begin an attempt, unless another snapshot is being sent, or this member must pause after a failure.
        let next_index = last_entry.map_or(0, |id| id.index() + 1);
        if context.snapshot_slot.available_permits() == 0
            || !self.catch_up(|state| state.begin_transfer(next_index, Instant::now()))
        {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let _hold = Hold(self);
        let data_bytes = context.progress.data_bytes(&*context.engine);

        // Take the slot only after connecting, so that a member that is down does not block the others.
        let connection = self.open(Channel::Snapshot).await?;
        let slot = context.snapshot_slot.try_acquire();
        let _slot = slot.map_err(io::Error::other)?;

        let (obstacle, error) = match self.exchange(connection, vote, view, last_entry).await {
            Ok(SnapshotReply::Installed(answer)) => {
                // A member with a later vote gives this reply, too, but has ignored the snapshot.
                let answer: Vote = answer.into();
                let term = vote.leader_id.term.0;
                if let Some(last_entry) = last_entry.filter(|_| answer == vote) {
                    context.peers.acknowledged(self.id, term, last_entry);
                    self.catch_up(|state| state.installed(Instant::now()));
                }
                return Ok(deposing(answer, term, context.id.node));
            }
            Ok(SnapshotReply::Refused { code, message }) => (
                self.catch_up(|state| state.refusal(code)),
                io::Error::other(message),
            ),
            Ok(SnapshotReply::Failed { message }) => (
                self.catch_up(|state| state.refusal(ProblemCode::SnapshotRefused)),
                io::Error::other(message),
            ),
            Err(error) => (Obstacle::Broken(error.to_string()), error),
        };

        // Begin the pause before the next attempt. A declined offer is repeated often, so it is not logged.
        if obstacle != Obstacle::Declined {
            tracing::warn!(peer = self.id, name = self.info.name, %error, "snapshot not sent");
        }
        self.catch_up(|state| state.fail(obstacle, data_bytes, Instant::now()));
        Err(error)
    }

    /// Sends the frames of a snapshot until the member replies.
    async fn exchange(
        &self,
        connection: SnapshotConnection,
        vote: Vote,
        view: View,
        last_entry: Option<LogId>,
    ) -> io::Result<SnapshotReply> {
        let context = &self.context;
        let (mut frames, mut replies) = connection.split();

        // Make the offer.
        let bytes = context.progress.offered_bytes(&*context.engine);
        let vote = vote.into();
        chunks::send_in_time(&mut frames, SnapshotFrame::Begin { vote, bytes }).await?;

        let sending = async {
            // After a failure, the member may well decline. Give it time for that before sending data in vain.
            if self.catch_up(|state| state.has_failed()) {
                sleep(context.timing.timeouts().reply()).await;
            }
            tracing::info!(
                peer = self.id,
                name = self.info.name,
                index = last_entry.map(|id| id.index()),
                "sending a snapshot"
            );

            // Send the data, and report the progress before each chunk.
            let direction = TransferDirection::Sending;
            let transfer = context.peers.begin_transfer(self.id, direction, bytes);
            let mut sent = 0;
            let admit = |bytes: usize| {
                sent += bytes as u64;
                transfer.add(bytes);
                match self.catch_up(|state| state.sends(sent, Instant::now())) {
                    true => Ok(()),
                    false => Err(io::Error::other("the leader has given up the transfer")),
                }
            };
            chunks::send(&mut frames, view, context.id.cluster, admit).await?;

            // Give the member time to install the snapshot.
            self.catch_up(|state| state.await_install(Instant::now()));
            sleep(INSTALL_TIMEOUT + Duration::from_secs(sent / MIN_INSTALL_RATE)).await;
            io::Result::Ok(())
        };

        // The member may refuse at any time, so listen while sending. If `sending` runs to its end, the reply is overdue.
        tokio::select! {
            biased;
            reply = replies.next() => reply.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into())),
            sent = sending => sent.and(Err(io::ErrorKind::TimedOut.into())),
        }
    }
}
