//! Creating a new cluster from the one survivor when the majority is lost for good.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use common::{
    Error,
    json::time::date_in_seconds,
    types::{Consistency, Member, ProblemCode, Put},
};

use crate::harness::{
    cluster::{
        Access, Cluster, DEFAULT_TIMEOUT, Run, Terminal, contents, daemon, finish, free_port,
        wait_at_most, wait_for,
    },
    faults::disks::log::damage_entry,
};

fn recover(data: &Path, more: &[&str]) -> Run {
    let mut command = daemon();
    command.arg("recover").arg("--data-dir").arg(data);
    finish(command.args(more), None)
}

fn now() -> String {
    date_in_seconds(UNIX_EPOCH.elapsed().expect("date").as_millis() as u64)
}

/// Reads all files below a directory.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut left = vec![directory.to_owned()];
    while let Some(next) = left.pop() {
        for entry in fs::read_dir(next).expect("directory") {
            let path = entry.expect("entry").path();
            if path.is_dir() {
                left.push(path);
            } else {
                let content = fs::read(&path).expect("file");
                let name = path.strip_prefix(directory).expect("below it");
                found.insert(name.to_owned(), content);
            }
        }
    }
    found
}

async fn a_survivor_becomes_a_new_cluster(access: Access, store: &str) {
    let began = now();
    let mut cluster = access.start(3, &["--store", store]).await;
    let client = cluster.client().await;
    for number in 0..200 {
        let put = Put::new("default", format!("k{number:03}"), number.to_string());
        client.write(put).await.expect("put");
    }
    let space = client.namespace("default");
    let replaced = space.put("k007", "replaced").await.expect("put").revision;
    space.put("k007", "7").await.expect("put");
    cluster.settled().await;
    let survivor = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|index| *index != survivor).collect();
    for index in &others {
        cluster.member(*index).kill();
    }
    // This write is in the log of the survivor but not committed.
    let direct = cluster.direct(survivor).await;
    let unknown = direct.with_timeout(Duration::from_secs(1));
    let end = cluster.status(survivor).await.expect("status").last_log;
    // The timeout may end before the survivor has read the request.
    wait_for("the write is in the log", async || {
        let put = unknown.put("default", "uncertain", "x").await;
        put.expect_err("no majority");
        (cluster.status(survivor).await?.last_log > end).then_some(())
    })
    .await;
    let name = format!("n{}", survivor + 1);
    let data = cluster.members()[survivor].data().to_owned();

    let running = recover(&data, &[]);
    assert_eq!(running.code, 3, "{running:?}");
    assert!(running.stderr.contains("in use"), "{running:?}");
    let before = cluster.status(survivor).await.expect("status");
    cluster.member(survivor).kill();

    let untouched = files(&data);
    let beside = || fs::read_dir(data.parent().unwrap()).unwrap().count();
    let count = beside();
    let dry = recover(&data, &[]);
    assert_eq!(dry.code, 0, "{dry:?}");
    let output = dry.text();
    for index in &others {
        assert!(
            output.contains(&format!("n{} (id {}", index + 1, index + 1)),
            "{output}"
        );
    }
    for part in [
        "beyond the last known commit",
        "may or may not have been acknowledged",
        "are lost",
    ] {
        assert!(output.contains(part), "{output}");
    }
    assert!(output.contains(&format!("--confirm {name}")), "{output}");
    assert!(output.contains(&before.cluster_id), "{output}");
    let (_, rest) = output
        .split_once("last write       revision ")
        .expect(&output);
    let line = rest.lines().next().and_then(|line| line.split_once(", "));
    let (revision, date) = line.expect(&output);
    assert!(revision.parse::<u64>().unwrap() > replaced, "{output}");
    assert!(began.as_str() <= date && date <= now().as_str(), "{output}");
    let wrong = recover(&data, &["--confirm", "somebody"]);
    assert_eq!(wrong.code, 2, "{wrong:?}");
    // On a terminal, the command asks for the name.
    let arguments = ["recover", "--data-dir", data.to_str().unwrap()];
    let mut terminal = Terminal::raftnoded(&arguments);
    terminal.expect(&format!("Type {name} to create the new cluster"));
    terminal.press("yes\r");
    let (shown, code) = terminal.finish();
    assert_eq!(code, 1, "{shown}");
    assert!(shown.contains("nothing was changed"), "{shown}");
    assert!(files(&data) == untouched, "files were changed");
    assert_eq!(beside(), count);

    let done = recover(&data, &["--confirm", &name]);
    assert_eq!(done.code, 0, "{done:?}");
    let mut kept = data.clone().into_os_string();
    kept.push(".before-recovery-1");
    assert!(
        files(Path::new(&kept)) == untouched,
        "the old directory was changed"
    );

    // The member starts with its old command line.
    cluster.member(survivor).start();
    let status = wait_for("the survivor leads a new cluster", async || {
        let status = cluster.status(survivor).await?;
        (status.leader == Some(1)).then_some(status)
    })
    .await;
    assert_ne!(status.cluster_id, before.cluster_id);
    assert_eq!((status.id, status.members.len()), (1, 1));
    let direct = cluster.direct(survivor).await;
    let held = contents(&direct, "default", Consistency::Linearizable).await;
    assert_eq!(held.len(), 201);
    for number in 0..200 {
        assert_eq!(held[format!("k{number:03}").as_bytes()], number.to_string());
    }
    let written = direct.put("default", "new", "1").await.expect("put");
    assert!(written.revision > before.last_log + 1_000_000_000);

    let space = cluster.client_of(survivor).await.namespace("default");
    let past = space
        .get("k007")
        .at(replaced)
        .await
        .expect("the history is kept");
    assert_eq!(past.expect("key").value, "replaced");
    let lost = space.get("k007").at(before.last_log + 1000).await;
    assert!(
        matches!(lost, Err(Error::RevisionUnavailable { .. })),
        "{lost:?}"
    );

    // Members of the old cluster are rejected.
    let (code, stderr) = cluster.member(others[0]).refused().await;
    assert_eq!(code, Some(3), "{stderr}");
    assert!(stderr.contains(&status.cluster_id), "{stderr}");
    assert!(stderr.contains(&before.cluster_id), "{stderr}");
    direct.put("default", "new", "2").await.expect("put");
    let after = cluster.status(survivor).await.expect("status");
    assert_eq!(
        (after.cluster_id, after.members.len()),
        (status.cluster_id, 1)
    );
}

