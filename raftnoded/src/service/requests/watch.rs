//! Watches. Each member can serve them: from its memory, or else from the history of the namespace.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Error,
    types::{CollectionKind, Cursor, MAX_WATCH_WAIT, WatchReply, WatchRequest},
};
use raftnoded_state::{
    hub::{Bounds, Compacted, Found, Hub, Selection},
    state_machine::{self, Event, KeyRange, Sieve},
};

use crate::service::{
    Call, Dismissal, Replica, Service, Stay, Unfit, access::Need, internal, limits::check_range,
};

/// The limits of a reply.
pub(crate) const BOUNDS: Bounds = Bounds {
    events: 1000,
    bytes: 1 << 20,
};

/// How often a waiting watch checks its rights.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often a watch that reads a history checks whether a large change is complete.
const LOCKED_PAUSE: Duration = Duration::from_millis(20);

/// The request of a watcher, in any protocol.
pub(crate) trait Watched: Clone + Send + Sync + 'static {
    /// The size of the events that it reads from a history at a time.
    const HISTORY_PAGE: usize;

    fn selection(&self) -> Selection<'_>;

    /// Returns where a history has its events, if it knows that.
    fn sieve(&self) -> Option<&Sieve> {
        None
    }

    /// Whether an event no longer has a value that the watcher wants.
    fn lacks_values(&self, event: &Event) -> bool;

    /// Returns the events of the hub without erased values, unless the watcher needs those.
    fn usable(&self, hub: &Hub, found: Result<Found, Compacted>) -> Result<Found, Compacted> {
        let found = hub.erasures().hide(self.selection().namespace, found?);
        match found.events.iter().rfind(|it| self.lacks_values(it)) {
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

impl Service {
    /// Returns the hub once it has every change that was acknowledged before the call.
    pub(crate) async fn current_hub(&self) -> Result<&Hub, Error> {
        self.catch_up().await?;
        let replica = self.replica()?;
        let applied = replica.consensus.applied();
        // Events are published right after their entry is applied.
        while replica.hub.published() < applied {
            drop(self.lifecycle.begin_request()?);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(&replica.hub)
    }

    /// Returns the hub as it is.
    pub(crate) fn hub(&self) -> Result<&Hub, Error> {
        Ok(&self.replica()?.hub)
    }

    /// Returns the length of a collection in the state of this member, or 0 for any other key. It checks no rights.
    pub(crate) fn stale_length(&self, namespace: &str, key: &Bytes, kind: CollectionKind) -> u64 {
        let length = |replica: &Arc<Replica>| {
            state_machine::length(&*replica.engine, namespace, key, kind).ok()
        };
        self.lifecycle.joined().and_then(length).unwrap_or(0)
    }

    /// Returns about how many items a group has yet to deliver in the state of this member, or `None` if there is no
    /// such group. It checks no rights.
    pub(crate) fn stale_backlog(&self, namespace: &str, key: &[u8], group: &[u8]) -> Option<u64> {
        state_machine::backlog(&*self.lifecycle.joined()?.engine, namespace, key, group).ok()?
    }

    /// See [`Data::watch`](common::api::Data::watch).
    ///
    /// # Errors
    /// [`Error`]
    pub async fn watch(&self, call: &Call, request: WatchRequest) -> Result<WatchReply, Error> {
        // A member that stops ends the watch, and does not wait for it.
        drop(self.lifecycle.begin_request()?);
        let selection = request.selection();
        check_range(selection.namespace, selection.keys)?;
        let need = || Need::Keys(selection.namespace, &selection.keys);
        let mut permit = self.permit(call.sender, need()).await?;
        let wait = request.max_wait.min(MAX_WATCH_WAIT);
        let until = call.reply_deadline().min(Instant::now() + wait);
        let replica = self.replica()?;
        let mut from = request.from;
        let (_watching, stay) = (self.watches.token(), Stay::until(None));
        loop {
            let slice = until.min(Instant::now() + CHECK_INTERVAL);
            let polling = replica.hub.poll(&selection, from, BOUNDS, slice);
            let found = match self.fitness.wait(stay, polling).await {
                Ok(Ok(found)) => self.join_bitmaps(replica, &request, from, found).await?,
                Ok(compacted) => compacted,
                Err(Dismissal::Unfit(Unfit::Stopping)) => return Err(Error::ShuttingDown),
                Err(_) => Ok(Found {
                    events: Vec::new(),
                    next: from,
                }),
            };
            let found = match request.usable(&replica.hub, found) {
                Ok(found) => found,
                Err(compacted) => self.read_events(replica, &request, from, compacted).await?,
            };
            from = found.next;
            while !permit.is_current(replica).await {
                permit = self.permit(call.sender, need()).await?;
            }
            // The client then asks another member.
            let in_contact = self.fitness.unfit().is_none();
            if !found.events.is_empty() || !in_contact || Instant::now() >= until {
                let events = found.events.iter();
                return Ok(WatchReply {
                    events: events
                        .map(|event| event.read(request.previous, request.keys_only))
                        .collect::<Result<_, _>>()
                        .map_err(internal)?,
                    next: from,
                    in_contact,
                });
            }
        }
    }

    /// Reads events from the history of the namespace, because the hub has only those from `oldest` on.
    pub(crate) async fn read_events<W: Watched>(
        &self,
        replica: &Replica,
        request: &W,
        from: Cursor,
        Compacted { oldest }: Compacted,
    ) -> Result<Found, Error> {
        let reading = self.budget.scans.run(|| {
            let (view, request) = (replica.engine.snapshot(), request.clone());
            move || {
                let Selection { namespace, keys } = request.selection();
                state_machine::events(
                    &*view,
                    namespace,
                    keys,
                    from,
                    request.sieve(),
                    W::HISTORY_PAGE,
                )
            }
        });
        let compacted = |other: u64| Error::Compacted {
            oldest: oldest.min(other),
        };
        let (mut events, mut next) = match reading.await?.map_err(Error::from) {
            Ok(found) => found,
            Err(Error::RevisionUnavailable { oldest, .. }) => return Err(compacted(oldest + 1)),
            Err(Error::Locked { .. }) => {
                tokio::time::sleep(LOCKED_PAUSE).await;
                (Vec::new(), from)
            }
            Err(Error::NoHistory { .. } | Error::Rejected(_)) => return Err(compacted(oldest)),
            Err(error) => return Err(error),
        };
        if let Some(gap) = events
            .iter()
            .position(|(event, _)| request.lacks_values(event))
        {
            let Some((_, before)) = events[..gap].last() else {
                let oldest = events[gap].0.revision + 1;
                return Err(Error::Compacted { oldest });
            };
            next = *before;
            events.truncate(gap);
        }
        let events = events.into_iter().map(|(event, _)| event).collect();
        Ok(Found { events, next })
    }
}
