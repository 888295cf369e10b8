//! Scenarios 6 and 9: power cuts and full disks.

use std::{cell::Cell, time::Duration};

use common::{Client, Error, types::Put};
use futures::future::join_all;
use rand::{Rng, SeedableRng, rngs::StdRng, seq::SliceRandom};

use crate::harness::{
    cluster::{Cluster, Member, wait_at_most, wait_for},
    faults::disks::{Disks, Filler},
    run::{Plan, Run},
    seed, skip, variable,
};

/// Number of acknowledged calls between two faults.
const CALLS: usize = 100;

/// Size of each disk: room for several segments, the state and snapshots.
const DISK: u64 = 128 << 20;

/// More than one segment.
const RESERVE: [&str; 2] = ["--disk-reserve", "16MiB"];

/// Starts a run on separate disks. Returns `None` and prints a message if this machine cannot do that.
async fn start(mut plan: Plan, what: &str) -> Option<(Disks, Run)> {
    plan.settings.extend(RESERVE.map(str::to_owned));
    let mut cluster = plan.prepare();
    match Disks::under(&mut cluster, DISK) {
        Ok(disks) => Some((disks, Run::start_prepared(cluster, plan).await)),
        Err(why) => {
            drop(cluster);
            let mut run = Run::start(plan).await;
            run.skip(what, &why);
            run.finish(0).await;
            None
        }
    }
}

/// Scenario 6: one, two and all members lose power under load.
async fn s06_power_is_cut(store: &'static str) {
    let plan = Plan::new(store).with_fast_elections();
    let Some((disks, mut run)) = start(plan, "power cuts").await else {
        return;
    };
    for count in 1..=3 {
        run.wait_for_calls(CALLS).await;
        let mut dark = [0, 1, 2];
        dark.shuffle(&mut run.rng);
        let dark = &dark[..count];
        disks.cut_power(&mut run, dark);
        if count == 1 {
            run.wait_for_calls(CALLS).await;
        }
        disks.restore_power(&mut run, dark).await;
        run.recover().await;
    }
    // The leader must be among the victims at least once.
    let leader = run.leader().await;
    disks.cut_power(&mut run, &[leader]);
    run.wait_for_calls(CALLS).await;
    disks.restore_power(&mut run, &[leader]).await;
    run.finish(4 * CALLS).await;
}

on_both_stores!(s06_power_is_cut, "test-all: a fault scenario");

/// Scenario 9: the disk of one member is full, then those of a majority. No member exits.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s09_disks_are_full() {
    let Some((disks, mut run)) = start(Plan::new("rocksdb"), "full disks").await else {
        return;
    };
    let processes = processes(&run);
    run.wait_for_calls(CALLS).await;
    let leader = run.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];

    // The other members continue without a follower.
    let full = disks.fill(&mut run, &followers[..1], 0).await;
    run.wait_for_calls(CALLS).await;
    disks.empty(&mut run, &followers[..1], full).await;
    run.recover().await;

    // A full leader transfers leadership.
    let leader = run.leader().await;
    let full = disks.fill(&mut run, &[leader], 0).await;
    wait_for("another member becomes leader", async || {
        let now = run.cluster.leader_now().await?;
        (now != leader).then_some(())
    })
    .await;
    run.wait_for_calls(CALLS).await;
    disks.empty(&mut run, &[leader], full).await;
    run.recover().await;

    // Without a majority, writes are rejected.
    let majority = [leader, (leader + 1) % 3];
    let full = disks.fill(&mut run, &majority, 0).await;
    refused(&run).await;
    disks.empty(&mut run, &majority, full).await;
    run.recover().await;

    assert_eq!(self::processes(&run), processes, "a member restarted");
    for member in run.cluster.members() {
        let failed = member.events("failed");
        assert!(
            failed.is_empty(),
            "{} has failed: {failed:?}",
            member.name()
        );
    }
    run.finish(3 * CALLS).await;
}

fn processes(run: &Run) -> Vec<u32> {
    let members = run.cluster.members().iter();
    members.map(|member| member.process_id()).collect()
}

/// Waits until a write is rejected because of full disks. Earlier writes may succeed or time out.
async fn refused(run: &Run) {
    let client = run.cluster.client().await;
    let client = client.with_timeout(Duration::from_secs(2));
    wait_for("a write is rejected", async || {
        let put = Put::new("default", "probe", "x");
        matches!(client.write(put).await, Err(Error::ReadOnly { .. })).then_some(())
    })
    .await;
}

