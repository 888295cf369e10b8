//! The running requests of one connection.
//!
//! They share the task of the connection, and one timer for their deadlines. A task, a timer and a channel for each
//! would be a fifth of the work of a small request.
//!
//! Each request has a [`Slot`] with a separate waker. That waker notes the index of the slot, and wakes the task. So
//! [`Running::poll`] polls only the requests that can continue.
//!
//! A request has two times. At its *deadline*, it is dropped without a reply. At its *alarm*, it is only polled again.
//! A request sets its alarm by waiting for [`deadline::passed`], which thereby needs no separate timer.
//!
//! # Invariants
//!
//! - A slot is either free, or has the request whose id maps to it.
//! - A request ends only in [`Running::cancel`], whether it has replied, panicked, expired or was cancelled.
//! - The timer is due no later than the deadline and the alarm of each waiting request.
//! - A waker may outlive its request. A late wake-up then polls the next request in that slot, which is harmless.

use std::{
    collections::{VecDeque, hash_map::Entry},
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    time::Instant,
};

use foldhash::HashMap;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use raftnoded_base::process::deadline;
use tokio::{
    task::coop::has_budget_remaining,
    time::{Sleep, sleep_until},
};

/// The first this many slots keep the allocation of a finished future for their next request. [`Running::expire`] frees
/// the allocations that are unused when the timer is due.
const REUSED: usize = 32;

/// The indexes of the slots whose requests can continue.
#[derive(Default)]
struct Woken {
    indexes: Mutex<Vec<usize>>,
    /// Wakes the task of the connection.
    task: AtomicWaker,
}

/// Wakes the request in one slot.
struct SlotWaker {
    index: usize,
    woken: Arc<Woken>,
}

impl Wake for SlotWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.indexes.lock().push(self.index);
        self.woken.task.wake();
    }
}

/// Holds one request at a time.
struct Slot<F> {
    /// The id and the deadline of its request. A free slot has none.
    request: Option<(u64, Instant)>,
    /// When the request wants to stop waiting, so that it can still reply with a reason.
    alarm: Option<Instant>,
    /// The outer option says whether the slot has an allocation, and the inner one whether a future is in it.
    future: Option<Pin<Box<Option<F>>>>,
    waker: Waker,
}

/// The requests without a reply, and the replies that are not sent yet.
pub(super) struct Running<F: Future> {
    slots: Vec<Slot<F>>,
    /// The indexes of the slots without a request.
    free: Vec<usize>,
    /// The index of the slot of each request, by its id.
    by_id: HashMap<u64, usize>,
    woken: Arc<Woken>,
    /// The indexes that were taken from `woken`, and not polled yet. The next one is at the end.
    to_resume: Vec<usize>,
    /// The shared timer. It may be due too early, because a request that ends does not move it.
    timer: Option<Pin<Box<Sleep>>>,
    /// The results of finished requests, with their ids.
    replies: VecDeque<(u64, F::Output)>,
}

