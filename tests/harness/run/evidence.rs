//! Evidence of a failed run: history, schedule, report, and the logs and data of all members.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::Plan;
use crate::harness::{
    cluster::{Cluster, Member},
    workload::Workloads,
};

/// The faults of a run, with times.
pub(super) struct Schedule {
    began: Instant,
    lines: Vec<(Duration, String)>,
}

impl Schedule {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            began: Instant::now(),
            lines: vec![(Duration::ZERO, format!("seed {seed}"))],
        }
    }

    /// Adds and prints a line.
    pub(super) fn note(&mut self, what: String) {
        let at = self.began.elapsed();
        eprintln!("{:8.3} s  {what}", at.as_secs_f64());
        self.lines.push((at, what));
    }

    fn write(&self, to: &mut impl Write) -> io::Result<()> {
        for (at, what) in &self.lines {
            writeln!(to, "{:8.3} s  {what}", at.as_secs_f64())?;
        }
        Ok(())
    }
}

/// Saves everything. Returns the location, and how to repeat the run. The members must not be running.
pub(super) fn keep(
    plan: &Plan,
    cluster: &Cluster,
    workloads: &Workloads,
    schedule: &Schedule,
    report: &str,
) -> String {
    let directory = directory(plan.seed);
    let again = plan.again();
    match write_all(&directory, cluster, workloads, schedule, report) {
        Ok(()) => format!(
            "history, schedule, logs and data are in {}\nto repeat the run: {again}",
            directory.display()
        ),
        Err(error) => format!(
            "cannot save all evidence in {}: {error}\nto repeat the run: {again}",
            directory.display()
        ),
    }
}

/// Returns a unique directory.
fn directory(seed: u64) -> PathBuf {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("failed-runs");
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("test").replace("::", "-");
    let process = std::process::id();
    root.join(format!("{test}-seed-{seed}-{process}"))
}

fn write_all(
    directory: &Path,
    cluster: &Cluster,
    workloads: &Workloads,
    schedule: &Schedule,
    report: &str,
) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let mut history = BufWriter::new(File::create(directory.join("history.jsonl"))?);
    workloads.write(&mut history)?;
    history.flush()?;
    let mut lines = File::create(directory.join("schedule.txt"))?;
    schedule.write(&mut lines)?;
    fs::write(directory.join("report.md"), report)?;
    let members = directory.join("members");
    copy(cluster.directory(), &members)?;
    // Some members have their data on a separate disk.
    let elsewhere = |member: &&Member| !member.data().starts_with(cluster.directory());
    for member in cluster.members().iter().filter(elsewhere) {
        copy(member.data(), &members.join(member.name()))?;
    }
    Ok(())
}

/// Copies a directory. Skips entries that are neither files nor directories.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, target) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
            copy(&entry.path(), &target)?;
        } else if kind.is_file() {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
