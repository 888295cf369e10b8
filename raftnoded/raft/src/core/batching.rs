//! Batches the writes of clients in front of openraft.
//!
//! While a batch is replicated and synced, the next one fills. So the batches grow with the load, and all writes in a
//! batch share the cost of one sync:
//!
//! ```text
//! writes arrive    a    b  c   d      e
//! batches          [a ----------][b c d ------][e ----------]
//! ```
//!
//! [`Batcher::propose_with`] puts a write into the [`Queue`], and waits for its answer. One task, the [`Proposer`], takes
//! batches from the queue, stamps them with the time, and passes them to openraft. The state machine answers each
//! [caller](crate::types::caller) directly.
//!
//! A write with several actions takes one log entry for each. Its [continuations](state_machine::continuations) follow
//! it in the same batch, and the last of them answers the caller.
//!
//! # Overlapping batches
//!
//! If the members are far apart, several batches [overlap](raftnoded_base::process::overlap). So do large batches, which
//! gain nothing from further waiting: the members then copy one while their disks sync another. The
//! [rehearsal](super::scripted) of a script needs the state after all earlier writes, so its batch waits for them.
//!
//! # Timeouts
//!
//! A write can be withdrawn until it is part of a batch. Then it certainly has no effect. This matters for a leader
//! without a majority. Its batches never end, and the writes behind them must not reach the log long after their clients
//! have given up. So no batch starts while another one is overdue.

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
use raftnoded_state::state_machine::{self, Class, Interpreter};
use tokio::sync::{mpsc, oneshot};

use super::scripted::Rehearsals;
use crate::{
    peer::{date::Date, leadership::Leadership, pipeline::OVERLAP_BYTES},
    space::free::FreeSpace,
    storage::{
        clock::{Clock, Stamp},
        machine::RaftHandle,
    },
    types::{
        Proposal,
        caller::{Answer, Caller, Responder, Room},
        errors::ProposeError,
    },
};

/// A batch takes no further write once it has this many log entries.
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

/// A write on its way to openraft.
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

    fn needs_rehearsal(&self) -> bool {
        self.interpreter.is_some()
    }
}

/// The writes that are not part of a batch yet.
#[derive(Default)]
struct Writes {
    /// The writes with their numbers, in ascending order. A withdrawn write leaves a gap, because a removal would move
    /// the others.
    slots: VecDeque<(u64, Option<Waiting>)>,
    /// The number of empty slots.
    gaps: usize,
    /// The size of the commands in the slots.
    bytes: usize,
    last_number: u64,
}

impl Writes {
    fn is_large(&self) -> bool {
        self.bytes >= LARGE_BYTES
    }

    fn starts_with_rehearsal(&self) -> bool {
        matches!(self.slots.front(), Some((_, Some(write))) if write.needs_rehearsal())
    }
}

/// The waiting writes, and the memory of all writes without an answer.
#[derive(Default)]
struct Queue {
    writes: Mutex<Writes>,
    bytes: Arc<AtomicUsize>,
}

impl Queue {
    /// Adds a write. Returns its number, and whether a batch may start because of it: the write is the first one, or it
    /// makes the batch large.
    fn push(&self, write: Waiting) -> (u64, bool) {
        let writes = &mut *self.writes.lock();
        let was_large = writes.is_large();

        writes.bytes += write.command.len();
        writes.last_number += 1;
        writes.slots.push_back((writes.last_number, Some(write)));

        let is_first = writes.slots.len() == 1;
        let has_become_large = !was_large && writes.is_large();
        (writes.last_number, is_first || has_become_large)
    }

    fn is_large(&self) -> bool {
        self.writes.lock().is_large()
    }

    /// Removes a write, unless it is part of a batch. Returns whether it was removed.
    fn withdraw(&self, number: u64) -> bool {
        let writes = &mut *self.writes.lock();
        let Ok(index) = writes
            .slots
            .binary_search_by_key(&number, |(number, _)| *number)
        else {
            return false;
        };
        let Some(write) = writes.slots[index].1.take() else {
            return false;
        };

        writes.bytes -= write.command.len();
        writes.gaps += 1;

        // A leader without a majority takes no batches, so the gaps would pile up. Remove them in bulk.
        if writes.gaps > writes.slots.len() / 2 {
            writes.slots.retain(|(_, write)| write.is_some());
            writes.gaps = 0;
        }
        true
    }

    fn len(&self) -> usize {
        let writes = self.writes.lock();
        writes.slots.len() - writes.gaps
    }

