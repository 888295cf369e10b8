//! Batches the writes of clients in front of openraft.
//!
//! While a batch is replicated and synced, the next one fills: the higher the load, the larger the batches, and all
//! writes in a batch share the cost of one sync. If the members are apart, several batches
//! [overlap](raftnoded_base::process::overlap). So do large batches, which gain nothing from further waiting: the members then copy
//! one while their disks sync another. A rehearsal needs the state after all earlier writes, so it waits for them.
//!
//! A write can be withdrawn until it is part of a batch. Then it certainly has no effect. This
//! matters for a leader without a majority: its batches never end, and what waits behind them
//! must not be written long after the client has given up. So no batch starts while another one is overdue.

use std::{
    collections::VecDeque,
    mem,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream::FuturesOrdered};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use raftnoded_base::{
    engine::Engine,
    limits::BATCH_BYTES,
    process::{deadline, gather::gather, tasks},
};
use raftnoded_state::state_machine::{self, Class, Interpreter, Refusal};
use tokio::sync::{mpsc, oneshot};

use super::scripted::Rehearsals;
use crate::{
    peer::{date::Date, leadership::Leadership, pipeline::OVERLAP_BYTES},
    space::free::FreeSpace,
    storage::{clock::Clock, machine::RaftHandle},
    types::{
        Proposal,
        caller::{Answer, Caller, Responder, Room},
        errors::ProposeError,
    },
};

/// The most writes in one batch.
const MAX_BATCH: usize = 4096;

/// Bytes that a waiting write takes besides its command, approximately.
const OVERHEAD: usize = 256;

/// A waiting command is in memory twice: as it was received, and encoded for the log.
const COPIES: usize = 2;

/// Smaller commands of a batch share one allocation in the log. Larger ones are not copied.
const SHARED_BYTES: usize = 4 << 10;

/// A batch of this size takes much longer to copy and to write than to start. So it need not wait for another one.
const LARGE_BYTES: usize = 256 << 10;

/// A batch is overdue if it takes this much longer than a round trip.
const OVERDUE: Duration = Duration::from_millis(20);

struct Waiting {
    command: Vec<u8>,
    /// Present if the command needs a rehearsal.
    interpreter: Option<Box<dyn Interpreter>>,
    caller: Caller,
}

impl Waiting {
    /// Returns an entry that the batch itself adds.
    fn unanswered(command: Vec<u8>) -> Self {
        Self {
            command,
            interpreter: None,
            caller: Caller {
                answer: oneshot::channel().0,
                room: None,
            },
        }
    }
}

/// The writes that are not part of a batch yet.
#[derive(Default)]
struct Writes {
    /// The writes with their numbers, in ascending order. A withdrawn write leaves a gap, because a removal would move
    /// the others.
    places: VecDeque<(u64, Option<Waiting>)>,
    gaps: usize,
    /// The size of their commands.
    bytes: usize,
    last_number: u64,
}

/// The waiting writes, and the memory of all writes without an answer.
#[derive(Default)]
struct Queue {
    writes: Mutex<Writes>,
    bytes: Arc<AtomicUsize>,
}

impl Queue {
    /// Returns the number of the write, and whether a batch may start because of it: it is the first one, or the one
    /// that makes the batch large.
    fn push(&self, write: Waiting) -> (u64, bool) {
        let writes = &mut *self.writes.lock();
        let was_large = writes.bytes >= LARGE_BYTES;
        writes.bytes += write.command.len();
        writes.last_number += 1;
        writes.places.push_back((writes.last_number, Some(write)));

        let has_become_large = !was_large && writes.bytes >= LARGE_BYTES;
        (
            writes.last_number,
            writes.places.len() == 1 || has_become_large,
        )
    }

    fn is_large(&self) -> bool {
        self.writes.lock().bytes >= LARGE_BYTES
    }

