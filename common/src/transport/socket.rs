//! A TCP connection, with TLS in a closed cluster.
//!
//! The TLS handshake accepts every certificate. It only proves that the other side has the private
//! key. [`Peer`] then tells whose key that is, and the caller decides before it sends anything. So
//! dates, names and public CAs play no role between members, and a client needs only the hash of the
//! cluster's CA key, which is in its token.
//!
//! Sessions are never resumed: rustls would take the certificate of a resumed session from the ticket.

use std::{
    io,
    pin::Pin,
    sync::{Arc, LazyLock},
    task::{Context, Poll, ready},
    time::Duration,
};

use data_encoding::BASE64;
use parking_lot::RwLock;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme,
    client::{
        ResolvesClientCert, Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        NoClientAuth, ParsedCertificate, ResolvesServerCert,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    version::TLS13,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf},
    net::TcpStream,
    task::coop,
};
use tokio_rustls::{TlsConnector, TlsStream};

use super::{rotation::Rotation, tune};
use crate::token::{InvalidToken, KeyHash, Token};

/// The name by which raftnode's own clients ask for a member. Every member has a certificate for it.
pub const MEMBER_NAME: &str = "raftnode.internal";

/// How many bytes of a read count as one of the 128 operations after which tokio lets other tasks run.
const OPERATION_BYTES: usize = 16 * 1024;

static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));

/// A TCP connection, perhaps with TLS.
#[derive(Debug)]
pub enum Socket {
    /// Plaintext.
    Plain(TcpStream),
    /// TLS 1.3.
    Tls(Box<TlsStream<TcpStream>>),
}

impl Socket {
    /// Returns the TCP connection.
    pub fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    /// Returns what the other side proved, if it sent a certificate.
    pub fn peer(&self) -> Option<Peer> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(stream) => Peer::new(stream.get_ref().1.peer_certificates()?),
        }
    }

    /// Waits for the next bytes, copies them and leaves them in the socket. Returns how many there are: 0
    /// at the end. With TLS, the bytes of one record do not become more.
    ///
    /// # Errors
    /// If the connection is broken.
    pub async fn peek(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.peek(buffer).await,
            Self::Tls(stream) => {
                let bytes = stream.fill_buf().await?;
                let length = bytes.len().min(buffer.len());
                buffer[..length].copy_from_slice(&bytes[..length]);
                Ok(length)
            }
        }
    }
}

