//! Backups: saving from every member under load, verifying, and restoring into a new cluster.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use common::{
    Client, Error,
    types::{
        Consistency, Cursor, Get, GrantLease, Lifetime, OpenSession, Put, Revision, Tag,
        WatchRequest, WatchTarget,
    },
};
use parking_lot::Mutex;

use crate::harness::cluster::{
    Access, Cluster, Raftctl, Run, contents, daemon, finish, wait_for, within,
};

/// Default distance between the revisions of the old and the restored cluster.
const BUMP: u64 = 1_000_000_000;

/// Runs `raftnoded restore`.
fn restore(file: &Path, data: &Path, more: &[&str]) -> Run {
    restore_as("n1", file, data, more)
}

/// Runs `raftnoded restore` for a member with this name.
fn restore_as(name: &str, file: &Path, data: &Path, more: &[&str]) -> Run {
    let mut command = daemon();
    command.arg("restore").arg(file).arg("--data-dir").arg(data);
    finish(command.args(["--name", name]).args(more), None)
}

/// Starts `raftctl snapshot save` immediately, and returns its result.
fn save(raftctl: Raftctl, file: &Path, more: &[&str]) -> impl Future<Output = Run> + use<> {
    let mut arguments = vec!["snapshot".to_owned(), "save".to_owned()];
    arguments.push(file.display().to_string());
    arguments.extend(more.iter().map(|argument| (*argument).to_owned()));
    arguments.extend(["-o".to_owned(), "json".to_owned()]);
    // On another thread, so that the writers of the test continue.
    let running = tokio::task::spawn_blocking(move || raftctl.run(&arguments));
    async { running.await.expect("raftctl runs") }
}

/// Acknowledged writes: the value and revision of each key.
type Acknowledged = Arc<Mutex<BTreeMap<Bytes, (Bytes, Revision)>>>;

fn copied(acknowledged: &Acknowledged) -> BTreeMap<Bytes, (Bytes, Revision)> {
    let held = acknowledged.lock();
    held.clone()
}

/// Writes unique keys until `stop` is set.
async fn write(client: Client, writer: u32, stop: Arc<AtomicBool>, acknowledged: Acknowledged) {
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let key = Bytes::from(format!("{writer}/{number:06}"));
        let value = Bytes::from(format!("{number:0>200}"));
        let put = Put::new("default", key.clone(), value.clone());
        if let Ok(reply) = client.write(put).await {
            let mut held = acknowledged.lock();
            held.insert(key, (value, reply.revision));
        }
    }
}

/// Restores a backup and starts it as a single member.
async fn start_restored(file: &Path, settings: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(1, settings);
    let restored = restore(file, cluster.members()[0].data(), settings);
    assert_eq!(restored.code, 0, "{restored:?}");
    cluster.start_all();
    cluster.leader().await;
    cluster
}

#[tokio::test]
async fn a_backup_contains_exactly_the_writes_before_it() {
    let mut cluster = Cluster::start(&[]).await;
    let stop = Arc::new(AtomicBool::new(false));
    let acknowledged = Acknowledged::default();
    let mut writers = Vec::new();
    for writer in 0..4 {
        let client = cluster.client().await;
        let (stop, acknowledged) = (Arc::clone(&stop), Arc::clone(&acknowledged));
        writers.push(tokio::spawn(write(client, writer, stop, acknowledged)));
    }
    let mut saved = Vec::new();
    for member in 0..3 {
        let goal = copied(&acknowledged).len() + 300;
        wait_for("writes are acknowledged", async || {
            (copied(&acknowledged).len() >= goal).then_some(())
        })
        .await;
        // The leader is killed during the first backup, which comes from a follower.
        let from = if member == 0 {
            cluster.follower().await
        } else {
            member
        };
        let file = cluster.directory().join(format!("{member}.snap"));
        let leader = cluster.leader().await;
        let before = copied(&acknowledged);
        let name = format!("n{}", from + 1);
        let first = save(cluster.raftctl(from), &file, &["--from", &name]);
        let killed = (member == 0 && leader != from).then_some(leader);
        if let Some(leader) = killed {
            cluster.member(leader).kill();
        }
        let mut run = first.await;
        if run.code != 0 {
            // If the backup failed, there must be no file. A second attempt succeeds.
            assert!(killed.is_some(), "{run:?}");
            assert!(!file.exists(), "{run:?}");
            cluster.leader().await;
            run = save(cluster.raftctl(from), &file, &["--from", &name]).await;
        }
        if let Some(leader) = killed {
            cluster.member(leader).start();
            cluster.settled().await;
        }
        assert_eq!(run.code, 0, "{run:?}");
        let output = run.objects().remove(0);
        assert_eq!(output["member"], name);
        let revision: Revision = output["revision"].as_str().unwrap().parse().unwrap();
        assert!(before.values().all(|(_, written)| *written <= revision));
        let verified =
            cluster
                .raftctl(0)
                .run(&["snapshot", "verify", file.to_str().unwrap(), "-o", "json"]);
        assert_eq!(verified.code, 0, "{verified:?}");
        let verified = verified.objects().remove(0);
        for field in ["cluster_id", "revision", "records", "bytes", "checksum"] {
            assert_eq!(verified[field], output[field], "{field}");
        }
        saved.push((file, revision));
    }
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.expect("writer");
    }
    let acknowledged = copied(&acknowledged);
    // Each backup contains exactly the writes up to its revision.
    for (file, revision) in saved {
        let restored = start_restored(&file, &[]).await;
        let direct = restored.direct(0).await;
        let held = contents(&direct, "default", Consistency::Linearizable).await;
        for (key, (value, written)) in &acknowledged {
            assert_eq!(
                held.get(key),
                (*written <= revision).then_some(value),
                "{key:?}, written at {written}, backup of {revision}"
            );
        }
    }
}

