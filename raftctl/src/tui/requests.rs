//! Requests to the cluster. Each one runs as a task and sends its reply to the loop, so a member that hangs
//! delays nothing.
//!
//! Reads are linearizable while there is a leader. Without one, any member may reply with stale data.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Client, Error,
    client::{Observer, Route, Start, Watch, WatchItem, WatchOptions},
    protocol::{Browse, BrowsePage},
    types::{
        ActivityRequest, Consistency, Count, Cursor, Event, Get, MAX_LOG_TAIL, Moment, ReadQuery,
        Revision, ValueType, WatchTarget, WhoAmI,
    },
};
use futures::{StreamExt, TryStreamExt};
use tokio::{
    sync::{mpsc::Sender, watch},
    task::JoinHandle,
};

use super::{
    Dashboard,
    screens::history::since,
    widgets::value::{Form, OneLine},
};
use crate::{
    cluster::{DISTANT_TIMEOUT, MEMBER_TIMEOUT},
    output::Failure,
    system::editor::not_text,
};

/// How long the leader may take to reply to a read before any member is asked.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1500);

/// The number of changes in a page of a history.
const HISTORY_PAGE: u32 = 500;

/// The log is read at most this often: it costs the leader more than anything else.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Pause of a watch between two replies: a busy namespace reports many changes at once.
const WATCH_PAUSE: Duration = Duration::from_millis(100);

/// The maximum number of changes in a reply.
const CHANGES: usize = 1000;

/// Applies the result of a request to the dashboard.
pub(crate) type Reply = Box<dyn FnOnce(&mut Dashboard) + Send>;

/// A report of a watch.
pub(crate) enum WatchReport {
    /// The watch follows the changes from this place on.
    Live(Option<Cursor>),
    /// Changes with the start of their values, and the place after them.
    Changes(Vec<Event>, Option<Cursor>),
    /// No member replies. The watch retries.
    Down(String),
    /// The history before the cursor was compacted. The watch has ended.
    Lost,
}

/// A value that is edited.
#[derive(Clone, Debug, Default)]
pub(crate) struct Edit {
    pub(crate) namespace: String,
    pub(crate) key: Bytes,
    /// The revision of `original`; 0 if there is no such key.
    pub(crate) base: Revision,
    pub(crate) original: Bytes,
    /// The type of `original`.
    pub(crate) value_type: Option<ValueType>,
    /// The edited text.
    pub(crate) text: Option<Bytes>,
}

impl Edit {
    /// Returns the text for the editor. JSON on one line is indented.
    pub(crate) fn shown(&self) -> Bytes {
        let text = self.text.as_ref().unwrap_or(&self.original);
        let indented = OneLine::of(&self.original).and_then(|_| Form::Json.format(text));
        indented.map_or_else(|| text.clone(), Bytes::from)
    }

    /// Takes the text from the editor, in the layout of the value. Returns None if it equals the value, or is
    /// empty, which cancels an edit.
    pub(crate) fn with_text(self, text: Bytes) -> Option<Self> {
        let joined = OneLine::of(&self.original).and_then(|layout| layout.apply(&text));
        let text = joined.map_or(text, Bytes::from);
        (!text.is_empty() && text != self.original).then_some(Self {
            text: Some(text),
            ..self
        })
    }
}

/// The interval and the details of polls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PollSettings {
    pub(crate) interval: Duration,
    /// Whether to report the operations in each namespace.
    pub(crate) namespaces: bool,
    /// The address of the member whose log is read.
    pub(crate) log: Option<String>,
}

/// A task that ends when this is dropped.
pub(crate) struct Task {
    pub(crate) id: u64,
    handle: JoinHandle<()>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

/// Starts requests.
pub(crate) struct Requests {
    pub(crate) client: Client,
    replies: Sender<Reply>,
    polling: watch::Sender<PollSettings>,
    pollers: BTreeMap<Route, Task>,
    last_id: u64,
}

impl Requests {
    pub(crate) fn new(client: Client, replies: Sender<Reply>, interval: Duration) -> Self {
        let polling = PollSettings {
            interval,
            namespaces: false,
            log: None,
        };
        Self {
            client,
            replies,
            polling: watch::Sender::new(polling),
            pollers: BTreeMap::new(),
            last_id: 0,
        }
    }

    /// Starts a task that sends several replies. It gets its id.
    pub(crate) fn task<F>(&mut self, start: impl FnOnce(u64, Sender<Reply>) -> F) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.last_id += 1;
        Task {
            id: self.last_id,
            handle: common::task::spawn(start(self.last_id, self.replies.clone())),
        }
    }