/// The size of a disk that the cluster fills itself. Its members have the default settings.
const SMALL_DISK: u64 = 64 << 20;

/// The size of a value that fills it.
const VALUE: usize = 64 << 10;

/// The number of concurrent writers. Each has its own prefix.
const WRITERS: usize = 8;

/// The number of values that fill a quarter of a disk.
const QUARTER: usize = SMALL_DISK as usize / 4 / VALUE;

/// The number of acknowledged values of each writer.
type Stored = [Cell<usize>; WRITERS];

/// How long it may take to fill the disks on a busy machine.
const FILLING: Duration = Duration::from_secs(240);

/// How long a member may take to come back after the deletes. The leader pauses between its compactions.
const RETURNING: Duration = Duration::from_secs(120);

/// Scenario 9: imports and another program fill all disks. No member exits, and nothing that was
/// acknowledged is lost. `RAFTNODE_FILLS` sets the number of rounds.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: a long fault scenario"]
async fn s09_imports_fill_all_disks() {
    let mut plan = Plan::new("rocksdb");
    plan.settings.clear();
    let mut cluster = plan.prepare();
    let disks = match Disks::under(&mut cluster, SMALL_DISK) {
        Ok(disks) => disks,
        Err(why) => return skip(format!("no small file systems: {why}")),
    };
    // The members must end before their disks.
    let mut cluster = cluster.started().await;
    let client = cluster.client().await;
    for round in 0..variable("RAFTNODE_FILLS", 1_usize) {
        // The namespace has a history, which must not keep the deleted values.
        let stored = Stored::default();
        wait_at_most(FILLING, "the disks are full of data", async || {
            let before = total(&stored);
            import(&client, &stored, &Cell::new(false)).await;
            assert_alive(&mut cluster);
            (total(&stored) == before && before >= QUARTER).then_some(())
        })
        .await;
        eprintln!("round {round}: {} values fill the disks", total(&stored));
        verify(&client, &stored).await;
        // The second delete starts while there is room for a part of its values.
        delete(&mut cluster, &client, &["0/", "1/", "2/"]).await;
        delete_all(&mut cluster, &client).await;

        // The space is free again. Another program takes its last byte during an import, and a member restarts.
        let (stored, member) = (Stored::default(), round % 3);
        let is_filled = Cell::new(false);
        let imports = wait_at_most(FILLING, "the import ends", async || {
            // Later values could leave a member so far behind that its disk has no room for a snapshot.
            import(&client, &stored, &is_filled).await;
            is_filled.get().then_some(())
        });
        let fill = async {
            let fits = async || (total(&stored) >= QUARTER).then_some(());
            wait_at_most(FILLING, "new data fits", fits).await;
            is_filled.set(true);
            Vec::from_iter(disks.volumes().iter().map(|it| it.fill(0)))
        };
        let ((), fillers) = tokio::join!(imports, fill);
        assert_alive(&mut cluster);
        cluster.member(member).kill();
        fillers[member].grow();
        cluster.member(member).start();
        wait_for("`health` names the full disk", async || {
            assert_alive(&mut cluster);
            // The members free some space themselves.
            fillers.iter().for_each(Filler::grow);
            let (restarted, other) = (&cluster.members()[member], (member + 1) % 3);
            let waits = !restarted.events("waiting for disk space").is_empty();
            (waits || cluster.status(member).await?.ready).then_some(())?;
            let health = cluster.raftctl(other).run(&["health"]);
            let text = health.text();
            let names_it = |member: &Member| {
                let mut lines = text.lines();
                lines.any(|line| line.contains(member.name()) && line.contains("disk"))
            };
            (health.code != 0 && cluster.members().iter().all(names_it)).then_some(())
        })
        .await;
        drop(fillers);
        wait_for("all members take part again", async || {
            assert_alive(&mut cluster);
            let status = cluster.status(member).await?;
            status.leader.filter(|_| status.ready)
        })
        .await;
        verify(&client, &stored).await;
        // The import may have left a member behind, without room for a snapshot of all values.
        delete(&mut cluster, &client, &["0/", "1/", "2/", "3/"]).await;
        await_all(&mut cluster).await;
        cluster.assert_replicas_equal("default").await;
        delete_all(&mut cluster, &client).await;
    }
}

