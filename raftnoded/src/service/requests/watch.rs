//! Watches. Each member can serve them: from its memory, or else from the history of the namespace.
//!
//! A watch is a long poll. The request has a [`Cursor`], and the reply has the next events and the cursor after them.
//! The member keeps nothing between two requests, so the client can continue on any other member.
//!
//! Events have two sources. The [`Hub`] has the recent ones in memory. If it no longer has those at the cursor, it
//! returns [`Compacted`], and the watch reads the history instead. Only if that lacks them too does the client get
//! [`Error::Compacted`]. An event without a value that the watcher wants, for example after an erasure, counts as
//! missing. So a watch never skips a change silently.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    Error,
    types::{Cursor, MAX_WATCH_WAIT, WatchReply, WatchRequest},
};
use raftnoded_state::{
    hub::{Bounds, Compacted, Found, Hub, Selection},
    state_machine::{self, Event, KeyRange, Sieve},
};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::bitmap_events::join_bitmaps;
use crate::service::{
    access::{need::Need, permit::Permits},
    budget::Budget,
    context::{call::Call, internal, lifecycle::Lifecycle, replica::Replica},
    fitness::{Dismissal, Fitness, Stay, Unfit},
    limits::check_range,
};

/// The limits of a reply.
pub(crate) const BOUNDS: Bounds = Bounds {
    events: 1000,
    bytes: 1 << 20,
};

/// How often a waiting watch checks its rights.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before a watch tries again, after a large change has kept it from reading the history.
const LOCKED_PAUSE: Duration = Duration::from_millis(20);

/// The request of a watcher, in any protocol.
pub(crate) trait Watched: Clone + Send + Sync + 'static {
    /// How many bytes of events it reads from a history at a time.
    const HISTORY_PAGE: usize;

    /// Returns the namespace and the keys that it watches.
    fn selection(&self) -> Selection<'_>;

    /// Returns the parts of the history that may have its events, so that a read can skip the rest. With `None`, it
    /// skips nothing.
    fn sieve(&self) -> Option<&Sieve> {
        None
    }

    /// Returns whether an event no longer has a value that the watcher wants.
    fn lacks_values(&self, event: &Event) -> bool;

    /// Removes erased values from the events that the hub has found, and returns the events.
    ///
    /// If an event then lacks a value that the watcher wants, the result is [`Compacted`] up to the last such event. So it
    /// is for the events before a move, because only the history knows whether the `user` may still get their values.
    fn usable(
        &self,
        hub: &Hub,
        user: u64,
        found: Result<Found, Compacted>,
    ) -> Result<Found, Compacted> {
        let namespace = self.selection().namespace;
        let found = hub.erasures().hide(namespace, found?);

        let mut last_move = 0;
        if user != 0 && !found.events.is_empty() {
            last_move = hub.erasures().last_move(namespace);
        }
        let is_missing = |event: &&Event| event.revision <= last_move || self.lacks_values(event);

        match found.events.iter().rfind(is_missing) {
            Some(last) => Err(Compacted {
                oldest: last.revision + 1,
            }),
            None => Ok(found),
        }
    }
}

impl Watched for WatchRequest {
    const HISTORY_PAGE: usize = BOUNDS.bytes;

    fn selection(&self) -> Selection<'_> {
        Selection {
            namespace: &self.namespace,
            keys: KeyRange::from(&self.target),
        }
    }

    fn lacks_values(&self, event: &Event) -> bool {
        !self.keys_only && (event.lacks_value() || (self.previous && event.lacks_previous()))
    }
}

/// Returns a result without events, which leaves a watch at its cursor.
pub(super) fn nothing_after(cursor: Cursor) -> Found {
    Found {
        events: Vec::new(),
        next: cursor,
    }
}

/// Checks the names in a watch.
pub(crate) fn check_watch(request: &WatchRequest) -> Result<(), Error> {
    let selection = request.selection();
    check_range(selection.namespace, selection.keys)
}

/// Serves watches.
pub(crate) struct Watcher {
    lifecycle: Arc<Lifecycle>,
    replica: Arc<Replica>,
    budget: Arc<Budget>,
    fitness: Arc<Fitness>,
    permits: Arc<Permits>,
    /// Counts the watches of all protocols.
    running: TaskTracker,
}

impl Watcher {
    pub(crate) fn new(
        lifecycle: &Arc<Lifecycle>,
        replica: &Arc<Replica>,
        budget: &Arc<Budget>,
        fitness: &Arc<Fitness>,
        permits: &Arc<Permits>,
        running: &TaskTracker,
    ) -> Arc<Self> {
        Arc::new(Self {
            lifecycle: Arc::clone(lifecycle),
            replica: Arc::clone(replica),
            budget: Arc::clone(budget),
            fitness: Arc::clone(fitness),
            permits: Arc::clone(permits),
            running: running.clone(),
        })
    }

    /// Counts a watch as running until the returned token is dropped.
    pub(crate) fn count_watch(&self) -> TaskTrackerToken {
        self.running.token()
    }

