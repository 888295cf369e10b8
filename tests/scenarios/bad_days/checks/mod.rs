//! Measures whether the tests need each check that protects a guarantee.
//!
//! This runs in the copy that `tests/checks` makes, where each check has a probe. A [`survey`] of new seeds shows which
//! checks fire. The [`removal`] of random ones shows whether the oracles notice. All other tests then get a try at the
//! removals that the seeds have missed.

mod case;
mod removal;
mod survey;

use std::{collections::BTreeMap, fmt, fs, path::Path, time::Duration};

use rand::seq::IteratorRandom;

use super::bugs::FOUND_WITHIN;
use crate::harness::{simulation::Launcher, variable};
use case::{Case, Kind};
use survey::Survey;

/// A condition in the code. It *fires* if it does not have its usual outcome.
#[derive(Clone)]
struct Check {
    id: String,
    area: String,
    /// The file and the line.
    place: String,
    function: String,
    condition: String,
    /// Whether it names a test, because no simulated member can reach it.
    has_test: bool,
    /// Its more frequent outcome, once a survey has reached it.
    usual: Option<bool>,
}

impl Check {
    /// Returns the words that remove it, in the variable [`REMOVE`](crate::harness::REMOVE).
    fn removal(&self) -> String {
        let usual = self.usual.map(|outcome| outcome.to_string());
        format!("{}={}", self.id, usual.as_deref().unwrap_or("unreached"))
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (place, function, condition) = (&self.place, &self.function, &self.condition);
        write!(f, "{place} in {function}: {condition:.100}")
    }
}

/// Lists the checks that no seed has fired, and removes `SIMULATE_REMOVALS` random ones. Panics if a seed fails by
/// itself, or if all tests miss a removal.
pub(super) fn measure(launcher: &Launcher, seeds: impl Iterator<Item = u64> + Send) {
    let mut checks = selected_checks();
    let survey = Survey::run(launcher, Kind::Seeds, seeds.map(Case::Seed));
    for check in &mut checks {
        check.usual = survey.usual(check);
    }
    report_reach(&survey, &checks);
    eprintln!("{}", survey.findings);

    let count = variable("SIMULATE_REMOVALS", 0);
    let drawn = checks.iter().sample(&mut rand::rng(), count);
    let missed = removal::missed(launcher, &survey, drawn.clone(), FOUND_WITHIN);
    for check in &missed {
        eprintln!("the seeds miss {} {check}", check.removal());
    }
    if !drawn.is_empty() {
        let (found, drawn) = (drawn.len() - missed.len(), drawn.len());
        eprintln!("\nthe seeds find {found} of {drawn} removals within {FOUND_WITHIN:?}");
    }

    let missed = Vec::from_iter(missed.into_iter().cloned());
    checks.retain(|check| !check.has_test && survey.firings(check) == 0);
    let unneeded = try_other_tests(launcher, missed, checks);
    assert!(survey.findings.failed.is_empty(), "a seed has failed");
    assert!(unneeded == 0, "all tests miss {unneeded} removals");
}

/// Returns the checks that `SIMULATE_CHECKS` names: with ids, areas or parts of paths, between commas.
fn selected_checks() -> Vec<Check> {
    let list = Path::new(env!("CARGO_MANIFEST_DIR")).join("../checks.tsv");
    let list = fs::read_to_string(list).expect("this is the copy of `make simulate-checks`");

    let parse = |line: &str| {
        let fields = Vec::from_iter(line.split('\t').map(str::to_owned));
        let [id, area, place, function, condition, test] = fields.try_into().expect("six fields");
        Check {
            id,
            area,
            place,
            function,
            condition,
            has_test: !test.is_empty(),
            usual: None,
        }
    };

    let names = variable("SIMULATE_CHECKS", String::new());
    let is_named = |check: &Check| {
        let mut names = names.split(',');
        names.any(|name| check.id == name || check.area == name || check.place.contains(name))
    };
    let checks = Vec::from_iter(list.lines().map(parse).filter(is_named));
    assert!(!checks.is_empty(), "no check matches {names:?}");
    checks
}

/// Prints the checks that have never fired, and the sums of each area.
fn report_reach(survey: &Survey, checks: &[Check]) {
    let mut sums = BTreeMap::<&str, [usize; 3]>::new();
    for check in checks {
        let [fired, tested, neither] = sums.entry(&check.area).or_default();
        match (survey.firings(check), check.has_test) {
            (1.., _) => *fired += 1,
            (0, true) => *tested += 1,
            (0, false) => {
                *neither += 1;
                eprintln!("never fired: {} {check}", check.removal());
            }
        }
    }

    eprintln!("\n{:12} fired  names a test  neither", "area");
    let all = [0, 1, 2].map(|column| sums.values().map(|it| it[column]).sum());
    for (area, [fired, tested, neither]) in sums.into_iter().chain([("all", all)]) {
        eprintln!("{area:12} {fired:5}  {tested:12}  {neither:7}");
    }
}

/// Lets all other tests try removals. Prints those that they miss, and returns their number.
///
/// It also prints the checks that are `unfired` by the seeds, and by these tests too.
fn try_other_tests(launcher: &Launcher, mut checks: Vec<Check>, mut unfired: Vec<Check>) -> usize {
    if checks.is_empty() {
        return 0;
    }

    let mut survey = Survey::run(launcher, Kind::Tests, Case::all_tests().into_iter());
    survey.runs.sort_by_key(|run| run.took);
    for check in checks.iter_mut().chain(&mut unfired) {
        check.usual = check.usual.or_else(|| survey.usual(check));
    }

    unfired.retain(|check| survey.firings(check) == 0);
    for check in &unfired {
        eprintln!("no test fires {} {check}", check.removal());
    }
    eprintln!("{} checks fire in no seed and no test\n", unfired.len());

    let missed = removal::missed(launcher, &survey, checks.iter().collect(), Duration::MAX);
    for check in &missed {
        let firings = survey.firings(check);
        eprintln!(
            "ALL TESTS MISS {} {check}\n    it fires in {firings} of them",
            check.removal()
        );
    }
    missed.len()
}
