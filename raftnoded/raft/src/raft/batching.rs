//! Batches the requests of clients in front of openraft.
//!
//! One batch of writes is in progress at a time. While it is replicated and synced, the next one
//! fills: the higher the load, the larger the batches, and all writes in a batch share the cost of
//! one sync. A second batch in progress halved the throughput and doubled the p99.
//!
//! Reads wait in the same way for the read index (Ongaro's dissertation, section 6.4): one round of
//! the quorum confirms all reads that were waiting when it began.
//!
//! A write can be withdrawn until it is part of a batch. Then it certainly has no effect. This
//! matters for a leader without a majority: its current batch never ends, and what waits behind it
//! must not be written long after the client has given up.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::{
    errors::{ClientWriteError, LinearizableReadError, RaftError},
    raft::{ReadPolicy, WriteResult},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::{
    Date, ProposeError, RaftHandle, ReadError,
    clock::Clock,
    election::leader::Leadership,
    scripted::Rehearsals,
    space::{Claim, free::FreeSpace},
    types::{Proposal, TypeConfig},
};
use crate::{
    engine::Engine,
    limits::BATCH_BYTES,
    process::tasks,
    state_machine::{self, Interpreter, Refusal, Reply},
};

/// The most writes in one batch.
const MAX_BATCH: usize = 4096;

/// Bytes that a waiting write takes besides its command, approximately.
const OVERHEAD: usize = 256;

/// A waiting command is in memory twice: as it was received, and encoded for the log.
const COPIES: usize = 2;

pub(super) type Answer = Result<Reply, ProposeError>;

struct Waiting {
    command: Vec<u8>,
    /// Present if the command needs a rehearsal.
    interpreter: Option<Box<dyn Interpreter>>,
    answer: oneshot::Sender<Answer>,
    /// Set by the batch that takes the write, or by the caller that withdraws it: the first one
    /// wins.
    claimed: Arc<AtomicBool>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Waiting {
    /// Returns an entry that the batch itself adds.
    fn unanswered(command: Vec<u8>) -> Self {
        Self {
            command,
            interpreter: None,
            answer: oneshot::channel().0,
            claimed: Arc::default(),
            permit: None,
        }
    }
}

/// Sets a flag, and returns whether it was unset.
fn claim(claimed: &AtomicBool) -> bool {
    !claimed.swap(true, Ordering::AcqRel)
}

/// The answer to a write whose caller no longer waits.
pub type LateAnswer = oneshot::Receiver<Answer>;

/// A write whose caller waits. Dropping it withdraws the write, or else passes its answer on.
struct Queued<F: FnOnce(LateAnswer)> {
    /// The answer and who gets it, until it has arrived.
    awaited: Option<(LateAnswer, F)>,
    claimed: Arc<AtomicBool>,
}

impl<F: FnOnce(LateAnswer)> Queued<F> {
    /// Ends the wait. Returns whether the write was withdrawn.
    fn give_up(&mut self) -> bool {
        let Some((answer, late)) = self.awaited.take() else {
            return false;
        };
        let is_withdrawn = claim(&self.claimed);
        if !is_withdrawn {
            late(answer);
        }
        is_withdrawn
    }
}

impl<F: FnOnce(LateAnswer)> Drop for Queued<F> {
    fn drop(&mut self) {
        self.give_up();
    }
}

/// The queue of writes.
#[derive(Clone)]
pub(super) struct Batcher {
    queue: mpsc::UnboundedSender<Waiting>,
    room: Arc<Semaphore>,
    /// The most bytes of waiting writes. Further writes are rejected.
    max_bytes: usize,
}

impl Batcher {
    /// Starts the task that proposes the writes. It ends when the last handle is dropped.
    pub(super) fn start(
        raft: RaftHandle,
        clock: Clock,
        date: Date,
        space: Arc<FreeSpace>,
        engine: Arc<dyn Engine>,
    ) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel();
        let max_bytes = space.memory().pools().writes;
        tasks::essential(
            "writes",
            propose_batches(raft, clock, date, space, Rehearsals::new(engine), waiting),
        );
        Self {
            queue,
            room: Arc::new(Semaphore::new(max_bytes)),
            max_bytes,
        }
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.max_bytes - self.room.available_permits()
    }

