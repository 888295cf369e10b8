//! `/v1/watch`: changes as a stream of server-sent events, or by long polls.
//!
//! An open watch is a task that waits for this member's own changes. It needs no thread, and no
//! connection to another member.

use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Extension, Json,
    extract::State,
    http::{HeaderMap, HeaderName, Uri, header},
    response::{
        IntoResponse, Response,
        sse::{Event, Sse},
    },
};
use bytes::Bytes;
use common::{
    Error,
    client::{Start, Watch, WatchItem, WatchOptions},
    json::{self, as_string, change_type},
    types::Cursor,
};
use futures::stream;
use serde::{Deserialize, Deserializer, Serialize};
use tokio::time::timeout_at;
use utoipa::{IntoParams, ToSchema};

use super::{
    Gateway,
    error::Problem,
    request::{Namespace, Sender, Span, TIMEOUT, headers, query, target},
    response::{self, attach},
};
use crate::{
    server::MAX_TIMEOUT,
    service::{
        Service, Stay,
        budget::{Account, Reserved, Transfer, size::encoded},
    },
};

/// The `id` of the last event that a client has received.
pub(super) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// Tells nginx to pass on each event at once.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// How often a stream without changes sends a comment.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// When a client should reconnect after its stream has ended.
const RECONNECT: Duration = Duration::from_secs(1);

/// How long a poll waits by default.
const WAIT: Duration = Duration::from_secs(30);

/// A position among the changes. It means the same on every member.
#[derive(Clone, Copy, Debug, ToSchema)]
#[schema(value_type = String, pattern = r"^[0-9]{1,18}(\.[0-9]{1,18})?$", example = "1200.0")]
pub(super) struct Position(Cursor);

impl<'de> Deserialize<'de> for Position {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map(Self).map_err(|_| {
            serde::de::Error::custom("use a revision, or `next` of the previous response")
        })
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Options {
    /// Watch only keys with this prefix.
    #[param(value_type = Option<String>)]
    prefix: Option<Bytes>,
    /// Watch only this key.
    #[param(value_type = Option<String>)]
    key: Option<Bytes>,
    /// Start with the changes of this revision, or at `next` of the previous response. Without it,
    /// the watch starts now.
    #[param(value_type = Option<Position>)]
    from: Option<Position>,
    /// Send the current keys first, as `entry` events, then `ready`. Only for a stream.
    #[serde(default)]
    initial: bool,
    /// If changes were lost, as after a restore, send `resync`, the current keys and `ready` instead of the error
    /// `compacted`. Only for a stream.
    #[serde(default)]
    resync: bool,
    /// Include the value before each change.
    #[serde(default)]
    previous: bool,
    /// Omit the values.
    #[serde(default)]
    keys_only: bool,
    /// How long a poll waits for a change: `30s` by default, at most `60s`.
    #[param(value_type = Option<Span>)]
    wait: Option<Span>,
}

impl Options {
    fn watch(&self, namespace: &str, last_id: Option<Cursor>) -> Result<WatchOptions, Problem> {
        let start = match (last_id, self.from, self.initial) {
            (Some(cursor), ..) => Start::At(cursor),
            (_, Some(_), true) => return Err(Problem::invalid("give from or initial, not both")),
            (_, Some(Position(cursor)), _) => Start::At(cursor),
            (_, None, true) => Start::Initial,
            (_, None, false) => Start::Now,
        };
        Ok(WatchOptions {
            namespace: namespace.to_owned(),
            target: target(&self.prefix, &self.key)?,
            start,
            previous: self.previous,
            keys_only: self.keys_only,
            resync: self.resync,
        })
    }
}

/// Changes, in order.
#[derive(Serialize, ToSchema)]
pub(super) struct Changes<'a> {
    /// The changes; none if nothing changed in time.
    events: Vec<json::Change<'a>>,
    /// Where the next poll continues: `from`.
    #[serde(serialize_with = "as_string")]
    #[schema(value_type = Position)]
    next: Cursor,
}