/// Scenario 9: the data outgrows the disk of one follower, while the others have plenty. Deletes bring it back.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s09_a_follower_has_the_smallest_disk() {
    let mut plan = Plan::new("rocksdb");
    plan.settings = vec!["--disk-reserve".to_owned(), "8MiB".to_owned()];
    let mut cluster = plan.prepare();
    let disks = match Disks::under(&mut cluster, DISK) {
        Ok(disks) => disks,
        Err(why) => return skip(format!("no small file systems: {why}")),
    };
    // The members must end before their disks.
    let mut cluster = cluster.started().await;
    let (client, small) = (cluster.client().await, cluster.follower().await);
    let _filler = disks.of(small).fill(24 << 20);
    let (stored, is_stuck) = (Stored::default(), Cell::new(false));
    let imports = wait_at_most(FILLING, "the import ends", async || {
        import(&client, &stored, &is_stuck).await;
        is_stuck.get().then_some(())
    });
    let watch = async {
        // This much cannot fit, and the leader still has the log that the follower lacks.
        let most = 21 << 20;
        let has_outgrown = async || (total(&stored) * VALUE >= most).then_some(());
        wait_at_most(FILLING, "the data outgrows the disk", has_outgrown).await;
        is_stuck.set(true);
    };
    tokio::join!(imports, watch);
    wait_for("the follower is full", async || {
        cluster.status(small).await?.read_only
    })
    .await;
    // RocksDB needs the room for a snapshot twice, next to its old state.
    delete_all(&mut cluster, &client).await;
    cluster.assert_replicas_equal("default").await;
}

fn total(stored: &Stored) -> usize {
    stored.iter().map(Cell::get).sum()
}

/// Returns bytes that do not compress.
fn value(writer: usize, number: usize) -> Vec<u8> {
    let mut value = vec![0; VALUE];
    StdRng::seed_from_u64(seed() ^ (number * WRITERS + writer) as u64).fill_bytes(&mut value);
    value
}

/// Stores values until each writer gets an error, or until `stop` is set.
async fn import(client: &Client, stored: &Stored, stop: &Cell<bool>) {
    let space = &client
        .with_timeout(Duration::from_secs(5))
        .namespace("default");
    let writers = stored.iter().enumerate().map(|(writer, count)| async move {
        while !stop.get()
            && space
                .put(
                    format!("{writer}/{}", count.get()),
                    value(writer, count.get()),
                )
                .await
                .is_ok()
        {
            count.set(count.get() + 1);
        }
    });
    join_all(writers).await;
}

/// Checks that all acknowledged values are there.
async fn verify(client: &Client, stored: &Stored) {
    let space = client.namespace("default");
    for (writer, count) in stored.iter().enumerate() {
        for number in 0..count.get() {
            let key = format!("{writer}/{number}");
            let found = wait_for("a read", async || space.get(key.clone()).await.ok()).await;
            assert!(
                found.is_some_and(|it| it.value == value(writer, number)),
                "{key}"
            );
        }
    }
}

/// Deletes the keys with these prefixes, and waits until the cluster takes writes again.
async fn delete(cluster: &mut Cluster, client: &Client, prefixes: &[&'static str]) {
    let space = client.namespace("default");
    for prefix in prefixes {
        wait_for("a delete", async || space.delete_prefix(*prefix).await.ok()).await;
    }
    wait_for("writes resume", async || {
        assert_alive(cluster);
        space.put("probe", "x").await.ok()
    })
    .await;
}

/// Deletes all keys, and waits until all members are back.
async fn delete_all(cluster: &mut Cluster, client: &Client) {
    delete(cluster, client, &[""]).await;
    await_all(cluster).await;
}

/// Waits until all members have caught up, and have space.
async fn await_all(cluster: &mut Cluster) {
    let leader = cluster.leader().await;
    let applied = cluster.status(leader).await.expect("status").applied;
    wait_at_most(RETURNING, "all members are back", async || {
        assert_alive(cluster);
        for index in cluster.running() {
            let status = cluster.status(index).await?;
            (status.read_only.is_none() && status.applied >= applied).then_some(())?;
        }
        Some(())
    })
    .await;
}

fn assert_alive(cluster: &mut Cluster) {
    for member in cluster.members_mut() {
        assert!(!member.has_exited(), "{} has exited", member.name());
    }
}
