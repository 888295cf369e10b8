//! The keys of a member of a closed cluster, and the TLS connections that use them.
//!
//! ```text
//! tls/member.key   the private key of the member; it never leaves the machine
//! tls/ca.key       key and certificate of the cluster's CA; a node gets them when it is admitted
//! tls/ca.pem       only its certificates, for clients such as curl
//! tls/local.token  a token with all rights on this member, new at each start; see [`Credentials::local`]
//! ```
//!
//! Members know each other by their keys, which are in the membership. Only clients and joining nodes
//! need the CA. See [`ca`].

pub mod ca;
mod endorsement;
mod given;
mod handshakes;

use std::{
    fmt, fs,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use chrono::Utc;
use common::{
    token::{KeyHash, Token, TokenHash, TokenKind},
    transport::Credentials,
    types::{Problem, ProblemCode, Severity},
};
use parking_lot::RwLock;
use rcgen::KeyPair;
use rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    crypto::aws_lc_rs::sign::any_ecdsa_type,
    pki_types::CertificateDer,
    server::{ClientHello, ResolvesServerCert},
    sign::{CertifiedKey, SigningKey},
};

use crate::process::{
    failure::{DATA, Failure, SETTINGS},
    private_file,
};
use ca::{Authority, AuthorityFile, Validity, pem};

pub use endorsement::Endorsement;
pub use given::GivenCertificate;
pub use handshakes::Handshakes;

/// The source of the CA.
pub enum Origin {
    /// The data directory.
    Stored,
    /// The file of `--ca`.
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
    authority: RwLock<Option<Adopted>>,
    certificate: Arc<Certificate>,
    credentials: Credentials,
    join_token: Option<Token>,
    local_token: TokenHash,
}

/// The CA that a member uses.
struct Adopted {
    file: AuthorityFile,
    validity: Option<Validity>,
    /// Why clients reject its certificates. The member runs anyway, because other members accept them.
    fault: Option<String>,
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

        // Read the key of this member, or create it at the first start.
        let path = directory.join("member.key");
        let member = match read(&path)? {
            Some(pem) => ca::read_key(&pem).map_err(|error| damaged(&path, &error))?,
            None => {
                let key = ca::new_key().map_err(broken)?;
                private_file::replace(&path, &key.serialize_pem())?;
                key
            }
        };