    /// Proposes a command and returns the result of applying it.
    pub(super) async fn propose(
        &self,
        command: Vec<u8>,
        interpreter: Option<Box<dyn Interpreter>>,
        until: Instant,
    ) -> Answer {
        self.propose_with(command, interpreter, until, drop).await
    }

    /// The same. If the wait ends while the command is in a batch, `late` gets its answer.
    pub(super) async fn propose_with(
        &self,
        command: Vec<u8>,
        interpreter: Option<Box<dyn Interpreter>>,
        until: Instant,
        late: impl FnOnce(LateAnswer),
    ) -> Answer {
        // A large value must not be rejected forever, although a busy queue is never empty.
        let size = (command.len() * COPIES + OVERHEAD).min(self.max_bytes / 4 * 3);
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        let Ok(permit) = Arc::clone(&self.room).try_acquire_many_owned(size) else {
            return Err(ProposeError::Overloaded);
        };
        let (answer, reply) = oneshot::channel();
        let claimed = Arc::new(AtomicBool::new(false));
        let waiting = Waiting {
            command,
            interpreter,
            answer,
            claimed: Arc::clone(&claimed),
            permit: Some(permit),
        };
        if self.queue.send(waiting).is_err() {
            return Err(ProposeError::Stopped);
        }
        let mut queued = Queued {
            awaited: None,
            claimed,
        };
        let (reply, _) = queued.awaited.insert((reply, late));
        match tokio::time::timeout_at(until.into(), reply).await {
            Ok(answer) => {
                queued.awaited = None;
                answer.unwrap_or_else(|_| Err(stopped()))
            }
            Err(_) if queued.give_up() => Err(ProposeError::NoQuorum),
            Err(_) => Err(ProposeError::Unknown {
                reason: "no majority has confirmed it in time".to_owned(),
            }),
        }
    }
}

fn stopped() -> ProposeError {
    ProposeError::Unknown {
        reason: "the member stopped".to_owned(),
    }
}

async fn propose_batches(
    raft: RaftHandle,
    clock: Clock,
    date: Date,
    space: Arc<FreeSpace>,
    rehearsals: Rehearsals,
    mut waiting: mpsc::UnboundedReceiver<Waiting>,
) {
    let mut batch = Vec::new();
    while let Some(first) = waiting.recv().await {
        date.known().await;
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(write) = next {
            if claim(&write.claimed) {
                bytes += write.command.len();
                batch.push(write);
            }
            next = if batch.len() < MAX_BATCH && bytes < BATCH_BYTES {
                waiting.try_recv().ok()
            } else {
                None
            };
        }
        // The disk may have filled up while the writes waited.
        if let Err(rejection) = space.accepts(Claim::Control) {
            for write in batch.drain(..) {
                let _ = write
                    .answer
                    .send(Err(ProposeError::Rejected(rejection.clone())));
            }
        } else if !batch.is_empty() {
            match clock.stamp(&raft).await {
                Some(now) => {
                    let today = date.millis();
                    if date.has_jumped()
                        && let Some(jump) = clock.due_jump(now, today)
                    {
                        batch.insert(0, Waiting::unanswered(jump.encode()));
                    }
                    stamp(&mut batch, now, today);
                    rehearse(&rehearsals, &mut batch).await;
                    propose_batch(&raft, mem::take(&mut batch)).await;
                }
                None => {
                    for write in batch.drain(..) {
                        let _ = write.answer.send(Err(ProposeError::NotLeader));
                    }
                }
            }
        }
    }
}

fn stamp(batch: &mut [Waiting], now: u64, date: u64) {
    for write in batch {
        state_machine::stamp(&mut write.command, now, date);
    }
}

