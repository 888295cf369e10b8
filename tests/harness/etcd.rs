//! A real etcd cluster, as a peer in benchmarks and as a source of data. `PATH` chooses its version.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    sync::Arc,
    time::Duration,
};

use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs};
use serde_json::Value;
use tempfile::TempDir;
use tokio_rustls::TlsConnector;

use super::{
    cluster::{Run, finish, free_port, wait_for},
    faults::links::{Delay, Links},
    grpc::Grpc,
};

/// The files of the certificate that all members of a cluster with TLS share.
const CERTIFICATE: &str = "certificate.pem";
const KEY: &str = "key.pem";

/// The largest quota that etcd recommends. It keeps all revisions, so large values exceed the default within a minute.
const QUOTA_BYTES: u64 = 8 << 30;

/// The connections of a cluster.
#[derive(Clone, Copy, Default)]
pub(crate) struct Network {
    /// A delay between the members. They cannot be restarted then.
    pub(crate) round_trip: Option<Duration>,
    /// TLS for clients and members, without users. It needs etcd 3.5.8.
    pub(crate) has_tls: bool,
}

/// An etcd cluster on loopback. It ends when this is dropped.
pub(crate) struct Etcd {
    members: Vec<(Command, Option<Child>)>,
    /// The addresses for clients.
    pub(crate) addresses: Vec<String>,
    links: Option<Links>,
    tls: Option<TlsConnector>,
    directory: TempDir,
}

impl Etcd {
    /// Returns the version, or `None` unless this machine has `etcd` and `etcdctl`.
    pub(crate) fn version() -> Option<String> {
        Command::new("etcdctl").arg("version").output().ok()?;
        let output = Command::new("etcd").arg("--version").output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        Some(text.lines().next()?.rsplit(' ').next()?.to_owned())
    }

    /// Starts a cluster, and waits for its leader.
    pub(crate) async fn start(count: usize) -> Self {
        Self::start_in(Network::default(), count).await
    }

    /// The same, with a delay or TLS.
    pub(crate) async fn start_in(network: Network, count: usize) -> Self {
        let Network {
            round_trip,
            has_tls,
        } = network;
        let directory = tempfile::tempdir().expect("temporary directory");
        let tls = has_tls.then(|| create_certificate(directory.path()));
        let address = || format!("127.0.0.1:{}", free_port());
        let addresses: Vec<_> = (0..count).map(|_| address()).collect();
        let peers: Vec<_> = (0..count).map(|_| address()).collect();
        let own: Vec<_> = peers
            .iter()
            .map(|it| round_trip.map_or_else(|| it.clone(), |_| address()))
            .collect();
        let scheme = if has_tls { "https" } else { "http" };
        let url = |address: &str| format!("{scheme}://{address}");
        let founders = (0..count).map(|index| format!("n{index}={}", url(&peers[index])));
        let founders = Vec::from_iter(founders).join(",");
        let member = |index: usize| {
            let (name, client) = (format!("n{index}"), url(&addresses[index]));
            let mut command = Command::new("etcd");
            command
                .current_dir(directory.path())
                .args(["--name", &name, "--data-dir", &name])
                .args(["--quota-backend-bytes", &QUOTA_BYTES.to_string()])
                .args(["--listen-client-urls", &client])
                .args(["--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &url(&own[index])])
                .args(["--initial-advertise-peer-urls", &url(&peers[index])])
                .args(["--initial-cluster", &founders])
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            if has_tls {
                command
                    .args(["--cert-file", CERTIFICATE, "--key-file", KEY])
                    .args(["--peer-cert-file", CERTIFICATE, "--peer-key-file", KEY])
                    .args(["--peer-trusted-ca-file", CERTIFICATE])
                    // On a port that it shares with HTTP, gRPC goes through a slower server.
                    .args(["--listen-client-http-urls", &url(&address())]);
            }
            (command, None)
        };
        let mut etcd = Self {
            members: (0..count).map(member).collect(),
            addresses,
            links: None,
            tls,
            directory,
        };
        etcd.start_missing();
        etcd.links = round_trip.map(|time| {
            let links = Links::new(0);
            for (index, process) in etcd.processes().into_iter().enumerate() {
                let [peer, own] = [&peers, &own].map(|it| it[index].parse().expect("address"));
                links.put_before(peer, own, Arc::new(process.into()));
            }
            links.delay(Delay::new(time / 2, Duration::ZERO));
            links
        });
        etcd.leader().await;
        etcd
    }

    /// Starts the members that do not run.
    pub(crate) fn start_missing(&mut self) {
        for (command, process) in &mut self.members {
            process.get_or_insert_with(|| command.spawn().expect("etcd starts"));
        }
    }

    pub(crate) fn processes(&self) -> Vec<u32> {
        let running = self.members.iter().filter_map(|(_, it)| it.as_ref());
        running.map(Child::id).collect()
    }

    pub(crate) fn kill(&mut self, index: usize) {
        if let Some(mut process) = self.members[index].1.take() {
            // It may have exited already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    pub(crate) fn grpc(&self, index: usize) -> Grpc {
        Grpc::new(&self.addresses[index]).with_tls(self.tls.clone())
    }

    /// Runs `etcdctl` against a member.
    pub(crate) fn etcdctl(&self, index: usize, input: &[u8], arguments: &[&str]) -> Run {
        let mut command = Command::new("etcdctl");
        command.args(["--endpoints", &self.addresses[index]]);
        if self.tls.is_some() {
            command
                .arg("--cacert")
                .arg(self.directory.path().join(CERTIFICATE));
        }
        finish(command.args(arguments).stdin(Stdio::piped()), Some(input))
    }

    /// Waits for a leader, and returns its index.
    pub(crate) async fn leader(&self) -> usize {
        let leads = |index: &usize| {
            let run = self.etcdctl(*index, b"", &["endpoint", "status", "-w", "json"]);
            serde_json::from_str::<Value>(&run.text()).is_ok_and(|status| {
                let status = &status[0]["Status"];
                status["leader"].is_u64() && status["leader"] == status["header"]["member_id"]
            })
        };
        let find = async || (0..self.members.len()).find(leads);
        wait_for("etcd has a leader", find).await
    }
}

/// Writes a certificate for loopback and its key into a directory. Returns a connector that trusts it.
fn create_certificate(directory: &Path) -> TlsConnector {
    let created =
        rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("certificate");
    fs::write(directory.join(CERTIFICATE), created.cert.pem()).expect("file");
    fs::write(directory.join(KEY), created.signing_key.serialize_pem()).expect("file");
    let mut roots = RootCertStore::empty();
    roots.add(created.cert.der().clone()).expect("certificate");
    let mut config = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into())
        .with_safe_default_protocol_versions()
        .expect("versions of TLS")
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Arc::new(config).into()
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for index in 0..self.members.len() {
            self.kill(index);
        }
    }
}