        // Find the CA. A node that joins knows only its hash, and gets the file when it is admitted.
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
                let (ca, file) = read_authority(&path, &names)?;
                (ca, Some(file))
            }
            Origin::New => {
                let file = AuthorityFile::generate().map_err(broken)?;
                let authority = Authority::read(&file).map_err(broken)?;
                (authority.hash(), Some(file))
            }
        };

        // Start with a self-signed certificate, which only carries the key. `adopt` replaces it with one from the CA.
        let certificate = ca::uncertified(&member).map_err(broken)?;
        let certificate = Arc::new(Certificate::new(&member, certificate)?);

        let local = Token::generate(TokenKind::Client, ca);
        let text = format!("{}\n{address}\n{}\n", local.reveal(), ca::hash_of(&member));
        write_local_token(&directory.join("local.token"), &text)?;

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

    /// Fails unless a data directory has the key of its member. `expected` is the key that other members know.
    pub fn require_member_key(data_dir: &Path, expected: Option<KeyHash>) -> Result<(), Failure> {
        let path = data_dir.join("tls/member.key");
        let fault = match read(&path)?.map(|pem| ca::read_key(&pem)) {
            None => "is missing".to_owned(),
            Some(Err(error)) => format!("is damaged: {error}"),
            Some(Ok(key)) if expected.is_some_and(|known| known != ca::hash_of(&key)) => {
                "is not the key of this member".to_owned()
            }
            Some(Ok(_)) => return Ok(()),
        };

        let message = format!(
            "{} {fault}. The cluster knows a member only by its key, so it would refuse a new one. Put a copy of the \
             file back. If you have none, and no other members can elect a leader, remove what is left of it and run \
             `raftnoded recover` here: that keeps the data, and makes a new key. Otherwise,",
            path.display()
        );
        Err(Failure::replace_member(message))
    }

    /// Returns whether a data directory has a CA.
    pub fn has_authority(data_dir: &Path) -> bool {
        data_dir.join("tls/ca.key").exists()
    }

    /// Stores the CA for the first start of a new cluster.
    pub fn store_authority(data_dir: &Path, file: &AuthorityFile) -> Result<(), Failure> {
        let directory = data_dir.join("tls");
        fs::create_dir_all(&directory).map_err(Failure::io("create", &directory))?;
        private_file::replace(&directory.join("ca.key"), &file.0)
    }

    /// Stores the CA of the cluster, and uses a certificate of it from now on.
    pub fn adopt(&self, file: AuthorityFile) -> Result<(), Failure> {
        let path = self.directory.join("ca.key");
        let damaged = |error: String| damaged(&path, &error);
        let authority = Authority::read(&file).map_err(damaged)?;
        let chain = authority.certify(&self.member, &self.names);
        let chain = chain.map_err(damaged)?;
        if read(&path)?.as_ref() != Some(&file.0) {
            private_file::replace(&path, &file.0)?;
        }
        self.publish(&authority.certificates())?;
        self.certificate.replace(chain);
        *self.authority.write() = Some(Adopted {
            file,
            validity: authority.validity(),
            fault: authority.check(&self.names).err(),
        });
        log_alarms(self.problems());
        Ok(())
    }

    /// Makes these certificates the only content of `ca.pem`.
    fn publish(&self, certificates: &str) -> Result<(), Failure> {
        let path = self.directory.join("ca.pem");
        let found = pem::read_file(&path).unwrap_or_default();
        if found != certificates {
            private_file::replace(&path, certificates)?;
        }
        if pem::has_key(&found) {
            tracing::warn!(
                file = %path.display(),
                "removed the private key of the CA from the file for clients. Everybody with an older copy \
                 can pose as a member. If you gave one away, replace the CA"
            );
        }
        Ok(())
    }

    /// Returns what is wrong with the CA.
    pub fn problems(&self) -> Vec<Problem> {
        let Some(adopted) = &*self.authority.read() else {
            return Vec::new();
        };
        let name = "the CA certificate in tls/ca.key";
        let advice = "renew it for the same key, replace it in that file, and restart the member";
        let now = Utc::now().timestamp();
        let expiry = adopted
            .validity
            .and_then(|it| it.problem(now, name, advice));
        let fault = adopted.fault.as_ref();
        let fault = fault.map(|it| {
            Problem::new(
                ProblemCode::CertificateUnusable,
                format!("clients cannot use tls/ca.key: {it}"),
            )
        });
        expiry.into_iter().chain(fault).collect()
    }

    /// Returns when the CA expires, in seconds since 1970.
    pub fn expiry(&self) -> Option<i64> {
        self.authority.read().as_ref()?.validity?.expiry()
    }

    /// Returns the hash of the member's public key.
    pub fn key(&self) -> KeyHash {
        ca::hash_of(&self.member)
    }

    /// Signs that a member of a cluster has a key.
    pub fn endorse(&self, cluster: u128, member: u64, key: KeyHash) -> Option<Endorsement> {
        Endorsement::sign(&self.member, cluster, member, key)
    }

    /// Returns the hash of the CA's public key.
    pub fn ca(&self) -> KeyHash {
        self.ca
    }

    /// Returns the CA for a node that is admitted.
    pub fn authority(&self) -> Option<AuthorityFile> {
        Some(self.authority.read().as_ref()?.file.clone())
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

/// Reads the file of `--ca`, and checks that it can certify these names. Returns the hash of its key, too.
pub fn read_authority(path: &Path, names: &[String]) -> Result<(KeyHash, AuthorityFile), Failure> {
    let file = AuthorityFile(pem::read_file(path).map_err(Failure::io("read", path))?);
    let authority =
        Authority::read_new(&file).and_then(|authority| authority.check(names).map(|()| authority));
    let authority = authority.map_err(|error| {
        let message = format!(
            "--ca: cannot use {}: {error}. The file needs the private key and the certificate of a CA; \
             `raftnoded ca new` creates one",
            path.display()
        );
        Failure::new(SETTINGS, message)
    })?;
    Ok((authority.hash(), file))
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

fn log_alarms(problems: Vec<Problem>) {
    for problem in problems {
        if problem.severity > Severity::Notice {
            tracing::warn!("{problem}");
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
    match pem::read_file(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::io("read", path)(error)),
    }
}

/// Stores the local token. A full disk must not prevent a start, so it then takes the place of the old one.
fn write_local_token(path: &Path, text: &str) -> Result<(), Failure> {
    match private_file::replace(path, text) {
        Err(failure) if failure.lacks_space() => {
            let overwritten = fs::File::options()
                .write(true)
                .open(path)
                .and_then(|mut file| {
                    file.write_all(text.as_bytes())?;
                    file.set_len(text.len() as u64)
                });
            if overwritten.is_err() {
                tracing::warn!(error = %failure, "there is no local token until the next start");
            }
            Ok(())
        }
        written => written,
    }
}
