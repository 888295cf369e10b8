//! Scenarios 8 and 14: a sync of the log fails, and members are killed at failpoints.
//!
//! Members discard unsynced data when they exit ([`UNSYNCED`]), so every kill is a power cut.

use std::time::Duration;

use common::{
    Client,
    types::{Put, TransferLeaderRequest},
};
use rand::RngExt;
use tokio_util::task::AbortOnDropHandle;

use crate::harness::{
    cluster::wait_for,
    faults::failpoints::{UNSYNCED, is_killed, set_all},
    run::{Plan, Run},
};

const SYNC_FAILS: &str = "EIO from fdatasync";
const NO_SPACE: &str = "ENOSPC from fdatasync";

/// A member is killed at a failpoint.
const KILLED: &str = "killed at a failpoint";

/// Pause between two attempts to reach a failpoint.
const ATTEMPT: Duration = Duration::from_millis(20);

/// Snapshots, purges and new segments happen for every megabyte.
const SETTINGS: [&str; 8] = [
    "--log-segment",
    "1MiB",
    "--max-value-bytes",
    "64KiB",
    "--snapshot-every",
    "1MiB",
    "--log-retain",
    "0",
];

async fn start() -> Run {
    let mut plan = Plan::new("rocksdb");
    plan.settings = SETTINGS.map(str::to_owned).to_vec();
    // A member that is killed during an election leaves the others waiting for their timeouts.
    let plan = plan.with_fast_elections();
    let mut cluster = plan.prepare();
    set_all(&mut cluster, &[UNSYNCED]);
    Run::start_prepared(cluster, plan).await
}

/// How to make a member reach a failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    /// The normal load is enough.
    Load,
    /// Write enough for snapshots, purges and new segments.
    Ballast,
    /// Let the member fall behind, so that it needs a snapshot from the leader.
    Lagging,
}

/// The points at which RocksDB and the log could part. The storms and the soak run try the others.
const POINTS: [(&str, Trigger); 11] = [
    ("wal.sync.before", Trigger::Load),
    ("apply.before", Trigger::Load),
    ("apply.after", Trigger::Load),
    ("log.purge.before", Trigger::Ballast),
    ("wal.release.before", Trigger::Ballast),
    ("snapshot.save.before", Trigger::Ballast),
    ("snapshot.save.after", Trigger::Ballast),
    ("snapshot.rename.before", Trigger::Lagging),
    ("snapshot.rename.after", Trigger::Lagging),
    ("snapshot.install.before", Trigger::Lagging),
    ("snapshot.install.after", Trigger::Lagging),
];

/// Writes large values until dropped.
fn ballast(client: Client) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        for number in 0_usize.. {
            let key = format!("ballast{}", number % 4);
            let put = Put::new("default", key, vec![b'b'; 50 << 10]);
            // The client may be connected to the member that is killed.
            if client.write(put).await.is_err() {
                tokio::time::sleep(ATTEMPT).await;
            }
        }
    }))
}

/// Returns a client with a short timeout.
async fn client(run: &Run) -> Client {
    run.cluster
        .client()
        .await
        .with_timeout(Duration::from_secs(2))
}

/// Makes a member the leader.
pub(crate) async fn promote(run: &Run, index: usize) {
    let client = client(run).await;
    wait_for("the member leads", async || {
        // The id of a replaced member differs from its index.
        let to = Some(run.cluster.status(index).await?.id);
        let _ = client.transfer_leader(TransferLeaderRequest { to }).await;
        (run.cluster.leader_now().await? == index).then_some(())
    })
    .await;
}