    /// Runs a request, and applies its result. The page or dialog that it is for may have closed since.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = T> + Send + 'static,
        apply: impl FnOnce(&mut Dashboard, T) + Send + 'static,
    ) {
        let replies = self.replies.clone();
        common::task::spawn(async move {
            let result = request.await;
            let reply: Reply = Box::new(move |it| apply(it, result));
            // An error means that the dashboard has ended.
            replies.send(reply).await.ok();
        });
    }

    /// Runs a request like [`Requests::run`]. Returns an id, which comes with the result.
    pub(crate) fn run_with_id<T: Send + 'static>(
        &mut self,
        request: impl Future<Output = T> + Send + 'static,
        apply: impl FnOnce(&mut Dashboard, u64, T) + Send + 'static,
    ) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        self.run(request, move |it, result| apply(it, id, result));
        id
    }

    /// Reads from the leader, or from any member if there is none.
    pub(crate) fn read<Q: ReadQuery + Clone>(
        &self,
        query: Q,
        apply: impl FnOnce(&mut Dashboard, Result<Q::Reply, String>) + Send + 'static,
    ) where
        Q::Reply: 'static,
    {
        let client = self.client.clone();
        let read = async move { read_query(&client, query).await.map_err(|it| reason(&it)) };
        self.run(read, apply);
    }

    /// Asks for the user of the token, and its grants.
    pub(crate) fn who_am_i(&self) {
        let client = self.client.clone();
        let read = async move { read_query(&client, WhoAmI).await };
        self.run(read, Dashboard::on_sender);
    }

    /// Polls these members, and no others.
    pub(crate) fn poll(&mut self, routes: &BTreeSet<Route>, polling: PollSettings) {
        self.polling.send_if_modified(|current| {
            let modified = *current != polling;
            *current = polling;
            modified
        });
        self.pollers.retain(|route, _| routes.contains(route));
        for route in routes {
            if !self.pollers.contains_key(route) {
                let observer = Observer::new(&self.client, route.clone());
                let polling = self.polling.subscribe();
                let task = self.task(|_, replies| poll(observer, route.clone(), polling, replies));
                self.pollers.insert(route.clone(), task);
            }
        }
    }

    /// Reads a page of keys and folders.
    pub(crate) fn page(
        &self,
        query: Browse,
        apply: impl FnOnce(&mut Dashboard, Result<BrowsePage, String>) + Send + 'static,
    ) {
        let client = self.client.clone();
        let read = async move { read_query(&client, query).await };
        self.run(read, |it, page| {
            let page = page.inspect_err(|error| it.shared.rights.on_error(error));
            apply(it, page.map_err(|error| reason(&error)));
        });
    }

    /// Counts keys on any member. That may take longer than a leader is awaited.
    pub(crate) fn count(
        &self,
        count: Count,
        apply: impl FnOnce(&mut Dashboard, Result<u64, String>) + Send + 'static,
    ) {
        let client = self.client.clone();
        let read = async move { client.read(count, Consistency::STALE).await };
        self.run(read, |it, reply| {
            apply(it, reply.map(|it| it.count).map_err(|error| reason(&error)));
        });
    }

    /// Reads a value to edit it. `text` is edited in its place, if there is one.
    pub(crate) fn edit(&self, namespace: String, key: Bytes, text: Option<Bytes>) {
        let client = self.client.clone();
        let request = async move {
            let found = client.get_typed(&Get::new(&namespace, key.clone())).await;
            let (entry, value_type) = found.map_err(|error| Failure::Api(error).in_full())?;
            let (base, original) = match entry {
                Some(entry) if std::str::from_utf8(&entry.value).is_err() => {
                    return Err(not_text(&namespace, &key, entry.revision).in_full());
                }
                Some(entry) => (entry.revision, entry.value),
                None if text.is_some() => (0, Bytes::new()),
                None => return Err("the key no longer exists".to_owned()),
            };
            Ok(Edit {
                namespace,
                key,
                base,
                original,
                value_type,
                text,
            })
        };
        self.run(request, Dashboard::on_edit);
    }

    /// Follows the changes of keys, from `start` or from now on.
    pub(crate) fn watch(
        &mut self,
        namespace: &str,
        prefix: &Bytes,
        start: Option<Cursor>,
        keys_only: bool,
    ) -> Task {
        let watch = self.client.watch(WatchOptions {
            namespace: namespace.to_owned(),
            target: WatchTarget::Prefix(prefix.clone()),
            start: start.map_or(Start::Now, Start::At),
            previous: false,
            keys_only,
            resync: false,
        });
        self.task(|id, replies| follow(watch, id, replies))
    }

    /// Reads a page of a history, without values. Returns the id of the request.
    pub(crate) fn history(
        &mut self,
        namespace: &str,
        target: WatchTarget,
        only_deleted: bool,
        start: Option<Bytes>,
    ) -> u64 {
        let namespace = namespace.to_owned();
        let page = move |client: Client, consistency| {
            let mut request = client.namespace(&namespace).history_of(target.clone());
            if only_deleted {
                request = request.only_deleted();
            }
            if let Some(start) = &start {
                request = request.page(start.clone());
            }
            request
                .limit(HISTORY_PAGE)
                .consistency(consistency)
                .into_future()
        };
        self.run_with_id(read_anywhere(self.client.clone(), page), |it, id, page| {
            it.history.on_page(id, page, it.shared.monitor.now);
        })
    }

    /// Reads the values before and after a change. A transaction may change a key several times, so this skips
    /// `later` changes of the same kind and version. Returns the id of the request.
    pub(crate) fn past_values(&mut self, namespace: &str, event: &Event, later: usize) -> u64 {
        let (namespace, key) = (namespace.to_owned(), event.key.clone());
        let (revision, wanted) = (event.revision, (event.kind, event.version));
        let find = move |client: Client, consistency| {
            let request = client.namespace(&namespace).key_history(key.clone());
            let request = request.revision(revision).with_values();
            let changes = request.consistency(consistency).changes();
            let found = changes.try_filter(move |it| {
                std::future::ready((it.event.kind, it.event.version) == wanted)
            });
            async move {
                let found: Vec<_> = found.take(later + 1).try_collect().await?;
                Ok(found.into_iter().nth(later))
            }
        };
        self.run_with_id(read_anywhere(self.client.clone(), find), |it, id, found| {
            let found = found.map_err(|error| reason(&error));
            it.history.on_values(id, found, it.shared.monitor.now);
        })
    }

    /// Reads a page of the differences since a moment, without values. Returns the id of the request.
    pub(crate) fn differences(
        &mut self,
        namespace: &str,
        target: WatchTarget,
        from: Moment,
        start: Option<Bytes>,
    ) -> u64 {
        let namespace = namespace.to_owned();
        let page = move |client: Client, consistency| {
            let mut request = client.namespace(&namespace).diff_of(target.clone(), from);
            if let Some(start) = &start {
                request = request.page(start.clone());
            }
            request
                .limit(HISTORY_PAGE)
                .consistency(consistency)
                .into_future()
        };
        self.run_with_id(read_anywhere(self.client.clone(), page), |it, id, page| {
            it.history
                .on_page(id, page.map(since::page), it.shared.monitor.now);
        })
    }

    /// Reads the values of a key at a moment and after a change. Returns the id of the request.
    pub(crate) fn compared_values(&mut self, namespace: &str, event: &Event, from: Moment) -> u64 {
        let (namespace, key, to) = (namespace.to_owned(), event.key.clone(), event.revision);
        let find = move |client: Client, consistency| {
            let request = client
                .namespace(&namespace)
                .diff_of(WatchTarget::Key(key.clone()), from);
            let request = request.to(to).with_values().consistency(consistency);
            async move { request.differences().boxed().try_next().await }
        };
        self.run_with_id(read_anywhere(self.client.clone(), find), |it, id, found| {
            let found = found
                .map(|it| it.map(since::change))
                .map_err(|error| reason(&error));
            it.history.on_values(id, found, it.shared.monitor.now);
        })
    }

    /// Sends a change, which returns a text about its result. Returns the id of the request.
    pub(crate) fn change<F>(&mut self, change: impl FnOnce(Client) -> F) -> u64
    where
        F: Future<Output = Result<String, Error>> + Send + 'static,
    {
        self.run_with_id(change(self.client.clone()), Dashboard::on_changed)
    }
}

