//! The promises of `docs/reference/guarantees.md` hold on a bad day. A seed stands for one simulated run.
//!
//! Most seeds are a [`storm`] of faults, or one of the [`histories`] of the membership. The others are a week that
//! crosses operations with conditions: each day stores data in a closed cluster of three, begins one of the
//! [`conditions`], and draws [`operations`] for a random member. It checks the [`promises`] after each. A few let
//! members of different sizes run short of [`space`], replace a member on [`filled_disks`], or replay [`backups`].

mod backups;
mod bugs;
mod catch_up;
mod checks;
mod conditions;
mod contenders;
mod dates;
mod differences;
mod distances;
mod erasure;
mod etcd;
mod filled_disks;
mod green;
mod histories;
mod names;
mod operations;
mod overdraft;
mod promises;
mod remedies;
mod restore;
mod search;
mod slow_cluster;
mod slow_links;
mod space;
mod storm;
mod strangers;
mod subcommands;
mod undos;
mod unfit;
mod withdrawal;
mod world;

use std::thread;

use rand::seq::SliceRandom;

use crate::harness::{
    seed,
    simulation::{self, tell},
};
use conditions::Condition;
use world::World;

/// Has each condition once, in a random order, with this many operations of each kind.
async fn week(seed: u64, operations: usize) {
    let mut world = World::start(seed).await;
    operations::assert_tables_are_complete(&mut world).await;
    let mut conditions = Condition::ALL;
    conditions.shuffle(&mut world.rng);
    for (day, condition) in conditions.into_iter().enumerate() {
        tell(format_args!("a day with {condition:?}"));
        world.reset().await;
        condition.begin(&mut world).await;
        promises::jobs_move_and_none_vanishes(&mut world, condition).await;
        promises::the_cluster_can_be_managed(&mut world, condition).await;
        promises::a_value_can_shrink(&mut world, condition).await;
        // It takes a lock, so it comes before the random requests, which may use up the overdraft.
        promises::only_clients_that_wait_are_served(&mut world).await;
        refusals(&mut world, condition, operations).await;
        green::green_means_working(&mut world, day).await;
        dates::a_date_is_a_date(&mut world).await;
        condition.end(&mut world).await;
    }
}

/// Has each condition once, and undoes and erases under it.
async fn week_of_mistakes(seed: u64) {
    let mut world = World::start(seed).await;
    let mut conditions = Condition::ALL;
    conditions.shuffle(&mut world.rng);
    for condition in conditions {
        tell(format_args!("a day of undos with {condition:?}"));
        world.clear().await;
        undos::prepare(&world).await;
        erasure::prepare(&world).await;
        condition.begin(&mut world).await;
        undos::nothing_vanishes(&mut world, condition).await;
        erasure::erased_means_gone(&mut world, condition).await;
        dates::correct_clocks(&world).await;
        condition.end(&mut world).await;
    }
}

async fn refusals(world: &mut World, condition: Condition, operations: usize) {
    for _ in 0..operations {
        promises::a_refused_redis_request_changes_nothing(world, condition).await;
    }
    for _ in 0..operations / 3 {
        promises::a_refused_command_changes_nothing(world, condition).await;
    }
    etcd::a_refused_call_changes_nothing(world, condition).await;
}

/// Returns whether a seed stands for a history of the membership.
fn is_history(seed: u64) -> bool {
    matches!(seed % 10, 5..=7)
}

/// Runs what a seed stands for.
async fn simulate(seed: u64) {
    match seed % 300 {
        0 => week(seed, 40).await,
        1 => week_of_mistakes(seed).await,
        8 | 38 | 68 => space::nothing_is_dropped_in_silence(seed).await,
        other if other % 30 == 9 => filled_disks::a_member_can_be_replaced(seed).await,
        other if other % 30 == 29 => backups::a_backup_with_its_log_has_the_live_state(seed).await,
        _ if is_history(seed) => histories::run(seed).await,
        _ => storm::run(seed).await,
    }
}