    /// Takes the next batch. If it `overlaps` earlier batches, it ends before the first write that needs a rehearsal.
    fn take(&self, overlaps: bool) -> Vec<Waiting> {
        let writes = &mut *self.writes.lock();
        let mut batch = Vec::with_capacity(writes.slots.len().min(MAX_BATCH));
        let mut bytes = 0;

        let mut entries = 0;

        while entries < MAX_BATCH && bytes < BATCH_BYTES {
            if overlaps && writes.starts_with_rehearsal() {
                break;
            }

            match writes.slots.pop_front() {
                Some((_, Some(write))) => {
                    bytes += write.command.len();
                    entries += 1 + state_machine::continuations(&write.command);
                    batch.push(write);
                }
                Some((_, None)) => writes.gaps -= 1,
                None => break,
            }
        }

        // Free the memory that a burst of writes has left behind.
        writes
            .slots
            .shrink_to(MAX_BATCH.max(2 * writes.slots.len()));
        writes.bytes -= bytes;

        debug_assert!(
            !writes.slots.is_empty() || (writes.gaps == 0 && writes.bytes == 0),
            "an empty queue must count no gaps and no bytes"
        );
        batch
    }
}

/// The answer to a write whose caller no longer waits. A closed channel means [`ProposeError::abandoned`].
pub type LateAnswer = oneshot::Receiver<Answer>;

/// A write whose caller waits. Dropping it withdraws the write, or else passes its answer on.
struct Queued<'a, F: FnOnce(LateAnswer)> {
    /// The receiver of the answer, and the function that takes it over if the caller gives up. `None` after the wait.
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
        let queue = Arc::<Queue>::default();
        let (bell, rung) = mpsc::channel(1);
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

    /// Like [`propose`](Self::propose). If the wait ends while the command is in a batch, `late` gets the receiver of
    /// its answer.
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

        // Reserve memory until the write is answered. A write counts for at most three quarters of the limit. Otherwise
        // a large value would need an empty queue, which a busy leader never has.
        let bytes = (command.len() * COPIES + OVERHEAD).min(self.max_bytes / 4 * 3);
        let room = Room::take(&self.queue.bytes, bytes, self.max_bytes);
        if room.is_none() {
            return Err(ProposeError::Overloaded);
        }

        // Queue the write, and wake the proposer. If the bell is full, it has been rung already.
        let (answer, reply) = oneshot::channel();
        let (number, may_start) = self.queue.push(Waiting {
            command,
            interpreter,
            caller: Caller { answer, room },
        });
        if may_start {
            let _ = self.bell.try_send(());
        }

        // Wait for the answer. `queued` also gives up if this future is dropped.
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
            () = deadline::passed(until) => {
                // A withdrawn write has no effect. One that is in a batch may still be committed.
                let is_withdrawn = queued.give_up();
                if is_withdrawn {
                    Err(ProposeError::NoQuorum)
                } else {
                    let reason = "no majority has confirmed it in time".to_owned();
                    Err(ProposeError::Unknown { reason })
                }
            }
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

/// A batch that openraft has, and that has not ended.
struct Started {
    at: tokio::time::Instant,
    bytes: usize,
}

impl Proposer {
    /// Proposes batches until the last [`Batcher`] is dropped.
    async fn run(self, mut rung: mpsc::Receiver<()>) {
        // Both have one item for each batch in progress, oldest first.
        let mut ends = FuturesOrdered::new();
        let mut started = VecDeque::new();

        let mut last_batch_len = 0;
        // A batch may leave writes in the queue, and no bell rings for those.
        let mut may_have_more = false;

        loop {
            debug_assert_eq!(ends.len(), started.len(), "each batch must end once");

            // Wait until a batch ends, or until there may be writes and room for them. The bell also rings for a batch
            // that has become large, so listen to it whenever a large batch could start.
            let assume_large = true;
            let has_room = self.has_room(&started, assume_large);
            tokio::select! {
                biased;
                Some(()) = ends.next() => {
                    started.pop_front();
                }
                () = async {}, if has_room && may_have_more => {}
                rang = rung.recv(), if has_room => if rang.is_none() {
                    return ends.collect().await;
                },
            }
            may_have_more = false;

            // While other batches are in progress, start one only if its real size justifies that.
            let overlaps = !started.is_empty();
            if overlaps
                && (self.queue.len() == 0 || !self.has_room(&started, self.queue.is_large()))
            {
                continue;
            }

            // The stamps need the date. Then let the batch grow while writes keep arriving.
            self.date.known().await;
            gather(last_batch_len, || self.queue.len(), MAX_BATCH).await;

            // The entry that records a jump of the date depends on the state, so it waits for all earlier batches.
            if overlaps && self.date.has_jumped() {
                continue;
            }

            let batch = self.queue.take(overlaps);
            if batch.is_empty() {
                continue;
            }
            last_batch_len = batch.len();
            may_have_more = true;

            let batch = self.prepare(batch, overlaps).await;
            if !batch.is_empty() {
                let bytes = batch.iter().map(|write| write.command.len()).sum();
                let at = tokio::time::Instant::now();
                started.push_back(Started { at, bytes });
                ends.push_back(propose_batch(&self.raft, batch).await);
            }
        }
    }

