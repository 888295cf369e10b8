//! Full, hanging and failing disks. A member with a full disk is read-only until there is space
//! again. A member that cannot write its log exits.

use std::{
    fs::{self, File},
    time::Duration,
};

use common::{
    Client, Error,
    types::{Consistency, Delete, Get, ProblemCode, Put, RemoveMemberRequest},
};
use futures::future::join_all;
use hyper::Method;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::harness::{
    cluster::{Cluster, Direct, Http, wait_for},
    faults::disks::{Disks, Filler},
    resp, seed, skip,
};

/// Settings for members on small file systems.
const SMALL: [&str; 10] = [
    "--log-segment",
    "1MiB",
    "--max-value-bytes",
    "64KiB",
    "--snapshot-every",
    "1MiB",
    "--log-retain",
    "0",
    "--disk-reserve",
    "16MiB",
];

/// Three members, each on its own small file system.
struct Small {
    cluster: Cluster,
    // Dropped after the cluster.
    disks: Disks,
}

impl Small {
    async fn start() -> Option<Self> {
        let mut cluster = Cluster::prepare(3, &SMALL);
        let disks = Disks::under(&mut cluster, 72 << 20)
            .inspect_err(|why| skip(format!("no small file systems: {why}")))
            .ok()?;
        cluster.start_all();
        cluster.leader().await;
        Some(Self { cluster, disks })
    }

    async fn read_only(&self, index: usize) -> Option<String> {
        self.cluster.status(index).await?.read_only
    }

    /// Checks that a member which responds does not count for the quorum.
    async fn assert_does_not_count(&self, index: usize) {
        let leader = self.cluster.leader().await;
        wait_for("no failure is tolerated", async || {
            let health = self.cluster.raftctl(leader).run(&["health"]).text();
            let mut http = Http::new(self.cluster.address(leader));
            let metrics = http.send(Method::GET, "/metrics", &[], "").await.ok()?;
            let metrics = String::from_utf8_lossy(metrics.body());
            let by_health = health.contains("3 of 3 voters up, tolerates 0 failures");
            (by_health && metrics.contains("\nraftnode_failures_tolerated 0\n")).then_some(())
        })
        .await;
        let sound = self.cluster.status(3 - leader - index).await;
        let id = sound.expect("status").id;
        let client = self.cluster.client_of(leader).await;
        let request = RemoveMemberRequest { id, force: false };
        let removed = client.remove_member(request).await;
        assert!(
            matches!(removed, Err(Error::QuorumAtRisk { reachable: 1, .. })),
            "{removed:?}"
        );
    }

    async fn becomes_read_only(&self, index: usize) {
        wait_for("the member is read-only", async || {
            self.read_only(index).await
        })
        .await;
        let status = self.cluster.status(index).await.expect("status");
        let alarm = status
            .alarms
            .iter()
            .find(|alarm| alarm.contains("rejects writes"));
        assert!(alarm.is_some(), "{:?}", status.alarms);
    }

    async fn becomes_writable(&self, index: usize) {
        wait_for("the member is writable again", async || {
            let status = self.cluster.status(index).await?;
            status.read_only.is_none().then_some(())
        })
        .await;
    }

    /// Asserts that no member has exited or restarted.
    fn assert_same_processes(&mut self, processes: &[u32]) {
        for (index, process) in processes.iter().enumerate() {
            let member = &self.cluster.members()[index];
            assert_eq!(member.process_id(), *process);
            assert!(
                fs::read_to_string(format!("/proc/{process}/stat"))
                    .is_ok_and(|stat| !stat.contains(") Z ")),
                "{} has exited",
                member.name()
            );
        }
    }

    fn processes(&self) -> Vec<u32> {
        let members = self.cluster.members().iter();
        members.map(|member| member.process_id()).collect()
    }
}

/// Fills the disks of all members completely.
fn fill_all(small: &Small) -> Vec<Filler> {
    let volumes = small.disks.volumes().iter();
    volumes.map(|volume| volume.fill(0)).collect()
}

async fn put(client: &Client, key: &str, size: usize) -> Result<(), Error> {
    let request = Put::new("default", key.to_owned(), vec![b'v'; size]);
    client.write(request).await.map(drop)
}