fn assert_seeds_pass(run: impl AsyncFnOnce(u64) + Send, seeds: impl Iterator<Item = u64> + Send) {
    simulation::run_many(
        async move || run(seed()).await,
        |launcher| {
            let findings = search::search(launcher, seeds);
            eprintln!("{findings}");
            assert!(findings.failed.is_empty(), "a seed has failed");
        },
    );
}

#[test]
fn the_promises_hold_for_a_seed_of_each_kind() {
    // The seeds that end in 3 are storms.
    let storms = storm::one_of_each_focus((3..).step_by(10));
    let others = [0, 1, 5, 8, 9, 29];
    assert_seeds_pass(simulate, others.into_iter().chain(storms));
}

#[test]
fn a_full_follower_gets_no_snapshots_without_end() {
    assert_seeds_pass(storm::run_with_full_disks, 0..1);
}

#[test]
fn a_spare_takes_over_whatever_interrupts_it() {
    assert_seeds_pass(histories::run_with_a_spare, 0..4);
}

#[test]
fn no_client_writes_to_an_empty_node_or_an_old_image() {
    assert_seeds_pass(histories::run_with_decoys, 0..4);
}

#[test]
fn a_seed_decides_the_whole_run() {
    simulation::run_many(
        async || simulate(seed()).await,
        |launcher| {
            // Each run keeps the machine busy for the others.
            let stories = thread::scope(|scope| {
                let runs = [3, 3, 4].map(|seed| scope.spawn(move || launcher.run(seed).story));
                runs.map(|run| run.join().expect("run"))
            });
            assert_eq!(stories[0], stories[1]);
            assert_ne!(stories[0], stories[2]);
        },
    );
}

#[test]
fn the_checks_notice_members_that_never_sync() {
    simulation::run_many(
        async || storm::run_without_syncs(seed()).await,
        |launcher| {
            let broken = format!("{}nothing is lost", search::BROKEN);
            let story = launcher.run(0).story;
            assert!(story.contains(&broken), "{story}");
        },
    );
}

#[test]
fn the_checks_allow_for_keys_that_expired_before_an_undo() {
    simulation::run(storm::undo_after_an_outage);
}

mod on_request {
    use std::time::Instant;

    use super::*;
    use crate::harness::variable;

    fn first_seed() -> u64 {
        variable("SIMULATE_FROM", rand::random_range(0..1_000_000_000))
    }

    #[test]
    #[ignore = "runs for minutes: make simulate-bugs"]
    fn each_bug_is_found() {
        simulation::run_many(
            async || simulate(seed()).await,
            |launcher| {
                let part = variable("SIMULATE_BUGS", String::new());
                let mut missed = Vec::from_iter(bugs::all().filter(|it| it.contains(&part)));
                assert!(!missed.is_empty(), "no bug has {part:?} in its name");
                missed.retain(|bug| !bugs::is_found(launcher, bug, first_seed()));
                assert!(missed.is_empty(), "the simulation has missed {missed:?}");
            },
        );
    }

    /// Returns new seeds until the time is up.
    fn seeds_for_a_while() -> impl Iterator<Item = u64> + Send {
        let (began, minutes) = (Instant::now(), variable("SIMULATE_MINUTES", 10.0));
        (first_seed()..).take_while(move |_| began.elapsed().as_secs_f64() < 60.0 * minutes)
    }

    #[test]
    #[ignore = "runs for minutes: make simulate"]
    fn new_seeds() {
        assert_seeds_pass(simulate, seeds_for_a_while());
    }

    #[test]
    #[ignore = "runs for minutes, in a copy: make simulate-checks"]
    fn each_check_is_needed() {
        simulation::run_many(
            async || simulate(seed()).await,
            |launcher| checks::measure(launcher, seeds_for_a_while()),
        );
    }

    #[test]
    #[ignore = "runs for minutes"]
    fn new_histories() {
        let seeds = seeds_for_a_while().filter(|seed| is_history(*seed));
        assert_seeds_pass(simulate, seeds);
    }

    #[test]
    #[ignore = "make simulate SEED=17"]
    fn one_seed() {
        simulation::run(async || simulate(seed()).await);
    }
}