async fn an_open_cluster_is_recovered(store: &str) {
    a_survivor_becomes_a_new_cluster(Access::Open, store).await;
}

on_both_stores!(an_open_cluster_is_recovered);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_closed_cluster_is_recovered() {
    a_survivor_becomes_a_new_cluster(Access::Closed, "memory").await;
}

#[tokio::test]
async fn missing_and_damaged_directories_are_not_recovered() {
    let directory = tempfile::tempdir().expect("directory");
    let missing = recover(&directory.path().join("nothing"), &[]);
    assert_eq!(missing.code, 3, "{missing:?}");
    let empty = directory.path().join("empty");
    fs::create_dir(&empty).unwrap();
    let refused = recover(&empty, &[]);
    assert_eq!(refused.code, 3, "{refused:?}");
    assert!(
        refused.stderr.contains("not a data directory"),
        "{refused:?}"
    );
    assert_eq!(fs::read_dir(&empty).unwrap().count(), 0);

    let mut cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    client
        .write(Put::new("default", "a", "1"))
        .await
        .expect("put");
    cluster.member(0).terminate();
    cluster.member(0).exited().await;
    let data = cluster.members()[0].data().to_owned();
    let segment = data.join("wal/segment-0000000001.wal");
    let mut bytes = fs::read(&segment).expect("log");
    bytes[4096 + 100] ^= 1;
    fs::write(&segment, bytes).unwrap();
    let untouched = files(&data);
    let refused = recover(&data, &["--confirm", "n1"]);
    assert_eq!(refused.code, 3, "{refused:?}");
    // The error names the damaged file, not its copy.
    let named = segment.display().to_string();
    assert!(refused.stderr.contains(&named), "{refused:?}");
    assert!(files(&data) == untouched);
    assert_eq!(
        fs::read_dir(data.parent().unwrap())
            .unwrap()
            .filter(|entry| { entry.as_ref().unwrap().path().is_dir() })
            .count(),
        1
    );
}

