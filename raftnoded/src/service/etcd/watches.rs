//! The watches of one stream.
//!
//! They work in rounds. A round notes the published revision, its *target*. It then gives each watch that has been woken
//! one page of its events up to the target, and ends with the progress that is due. A watch without events is parked
//! in the [hub](raftnoded_state::hub), and costs a round nothing. A page from the history takes long, so a round reads only one.
//! Before its first such page, a watch waits for a [shared scan](super::sifting).
//!
//! Watches with the same options and the same position are *twins*. They share one search, and park in the next round.
//!
//! # Invariants
//!
//! - A watch has got all its events before `from`, and none after the target.
//! - An update never splits a revision, because clients resume at the next one.
//! - Progress is reported only for watches that have got all events up to the target, and never below their start.

use std::{
    collections::{HashMap, VecDeque},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use common::{
    Error,
    protocol::etcd::Keys,
    types::{Cursor, EventKind, Revision},
};
use futures::FutureExt;
use raftnoded_base::limits::MAX_ETCD_EVENTS;
use raftnoded_state::{
    hub::{Compacted, Found, Parked, Selection, Woken},
    state_machine::{self, Event, KeyRange, Sieve, etcd},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{may_be_behind, revisions::Revisions, sifting::Sifting};
use crate::service::{
    access::{need::Need, permit::Permits},
    budget::{Account, Purpose, Reserved},
    context::{call::Call, lifecycle::Lifecycle, replica::Replica, sender::Identity},
    requests::watch::{BOUNDS, Watched, Watcher},
    routing::catch_up::CatchUp,
};

/// The size of a page from a history. Each page scans the rest of the history, so it is large.
const HISTORY_PAGE: usize = 4 << 20;

/// How many times events take their size, until their encoded form is sent.
const GROWTH: usize = 3;

/// The maximum size of the events in an update, times the number of its twins.
const MAX_TWIN_BYTES: usize = 32 << 10;

/// How often the stream checks its token.
const TICK: Duration = Duration::from_secs(1);

/// A watch that asks for it gets its progress after this many ticks without an event.
const PROGRESS_TICKS: u64 = 5;

/// How often a request for progress checks whether the member has published the revision that it needs.
const PROGRESS_POLL: Duration = Duration::from_millis(2);

/// Names a watch on its stream.
pub(crate) type WatchId = i64;

/// The keys and options of a watch.
#[derive(Debug, Default)]
pub(crate) struct WatchOptions {
    pub(crate) keys: Keys,
    /// The first revision, or 0 for the next one.
    pub(crate) start: Revision,
    pub(crate) previous: bool,
    pub(crate) skips_puts: bool,
    pub(crate) skips_deletes: bool,
    pub(crate) wants_progress: bool,
}

impl WatchOptions {
    /// Returns whether two watches get the same events from one position on.
    fn selects_like(&self, other: &Self) -> bool {
        let filters = |it: &Self| (it.previous, it.skips_puts, it.skips_deletes);
        self.keys == other.keys && filters(self) == filters(other)
    }
}

/// A message for the client.
pub(crate) enum Update {
    /// A watch and its twins have got all their events up to `revision` with these. The memory is enough to send them.
    Events {
        id: WatchId,
        twins: Vec<WatchId>,
        revision: Revision,
        events: Vec<Event>,
        memory: Reserved,
    },
    /// One watch, or all of them, have got their events up to `revision`.
    Progress {
        id: Option<WatchId>,
        revision: Revision,
    },
    /// A watch has ended, with [`Error::Compacted`] or [`Error::Forbidden`].
    Ended { id: WatchId, error: Error },
}

#[derive(Clone)]
struct Subject {
    namespace: Arc<str>,
    options: Arc<WatchOptions>,
    /// It is kept until the watch has caught up.
    sieve: Option<Arc<Sieve>>,
    /// The id of the user who gets the events.
    user: u64,
}

impl Watched for Subject {
    const HISTORY_PAGE: usize = HISTORY_PAGE;

    fn selection(&self) -> Selection<'_> {
        Selection {
            namespace: &self.namespace,
            keys: KeyRange::from(&self.options.keys),
        }
    }

    fn sieve(&self) -> Option<&Sieve> {
        self.sieve.as_deref()
    }

    fn lacks_values(&self, event: &Event) -> bool {
        event.lacks_value() || (self.options.previous && event.lacks_previous())
    }
}

struct Watch {
    subject: Subject,
    start: Revision,
    /// The revision of the next event that it may get.
    from: Revision,
    /// `None` while it is due.
    parked: Option<Parked>,
    /// Whether it has had no event since progress was last due.
    is_quiet: bool,
    /// Whether it has named its start, and has got no page yet.
    is_resuming: bool,
    /// The sieve that it waits for.
    sifted: Option<oneshot::Receiver<Sieve>>,
    _counted: TaskTrackerToken,
}

impl Watch {
    /// Returns whether it may be told that it has all events up to the target of the round.
    fn has_reached(&self, target: Revision) -> bool {
        let is_current = self.from > target || self.parked.is_some_and(|it| !it.is_blocked);
        is_current && self.start <= target + 1
    }
}

/// A request for the progress of all watches.
#[derive(Clone, Copy)]
struct Requested {
    /// The lowest revision that answers it.
    revision: Revision,
    at: Instant,
}

/// The parts that all streams of [`Watches`] share.
pub(crate) struct Streams {
    lifecycle: Arc<Lifecycle>,
    replica: Arc<Replica>,
    catch_up: Arc<CatchUp>,
    permits: Arc<Permits>,
    watcher: Arc<Watcher>,
    revisions: Arc<Revisions>,
    sifting: Arc<Sifting>,
}

impl Streams {
    pub(crate) fn new(
        lifecycle: &Arc<Lifecycle>,
        replica: &Arc<Replica>,
        catch_up: &Arc<CatchUp>,
        permits: &Arc<Permits>,
        watcher: &Arc<Watcher>,
        revisions: &Arc<Revisions>,
        sifting: &Arc<Sifting>,
    ) -> Arc<Self> {
        Arc::new(Self {
            lifecycle: Arc::clone(lifecycle),
            replica: Arc::clone(replica),
            catch_up: Arc::clone(catch_up),
            permits: Arc::clone(permits),
            watcher: Arc::clone(watcher),
            revisions: Arc::clone(revisions),
            sifting: Arc::clone(sifting),
        })
    }
}

/// The watches of one stream. Call [`next`](Self::next) until it has no update, and then [`wait`](Self::wait). Add and
/// remove watches only between the two.
pub(crate) struct Watches {
    streams: Arc<Streams>,
    replica: Arc<Replica>,
    sender: Identity,
    namespace: Arc<str>,
    account: Account,
    all: HashMap<WatchId, Watch>,
    queue: mpsc::UnboundedSender<Woken>,
    woken: mpsc::UnboundedReceiver<Woken>,
    target: Revision,
    /// The watches that the current round has yet to serve, if a round is running.
    round: Option<VecDeque<WatchId>>,
    /// The watches for the next round.
    due: VecDeque<WatchId>,
    /// The watches that need the history, and the one of them that may read it in this round.
    behind: VecDeque<WatchId>,
    scanning: Option<WatchId>,
    /// Whether the last round has served twins.
    had_twins: bool,
    updates: VecDeque<Update>,
    requested: Option<Requested>,
    next_tick: Instant,
    ticks: u64,
}

impl Watches {
    /// Starts a stream without watches.
    pub(crate) fn new(
        streams: &Arc<Streams>,
        (sender, namespace): (Identity, &str),
        account: &Account,
    ) -> Result<Self, Error> {
        // A member that stops ends the stream, and does not wait for it.
        drop(streams.lifecycle.begin_request()?);
        let (queue, woken) = mpsc::unbounded_channel();
        Ok(Self {
            replica: Arc::clone(&streams.replica),
            streams: Arc::clone(streams),
            sender,
            namespace: namespace.into(),
            account: account.clone(),
            all: HashMap::new(),
            queue,
            woken,
            target: 0,
            round: None,
            due: VecDeque::new(),
            behind: VecDeque::new(),
            scanning: None,
            had_twins: false,
            updates: VecDeque::new(),
            requested: None,
            next_tick: Instant::now() + TICK,
            ticks: 0,
        })
    }

    /// Adds a watch under an unused id. Returns the revision after which a watch without a start begins.
    ///
    /// # Errors
    /// If the sender may not read the keys, or there is no such etcd namespace. A compacted start is a later update.
    pub(crate) async fn add(
        &mut self,
        id: WatchId,
        options: WatchOptions,
    ) -> Result<Revision, Error> {
        debug_assert!(self.round.is_none() && !self.all.contains_key(&id));
        let mut subject = Subject {
            namespace: Arc::clone(&self.namespace),
            options: Arc::new(options),
            sieve: None,
            user: 0,
        };
        subject.user = self.check_rights(&subject).await?;

        if subject.options.start > 0 {
            // The client may have compacted the start, so let this member catch up first. If that takes longer than a
            // tick, the watch gets the events instead of the error.
            let _ = self
                .streams
                .revisions
                .await_announced(&Call::new(self.sender, TICK))
                .await;
        }

        // Find the current revision and the start of the watch. Retry once if the error may only mean that this member
        // lags.
        let find_start = || {
            let state = self.replica.engine.snapshot();
            // The state may be a little ahead of the applied index, so take the higher revision.
            let revision = state_machine::revision(&*state)?.max(self.streams.revisions.latest());
            let wanted = Some(subject.options.start).filter(|it| *it > 0);
            let start =
                etcd::start_of_watch(&*state, &self.namespace, wanted.unwrap_or(revision + 1));
            Ok((revision, start?))
        };
        let mut found = find_start();
        if found.as_ref().is_err_and(may_be_behind) {
            self.streams.catch_up.wait().await?;
            found = find_start();
        }
        let (revision, start) = match found {
            Err(error @ Error::Compacted { .. }) => {
                self.updates.push_back(Update::Ended { id, error });
                return Ok(self.streams.revisions.latest());
            }
            found => found?,
        };

        // The watch gets its first events in the next round.
        let watch = Watch {
            is_resuming: subject.options.start > 0,
            sifted: None,
            subject,
            start,
            from: start,
            parked: None,
            is_quiet: true,
            _counted: self.streams.watcher.count_watch(),
        };
        self.all.insert(id, watch);
        self.due.push_back(id);
        Ok(revision)
    }

    /// Removes a watch, if it exists.
    pub(crate) fn remove(&mut self, id: WatchId) {
        if let Some(mut watch) = self.all.remove(&id) {
            unpark(&self.replica, &mut watch);
        }
    }

    /// Asks for the progress of all watches. There is no answer while one of them starts in the future.
    pub(crate) fn request_progress(&mut self) {
        self.requested = Some(Requested {
            revision: self.streams.revisions.latest(),
            at: Instant::now(),
        });
    }

    /// Waits until a round may have something to do, and starts it. Dropping the future loses nothing.
    pub(crate) async fn wait(&mut self) {
        // Wait at most until the next tick. After a recent request for progress, do not wait at all, or only for a
        // short poll if the request needs a later revision and the hub has published nothing new.
        let until = match self.requested {
            Some(it) if it.at.elapsed() < TICK => {
                let is_new = self.replica.hub.published() > self.target;
                Instant::now() + PROGRESS_POLL * u32::from(!is_new && it.revision > self.target)
            }
            Some(_) | None => self.next_tick,
        };
        let is_answerable = self.requested.is_some() && until <= Instant::now();

        // Sleep only if there is nothing to do. Otherwise just give other tasks a chance to run.
        if self.due.is_empty() && !is_answerable {
            let first = self.behind.front().map(|id| self.all.get_mut(id));
            tokio::select! {
                biased;
                () = sifted(first) => tokio::task::coop::consume_budget().await,
                Some(woken) = self.woken.recv() => self.wake(woken),
                () = sleep_until(until) => {}
            }
        } else if std::mem::take(&mut self.had_twins) {
            // Yield, so that other streams send the same events before the twins park.
            tokio::task::yield_now().await;
        } else {
            tokio::task::coop::consume_budget().await;
        }

        // Note the target before draining the queue. In this order, the queue has each watch with an event up to the
        // target.
        self.target = self.replica.hub.published();
        while let Ok(woken) = self.woken.try_recv() {
            self.wake(woken);
        }

        // The first watch that needs the history joins the round if its sieve is ready.
        let first = self.behind.front().map(|id| self.all.get_mut(id));
        self.scanning = sifted(first)
            .now_or_never()
            .and_then(|()| self.behind.pop_front());
        self.due.extend(self.scanning);
        self.round = Some(std::mem::take(&mut self.due));
    }

    /// Returns whether all watches are parked.
    fn is_idle(&self) -> bool {
        self.due.is_empty() && self.behind.is_empty()
    }

    fn wake(&mut self, woken: Woken) {
        if let Some(watch) = self.all.get_mut(&woken.name)
            && let Some(parked) = watch.parked.take_if(|it| it.ticket == woken.ticket)
        {
            if !parked.is_blocked {
                watch.from = watch.from.max(woken.revision);
            }
            self.due.push_back(woken.name);
        }
    }

    /// Returns the next update of the current round.
    ///
    /// # Errors
    /// If the whole stream must end.
    pub(crate) async fn next(&mut self) -> Result<Option<Update>, Error> {
        while let Some(round) = &mut self.round {
            let Some(id) = round.pop_front() else {
                self.round = None;
                self.end_round().await?;
                break;
            };
            match self.serve(id).await {
                Ok(None) => {}
                Err(error @ (Error::Compacted { .. } | Error::Forbidden { .. })) => {
                    self.remove(id);
                    return Ok(Some(Update::Ended { id, error }));
                }
                result => return result,
            }
        }
        Ok(self.updates.pop_front())
    }

    async fn end_round(&mut self) -> Result<(), Error> {
        let revision = self.target;
        if let Some(requested) = self.requested.filter(|it| it.revision <= revision) {
            if self.all.values().all(|it| it.has_reached(revision)) {
                self.requested = None;
                self.updates
                    .push_back(Update::Progress { id: None, revision });
            } else {
                self.requested = self.postponed(requested);
            }
        }
        if Instant::now() < self.next_tick {
            return Ok(());
        }
        (self.next_tick, self.ticks) = (Instant::now() + TICK, self.ticks + 1);
        self.streams
            .permits
            .permit(self.sender, Need::Token)
            .await?;
        if self.ticks.is_multiple_of(PROGRESS_TICKS) {
            for (id, watch) in &mut self.all {
                let was_quiet = std::mem::replace(&mut watch.is_quiet, true);
                if watch.subject.options.wants_progress && was_quiet && watch.has_reached(revision)
                {
                    let id = Some(*id);
                    self.updates.push_back(Update::Progress { id, revision });
                }
            }
        }
        Ok(())
    }

    /// Returns a request for progress that this round could not answer, unless it is given up.
    fn postponed(&self, requested: Requested) -> Option<Requested> {
        // A watch that catches up gets there. One that waits for a large change or for its start may take any time.
        let revision = self.target + u64::from(self.is_idle());
        (!self.is_idle() || requested.at.elapsed() < TICK).then_some(Requested {
            revision,
            ..requested
        })
    }

    /// Returns the id of the user, if that may read the keys.
    async fn check_rights(&self, subject: &Subject) -> Result<u64, Error> {
        let Selection { namespace, keys } = subject.selection();
        let need = Need::Keys(namespace, &keys);
        self.streams
            .permits
            .permit(self.sender, need)
            .await
            .map(|permit| permit.author().user)
    }

    /// Gives a watch its next events up to the target.
    async fn serve(&mut self, id: WatchId) -> Result<Option<Update>, Error> {
        let Some(watch) = self.all.get_mut(&id).filter(|it| it.parked.is_none()) else {
            return Ok(None);
        };

        let from = watch.from;
        // Read a page from the hub. If that is not possible, only the `scanning` watch may read the history. Any other
        // one queues for its turn, and requests a sieve unless it has one.
        let reader = PageReader {
            watcher: &self.streams.watcher,
            replica: &self.replica,
            name: (&self.queue, id),
        };
        let (Found { mut events, next }, memory) =
            match reader.collect(watch, HISTORY_PAGE, false).await? {
                // These events share the memory of the hub, so none is reserved yet.
                Some(found) => (found, None),
                None if self.scanning == Some(id) => reader.scan(watch, &self.account).await?,
                None => {
                    let Subject {
                        namespace,
                        options,
                        sieve,
                        ..
                    } = &watch.subject;
                    let request = || self.streams.sifting.request(namespace, options, watch.from);
                    watch.sifted = sieve.is_none().then(request);
                    self.behind.push_back(id);
                    return Ok(None);
                }
            };
        (watch.from, watch.is_resuming) = (next.revision, false);

        // Leave the events after the target to a later round. `due` is the number of the others.
        let due = events.partition_point(|it| it.revision <= self.target);
        if let Some(later) = events.get(due) {
            watch.from = later.revision;
            events.truncate(due);
            unpark(&self.replica, watch);
        }

        // A watch that is not parked continues in the next round. A parked one has caught up, and needs no sieve.
        match watch.parked {
            None => self.due.push_back(id),
            Some(_) => watch.subject.sieve = None,
        }

        // The deletion of the namespace ends the watch like a compaction.
        if let Some(end) = events
            .iter()
            .find(|it| it.kind == EventKind::NamespaceDeleted)
        {
            let oldest = end.revision + 1;
            return Err(Error::Compacted { oldest });
        }

        let options = &watch.subject.options;
        events.retain(|event| match event.kind == EventKind::Put {
            true => !options.skips_puts,
            false => !options.skips_deletes,
        });
        if events.is_empty() {
            return Ok(None);
        }

        watch.is_quiet = false;
        let (until, subject) = (watch.from, watch.subject.clone());
        // Check the rights after the read, so that no event is newer than the rights.
        self.check_rights(&subject).await?;

        // Share the events with the twins of the watch, and reserve the memory to send them to all.
        let size = size_of_all(&events);
        let twins = self.take_twins(&subject.options, from..until, MAX_TWIN_BYTES / size);
        let bytes = GROWTH * size * (1 + twins.len());
        let mut memory = match memory {
            Some(memory) => memory,
            None => self.account.reserve(Purpose::Replies, bytes).await,
        };
        memory.shrink(bytes);
        Ok(Some(Update::Events {
            id,
            twins,
            revision: self.target.min(until - 1),
            events,
            memory,
        }))
    }

    /// Takes up to `most` of the next watches out of the round, if they want the same events of these revisions.
    fn take_twins(
        &mut self,
        options: &WatchOptions,
        served: Range<Revision>,
        most: usize,
    ) -> Vec<WatchId> {
        let mut twins = Vec::new();
        while twins.len() < most
            && let Some(round) = &mut self.round
            && let Some(&id) = round.front()
            && let Some(twin) = self.all.get_mut(&id)
            && twin.parked.is_none()
            && twin.from == served.start
            && twin.subject.options.selects_like(options)
        {
            round.pop_front();
            (twin.from, twin.is_resuming, twin.is_quiet) = (served.end, false, false);
            self.due.push_back(id);
            twins.push(id);
        }
        self.had_twins |= !twins.is_empty();
        twins
    }
}

impl Drop for Watches {
    fn drop(&mut self) {
        let replica = &self.replica;
        self.all.values_mut().for_each(|it| unpark(replica, it));
    }
}

/// Waits until the first watch that needs the history has its sieve, or is gone. Dropping the future loses nothing.
async fn sifted(first: Option<Option<&mut Watch>>) {
    let Some(first) = first else {
        return std::future::pending().await;
    };
    if let Some(watch) = first
        && let Some(sieve) = &mut watch.sifted
    {
        watch.subject.sieve = Some(Arc::new(sieve.await.unwrap_or_default()));
        watch.sifted = None;
    }
}

fn unpark(replica: &Replica, watch: &mut Watch) {
    if let Some(parked) = watch.parked.take() {
        replica.hub.unpark(&watch.subject.selection(), parked);
    }
}

fn size_of_all(events: &[Event]) -> usize {
    events.iter().map(Event::size).sum()
}

/// Reads whole revisions for one watch.
struct PageReader<'a> {
    watcher: &'a Watcher,
    replica: &'a Replica,
    /// The queue of the stream, and the id of the watch.
    name: (&'a mpsc::UnboundedSender<Woken>, WatchId),
}

impl PageReader<'_> {
    /// Returns the next events from the history. They are copies, so their memory is reserved first, and is returned, too.
    async fn scan(
        &self,
        watch: &mut Watch,
        account: &Account,
    ) -> Result<(Found, Option<Reserved>), Error> {
        for limit in [HISTORY_PAGE, MAX_ETCD_EVENTS] {
            let memory = account.reserve(Purpose::Replies, GROWTH * limit).await;
            if let Some(found) = self.collect(watch, limit, true).await? {
                return Ok((found, Some(memory)));
            }
        }
        let oldest = watch.from + 1;
        Err(Error::Compacted { oldest })
    }

    /// Returns the next events, and parks the watch if they are the last ones.
    ///
    /// Returns `None` if the next revision has more than `limit` bytes, or needs the history without `may_scan`.
    async fn collect(
        &self,
        watch: &mut Watch,
        limit: usize,
        may_scan: bool,
    ) -> Result<Option<Found>, Error> {
        let (hub, subject) = (&self.replica.hub, watch.subject.clone());
        let (mut events, mut next, mut bytes) = (Vec::new(), Cursor::at(watch.from), 0);
        let mut may_skip_hub = watch.is_resuming;

        loop {
            // Search the hub, unless a resuming watch is far behind. Thousands of searches of the hub would then take
            // longer than one scan of the history.
            let selection = subject.selection();
            let skips_hub = may_skip_hub && hub.is_far(next.revision);
            let found = match skips_hub {
                true => Err(Compacted {
                    oldest: hub.published() + 1,
                }),
                false => {
                    hub.search_or_park(&selection, next, BOUNDS, self.name)
                        .await
                }
            };
            watch.parked = found.as_ref().ok().and_then(|(_, parked)| *parked);

            // Fall back to the history if the hub was skipped, or lacks the events or their values.
            let found = match subject.usable(hub, subject.user, found.map(|(found, _)| found)) {
                Ok(found) => found,
                Err(compacted) => {
                    unpark(self.replica, watch);
                    if !may_scan {
                        return Ok(None);
                    }
                    let reading = self
                        .watcher
                        .read_events(&subject, subject.user, next, compacted);
                    // Boxed to keep the future of each stream small.
                    match Box::pin(reading).await {
                        // The hub may reach back further than a small history, so try the hub after all.
                        Err(Error::Compacted { .. }) if skips_hub => {
                            may_skip_hub = false;
                            continue;
                        }
                        found => found?,
                    }
                }
            };

            bytes += size_of_all(&found.events);
            next = found.next;
            events.extend(found.events);

            // Return only whole revisions. `whole` is the number of their events.
            let whole = events.partition_point(|it| it.revision < next.revision);
            if next.seen == 0 || whole > 0 {
                events.truncate(whole);
                let next = Cursor::at(next.revision);
                return Ok(Some(Found { events, next }));
            }

            // The events so far are only a part of one revision, so read on.
            watch.from = next.revision;
            unpark(self.replica, watch);
            if bytes >= limit {
                return Ok(None);
            }
        }
    }
}
