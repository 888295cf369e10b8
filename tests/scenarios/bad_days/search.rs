//! Runs many seeds at once, and reports what they find.

use std::{fmt, thread, time::Duration};

use parking_lot::Mutex;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::harness::simulation::{Launcher, Outcome};

/// This starts the lines of a story that report a broken promise.
pub(super) const BROKEN: &str = "BROKEN PROMISE: ";

/// A search ends after this many failed seeds. More would bury their stories.
const MOST_FAILURES: usize = 10;

/// The results of all runs.
#[derive(Default)]
pub(super) struct Findings {
    runs: usize,
    /// The simulated time of each run that passed, divided by its real time.
    speeds: Vec<f64>,
    /// The seeds that failed, each with its first broken promise.
    pub(super) failed: Vec<(u64, String)>,
}

/// Returns separate cores for each worker. A run stays on its first core, even if another run is there.
fn share_cores() -> Vec<CpuSet> {
    let workers = thread::available_parallelism().map_or(1, usize::from);
    let allowed = sched_getaffinity(None).expect("cores");
    let mut shares = vec![CpuSet::new(); workers];
    for (turn, core) in (0..CpuSet::MAX_CPU)
        .filter(|it| allowed.is_set(*it))
        .enumerate()
    {
        shares[turn % workers].set(core);
    }
    shares
}

/// Calls `run` with seeds on all cores, until it returns false.
pub(super) fn on_all_cores<Seed>(
    seeds: impl Iterator<Item = Seed> + Send,
    run: impl Fn(Seed) -> bool + Sync,
) {
    let seeds = Mutex::new(Some(seeds));
    let next = || seeds.lock().as_mut()?.next();
    let work = |cores: CpuSet| {
        sched_setaffinity(None, &cores).expect("cores");
        while next().is_some_and(&run) {}
        *seeds.lock() = None;
    };
    thread::scope(|scope| {
        for cores in share_cores() {
            scope.spawn(move || work(cores));
        }
    });
}

/// Runs seeds. Prints the story of each one that fails.
pub(super) fn search(launcher: &Launcher, seeds: impl Iterator<Item = u64> + Send) -> Findings {
    let findings = Mutex::new(Findings::default());
    on_all_cores(seeds, |seed| {
        let outcome = launcher.run(seed);
        let mut findings = findings.lock();
        findings.add(seed, &outcome);
        findings.has_room()
    });
    findings.into_inner()
}

/// Returns why a run has failed.
pub(super) fn reason(outcome: &Outcome) -> &str {
    let after = |start| outcome.story.split_once(start)?.1.lines().next();
    after(BROKEN)
        .or_else(|| after("panicked at "))
        .unwrap_or("it hangs or crashes")
}

impl Findings {
    /// Returns whether the search should go on.
    pub(super) fn has_room(&self) -> bool {
        self.failed.len() < MOST_FAILURES
    }

    pub(super) fn add(&mut self, seed: u64, outcome: &Outcome) {
        self.runs += 1;
        if outcome.has_passed {
            let simulated = outcome.simulated().unwrap_or(Duration::ZERO);
            self.speeds.push(simulated.div_duration_f64(outcome.took));
        } else {
            eprintln!(
                "\n{}repeat it with: make simulate SEED={seed}",
                outcome.story
            );
            self.failed.push((seed, reason(outcome).to_owned()));
        }
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut speeds = self.speeds.clone();
        speeds.sort_by(f64::total_cmp);
        write!(f, "\n{} of {} seeds pass", speeds.len(), self.runs)?;
        if let (Some(median), Some(best)) = (speeds.get(speeds.len() / 2), speeds.last()) {
            write!(
                f,
                "; the median runs {median:.0} times as fast as real time, and the best {best:.0} times"
            )?;
        }
        for (seed, reason) in &self.failed {
            write!(f, "\nmake simulate SEED={seed}: {reason:.300}")?;
        }
        Ok(())
    }
}
