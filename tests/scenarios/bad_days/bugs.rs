//! Measures what the simulation can find: it searches ordinary seeds while the members have a deliberate bug.

use std::{
    sync::OnceLock,
    time::{Duration, Instant},
};

use daemon::program::simulated::Switch;

use super::search::{on_all_cores, reason};
use crate::harness::simulation::{BUG, HANGS, Launcher};

/// New seeds must find a bug within this time.
pub(super) const FOUND_WITHIN: Duration = Duration::from_secs(300);

/// Returns the names of all deliberate bugs.
pub(super) fn all() -> impl Iterator<Item = &'static str> {
    Switch::ALL
        .iter()
        .filter_map(|it| it.name().strip_prefix("broken."))
}

/// Searches from the `first` seed on for one that fails with the bug, and passes without it. Prints the result.
pub(super) fn is_found(launcher: &Launcher, bug: &str, first: u64) -> bool {
    let (began, found) = (Instant::now(), OnceLock::new());
    on_all_cores(first.., |seed| {
        let outcome = launcher.run_with(seed, &[(BUG, bug)], HANGS);
        let took = began.elapsed();
        if took > FOUND_WITHIN || found.get().is_some() {
            return false;
        }
        if !outcome.has_passed && launcher.run(seed).has_passed {
            let _ = found.set((seed, took, outcome));
        }
        found.get().is_none()
    });
    match found.get() {
        Some((seed, took, outcome)) => {
            let (seconds, reason) = (took.as_secs(), reason(outcome));
            eprintln!(
                "found after {seconds:3} s: make simulate BUG={bug} SEED={seed}\n    {reason:.200}"
            );
        }
        None => eprintln!("MISSED for {FOUND_WITHIN:?}: {bug}"),
    }
    found.get().is_some()
}
