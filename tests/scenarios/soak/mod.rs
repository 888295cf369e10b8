//! Random combinations of faults for a given time: `make soak`.
//!
//! Each round injects one fault or two, ends them, waits until the cluster has recovered, and checks all
//! calls. Then the recorded calls are dropped, so memory stays bounded.
//!
//! ```text
//! SOAK_MINUTES     duration (60)
//! SOAK_STORE       memory or rocksdb (memory)
//! SOAK_REPORT      file for the report, in Markdown
//! RAFTNODE_SEED    seed of all random choices (a new one)
//! ```

mod devices;
mod faults;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use rand::{RngExt, seq::SliceRandom};

use crate::harness::{
    SEED,
    run::{Plan, Run},
    variable,
};
use devices::Devices;

/// Minimum number of faults per hour.
const FAULTS_PER_HOUR: f64 = 200.0;

/// Minimum number of checked calls per hour.
const CALLS_PER_HOUR: f64 = 200_000.0;

/// Probability of a second fault.
const OVERLAP: f64 = 0.4;

/// Number of acknowledged calls between two rounds.
const CALLS: usize = 150;

/// Injects one or two faults, and ends them in random order.
async fn round(run: &mut Run, devices: &mut Devices) {
    run.wait_for_calls(CALLS).await;
    let fault = faults::choose(&mut run.rng, None);
    let mut active = fault.start(run, devices).await;
    if fault.may_overlap() && run.rng.random_bool(OVERLAP) {
        let millis = run.rng.random_range(0..500);
        run.wait(Duration::from_millis(millis)).await;
        let second = faults::choose(&mut run.rng, Some(fault));
        active.extend(second.start(run, devices).await);
    }
    let millis = run.rng.random_range(200..2500);
    run.wait(Duration::from_millis(millis)).await;
    active.shuffle(&mut run.rng);
    for fault in active {
        fault.end(run, devices).await;
    }
    run.recover().await;
    run.restart_workloads().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "runs for an hour: make soak"]
async fn random_faults() {
    let minutes: f64 = variable("SOAK_MINUTES", 60.0);
    let store = match variable("SOAK_STORE", "memory".to_owned()).as_str() {
        "memory" => "memory",
        "rocksdb" => "rocksdb",
        other => panic!("SOAK_STORE={other} is neither memory nor rocksdb"),
    };
    let seed = variable(SEED, rand::random_range(0..1_000_000_000));
    let mut plan = Plan::with_seed(store, seed).with_fast_elections();
    plan.command =
        format!("SOAK_MINUTES={minutes} SOAK_STORE={store} SOAK_ONLY=random_faults make soak");
    plan.settings.extend(devices::RESERVE.map(str::to_owned));
    let (mut cluster, links) = plan.prepare_behind_links();
    // Declared before the run, so that it is dropped afterwards.
    let mut devices = Devices::of(&mut cluster);
    let mut run = Run::start_behind_links(cluster, links, plan).await;
    if let Some(file) = std::env::var_os("SOAK_REPORT").filter(|file| !file.is_empty()) {
        run.report_to(PathBuf::from(file));
    }
    let (began, duration) = (Instant::now(), Duration::from_secs_f64(60.0 * minutes));
    while began.elapsed() < duration {
        round(&mut run, &mut devices).await;
    }
    let hours = began.elapsed().as_secs_f64() / 3600.0;
    let report = run.finish(0).await;
    let (injections, calls) = (report.injections() as f64, report.calls() as f64);
    assert!(
        injections >= FAULTS_PER_HOUR * hours && calls >= CALLS_PER_HOUR * hours,
        "{injections} faults and {calls} calls are too few for {minutes} minutes"
    );
}
