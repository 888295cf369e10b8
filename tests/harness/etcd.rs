//! A real etcd cluster, as a peer in benchmarks and as a source of data. `PATH` chooses its version.

use std::{
    process::{Child, Command, Stdio},
    sync::Arc,
    time::Duration,
};

use serde_json::Value;
use tempfile::TempDir;

use super::{
    cluster::{Run, finish, free_port, wait_for},
    faults::links::{Delay, Links},
};

/// An etcd cluster on loopback. It ends when this is dropped.
pub(crate) struct Etcd {
    members: Vec<(Command, Option<Child>)>,
    /// The addresses for clients.
    pub(crate) addresses: Vec<String>,
    links: Option<Links>,
    _directory: TempDir,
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
        Self::start_apart(count, None).await
    }

    /// The same, with a delay between the members. These members cannot be restarted.
    pub(crate) async fn start_apart(count: usize, round_trip: Option<Duration>) -> Self {
        let directory = tempfile::tempdir().expect("temporary directory");
        let address = || format!("127.0.0.1:{}", free_port());
        let addresses: Vec<_> = (0..count).map(|_| address()).collect();
        let peers: Vec<_> = (0..count).map(|_| address()).collect();
        let own: Vec<_> = peers
            .iter()
            .map(|it| round_trip.map_or_else(|| it.clone(), |_| address()))
            .collect();
        let url = |address| format!("http://{address}");
        let founders = (0..count).map(|index| format!("n{index}={}", url(&peers[index])));
        let founders = Vec::from_iter(founders).join(",");
        let member = |index: usize| {
            let (name, client) = (format!("n{index}"), format!("http://{}", addresses[index]));
            let mut command = Command::new("etcd");
            command
                .args(["--name", &name, "--data-dir"])
                .arg(directory.path().join(&name))
                .args(["--listen-client-urls", &client])
                .args(["--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &url(&own[index])])
                .args(["--initial-advertise-peer-urls", &url(&peers[index])])
                .args(["--initial-cluster", &founders])
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            (command, None)
        };
        let mut etcd = Self {
            members: (0..count).map(member).collect(),
            addresses,
            links: None,
            _directory: directory,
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

    /// Runs `etcdctl` against a member.
    pub(crate) fn etcdctl(&self, index: usize, input: &[u8], arguments: &[&str]) -> Run {
        let mut command = Command::new("etcdctl");
        command.args(["--endpoints", &self.addresses[index]]);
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

impl Drop for Etcd {
    fn drop(&mut self) {
        for index in 0..self.members.len() {
            self.kill(index);
        }
    }
}
