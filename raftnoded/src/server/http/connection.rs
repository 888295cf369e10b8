//! HTTP/1.1 on a socket.
//!
//! A client may keep an idle connection open. But as soon as it starts to send a request, the head
//! must be complete within [`HEAD`], and the body must not pause for long.

use std::{
    future::{Future, poll_fn},
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::Body,
    http::{HeaderValue, Method, Request, StatusCode, header, uri::Authority},
    response::{IntoResponse, Response},
};
use common::transport::Socket;
use hyper::{body::Incoming, rt::Sleep, rt::Timer, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use raftnoded_base::{limits::MAX_HEAD_BYTES, process::connections::Capacity};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::{
    io::{InspectReader, InspectWriter},
    sync::CancellationToken,
};
use tower_service::Service;

use super::{
    Gateway, conditions::Conditions, error::Problem, guard::Guard, health, health_router,
    request::token, response::BUFFER, router,
};
use crate::{
    config::{Config, host_name},
    server::{
        etcd,
        peer::{Newcomer, Peer},
    },
    service::Identity,
};

/// How long the head of a request may take.
const HEAD: Duration = Duration::from_secs(5);

/// How long a client has to read an error before the connection is closed, if it still sends.
const LINGER: Duration = Duration::from_secs(1);

/// Paths that work even if the member has too many connections.
const ALWAYS_SERVED: [&str; 5] = [
    "/livez",
    "/readyz",
    "/metrics",
    "/metrics/targets",
    "/v1/status",
];

/// Paths that need no token.
const HEALTH: [&str; 2] = ["/livez", "/readyz"];

/// Boxed, because hyper needs a future that can be moved.
type Responding = Pin<Box<dyn Future<Output = Result<Response, std::convert::Infallible>> + Send>>;

/// Serves HTTP connections.
pub(in crate::server) struct Server {
    router: Router,
    gateway: Arc<Gateway>,
    guard: Guard,
    /// Whether requests need neither TLS nor a token.
    is_public: bool,
}

impl Server {
    pub(in crate::server) fn new(gateway: Arc<Gateway>, config: &Config) -> Self {
        let origins = config.cors.clone().map_or_else(Vec::new, |cors| cors.0);
        let mut names = config.tls_name.clone().map_or_else(Vec::new, |it| it.0);
        let advertised = gateway.service.client_address().parse::<Authority>();
        names.extend(advertised.map(|address| address.host().to_owned()));
        names.push(host_name());
        Self {
            router: router(Arc::clone(&gateway), &origins),
            gateway,
            guard: Guard::new(origins, names),
            is_public: false,
        }
    }

    /// Creates a server for health checks and metrics only.
    pub(in crate::server) fn for_health(gateway: Arc<Gateway>, config: &Config) -> Self {
        Self {
            router: health_router(Arc::clone(&gateway)),
            is_public: true,
            ..Self::new(gateway, config)
        }
    }

    /// Serves one connection until it ends, or until `stopping` is cancelled and the request that
    /// was read has its response.
    pub(in crate::server) async fn serve(
        &self,
        socket: Socket,
        newcomer: Newcomer<'_>,
        stopping: CancellationToken,
    ) -> io::Result<()> {
        let caller = newcomer.caller;
        // Only a plain connection to a loopback address gets the check for DNS rebinding. With TLS, the certificate
        // prevents that attack.
        let is_local = !caller.is_encrypted() && socket.tcp().local_addr()?.ip().is_loopback();
        let (account, peer) = (newcomer.account, Peer::new(newcomer));
        let service = service_fn(|mut request: Request<Incoming>| {
            request.extensions_mut().insert(account.clone());
            self.respond(request, is_local, &peer)
        });

        // Count the bytes in both directions. `received` tells the timer that a request has begun to arrive.
        let received = Arc::new(AtomicBool::new(true));
        let socket = {
            let received = Arc::clone(&received);
            let socket = InspectWriter::new(socket, |bytes| account.count(bytes.len()));
            InspectReader::new(socket, move |bytes| {
                account.count(bytes.len());
                if !bytes.is_empty() {
                    received.store(true, Ordering::Relaxed);
                }
            })
        };

        let mut connection = http1::Builder::new()
            .timer(HeadTimer { received })
            .header_read_timeout(HEAD)
            .max_header_size(MAX_HEAD_BYTES)
            .max_buf_size(BUFFER)
            // Most responses are short, and one buffer is faster for those.
            .writev(false)
            .serve_connection(TokioIo::new(socket), service);

        // Serve until the connection ends. The socket stays open, so that `close` can drain it.
        let mut stopped = false;
        loop {
            tokio::select! {
                () = stopping.cancelled(), if !stopped => {
                    stopped = true;
                    Pin::new(&mut connection).graceful_shutdown();
                }
                ended = poll_fn(|context| connection.poll_without_shutdown(context)) => {
                    ended.map_err(io::Error::other)?;
                    break;
                }
            }
        }

        let socket = connection
            .into_parts()
            .io
            .into_inner()
            .into_inner()
            .into_inner();
        // Ignore the result: if the client is gone, nobody waits for the last response.
        let _ = tokio::time::timeout(LINGER, close(socket)).await;
        Ok(())
    }

    fn respond_as_etcd(&self, request: Request<Incoming>, peer: Peer) -> Responding {
        let is_refused = peer.capacity == Capacity::Exceeded;
        let connection = etcd::Connection::new(&self.gateway, peer);
        let gateway = Arc::clone(&self.gateway);
        Box::pin(async move {
            let mut response = etcd::respond(connection, request).await;
            if is_refused || is_shed(&gateway, &response) {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(header::CONNECTION, close);
            }
            Ok(response)
        })
    }

    fn respond(&self, mut request: Request<Incoming>, is_local: bool, peer: &Peer) -> Responding {
        let (capacity, caller) = (peer.capacity, peer.caller);
        let (pending_login, visit) = (Arc::clone(&peer.pending_login), Arc::clone(&peer.visit));
        let agent = request.headers().get(axum::http::header::USER_AGENT);
        visit.set_names(
            agent.and_then(|it| it.to_str().ok()).unwrap_or_default(),
            "",
        );
        visit.count(1);

        let allowed = self.guard.check(&request, is_local);
        // etcd's API has its own login and its own errors, so it skips the rest of this function.
        if allowed.is_ok() && !self.is_public && etcd::takes(&request) {
            return self.respond_as_etcd(request, peer.clone());
        }

        // Browsers use OPTIONS without credentials to ask what a website may do, and so do some health checks. Note the
        // method now, because a probe is turned into a GET.
        let is_options = request.method() == Method::OPTIONS;
        let is_probe = health::translate_probe(&mut request);
        let conditions = match *request.method() {
            Method::GET | Method::HEAD if !is_probe => Conditions::of_read(request.headers()),
            _ => Conditions::default(),
        };

        // A connection beyond the limit gets only the paths for monitoring.
        let allowed = allowed.and_then(|()| {
            match capacity == Capacity::Exceeded && !ALWAYS_SERVED.contains(&request.uri().path()) {
                true => Err(Problem::too_many_connections(
                    &self.gateway.service.bounds(),
                )),
                false => Ok(()),
            }
        });

        let mut router = self.router.clone();
        let gateway = Arc::clone(&self.gateway);
        let is_public = self.is_public;
        Box::pin(async move {
            // Identify the sender. OPTIONS needs no login, and neither does a health check, but a closed cluster
            // requires TLS for that.
            let authenticated = match is_public {
                true => Ok(Identity::Cluster),
                false => {
                    gateway
                        .service
                        .authenticate(caller, token(request.headers()))
                        .await
                }
            };
            let may_probe = caller.is_encrypted() || gateway.service.keys().is_none();
            let is_public = is_options || HEALTH.contains(&request.uri().path()) && may_probe;
            visit.set_sender(authenticated.as_ref().ok().copied());
            let is_anonymous = authenticated.is_err();
            if let Ok(sender) = &authenticated {
                pending_login.lock().take();
                request.extensions_mut().insert(*sender);
            }
            let allowed = allowed.and(match authenticated {
                Err(error) if !is_public => Err(Problem::from(error)),
                _ => Ok(()),
            });

            let mut response = match allowed {
                Ok(()) => conditions.apply(router.call(request.map(Body::new)).await?),
                Err(problem) => problem.into_response(),
            };
            if is_probe {
                // A probe needs no login, so it gets only the status.
                response = response.status().into_response();
            }

            // Add the common headers. Close the connection if it is beyond the limit, has no login, or should move to
            // another member.
            let is_shed = is_shed(&gateway, &response);
            let headers = response.headers_mut();
            headers.insert(
                header::X_CONTENT_TYPE_OPTIONS,
                HeaderValue::from_static("nosniff"),
            );
            headers
                .entry(header::CACHE_CONTROL)
                .or_insert(HeaderValue::from_static("no-cache"));
            if capacity == Capacity::Exceeded || is_anonymous || is_shed {
                headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(response)
        })
    }
}

/// Returns whether the client should retry on a new connection, which a load balancer gives to another member.
fn is_shed(gateway: &Gateway, response: &Response) -> bool {
    response.status() == StatusCode::SERVICE_UNAVAILABLE
        && gateway.service.fitness().sheds_connections()
}

/// Closes a connection so that the client receives the last response: closing a socket that has
/// unread bytes in it discards what is still on its way.
async fn close(mut socket: Socket) -> io::Result<()> {
    socket.shutdown().await?;
    let mut rest = [0; 4096];
    while socket.read(&mut rest).await? > 0 {}
    Ok(())
}

/// Tells hyper the time. hyper limits the time for the head of a request, but counts from the end of
/// the previous response. This timer starts when the first bytes of the request arrive.
#[derive(Clone)]
struct HeadTimer {
    /// Whether bytes were received since the previous response.
    received: Arc<AtomicBool>,
}

impl Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        Box::pin(HeadSleep {
            duration,
            received: Arc::clone(&self.received),
            running: None,
        })
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(deadline.saturating_duration_since(Instant::now()))
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, deadline: Instant) {
        self.received.store(false, Ordering::Relaxed);
        *sleep = self.sleep_until(deadline);
    }
}

struct HeadSleep {
    duration: Duration,
    received: Arc<AtomicBool>,
    running: Option<Pin<Box<tokio::time::Sleep>>>,
}

impl Sleep for HeadSleep {}

impl Future for HeadSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if !self.received.load(Ordering::Relaxed) {
            // hyper polls again when the socket has bytes.
            return Poll::Pending;
        }
        let duration = self.duration;
        self.running
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(duration)))
            .as_mut()
            .poll(context)
    }
}