async fn a_recovery_never_ends_a_working_majority(access: Access) {
    let mut cluster = access.start(3, &[]).await;
    cluster.settled().await;
    cluster.member(2).kill();
    let space = cluster.client().await.namespace("default");
    space.put("order", "paid").await.expect("put");
    let data = cluster.members()[2].data().to_owned();
    let refused = recover(&data, &["--confirm", "n3"]);
    assert!(
        refused.code == 5 && refused.stderr.contains("n1, n2 answer"),
        "{refused:?}"
    );

    // A new cluster without writes gives way, even if it was the first to start.
    cluster.kill_all();
    assert_eq!(recover(&data, &["--confirm", "n3"]).code, 0);
    cluster.member(2).start();
    cluster.leader().await;
    cluster.start_all();
    assert_eq!(cluster.member(2).exited().await.code(), Some(3));
    assert!(cluster.members()[2].stderr().contains("still a majority"));

    // One with writes continues, and so does the old one.
    cluster.settled().await;
    (0..2).for_each(|index| cluster.member(index).pause());
    cluster.member(2).start();
    cluster.leader().await;
    cluster
        .direct(2)
        .await
        .put("default", "other", "1")
        .await
        .expect("put");
    (0..2).for_each(|index| cluster.member(index).resume());
    cluster
        .await_problem(2, ProblemCode::SecondCluster, true)
        .await;
    wait_for("the old majority is noted", async || {
        data.join("snapshot/old-majority").exists().then_some(())
    })
    .await;
    cluster.kill_all();
    for index in [2, 0, 1] {
        cluster.member(index).start();
        wait_for("the member is ready", async || {
            cluster.status(index).await?.ready.then_some(())
        })
        .await;
    }
    let held = contents(
        &cluster.direct(0).await,
        "default",
        Consistency::Linearizable,
    )
    .await;
    assert_eq!(Vec::from_iter(held.into_keys()), ["order"]);
}

open_and_closed!(a_recovery_never_ends_a_working_majority);

#[tokio::test]
async fn a_recovery_gives_way_to_a_majority_that_the_survivor_has_never_known() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    cluster.settled().await;
    cluster.member(0).kill();
    for old in [1, 2] {
        let peer = cluster.members()[2].peer().to_owned();
        let new = cluster.add(&["--join", &peer]);
        cluster.member(new).start();
        let is_voter = |member: &Member| member.id == new as u64 + 1 && member.voter;
        wait_for("it votes", async || {
            let members = cluster.status(2).await?.members;
            members.iter().any(is_voter).then_some(())
        })
        .await;

        let name = cluster.members()[old].name().to_owned();
        let removed = cluster.raftctl(new).run(&["members", "rm", "--yes", &name]);
        assert_eq!(removed.code, 0, "{removed:?}");
    }
    cluster.kill_all();

    let data = cluster.members()[0].data().to_owned();
    assert_eq!(recover(&data, &["--confirm", "n1"]).code, 0);
    for index in [0, 3, 4] {
        cluster.member(index).start();
    }
    assert_eq!(cluster.member(0).exited().await.code(), Some(3));
    assert!(cluster.members()[0].stderr().contains("still a majority"));
}