async fn a_restored_cluster_continues_with_higher_revisions(store: &str) {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let lease = client
        .write(GrantLease {
            ttl: Duration::from_secs(600),
        })
        .await
        .expect("lease");
    let mut put = Put::new("default", "leased", "1");
    put.lifetime = Lifetime::Lease(lease.id);
    client.write(put).await.expect("put");
    let last = client.write(Put::new("default", "a", "1")).await;
    let last = last.expect("put").revision;
    let old = cluster.direct(0).await;
    let opening = OpenSession {
        ttl: Duration::from_secs(600),
    };
    let session = old.write(None, opening).await.expect("session");
    let tagged = |seq, key: &'static str| {
        let tag = Tag::Session {
            session,
            seq,
            first_unacked: 1,
        };
        (Some(tag), Put::new("default", key, "once"))
    };
    let (tag, request) = tagged(1, "d");
    let first = old.write(tag, request).await.expect("put");
    let file = cluster.directory().join("a.snap");
    let run = save(cluster.raftctl(0), &file, &[]).await;
    assert_eq!(run.code, 0, "{run:?}");
    // This write comes after the backup, and a watcher may have seen it.
    let later = client.write(Put::new("default", "b", "2")).await;
    let later = later.expect("put").revision;

    let mut restored = start_restored(&file, &["--store", store]).await;
    let status = restored.status(0).await.expect("status");
    let old = cluster.status(0).await.expect("status");
    assert_ne!(status.cluster_id, old.cluster_id);
    assert_eq!(status.members.len(), 1);
    assert_eq!(status.members[0].client_address, restored.address(0));
    assert_eq!(status.members[0].peer_address, restored.members()[0].peer());
    let direct = restored.direct(0).await;
    for from in [1, last, later, later + 1, last + BUMP] {
        let request = WatchRequest {
            namespace: "default".to_owned(),
            target: WatchTarget::Prefix(Bytes::new()),
            from: Cursor {
                revision: from,
                seen: 0,
            },
            previous: false,
            keys_only: false,
            max_wait: Duration::from_millis(100),
        };
        let watched = direct
            .data
            .watch(within(Duration::from_secs(10)), None, request);
        let refused = watched.await.expect("reply");
        assert!(
            matches!(refused, Err(Error::Compacted { oldest }) if oldest > last + BUMP),
            "from {from}: {refused:?}"
        );
    }
    let written = direct.put("default", "c", "3").await.expect("put");
    assert!(written.revision > last + BUMP, "{written:?}");
    let found = direct.get("default", "a", Consistency::Linearizable).await;
    assert_eq!(found.expect("get").entry.expect("key").revision, last);
    let found = direct.get("default", "b", Consistency::Linearizable).await;
    assert_eq!(found.expect("get").entry, None);
    // A retry of an old write gets the old reply. A new write of the session is applied.
    let (tag, request) = tagged(1, "d");
    let again = direct.write(tag, request).await;
    assert_eq!(again.expect("put"), first);
    let (tag, request) = tagged(2, "e");
    let next = direct.write(tag, request).await;
    assert!(next.expect("put").revision > last + BUMP);
    // The lease keeps its remaining TTL.
    let kept = restored.client().await;
    let get = Get::new("default", "leased");
    let entry = kept
        .read(get, Consistency::Linearizable)
        .await
        .expect("get")
        .entry
        .expect("key");
    assert_eq!(entry.lease, Some(lease.id));
    assert!(entry.ttl.is_some_and(|left| left > Duration::from_secs(60)));

    // The restored member can take snapshots and restart.
    restored.member(0).kill();
    restored.member(0).start();
    restored.leader().await;
    let again = restored.raftctl(0).run(&["snapshot", "trigger"]);
    assert_eq!(again.code, 0, "{again:?}");
    restored.member(0).kill();
    restored.member(0).start();
    restored.leader().await;
    let direct = restored.direct(0).await;
    let found = direct.get("default", "c", Consistency::Linearizable).await;
    assert_eq!(
        found.expect("get").entry.expect("key").revision,
        written.revision
    );
}

