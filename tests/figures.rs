//! Benchmarks with real processes. They print results and check nothing. `make bench-failover`,
//! `make bench-ratios`, `make bench-dashboard` and `make bench-large` run them with release builds.

mod dashboard;
mod large;
mod leader;
mod throughput;

use std::{fs, time::Duration};

/// Returns the CPU time of a process (proc(5), `/proc/PID/stat`, fields 14 and 15).
fn processor_time(process: u32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).expect("process that runs");
    let fields: Vec<&str> = stat
        .rsplit(')')
        .next()
        .expect("fields after the name")
        .split_whitespace()
        .collect();
    let ticks: u64 = [fields[11], fields[12]]
        .iter()
        .map(|field| field.parse::<u64>().expect("number"))
        .sum();
    Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second())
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