/// Watch keys
///
/// With `Accept: text/event-stream`, returns a stream of changes. The name of an event is `put`,
/// `delete`, `expire` or `namespace_deleted`. After a disconnect, the header `Last-Event-ID`
/// continues the stream at any member.
///
/// Otherwise waits until there are changes, and returns them. The next request continues with
/// `from`.
#[utoipa::path(
    get,
    path = "/v1/watch/{namespace}",
    tag = "keys",
    params(Namespace, Options),
    responses(
        (status = 200, description = "The changes", content(
            (Changes = "application/json"),
            (str = "text/event-stream"),
        )),
    )
)]
pub(super) async fn watch(
    State(gateway): State<Arc<Gateway>>,
    Sender(client): Sender,
    Namespace(namespace): Namespace,
    Extension(account): Extension<Account>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let options: Options = query::parse(uri.query())?;
    let client = client.with_timeout(TIMEOUT);
    let wanted = options.watch(&namespace, last_id(&headers)?)?;
    let (service, stay) = (&gateway.service, Stay::until(None));

    if wants_stream(&headers) {
        if options.wait.is_some() {
            return Err(Problem::invalid(
                "only a poll takes wait; a stream stays open",
            ));
        }
        let stream = Stream {
            service: Arc::clone(service),
            stay,
            namespace,
            keys_only: options.keys_only,
            watch: client.watch(wanted),
            account,
            sending: None,
            sent: None,
            ended: false,
        };
        return stream.respond().await;
    }

    // This is a poll, so refuse the options that only a stream has.
    if options.initial {
        return Err(Problem::invalid(
            "initial needs the header `Accept: text/event-stream`; or list the keys, then watch \
             from the revision of the list",
        ));
    }
    if options.resync {
        return Err(Problem::invalid(
            "resync needs the header `Accept: text/event-stream`; or list the keys again after the error \
             `compacted`",
        ));
    }

    // The poll ends early if the member becomes unfit.
    let polling = Box::pin(poll(namespace, &options, client.watch(wanted), &account));
    service
        .fitness()
        .wait(stay, polling)
        .await
        .map_err(Error::from)?
}

fn wants_stream(headers: &HeaderMap) -> bool {
    headers::list(headers, header::ACCEPT).any(|accepted| {
        let accepted = String::from_utf8_lossy(accepted).to_ascii_lowercase();
        let mut parts = accepted.split(';').map(str::trim);
        let refuses = |part: &str| {
            part.strip_prefix("q=")
                .is_some_and(|q| q.parse() == Ok(0.0))
        };
        parts.next() == Some("text/event-stream") && !parts.any(refuses)
    })
}

/// Returns the position after the last event that the client has received.
fn last_id(headers: &HeaderMap) -> Result<Option<Cursor>, Problem> {
    raftnoded_base::bug!(NoResume, return Ok(None));
    let Some(id) = headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty()) else {
        return Ok(None);
    };
    let cursor = id.to_str().ok().and_then(|id| id.parse().ok());
    let cursor = cursor.ok_or_else(|| {
        Problem::invalid("Last-Event-ID: use the id of the last event that you received")
    })?;
    Ok(Some(cursor))
}

async fn poll(
    namespace: String,
    options: &Options,
    mut watch: Watch,
    account: &Account,
) -> Result<Response, Problem> {
    let wait = options.wait.map_or(WAIT, |wait| wait.0.min(MAX_TIMEOUT));
    let deadline = Instant::now() + wait;
    watch.reach().await?;
    let mut items: Vec<WatchItem> = watch.next_ready().into_iter().collect();
    if items.is_empty()
        && let Ok(item) = timeout_at(deadline.into(), watch.next()).await
    {
        items.push(item?);
    }
    while let Some(item) = watch.next_ready() {
        items.push(item);
    }
    let Some(next) = watch.cursor() else {
        return Err(Error::DeadlineExceeded { timeout: wait }.into());
    };
    let (size, keys_only) = (items.iter().map(size).sum(), options.keys_only);
    let encode = move || {
        let events = items.iter().map(|item| change(&namespace, item, keys_only));
        let events = events.collect();
        Json(Changes { events, next }).into_response()
    };
    let (response, reserved) = response::encode(account, size, encode).await?;
    Ok(attach(reserved, response))
}