on_both_stores!(a_restored_cluster_continues_with_higher_revisions);

async fn a_backup_omits_the_history(store: &str) {
    let settings = ["--store", store];
    let cluster = Cluster::single(&settings).await;
    let space = cluster.client().await.namespace("default");
    let old = space.put("password", "an old secret").await.expect("put");
    space.put("password", "the current one").await.expect("put");
    let past = space.get("password").at(old.revision).await.expect("get");
    assert_eq!(past.expect("key").value, "an old secret");
    let file = cluster.directory().join("a.snap");
    let run = save(cluster.raftctl(0), &file, &[]).await;
    assert_eq!(run.code, 0, "{run:?}");
    let bytes = fs::read(&file).expect("backup");
    let text = String::from_utf8_lossy(&bytes);
    assert!(text.contains("the current one") && !text.contains("an old secret"));

    let lost = std::time::SystemTime::now();
    let restored = start_restored(&file, &settings).await;
    let space = restored.client().await.namespace("default");
    let info = space.describe_history().await.expect("description");
    let floor = info.expect("the history is on").oldest;
    assert!(floor > BUMP, "{floor}");
    let past = space.get("password").at(old.revision).await;
    assert!(
        matches!(past, Err(Error::RevisionUnavailable { oldest, .. }) if oldest == floor),
        "{past:?}"
    );
    let past = space.get("password").at(lost).await;
    assert!(
        matches!(past, Err(Error::RevisionUnavailable { .. })),
        "{past:?}"
    );
    // The history begins again at the floor.
    space.delete("password").await.expect("delete");
    let past = space.get("password").at(floor).await.expect("get");
    assert_eq!(past.expect("key").value, "the current one");
    assert_eq!(space.history("").await.expect("changes").changes.len(), 1);
}

on_both_stores!(a_backup_omits_the_history);

