//! The running requests of one connection.
//!
//! They share the task of the connection, and one timer for their deadlines. A task, a timer and a channel for each
//! would be a fifth of the work of a small request.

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

/// This many places keep the memory of their futures for the next requests, until the timer is due.
const REUSED: usize = 32;

/// The places whose requests can continue.
#[derive(Default)]
struct Woken {
    places: Mutex<Vec<usize>>,
    task: AtomicWaker,
}

/// Wakes the request at one place.
struct Bell {
    place: usize,
    woken: Arc<Woken>,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.places.lock().push(self.place);
        self.woken.task.wake();
    }
}

/// A place for one request at a time.
struct Slot<F> {
    /// The id and the deadline of its request.
    request: Option<(u64, Instant)>,
    /// When the request wants to stop waiting, so that it can still reply with a reason.
    alarm: Option<Instant>,
    future: Option<Pin<Box<Option<F>>>>,
    waker: Waker,
}

/// The requests without a reply, and the replies that are not sent yet.
pub(super) struct Running<F: Future> {
    slots: Vec<Slot<F>>,
    free: Vec<usize>,
    places: HashMap<u64, usize>,
    woken: Arc<Woken>,
    /// The places that were taken from `woken`, last one first.
    due: Vec<usize>,
    /// No deadline or alarm is earlier.
    timer: Option<Pin<Box<Sleep>>>,
    replies: VecDeque<(u64, F::Output)>,
}

impl<F: Future> Running<F> {
    pub(super) fn new() -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            places: HashMap::default(),
            woken: Arc::default(),
            due: Vec::new(),
            timer: None,
            replies: VecDeque::new(),
        }
    }

    /// Returns the number of requests whose replies were not taken.
    pub(super) fn len(&self) -> usize {
        self.places.len() + self.replies.len()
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
        let Some(place) = self.occupy(id, deadline) else {
            return;
        };
        match &mut self.slots[place].future {
            Some(reused) => reused.set(Some(request())),
            none => *none = Some(Box::pin(Some(request()))),
        }
        self.resume(place);
    }

    fn occupy(&mut self, id: u64, deadline: Instant) -> Option<usize> {
        let Entry::Vacant(new) = self.places.entry(id) else {
            return None;
        };
        let place = *new.insert(self.free.pop().unwrap_or(self.slots.len()));
        if place == self.slots.len() {
            let woken = Arc::clone(&self.woken);
            self.slots.push(Slot {
                request: None,
                alarm: None,
                future: None,
                waker: Arc::new(Bell { place, woken }).into(),
            });
        }
        self.slots[place].request = Some((id, deadline));
        Some(place)
    }

    /// Makes the timer due no later than `at`.
    fn wake_by(&mut self, at: Instant) {
        let timer = self.timer.as_ref();
        if timer.is_none_or(|timer| at < timer.deadline().into_std()) {
            self.timer = Some(Box::pin(sleep_until(at.into())));
            // The timer starts when it is polled.
            self.woken.task.wake();
        }
    }

    /// Drops a request, if it runs.
    pub(super) fn cancel(&mut self, id: u64) {
        let Some(place) = self.places.remove(&id) else {
            return;
        };
        let slot = &mut self.slots[place];
        (slot.request, slot.alarm) = (None, None);
        match &mut slot.future {
            Some(future) if place < REUSED => future.set(None),
            future => *future = None,
        }
        self.free.push(place);
    }

    fn resume(&mut self, place: usize) {
        let Some(Slot {
            request: Some((id, end)),
            alarm,
            future: Some(future),
            waker,
        }) = self.slots.get_mut(place)
        else {
            return;
        };
        let (id, end, replies) = (*id, *end, &mut self.replies);
        let mut poll = || {
            let future = future.as_mut().as_pin_mut()?;
            match future.poll(&mut Context::from_waker(waker)) {
                Poll::Ready(reply) => replies.push_back((id, reply)),
                Poll::Pending => return Some(()),
            }
            None
        };
        // A bug in one request must not end the others.
        let (polled, due) = deadline::hosting(waker, || catch_unwind(AssertUnwindSafe(&mut poll)));
        *alarm = due;
        match polled {
            Ok(Some(())) => self.wake_by(due.map_or(end, |due| due.min(end))),
            Ok(None) | Err(_) => self.cancel(id),
        }
    }

    /// Continues the requests that were woken, and drops those whose deadline has passed.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) {
        self.woken.task.register(context.waker());
        if self.due.is_empty() {
            std::mem::swap(&mut self.due, &mut self.woken.places.lock());
            self.due.reverse();
        } else {
            // Others may have been woken since.
            context.waker().wake_by_ref();
        }
        // Without a budget, tokio would only make each of them wait again.
        while has_budget_remaining()
            && let Some(place) = self.due.pop()
        {
            self.resume(place);
        }
        if !self.due.is_empty() {
            context.waker().wake_by_ref();
        }
        while let Some(timer) = &mut self.timer
            && timer.as_mut().poll(context).is_ready()
        {
            let due = timer.deadline().into_std();
            self.expire(due.max(Instant::now()));
        }
    }

    /// Continues the requests whose alarm is due, and drops those whose deadline has passed. Frees the memory that the
    /// others do not need.
    fn expire(&mut self, now: Instant) {
        for place in 0..self.slots.len() {
            if self.slots[place].alarm.is_some_and(|alarm| alarm <= now) {
                self.resume(place);
            }
            match self.slots[place].request {
                Some((_, deadline)) if deadline > now => continue,
                Some((id, _)) => self.cancel(id),
                None => {}
            }
            self.slots[place].future = None;
        }
        let deadlines = self.slots.iter().filter_map(|it| Some(it.request?.1));
        let alarms = self.slots.iter().filter_map(|it| it.alarm);
        let next = deadlines.chain(alarms).min();
        self.timer = next.map(|it| Box::pin(sleep_until(it.into())));
        self.replies.shrink_to_fit();
        if self.places.is_empty() {
            (self.slots, self.free, self.places) = Default::default();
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
