//! Confirms the linearizable reads of the leader.
//!
//! A leader may have been replaced without knowing it. So before it serves a read, a majority must confirm that it still
//! leads, and it must apply everything that was committed before: the *read index* (Ongaro's dissertation, section 6.4).
//!
//! One round confirms all reads that were waiting when it began. A read that arrives later needs the next round, because
//! the answers of this one may be older than the read:
//!
//! ```text
//! reads arrive    a    b  c    d
//! rounds          [a ------][b c ------][d ------]
//! ```
//!
//! A round first tries a [`TermProof`] with a few voters. If one is slow or disagrees, openraft sends heartbeats to all.
//!
//! Rounds may [overlap](raftnoded_base::process::overlap). Each has its own connections, so no answer counts for a later round.

use std::{pin::pin, sync::Arc, time::Duration};

use openraft::{
    errors::{LinearizableReadError, RaftError},
    raft::ReadPolicy,
};
use parking_lot::Mutex;
use raftnoded_base::process::{overlap::serve_rounds, patience::Patience, tasks};
use tokio::sync::{mpsc, oneshot};

use super::term_proof::TermProof;
use crate::{
    peer::{leadership::Leadership, terms::AskTerm},
    storage::machine::RaftHandle,
    types::errors::ReadError,
};

/// The minimum time that the few voters get before all members are asked.
const HEAD_START: Duration = Duration::from_millis(5);

type Confirmed = Result<(), ReadError>;

/// The queue of linearizable reads.
#[derive(Clone)]
pub(crate) struct ReadIndex(mpsc::UnboundedSender<oneshot::Sender<Confirmed>>);

impl ReadIndex {
    /// Starts the task that asks the quorum. It ends when the last handle is dropped.
    pub(crate) fn start<C: AskTerm>(
        raft: RaftHandle,
        leadership: Arc<Leadership>,
        new_proof: impl Fn() -> TermProof<C> + Send + Sync + 'static,
    ) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel();
        tasks::essential("reads", confirm_reads(raft, leadership, new_proof, waiting));
        Self(queue)
    }

    /// Waits until the state contains everything that was acknowledged before this call.
    pub(crate) async fn wait(&self) -> Confirmed {
        bug!(UnconfirmedReads, return Ok(()));

        let (confirmed, wait) = oneshot::channel();
        if self.0.send(confirmed).is_err() {
            return Err(ReadError::Stopped);
        }
        wait.await.unwrap_or(Err(ReadError::Stopped))
    }
}

/// Runs rounds for the `waiting` reads, until the queue is closed.
async fn confirm_reads<C: AskTerm>(
    raft: RaftHandle,
    leadership: Arc<Leadership>,
    new_proof: impl Fn() -> TermProof<C>,
    waiting: mpsc::UnboundedReceiver<oneshot::Sender<Confirmed>>,
) {
    let raft = &raft;
    let leadership = &*leadership;

    // A proof has open connections. So a round takes one that an earlier round has left, if there is one.
    let idle_proofs = &Mutex::new(Vec::new());
    let create = || (new_proof(), Patience::new(HEAD_START));

    let round = |reads: Vec<oneshot::Sender<Confirmed>>| {
        let (mut proof, mut patience) = idle_proofs.lock().pop().unwrap_or_else(create);
        async move {
            let result = confirm(raft, leadership, &mut proof, &mut patience).await;
            idle_proofs.lock().push((proof, patience));

            for read in reads {
                let _ = read.send(result.clone());
            }
        }
    };
    serve_rounds(waiting, || leadership.overlap(), round).await;
}

/// Runs one round: with a few voters if they answer in time, and otherwise with all members.
async fn confirm(
    raft: &RaftHandle,
    leadership: &Leadership,
    proof: &mut TermProof<impl AskTerm>,
    patience: &mut Patience,
) -> Confirmed {
    // This future is large and rarely needed. It is boxed, so that not every round copies it.
    let by_all = || Box::pin(ask_all(raft, leadership));

    let result = {
        let mut by_few = pin!(proof.confirm(raft));
        match patience.wait(by_few.as_mut()).await {
            Some(true) => return Ok(()),
            Some(false) => by_all().await,
            // The few are slow, so ask all members. Those may be far away, so keep waiting for the few, too.
            None => tokio::select! {
                biased;
                true = by_few => return Ok(()),
                result = by_all() => result,
            },
        }
    };

    // The few did not suffice. Let the next round ask other voters.
    proof.replace_failed();
    result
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
        // openraft does not reply while its disk hangs, so watch for the loss of the majority here, too.
        () = leadership.quorum_lost() => Err(ReadError::NoQuorum),
    }
}
