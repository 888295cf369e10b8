//! A member repairs its damaged state, or gives up and keeps its files.

mod log;

use std::{fs, path::Path, time::Duration};

use common::{
    protocol::Compare,
    types::{Consistency, Get, Put},
};
use hyper::Method;

use crate::harness::{
    cluster::{Access, Cluster, DEFAULT_TIMEOUT, Http, Raftctl, wait_for},
    faults::disks::state::{self, damage_state},
    resp,
};

const KEYS: u64 = 200;

const REPAIRED: &str = "state repaired";

/// Returns a value that does not compress.
fn value(number: u64) -> String {
    let word = |at: u64| {
        format!(
            "{:016x}",
            (number * 64 + at).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        )
    };
    (0..64).map(word).collect()
}

/// Starts a cluster with data that is only in the states, unless the members retain their logs.
async fn filled(access: Access, count: usize, store: &str, retain: &str) -> Cluster {
    let settings = ["--store", store, "--log-retain", retain];
    let cluster = access.start(count, &settings).await;
    cluster.turn_off_history("default").await;
    fill(&cluster, retain).await;
    cluster
}

/// Writes all keys, and lets each member take a snapshot.
async fn fill(cluster: &Cluster, retain: &str) {
    let client = cluster.client().await;
    let mut revision = 0;
    for number in 0..KEYS {
        let put = Put::new("default", format!("k{number}"), value(number));
        revision = client.write(put).await.expect("put").revision;
    }

    cluster.settled().await;
    for index in 0..cluster.members().len() {
        wait_for("a snapshot", async || {
            let snapshot = client.trigger_snapshot_of(cluster.address(index), DEFAULT_TIMEOUT);
            let purged = snapshot.await.ok()?.purged;
            (retain != "0" || purged >= Some(revision - 1)).then_some(())
        })
        .await;
    }
}

async fn stop(cluster: &mut Cluster, index: usize) {
    cluster.member(index).terminate();
    assert!(cluster.member(index).exited().await.success());
}

/// Stops a member and damages its state. Returns the name of the file.
async fn damage(cluster: &mut Cluster, index: usize) -> String {
    stop(cluster, index).await;
    damage_state(cluster.members()[index].data())
}

/// Waits until a member has made this many repairs, and has all keys.
async fn await_repair(cluster: &Cluster, index: usize, repairs: usize) {
    wait_for("the member has repaired its state", async || {
        let is_repaired = cluster.members()[index].events(REPAIRED).len() == repairs;
        let status = cluster.status(index).await?;
        (is_repaired && status.leader.is_some() && status.alarms.is_empty()).then_some(())
    })
    .await;
    cluster.assert_replicas_equal("default").await;
    assert_eq!(cluster.replica(index, "default").await.len() as u64, KEYS);
}

/// Waits until a member has given up with these words.
async fn await_exit(cluster: &mut Cluster, index: usize, words: &[&str]) {
    let member = cluster.member(index);
    assert_eq!(member.exited().await.code(), Some(3));
    let stderr = member.stderr();
    let last = stderr.lines().rfind(|line| line.contains("\"failed\""));
    for words in words {
        assert!(
            last.is_some_and(|it| it.contains(words)),
            "{words}: {last:?}"
        );
    }
}

fn snapshot_of(data: &Path) -> Vec<u8> {
    fs::read(state::snapshot(data)).expect("snapshot")
}

