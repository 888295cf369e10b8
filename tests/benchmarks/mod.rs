//! Benchmarks with real processes. They print results and assert no speed. The `make bench*` targets run them
//! with release builds.

mod collections;
mod dashboard;
mod etcd;
mod history;
mod instructions;
mod large;
mod leader;
mod repair;
mod replay;
mod setup;
mod throughput;

use std::{env, fs, ops::RangeInclusive, time::Duration};

use crate::harness::cluster::wait_at_most;

/// Returns a list of words from the environment.
fn list(variable: &str, default: &str) -> Vec<String> {
    let given = env::var(variable).ok().filter(|given| !given.is_empty());
    let given = given.unwrap_or_else(|| default.to_owned());
    given.split_whitespace().map(str::to_owned).collect()
}

/// Returns unique numbers in random order (splitmix64).
fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Returns the lower quartile, the median and the upper quartile.
fn quartiles(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| values[values.len() * quarter / 4])
}

/// Returns the sum of times in `/proc/PID/stat`, by the numbers of their fields in proc_pid_stat(5).
fn times_of(process: u32, numbers: RangeInclusive<usize>) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).expect("process that runs");
    let (_, rest) = stat.rsplit_once(')').expect("fields after the name");
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let ticks = numbers.map(|number| fields[number - 3].parse::<u64>().expect("number"));
    Duration::from_millis(ticks.sum::<u64>() * 1000 / rustix::param::clock_ticks_per_second())
}

/// Returns the CPU time of a process.
fn processor_time(process: u32) -> Duration {
    times_of(process, 14..=15)
}

/// Returns the CPU time of this process and of its children that have ended.
fn own_processor_time() -> Duration {
    times_of(std::process::id(), 14..=17)
}

/// Returns the bytes that a process has sent to its disk.
fn written_bytes(process: u32) -> u64 {
    let counters = fs::read_to_string(format!("/proc/{process}/io")).expect("process that runs");
    let bytes = counters
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes: "));
    bytes.and_then(|bytes| bytes.parse().ok()).expect("figure")
}

/// Waits for snapshots and compactions, which would slow the next measurement.
async fn await_idle(processes: &[u32]) {
    /// They are idle if they take less than a tenth of a core for this long.
    const IDLE: Duration = Duration::from_millis(300);

    let time = || {
        processes
            .iter()
            .copied()
            .map(processor_time)
            .sum::<Duration>()
    };
    let is_idle = async || {
        let before = time();
        tokio::time::sleep(IDLE).await;
        (time() - before < IDLE / 10).then_some(())
    };
    wait_at_most(Duration::from_secs(600), "the subject is idle", is_idle).await;
}

/// Returns the resident memory of a process in MiB.
fn resident_mib(process: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|rest| rest.trim().strip_suffix(" kB"));
    kib.and_then(|kib| kib.trim().parse::<f64>().ok())
        .expect("figure")
        / 1024.0
}