/// Polls one member.
async fn poll(
    mut observer: Observer,
    route: Route,
    mut polling: watch::Receiver<PollSettings>,
    replies: Sender<Reply>,
) {
    let mut log_read: Option<Instant> = None;
    // The settings with which the log was last read, and its last index then. An idle log is not read again.
    let mut logged: Option<(PollSettings, u64)> = None;
    let mut timeout = MEMBER_TIMEOUT;
    loop {
        let wanted = polling.borrow_and_update().clone();
        let began = Instant::now();

        // Ask for the log only at the chosen member, at most once per interval, and only if it may have changed.
        let due = log_read.is_none_or(|at| began - at >= LOG_INTERVAL);
        logged.take_if(|(settings, _)| *settings != wanted);
        let log = due && logged.is_none() && wanted.log.as_deref() == Some(route.address());
        if log {
            log_read = Some(began);
        }

        let request = ActivityRequest {
            log_tail: if log { MAX_LOG_TAIL } else { 0 },
            namespaces: wanted.namespaces,
            ..ActivityRequest::default()
        };
        let result = observer.report(request, timeout).await;

        // Forget `logged` if the log has another end now, or if the poll has failed. Set it if the reply has entries.
        let end = result.as_ref().ok().map(|(it, _)| it.status.last_log);
        logged.take_if(|(_, index)| Some(*index) != end);
        if let Ok((_, activity)) = &result
            && let Some(last) = activity.log.last()
        {
            logged = Some((wanted.clone(), last.index));
        }

        // Allow more time after a failure. The next request needs a new connection, which takes longer to a distant
        // member.
        timeout = if result.is_ok() {
            MEMBER_TIMEOUT
        } else {
            DISTANT_TIMEOUT
        };

        let (address, took) = (route.address().to_owned(), began.elapsed());
        let reply: Reply = Box::new(move |it| {
            let result = result.map(|(report, activity)| {
                it.shared.monitor.set_details(&address, report.details);
                (report.status, activity)
            });
            match result.inspect_err(|error| it.shared.rights.on_error(error)) {
                // Do not report a refusal as a failed poll, because the member is not down.
                Err(Error::Forbidden { .. }) => {}
                result => it.on_status(&address, took, result.map_err(|error| reason(&error))),
            }
        });
        if replies.send(reply).await.is_err() {
            return;
        }

        let pause = wanted.interval.saturating_sub(began.elapsed());

        // End the pause early if the settings change, so that they apply at once.
        tokio::time::timeout(pause, polling.changed()).await.ok();
    }
}