fn size(item: &WatchItem) -> usize {
    match item {
        WatchItem::Entry(entry) => encoded(entry),
        WatchItem::Event(event) => encoded(event),
        WatchItem::Ready | WatchItem::Resync => 0,
    }
}

fn change<'a>(namespace: &'a str, item: &'a WatchItem, keys_only: bool) -> json::Change<'a> {
    let mut change = json::Change::new(namespace, item);
    if keys_only {
        change.value = None;
        if let Some(previous) = &mut change.previous {
            previous.value = json::Value::default();
        }
    }
    change
}

/// A stream of server-sent events.
struct Stream {
    service: Arc<Service>,
    stay: Stay,
    namespace: String,
    keys_only: bool,
    watch: Watch,
    account: Account,
    /// The memory of the last event.
    sending: Option<(Option<Transfer>, Reserved)>,
    /// The last `id` that was sent.
    sent: Option<Cursor>,
    ended: bool,
}

impl Stream {
    /// Starts the stream as soon as it is known that no changes are missing.
    ///
    /// If the member is unfit, the stream ends at once, because an `EventSource` in a browser
    /// reconnects after the end of a stream, but not after an error.
    async fn respond(mut self) -> Result<Response, Problem> {
        let reached = self
            .service
            .fitness()
            .wait(self.stay, self.watch.reach())
            .await;
        let first = match reached.unwrap_or_else(|it| Err(it.into())) {
            Ok(()) => self.position(Event::default().retry(RECONNECT)),
            Err(error) if error.is_retryable() => self.end(&error),
            Err(error) => return Err(error.into()),
        };
        let events = stream::unfold((self, Some(first)), |(mut stream, first)| async {
            let event = match first {
                Some(first) => Some(first),
                None => stream.next().await,
            };
            event.map(|event| (Ok::<_, Infallible>(event), (stream, None)))
        });
        let response = ([(BUFFERING, "no")], Sse::new(events)).into_response();
        Ok(attach(Reserved::default(), response))
    }

    async fn next(&mut self) -> Option<Event> {
        // The connection asks for an event when it has sent the previous one.
        self.sending = None;
        if self.ended {
            return None;
        }
        let deadline = Instant::now() + HEARTBEAT;
        let next = self.service.fitness().wait(self.stay, self.watch.next());
        let next = timeout_at(deadline.into(), next).await;
        let item = match next.map(|it| it.unwrap_or_else(|it| Err(it.into()))) {
            // It also carries the position, past changes that do not match.
            Err(_) => return Some(self.position(Event::default().comment(""))),
            Ok(Err(error)) => return Some(self.end(&error)),
            Ok(Ok(item)) => item,
        };
        let (namespace, keys_only, size) = (self.namespace.clone(), self.keys_only, size(&item));
        let encode = move || {
            let change = change(&namespace, &item, keys_only);
            // Strings and numbers can always be encoded.
            let data = serde_json::to_string(&change).unwrap_or_default();
            (
                data.len(),
                Event::default().event(change_type(&item)).data(data),
            )
        };
        let ((size, event), mut reserved) =
            response::encode(&self.account, size, encode).await.ok()?;
        reserved.shrink(size);
        self.sending = Some((reserved.transfer(), reserved));
        Some(self.position(event))
    }

    /// Adds the position after all events that were sent, unless the client has it.
    fn position(&mut self, event: Event) -> Event {
        match self.watch.cursor() {
            Some(cursor) if self.sent != Some(cursor) => {
                self.sent = Some(cursor);
                event.id(cursor.to_string())
            }
            _ => event,
        }
    }

    /// Ends the stream. The client reconnects, to any member, with the last `id`.
    fn end(&mut self, error: &Error) -> Event {
        self.ended = true;
        Event::default()
            .retry(RECONNECT)
            .comment(error.to_string().replace(['\r', '\n'], " "))
    }
}
