//! Runs seeds or tests, and counts how often each check has each outcome.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tempfile::NamedTempFile;

use super::{
    Check,
    case::{Case, Kind},
};
use crate::{
    harness::{
        COUNT,
        simulation::{HANGS, Launcher},
    },
    scenarios::bad_days::search::Findings,
};

/// How often each check was false, and how often true, by its id. A count is exact within a factor of two.
type Counts = BTreeMap<String, [u64; 2]>;

/// A case that has passed.
pub(super) struct Run {
    pub(super) case: Case,
    /// Its real time.
    pub(super) took: Duration,
    /// The real time from the start of the survey to its end.
    pub(super) ended: Duration,
    counts: Counts,
}

pub(super) struct Survey {
    pub(super) kind: Kind,
    /// In the order of their ends.
    pub(super) runs: Vec<Run>,
    pub(super) findings: Findings,
}

/// Reads what the probes have written: a line such as `ID=true 4` whenever a count has doubled.
fn parse_counts(lines: &str) -> Counts {
    let parse = |line: &str| {
        let (id, rest) = line.split_once('=')?;
        let (outcome, count) = rest.split_once(' ')?;
        Some((id.to_owned(), outcome == "true", count.parse().ok()?))
    };

    let mut counts = Counts::new();
    for (id, outcome, count) in lines.lines().filter_map(parse) {
        let known = &mut counts.entry(id).or_default()[usize::from(outcome)];
        *known = u64::max(*known, count);
    }
    counts
}

impl Survey {
    pub(super) fn run(
        launcher: &Launcher,
        kind: Kind,
        cases: impl Iterator<Item = Case> + Send,
    ) -> Self {
        let began = Instant::now();
        let (runs, findings) = (Mutex::new(Vec::new()), Mutex::new(Findings::default()));

        let cases = cases.take_while(|_| findings.lock().has_room());
        kind.spread(cases, |case| {
            let file = NamedTempFile::new().expect("temporary file");
            let path = file.path().to_str().expect("UTF-8");
            let outcome = case.run(launcher, (COUNT, path), HANGS);

            match case {
                Case::Seed(seed) => findings.lock().add(seed, &outcome),
                _ if !outcome.has_passed => eprintln!("{case} fails, and is left out"),
                _ => {}
            }
            if outcome.has_passed {
                let counts = parse_counts(&fs::read_to_string(path).expect("counts"));
                let (took, mut runs) = (outcome.took, runs.lock());
                let ended = began.elapsed();
                runs.push(Run {
                    case,
                    took,
                    ended,
                    counts,
                });
            }
        });

        let (runs, findings) = (runs.into_inner(), findings.into_inner());
        Self {
            kind,
            runs,
            findings,
        }
    }

    /// Returns the more frequent outcome of a check, unless no case has reached it.
    pub(super) fn usual(&self, check: &Check) -> Option<bool> {
        let counts = self.runs.iter().filter_map(|run| run.counts.get(&check.id));
        let total = counts
            .copied()
            .reduce(|[no, yes], [more_no, more_yes]| [no + more_no, yes + more_yes]);
        total.map(|[no, yes]| yes > no)
    }

    /// Returns the number of cases in which a check fires.
    pub(super) fn firings(&self, check: &Check) -> usize {
        self.runs.iter().filter(|run| run.fires(check)).count()
    }
}

impl Run {
    pub(super) fn fires(&self, check: &Check) -> bool {
        let outcomes = self.counts.get(&check.id).zip(check.usual);
        outcomes.is_some_and(|(counts, usual)| counts[usize::from(!usual)] > 0)
    }
}

#[test]
fn the_highest_count_of_each_outcome_is_taken() {
    let counts = parse_counts("a=true 1\na=false 1\na=true 2\na=true 1\n");
    assert_eq!(counts, Counts::from([("a".to_owned(), [1, 2])]));
}
