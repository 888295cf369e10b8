//! Runs many seeds at once, and reports what they find.

use std::{fmt, thread, time::Duration};

use parking_lot::Mutex;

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

/// Runs seeds on all cores. Prints the story of each one that fails.
pub(super) fn search(launcher: &Launcher, seeds: impl Iterator<Item = u64> + Send) -> Findings {
    let (seeds, findings) = (Mutex::new(seeds), Mutex::new(Findings::default()));
    let goes_on = || findings.lock().failed.len() < MOST_FAILURES;
    let next = || seeds.lock().next().filter(|_| goes_on());
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let outcome = launcher.run(seed);
                    findings.lock().add(seed, &outcome);
                }
            });
        }
    });
    findings.into_inner()
}

impl Findings {
    fn add(&mut self, seed: u64, outcome: &Outcome) {
        self.runs += 1;
        let after = |start| {
            outcome
                .story
                .lines()
                .filter_map(move |line| Some(line.split_once(start)?.1))
        };
        if outcome.has_passed {
            let simulated = outcome.simulated().unwrap_or(Duration::ZERO);
            self.speeds.push(simulated.div_duration_f64(outcome.took));
        } else {
            eprintln!(
                "\n{}repeat it with: make simulate SEED={seed}",
                outcome.story
            );
            let reason = after(BROKEN).chain(after("panicked at ")).next();
            self.failed
                .push((seed, reason.unwrap_or("it hangs or crashes").to_owned()));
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
