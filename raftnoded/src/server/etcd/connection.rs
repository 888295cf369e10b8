//! HTTP/2 on a socket, and the state of a connection: its login, and the memory of its streams.

use std::{convert::Infallible, io, pin::pin, sync::Arc, time::Duration};

use axum::http::{HeaderMap, HeaderValue, header};
use common::{Error, transport::Socket};
use futures::FutureExt;
use hyper::{server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use raftnoded_base::{limits::MAX_HEAD_BYTES, process::connections::Capacity};
use tokio::{sync::Semaphore, time::Instant};
use tokio_util::{
    codec::FramedRead,
    io::{InspectReader, InspectWriter, StreamReader},
    sync::CancellationToken,
};

use super::{
    authority::WithoutAuthority,
    status::{self, Code, Status},
};
use crate::{
    server::{
        Gateway, http,
        peer::{Newcomer, Peer},
    },
    service::{
        Identity, Service,
        budget::{Purpose, Reserved, Usage, Use},
    },
};

/// The bytes that a client may send on a stream before the member reads them. A value of 64 KiB and its key need no
/// second round trip.
const STREAM_WINDOW: u32 = 72 << 10;

/// The same for all streams of a connection.
const CONNECTION_WINDOW: u32 = 8 << 20;

// `h2` counts 256 bytes for each small frame that is unread, and ends the connection when they take half of its window.
// A stream of keep-alives fills its own window with such frames while the leader pauses. Each has at least 5 bytes.
const _: () = assert!(STREAM_WINDOW / 5 * 256 < CONNECTION_WINDOW / 2);

/// The maximum number of requests on a connection that wait for memory before they are read.
const MAX_WAITING_UPLOADS: usize = 24;

// The requests that have their memory can still arrive. Otherwise none would ever free it.
const _: () = assert!((MAX_WAITING_UPLOADS as u32 + 4) * STREAM_WINDOW < CONNECTION_WINDOW);

/// A stream produces no further message while this many of its bytes wait for the client.
const SEND_BUFFER: usize = 16 << 10;

/// How long a new connection may stay at a member that sheds them. Its client may know no other member, and must not
/// reconnect in a tight loop.
const MIN_STAY: Duration = Duration::from_secs(1);

/// The state of a connection. With HTTP/1, each request has its own.
pub(in crate::server) struct Connection {
    pub(super) gateway: Arc<Gateway>,
    pub(super) peer: Peer,
    /// The token of the last successful login, if it had one, and its sender. Each request still checks the rights.
    login: Mutex<Option<(Option<HeaderValue>, Identity)>>,
    /// The memory of its streams and watches.
    usage: Mutex<(Usage, usize)>,
    waiting_uploads: Semaphore,
}

/// Serves HTTP/2 until the connection ends, or until the member stops or sheds it and its calls have their responses.
pub(in crate::server) async fn serve(
    socket: Socket,
    newcomer: Newcomer<'_>,
    gateway: &Arc<Gateway>,
) -> io::Result<()> {
    // A member that stops refuses calls. So it closes its connections, and clients send their next calls elsewhere.
    let stopping = gateway.service.stopping();
    if stopping.is_cancelled() {
        return Ok(());
    }

    let (capacity, account) = (newcomer.capacity, newcomer.account);
    let state = Connection::new(gateway, Peer::new(newcomer));

    // A connection beyond the limit ends after its first error.
    let is_refused = &CancellationToken::new();
    let service = service_fn(|request| {
        if capacity == Capacity::Exceeded {
            is_refused.cancel();
        }
        // Boxed, because hyper moves the future several times.
        let response = Box::pin(super::respond(Arc::clone(&state), request));
        response.map(Ok::<_, Infallible>)
    });

    // Count the bytes in both directions, and remove `:authority` from the input before `h2` sees it.
    let socket = InspectWriter::new(socket, |bytes| account.count(bytes.len()));
    let socket = InspectReader::new(socket, |bytes| account.count(bytes.len()));
    let (input, output) = tokio::io::split(socket);
    let input = StreamReader::new(FramedRead::new(input, WithoutAuthority::default()));
    let socket = tokio::io::join(input, output);

    let streams = gateway.service.bounds().max_in_flight;
    let connection = http2::Builder::new(TokioExecutor::new())
        .max_concurrent_streams(u32::try_from(streams).ok())
        // A client may cancel all its calls at once, so allow a reset for each stream.
        .max_pending_accept_reset_streams(streams)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER)
        .max_header_list_size(MAX_HEAD_BYTES as u32)
        .auto_date_header(false)
        .serve_connection(TokioIo::new(socket), service);
    let mut connection = pin!(connection);

    // Serve until the connection ends, or until there is a reason to close it.
    let shed = async {
        if gateway.service.fitness().sheds_connections() {
            tokio::time::sleep(MIN_STAY).await;
        }
        gateway.service.fitness().await_shedding(true).await;
    };
    tokio::select! {
        biased;
        // Check this first. A client must get GOAWAY before the errors of its streams, or it would retry them here.
        () = shed => {}
        ended = &mut connection => return ended.map_err(io::Error::other),
        () = stopping.cancelled() => {}
        () = is_refused.cancelled(), if capacity == Capacity::Exceeded => {}
    }

    // Send GOAWAY, and let the open calls finish.
    connection.as_mut().graceful_shutdown();
    connection.await.map_err(io::Error::other)
}

