//! Locks and elections with `raftctl lock` and `raftctl elect`.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    pin::pin,
    process::{Child, Command, ExitStatus, Stdio},
    sync::mpsc::{Receiver, channel},
    thread,
    time::Duration,
};

use common::types::Lifetime;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::timeout;

use crate::harness::cluster::{Cluster, DEFAULT_TIMEOUT, wait_for};

/// A `raftctl` process in the background.
struct Running(Child);

impl Running {
    fn start(command: &mut Command) -> Self {
        let child = command
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .stdin(Stdio::null())
            .spawn();
        Self(child.expect("raftctl starts"))
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("signal is sent");
    }

    async fn ended(mut self) -> ExitStatus {
        wait_for("raftctl ends", async || self.0.try_wait().expect("status")).await
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs `raftctl lock default l --ttl TTL -- sh -c SCRIPT`. The script finds the path in `$F`.
fn lock(cluster: &Cluster, file: &Path, ttl: &str, script: &str) -> Running {
    let mut command = cluster.raftctl(0).command();
    // Know all members, because one of them may be killed.
    let all: Vec<_> = (0..3).map(|index| cluster.address(index)).collect();
    Running::start(
        command
            .env("RAFTCTL_ENDPOINTS", all.join(","))
            .env("F", file)
            .args(["lock", "default", "l", "--ttl", ttl, "--", "sh", "-c"])
            .arg(script)
            .stdout(Stdio::null()),
    )
}

const HOLD: &str = r#"echo "$RAFTNODE_FENCING_TOKEN" > "$F"; exec sleep 1000"#;

/// Like [`HOLD`], but the shell waits for a child process and writes its id to `$F.pid`.
const HOLD_INDIRECTLY: &str = r#"
    sleep 1000 & echo $! > "$F.pid"; echo "$RAFTNODE_FENCING_TOKEN" > "$F"; wait"#;

/// Waits until the child process of [`HOLD_INDIRECTLY`] has exited.
async fn child_exits(file: &Path) {
    let pid = fs::read_to_string(file.with_extension("pid")).expect("process id");
    let proc = Path::new("/proc").join(pid.trim());
    wait_for("the child process exits", async || {
        (!proc.exists()).then_some(())
    })
    .await;
}

/// Returns the fencing token that a script has written.
async fn token(file: &Path) -> u64 {
    wait_for("the lock is held", async || {
        fs::read_to_string(file).ok()?.trim().parse().ok()
    })
    .await
}

fn files(cluster: &Cluster) -> [PathBuf; 2] {
    ["first", "second"].map(|name| cluster.directory().join(name))
}

#[tokio::test]
async fn a_lock_passes_to_the_next_waiter_with_a_higher_token() {
    let cluster = Cluster::start(&[]).await;
    let [first, second] = files(&cluster);
    let holder = lock(
        &cluster,
        &first,
        "10s",
        r#"echo "$RAFTNODE_FENCING_TOKEN" > "$F"; until [ -e "$F.go" ]; do sleep 0.02; done; exit 7"#,
    );
    let one = token(&first).await;
    let waiting = lock(&cluster, &second, "10s", HOLD);
    let shown = cluster
        .raftctl(0)
        .run(&["lock", "default", "l", "--show", "-o", "plain"]);
    assert!(
        shown.text().starts_with(&format!("{one}\t")),
        "{}",
        shown.text()
    );
    let refused = cluster
        .raftctl(0)
        .run(&["lock", "default", "l", "--wait", "0s", "--", "true"]);
    assert_eq!(refused.code, 4, "{}", refused.stderr);
    assert!(!second.exists());
    fs::write(cluster.directory().join("first.go"), "").expect("file");
    // `raftctl lock` exits with the code of its command.
    assert_eq!(holder.ended().await.code(), Some(7));
    let two = token(&second).await;
    assert!(two > one, "{two} after {one}");
    // SIGTERM stops the command and releases the lock.
    waiting.signal(Signal::TERM);
    let status = waiting.ended().await;
    assert_eq!(status.code(), Some(128 + 15), "{status:?}");
    let free = cluster
        .raftctl(0)
        .run(&["lock", "default", "l", "--wait", "10s", "--", "true"]);
    assert_eq!(free.code, 0, "{}", free.stderr);
}

#[tokio::test]
async fn a_holder_whose_key_is_deleted_stops_before_the_next_one_starts() {
    let cluster = Cluster::start(&[]).await;
    let raftctl = cluster.raftctl(0);
    let [first, second] = files(&cluster);
    let slow_to_stop = r#"
        trap 'touch "$F.stopping"' TERM; echo "$RAFTNODE_FENCING_TOKEN" > "$F"
        until [ -e "$F.go" ]; do sleep 0.02; done"#;
    let holder = lock(&cluster, &first, "10m", slow_to_stop);
    let one = token(&first).await;

    let deleted = raftctl.run(&["del", "default", "--prefix", "l", "--yes"]);
    assert_eq!(deleted.code, 0, "{}", deleted.stderr);
    let refused = raftctl.run(&["lock", "default", "l", "--wait", "0s", "--", "true"]);
    assert_eq!(refused.code, 4, "{}", refused.stderr);
    assert!(refused.stderr.contains(&format!("deleted (token {one})")));

    // The holder releases its lease after its command has ended, so nobody waits for the TTL.
    let _waiter = lock(&cluster, &second, "10m", HOLD);
    let stopping = first.with_extension("stopping");
    wait_for("SIGTERM", async || stopping.exists().then_some(())).await;
    fs::write(first.with_extension("go"), "").expect("file");
    assert_eq!(holder.ended().await.code(), Some(1));
    assert!(token(&second).await > one);
}

async fn a_waiter_outwaits_a_holder_without_a_key_and_tells_the_watchers() {
    let cluster = Cluster::single(&[]).await;
    let space = cluster.client_of(0).await.namespace("default");
    let holder = space.lock("l").await.expect("lock");
    let waiter = space
        .lock("l")
        .value("next")
        .enqueue()
        .await
        .expect("place");

    space.delete(holder.key().clone()).await.expect("delete");
    holder.lost().await;
    assert!(!waiter.is_held().await.expect("queue"));
    let shown = space.holder(b"l").await.expect("queue").expect("holder");
    assert_eq!((shown.create_revision, shown.version), (holder.token(), 0));

    let mut held = pin!(waiter.held());
    assert!(timeout(Duration::from_secs(1), &mut held).await.is_err());
    holder.release().await.expect("release");
    held.await.expect("lock");
    let shown = waiter.holder().await.expect("holder");
    assert_eq!((&shown.value[..], shown.version), (&b"next"[..], 2));
}

simulated!(a_waiter_outwaits_a_holder_without_a_key_and_tells_the_watchers);

async fn a_waiter_follows_a_holder_whose_key_has_outlived_its_lease() {
    let cluster = Cluster::single(&[]).await;
    let space = cluster.client().await.namespace("default");
    let holder = space.lock("l").await.expect("lock");
    let mut waiter = pin!(space.lock("l").into_future());
    let waited = timeout(Duration::from_secs(1), &mut waiter).await;
    assert!(waited.is_err(), "the lock is held");

    let persist = space.touch(holder.key().clone(), Lifetime::Forever);
    persist.await.expect("touch");
    holder.release().await.expect("release");

    let next = timeout(DEFAULT_TIMEOUT, waiter).await;
    next.expect("the waiter notices").expect("lock");
}

simulated!(a_waiter_follows_a_holder_whose_key_has_outlived_its_lease);

#[tokio::test]
async fn a_holder_that_is_paused_for_too_long_loses_the_lock() {
    let cluster = Cluster::start(&[]).await;
    let [first, second] = files(&cluster);
    // The lease must last until the script has written its token.
    let stopped = lock(&cluster, &first, "3s", HOLD_INDIRECTLY);
    let one = token(&first).await;
    stopped.signal(Signal::STOP);
    let other = lock(&cluster, &second, "10s", HOLD);
    let two = token(&second).await;
    assert!(two > one, "{two} after {one}");
    stopped.signal(Signal::CONT);
    let status = stopped.ended().await;
    assert_eq!(status.code(), Some(1), "{status:?}");
    child_exits(&first).await;
    drop(other);
}

#[tokio::test]
async fn a_killed_holder_releases_the_lock_and_a_killed_leader_does_not() {
    let mut cluster = Cluster::start(&[]).await;
    let [first, second] = files(&cluster);
    let mut holder = lock(&cluster, &first, "5s", HOLD_INDIRECTLY);
    let one = token(&first).await;
    cluster.followers_connected().await;
    // The lease must survive a leader change.
    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    cluster.leader().await;
    cluster.member(leader).start();
    cluster.settled().await;
    let exited = holder.0.try_wait().expect("status");
    assert_eq!(exited, None, "the lock is still held");
    let waiting = lock(&cluster, &second, "10s", HOLD);
    holder.signal(Signal::KILL);
    child_exits(&first).await;
    let two = token(&second).await;
    assert!(two > one, "{two} after {one}");
    drop(waiting);
}

/// Returns the output lines of a process.
fn lines(child: &mut Running) -> Receiver<String> {
    let stdout = child.0.stdout.take().expect("pipe");
    let (send, lines) = channel();
    thread::spawn(move || {
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            if send.send(line).is_err() {
                return;
            }
        }
    });
    lines
}

fn next(lines: &Receiver<String>) -> String {
    lines.recv_timeout(DEFAULT_TIMEOUT).expect("line")
}

#[tokio::test]
async fn an_election_passes_leadership_and_informs_observers() {
    let cluster = Cluster::start(&[]).await;
    let elect = |arguments: &[&str]| {
        let mut command = cluster.raftctl(0).command();
        command
            .args(["elect", "default", "service", "-o", "plain"])
            .args(arguments)
            .stdout(Stdio::piped());
        Running::start(&mut command)
    };
    let value = |line: &str| line.split('\t').nth(2).expect("value").to_owned();
    let mut observer = elect(&["--observe"]);
    let observed = lines(&mut observer);
    assert_eq!(value(&next(&observed)), "-");
    let mut one = elect(&["one", "--ttl", "5s"]);
    let won = lines(&mut one);
    assert_eq!(value(&next(&won)), "one");
    assert_eq!(value(&next(&observed)), "one");
    let mut two = elect(&["two", "--ttl", "5s"]);
    let succeeded = lines(&mut two);
    one.signal(Signal::KILL);
    assert_eq!(value(&next(&succeeded)), "two");
    let line = next(&observed);
    // There may be no leader for a moment.
    let line = if value(&line) == "-" {
        next(&observed)
    } else {
        line
    };
    assert_eq!(value(&line), "two");
    two.signal(Signal::INT);
    assert_eq!(two.ended().await.code(), Some(130));
    assert_eq!(value(&next(&observed)), "-");
}
