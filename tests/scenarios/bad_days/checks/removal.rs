//! Removes checks, and repeats the cases of a survey until one fails.
//!
//! A removed check always has its usual outcome. That changes only the cases in which it has fired, so the others are
//! skipped. To save more time, a case first runs without all checks that are still missed. If it fails, halves of them
//! are tried. A check is *found* only by a case that fails when no other check is removed.

use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;

use super::{
    Check,
    case::Kind,
    survey::{Run, Survey},
};
use crate::{
    harness::{REMOVE, simulation::Launcher},
    scenarios::bad_days::search::reason,
};

/// A case hangs if it takes this much longer than three times its time in the survey.
const SLACK: Duration = Duration::from_secs(15);

struct Trial<'a> {
    launcher: &'a Launcher,
    kind: Kind,
    /// The ids of the checks that were found.
    found: Mutex<BTreeSet<String>>,
}

/// Prints each check whose removal makes a case fail that has ended `within` a time. Returns the others.
pub(super) fn missed<'a>(
    launcher: &Launcher,
    survey: &Survey,
    mut checks: Vec<&'a Check>,
    within: Duration,
) -> Vec<&'a Check> {
    let trial = Trial {
        launcher,
        kind: survey.kind,
        found: Mutex::default(),
    };

    let in_time = survey.runs.iter().take_while(|run| run.ended <= within);
    survey.kind.spread(in_time, |run| {
        let fired = checks.iter().filter(|check| run.fires(check));
        trial.search(run, Vec::from_iter(fired.copied()));
    });

    checks.retain(|check| !trial.found.lock().contains(&check.id));
    checks
}

impl Trial<'_> {
    /// Notes each of the checks whose removal alone makes a case fail.
    fn search(&self, run: &Run, mut checks: Vec<&Check>) {
        checks.retain(|check| !self.found.lock().contains(&check.id));
        if checks.is_empty() {
            return;
        }

        let removals = Vec::from_iter(checks.iter().map(|it| it.removal())).join(",");
        let attempt = || {
            run.case
                .run(self.launcher, (REMOVE, &removals), 3 * run.took + SLACK)
        };
        let outcome = attempt();
        if outcome.has_passed {
            return;
        }

        let [check] = checks[..] else {
            let others = checks.split_off(checks.len() / 2);
            self.search(run, checks);
            return self.search(run, others);
        };

        // Real processes can fail by chance on a busy machine.
        let how = match self.kind {
            Kind::Seeds => format!(
                " after {} s: {:.150}",
                run.ended.as_secs(),
                reason(&outcome)
            ),
            Kind::Tests if attempt().has_passed => return,
            Kind::Tests => String::new(),
        };
        if self.found.lock().insert(check.id.clone()) {
            eprintln!("found {removals} {check}\n    by {}{how}", run.case);
        }
    }
}
