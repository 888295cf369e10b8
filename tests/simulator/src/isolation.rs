//! Gives a simulation a process without other tests: the test starts its own program again, and names itself.
//!
//! The standard library has global locks. A simulated thread that releases one wakes only the threads of its
//! simulation, so any other thread would wait forever. Libraries such as tokio also derive random numbers from global
//! counters, so other tests would change the run.

use std::{env, process::Command};

/// This variable is set in the process of a simulation.
const INSIDE: &str = "RAFTNODE_SIMULATED";

/// Returns the command that runs a test of this program alone.
pub fn isolate(test: &str) -> Command {
    let mut command = Command::new(env::current_exe().expect("path of the test program"));
    command.args([test, "--exact", "--include-ignored", "--nocapture"]);
    command.env(INSIDE, "1");
    command
}

/// Returns whether [`isolate`] has started this process.
pub fn is_isolated() -> bool {
    env::var_os(INSIDE).is_some()
}