async fn two_survivors_make_one_cluster(access: Access) {
    let mut cluster = access.start(5, &[]).await;
    cluster.settled().await;

    // n1 will restart without a leader, and must then know the token of the test. A kill can lose its commit index,
    // unless it has synced a later entry.
    let space = cluster.client().await.namespace("default");
    space.put("order", "placed").await.expect("put");
    cluster.synced(0).await;

    cluster.member(0).kill();
    let space = cluster.client().await.namespace("default");
    space.put("order", "paid").await.expect("put");
    cluster.settled().await;
    cluster.kill_all();
    let [worse, better] = [0, 1].map(|index| cluster.members()[index].data().to_owned());

    // The command refuses beside the survivor with the most, and names it.
    cluster.member(1).start();
    wait_for("the other survivor is compared", async || {
        let advice = recover(&worse, &[]).text();
        advice.contains("n2 has the most").then_some(())
    })
    .await;
    let refused = recover(&worse, &["--confirm", "n1"]);
    assert_eq!(refused.code, 5, "{refused:?}");

    // It refuses beside a recovery.
    cluster.member(1).kill();
    assert_eq!(recover(&better, &["--confirm", "n2"]).code, 0);
    let repeated = recover(&better, &["--confirm", "n2"]);
    assert!(repeated.stderr.contains("has not run yet"), "{repeated:?}");
    cluster.member(1).start();
    cluster.leader().await;
    cluster.member(0).start();
    wait_for("the other survivor knows the recovery", async || {
        let alarms = cluster.status(0).await?.alarms.join("; ");
        alarms.contains("a later recovery").then_some(())
    })
    .await;
    cluster.member(0).kill();
    let refused = recover(&worse, &["--confirm", "n1"]);
    assert_eq!(refused.code, 5, "{refused:?}");
    assert!(refused.stderr.contains("already continues"), "{refused:?}");

    // It cannot see one that is down. The recovery with less data then gives way, if it has no writes.
    cluster.member(1).kill();
    assert_eq!(recover(&worse, &["--confirm", "n1"]).code, 0);
    cluster.member(0).start();
    cluster.leader().await;
    cluster.member(1).start();
    assert_eq!(cluster.member(0).exited().await.code(), Some(3));
    assert!(cluster.members()[0].stderr().contains("which was replaced"));

    // Otherwise both say so.
    cluster.member(1).kill();
    cluster.member(0).start();
    cluster.leader().await;
    let direct = cluster.direct(0).await;
    direct.put("default", "k", "v").await.expect("put");
    cluster.member(1).start();
    for index in [0, 1] {
        cluster
            .await_problem(index, ProblemCode::SecondCluster, true)
            .await;
    }
}

open_and_closed!(two_survivors_make_one_cluster);