    /// Removes a write, unless it is part of a batch.
    fn withdraw(&self, number: u64) -> bool {
        let Writes {
            places,
            gaps,
            bytes,
            ..
        } = &mut *self.writes.lock();
        let index = places.binary_search_by_key(&number, |(number, _)| *number);
        let Some(write) = index.ok().and_then(|index| places[index].1.take()) else {
            return false;
        };

        *bytes -= write.command.len();
        *gaps += 1;
        if *gaps > places.len() / 2 {
            places.retain(|(_, write)| write.is_some());
            *gaps = 0;
        }
        true
    }

    fn len(&self) -> usize {
        let writes = self.writes.lock();
        writes.places.len() - writes.gaps
    }

    /// Takes the next batch. One that `overlaps` others ends before the first rehearsal.
    fn take(&self, overlaps: bool) -> Vec<Waiting> {
        let writes = &mut *self.writes.lock();
        let Writes { places, gaps, .. } = writes;
        let (mut batch, mut bytes) = (Vec::with_capacity(places.len().min(MAX_BATCH)), 0);
        let is_rehearsed =
            |(_, it): &(_, Option<Waiting>)| it.as_ref().is_some_and(|it| it.interpreter.is_some());
        while batch.len() < MAX_BATCH
            && bytes < BATCH_BYTES
            && !(overlaps && places.front().is_some_and(is_rehearsed))
            && let Some((_, write)) = places.pop_front()
        {
            match write {
                Some(write) => {
                    bytes += write.command.len();
                    batch.push(write);
                }
                None => *gaps -= 1,
            }
        }
        places.shrink_to(MAX_BATCH.max(2 * places.len()));
        writes.bytes -= bytes;
        batch
    }
}

/// The answer to a write whose caller no longer waits. A closed channel means [`ProposeError::abandoned`].
pub type LateAnswer = oneshot::Receiver<Answer>;

/// A write whose caller waits. Dropping it withdraws the write, or else passes its answer on.
struct Queued<'a, F: FnOnce(LateAnswer)> {
    /// The answer and who gets it, until it has arrived.
    awaited: Option<(LateAnswer, F)>,
    queue: &'a Queue,
    number: u64,
}

impl<F: FnOnce(LateAnswer)> Queued<'_, F> {
    /// Ends the wait. Returns whether the write was withdrawn.
    fn give_up(&mut self) -> bool {
        let Some((answer, late)) = self.awaited.take() else {
            return false;
        };
        let is_withdrawn = self.queue.withdraw(self.number);
        if !is_withdrawn {
            late(answer);
        }
        is_withdrawn
    }
}

impl<F: FnOnce(LateAnswer)> Drop for Queued<'_, F> {
    fn drop(&mut self) {
        self.give_up();
    }
}

/// Takes writes, and proposes them in batches.
#[derive(Clone)]
pub(crate) struct Batcher {
    queue: Arc<Queue>,
    /// Tells the task that the queue is no longer empty, or has a large batch.
    bell: mpsc::Sender<()>,
    /// The most bytes of waiting writes. Further writes are rejected.
    max_bytes: usize,
}

impl Batcher {
    /// Starts the task that proposes the writes. It ends when the last handle is dropped.
    pub(crate) fn start(
        raft: RaftHandle,
        clock: Clock,
        date: Date,
        space: Arc<FreeSpace>,
        engine: Arc<dyn Engine>,
        leadership: Arc<Leadership>,
    ) -> Self {
        let (queue, (bell, rung)) = (Arc::<Queue>::default(), mpsc::channel(1));
        let max_bytes = space.memory().pools().writes;
        let proposer = Proposer {
            raft,
            clock,
            date,
            space,
            leadership,
            rehearsals: Rehearsals::new(engine),
            queue: Arc::clone(&queue),
        };
        tasks::essential("writes", proposer.run(rung));
        Self {
            queue,
            bell,
            max_bytes,
        }
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.queue.bytes.load(Relaxed)
    }