impl From<TcpStream> for Socket {
    fn from(socket: TcpStream) -> Self {
        Self::Plain(socket)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        ready!(match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_read(cx, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
        })?;

        // Charge a large read to the task's budget as several operations. Otherwise the task would read a hundred large
        // messages before the tasks that use and free them can run.
        for _ in 0..(room - buffer.remaining()) / OPERATION_BYTES {
            match coop::poll_proceed(cx) {
                Poll::Ready(operation) => operation.made_progress(),
                Poll::Pending => break,
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    /// HTTP/2 would otherwise need two system calls for each frame.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // `send` is faster than `writev`, and raises no SIGPIPE.
        if let [only] = parts {
            return self.poll_write(cx, only);
        }
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, parts),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.tcp().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

/// The other side of a TLS connection. It has the private key of the first certificate.
#[derive(Clone, Debug)]
pub struct Peer {
    key: KeyHash,
    certificates: Vec<CertificateDer<'static>>,
}

impl Peer {
    fn new(certificates: &[CertificateDer<'_>]) -> Option<Self> {
        Some(Self {
            key: key_of(certificates.first()?)?,
            certificates: certificates
                .iter()
                .map(|one| one.clone().into_owned())
                .collect(),
        })
    }

    /// Returns the hash of its public key.
    pub fn key(&self) -> KeyHash {
        self.key
    }

    /// Returns the certificate of the CA with this key as PEM, if the peer sent it.
    pub fn ca_certificate(&self, ca: KeyHash) -> Option<String> {
        let certificate = self
            .certificates
            .iter()
            .find(|certificate| key_of(certificate) == Some(ca))?;
        Some(certificate_pem(certificate))
    }

    /// Returns whether the CA with this key has signed its certificate.
    pub fn is_certified_by(&self, ca: KeyHash) -> bool {
        // Certificates of members are valid at every time. So the clock need not be right.
        let always = UnixTime::since_unix_epoch(Duration::from_secs(1 << 31));
        let Some((own, others)) = self.certificates.split_first() else {
            return false;
        };

        // The peer sends the certificate of its CA, too. Trust that one only if it has the expected key.
        let has_ca_key = |certificate: &&CertificateDer<'_>| key_of(certificate) == Some(ca);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(others.iter().filter(has_ca_key).cloned());

        let algorithms = PROVIDER.signature_verification_algorithms.all;
        ParsedCertificate::try_from(own).is_ok_and(|own| {
            verify_server_cert_signed_by_trust_anchor(&own, &roots, &[], always, algorithms).is_ok()
        })
    }

    /// Returns whether it is a node that no cluster has admitted yet: it has a member's name, but no CA.
    fn is_joining(&self) -> bool {
        let ([own], Ok(name)) = (&self.certificates[..], ServerName::try_from(MEMBER_NAME)) else {
            return false;
        };
        ParsedCertificate::try_from(own).is_ok_and(|own| verify_server_name(&own, &name).is_ok())
    }
}

/// Encodes a certificate as PEM.
pub fn certificate_pem(certificate: &CertificateDer<'_>) -> String {
    // Lines have 64 characters (RFC 7468, section 2).
    let lines = certificate.chunks(48);
    let lines: String = lines.map(|line| BASE64.encode(line) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

/// Returns the hash of the public key in a certificate, if it can be read.
pub fn key_of(certificate: &CertificateDer<'_>) -> Option<KeyHash> {
    let parsed = ParsedCertificate::try_from(certificate).ok()?;
    Some(KeyHash::of(&parsed.subject_public_key_info()))
}

/// Accepts every certificate, and verifies that the other side has its private key.
#[derive(Debug)]
struct AnyKey;

fn verify_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let algorithms = &PROVIDER.signature_verification_algorithms;
    verify_tls13_signature(message, certificate, signature, algorithms)
}

fn schemes() -> Vec<SignatureScheme> {
    PROVIDER
        .signature_verification_algorithms
        .supported_schemes()
}

fn too_old() -> rustls::Error {
    rustls::Error::General("TLS 1.3 is required".to_owned())
}

impl ServerCertVerifier for AnyKey {
    fn verify_server_cert(
        &self,
        _own: &CertificateDer<'_>,
        _others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(too_old())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        schemes()
    }
}

impl ClientCertVerifier for AnyKey {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _own: &CertificateDer<'_>,
        _others: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(too_old())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        schemes()
    }
}

/// Creates the TLS settings of a server. With `ask`, clients may send a certificate, and
/// [`Socket::peer`] returns it.
///
/// # Panics
/// Never: the cryptography that this crate is built with has TLS 1.3.
pub fn server_config(certificate: Arc<dyn ResolvesServerCert>, ask: bool) -> Arc<ServerConfig> {
    let verifier: Arc<dyn ClientCertVerifier> = match ask {
        true => Arc::new(AnyKey),
        false => Arc::new(NoClientAuth),
    };
    let mut config = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS13])
        .expect("the provider has TLS 1.3")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(certificate);
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

/// How a client identifies itself to a closed cluster, and recognizes its members.
#[derive(Clone, Debug)]
pub struct Credentials {
    tls: Arc<ClientConfig>,
    ca: KeyHash,
    token: Option<Token>,
    /// The address and the key of the only member that knows the token. It may not have a certificate yet.
    only: Option<(String, KeyHash)>,
    /// The keys of the members that a member knows. All clones share them.
    members: Arc<RwLock<Vec<KeyHash>>>,
    pub(super) rotation: Option<Arc<Rotation>>,
}

impl Credentials {
    /// Uses a token.
    pub fn new(token: Token) -> Self {
        Self {
            tls: client_config(None),
            ca: token.ca(),
            token: Some(token),
            only: None,
            members: Arc::default(),
            rotation: None,
        }
    }

    /// Uses the file `tls/local.token` in the data directory of a member: a token, the address of the member,
    /// and the hash of its key. Only this member knows the token, so the client reaches the others through
    /// it.
    ///
    /// # Errors
    /// If the file is not complete.
    pub fn local(file: &str) -> Result<Self, InvalidToken> {
        let [token, address, key] = file.lines().collect::<Vec<_>>()[..] else {
            return Err(InvalidToken);
        };
        Ok(Self {
            only: Some((address.to_owned(), key.parse()?)),
            ..Self::new(token.parse()?)
        })
    }

    /// Uses the key of a member, for connections between members.
    pub fn member(ca: KeyHash, certificate: Arc<dyn ResolvesClientCert>) -> Self {
        Self {
            tls: client_config(Some(certificate)),
            ca,
            token: None,
            only: None,
            members: Arc::default(),
            rotation: None,
        }
    }

    /// Returns the hash of the CA key of the cluster.
    pub fn ca(&self) -> KeyHash {
        self.ca
    }

    /// Returns the token.
    pub fn token(&self) -> Option<&Token> {
        self.token.as_ref()
    }

    /// Returns the address of the only member that accepts these credentials, if they are local.
    pub fn only(&self) -> Option<&str> {
        let (address, _) = self.only.as_ref()?;
        Some(address)
    }

    /// Returns the only member that accepts these credentials, if that is another one.
    pub(crate) fn elsewhere(&self, address: &str) -> Option<&str> {
        self.only().filter(|only| *only != address)
    }

    /// Also trusts the members with these keys, whatever their CA is. They differ while the CA is being replaced.
    #[doc(hidden)]
    pub fn set_members(&self, keys: impl IntoIterator<Item = KeyHash>) {
        *self.members.write() = Vec::from_iter(keys);
    }

    /// Returns whether the other side of a connection belongs to the cluster.
    #[doc(hidden)]
    pub fn belongs(&self, peer: &Peer) -> bool {
        let only = self.only.as_ref().map(|(_, key)| *key);
        let is_known = only == Some(peer.key()) || self.members.read().contains(&peer.key());
        is_known || peer.is_certified_by(self.ca)
    }

    /// Performs the handshake and accepts any server. The caller must check [`Socket::peer`] before it
    /// sends anything.
    ///
    /// # Errors
    /// If the server does not speak TLS, or the connection breaks.
    pub async fn encrypt(&self, socket: TcpStream) -> io::Result<Socket> {
        let name = ServerName::try_from(MEMBER_NAME).map_err(io::Error::other)?;
        let stream = TlsConnector::from(Arc::clone(&self.tls)).connect(name, socket);
        Ok(Socket::Tls(Box::new(TlsStream::from(stream.await?))))
    }
}

fn client_config(certificate: Option<Arc<dyn ResolvesClientCert>>) -> Arc<ClientConfig> {
    let config = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS13])
        .expect("the provider has TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyKey));
    let mut config = match certificate {
        Some(certificate) => config.with_client_cert_resolver(certificate),
        None => config.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

/// Tells a TLS client that this server does not speak TLS, and closes the connection.
///
/// # Errors
/// If the connection is broken.
pub async fn refuse_tls(mut socket: Socket) -> io::Result<()> {
    // An alert: fatal, protocol version.
    socket.write_all(&[21, 3, 3, 0, 2, 2, 70]).await?;
    socket.shutdown().await?;
    // Closing a connection with unread bytes would discard the alert.
    let mut sink = tokio::io::sink();
    let rest = tokio::io::copy(&mut socket, &mut sink);
    let _ = tokio::time::timeout(Duration::from_secs(1), rest).await;
    Ok(())
}

/// Connects to the client port of a member. With credentials, it uses TLS and checks that the server is
/// a member of their cluster.
///
/// # Errors
/// [`io::ErrorKind::PermissionDenied`] if the server belongs to another cluster, or is not closed.
/// [`io::ErrorKind::NotConnected`] if it waits to join one.
pub async fn connect(address: &str, credentials: Option<&Credentials>) -> io::Result<Socket> {
    let socket = super::names::connect(address).await?;
    secure(socket, address, credentials).await
}

/// Does the part of [`connect`] that follows the handshake of TCP.
pub(crate) async fn secure(
    socket: TcpStream,
    address: &str,
    credentials: Option<&Credentials>,
) -> io::Result<Socket> {
    tune(&socket)?;
    let Some(credentials) = credentials else {
        return Ok(socket.into());
    };

    let denied = |message| Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
    let socket = match credentials.encrypt(socket).await {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return denied(format!(
                "{address} does not speak TLS as a secured cluster does ({error}); if the cluster is open, \
                 connect without a token"
            ));
        }
        socket => socket?,
    };

    // The handshake accepts any certificate. So check whose it is now, before the caller sends its token.
    match socket.peer() {
        Some(peer) if credentials.belongs(&peer) => Ok(socket),
        // It may be the replacement of a member, so clients must keep trying.
        Some(peer) if peer.is_joining() => Err(io::Error::new(
            io::ErrorKind::NotConnected,
            "it has not joined a cluster yet",
        )),
        _ => denied(format!(
            "{address} does not belong to the cluster that the token is for; nothing was sent to it. If \
             its cluster is open, connect without a token"
        )),
    }
}
