//! The clusters whose directories are recorded.
//!
//! Members call the addresses in their directories. So each cluster has its own loopback address, and only one
//! test at a time uses it. Memberships contain hashes of keys, so the private keys follow from fixed numbers.

use std::{
    fs::{self, File},
    net::TcpListener,
    path::Path,
};

use common::{
    Client, ClientConfig,
    token::{KeyHash, Token},
    transport::Credentials,
    types::{Consistency, GetRevision},
};
use flate2::read::GzDecoder;
use fuzzing::released;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, PKCS_ECDSA_P256_SHA256,
    PublicKeyData,
};

use crate::harness::cluster::{Cluster, DEFAULT_TIMEOUT, Direct, Member, wait_for};

/// The port that locks an address. The six ports of the members follow it.
const LOCK_PORT: u16 = 21_990;

/// The seed of the CA's key. Those of the members are 1 to 3.
const CA: u8 = 9;

#[derive(Clone, Copy)]
pub(super) struct Setup<'a> {
    pub(super) store: &'a str,
    pub(super) closed: bool,
}

impl Setup<'_> {
    /// Returns the name of one of this cluster's fixtures.
    pub(super) fn fixture(self, file: &str) -> String {
        let access = if self.closed { "closed" } else { "open" };
        format!("{}-{access}/{file}", self.store)
    }

    /// Prepares three members. The lock must outlive them.
    pub(super) async fn prepare(self) -> (TcpListener, Cluster) {
        let (lock, mut cluster) = prepare_in_subnet(self.closed.into(), self.store).await;
        if self.closed {
            let file = cluster.directory().join("ca.key");
            fs::write(&file, authority()).expect("file");
            for member in cluster.members_mut() {
                member.set(&["--ca", file.to_str().expect("text")]);
            }
        }
        (lock, cluster)
    }
}

/// Prepares three open members on a host in `127.74.SUBNET.0/24`. The lock must outlive them.
pub(super) async fn prepare_in_subnet(subnet: u8, store: &str) -> (TcpListener, Cluster) {
    let mut cluster = Cluster::prepare(3, &[]);
    let host = format!("127.74.{subnet}.{}", 1 + u8::from(store == "rocksdb"));
    let address = |number: u16| format!("{host}:{}", LOCK_PORT + number);
    let lock = wait_for("the recorded addresses are free", async || {
        let lock = TcpListener::bind(address(0)).ok()?;
        (1..=6)
            .all(|number| TcpListener::bind(address(number)).is_ok())
            .then_some(lock)
    })
    .await;

    let peers = [1, 2, 3]
        .map(|id| format!("n{id}={}", address(3 + id)))
        .join(",");
    for (id, member) in (1..).zip(cluster.members_mut()) {
        member.move_to(&address(id), &address(3 + id));
        member.forget_settings();
        member.set(&["--peers", &peers, "--store", store, "--log-segment", "2MiB"]);
    }
    (lock, cluster)
}

/// Unpacks a recorded archive into a folder.
pub(super) fn unpack(release: &str, name: &str, folder: &Path) {
    let file = File::open(released::path(release, name)).expect("fixture");
    let mut archive = tar::Archive::new(GzDecoder::new(file));
    archive.unpack(folder).expect("archive");
}

/// Puts the private keys into the directories of a closed cluster.
pub(super) fn install_keys(cluster: &Cluster) {
    for (seed, member) in (1..).zip(cluster.members()) {
        let tls = member.data().join("tls");
        fs::create_dir_all(&tls).expect("folder");
        fs::write(tls.join("member.key"), key(seed).serialize_pem()).expect("file");
        fs::copy(cluster.directory().join("ca.key"), tls.join("ca.key")).expect("file");
    }
}

fn key(seed: u8) -> KeyPair {
    // PKCS #8 for P-256, up to the 32 bytes of the key.
    let header = "3041020100301306072a8648ce3d020106082a8648ce3d030107042730250201010420";
    let der = [released::unhex(header), vec![seed; 32]].concat();
    KeyPair::from_pkcs8_der_and_sign_algo(&der.into(), &PKCS_ECDSA_P256_SHA256).expect("key")
}

/// Returns a file like that of `raftnoded ca new`.
fn authority() -> String {
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(DnType::CommonName, "raftnode cluster");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let key = key(CA);
    key.serialize_pem() + &params.self_signed(&key).expect("certificate").pem()
}

/// Returns the token of a user, whose name must consist of lowercase letters.
pub(super) fn token(user: &str) -> Token {
    let ca = KeyHash::of(&key(CA).subject_public_key_info());
    format!("rnt_{ca}{user:a<32}").parse().expect("token")
}

/// Returns the credentials with all rights, if the member is closed and has created them.
fn local(member: &Member) -> Option<Credentials> {
    let file = fs::read_to_string(member.data().join("tls/local.token")).ok()?;
    Credentials::local(&file).ok()
}

/// Returns a client with all rights, for a member that [`connect`] has reached.
pub(super) fn client(member: &Member) -> Client {
    let mut config = ClientConfig::new([member.client()]);
    config.credentials = local(member);
    config.timeout = DEFAULT_TIMEOUT;
    Client::new(config)
}

/// Connects to a member with all rights, and waits until it has applied all acknowledged writes.
pub(super) async fn connect(member: &Member) -> Direct {
    wait_for("the member has applied the log", async || {
        let direct = Direct::open_as(member.client(), local(member).as_ref(), false)
            .await
            .ok()?;
        let goal = direct
            .read(GetRevision, Consistency::Linearizable)
            .await
            .ok()?;
        let applied = direct.read(GetRevision, Consistency::STALE).await.ok()?;
        (applied >= goal).then_some(direct)
    })
    .await
}
