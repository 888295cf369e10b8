//! Service notifications for systemd, and the unit file.

use std::{
    ffi::OsString,
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
    path::PathBuf,
    process::Command,
};

use crate::harness::{
    cluster::{Cluster, daemon, wait_for},
    skip,
};

/// The receiving end of `$NOTIFY_SOCKET`.
struct Manager {
    socket: UnixDatagram,
    received: Vec<String>,
}

impl Manager {
    fn new(socket: UnixDatagram) -> Self {
        socket.set_nonblocking(true).expect("socket");
        Self {
            socket,
            received: Vec::new(),
        }
    }

    /// Returns all lines received so far.
    fn lines(&mut self) -> &[String] {
        let mut message = [0; 4096];
        loop {
            match self.socket.recv(&mut message) {
                Ok(length) => {
                    let text = std::str::from_utf8(&message[..length]).expect("text");
                    self.received.extend(text.lines().map(str::to_owned));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return &self.received,
                Err(error) => panic!("{error}"),
            }
        }
    }

    async fn expect(&mut self, what: &str, matches: impl Fn(&str) -> bool) {
        wait_for(what, async || {
            self.lines().iter().any(|line| matches(line)).then_some(())
        })
        .await;
    }

    fn has(&mut self, line: &str) -> bool {
        self.lines().iter().any(|received| received == line)
    }
}

#[tokio::test]
async fn systemd_is_notified_of_readiness_role_and_stop() {
    let mut cluster = Cluster::prepare(1, &[]);
    let path = cluster.directory().join("notify");
    let mut manager = Manager::new(UnixDatagram::bind(&path).expect("socket"));
    cluster.member(0).set_variable("NOTIFY_SOCKET", &path);
    cluster.start_all();
    manager.expect("READY=1", |line| line == "READY=1").await;
    manager
        .expect("role and term", |line| line == "STATUS=leader, term 1")
        .await;
    assert!(!manager.has("STOPPING=1"));
    cluster.member(0).terminate();
    let status = cluster.member(0).exited().await;
    assert!(status.success(), "{status}");
    manager
        .expect("STOPPING=1", |line| line == "STOPPING=1")
        .await;
}

#[tokio::test]
async fn a_member_is_ready_when_there_is_a_leader() {
    let mut cluster = Cluster::prepare(3, &[]);
    // systemd may also use an abstract address.
    let name = format!("raftnode-test-{}", cluster.member(0).peer());
    let address = SocketAddr::from_abstract_name(&name).expect("address");
    let socket = UnixDatagram::bind_addr(&address).expect("socket");
    let mut manager = Manager::new(socket);
    let variable = OsString::from(format!("@{name}"));
    cluster.member(0).set_variable("NOTIFY_SOCKET", variable);

    let extends = |line: &str| line.starts_with("EXTEND_TIMEOUT_USEC=");
    // The other members are not running yet.
    cluster.member(0).start();
    manager.expect("longer start timeout", extends).await;
    manager
        .expect("reason for waiting", |line| {
            line == "STATUS=waits for the other members of --peers"
        })
        .await;
    assert!(!manager.has("READY=1"));
    cluster.start_all();
    manager.expect("READY=1", |line| line == "READY=1").await;
    cluster.leader().await;
    manager
        .expect("role, term and leader", |line| {
            line.starts_with("STATUS=leader, term ")
                || (line.starts_with("STATUS=follower, term ") && line.contains(", leader "))
        })
        .await;

    // Restart one member without the others.
    cluster.kill_all();
    manager.lines();
    manager.received.clear();
    cluster.member(0).start();
    manager
        .expect("no leader", |line| {
            line.starts_with("STATUS=") && line.ends_with(", no leader")
        })
        .await;
    let status = wait_for("a status", async || cluster.status(0).await).await;
    assert!(status.ready && status.leader.is_none(), "{status:?}");
    assert!(!manager.has("READY=1"));
    cluster.member(1).start();
    manager.expect("READY=1", |line| line == "READY=1").await;
}

/// Relative to the package directory. A path from build time could belong to another checkout that
/// shares the build cache.
fn unit_file() -> PathBuf {
    PathBuf::from("../raftnoded/packaging/raftnoded.service")
}

/// Returns the values of a key in the unit file.
pub(crate) fn values(key: &str) -> Vec<String> {
    let text = std::fs::read_to_string(unit_file()).expect("unit file");
    let prefix = format!("{key}=");
    let lines = text.lines().filter_map(|line| line.strip_prefix(&prefix));
    lines.map(str::to_owned).collect()
}

#[test]
fn the_unit_file_hides_no_memory_limit() {
    assert_eq!(values("ProcSubset"), [""; 0]);
    assert_eq!(values("BindReadOnlyPaths"), ["-/proc/meminfo"]);
    // `private` and `strict` would hide the limit of the slice.
    assert_eq!(values("ProtectControlGroups"), ["yes"]);
}

#[test]
fn the_unit_file_starts_the_daemon() {
    assert_eq!(values("Type"), ["notify"]);
    assert_eq!(values("StateDirectory"), ["raftnoded"]);
    assert_eq!(values("RestartPreventExitStatus"), ["2 3 5 6"]);
    let start = values("ExecStart");
    assert_eq!(start.len(), 1, "{start:?}");
    let mut words = start[0].split_whitespace();
    assert_eq!(words.next(), Some("/usr/bin/raftnoded"));
    let directory = tempfile::tempdir().expect("directory");
    let run = daemon()
        .env("STATE_DIRECTORY", directory.path())
        .args(words)
        .args(["config", "check"])
        .output()
        .expect("raftnoded runs");
    assert!(run.status.success(), "{run:?}");
    let shown = daemon()
        .env("STATE_DIRECTORY", directory.path())
        .args(["config", "show"])
        .output()
        .expect("raftnoded runs");
    let shown = String::from_utf8_lossy(&shown.stdout).into_owned();
    let data = format!("data-dir = {:?}", directory.path().display().to_string());
    assert!(shown.contains(&data), "{shown}");
}

#[test]
#[ignore = "test-all: needs systemd-analyze"]
fn systemd_accepts_the_unit_file() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("raftnoded.service");
    let text = std::fs::read_to_string(unit_file()).expect("unit file");
    // `systemd-analyze` also checks that the program exists.
    let built = crate::harness::cluster::program("raftnoded")
        .display()
        .to_string();
    std::fs::write(&path, text.replace("/usr/bin/raftnoded", &built)).expect("file");
    let verified = Command::new("systemd-analyze")
        .arg("verify")
        .arg(&path)
        .output();
    match verified {
        Ok(run) => {
            let stderr = String::from_utf8_lossy(&run.stderr);
            let about_it: Vec<&str> = stderr
                .lines()
                .filter(|line| line.contains("raftnoded"))
                .collect();
            assert!(run.status.success() && about_it.is_empty(), "{stderr}");
        }
        Err(error) => skip(format!("systemd-analyze cannot be run: {error}")),
    }
}
