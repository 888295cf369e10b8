//! Accepts client connections and recognizes the protocol of each by its first bytes.
//!
//! The first byte may also start TLS. What is inside is then recognized in the same way. A closed member
//! serves nobody else, and each protocol says so with its own error.

use std::{io, sync::Arc, time::Duration};

use axum::http::HeaderValue;
use common::transport::{self, Socket};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
};
use tokio_util::sync::CancellationToken;

use super::{Gateway, classic, http, redis, rpc};
use crate::{
    connections::{Capacity, Connections, PendingLogin},
    failure::Failure,
    keys::Handshakes,
    service::{Protocol, Service},
};

/// The maximum number of connections that have not identified themselves.
const MAX_PENDING_LOGINS: usize = 1000;

/// How long a client may take for the TLS handshake and the bytes that tell its protocol.
const DETECTION_TIMEOUT: Duration = rpc::HELLO_TIMEOUT;

/// The length of OPTIONS and CONNECT.
const LONGEST_METHOD: usize = 7;

/// The interval of looking for more bytes, if a client sends less than a word.
const PEEK_INTERVAL: Duration = Duration::from_millis(5);

/// How long to send the last replies at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

impl Protocol {
    /// Returns the protocol that starts with these bytes, `Err` if none does, or `Ok(None)` if more bytes
    /// are needed.
    fn of(start: &[u8]) -> Result<Option<Self>, u8> {
        Ok(Some(match start.first() {
            None => return Ok(None),
            Some(0) => Self::Rpc,
            Some(b'{') => Self::Classic,
            Some(b'*') => Self::Redis,
            Some(first) if first.is_ascii_alphabetic() => {
                let end = start.iter().position(|byte| !byte.is_ascii_uppercase());
                match end.map(|end| &start[end..]) {
                    Some([b' ', b'/', ..]) => Self::Http,
                    Some([b' ']) => return Ok(None),
                    None if start.len() <= LONGEST_METHOD => return Ok(None),
                    _ => Self::Redis,
                }
            }
            Some(first) => return Err(*first),
        }))
    }
}

/// Reads the protocol. The bytes stay in the socket.
async fn recognize(socket: &mut Socket) -> io::Result<Option<Protocol>> {
    let mut start = [0; LONGEST_METHOD + 2];
    loop {
        let length = socket.peek(&mut start).await?;
        if length == 0 {
            return Ok(None);
        }
        let found = Protocol::of(&start[..length]).map_err(|first| {
            let reason =
                format!("this port has no protocol that starts with the byte {first:#04x}");
            io::Error::new(io::ErrorKind::InvalidData, reason)
        });
        if let Some(protocol) = found? {
            return Ok(Some(protocol));
        }
        // The socket stays readable, so there is nothing to wait for.
        tokio::time::sleep(PEEK_INTERVAL).await;
    }
}

/// Serves clients.
pub(crate) struct Server {
    gateway: Arc<Gateway>,
    http: http::Server,
    health: http::Server,
    redis: redis::Server,
    relays: Semaphore,
    /// For a closed member, or one with `--tls-cert`.
    handshakes: Option<Handshakes>,
}

impl Server {
    /// Creates a server for a member. Websites with these origins may use the HTTP API. `databases` are
    /// the first namespaces of the Redis protocol.
    pub(crate) fn new(
        service: Arc<Service>,
        origins: Vec<HeaderValue>,
        databases: Vec<String>,
    ) -> Result<Self, Failure> {
        let handshakes = Handshakes::new(service.keys(), service.certificate())?;
        let gateway = Arc::new(Gateway::new(service, origins));
        Ok(Self {
            http: http::Server::new(Arc::clone(&gateway)),
            health: http::Server::for_health(Arc::clone(&gateway)),
            redis: redis::Server::new(Arc::clone(&gateway), databases),
            gateway,
            relays: Semaphore::new(rpc::relay::MAX_RELAYED),
            handshakes,
        })
    }

    /// Accepts connections for all protocols, and on the special ports for one protocol each, until they are
    /// closed.
    pub(crate) fn serve(
        self,
        clients: TcpListener,
        special: Vec<(TcpListener, Protocol)>,
    ) -> Connections {
        let connections = Connections::with_grace(SHUTDOWN_GRACE);
        let server = Arc::new(self);
        for (listener, protocol) in special {
            server.accept(&connections, listener, Some(protocol));
        }
        server.accept(&connections, clients, None);
        connections
    }

    fn accept(
        self: &Arc<Self>,
        connections: &Connections,
        listener: TcpListener,
        only: Option<Protocol>,
    ) {
        let server = Arc::clone(self);
        let stopping = connections.stopping();
        let limit = server.gateway.service.bounds().max_connections;
        connections.accept(
            listener,
            limit,
            MAX_PENDING_LOGINS,
            move |socket, capacity, pending_login| {
                let server = Arc::clone(&server);
                // Each connection has its own token, because a shared one is a contended lock.
                let stopping = stopping.child_token();
                async move {
                    if let Err(error) = server
                        .serve_connection(socket, capacity, pending_login, only, stopping)
                        .await
                    {
                        tracing::debug!(%error, "client connection ended");
                    }
                }
            },
        );
    }

    /// Performs the TLS handshake, if there is one, and recognizes the protocol.
    async fn open(&self, socket: TcpStream) -> io::Result<Option<(Socket, Protocol)>> {
        let opened = Handshakes::open(self.handshakes.as_ref(), socket).await?;
        let Some(mut socket) = opened else {
            return Ok(None);
        };
        let found = recognize(&mut socket).await?;
        Ok(found.map(|found| (socket, found)))
    }

    async fn serve_connection(
        &self,
        socket: TcpStream,
        capacity: Capacity,
        pending_login: PendingLogin,
        only: Option<Protocol>,
        stopping: CancellationToken,
    ) -> io::Result<()> {
        transport::tune(&socket)?;
        let opened = tokio::select! {
            () = stopping.cancelled() => return Ok(()),
            opened = tokio::time::timeout(DETECTION_TIMEOUT, self.open(socket)) => opened??,
        };
        let Some((socket, mut found)) = opened else {
            return Ok(());
        };
        if (only, found) == (Some(Protocol::Health), Protocol::Http) {
            found = Protocol::Health;
        }
        let _open = self.gateway.service.enter_connection(found);
        match Some(found).filter(|found| only.is_none_or(|only| only == *found)) {
            Some(Protocol::Rpc) => {
                let service = Arc::clone(&self.gateway.service);
                // Boxed, because each connection needs memory for the largest future.
                Box::pin(rpc::serve(
                    socket,
                    capacity,
                    pending_login,
                    service,
                    &self.relays,
                    stopping,
                ))
                .await
            }
            Some(Protocol::Http) => {
                self.http
                    .serve(socket, capacity, pending_login, stopping)
                    .await
            }
            Some(Protocol::Health) => {
                self.health
                    .serve(socket, capacity, pending_login, stopping)
                    .await
            }
            Some(Protocol::Redis) => {
                Box::pin(self.redis.serve(socket, capacity, pending_login, stopping)).await
            }
            Some(Protocol::Classic) => {
                classic::serve(socket, capacity, &self.gateway, stopping).await
            }
            None => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("this port does not serve {found:?}"),
            )),
        }
    }
}
