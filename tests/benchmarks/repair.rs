//! The cost of repairing a damaged member, and of replacing a lost one.

use std::time::{Duration, Instant};

use super::{
    await_idle,
    large::{Values, ascending_key, import},
    list,
    setup::Raftnode,
};
use crate::harness::{cluster::wait_at_most, faults::disks::state};

const PATIENCE: Duration = Duration::from_secs(1800);

/// The goal is a minute for a million keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-repair`"]
async fn repair_of_a_damaged_member() {
    println!(
        "\n| keys | server | seconds from the start of a damaged member until it serves all keys |"
    );
    println!("|{}", " --- |".repeat(3));
    for keys in list("BENCH_KEYS", "1000000") {
        let keys = keys.parse().expect("BENCH_KEYS has numbers");
        for name in list("BENCH_SUBJECTS", "memory rocksdb") {
            let mut subject = Raftnode::start(&name).await;
            import(&subject, keys, ascending_key, &Values::parse("random:100"));
            let cluster = &mut subject.cluster;
            let (hurt, client) = (cluster.follower().await, cluster.client().await);
            let snapshot = client.trigger_snapshot_of(cluster.address(hurt), PATIENCE);
            snapshot.await.expect("snapshot");
            let revision = client.revision().await.expect("revision");
            cluster.member(hurt).kill();
            // The member finds a missing file at once, so the time has no search in it.
            for (file, _) in state::of_state(cluster.members()[hurt].data()) {
                std::fs::remove_file(file).expect("file is removed");
            }
            let began = Instant::now();
            cluster.member(hurt).start();
            wait_at_most(PATIENCE, "the member has healed", async || {
                let status = cluster.status(hurt).await?;
                (status.leader.is_some() && status.applied >= revision).then_some(())
            })
            .await;
            let seconds = began.elapsed().as_secs_f64();
            assert_eq!(cluster.members()[hurt].events("state repaired").len(), 1);
            println!("| {keys} | {name} | {seconds:.1} |");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-repair`"]
async fn replacement_of_a_lost_member() {
    println!(
        "\n| keys | server | seconds until it votes | MiB of its store | peak MiB on its disk | peak MiB of memory |"
    );
    println!("|{}", " --- |".repeat(6));
    for keys in list("BENCH_KEYS", "1000000 10000000") {
        let keys = keys.parse().expect("BENCH_KEYS has numbers");
        for name in list("BENCH_SUBJECTS", "rocksdb") {
            let mut subject = Raftnode::start(&name).await;
            import(&subject, keys, ascending_key, &Values::parse("random:100"));
            let cluster = &mut subject.cluster;
            await_idle(&Vec::from_iter(
                cluster.members().iter().map(|it| it.process_id()),
            ))
            .await;
            let lost = cluster.follower().await;
            cluster.member(lost).kill();
            cluster.member(lost).wipe();
            cluster.allow_rejoin(lost);
            let (began, mut peak) = (Instant::now(), 0);
            cluster.member(lost).start();
            let member = &cluster.members()[lost];
            wait_at_most(PATIENCE, "the new member votes", async || {
                peak = member.disk_bytes().max(peak);
                let status = cluster.status(lost).await?;
                status
                    .members
                    .into_iter()
                    .find(|it| it.id == status.id && it.voter)
            })
            .await;
            let seconds = began.elapsed().as_secs_f64();
            assert_eq!(member.events("snapshot installed").len(), 1);
            let store: usize = state::of_state(member.data()).iter().map(|it| it.1).sum();
            let [store, peak, memory] =
                [store as u64, peak, member.peak_memory()].map(|it| it >> 20);
            println!("| {keys} | {name} | {seconds:.1} | {store} | {peak} | {memory} |");
        }
    }
}