simulated!(one_sound_member_repairs_the_others_when_it_returns);
async fn one_sound_member_repairs_the_others_when_it_returns() {
    let mut cluster = filled(Access::Closed, 3, "memory", "0").await;
    let id = cluster.status(0).await.expect("status").id;
    damage(&mut cluster, 0).await;
    damage(&mut cluster, 1).await;
    stop(&mut cluster, 2).await;
    let data = cluster.members()[0].data().to_owned();
    let damaged = snapshot_of(&data);
    let copy = data.join("snapshot/current.snap.copy");
    fs::write(&copy, &damaged).expect("copy");
    cluster.member(0).start();
    cluster.member(1).start();
    // It must outlast the wait that applies if all others refuse. The time is simulated.
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert!(!cluster.member(0).has_exited() && snapshot_of(&data) == damaged);

    // The repair continues after a crash.
    cluster.member(0).kill();
    cluster.start_all();
    wait_for("both are repaired", async || {
        let mut members = cluster.members()[..2].iter();
        members
            .all(|it| it.stderr().contains(REPAIRED))
            .then_some(())
    })
    .await;
    await_repair(&cluster, 0, 1).await;
    assert_eq!(cluster.status(0).await.expect("status").id, id);
    assert!(fs::read(data.join("damaged-state/current.snap")).expect("old file") == damaged);
    assert!(copy.exists());
}

simulated!(members_that_are_all_damaged_say_so_and_keep_their_files);
async fn members_that_are_all_damaged_say_so_and_keep_their_files() {
    let mut cluster = filled(Access::Open, 3, "memory", "0").await;
    let mut damaged = Vec::new();
    for index in 0..3 {
        damage(&mut cluster, index).await;
        damaged.push(snapshot_of(cluster.members()[index].data()));
    }
    cluster.start_all();
    wait_for("the status shows the repair", async || {
        let alarms = cluster.status(0).await?.alarms.concat();
        let parts = [
            "repairs its state",
            "current.snap",
            "n2: its state is damaged, too",
        ];
        parts.iter().all(|it| alarms.contains(it)).then_some(())
    })
    .await;
    let direct = cluster.direct(0).await;
    let refused = direct.get("default", "k0", Consistency::STALE).await;
    assert!(
        refused.as_ref().is_err_and(|it| it.is_retryable()),
        "{refused:?}"
    );
    for (index, damaged) in damaged.iter().enumerate() {
        await_exit(&mut cluster, index, &["current.snap", "raftnoded restore"]).await;
        assert!(snapshot_of(cluster.members()[index].data()) == *damaged);
    }

    // One copy that is put back is enough.
    damage_state(cluster.members()[2].data());
    cluster.start_all();
    wait_for("n2 is repaired", async || {
        cluster.members()[1].events(REPAIRED).pop()
    })
    .await;
    await_repair(&cluster, 0, 1).await;
}

simulated!(a_member_that_is_damaged_again_and_again_gives_up);
async fn a_member_that_is_damaged_again_and_again_gives_up() {
    let mut cluster = filled(Access::Open, 3, "memory", "0").await;
    for repairs in 1..=5 {
        damage(&mut cluster, 0).await;
        // The state that it gets is then ahead of its log.
        let put = Put::new("default", "k0", repairs.to_string());
        cluster.client().await.write(put).await.expect("put");
        cluster.member(0).start();
        await_repair(&cluster, 0, repairs).await;
    }
    damage(&mut cluster, 0).await;
    cluster.member(0).start();
    let words = [
        "5 times within a day",
        "snapshot/repairs",
        "replace the member",
    ];
    await_exit(&mut cluster, 0, &words).await;
    fs::remove_file(cluster.members()[0].data().join("snapshot/repairs")).expect("file");
    cluster.member(0).start();
    await_repair(&cluster, 0, 6).await;
}

simulated!(a_complete_log_repairs_a_single_member);
async fn a_complete_log_repairs_a_single_member() {
    let mut cluster = filled(Access::Open, 1, "memory", "64MiB").await;
    damage(&mut cluster, 0).await;
    cluster.member(0).start();
    await_repair(&cluster, 0, 1).await;
}

