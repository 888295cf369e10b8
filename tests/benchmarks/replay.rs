//! The rate at which a restore replays a kept log, compared with the rate at which the cluster has written it.
//!
//! ```text
//! BENCH_SUBJECTS   the stores ("memory rocksdb")
//! BENCH_SECONDS    how long the cluster takes puts ("10 100")
//! ```

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use common::types::{Consistency, ListSchedules};

use super::{list, setup::Raftnode};
use crate::harness::cluster::{daemon, wait_at_most};

const PATIENCE: Duration = Duration::from_secs(300);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-replay`"]
async fn replay_of_puts() {
    println!("\n| server | puts | per second in the cluster | per second in a restore |");
    println!("|{}", " --- |".repeat(4));
    for seconds in list("BENCH_SECONDS", "10 100") {
        for store in list("BENCH_SUBJECTS", "memory rocksdb") {
            let mut subject = Raftnode::start(&format!("{store},keep-log")).await;
            let cluster = &mut subject.cluster;
            let client = cluster.client().await;
            let schedule = wait_at_most(PATIENCE, "a base is made", async || {
                let all = client.read(ListSchedules, Consistency::default()).await;
                let schedule = all.ok()?.pop()?.schedule;
                schedule.last.is_some().then_some(schedule)
            })
            .await;
            let line = format!(
                "bench put --exactly-once --clients 256 --connections 4 --warmup 0s --duration {seconds}s -o json"
            );
            let mut bench = cluster.raftctl(cluster.leader().await).command();
            let sent = bench
                .args(line.split(' '))
                .output()
                .expect("raftctl starts");
            let sent: serde_json::Value = serde_json::from_slice(&sent.stdout).expect("result");
            let [puts, written] =
                ["operations", "per_second"].map(|field| sent[field].as_f64().expect("number"));
            let (url, last) = (&schedule.settings.url, client.revision().await);
            let last = last.expect("revision");
            wait_at_most(PATIENCE, "the storage has all puts", async || {
                let listed = daemon().args(["restore", url, "--list"]).output().ok()?;
                let listed = String::from_utf8(listed.stdout).ok()?;
                let (period, _) = listed.split_once(") is in ")?;
                (period.rsplit_once(' ')?.1.parse::<u64>().ok()? >= last).then_some(())
            })
            .await;
            cluster.kill_all();
            let mut restore = daemon();
            restore.args(["restore", url, "--latest", "--store", &store, "--data-dir"]);
            restore.arg(cluster.directory().join("restored"));
            let began = Instant::now();
            let status = restore.stdout(Stdio::null()).status();
            assert!(status.expect("raftnoded starts").success());
            let replayed = puts / began.elapsed().as_secs_f64();
            println!("| {store} | {puts} | {written:.0} | {replayed:.0} |");
        }
    }
}
