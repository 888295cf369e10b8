//! The cost of keeping deleted queues for an undo.
//!
//! ```text
//! BENCH_JOBS      the jobs of a turn (5000)
//! BENCH_LENGTHS   the lengths of the deleted lists ("1000 1000000")
//! ```

use std::time::{Duration, Instant};

use common::types::Change;

use super::{Subject, compare, print_head};
use crate::{
    benchmarks::{
        list, quartiles,
        setup::{NAMESPACE, Raftnode},
    },
    harness::{packages::run, resp::command, variable},
    protocols::redis::program,
};

const LIBRARIES: [(&str, &str); 2] = [("Sidekiq", "load.rb"), ("BullMQ", "load.mjs")];

/// The limit of the history that the jobs fill, and the jobs between two looks at it.
const HISTORY_BYTES: u64 = 1 << 20;
const STEP: u64 = 250;

/// The jobs in one push.
const PUSHED: u64 = 1000;

/// Returns the jobs per second.
fn run_jobs(file: &str, address: &str, jobs: u64) -> f64 {
    let rate = run(program(file).args([format!("redis://{address}"), jobs.to_string()]));
    rate.trim().parse().expect("rate")
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-collections`"]
async fn rates() {
    let subjects = Subject::start_all("memory,no-history memory rocksdb,no-history rocksdb").await;
    let jobs = variable("BENCH_JOBS", 5000);
    print_head(&subjects);
    for (library, file) in LIBRARIES {
        compare(library, &subjects, |it| run_jobs(file, &it.address, jobs));
    }
}

/// The result does not depend on the speed, so `memory,programs=DIR` may name any build of a release.
#[tokio::test]
#[ignore = "a benchmark: run `make bench-collections`"]
async fn jobs_that_fill_a_history() {
    println!("\n| library | server | jobs until a history of 1 MiB drops a change |");
    println!("|{}", " --- |".repeat(3));
    for (library, file) in LIBRARIES {
        for name in list("BENCH_SUBJECTS", "memory") {
            let cluster = Raftnode::start(&name).await.cluster;
            let space = cluster.client().await.namespace(NAMESPACE);
            let limit = space.set_history(Change::Keep, Change::Set(HISTORY_BYTES));
            limit.await.expect("limit");
            let change = space.put("setting", "1").await.expect("put").revision;
            let mut jobs = 0;
            while let Some(history) = space.describe_history().await.expect("history")
                && history.oldest < change
            {
                run_jobs(file, cluster.address(cluster.leader().await), STEP);
                jobs += STEP;
            }
            println!("| {library} | {name} | {jobs} |");
        }
    }
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-collections`"]
async fn delete_and_undo() {
    println!(
        "\n| server | jobs | delete | undo |\n|{}",
        " --- |".repeat(4)
    );
    for name in list("BENCH_SUBJECTS", "memory rocksdb") {
        let subject = Subject::start(name).await;
        let cluster = &subject.raftnode.as_ref().expect("cluster").cluster;
        let space = cluster.client().await.namespace(NAMESPACE);
        let mut redis = subject.client();
        for length in list("BENCH_LENGTHS", "1000 1000000") {
            let mut push = command(&format!("RPUSH {length}"));
            push.arg(Vec::from_iter((0..PUSHED).map(|it| format!("job-{it}"))));
            for _ in 0..length.parse::<u64>().expect("number") / PUSHED {
                redis.pipeline(std::slice::from_ref(&push));
            }
            cluster.settled().await;
            let mut times = Vec::new();
            for _ in 0..variable("BENCH_ROUNDS", 5) {
                let began = Instant::now();
                assert_eq!(redis.run(&format!("DEL {length}")), "1");
                let deleted = began.elapsed();
                space.undo(length.clone()).await.expect("undo");
                times.push([deleted, began.elapsed() - deleted]);
                assert_eq!(redis.run(&format!("LLEN {length}")), length);
            }
            let [delete, undo] = [0, 1].map(|step| {
                let millis = |it: &[Duration; 2]| it[step].as_secs_f64() * 1000.0;
                quartiles(times.iter().map(millis))[1]
            });
            println!(
                "| {} | {length} | {delete:.1} ms | {undo:.1} ms |",
                subject.name
            );
        }
    }
}
