//! The server side of TLS.

use std::{io, sync::Arc};

use common::transport::{MEMBER_NAME, Socket, refuse_tls, server_config};
use rustls::{
    ServerConfig,
    server::{Acceptor, ClientHello, NoServerSessionStorage, ResolvesServerCert},
    version::{TLS12, TLS13},
};
use tokio::{net::TcpStream, runtime};
use tokio_rustls::{LazyConfigAcceptor, TlsStream};
use tokio_util::task::AbortOnDropHandle;

use super::{GivenCertificate, Keys};
use crate::process::failure::Failure;

/// The first byte of a TLS connection.
const TLS: u8 = 0x16;

/// The name of HTTP/2 in a handshake.
const HTTP2: &[u8] = b"h2";

/// Accepts the TLS connections of one port.
///
/// It computes one handshake at a time, on its own thread. So a flood of them delays a heartbeat by one
/// handshake, not by all.
pub struct Handshakes {
    /// For our own clients and members, which may have a certificate. A browser would ask its user for
    /// one.
    ours: Arc<ServerConfig>,
    others: Arc<ServerConfig>,
    /// For gRPC clients. In a closed cluster, they may have a certificate, too.
    grpc: Arc<ServerConfig>,
    /// For those of them that lack TLS 1.3.
    old_grpc: Arc<ServerConfig>,
    runtime: Option<runtime::Runtime>,
}

impl Handshakes {
    /// Returns `None` without any certificate: the port then has no TLS.
    pub fn new(
        keys: Option<&Keys>,
        given: Option<&Arc<GivenCertificate>>,
    ) -> Result<Option<Self>, Failure> {
        let own = keys.map(|keys| Arc::clone(&keys.certificate) as Arc<dyn ResolvesServerCert>);
        let Some(public) = given.map(|given| Arc::clone(given) as _).or(own.clone()) else {
            return Ok(None);
        };
        let grpc = with_http2(&server_config(Arc::clone(&public), keys.is_some()));
        let others = server_config(public, false);
        let mut builder = runtime::Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("raftnoded-tls");
        let runtime = builder.build().map_err(|error| Failure::new(1, error))?;
        Ok(Some(Self {
            ours: own.map_or(Arc::clone(&others), |own| server_config(own, true)),
            others,
            old_grpc: Arc::clone(&grpc),
            grpc,
            runtime: Some(runtime),
        }))
    }

    /// Also accepts TLS 1.2, but not from members and our own clients.
    pub fn with_tls12(mut self) -> Result<Self, Failure> {
        let provider = Arc::clone(self.others.crypto_provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13, &TLS12])
            .map_err(|error| Failure::new(1, error))?
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(&self.others.cert_resolver));
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        self.old_grpc = with_http2(&config);
        self.others = Arc::new(config);
        Ok(self)
    }

    /// Returns whether [`Handshakes::open`] failed because there is no common version or cipher.
    pub fn is_incompatible(error: &io::Error) -> bool {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        matches!(cause, Some(rustls::Error::PeerIncompatible(_)))
    }

    /// Performs the handshake of a connection if it starts with one. Without `handshakes`, TLS is refused,
    /// and the result is `None`.
    pub async fn open(handshakes: Option<&Self>, socket: TcpStream) -> io::Result<Option<Socket>> {
        let mut socket = Socket::from(socket);
        let mut first = [0];
        if socket.peek(&mut first).await? == 0 || first != [TLS] {
            return Ok(Some(socket));
        }
        match handshakes {
            // Boxed to keep the connection's future small.
            Some(handshakes) => Box::pin(handshakes.accept(socket)).await.map(Some),
            None => refuse_tls(socket).await.map(|()| None),
        }
    }

    async fn accept(&self, socket: Socket) -> io::Result<Socket> {
        let Socket::Plain(socket) = socket else {
            return Err(io::Error::other("TLS inside TLS"));
        };
        let [ours, others, grpc, old_grpc] =
            [&self.ours, &self.others, &self.grpc, &self.old_grpc].map(Arc::clone);
        let handshake = async move {
            let begun = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
            let hello = begun.client_hello();
            let config = match is_grpc(&hello) {
                true if has_tls13(&hello) => grpc,
                true => old_grpc,
                false if hello.server_name() == Some(MEMBER_NAME) => ours,
                false => others,
            };
            begun.into_stream(config).await
        };
        let Some(runtime) = &self.runtime else {
            return Err(io::ErrorKind::ConnectionAborted.into());
        };
        let stream = AbortOnDropHandle::new(runtime.spawn(handshake)).await??;
        Ok(Socket::Tls(Box::new(TlsStream::from(stream))))
    }
}

fn with_http2(config: &ServerConfig) -> Arc<ServerConfig> {
    let mut config = config.clone();
    config.alpn_protocols = vec![HTTP2.to_vec()];
    Arc::new(config)
}

/// Returns whether a client offers HTTP/2, but no HTTP/1. Browsers and curl offer both, and stay with HTTP/1.
fn is_grpc(hello: &ClientHello<'_>) -> bool {
    let offered = || hello.alpn().into_iter().flatten();
    offered().any(|it| it == HTTP2) && !offered().any(|it| it.starts_with(b"http/1"))
}

fn has_tls13(hello: &ClientHello<'_>) -> bool {
    // Its cipher suites start with this byte (RFC 8446, appendix B.4).
    let mut suites = hello.cipher_suites().iter();
    suites.any(|suite| u16::from(*suite) >> 8 == 0x13)
}

impl Drop for Handshakes {
    fn drop(&mut self) {
        // Waiting for the thread is not possible in asynchronous code.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
