//! The state that all members share: time, random numbers, future events and the trace.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rand::{SeedableRng, rngs::StdRng};
use tokio::{sync::Notify, time::Instant};

use super::{
    clients::Answer,
    faults::Repair,
    invariants::Invariants,
    network::{Links, Message, Returned},
    plan::Plan,
    trace::Trace,
};

pub(super) enum Event {
    /// A request arrives at a member.
    Deliver(Message),
    /// A reply arrives at the sender of the request.
    Return(Returned),
    /// A sync ends.
    Synced {
        /// The member whose disk it is.
        node: u64,
        /// The number of the process that opened the disk.
        opened: u64,
    },
    /// A client takes a step.
    Client(usize),
    /// A client gets a reply.
    Answer(usize, Answer),
    /// The client of a timed run takes a step.
    Timer,
    /// A fault begins.
    Fault,
    /// A fault ends.
    Repair(Repair),
}

pub(super) struct World {
    inner: Mutex<Inner>,
    /// Notified when an event is scheduled.
    pub(super) scheduled: Notify,
    start: Instant,
}

pub(super) struct Inner {
    pub(super) plan: Plan,
    pub(super) rng: StdRng,
    pub(super) invariants: Invariants,
    pub(super) trace: Trace,
    pub(super) links: Links,
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    start: Instant,
}

impl World {
    /// Creates a world in a runtime whose clock is paused.
    pub(super) fn new(plan: Plan) -> Arc<Self> {
        let start = Instant::now();
        Arc::new(Self {
            inner: Mutex::new(Inner {
                rng: StdRng::seed_from_u64(plan.seed),
                invariants: Invariants::default(),
                trace: Trace::new(plan.whole_trace),
                links: Links::default(),
                events: BTreeMap::new(),
                scheduled: 0,
                start,
                plan,
            }),
            scheduled: Notify::new(),
            start,
        })
    }

    /// Gives access to the state. Calls must not be nested.
    pub(super) fn with<T>(&self, act: impl FnOnce(&mut Inner) -> T) -> T {
        let mut inner = self.inner.lock();
        let before = inner.scheduled;
        let result = act(&mut inner);
        if inner.scheduled != before {
            self.scheduled.notify_one();
        }
        result
    }

    /// Converts milliseconds since the start.
    pub(super) fn moment(&self, at: u64) -> Instant {
        self.start + Duration::from_millis(at)
    }
}

impl Inner {
    /// Returns the milliseconds since the start.
    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Adds a line to the trace.
    pub(super) fn note(&mut self, what: fmt::Arguments<'_>) {
        let now = self.now();
        self.trace.add(now, what);
    }

    /// Schedules an event after a delay in milliseconds.
    pub(super) fn schedule(&mut self, after: u64, event: Event) {
        self.schedule_at(self.now() + after, event);
    }

    /// Schedules an event after those that are due at the same time.
    pub(super) fn schedule_at(&mut self, at: u64, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    /// Returns when the next event is due.
    pub(super) fn next_at(&self) -> Option<u64> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    /// Returns the next event if it is due.
    pub(super) fn take_due(&mut self) -> Option<Event> {
        let now = self.now();
        let first = self.events.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }
}