impl<F: Future> Running<F> {
    pub(super) fn new() -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            by_id: HashMap::default(),
            woken: Arc::default(),
            to_resume: Vec::new(),
            timer: None,
            replies: VecDeque::new(),
        }
    }

    /// Returns the number of requests whose replies were not taken.
    pub(super) fn len(&self) -> usize {
        self.by_id.len() + self.replies.len()
    }

    pub(super) fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }

    /// Takes a reply, with the id of its request.
    pub(super) fn take_reply(&mut self) -> Option<(u64, F::Output)> {
        self.replies.pop_front()
    }

    /// Runs a request until it must wait. It ignores one with the id of a running request.
    #[inline]
    pub(super) fn start(&mut self, id: u64, deadline: Instant, request: impl FnOnce() -> F) {
        let Some(index) = self.occupy(id, deadline) else {
            return;
        };

        // Build the future in the allocation of the previous request, if the slot has kept it.
        match &mut self.slots[index].future {
            Some(reused) => reused.set(Some(request())),
            unallocated => *unallocated = Some(Box::pin(Some(request()))),
        }
        self.resume(index);
    }

    /// Finds a slot for a request, and returns its index. Returns `None` if the id is in use.
    fn occupy(&mut self, id: u64, deadline: Instant) -> Option<usize> {
        let Entry::Vacant(vacant) = self.by_id.entry(id) else {
            return None;
        };

        // Take a free slot, or else add one.
        let index = self.free.pop().unwrap_or(self.slots.len());
        vacant.insert(index);
        if index == self.slots.len() {
            let woken = Arc::clone(&self.woken);
            self.slots.push(Slot {
                request: None,
                alarm: None,
                future: None,
                waker: Arc::new(SlotWaker { index, woken }).into(),
            });
        }

        let slot = &mut self.slots[index];
        debug_assert!(slot.request.is_none(), "a free slot has a request");
        slot.request = Some((id, deadline));
        Some(index)
    }

    /// Makes the timer due no later than `at`.
    fn wake_by(&mut self, at: Instant) {
        let timer = self.timer.as_ref();
        if timer.is_none_or(|timer| at < timer.deadline().into_std()) {
            self.timer = Some(Box::pin(sleep_until(at.into())));
            // The timer starts only when it is polled, so ask for another poll.
            self.woken.task.wake();
        }
    }

    /// Drops the future of a request, and frees its slot. A reply that the request has already given stays queued.
    pub(super) fn cancel(&mut self, id: u64) {
        let Some(index) = self.by_id.remove(&id) else {
            return;
        };

        let slot = &mut self.slots[index];
        debug_assert!(
            slot.request.is_some_and(|(own, _)| own == id),
            "an id maps to the slot of another request"
        );
        slot.request = None;
        slot.alarm = None;

        // Drop the future. Only the first slots keep its allocation.
        match &mut slot.future {
            Some(future) if index < REUSED => future.set(None),
            future => *future = None,
        }
        self.free.push(index);
    }

    /// Polls the request in a slot, if there is one. Frees the slot when the request has its reply.
    fn resume(&mut self, index: usize) {
        let Some(Slot {
            request: Some((id, request_deadline)),
            alarm,
            future: Some(future),
            waker,
        }) = self.slots.get_mut(index)
        else {
            return;
        };
        let (id, request_deadline) = (*id, *request_deadline);

        // The closure returns whether the request still waits.
        let replies = &mut self.replies;
        let mut poll = || {
            let Some(future) = future.as_mut().as_pin_mut() else {
                return false;
            };
            match future.poll(&mut Context::from_waker(waker)) {
                Poll::Ready(reply) => {
                    replies.push_back((id, reply));
                    false
                }
                Poll::Pending => true,
            }
        };

        // Catch a panic, because a bug in one request must not end the others. That request gets no reply.
        // `hosting` also returns the earliest time for which the request waits in `deadline::passed`.
        let (is_waiting, next_alarm) =
            deadline::hosting(waker, || catch_unwind(AssertUnwindSafe(&mut poll)));
        *alarm = next_alarm;

        match is_waiting {
            Ok(true) => {
                let wake_at = next_alarm.map_or(request_deadline, |at| at.min(request_deadline));
                self.wake_by(wake_at);
            }
            // The request has replied or panicked.
            Ok(false) | Err(_) => self.cancel(id),
        }
    }

    /// Continues the requests that were woken, and drops those whose deadline has passed.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) {
        self.woken.task.register(context.waker());

        // Take the woken slots, unless some are left from the last poll.
        if self.to_resume.is_empty() {
            std::mem::swap(&mut self.to_resume, &mut self.woken.indexes.lock());
            self.to_resume.reverse();
        } else {
            // Others may have been woken since, so come back for them.
            context.waker().wake_by_ref();
        }

        // Poll them until the task has used up its cooperative budget. After that, tokio would only make each request
        // wait again, so leave the rest to the next poll.
        while has_budget_remaining()
            && let Some(index) = self.to_resume.pop()
        {
            self.resume(index);
        }
        if !self.to_resume.is_empty() {
            context.waker().wake_by_ref();
        }

        // Handle the timer. `expire` replaces it, and the new one must be polled too, or it would not wake the task.
        while let Some(timer) = &mut self.timer
            && timer.as_mut().poll(context).is_ready()
        {
            let fired_at = timer.deadline().into_std();
            self.expire(fired_at.max(Instant::now()));
        }
    }

    /// Continues the requests whose alarm is due, and drops those whose deadline has passed. Frees the memory that the
    /// others do not need.
    fn expire(&mut self, now: Instant) {
        for index in 0..self.slots.len() {
            if self.slots[index].alarm.is_some_and(|alarm| alarm <= now) {
                self.resume(index);
            }

            // Keep a request that has time left. All other slots end up free, and without an allocation.
            match self.slots[index].request {
                Some((_, deadline)) if deadline > now => continue,
                Some((id, _)) => self.cancel(id),
                None => {}
            }
            self.slots[index].future = None;
        }

        // Set the timer for the next deadline or alarm.
        let deadlines = self
            .slots
            .iter()
            .filter_map(|slot| slot.request.map(|(_, deadline)| deadline));
        let alarms = self.slots.iter().filter_map(|slot| slot.alarm);
        let next = deadlines.chain(alarms).min();
        self.timer = next.map(|at| Box::pin(sleep_until(at.into())));

        // Free the memory that a burst of requests has left.
        self.replies.shrink_to_fit();
        if self.by_id.is_empty() {
            (self.slots, self.free, self.by_id) = Default::default();
        }
    }

    /// Waits for other work of the connection. The requests continue, because they may hold what others need.
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            let done = work.as_mut().poll(context);
            if done.is_pending() {
                self.poll(context);
            }
            done
        })
        .await
    }
}