/// Stops a member until the others have purged entries that it needs.
pub(crate) async fn leave_behind(run: &mut Run, index: usize) {
    let before = run.cluster.status(index).await.expect("status").last_log;
    // A member shows a snapshot before it confirms it. A kill in between counts as a broken transfer, and each of those
    // makes the leader wait longer before the next one.
    wait_for(
        "the leader knows that the member has caught up",
        async || {
            let id = run.cluster.status(index).await?.id;
            let leader = run.cluster.status(run.cluster.leader_now().await?).await?;
            let mut own = leader.lags.iter().filter(|it| it.id == id);
            own.all(|it| it.matched >= Some(before)).then_some(())
        },
    )
    .await;
    run.kill(index).await;

    // The member's log may have grown since, but not beyond the leader's.
    let leader = run.cluster.leader().await;
    let before = run.cluster.status(leader).await.expect("status").last_log;
    let writing = ballast(client(run).await);
    wait_for("the other members purge their logs", async || {
        for other in run.cluster.running() {
            let purged = run.cluster.status(other).await?.purged;
            if purged <= before {
                return None;
            }
        }
        Some(())
    })
    .await;
    drop(writing);
}

/// Scenario 14: kills members at failpoints.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s14_killed_at_failpoints() {
    let mut run = start().await;

    // Keep the state small: a history would keep all ballast. The namespaces of the workloads keep their histories.
    run.cluster.turn_off_history("default").await;

    for (point, trigger) in POINTS {
        let victim = run.rng.random_range(0..3);
        // The load reaches some points all the time, so choose a random occurrence.
        let time = match trigger {
            Trigger::Load => run.rng.random_range(1..100),
            _ => 1,
        };
        if trigger == Trigger::Lagging {
            leave_behind(&mut run, victim).await;
        }
        run.start_fault(KILLED, format!("n{}, {point}", victim + 1));
        run.restart_with(victim, &[UNSYNCED, &format!("{point}=kill@{time}")])
            .await;
        let client = client(&run).await;
        let triggering = match trigger {
            Trigger::Load | Trigger::Lagging => None,
            Trigger::Ballast => Some(ballast(client)),
        };
        run.exits_at(KILLED, victim, point, is_killed).await;
        drop(triggering);
        run.restart_with(victim, &[UNSYNCED]).await;
        run.recover().await;
    }
    run.finish(200).await;
}

/// Scenario 8: a sync of a follower fails, then one of the leader. Only one sync fails, so a retry would
/// succeed, but the member must exit instead.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s08_log_sync_fails() {
    let mut run = start().await;
    for leads in [false, true] {
        let victim = run.cluster.follower().await;
        run.start_fault(SYNC_FAILS, format!("n{}, leader: {leads}", victim + 1));
        // Late enough for the member to become leader first.
        let time = run.rng.random_range(150..250);
        let sync = format!("wal.sync.before=eio@{time}");
        run.restart_with(victim, &[UNSYNCED, &sync]).await;
        if leads {
            promote(&run, victim).await;
        }
        run.exits_at(SYNC_FAILS, victim, "wal.sync.before", |status| {
            status.code() == Some(1)
        })
        .await;
        let stderr = run.cluster.members()[victim].stderr();
        let last = stderr.lines().last().expect("last word");
        for words in [
            "the log could not be written or synced",
            "Input/output error",
            "Check the disk, then restart",
        ] {
            assert!(last.contains(words), "{words}: {last}");
        }
        // The cluster continues without the member.
        run.leader().await;
        run.wait_for_calls(100).await;
        run.restart_with(victim, &[UNSYNCED]).await;
        run.recover().await;
    }
    run.finish(500).await;
}

/// Scenario 8: a sync of the leader finds no space. It restarts itself, and loses no acknowledged write.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s08_log_sync_finds_no_space() {
    let mut run = start().await;
    let victim = run.cluster.follower().await;
    run.start_fault(NO_SPACE, format!("n{}", victim + 1));
    run.restart_with(victim, &[UNSYNCED, "wal.sync.before=enospc@200"])
        .await;
    promote(&run, victim).await;
    wait_for("the member has restarted itself", async || {
        assert!(!run.cluster.member(victim).has_exited());
        let member = &run.cluster.members()[victim];
        member.events("restarting for lack of disk space").pop()?;
        run.cluster.status(victim).await?.leader
    })
    .await;
    run.confirm_fault(NO_SPACE);
    run.restart_with(victim, &[UNSYNCED]).await;
    run.recover().await;
    run.finish(100).await;
}
