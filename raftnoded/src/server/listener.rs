//! Accepts client connections and recognizes the protocol of each by its first bytes.
//!
//! The first byte may also start TLS. What is inside is then recognized in the same way. A member of a closed
//! cluster serves no data without TLS, and each protocol says so with its own error. The same holds for a caller that
//! the [`OwnerCheck`] refuses.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use common::transport::{self, Socket};
use parking_lot::Mutex;
use raftnoded_base::{
    process::{
        connections::{Capacity, Connections, LogLimit, PendingLogin},
        failure::Failure,
        owners::{OwnerCheck, Refusal},
    },
    tls::Handshakes,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{Gateway, classic, detection::recognize, etcd, http, peer::Newcomer, redis, rpc};
use crate::{
    config::{Config, TlsVersion},
    service::{Caller, Protocol, Service, budget::Account},
};

/// The maximum number of connections that have not identified themselves.
const MAX_PENDING_LOGINS: usize = 1000;

/// How long a client may take for the TLS handshake and the bytes that tell its protocol.
const DETECTION_TIMEOUT: Duration = rpc::HELLO_TIMEOUT;

/// How long to send the last replies at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Serves clients.
pub(crate) struct Server {
    gateway: Arc<Gateway>,
    http: http::Server,
    health: http::Server,
    redis: redis::Server,
    /// Limits the connections that are relayed to other members.
    relays: Semaphore,
    /// Performs TLS handshakes. Only a closed member, or one with `--tls-cert`, has it.
    handshakes: Option<Handshakes>,
    tls_min_version: TlsVersion,
    owners: OwnerCheck,
    /// Limits how often the log mentions clients that cannot be told why they are refused.
    refusals: Mutex<LogLimit>,
}

impl Server {
    /// Creates a server for a member.
    pub(crate) fn new(
        service: Arc<Service>,
        config: &Config,
        owners: OwnerCheck,
    ) -> Result<Self, Failure> {
        let mut handshakes = Handshakes::new(service.keys(), service.certificate())?;
        if config.tls_min_version == TlsVersion::V12 {
            handshakes = handshakes.map(Handshakes::with_tls12).transpose()?;
        }

        let gateway = Arc::new(Gateway::new(service));
        Ok(Self {
            http: http::Server::new(Arc::clone(&gateway), config),
            health: http::Server::for_health(Arc::clone(&gateway), config),
            redis: redis::Server::new(Arc::clone(&gateway)),
            gateway,
            relays: Semaphore::new(rpc::relay::MAX_RELAYED),
            handshakes,
            tls_min_version: config.tls_min_version,
            owners,
            refusals: Mutex::default(),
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

    /// Serves each connection to a port in a new task. A special port has `only` one protocol.
    fn accept(
        self: &Arc<Self>,
        connections: &Connections,
        listener: TcpListener,
        only: Option<Protocol>,
    ) {
        let server = Arc::clone(self);
        let stopping = connections.stopping();
        let limit = server.gateway.service.bounds().max_connections;

        let serve = move |socket, capacity, pending_login| {
            let server = Arc::clone(&server);
            // Each connection has its own token, because a shared one is a contended lock.
            let stopping = stopping.child_token();

            async move {
                let served = server
                    .serve_connection(socket, capacity, pending_login, only, stopping)
                    .await;
                if let Err(error) = served {
                    tracing::debug!(%error, "client connection ended");
                }
            }
        };

        let places = connections.accept(listener, limit, MAX_PENDING_LOGINS, serve);

        // Let the status report when this port reaches its limit of connections.
        self.gateway.service.add_port(places);
    }

    /// Performs the TLS handshake, if there is one, and recognizes the protocol. With `may_idle`, the client
    /// may take any time before each of the two. Returns `None` if the client sends nothing, or if it starts TLS with a
    /// member that has none.
    async fn open(
        &self,
        socket: TcpStream,
        may_idle: bool,
    ) -> io::Result<Option<(Socket, Protocol)>> {
        if may_idle {
            socket.peek(&mut [0]).await?;
        }
        let mut deadline = Instant::now() + DETECTION_TIMEOUT;
        let client = socket.peer_addr()?;
        let handshake = Handshakes::open(self.handshakes.as_ref(), socket);
        let opened = timeout_at(deadline, handshake).await?;
        let opened = opened.inspect_err(|error| self.log_refusal(client, error));

        let Some(mut socket) = opened? else {
            return Ok(None);
        };

        if may_idle {
            socket.peek(&mut [0]).await?;
            deadline = Instant::now() + DETECTION_TIMEOUT;
        }
        let found = timeout_at(deadline, recognize(&mut socket)).await??;
        Ok(found.map(|found| (socket, found)))
    }

    /// Tells the operator if a handshake has failed because the client needs other TLS settings.
    fn log_refusal(&self, client: SocketAddr, error: &io::Error) {
        if Handshakes::is_incompatible(error) && self.refusals.lock().is_due() {
            let advice = match self.tls_min_version {
                TlsVersion::V13 => "it needs TLS 1.3; --tls-min-version 1.2 allows TLS 1.2",
                TlsVersion::V12 => "it needs TLS 1.3, or TLS 1.2 with ECDHE and an AEAD cipher",
            };
            tracing::warn!(%client, %error, "refused a TLS client: {advice}");
        }
    }

    /// Serves one connection, from its first byte to its end.
    async fn serve_connection(
        &self,
        socket: TcpStream,
        capacity: Capacity,
        pending_login: PendingLogin,
        only: Option<Protocol>,
        stopping: CancellationToken,
    ) -> io::Result<()> {
        let refusal = self.owners.refusal(&socket);
        transport::tune(&socket)?;

        // Pools of Redis clients connect long before their first command, so their port has no time limit. In a closed
        // cluster it has one, because they log in at once.
        let may_idle = only == Some(Protocol::Redis)
            && capacity == Capacity::Available
            && refusal.is_none()
            && self.gateway.service.keys().is_none();
        if may_idle {
            pending_login.waive();
        }

        let opened = tokio::select! {
            () = stopping.cancelled() => return Ok(()),
            opened = self.open(socket, may_idle) => opened?,
        };
        let Some((socket, mut found)) = opened else {
            return Ok(());
        };

        // A client that has sent a request and left will never read its error.
        if let Some(refusal @ Refusal::UnknownOwner) = refusal
            && only != Some(Protocol::Health)
            && self.refusals.lock().is_due()
        {
            tracing::warn!("refused a client: {refusal}");
        }

        // The port for health checks speaks HTTP, but has a different server.
        if (only, found) == (Some(Protocol::Health), Protocol::Http) {
            found = Protocol::Health;
        }

        // Keep the connection in the list of clients until `listed` is dropped. Open the account that counts its
        // memory.
        let address = socket.tcp().peer_addr().ok();
        let listed = self.gateway.service.enter_connection(found, address);
        let account = &Account::new(self.gateway.service.budget(), found);
        let newcomer = Newcomer {
            caller: Caller::new(&socket, found, refusal),
            capacity,
            pending_login,
            visit: &listed.visit,
            account,
        };

        let serving = async {
            // The large futures are boxed, so that a connection does not pay for the other protocols.
            match Some(found).filter(|found| is_served(*found, only)) {
                Some(Protocol::Rpc) => {
                    let service = Arc::clone(&self.gateway.service);
                    Box::pin(rpc::serve(
                        socket,
                        newcomer,
                        service,
                        &self.relays,
                        stopping,
                    ))
                    .await
                }
                Some(Protocol::Http) => self.http.serve(socket, newcomer, stopping).await,
                Some(Protocol::Health) => self.health.serve(socket, newcomer, stopping).await,
                Some(Protocol::Redis) => {
                    Box::pin(self.redis.serve(socket, newcomer, stopping)).await
                }
                Some(Protocol::Etcd) => {
                    Box::pin(etcd::serve(socket, newcomer, &self.gateway)).await
                }
                Some(Protocol::Classic) => {
                    classic::serve(socket, newcomer, &self.gateway, stopping).await
                }
                None => Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("this port does not serve {found:?}"),
                )),
            }
        };

        // The budget may evict a connection that holds memory which others need.
        tokio::select! {
            biased;
            served = serving => served,
            reason = account.evicted() => Err(reason),
        }
    }
}

/// Returns whether a port serves a protocol. A special port has `only` one.
fn is_served(protocol: Protocol, only: Option<Protocol>) -> bool {
    match only {
        None => true,
        // The port for HTTP has both versions of it, and etcd's gRPC is HTTP/2.
        Some(Protocol::Http) => matches!(protocol, Protocol::Http | Protocol::Etcd),
        Some(only) => protocol == only,
    }
}