/// Waits until a write is rejected because a disk is full, and returns the reason. Earlier writes may
/// still succeed or time out.
async fn wait_for_rejection(client: &Client) -> String {
    let client = client.with_timeout(Duration::from_secs(2));
    wait_for("a write is rejected", async || {
        match put(&client, "probe", 10).await {
            Err(Error::ReadOnly { reason }) => Some(reason),
            _ => None,
        }
    })
    .await
}

#[tokio::test]
#[ignore = "test-all: needs root"]
async fn a_leader_with_a_full_disk_transfers_leadership_and_no_write_fails() {
    let Some(mut small) = Small::start().await else {
        return;
    };
    let processes = small.processes();
    let client = small.cluster.client().await;
    let leader = small.cluster.leader().await;
    put(&client, "before", 10).await.expect("put");
    let filler = small.disks.of(leader).fill(0);
    let mut number = 0;
    let next = wait_for("another member leads", async || {
        put(&client, &format!("k{}", number % 10), 100)
            .await
            .expect("put while leadership moves");
        number += 1;
        let now = small.cluster.leader_now().await?;
        (now != leader).then_some(now)
    })
    .await;
    small.becomes_read_only(leader).await;
    for number in 0..50 {
        let key = format!("k{}", number % 10);
        put(&client, &key, 1000).await.expect("put");
    }
    // Leadership does not return to the full member.
    assert_eq!(small.cluster.leader().await, next);
    small.assert_does_not_count(leader).await;
    drop(filler);
    small.becomes_writable(leader).await;
    small.cluster.assert_replicas_equal("default").await;
    small.assert_same_processes(&processes);
}

#[tokio::test]
#[ignore = "test-all: needs root"]
async fn a_leader_with_a_hanging_disk_transfers_leadership() {
    let Some(mut small) = Small::start().await else {
        return;
    };
    let processes = small.processes();
    let client = small.cluster.client().await;
    put(&client, "before", 10).await.expect("put");
    let leader = small.cluster.leader().await;
    let reader = small.cluster.client().await;
    let read = async || {
        let request = Get::new("default", "before");
        reader
            .read(request, Consistency::Linearizable)
            .await
            .expect("get")
            .entry
    };
    assert!(read().await.is_some());
    let direct = Direct::open(small.cluster.address(leader), true).await;
    let direct = direct.expect("connection");
    let frozen = small.disks.of(leader).freeze();
    let mut number = 0;
    wait_for("another member leads", async || {
        put(&client, &format!("k{number}"), 10)
            .await
            .expect("put while leadership moves");
        number += 1;
        let now = small.cluster.leader_now().await?;
        (now != leader).then_some(())
    })
    .await;
    // These clients are still connected to the old leader, which must not let them wait.
    let reply = direct
        .get("default", "before", Consistency::Linearizable)
        .await;
    assert!(
        matches!(reply, Ok(_) | Err(Error::NotLeader { .. })),
        "{reply:?}"
    );
    assert!(read().await.is_some());
    wait_for("the member reports that its disk hangs", async || {
        let alarms = small.cluster.status(leader).await?.alarms;
        let hangs = |alarm: &String| alarm.contains("the disk hangs");
        alarms.iter().any(hangs).then_some(())
    })
    .await;
    small.assert_does_not_count(leader).await;
    drop(frozen);
    wait_for("the alarm is cleared", async || {
        let status = small.cluster.status(leader).await?;
        status.alarms.is_empty().then_some(())
    })
    .await;
    small.cluster.assert_replicas_equal("default").await;
    small.assert_same_processes(&processes);
}