    /// Waits for the next events after a cursor. See [`Data::watch`](common::protocol::Data::watch).
    pub(crate) async fn watch(
        &self,
        call: &Call,
        request: WatchRequest,
    ) -> Result<WatchReply, Error> {
        // A member that stops accepts no new watch. But it does not wait for running ones, so keep no token.
        drop(self.lifecycle.begin_request()?);
        check_watch(&request)?;

        let selection = request.selection();
        let need = || Need::Keys(selection.namespace, &selection.keys);
        let mut permit = self.permits.permit(call.sender, need()).await?;

        // Reply at `until` at the latest, even without events.
        let wait = request.max_wait.min(MAX_WATCH_WAIT);
        let until = call.reply_deadline().min(Instant::now() + wait);
        let _counted = self.count_watch();

        // `fitness` ends a wait early if this member is unfit to keep clients. It needs no deadline, because each poll
        // of the hub has one.
        let stay = Stay::until(None);

        let replica = &*self.replica;
        let mut from = request.from;
        loop {
            // Wait for events in the hub. Each wait is short, so that a watch without events notices a lost right, too.
            let next_check = until.min(Instant::now() + CHECK_INTERVAL);
            let polling = replica.hub.poll(&selection, from, BOUNDS, next_check);
            let found = match self.fitness.wait(stay, polling).await {
                // The event of a bitmap has only the bytes that changed, so compute its whole value.
                Ok(Ok(found)) => join_bitmaps(replica, &self.budget, &request, from, found).await?,
                // The hub no longer has the events at the cursor.
                Ok(compacted) => compacted,
                Err(Dismissal::Unfit(Unfit::Stopping)) => return Err(Error::ShuttingDown),
                // The member is unfit for another reason. The reply below says so with `in_contact`.
                Err(_) => Ok(nothing_after(from)),
            };

            // Fall back on the history if the hub no longer has the events, or their values.
            let user = permit.author().user;
            let found = match request.usable(&replica.hub, user, found) {
                Ok(found) => found,
                Err(compacted) => self.read_events(&request, user, from, compacted).await?,
            };
            from = found.next;

            // Check the rights again after the read, so that the client gets no event from after it has lost them.
            while !permit.is_current(replica).await {
                permit = self.permits.permit(call.sender, need()).await?;
            }

            // An unfit member replies even without events, so that the client can ask another one.
            let in_contact = self.fitness.unfit().is_none();
            if !found.events.is_empty() || !in_contact || Instant::now() >= until {
                let decode = |event: &Event| event.read(request.previous, request.keys_only);
                let events: Result<_, _> = found.events.iter().map(decode).collect();
                return Ok(WatchReply {
                    events: events.map_err(internal)?,
                    next: from,
                    in_contact,
                });
            }
        }
    }

    /// Reads events from the history of the namespace, because the hub has only those from `oldest_in_hub` on.
    pub(crate) async fn read_events<W: Watched>(
        &self,
        request: &W,
        user: u64,
        from: Cursor,
        Compacted {
            oldest: oldest_in_hub,
        }: Compacted,
    ) -> Result<Found, Error> {
        let reading = self.budget.scans.run(|| {
            let view = self.replica.engine.snapshot();
            let request = request.clone();
            move || {
                let Selection { namespace, keys } = request.selection();
                state_machine::events(
                    &*view,
                    namespace,
                    keys,
                    from,
                    request.sieve(),
                    user,
                    W::HISTORY_PAGE,
                )
            }
        });

        // Each event comes with the cursor after it. If the history lacks the events, too, the error names the oldest
        // revision that either the hub or the history has.
        let compacted = |oldest_in_history: u64| Error::Compacted {
            oldest: oldest_in_hub.min(oldest_in_history),
        };
        let (mut events, mut next) = match reading.await?.map_err(Error::from) {
            Ok(found) => found,
            // The error names the oldest state that can be read. The history has only the changes after that state.
            Err(Error::RevisionUnavailable { oldest, .. }) => return Err(compacted(oldest + 1)),
            Err(Error::Locked { .. }) => {
                // A large change is running. Return no events, so that the watch tries again.
                tokio::time::sleep(LOCKED_PAUSE).await;
                (Vec::new(), from)
            }
            // There is no history to read, so only the hub has events.
            Err(Error::NoHistory { .. } | Error::Rejected(_)) => {
                return Err(compacted(oldest_in_hub));
            }
            Err(error) => return Err(error),
        };

        // A watch never skips an event. So return those before the first that lacks a value, and let the next
        // request start at that one. A request that starts there fails.
        let first_gap = events
            .iter()
            .position(|(event, _)| request.lacks_values(event));
        if let Some(gap) = first_gap {
            let Some((_, before_gap)) = events[..gap].last() else {
                let (incomplete, _) = &events[gap];
                return Err(Error::Compacted {
                    oldest: incomplete.revision + 1,
                });
            };
            next = *before_gap;
            events.truncate(gap);
        }

        let events = events.into_iter().map(|(event, _)| event).collect();
        Ok(Found { events, next })
    }
}