#[tokio::test]
async fn a_survivor_that_has_moved_is_found_through_the_settings() {
    let mut cluster = Access::Open.start(3, &[]).await;
    cluster.settled().await;
    cluster.member(0).kill();
    let space = cluster.client().await.namespace("default");
    space.put("order", "paid").await.expect("put");
    cluster.kill_all();

    let [client, peer] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    cluster.member(1).unset("--peers");
    cluster.move_to(1, &client, &peer);
    cluster.member(1).start();
    let behind = cluster.members()[0].data();
    wait_for("the other survivor is compared", async || {
        let advice = recover(behind, &["--join", &peer]).text();
        advice.contains("n2 has the most").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_newcomer_without_data_is_not_recovered() {
    let settings = ["--log-retain", "0", "--log-segment", "8MiB"];
    let mut cluster = Access::Open.start(2, &settings).await;
    let client = cluster.client().await;
    for number in 0..80 {
        let put = Put::new("default", number.to_string(), "x".repeat(1_000_000));
        client.write(put).await.expect("put");
    }

    // Any leader has to send a snapshot, and that does not fit into the memory of the newcomer.
    cluster.settled().await;
    for index in 0..2 {
        let applied = cluster.status(index).await.expect("status").applied;
        wait_for("the log is purged", async || {
            let snapshot = client.trigger_snapshot_of(cluster.address(index), DEFAULT_TIMEOUT);
            snapshot.await.ok()?;
            (cluster.status(index).await?.purged + 1 >= applied).then_some(())
        })
        .await;
    }
    let peer = cluster.members()[0].peer().to_owned();
    let new = cluster.add(&["--join", &peer, "--max-memory", "16MiB"]);
    cluster.member(new).start();
    cluster
        .await_problem(new, ProblemCode::SnapshotTooLarge, true)
        .await;
    cluster.member(new).kill();
    cluster.member(0).kill();

    // Only its identity names the other members.
    let data = cluster.members()[new].data().to_owned();
    let refused = recover(&data, &["--confirm", "n3"]);
    assert!(refused.stderr.contains("n2 has the most"), "{refused:?}");

    cluster.kill_all();
    let refused = recover(&data, &["--confirm", "n3"]);
    assert_eq!(refused.code, 5, "{refused:?}");
    assert!(refused.stderr.contains("n3 has no data"), "{refused:?}");
}

#[tokio::test]
#[ignore = "test-all: the member waits 30 s for its majority"]
async fn a_running_minority_gives_way_to_a_recovered_cluster() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    for index in [1, 2] {
        cluster.member(index).kill();
    }
    assert_eq!(
        recover(cluster.members()[2].data(), &["--confirm", "n3"]).code,
        0
    );
    cluster.member(2).start();
    wait_for("the survivor leads", async || {
        cluster.status(2).await?.leader
    })
    .await;
    cluster
        .direct(2)
        .await
        .put("default", "k", "v")
        .await
        .expect("put");
    wait_at_most(
        Duration::from_secs(120),
        "the old member exits",
        async || cluster.member(0).has_exited().then_some(()),
    )
    .await;
    assert!(cluster.members()[0].stderr().contains("which was replaced"));
}

#[tokio::test]
async fn a_value_is_not_called_erased_while_a_recovery_keeps_it() {
    let mut cluster = Cluster::single(&[]).await;
    let space = cluster.client().await.namespace("default");
    space.put("password", "secret").await.expect("put");
    space.delete("password").await.expect("delete");
    cluster.kill_all();
    let data = cluster.members()[0].data().to_owned();
    assert_eq!(recover(&data, &["--confirm", "n1"]).code, 0);
    cluster.start_all();
    cluster.leader().await;
    let purge = |timeout| {
        cluster.raftctl(0).run(&[
            "history",
            "purge",
            "default",
            "--all",
            "--wait",
            "--yes",
            "--timeout",
            timeout,
        ])
    };
    let failed = purge("3s");
    assert!(
        failed.code == 1 && failed.stderr.contains("n1.before-recovery-1"),
        "{failed:?}"
    );
    fs::remove_dir_all(data.with_extension("before-recovery-1")).expect("old files");
    assert_eq!(purge("60s").code, 0);
}

#[tokio::test]
async fn a_damaged_survivor_with_the_most_is_not_given_up() {
    let mut cluster = Access::Open.start(5, &[]).await;
    let space = cluster.client().await.namespace("default");
    space.put("first", "early-order").await.expect("put");
    cluster.settled().await;
    cluster.member(1).kill();
    space.put("second", "late-order").await.expect("put");
    cluster.settled().await;
    cluster.kill_all();
    let [damaged, behind] = [0, 1].map(|index| cluster.members()[index].data().to_owned());
    damage_entry(&damaged, "early-order");

    let refused = recover(&damaged, &[]);
    assert!(refused.stderr.contains("start both"), "{refused:?}");

    cluster.member(0).start();
    cluster.await_problem(0, ProblemCode::Repairing, true).await;
    let refused = recover(&behind, &["--confirm", "n2"]);
    assert!(refused.stderr.contains("n1 may have writes"), "{refused:?}");

    // The advice leads to a sound log.
    cluster.member(1).start();
    wait_for("the log is repaired", async || {
        cluster.members()[0].events("log repaired").pop()
    })
    .await;
    cluster.kill_all();
    assert_eq!(recover(&damaged, &["--confirm", "n1"]).code, 0);
    cluster.member(0).start();
    cluster.leader().await;
    assert_eq!(cluster.replica(0, "default").await.len(), 2);
}