#[tokio::test]
#[ignore = "test-all: needs root"]
async fn writes_are_rejected_while_a_majority_of_disks_is_full() {
    let Some(mut small) = Small::start().await else {
        return;
    };
    let processes = small.processes();
    let client = small.cluster.client().await;
    for key in ["kept", "gone"] {
        put(&client, key, 10).await.expect("put");
    }
    small.cluster.settled().await;
    let leader = small.cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();

    // Use part of the reserve of 16 MiB, but not its last quarter.
    let fillers: Vec<Filler> = others
        .iter()
        .map(|index| small.disks.of(*index).fill(10 << 20))
        .collect();
    for index in [others[0], others[1], leader] {
        small.becomes_read_only(index).await;
    }
    let reason = small.read_only(leader).await.expect("reason");
    let full = format!("of n{}, n{} is full", others[0] + 1, others[1] + 1);
    assert!(reason.contains(&full), "{reason}");
    wait_for_rejection(&client).await;
    let run = small
        .cluster
        .raftctl(others[0])
        .run(&["put", "default", "kept", "a longer value"]);
    assert_eq!(run.code, 9, "{run:?}");
    assert!(run.stderr.contains("rejects writes"), "{run:?}");
    // Deletes free space and are still possible.
    let delete = Delete::new("default", vec!["gone".into()]);
    let deleted = client.write(delete).await.expect("delete");
    assert_eq!(deleted.deleted, 1);
    drop(fillers);

    // Fill all disks completely.
    for index in 0..3 {
        small.becomes_writable(index).await;
    }
    let fillers = fill_all(&small);
    for index in 0..3 {
        small.becomes_read_only(index).await;
    }
    wait_for_rejection(&client).await;
    for consistency in [Consistency::Linearizable, Consistency::STALE] {
        let get = Get::new("default", "kept");
        let found = client.read(get, consistency).await.expect("read");
        assert_eq!(found.entry.map(|entry| entry.value.len()), Some(10));
    }
    drop(fillers);
    for index in 0..3 {
        small.becomes_writable(index).await;
    }
    put(&client, "kept", 30).await.expect("put");
    small.cluster.assert_replicas_equal("default").await;
    small.assert_same_processes(&processes);
}

/// Needs no root: the reserve is so large that a file of moderate size reaches it.
#[tokio::test]
#[ignore = "test-load: other tests take and free space on the same file system"]
async fn a_member_is_read_only_while_its_free_space_is_below_the_reserve() {
    let place = tempfile::tempdir().expect("directory");
    let found = rustix::fs::statvfs(place.path()).expect("file system");
    let free = found.f_bavail * found.f_frsize;
    let reserve = (free / 2).to_string();
    let mut cluster = Cluster::prepare(1, &["--disk-reserve", &reserve]);
    cluster.start_all();
    cluster.leader().await;
    let client = cluster.client().await;
    put(&client, "k", 1).await.expect("put");
    let status = cluster.status(0).await.expect("status");
    assert_eq!(status.read_only, None);
    let disk = status.disk.expect("disk");
    assert!(disk.free <= disk.total && disk.total > 0, "{disk:?}");

    let file = File::create(place.path().join("filler")).expect("file");
    let flags = rustix::fs::FallocateFlags::empty();
    rustix::fs::fallocate(&file, flags, 0, free / 10 * 6).expect("room for most of what is free");
    let reason = wait_for("the member is read-only", async || {
        cluster.status(0).await?.read_only
    })
    .await;
    assert!(reason.contains("--disk-reserve"), "{reason}");
    let reason = wait_for_rejection(&client).await;
    assert!(reason.contains("is full"), "{reason}");
    let get = Get::new("default", "k");
    let found = client
        .read(get, Consistency::Linearizable)
        .await
        .expect("read")
        .entry;
    assert_eq!(found.map(|entry| entry.value.len()), Some(1));
    let delete = Delete::new("default", vec!["k".into()]);
    assert_eq!(client.write(delete).await.expect("delete").deleted, 1);

    file.set_len(0).expect("space is freed");
    wait_for("the member is writable again", async || {
        put(&client, "k", 3).await.ok()
    })
    .await;
    assert_eq!(cluster.status(0).await.expect("status").read_only, None);
}