/// Returns the sorted names in a directory.
fn names(directory: &Path) -> Vec<String> {
    let mut names: Vec<String> = fs::read_dir(directory)
        .expect("directory")
        .map(|entry| entry.expect("entry").file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[tokio::test]
async fn damaged_and_foreign_backups_are_rejected_before_anything_is_written() {
    let cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    for number in 0..50 {
        let put = Put::new("default", format!("k{number}"), vec![7; 8000]);
        client.write(put).await.expect("put");
    }
    let file = cluster.directory().join("good.snap");
    let run = save(cluster.raftctl(0), &file, &[]).await;
    assert_eq!(run.code, 0, "{run:?}");
    let good = fs::read(&file).expect("backup");

    let mut cases: Vec<(String, Vec<u8>, &str)> = Vec::new();
    // Samples of the whole file, and more of its header and its end.
    let places = (0..120).step_by(7).chain((0..good.len()).step_by(52_361));
    for at in places.chain(good.len() - 30..good.len()) {
        let mut damaged = good.clone();
        damaged[at] ^= 0x10;
        cases.push((format!("byte {at} flipped"), damaged, ""));
        cases.push((
            format!("truncated to {at}"),
            good[..at].to_vec(),
            "truncated",
        ));
    }
    let mut longer = good.clone();
    longer.push(0);
    cases.push(("one extra byte".to_owned(), longer, "trailer"));
    let mut newer = good.clone();
    newer[8..12].copy_from_slice(&9_u32.to_le_bytes());
    cases.push(("newer".to_owned(), newer, "has format version 9"));
    cases.push((
        "foreign".to_owned(),
        b"SQLite format 3\0".to_vec(),
        "not a raftnode snapshot",
    ));

    let directory = tempfile::tempdir().expect("directory");
    let bad = directory.path().join("bad.snap");
    let raftctl = cluster.raftctl(0);
    for (what, bytes, reason) in cases {
        fs::write(&bad, bytes).expect("file");
        let verified = raftctl.run(&["snapshot", "verify", bad.to_str().unwrap()]);
        assert_eq!(verified.code, 1, "{what}: {verified:?}");
        assert!(verified.stderr.contains(reason), "{what}: {verified:?}");
        assert!(verified.stdout.is_empty(), "{what}: {verified:?}");
        let refused = restore(&bad, &directory.path().join("data"), &[]);
        assert_eq!(refused.code, 3, "{what}: {refused:?}");
        assert!(refused.stderr.contains(reason), "{what}: {refused:?}");
        assert_eq!(names(directory.path()), ["bad.snap"], "{what}");
    }

    // A missing file, and a target directory that is not empty.
    let missing = directory.path().join("nothing");
    let refused = restore(&missing, &directory.path().join("data"), &[]);
    assert_eq!(refused.code, 3, "{refused:?}");
    let occupied = directory.path().join("occupied");
    fs::create_dir(&occupied).unwrap();
    fs::write(occupied.join("precious"), "data").unwrap();
    let refused = restore(&file, &occupied, &[]);
    assert_eq!(refused.code, 3, "{refused:?}");
    assert!(refused.stderr.contains("is not empty"), "{refused:?}");
    assert_eq!(names(&occupied), ["precious"]);
    // An empty directory can be used, and the remains of an interrupted restore are removed.
    let empty = directory.path().join("empty");
    fs::create_dir_all(empty.join(".draft/snapshot")).unwrap();
    fs::write(empty.join("LOCK"), "").unwrap();
    assert_eq!(restore(&file, &empty, &[]).code, 0);
    assert_eq!(names(directory.path()), ["bad.snap", "empty", "occupied"]);
    assert!(!empty.join(".draft").exists());
    let refused = restore(&file, &empty, &[]);
    assert_eq!(refused.code, 3, "{refused:?}");
    let refused = restore(&file, &missing, &["--bump-revision", "0"]);
    assert_eq!(refused.code, 2, "{refused:?}");
}

async fn a_backup_cannot_be_restored_on_several_members(access: Access) {
    let old = access.start(1, &[]).await;
    let directory = tempfile::tempdir().expect("directory");
    let file = directory.path().join("a.snap");
    let saved = save(old.raftctl(0), &file, &[]).await;
    assert_eq!(saved.code, 0, "{saved:?}");
    drop(old);

    let mut cluster = access.prepare(2, &[]);
    let data = [0, 1].map(|index| cluster.members()[index].data().to_owned());
    let refused = restore(&file, &data[0], &["--peers", "n1=127.0.0.1:1"]);
    assert_eq!(refused.code, 2, "{refused:?}");
    assert!(
        refused.stderr.contains("on one machine only"),
        "{refused:?}"
    );
    assert!(!data[0].exists());

    // The printed command repeats settings that `restore` itself does not use.
    let more = ["--listen", "127.0.0.1:7420", "--heartbeat", "50ms"];
    let restored = restore(&file, &data[0], &more);
    assert_eq!(restored.code, 0, "{restored:?}");
    let start = format!(
        "start it: raftnoded --data-dir {} --name n1 --heartbeat 50ms --listen 127.0.0.1:7420",
        data[0].display()
    );
    assert!(restored.text().contains(&start), "{restored:?}");
    assert!(restored.text().contains("schedules are paused"));
    assert_eq!(restore_as("n2", &file, &data[1], &[]).code, 0);

    cluster.member(0).start();
    wait_for("the first member leads", async || {
        cluster.leader_now().await
    })
    .await;
    let (code, output) = cluster.member(1).refused().await;
    assert_eq!(code, Some(3), "{output}");
    assert!(output.contains("must not find two clusters"), "{output}");
    let direct = cluster.direct(0).await;
    direct.put("default", "k", "v").await.expect("put");

    // A cluster with another CA is found, too.
    let (first, authority) = (
        cluster.members()[0].peer().to_owned(),
        directory.path().join("ca.pem"),
    );
    assert_eq!(
        finish(daemon().args(["ca", "new"]).arg(&authority), None).code,
        0
    );
    let third = cluster.add_open(&["--ca", authority.to_str().unwrap()]);
    let peers = format!("n1={first},n3={}", cluster.members()[third].peer());
    cluster.member(third).set(&["--peers", &peers]);
    assert_eq!(
        restore_as("n3", &file, cluster.members()[third].data(), &[]).code,
        0
    );
    let (_, output) = cluster.member(third).refused().await;
    assert!(output.contains("must not find two clusters"), "{output}");

    // If the first member is down, the second one starts. Both raise an alarm when they meet.
    cluster.member(0).kill();
    cluster.member(1).start();
    wait_for("the second member leads", async || {
        cluster.leader_now().await
    })
    .await;
    cluster.member(0).start();
    let has_alarm = async |cluster: &Cluster, index| {
        let alarms = cluster.status(index).await?.alarms;
        Some(alarms.concat().contains("clients may write to both"))
    };
    for index in [0, 1] {
        wait_for("the member raises an alarm", async || {
            has_alarm(&cluster, index).await?.then_some(())
        })
        .await;
    }
    cluster.member(1).kill();
    wait_for("the alarm ends", async || {
        (!has_alarm(&cluster, 0).await?).then_some(())
    })
    .await;
}

open_and_closed!(a_backup_cannot_be_restored_on_several_members);

#[tokio::test]
async fn saving_does_not_overwrite_files_or_leave_partial_ones() {
    let cluster = Cluster::single(&[]).await;
    let directory = tempfile::tempdir().expect("directory");
    let file: PathBuf = directory.path().join("a.snap");
    let path = file.to_str().unwrap();
    let raftctl = cluster.raftctl(0);
    fs::write(&file, "old").unwrap();
    let refused = raftctl.run(&["snapshot", "save", path]);
    assert_eq!(refused.code, 4, "{refused:?}");
    assert!(refused.stderr.contains("exists"), "{refused:?}");
    assert_eq!(fs::read(&file).unwrap(), b"old");
    assert_eq!(raftctl.run(&["snapshot", "save", path, "--force"]).code, 0);
    let to_stdout = raftctl.run(&["snapshot", "save", "-"]);
    assert_eq!(to_stdout.code, 0, "{to_stdout:?}");
    assert_eq!(to_stdout.stdout, fs::read(&file).unwrap());
    let piped = raftctl.run_with_input(&to_stdout.stdout, &["snapshot", "verify", "-"]);
    assert_eq!(piped.code, 0, "{piped:?}");
    let unknown = raftctl.run(&["snapshot", "save", path, "--force", "--from", "n9"]);
    assert_eq!(unknown.code, 3, "{unknown:?}");
    let unreachable = raftctl.run(&["snapshot", "save", path, "--force", "--from", "127.0.0.1:1"]);
    assert_eq!(unreachable.code, 5, "{unreachable:?}");
    assert_eq!(names(directory.path()), ["a.snap"]);
}

#[tokio::test]
async fn without_a_leader_only_stale_backups_are_possible() {
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    client
        .write(Put::new("default", "a", "1"))
        .await
        .expect("put");
    cluster.settled().await;
    for index in [0, 1] {
        cluster.member(index).kill();
    }
    let file = cluster.directory().join("a.snap");
    let from = ["--from", "n3", "--timeout", "2s"];
    let refused = save(cluster.raftctl(2), &file, &from).await;
    assert!([6, 7].contains(&refused.code), "{refused:?}");
    assert!(!file.exists());
    let stale = ["--from", "n3", "--consistency", "stale"];
    let saved = save(cluster.raftctl(2), &file, &stale).await;
    assert_eq!(saved.code, 0, "{saved:?}");
}

#[tokio::test]
async fn a_triggered_snapshot_purges_the_log() {
    let sizes = [
        "--log-retain",
        "0",
        "--log-segment",
        "2MiB",
        "--snapshot-every",
        "1GiB",
    ];
    let cluster = Cluster::start(&sizes).await;
    let client = cluster.client().await;
    for number in 0..60 {
        let put = Put::new("default", format!("k{}", number % 3), vec![7; 100_000]);
        client.write(put).await.expect("put");
    }
    cluster.settled().await;
    let run = cluster
        .raftctl(0)
        .run(&["snapshot", "trigger", "-o", "json"]);
    assert_eq!(run.code, 0, "{run:?}");
    let rows = run.objects();
    assert_eq!(rows.len(), 3);
    for row in rows {
        let index: u64 = row["snapshot"].as_str().expect("index").parse().unwrap();
        let purged: u64 = row["purged"].as_str().expect("index").parse().unwrap();
        assert!(index >= 60 && purged >= 60, "{row}");
        assert!(row["state_bytes"].as_u64() > Some(300_000), "{row}");
    }
    // A single member by address, and a member that does not respond.
    let run = cluster
        .raftctl(0)
        .run(&["snapshot", "trigger", cluster.address(1), "-o", "plain"]);
    assert_eq!(run.code, 0, "{run:?}");
    let run = cluster
        .raftctl(0)
        .run(&["snapshot", "trigger", "n1", "127.0.0.1:1"]);
    assert_eq!(run.code, 1, "{run:?}");
}
