//! Runs whole members inside a test, on the machines of the [`simulator`].
//!
//! A test that is marked with `simulated!` uses [`Cluster`](super::cluster::Cluster) and the clients as any other
//! test does. Each member runs the daemon's code, from its ports down to its log and its snapshot files.
//!
//! The [seed](super::seed()) decides the whole run. For that, each run gets a separate [process](launch).
//!
//! # Caveats
//!
//! The simulator has more.
//!
//! - Other programs, such as `raftctl` and `curl`, cannot reach a simulated member.
//! - The members use the memory store. A member counts its data, but its process always takes the same memory.
//! - No time passes while a script runs, so only its other limits stop it.

mod conditions;
mod launch;
mod machine;
mod tests;
mod trap;

use std::fmt::Display;

use super::{cluster::Member, seed};
pub(crate) use launch::{BUG, HANGS, Launcher, Outcome, run_many};
pub(crate) use machine::{compact_often, machine, start};
pub(crate) use simulator::end_cuts as heal;
pub(crate) use trap::{set_apply_time, trap};

/// Runs a test in a new simulation.
pub(crate) fn run(test: impl AsyncFnOnce() + Send) {
    fn launch_once(launcher: &Launcher) {
        let outcome = launcher.run(seed());
        eprint!("{}", outcome.story);
        assert!(outcome.has_passed, "the simulation has failed");
    }
    run_many(test, launch_once);
}

/// Holds back all bytes from one member to another, until [`heal`]. New connections between the two hang.
pub(crate) fn cut(from: &Member, to: &Member) {
    change_link(from, to, |link| link.is_cut = true);
}

pub(crate) fn change_link(from: &Member, to: &Member, change: impl FnOnce(&mut simulator::Link)) {
    simulator::change_link(Some(machine(from)), Some(machine(to)), change);
}

/// Adds a line to the story of the run.
pub(crate) fn tell(what: impl Display) {
    eprintln!("{:8.3} s  {what}", simulator::elapsed().as_secs_f64());
}
