//! The keys of a member of a closed cluster, and the TLS connections that use them.
//!
//! ```text
//! tls/member.key   the private key of the member; it never leaves the machine
//! tls/ca.key       key and certificate of the cluster's CA; a node gets them when it is admitted
//! tls/ca.pem       only the certificate, for clients such as curl
//! tls/local.token  a token with all rights on this member, new at each start; see [`Credentials::local`]
//! ```
//!
//! Members know each other by their keys, which are in the membership. Only clients and joining nodes
//! need the CA. See [`ca`].

use std::{
    fmt, fs,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use common::{
    token::{KeyHash, Token, TokenHash, TokenKind},
    transport::{Credentials, MEMBER_NAME, Socket, refuse_tls, server_config},
};
use parking_lot::RwLock;
use rcgen::KeyPair;
use rustls::{
    InconsistentKeys, ServerConfig, SignatureScheme,
    client::ResolvesClientCert,
    crypto::aws_lc_rs::sign::{any_ecdsa_type, any_supported_type},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{Acceptor, ClientHello, ResolvesServerCert},
    sign::{CertifiedKey, SigningKey},
};
use tokio::{net::TcpStream, runtime};
use tokio_rustls::{LazyConfigAcceptor, TlsStream};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    ca::{self, Authority, AuthorityFile},
    failure::{DATA, Failure, SETTINGS},
};

/// How often to look for changes in the files of `--tls-cert`.
const RELOAD_EVERY: Duration = Duration::from_secs(5);

/// The first byte of a TLS connection.
const TLS: u8 = 0x16;

/// The source of the CA.
pub enum Origin {
    /// The data directory.
    Stored,
    /// A file from `raftnoded ca new`.
    File(PathBuf),
    /// This member creates it.
    New,
    /// The cluster that this node joins.
    Cluster(KeyHash),
}

/// The keys of this member.
pub struct Keys {
    directory: PathBuf,
    member: KeyPair,
    ca: KeyHash,
    /// Names and IP addresses by which clients may call this member.
    names: Vec<String>,
    authority: RwLock<Option<AuthorityFile>>,
    certificate: Arc<Certificate>,
    credentials: Credentials,
    join_token: Option<Token>,
    local_token: TokenHash,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({})", self.key())
    }
}

impl Keys {
    /// Reads or creates the keys in a data directory, and replaces the local token. `join_token` lets the
    /// node join a cluster, and `address` is for clients.
    pub fn open(
        data_dir: &Path,
        origin: Origin,
        join_token: Option<Token>,
        address: &str,
        names: Vec<String>,
    ) -> Result<Self, Failure> {
        let directory = data_dir.join("tls");
        fs::create_dir_all(&directory).map_err(Failure::io("create", &directory))?;
        let path = directory.join("member.key");
        let member = match read(&path)? {
            Some(pem) => ca::read_key(&pem).map_err(|error| damaged(&path, &error))?,
            None => {
                let key = ca::new_key().map_err(broken)?;
                write(&path, &key.serialize_pem())?;
                key
            }
        };
        let (ca, authority) = match origin {
            Origin::Cluster(ca) => (ca, None),
            Origin::Stored => {
                let path = directory.join("ca.key");
                let file = read(&path)?.map(AuthorityFile).ok_or_else(|| {
                    let message = format!(
                        "{} is missing; copy it from the same place on another member",
                        path.display()
                    );
                    Failure::new(DATA, message)
                })?;
                let authority = Authority::read(&file).map_err(|error| damaged(&path, &error))?;
                (authority.hash(), Some(file))
            }
            Origin::File(path) => {
                let file =
                    AuthorityFile(fs::read_to_string(&path).map_err(Failure::io("read", &path))?);
                let authority = Authority::read(&file).map_err(|error| {
                    let path = path.display();
                    let message =
                        format!("--ca: {path} is not a file from `raftnoded ca new`: {error}");
                    Failure::new(SETTINGS, message)
                })?;
                (authority.hash(), Some(file))
            }
            Origin::New => {
                let file = AuthorityFile::generate().map_err(broken)?;
                let authority = Authority::read(&file).map_err(broken)?;
                (authority.hash(), Some(file))
            }
        };
        let certificate = ca::uncertified(&member).map_err(broken)?;
        let certificate = Arc::new(Certificate::new(&member, certificate)?);
        let local = Token::generate(TokenKind::Client, ca);
        let text = format!("{}\n{address}\n{}\n", local.reveal(), ca::hash_of(&member));
        write(&directory.join("local.token"), &text)?;
        let keys = Self {
            directory,
            member,
            ca,
            names,
            authority: RwLock::new(None),
            credentials: Credentials::member(ca, Arc::clone(&certificate) as _),
            certificate,
            join_token,
            local_token: local.hash(),
        };
        if let Some(authority) = authority {
            keys.adopt(authority)?;
        }
        Ok(keys)
    }