simulated!(a_running_member_replaces_a_damaged_snapshot_and_log);
async fn a_running_member_replaces_a_damaged_snapshot_and_log() {
    let mut cluster = filled(Access::Open, 1, "memory", "0").await;
    let data = cluster.members()[0].data().to_owned();
    damage_state(&data);
    // The first records begin here.
    state::flip(&data.join("wal/segment-0000000001.wal"), 4096 + 100);
    let client = cluster.client().await;
    let compared = client.compare_at(cluster.address(0).into(), Compare::Start);
    compared.await.expect("comparison");
    wait_for("both are replaced", async || {
        cluster.members()[0].events("damaged log replaced").pop()
    })
    .await;
    assert_eq!(
        cluster.members()[0]
            .events("damaged snapshot replaced")
            .len(),
        1
    );
    cluster.member(0).kill();
    cluster.member(0).start();
    await_repair(&cluster, 0, 0).await;
}

on_both_stores!(a_single_member_exits_and_keeps_its_files);
async fn a_single_member_exits_and_keeps_its_files(store: &'static str) {
    let mut cluster = filled(Access::Open, 1, store, "0").await;
    let name = damage(&mut cluster, 0).await;
    cluster.member(0).start();
    let raftctl = cluster.raftctl(0);
    wait_for("a read meets the damage", async || {
        let _ = raftctl.run(&["ls", "default", "--timeout", "1s"]);
        cluster.members()[0]
            .stderr()
            .contains("no other member")
            .then_some(())
    })
    .await;
    await_exit(
        &mut cluster,
        0,
        &[&name, "raftnoded restore", "raftnoded extract"],
    )
    .await;

    // This undoes the damage.
    assert_eq!(damage_state(cluster.members()[0].data()), name);
    cluster.member(0).start();
    await_repair(&cluster, 0, 0).await;
}

#[tokio::test]
#[ignore = "test-all: needs RocksDB"]
async fn a_start_keeps_the_tables_that_a_shortened_list_has_lost() {
    let settings = ["--store", "rocksdb", "--log-retain", "0"];
    let mut cluster = Access::Open.start(1, &settings).await;
    cluster.turn_off_history("default").await;

    // This list names no table yet, so no compaction can make it invalid.
    let database = cluster.members()[0].data().join("db/db-1");
    let name = fs::read_to_string(database.join("CURRENT")).unwrap();
    let path = database.join(name.trim());
    let short_list = fs::read(&path).unwrap();

    // The log loses entries that only the tables have.
    fill(&cluster, "0").await;
    stop(&mut cluster, 0).await;
    let list = fs::read(&path).unwrap();
    fs::write(&path, short_list).unwrap();

    cluster.member(0).start();
    await_exit(&mut cluster, 0, &["the log begins after entry"]).await;

    fs::write(&path, list).unwrap();
    cluster.member(0).start();
    await_repair(&cluster, 0, 0).await;
}