    /// Proposes a command and returns the result of applying it.
    pub(crate) async fn propose(
        &self,
        command: Vec<u8>,
        interpreter: Option<Box<dyn Interpreter>>,
        until: Instant,
    ) -> Answer {
        self.propose_with(command, interpreter, until, drop).await
    }

    /// The same. If the wait ends while the command is in a batch, `late` gets its answer.
    pub(crate) async fn propose_with(
        &self,
        command: Vec<u8>,
        interpreter: Option<Box<dyn Interpreter>>,
        until: Instant,
        late: impl FnOnce(LateAnswer),
    ) -> Answer {
        if self.bell.is_closed() {
            return Err(ProposeError::Stopped);
        }
        // A large value must not be rejected forever, although a busy queue is never empty.
        let bytes = (command.len() * COPIES + OVERHEAD).min(self.max_bytes / 4 * 3);
        let room = Room::take(&self.queue.bytes, bytes, self.max_bytes);
        if room.is_none() {
            return Err(ProposeError::Overloaded);
        }
        let (answer, reply) = oneshot::channel();
        let (number, may_start) = self.queue.push(Waiting {
            command,
            interpreter,
            caller: Caller { answer, room },
        });
        if may_start {
            let _ = self.bell.try_send(());
        }
        let mut queued = Queued {
            awaited: None,
            queue: &self.queue,
            number,
        };
        let (reply, _) = queued.awaited.insert((reply, late));
        tokio::select! {
            biased;
            answer = reply => {
                queued.awaited = None;
                answer.unwrap_or_else(|_| Err(ProposeError::abandoned()))
            }
            () = deadline::passed(until) => Err(match queued.give_up() {
                true => ProposeError::NoQuorum,
                false => ProposeError::Unknown {
                    reason: "no majority has confirmed it in time".to_owned(),
                },
            }),
        }
    }
}

/// The task that turns waiting writes into batches.
struct Proposer {
    raft: RaftHandle,
    clock: Clock,
    date: Date,
    space: Arc<FreeSpace>,
    leadership: Arc<Leadership>,
    rehearsals: Rehearsals,
    queue: Arc<Queue>,
}

/// The start and the size of each batch in progress, oldest first.
type Started = VecDeque<(tokio::time::Instant, usize)>;

impl Proposer {
    async fn run(self, mut rung: mpsc::Receiver<()>) {
        let (mut answers, mut started) = (FuturesOrdered::new(), Started::new());
        let (mut last, mut may_have_more) = (0, false);
        loop {
            // The bell also rings for a batch that has become large.
            let has_room = self.has_room(&started, true);
            tokio::select! {
                biased;
                Some(()) = answers.next() => drop(started.pop_front()),
                () = async {}, if has_room && may_have_more => {}
                rang = rung.recv(), if has_room => if rang.is_none() {
                    return answers.collect().await;
                },
            }
            let overlaps = !started.is_empty();
            may_have_more = false;
            if overlaps
                && (self.queue.len() == 0 || !self.has_room(&started, self.queue.is_large()))
            {
                continue;
            }
            self.date.known().await;
            gather(last, || self.queue.len(), MAX_BATCH).await;
            // The entry for a jump depends on the state.
            if overlaps && self.date.has_jumped() {
                continue;
            }
            let batch = self.queue.take(overlaps);
            if batch.is_empty() {
                continue;
            }
            (last, may_have_more) = (batch.len(), true);
            let batch = self.prepare(batch, overlaps).await;
            if !batch.is_empty() {
                let bytes = batch.iter().map(|it| it.command.len()).sum();
                started.push_back((tokio::time::Instant::now(), bytes));
                answers.push_back(propose_batch(&self.raft, batch).await);
            }
        }
    }

    /// Whether another batch may start.
    fn has_room(&self, started: &Started, is_large: bool) -> bool {
        let Some((oldest, _)) = started.front() else {
            return true;
        };

        let bytes: usize = started.iter().map(|(_, bytes)| bytes).sum();
        let is_worth_it = match is_large {
            true => bytes < BATCH_BYTES,
            false => started.len() < self.leadership.overlap() && bytes < OVERLAP_BYTES,
        };
        let is_overdue = oldest.elapsed() >= self.leadership.round_trip() + OVERDUE;
        is_worth_it && !is_overdue && self.date.is_known()
    }