    /// Returns whether a data directory has a CA.
    pub fn has_authority(data_dir: &Path) -> bool {
        data_dir.join("tls/ca.key").exists()
    }

    /// Stores the CA of the cluster, and uses a certificate of it from now on.
    pub fn adopt(&self, file: AuthorityFile) -> Result<(), Failure> {
        let path = self.directory.join("ca.key");
        let damaged = |error: String| damaged(&path, &error);
        let authority = Authority::read(&file).map_err(damaged)?;
        let chain = authority.certify(&self.member, &self.names);
        let chain = chain.map_err(damaged)?;
        if read(&path)?.as_ref() != Some(&file.0) {
            write(&path, &file.0)?;
            write(&self.directory.join("ca.pem"), file.certificate())?;
        }
        self.certificate.replace(chain);
        *self.authority.write() = Some(file);
        Ok(())
    }

    /// Returns the hash of the member's public key.
    pub fn key(&self) -> KeyHash {
        ca::hash_of(&self.member)
    }

    /// Returns the hash of the CA's public key.
    pub fn ca(&self) -> KeyHash {
        self.ca
    }

    /// Returns the CA for a node that is admitted.
    pub fn authority(&self) -> Option<AuthorityFile> {
        self.authority.read().clone()
    }

    /// Returns the token with which this node joins a cluster.
    pub fn join_token(&self) -> Option<&Token> {
        self.join_token.as_ref()
    }

    /// Returns whether a token is the one in `local.token`.
    pub fn is_local(&self, token: &TokenHash) -> bool {
        self.local_token == *token
    }

    /// Returns how this member identifies itself to others.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }
}

/// The certificate that this member presents.
#[derive(Debug)]
struct Certificate {
    key: Arc<dyn SigningKey>,
    current: RwLock<Arc<CertifiedKey>>,
}

impl Certificate {
    fn new(member: &KeyPair, chain: Vec<CertificateDer<'static>>) -> Result<Self, Failure> {
        let key = any_ecdsa_type(&member.serialize_der().try_into().map_err(broken)?);
        let key = key.map_err(broken)?;
        Ok(Self {
            current: RwLock::new(Arc::new(CertifiedKey::new(chain, Arc::clone(&key)))),
            key,
        })
    }

    fn replace(&self, chain: Vec<CertificateDer<'static>>) {
        *self.current.write() = Arc::new(CertifiedKey::new(chain, Arc::clone(&self.key)));
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.read()))
    }
}

impl ResolvesClientCert for Certificate {
    fn resolve(
        &self,
        _issuers: &[&[u8]],
        _schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.read()))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// A certificate from `--tls-cert` and `--tls-key`, for clients other than ours. It may come from a public
/// CA, and expire.
#[derive(Debug)]
pub struct GivenCertificate {
    certificate: PathBuf,
    key: PathBuf,
    current: RwLock<Arc<CertifiedKey>>,
    /// Why the files cannot be used any more.
    fault: RwLock<Option<String>>,
}

impl GivenCertificate {
    /// Reads the files of a certificate and its key.
    pub fn open(certificate: &Path, key: &Path) -> Result<Self, Failure> {
        let loaded = load(certificate, key);
        let loaded =
            loaded.map_err(|error| Failure::new(SETTINGS, format!("--tls-cert: {error}")))?;
        Ok(Self {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            current: RwLock::new(Arc::new(loaded)),
            fault: RwLock::new(None),
        })
    }