#[tokio::test]
async fn a_member_exits_when_it_cannot_write_its_log() {
    let mut cluster =
        Cluster::start(&["--log-segment", "1MiB", "--max-value-bytes", "64KiB"]).await;
    let client = cluster.client().await;
    // Exceed the file size limit that is set below, within the first segment.
    for number in 0..8 {
        put(&client, &format!("k{number}"), 50 << 10)
            .await
            .expect("put");
    }
    cluster.settled().await;
    let leader = cluster.leader().await;
    for broken in [(leader + 1) % 3, leader] {
        let process = Pid::from_raw(cluster.member(broken).process_id() as i32);
        let limit = Rlimit {
            current: Some(200 << 10),
            maximum: Some(200 << 10),
        };
        prlimit(process, Resource::Fsize, limit).expect("limit is set");
        // Concurrent writes share a batch.
        let keys: Vec<String> = (0..16).map(|number| format!("during{number}")).collect();
        for written in join_all(keys.iter().map(|key| put(&client, key, 10))).await {
            // The reply of a failing leader may be lost. No other error is allowed.
            assert!(
                matches!(written, Ok(()) | Err(Error::OutcomeUnknown { .. })),
                "{written:?}"
            );
        }
        let status = cluster.member(broken).exited().await;
        assert_eq!(status.code(), Some(1));
        let stderr = cluster.member(broken).stderr();
        let last = stderr.lines().last().expect("error message");
        assert!(
            last.contains("the log could not be written or synced")
                && last.contains("Check the disk, then restart"),
            "{last}"
        );
        put(&client, "after", 10)
            .await
            .expect("other members continue");
        cluster.member(broken).start();
        cluster.assert_replicas_equal("default").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-load: heavy load"]
async fn a_disk_of_the_same_size_takes_a_store_and_health_warns_without_room_for_a_copy() {
    let mut cluster = Cluster::prepare(3, &["--store", "rocksdb"]);
    let disks = match Disks::under(&mut cluster, 160 << 20) {
        Ok(disks) => disks,
        Err(why) => return skip(format!("no small file systems: {why}")),
    };
    let cluster = cluster.started().await;
    let small = &mut Small { cluster, disks };
    let cluster = &mut small.cluster;
    cluster.turn_off_history("default").await;
    // The values exceed the disk, and their compressed size takes over half of it.
    let space = cluster.client().await.namespace("default");
    let mut rng = StdRng::seed_from_u64(seed());
    for number in 0..1500 {
        let mut value = vec![0; 128 << 10];
        rng.fill(&mut value[..48 << 10]);
        space.put(format!("{number:04}"), value).await.expect("put");
    }
    let lost = cluster.follower().await;
    cluster
        .await_problem(lost, ProblemCode::NoRoomForCopy, true)
        .await;
    cluster.member(lost).kill();
    cluster.member(lost).wipe();
    cluster.allow_rejoin(lost);
    cluster.member(lost).start();
    cluster.await_voters().await;

    // The advice of the alarm works.
    space.delete_prefix("0").await.expect("delete");
    cluster
        .await_problem(lost, ProblemCode::NoRoomForCopy, false)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-load: heavy load"]
async fn a_deleted_list_leaves_a_small_disk_before_a_write_fails_or_a_cache_loses_a_key() {
    for (store, values) in [("memory", 900), ("rocksdb", 1500)] {
        let mut cluster = Cluster::prepare(1, &["--store", store]);
        let disks = match Disks::under(&mut cluster, 200 << 20) {
            Ok(disks) => disks,
            Err(why) => return skip(format!("no small file systems: {why}")),
        };
        let cluster = cluster.started().await;
        let small = &Small { cluster, disks };

        let mut rng = StdRng::seed_from_u64(seed());
        let mut value = || {
            let mut value = vec![0_u8; 60_000];
            rng.fill(&mut value[..]);
            value
        };
        let mut redis = resp::Client::connect(small.cluster.address(0));
        let mut store = |command: &str| {
            let reply = redis.pipeline(&[resp::command(command).arg(value()).to_owned()]);
            assert!(!reply[0].starts_with('-'), "{store}: {command}: {reply:?}");
        };

        let client = small.cluster.client().await;
        let created = small
            .cluster
            .raftctl(0)
            .run(&["ns", "create", "cache", "--evict"]);
        assert_eq!(created.code, 0);
        let cache = client.namespace("cache");
        for number in 0..50 {
            cache
                .put(format!("page{number}"), vec![0; 60_000])
                .await
                .expect("put");
        }

        // The disk has room for the list or for the values, but not for both.
        (0..values).for_each(|_| store("RPUSH batch"));
        client
            .namespace("default")
            .delete("batch")
            .await
            .expect("delete");
        (0..values).for_each(|number| store(&format!("SET {number}")));

        assert_eq!(cache.count("").await, Ok(50));
    }
}