    /// Stamps and rehearses a batch. The writes that are refused get their answers.
    async fn prepare(&self, mut batch: Vec<Waiting>, overlaps: bool) -> Vec<Waiting> {
        let now = match self.now(overlaps).await {
            Ok(now) => now,
            Err(error) => {
                for write in batch {
                    write.caller.answer(Err(error.clone()));
                }
                return Vec::new();
            }
        };
        let today = self.date.millis();
        if self.date.has_jumped()
            && let Some(jump) = self.clock.due_jump(now, today)
        {
            batch.insert(0, Waiting::unanswered(jump.encode()));
        }
        stamp(&mut batch, now, today);
        rehearse(&self.rehearsals, &mut batch).await;
        batch
    }

    /// Returns the time for a batch, or the reason why it must not start.
    async fn now(&self, overlaps: bool) -> Result<u64, ProposeError> {
        // openraft would drop the writes, and their callers could not know that they had no effect.
        if self.raft.metrics().borrow_watched().running_state.is_err() {
            return Err(ProposeError::Stopped);
        }
        // The disk may have filled up while the writes waited.
        self.space
            .accepts(Class::Control)
            .map_err(ProposeError::Rejected)?;
        let now = self.clock.stamp(&self.raft, overlaps).await;
        now.ok_or(ProposeError::NotLeader)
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
                    write.caller.answer(Ok(Err(refusal)));
                    continue;
                }
                Err(error) => {
                    write.caller.answer(Err(error));
                    continue;
                }
            }
        }
        batch.push(write);
    }
}

/// Passes a batch to openraft, which keeps the order. Returns a future that waits until the batch has ended.
async fn propose_batch(raft: &RaftHandle, batch: Vec<Waiting>) -> impl Future<Output = ()> {
    let commands = batch.iter().map(|write| &write.command[..]);
    let small: Vec<_> = commands.filter(|it| it.len() < SHARED_BYTES).collect();
    let mut small = Bytes::from(small.concat());
    let (unfinished, end) = oneshot::channel();
    let unfinished = Arc::new(unfinished);
    let writes = batch.into_iter().map(|write| {
        let command = match write.command.len() {
            length @ ..SHARED_BYTES => small.split_to(length),
            _ => write.command.into(),
        };
        let responder = Responder::new(write.caller, &unfinished);
        (Proposal(command), Some(responder))
    });
    // After an error, the responders are dropped, which tells their callers.
    let _ = raft.write_many(writes).await;
    end.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_can_be_withdrawn_until_it_is_part_of_a_batch() {
        let queue = Queue::default();
        let push = |bytes| queue.push(Waiting::unanswered(vec![0; bytes]));
        let pushed = [BATCH_BYTES, 1, 2, 3].map(push);
        assert_eq!(pushed, [(1, true), (2, false), (3, false), (4, false)]);
        let take = || Vec::from_iter(queue.take(false).iter().map(|it| it.command.len()));
        assert_eq!(take(), [BATCH_BYTES]);
        assert_eq!([1, 3].map(|it| queue.withdraw(it)), [false, true]);
        assert_eq!((queue.len(), take()), (2, vec![1, 3]));
    }

    #[test]
    fn the_write_that_makes_a_batch_large_rings_the_bell() {
        let queue = Queue::default();
        let rings = |bytes| queue.push(Waiting::unanswered(vec![0; bytes])).1;
        assert_eq!(
            [1, LARGE_BYTES - 2, 1, 1].map(rings),
            [true, false, true, false]
        );

        assert!(queue.is_large() && queue.withdraw(2) && !queue.is_large());
        assert!(rings(LARGE_BYTES));
        queue.take(false);
        assert!(!queue.is_large());
    }
}