/// Replaces scripts by their effects. A write that is refused or left out gets its answer, and leaves the batch.
async fn rehearse(rehearsals: &Rehearsals, batch: &mut Vec<Waiting>) {
    let Some(last) = batch.iter().rposition(|it| it.interpreter.is_some()) else {
        return;
    };
    let scripted: Vec<bool> = batch.iter().map(|it| it.interpreter.is_some()).collect();
    let drafts = batch[..=last]
        .iter_mut()
        .map(|it| (it.command.clone(), it.interpreter.take()));
    let mut entries = rehearsals.run(drafts.collect()).await.map(Vec::into_iter);
    for (mut write, has_scripts) in mem::take(batch).into_iter().zip(scripted) {
        if has_scripts {
            let next = entries.as_mut().map_err(|error| error.clone());
            match next.map(|entries| entries.next().unwrap_or(Err(Refusal::Misplaced))) {
                Ok(Ok(entry)) => write.command = entry,
                Ok(Err(refusal)) => {
                    let _ = write.answer.send(Ok(Err(refusal)));
                    continue;
                }
                Err(error) => {
                    let _ = write.answer.send(Err(error));
                    continue;
                }
            }
        }
        batch.push(write);
    }
}

async fn propose_batch(raft: &RaftHandle, batch: Vec<Waiting>) {
    if batch.is_empty() {
        return;
    }
    let (commands, answers): (Vec<_>, Vec<_>) = batch
        .into_iter()
        .map(|waiting| {
            let command = Bytes::from(waiting.command);
            (Proposal(command), (waiting.answer, waiting.permit))
        })
        .unzip();
    match raft.client_write_many(commands).await {
        Ok(results) => deliver(results, answers).await,
        Err(_) => {
            for (answer, _) in answers {
                let _ = answer.send(Err(ProposeError::Stopped));
            }
        }
    }
}

/// Sends each write its result. There are fewer results than writes if the member stops.
async fn deliver<Fatal>(
    results: impl Stream<Item = Result<WriteResult<TypeConfig>, Fatal>> + Unpin,
    answers: Vec<(oneshot::Sender<Answer>, Option<OwnedSemaphorePermit>)>,
) {
    // openraft's stream panics when it is polled after its end.
    let mut results = results.fuse();
    for (answer, _permit) in answers {
        let result = match results.next().await {
            Some(Ok(Ok(written))) => written.response.ok_or_else(|| ProposeError::Unknown {
                reason: "the entry was applied without a reply".to_owned(),
            }),
            // openraft returns this before it appends: nothing was written.
            Some(Ok(Err(ClientWriteError::ForwardToLeader(_)))) => Err(ProposeError::NotLeader),
            Some(Ok(Err(error))) => Err(ProposeError::Unknown {
                reason: error.to_string(),
            }),
            Some(Err(_)) | None => Err(stopped()),
        };
        let _ = answer.send(result);
    }
}

type WaitingRead = oneshot::Sender<Result<(), ReadError>>;

/// The queue of linearizable reads.
#[derive(Clone)]
pub(super) struct ReadIndex(mpsc::UnboundedSender<WaitingRead>);

impl ReadIndex {
    /// Starts the task that asks the quorum. It ends when the last handle is dropped.
    pub(super) fn start(raft: RaftHandle, leadership: Arc<Leadership>) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel();
        tasks::essential("reads", confirm_reads(raft, leadership, waiting));
        Self(queue)
    }

    /// Waits until the state contains everything that was acknowledged before this call.
    pub(super) async fn wait(&self) -> Result<(), ReadError> {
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
    mut waiting: mpsc::UnboundedReceiver<WaitingRead>,
) {
    let mut round = Vec::new();
    while waiting.recv_many(&mut round, usize::MAX).await > 0 {
        let result = tokio::select! {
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
        };
        for confirmed in round.drain(..) {
            let _ = confirmed.send(result.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn writes_without_a_result_learn_that_the_member_stopped() {
        let room = Arc::new(Semaphore::new(3));
        let (answers, replies): (Vec<_>, Vec<_>) = (0..3)
            .map(|_| {
                let (answer, reply) = oneshot::channel();
                let permit = Arc::clone(&room).try_acquire_owned().unwrap();
                ((answer, Some(permit)), reply)
            })
            .unzip();
        // Like openraft's stream, this one panics when it is polled after its end.
        let results = stream::unfold(false, async |over| (!over).then_some((Err(()), true)));
        deliver(Box::pin(results), answers).await;
        for reply in replies {
            let answer = reply.await.unwrap();
            assert!(matches!(answer, Err(ProposeError::Unknown { .. })));
        }
        assert_eq!(room.available_permits(), 3);
    }
}
