//! Operations against conditions: the promises of `docs/guarantees.md` hold on a bad day.
//!
//! A day stores data in a closed cluster of three, begins one of the [`conditions`], and draws [`operations`] for a
//! random member. It checks the [`promises`] after each. A failure names its seed and its day.

mod conditions;
mod dates;
mod erasure;
mod etcd;
mod green;
mod operations;
mod promises;
mod remedies;
mod reserve;
mod restore;
mod subcommands;
mod undos;
mod withdrawal;
mod world;

use rand::seq::SliceRandom;

use crate::harness::{SEED, seed, simulation};
use conditions::Condition;
use world::World;

/// Has each condition once, in a random order, with this many operations of each kind.
async fn week(seed: u64, operations: usize) {
    let mut world = World::start(seed).await;
    operations::assert_tables_are_complete(&mut world).await;
    let mut conditions = Condition::ALL;
    conditions.shuffle(&mut world.rng);
    for (day, condition) in conditions.into_iter().enumerate() {
        eprintln!("{SEED}={seed}: {condition:?}");
        world.reset().await;
        condition.begin(&mut world).await;
        promises::jobs_move_and_none_vanishes(&mut world, condition).await;
        promises::the_cluster_can_be_managed(&mut world, condition).await;
        promises::a_value_can_shrink(&mut world, condition).await;
        refusals(&mut world, condition, operations).await;
        promises::only_clients_that_wait_are_served(&mut world).await;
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
        eprintln!("{SEED}={seed}: {condition:?} with undos");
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

/// Checks the refusals of a cluster that still has the feature level of the previous release.
async fn unfinished_upgrade(seed: u64, operations: usize) {
    let mut world = World::start_upgrading(seed).await;
    for condition in [
        Condition::MemoryFull,
        Condition::QuotaOnBytes,
        Condition::RestrictedToken,
    ] {
        eprintln!("{SEED}={seed}: {condition:?} during an upgrade");
        world.reset().await;
        condition.begin(&mut world).await;
        refusals(&mut world, condition, operations).await;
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

#[test]
fn refusals_change_nothing_during_an_upgrade() {
    simulation::run(async || unfinished_upgrade(seed(), 30).await);
}

#[test]
fn the_promises_hold_under_each_condition() {
    simulation::run(async || week(seed(), 40).await);
}

#[test]
fn nothing_vanishes_and_erased_means_gone() {
    simulation::run(async || week_of_mistakes(seed()).await);
}

mod soak {
    use std::time::Instant;

    use super::*;
    use crate::harness::variable;

    #[test]
    #[ignore = "runs for an hour: make soak"]
    fn with_new_seeds() {
        let (began, minutes) = (Instant::now(), variable("SOAK_MINUTES", 60.0));
        let mut seed = variable(SEED, rand::random_range(0..1_000_000_000));
        while began.elapsed().as_secs_f64() < 60.0 * minutes {
            simulation::run(async || week(seed, 200).await);
            simulation::run(async || unfinished_upgrade(seed, 100).await);
            simulation::run(async || week_of_mistakes(seed).await);
            seed += 1;
        }
    }
}