/// Reads from the leader, or from any member if there is none.
pub(crate) async fn read_anywhere<T, F>(
    client: Client,
    read: impl Fn(Client, Consistency) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    match read(
        client.with_timeout(LEADER_TIMEOUT),
        Consistency::Linearizable,
    )
    .await
    {
        Err(error) if error.is_retryable() => read(client, Consistency::STALE).await,
        reply => reply,
    }
}

/// Reads like [`read_anywhere`].
pub(crate) async fn read_query<Q: ReadQuery + Clone>(
    client: &Client,
    query: Q,
) -> Result<Q::Reply, Error> {
    let read = move |client: Client, consistency| {
        let query = query.clone();
        async move { client.read(query, consistency).await }
    };
    read_anywhere(client.clone(), read).await
}

/// Reports the changes of a watch.
async fn follow(mut watch: Watch, id: u64, replies: Sender<Reply>) {
    // `down` has the last reported reason why the watch is down, or `None` while it is live. It starts as an empty
    // reason, so that the first round connects.
    let mut down = Some(String::new());
    loop {
        let result = match down {
            None => watch.next().await.map(Some),
            Some(_) => watch.reach().await.map(|()| None),
        };

        let report = match result {
            Ok(None) => {
                down = None;
                WatchReport::Live(watch.cursor())
            }
            Ok(Some(first)) => {
                // Report the changes that are ready together, and keep only the start of each value.
                let items = std::iter::once(first).chain(std::iter::from_fn(|| watch.next_ready()));
                let events = items.take(CHANGES).filter_map(|item| match item {
                    WatchItem::Event(event) => Some(Event {
                        value: Browse::head(&event.value),
                        ..event
                    }),
                    _ => None,
                });
                WatchReport::Changes(events.collect(), watch.cursor())
            }
            Err(Error::Compacted { .. }) => WatchReport::Lost,
            Err(error) => {
                if matches!(error, Error::Forbidden { .. }) {
                    let refused = error.clone();
                    let reply: Reply = Box::new(move |it| it.shared.rights.on_error(&refused));
                    replies.send(reply).await.ok();
                }

                // Retry after a pause, and do not report the same reason twice in a row.
                tokio::time::sleep(WATCH_PAUSE).await;
                let reason = reason(&error);
                if down.replace(reason.clone()).as_ref() == Some(&reason) {
                    continue;
                }
                WatchReport::Down(reason)
            }
        };

        let pause = matches!(report, WatchReport::Changes(..));
        let ended = matches!(report, WatchReport::Lost);
        let reply: Reply = Box::new(move |it| it.on_report(id, report));
        if replies.send(reply).await.is_err() || ended {
            return;
        }

        if pause {
            tokio::time::sleep(WATCH_PAUSE).await;
        }
    }
}

/// Returns why there is no reply, without advice for writes.
pub(crate) fn reason(error: &Error) -> String {
    match error {
        Error::Unreachable { reason } => reason.clone(),
        Error::NoLeader { reason } => format!("no leader: {reason}"),
        Error::DeadlineExceeded { timeout } => format!("no reply within {timeout:?}"),
        Error::Locked { .. } => "waiting for a large change".to_owned(),
        error => error.to_string(),
    }
}
