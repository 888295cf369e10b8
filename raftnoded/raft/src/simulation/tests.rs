//! Runs of many seeds, and of broken clusters.

use super::{
    invariants::Property,
    plan::{Plan, Sabotage, Timed},
    run::Report,
    simulate,
};

/// The seeds of an ordinary test run.
const SEEDS: std::ops::Range<u64> = 0..10;

fn seeds() -> std::ops::Range<u64> {
    let Ok(range) = std::env::var("RAFTNODE_SEEDS") else {
        return SEEDS;
    };
    let parsed = range.split_once("..").and_then(|(from, to)| {
        let numbers = (from.trim().parse().ok()?, to.trim().parse().ok()?);
        Some(numbers.0..numbers.1)
    });
    parsed.unwrap_or_else(|| panic!("RAFTNODE_SEEDS is {range}, not like 0..100"))
}

fn run(plan: Plan) -> Report {
    let whole_trace = std::env::var_os("RAFTNODE_TRACE").is_some();
    simulate(Plan {
        whole_trace,
        ..plan
    })
}

/// Returns the command that repeats a run of this test.
fn again(report: &Report) -> String {
    let (seed, thread) = (report.seed, std::thread::current());
    format!(
        "{}\nseed {seed}: RAFTNODE_SEEDS={seed}..{} RAFTNODE_TRACE=1 cargo test -p raftnoded-raft {}",
        report.trace,
        seed + 1,
        thread.name().unwrap_or_default()
    )
}

/// Runs a plan for each seed, and checks that no invariant is violated.
fn check_seeds(plan: impl Fn(u64) -> Plan) {
    let mut faults = std::collections::BTreeMap::<&str, u64>::new();
    let (mut steps, mut committed, mut answered, mut elections) = (0, 0, 0, 0);
    for seed in seeds() {
        let report = run(plan(seed));
        if let Some(violation) = &report.violation {
            panic!("{}\n{violation}", again(&report));
        }
        for (fault, times) in &report.faults {
            *faults.entry(fault).or_default() += times;
        }
        steps += report.steps;
        committed += report.committed;
        answered += report.answered;
        elections += report.elections;
    }
    println!(
        "{steps} steps, {committed} entries committed, {answered} calls answered, {elections} \
         leaders; faults: {faults:?}"
    );
    assert!(answered > 0);
}

#[test]
fn all_seeds_keep_the_invariants() {
    check_seeds(Plan::new);
}

#[test]
fn all_seeds_expire_keys_on_time() {
    check_seeds(|seed| Plan::timed(seed, Timed::Keys));
}

#[test]
fn all_seeds_keep_a_renewed_lease() {
    check_seeds(|seed| Plan::timed(seed, Timed::Lease));
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in [1, 2, 3] {
        let plan = Plan {
            whole_trace: true,
            ..Plan::new(seed)
        };
        let (first, second) = (simulate(plan.clone()), simulate(plan));
        assert!(first.violation.is_none(), "{:?}", first.violation);
        let mut lines = first.trace.lines().zip(second.trace.lines()).enumerate();
        let differs = lines.find(|(_, (one, other))| one != other);
        assert!(differs.is_none(), "seed {seed}: {differs:?}");
        assert_eq!((first.hash, first.lines), (second.hash, second.lines));
    }
    let (first, other) = (run(Plan::new(1)), run(Plan::new(2)));
    assert_ne!(first.hash, other.hash);
}

/// Checks that one of several seeds finds the sabotage as a violation of one of these properties.
fn is_caught(sabotage: Sabotage, as_one_of: &[Property]) {
    is_caught_in(Plan::new, sabotage, as_one_of);
}

fn is_caught_in(plan: impl Fn(u64) -> Plan, sabotage: Sabotage, as_one_of: &[Property]) {
    for seed in 0..40 {
        let plan = Plan {
            sabotage: Some(sabotage),
            ..plan(seed)
        };
        let report = run(plan);
        if let Some(violation) = &report.violation {
            assert!(
                as_one_of.contains(&violation.property),
                "{}\n{violation}",
                report.trace
            );
            println!(
                "{sabotage:?}, seed {seed}, step {}: {violation}",
                report.steps
            );
            return;
        }
    }
    panic!("{sabotage:?} was not noticed");
}

#[test]
fn detects_lost_synced_entries() {
    is_caught(
        Sabotage::SyncedIsLost,
        &[Property::Durability, Property::HardState],
    );
}

#[test]
fn detects_an_unsaved_vote() {
    is_caught(
        Sabotage::VoteIsNotSaved,
        &[Property::HardState, Property::ElectionSafety],
    );
}

#[test]
fn detects_an_acknowledgement_before_the_sync() {
    is_caught(Sabotage::AcknowledgedBeforeSync, &[Property::Durability]);
}

#[test]
fn detects_forged_votes() {
    is_caught(
        Sabotage::VotesAreForged,
        &[Property::ElectionSafety, Property::LeaderCompleteness],
    );
}

#[test]
fn detects_forged_entries() {
    is_caught(Sabotage::EntriesAreForged, &[Property::LogMatching]);
}

#[test]
fn detects_forgotten_replies() {
    // Remembered replies are part of the state.
    is_caught(
        Sabotage::RepliesAreForgotten,
        &[Property::ExactlyOnce, Property::EqualReplicas],
    );
}

#[test]
fn detects_entries_applied_twice() {
    is_caught(
        Sabotage::AppliesTwice,
        &[Property::EqualReplicas, Property::ExactlyOnce],
    );
}

#[test]
fn detects_duplicated_writes() {
    is_caught(Sabotage::WritesAreDuplicated, &[Property::ExactlyOnce]);
}

#[test]
fn detects_diverging_state() {
    is_caught(Sabotage::StateDrifts, &[Property::EqualReplicas]);
}

#[test]
fn detects_writes_without_rights() {
    is_caught(Sabotage::RightsAreNotChecked, &[Property::Revocation]);
}

#[test]
fn detects_reads_without_the_barrier() {
    is_caught(Sabotage::ReadsSkipTheBarrier, &[Property::Linearizable]);
}

#[test]
fn detects_reads_without_a_term_proof() {
    is_caught(Sabotage::SilentVotersAgree, &[Property::Linearizable]);
}

#[test]
fn detects_an_early_expiry() {
    let plan = |seed| Plan::timed(seed, Timed::Keys);
    is_caught_in(plan, Sabotage::ClocksAreFast, &[Property::NeverEarly]);
}

#[test]
fn detects_a_late_expiry() {
    let plan = |seed| Plan::timed(seed, Timed::Keys);
    is_caught_in(plan, Sabotage::TicksAreRare, &[Property::ExpiresInTime]);
}

#[test]
fn detects_a_lost_lease() {
    let plan = |seed| Plan::timed(seed, Timed::Lease);
    is_caught_in(plan, Sabotage::ClocksAreFast, &[Property::LeaseSurvives]);
}
