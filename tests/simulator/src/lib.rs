//! Runs unchanged programs on simulated machines, so that a seed decides the whole run.
//!
//! A [`Machine`] has clocks, a disk and at most one process. A process is a group of real threads of the test, but
//! only one thread of a simulation runs at a time. It runs until it waits, and the seed then picks the next one. If
//! all wait, the clock jumps to the next event. So work takes no time, a timeout is quick, and a busy host changes
//! nothing.
//!
//! Programs call the C library for threads, time, random numbers, TCP and files. [`system`] replaces these functions
//! on the threads of a simulation. Simulators such as turmoil replace tokio's types instead. We cannot: `TcpStream` is
//! part of the released interface of the client library, and the log starts its own threads.
//!
//! | module | job |
//! | --- | --- |
//! | [`scheduler`] | Decides which thread runs, and advances the time. |
//! | [`network`] | Carries bytes between sockets, over links that may be slow or cut. |
//! | [`names`] | Looks up host names. |
//! | [`disk`] | Remembers what was not synced, and loses it in a crash. |
//! | [`renames`] | Does the same for the names of files. |
//! | [`machine`] | Starts and ends processes, and has their faults. |
//! | [`isolation`] | Keeps other tests out of the process. |
//!
//! # Caveats
//!
//! - A thread is interrupted only when it waits or wakes another one, so data races are not simulated.
//! - No time passes while a thread computes.
//! - The creation and removal of a file, and its move to another directory, are durable at once.
//! - A killed process keeps its memory until the test ends.
//! - Global variables are shared by all machines. Libraries such as tokio derive random numbers from them, so a run is
//!   repeatable only as the first one in its process.

mod disk;
mod isolation;
mod machine;
mod names;
mod network;
mod renames;
mod scheduler;
mod system;
#[cfg(test)]
mod tests;

use std::{panic, thread, time::Duration};

pub use isolation::{is_isolated, isolate};
pub use machine::{Crash, Ending, Machine};
pub use names::{Lookup, set_address};
pub use network::Link;
pub use scheduler::outside;
use scheduler::{State, Thread};

/// The stack of the test, and of the first thread of each process.
const STACK_BYTES: usize = 16 << 20;

/// Runs a test in a new simulation. The test has a machine without faults.
///
/// # Panics
/// Panics unless [`isolate`] has started this process.
pub fn run<T: Send>(seed: u64, test: impl FnOnce() -> T + Send) -> T {
    assert!(is_isolated(), "a simulation needs its own process");
    // A new thread has drawn no random numbers yet.
    let mut builder = thread::Builder::new().stack_size(STACK_BYTES);
    if let Some(name) = thread::current().name() {
        builder = builder.name(name.to_owned());
    }
    let result = thread::scope(|scope| {
        let simulated = || scheduler::enter(seed, test);
        builder
            .spawn_scoped(scope, simulated)
            .expect("thread")
            .join()
    });
    result.unwrap_or_else(|panic| panic::resume_unwind(panic))
}

/// Returns whether this thread belongs to a simulation.
pub fn is_running() -> bool {
    Thread::current().is_some()
}

/// Returns the simulated time since the start.
pub fn elapsed() -> Duration {
    Duration::from_millis(current().elapsed())
}

/// Returns a hash of all that has happened: which thread ran when, and when bytes arrived on which connection.
pub fn fingerprint() -> u64 {
    with(|state| state.fingerprint.0)
}

/// Changes the link from one machine to another. `None` is the machine of the test.
pub fn change_link(from: Option<&Machine>, to: Option<&Machine>, change: impl FnOnce(&mut Link)) {
    with(|state| change(state.network.link(machine::host(from), machine::host(to))));
}

/// Ends the cuts of all links.
pub fn end_cuts() {
    with(|state| state.network.end_cuts());
}

fn current() -> &'static Thread {
    Thread::current().expect("this thread belongs to a simulation")
}

fn with<T>(change: impl FnOnce(&mut State) -> T) -> T {
    current().with(change)
}

/// A running hash.
#[derive(Default)]
struct Fingerprint(u64);

impl Fingerprint {
    fn add(&mut self, millis: u64, what: usize) {
        for word in [millis, what as u64] {
            self.0 = (self.0.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        }
    }
}