#[tokio::test]
#[ignore = "test-all: needs RocksDB"]
async fn damage_to_the_first_records_that_a_start_reads_is_repaired() {
    let mut cluster = filled(Access::Open, 3, "rocksdb", "0").await;
    stop(&mut cluster, 0).await;
    for (table, _) in state::of_state(cluster.members()[0].data()) {
        state::flip(&table, 10);
    }
    cluster.member(0).start();
    await_repair(&cluster, 0, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs RocksDB"]
async fn no_client_fails_when_it_meets_damage_on_the_leader() {
    let mut cluster = filled(Access::Open, 3, "rocksdb", "0").await;
    let mut repairs = [0; 3];
    for protocol in ["native", "stale", "backup", "redis", "http"] {
        // A restart empties the caches.
        let hurt = cluster.follower().await;
        stop(&mut cluster, hurt).await;
        start_and_scan(&mut cluster, hurt).await;
        let (name, raftctl) = (format!("n{}", hurt + 1), cluster.raftctl(hurt));
        wait_for("it leads", async || {
            (raftctl.run(&["leader", "transfer", &name, "--yes"]).code == 0).then_some(())
        })
        .await;
        let process = cluster.members()[hurt].process_id();
        let (table, size) = state::largest_of_state(cluster.members()[hurt].data());
        for part in 1..8 {
            state::flip(&table, size * part / 8);
        }
        read_all(&cluster, hurt, protocol).await;
        repairs[hurt] += 1;
        await_repair(&cluster, hurt, repairs[hurt]).await;
        assert!(!cluster.member(hurt).has_exited());
        assert_eq!(cluster.members()[hurt].process_id(), process);
    }

    // The files that were set aside may have erased values.
    let admin = cluster.raftctl(0);
    let erased = admin.run(&["history", "purge", "default", "--all", "--wait", "--yes"]);
    assert_eq!(erased.code, 0, "{erased:?}");
    for member in cluster.members() {
        assert!(!member.data().join("damaged-state").exists());
    }
}

#[tokio::test]
#[ignore = "test-all: needs RocksDB"]
async fn a_check_finds_what_caches_and_open_files_hide() {
    let mut cluster = filled(Access::Open, 1, "rocksdb", "0").await;
    let data = cluster.members()[0].data().to_owned();
    let delete = |part: &str| {
        let mut files = state::files(&data);
        files.retain(|it| it.to_string_lossy().contains(part));
        // RocksDB may be faster.
        files.into_iter().for_each(|it| _ = fs::remove_file(it));
    };
    let damages: [(&dyn Fn(), &str); 2] = [
        (&|| delete("MANIFEST-"), "store"),
        (&|| delete("/segment-"), "log"),
    ];
    for (damage, part) in damages {
        let replaced = || {
            cluster.members()[0]
                .events(&format!("damaged {part} replaced"))
                .len()
        };
        let before = replaced();
        damage();
        assert_eq!(cluster.raftctl(0).run(&["members", "compare"]).code, 0);
        wait_for("the files are replaced", async || {
            (replaced() > before).then_some(())
        })
        .await;
    }
    cluster.member(0).kill();
    cluster.member(0).start();
    await_repair(&cluster, 0, 0).await;
}

/// Starts a member, and waits for the scan that follows.
async fn start_and_scan(cluster: &mut Cluster, index: usize) {
    let member = cluster.member(index);
    let before = member.events("data compared").len();
    member.start();
    wait_for("the scan after the start", async || {
        (member.events("data compared").len() > before).then_some(())
    })
    .await;
}

/// Reads all keys, and begins at one member.
async fn read_all(cluster: &Cluster, index: usize, protocol: &str) {
    let (address, raftctl) = (cluster.address(index), cluster.raftctl(index));
    match protocol {
        "native" | "stale" => {
            let client = cluster.client_of(index).await;
            let consistency = match protocol {
                "stale" => Consistency::STALE,
                _ => Consistency::Linearizable,
            };
            for number in 0..KEYS {
                let get = Get::new("default", format!("k{number}"));
                let entry = client.read(get, consistency).await.expect("get").entry;
                assert_eq!(entry.expect("entry").value, value(number));
            }
        }
        "backup" => {
            let file = cluster.directory().join("backup").display().to_string();
            let from = format!("n{}", index + 1);
            // The user has asked for this member, so this may fail.
            let first = raftctl.run(&["snapshot", "save", &file, "--from", &from]);
            assert_eq!(first.code == 0, Path::new(&file).exists(), "{first:?}");
            let all = Raftctl::new(&cluster.endpoints());
            wait_for("another member saves a backup", async || {
                (all.run(&["snapshot", "save", &file, "--force"]).code == 0).then_some(())
            })
            .await;
        }
        "redis" => {
            let keys = Vec::from_iter((0..KEYS).map(|it| format!("k{it}")));
            let reply = resp::Client::connect(address).run(&format!("MGET {}", keys.join(" ")));
            let found = reply.matches("1024 bytes").count();
            assert_eq!(found as u64, KEYS, "{reply}");
        }
        _ => {
            let mut http = Http::new(address);
            for number in 0..KEYS {
                let path = format!("/v1/kv/default/k{number}");
                // The member closes its connections when it restarts.
                let response = wait_for("a final response", async || {
                    let response = http.send(Method::GET, &path, &[], "").await.ok()?;
                    (response.status() != 503).then_some(response)
                })
                .await;
                assert_eq!(*response.body(), value(number), "{}", response.status());
            }
        }
    }
}