    /// Reloads the files when they change, until the task is aborted.
    pub async fn watch_files(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RELOAD_EVERY).await;
            let this = Arc::clone(&self);
            let _ = tokio::task::spawn_blocking(move || this.reload()).await;
        }
    }

    /// Returns why the files cannot be used.
    pub fn alarm(&self) -> Option<String> {
        self.fault.read().clone()
    }

    /// Returns when the certificate expires, in seconds since 1970.
    pub fn expiry(&self) -> Option<i64> {
        ca::expiry(self.current.read().cert.first()?)
    }

    /// Uses changed files. If they cannot be used, the old certificate remains.
    fn reload(&self) {
        let fault = match load(&self.certificate, &self.key) {
            Ok(loaded) => {
                if loaded.cert != self.current.read().cert {
                    tracing::info!(file = %self.certificate.display(), "using the new certificate");
                    *self.current.write() = Arc::new(loaded);
                }
                None
            }
            Err(error) => Some(format!("the old certificate is still in use: {error}")),
        };
        if let Some(fault) = fault.as_ref().filter(|_| self.fault.read().is_none()) {
            tracing::warn!(fault, "cannot use --tls-cert");
        }
        *self.fault.write() = fault;
    }
}

impl ResolvesServerCert for GivenCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.read()))
    }
}

fn load(certificate: &Path, key: &Path) -> Result<CertifiedKey, String> {
    let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
    let chain: Vec<_> = chain.map_err(|error| format!("{}: {error}", certificate.display()))?;
    let unusable = |error: &dyn fmt::Display| format!("{}: {error}", key.display());
    let private = PrivateKeyDer::from_pem_file(key).map_err(|error| unusable(&error))?;
    let private = any_supported_type(&private).map_err(|error| unusable(&error))?;
    let pair = CertifiedKey::new(chain, private);
    match pair.keys_match() {
        Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => Err(format!(
            "{} does not belong to the key in {}",
            certificate.display(),
            key.display()
        )),
        Err(
            error @ (rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented),
        ) => Err(format!("{}: {error}", certificate.display())),
        _ => Ok(pair),
    }
}

/// Accepts the TLS connections of one port.
///
/// It computes one handshake at a time, on its own thread. So a flood of them delays a heartbeat by one
/// handshake, not by all.
pub struct Handshakes {
    /// For our own clients and members, which may have a certificate. A browser would ask its user for
    /// one.
    ours: Arc<ServerConfig>,
    others: Arc<ServerConfig>,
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
        let others = server_config(public, false);
        let mut builder = runtime::Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("raftnoded-tls");
        let runtime = builder.build().map_err(|error| Failure::new(1, error))?;
        Ok(Some(Self {
            ours: own.map_or(Arc::clone(&others), |own| server_config(own, true)),
            others,
            runtime: Some(runtime),
        }))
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
            // Boxed, because each connection needs memory for the largest future.
            Some(handshakes) => Box::pin(handshakes.accept(socket)).await.map(Some),
            None => refuse_tls(socket).await.map(|()| None),
        }
    }

    async fn accept(&self, socket: Socket) -> io::Result<Socket> {
        let Socket::Plain(socket) = socket else {
            return Err(io::Error::other("TLS inside TLS"));
        };
        let (ours, others) = (Arc::clone(&self.ours), Arc::clone(&self.others));
        let handshake = async move {
            let begun = LazyConfigAcceptor::new(Acceptor::default(), socket.into()).await?;
            let is_ours = begun.client_hello().server_name() == Some(MEMBER_NAME);
            begun.into_stream(if is_ours { ours } else { others }).await
        };
        let Some(runtime) = &self.runtime else {
            return Err(io::ErrorKind::ConnectionAborted.into());
        };
        let stream = AbortOnDropHandle::new(runtime.spawn(handshake)).await??;
        Ok(Socket::Tls(Box::new(TlsStream::from(stream))))
    }
}

impl Drop for Handshakes {
    fn drop(&mut self) {
        // Waiting for the thread is not possible in asynchronous code.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn broken(error: impl fmt::Display) -> Failure {
    Failure::new(1, format!("cannot use the key of this member: {error}"))
}

fn damaged(path: &Path, error: &str) -> Failure {
    let message = format!(
        "{} is damaged: {error}; put a copy of it back",
        path.display()
    );
    Failure::new(DATA, message)
}

fn read(path: &Path) -> Result<Option<String>, Failure> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::io("read", path)(error)),
    }
}

/// Replaces a file atomically. Only the owner can read it.
pub fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let replace = || -> io::Result<()> {
        let directory = match path.parent() {
            Some(parent) if parent != Path::new("") => parent,
            _ => Path::new("."),
        };
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path).map_err(|error| error.error)?;
        fs::File::open(directory)?.sync_all()
    };
    replace().map_err(Failure::io("write", path))
}