impl Connection {
    pub(in crate::server) fn new(gateway: &Arc<Gateway>, peer: Peer) -> Arc<Self> {
        Arc::new(Self {
            gateway: Arc::clone(gateway),
            login: Mutex::default(),
            usage: Mutex::new((Usage::new(peer.account.clone()), 0)),
            waiting_uploads: Semaphore::new(MAX_WAITING_UPLOADS),
            peer,
        })
    }

    pub(super) fn service(&self) -> &Arc<Service> {
        &self.gateway.service
    }

    /// Fails if the cluster is closed, and the connection has no TLS.
    pub(super) fn require_tls(&self) -> Result<(), Status> {
        match self.service().keys().is_some() && !self.peer.caller.is_encrypted() {
            true => Err(Status::own(
                Code::FailedPrecondition,
                "this cluster is secured: use https, with the CA of `raftctl ca show`",
            )),
            false => Ok(()),
        }
    }

    /// Returns the sender of a request, and its namespace.
    pub(super) async fn log_in(&self, headers: &HeaderMap) -> Result<(Identity, String), Status> {
        let token = headers.get("token").or(headers.get(header::AUTHORIZATION));
        let known = match &*self.login.lock() {
            Some((known, sender)) if known.as_ref() == token => Some(*sender),
            _ => None,
        };
        let sender = match known {
            Some(sender) => sender,
            // Boxed to keep the request's future small.
            None => Box::pin(self.authenticate(token, headers)).await?,
        };
        let namespace = self.service().etcd_namespace(sender).await?;
        if known.is_none() {
            let agent = headers.get(header::USER_AGENT).map(HeaderValue::to_str);
            let agent = agent.and_then(Result::ok).unwrap_or_default();
            self.peer.visit.set_names(agent, &namespace);
        }
        Ok((sender, namespace))
    }

    async fn authenticate(
        &self,
        given: Option<&HeaderValue>,
        headers: &HeaderMap,
    ) -> Result<Identity, Status> {
        self.require_tls()?;

        // etcd's own errors would hide the reason, and make the client log in.
        if let Some(refusal) = self.peer.caller.refusal() {
            return Err(Status::own(Code::PermissionDenied, refusal.to_string()));
        }

        // etcd clients send the token without a scheme.
        let plain = given.and_then(|it| it.to_str().ok()?.parse().ok());
        let invalid = given.map(|_| Err(common::token::InvalidToken));
        let token = plain.map(Ok).or_else(|| http::token(headers)).or(invalid);
        let caller = self.peer.caller;
        let sender = match self.service().authenticate(caller, token).await {
            // Clients log in when they get this error.
            Err(Error::Unauthenticated { .. }) if given.is_none() && !caller.has_key() => {
                return Err(status::NO_USER);
            }
            sender => sender?,
        };
        self.peer.pending_login.lock().take();
        self.peer.visit.set_sender(Some(sender));
        *self.login.lock() = Some((given.cloned(), sender));
        Ok(sender)
    }

    /// Waits for the memory of a large request.
    pub(super) async fn reserve_upload(
        &self,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Reserved, Status> {
        let waiting = self.waiting_uploads.try_acquire();
        let _waiting = waiting.map_err(|_| status::TOO_MANY_REQUESTS)?;
        let account = &self.peer.account;
        Ok(account
            .reserve_until(Purpose::Uploads, bytes, deadline)
            .await?)
    }

    /// Counts memory that stays for as long as the client likes, until the result is dropped.
    pub(super) fn charge(self: &Arc<Self>, bytes: usize) -> Result<Charge, Status> {
        let (usage, total) = &mut *self.usage.lock();
        usage.hold(Use::Session, *total + bytes);
        if usage.is_charged() && !usage.has_room() {
            usage.hold(Use::Session, *total);
            return Err(status::TOO_MANY_REQUESTS);
        }
        *total += bytes;
        Ok(Charge(Arc::clone(self), bytes))
    }
}

/// See [`Connection::charge`].
pub(super) struct Charge(Arc<Connection>, usize);

impl Drop for Charge {
    fn drop(&mut self) {
        let (usage, total) = &mut *self.0.usage.lock();
        *total -= self.1;
        usage.hold(Use::Session, *total);
    }
}
