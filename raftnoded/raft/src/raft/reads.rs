//! Confirms the linearizable reads of the leader.
//!
//! Reads wait for the read index (Ongaro's dissertation, section 6.4). One round confirms all reads that were waiting
//! when it began. The leader asks a few [`Witnesses`]. If one is slow or disagrees, openraft sends heartbeats to all.

use std::{pin::pin, sync::Arc, time::Duration};

use openraft::{
    errors::{LinearizableReadError, RaftError},
    raft::ReadPolicy,
};
use tokio::sync::{mpsc, oneshot};

use super::{
    RaftHandle, ReadError,
    election::leader::Leadership,
    witness::{AskTerm, Witnesses},
};
use crate::process::{patience::Patience, tasks};

/// The minimum time that the witnesses get before all members are asked.
const HEAD_START: Duration = Duration::from_millis(5);

type Confirmed = Result<(), ReadError>;

/// The queue of linearizable reads.
#[derive(Clone)]
pub(super) struct ReadIndex(mpsc::UnboundedSender<oneshot::Sender<Confirmed>>);

impl ReadIndex {
    /// Starts the task that asks the quorum. It ends when the last handle is dropped.
    pub(super) fn start(
        raft: RaftHandle,
        leadership: Arc<Leadership>,
        witnesses: Witnesses<impl AskTerm>,
    ) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel();
        tasks::essential("reads", confirm_reads(raft, leadership, witnesses, waiting));
        Self(queue)
    }

    /// Waits until the state contains everything that was acknowledged before this call.
    pub(super) async fn wait(&self) -> Confirmed {
        let (confirmed, wait) = oneshot::channel();
        if self.0.send(confirmed).is_err() {
            return Err(ReadError::Stopped);
        }
        wait.await.unwrap_or(Err(ReadError::Stopped))
    }
}

async fn confirm_reads(
    raft: RaftHandle,
    leadership: Arc<Leadership>,
    mut witnesses: Witnesses<impl AskTerm>,
    mut waiting: mpsc::UnboundedReceiver<oneshot::Sender<Confirmed>>,
) {
    let (mut round, mut patience) = (Vec::new(), Patience::new(HEAD_START));
    while waiting.recv_many(&mut round, usize::MAX).await > 0 {
        let mut by_all = pin!(ask_all(&raft, &leadership));
        let result = {
            let mut by_few = pin!(witnesses.confirm(&raft));
            match patience.wait(by_few.as_mut()).await {
                Some(true) => None,
                Some(false) => Some(by_all.await),
                // All members may be far away, so the witnesses can still be first.
                None => tokio::select! {
                    biased;
                    true = by_few => None,
                    result = &mut by_all => Some(result),
                },
            }
        };
        let result = result
            .inspect(|_| witnesses.replace_failed())
            .unwrap_or(Ok(()));
        for confirmed in round.drain(..) {
            let _ = confirmed.send(result.clone());
        }
    }
}

/// Confirms a round with heartbeats.
async fn ask_all(raft: &RaftHandle, leadership: &Leadership) -> Confirmed {
    tokio::select! {
        biased;
        confirmed = raft.ensure_linearizable(ReadPolicy::ReadIndex) => match confirmed {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
                Err(ReadError::NotLeader)
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(ReadError::NoQuorum)
            }
            Err(RaftError::Fatal(_)) => Err(ReadError::Stopped),
        },
        // openraft does not reply while its disk hangs.
        () = leadership.quorum_lost() => Err(ReadError::NoQuorum),
    }
}