    /// Returns whether another batch may start beside those that have `started`.
    fn has_room(&self, started: &VecDeque<Started>, is_large: bool) -> bool {
        let Some(oldest) = started.front() else {
            return true;
        };

        // A large batch gains nothing from waiting. A small one overlaps only to hide the distance between the members.
        let bytes: usize = started.iter().map(|batch| batch.bytes).sum();
        let is_worth_it = match is_large {
            true => bytes < BATCH_BYTES,
            false => started.len() < self.leadership.overlap() && bytes < OVERLAP_BYTES,
        };

        // An overdue batch may mean that the majority is lost. Later writes then stay where they can be withdrawn.
        let is_overdue = oldest.at.elapsed() >= self.leadership.round_trip() + OVERDUE;
        is_worth_it && !is_overdue && self.date.is_known()
    }

    /// Stamps and rehearses a batch. The writes that are refused get their answers.
    async fn prepare(&self, mut batch: Vec<Waiting>, overlaps: bool) -> Vec<Waiting> {
        let Stamp {
            clock: now,
            follows_pause,
        } = match self.now(overlaps).await {
            Ok(stamp) => stamp,
            Err(error) => {
                for write in batch {
                    write.caller.answer(Err(error.clone()));
                }
                return Vec::new();
            }
        };

        // The log must record an outage, or a jump of the date, before the first write with the new date.
        let (date, certainty) = self.date.with_certainty();
        let has_jumped = self.date.has_jumped();
        let may_be_outage = follows_pause && !has_jumped;
        if let Some(reckoning) = self
            .clock
            .due_reckoning((now, date), certainty, may_be_outage)
        {
            batch.insert(0, Waiting::unanswered(reckoning.encode()));
        }
        if has_jumped && let Some(jump) = self.clock.due_jump(now, date) {
            batch.insert(0, Waiting::unanswered(jump.encode()));
        }

        stamp(&mut batch, now, date);
        rehearse(&self.rehearsals, &mut batch).await;
        batch
    }

    /// Returns the time for a batch, or the reason why it must not start.
    async fn now(&self, overlaps: bool) -> Result<Stamp, ProposeError> {
        // A stopped openraft would drop the writes, and their callers could not know that they had no effect.
        if self.raft.metrics().borrow_watched().running_state.is_err() {
            return Err(ProposeError::Stopped);
        }

        // Check the space again, because the disk may have filled up while the writes waited.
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
    let Some(last_script) = batch.iter().rposition(Waiting::needs_rehearsal) else {
        return;
    };

    // A script must see the effects of the writes before it, so those are rehearsed, too.
    let scripted: Vec<bool> = batch.iter().map(Waiting::needs_rehearsal).collect();
    let drafts = batch[..=last_script]
        .iter_mut()
        .map(|write| (write.command.clone(), write.interpreter.take()));
    let mut entries = rehearsals.run(drafts.collect()).await.map(Vec::into_iter);

    // The results belong to the writes with scripts, in order.
    for (mut write, has_scripts) in mem::take(batch).into_iter().zip(scripted) {
        if has_scripts {
            let rehearsed = match &mut entries {
                Ok(entries) => entries.next().expect("a result for each script"),
                Err(error) => {
                    write.caller.answer(Err(error.clone()));
                    continue;
                }
            };

            match rehearsed {
                Ok(entry) => write.command = entry,
                Err(refusal) => {
                    write.caller.answer(Ok(Err(refusal)));
                    continue;
                }
            }
        }
        batch.push(write);
    }
}

/// Passes a batch to openraft, which keeps the order. Returns a future that waits until the batch has ended.
async fn propose_batch(raft: &RaftHandle, batch: Vec<Waiting>) -> impl Future<Output = ()> {
    debug_assert!(
        !batch.iter().any(Waiting::needs_rehearsal),
        "a script must be rehearsed before it reaches the log"
    );

    // Copy the small commands into one allocation. Each of them takes its part below, in the same order.
    let commands = batch.iter().map(|write| &write.command[..]);
    let small: Vec<_> = commands
        .filter(|command| command.len() < SHARED_BYTES)
        .collect();
    let mut shared = Bytes::from(small.concat());

    // Each responder holds the sender, so `end` completes when the last write is answered or dropped.
    let (unfinished, end) = oneshot::channel();
    let unfinished = Arc::new(unfinished);

    let mut entries = Vec::with_capacity(batch.len());
    for write in batch {
        let count = state_machine::continuations(&write.command);
        let mut command = match write.command.len() {
            length @ ..SHARED_BYTES => shared.split_to(length),
            _ => write.command.into(),
        };

        if count > 0 {
            let continuation = Bytes::from(state_machine::continuation_of(&command));
            entries.push((Proposal(mem::replace(&mut command, continuation)), None));
            entries.extend((1..count).map(|_| (Proposal(command.clone()), None)));
        }
        let responder = Responder::new(write.caller, &unfinished);
        entries.push((Proposal(command), Some(responder)));
    }
    assert!(shared.is_empty(), "each entry must have its own bytes");

    // An error needs no handling: the responders are dropped, which wakes their callers.
    let _ = raft.write_many(entries).await;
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
