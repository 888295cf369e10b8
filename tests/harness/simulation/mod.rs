//! Runs whole members inside a test, with simulated time, disks and network.
//!
//! A test that is marked with `simulated!` uses [`Cluster`](super::cluster::Cluster) and the clients as any other
//! test does. Each member is then a runtime on the test's thread instead of a process. It runs the daemon's code from
//! its ports down to its log.
//!
//! The simulation repeats one step. The test and each member run until all their tasks wait. Then the disks sync,
//! the [`network`] delivers what was sent, and a millisecond passes. So work takes no time, a timeout is quick, and
//! a busy machine changes nothing. A [`Machine`] has the faults of one member.
//!
//! The daemon, its libraries and the clients call the C library for the time and for TCP. [`system`] replaces those
//! functions on the threads of a simulation, so all that code runs unchanged.
//!
//! # Caveats
//!
//! - Other programs, such as `raftctl` and `curl`, cannot reach a simulated member. Neither can a thread that the test
//!   starts.
//! - Only the log is on the simulated disk. The identity and snapshots are real files, and survive every crash.
//! - The members draw their own random numbers, so two runs may elect different leaders.
//! - All members share the memory of the test. Limits of a process, and data races, need real processes.
//! - No time passes while a script runs, so only its other limits stop it.

mod machine;
mod network;
mod system;
mod tests;

use std::{
    collections::BTreeMap,
    fs::File,
    panic,
    path::{Path, PathBuf},
    pin::pin,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use daemon::program::simulated::simulate_this_thread;
use futures::future::{Either, select};
use parking_lot::Mutex;
use tokio::task::yield_now;

use super::cluster::{Member, Process};
pub(crate) use machine::Machine;
use network::Network;
use system::Context;

/// The time of a step in which a message or a sync was in progress.
const BUSY_STEP: Duration = Duration::from_millis(1);

/// The time of any other step. Timers are late by up to this much.
const IDLE_STEP: Duration = Duration::from_millis(5);

/// The stack of the test and all members.
const STACK_BYTES: usize = 16 << 20;

/// The machines of one test, and the network between them.
#[derive(Default)]
pub(crate) struct Simulation {
    /// The nanoseconds since the start.
    elapsed: AtomicU64,
    /// The machines, by the data directory of their member.
    machines: Mutex<BTreeMap<PathBuf, Arc<Machine>>>,
    network: Mutex<Network>,
}

/// Runs a test in a new simulation.
pub(crate) fn run(test: impl AsyncFnOnce() + Send) {
    let simulation = Arc::new(Simulation::default());
    machine::log_panics();
    Context::new(simulation).spawn(|simulation| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        // A yield then returns only when all other tasks wait.
        builder.enable_all().event_interval(u32::MAX);
        let runtime = builder.build().expect("runtime");
        let _entered = runtime.enter();
        let mut test = pin!(test());
        loop {
            // The first yield fetches the events and timers, and the second lets their tasks run.
            let turn = pin!(async {
                yield_now().await;
                yield_now().await;
            });
            // The turn comes first. If the test were polled last, the runtime would drop its deferred wake-ups.
            if let Either::Right(_) = runtime.block_on(select(turn, &mut test)) {
                return;
            }
            simulation.step();
        }
    });
}

/// Returns the machine of a member.
pub(crate) fn machine(member: &Member) -> Arc<Machine> {
    current().machine(member.data())
}

/// Holds back all bytes from one member to another, until [`heal`]. New connections between the two hang.
pub(crate) fn cut(from: &Member, to: &Member) {
    let link = (machine(from).host, machine(to).host);
    current().network.lock().cuts.insert(link);
}

/// Ends all cuts.
pub(crate) fn heal() {
    current().network.lock().cuts.clear();
}

fn current() -> Arc<Simulation> {
    Simulation::of_thread().expect("the test is marked with `simulated!`")
}

impl Simulation {
    /// Returns the simulation that this thread runs, if any.
    pub(crate) fn of_thread() -> Option<Arc<Self>> {
        Context::with(|context| Arc::clone(&context.simulation))
    }

    /// Starts a member with the arguments of `command`. Its events go to `log`.
    pub(crate) fn start(&self, data: &Path, command: &Command, log: File) -> impl Process + use<> {
        self.machine(data).start(command, log)
    }

    fn machine(&self, data: &Path) -> Arc<Machine> {
        let mut machines = self.machines.lock();
        let host = network::Host::Member(machines.len());
        let create = || Arc::new(Machine::new(host, data));
        Arc::clone(machines.entry(data.to_owned()).or_insert_with(create))
    }

    fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.elapsed.load(Relaxed))
    }

    /// Runs the members, the disks and the network once, and advances the time.
    fn step(&self) {
        let mut is_busy = false;
        for machine in self.machines.lock().values() {
            is_busy |= machine.step();
        }
        is_busy |= self.network.lock().deliver();
        let step = if is_busy { BUSY_STEP } else { IDLE_STEP };
        self.elapsed.fetch_add(step.as_nanos() as u64, Relaxed);
    }
}

impl Context {
    /// Runs a part of the simulation on a new thread, and waits for it. That thread is in no runtime, so it can run
    /// those of the members.
    fn spawn<T: Send>(self, work: impl FnOnce(&Simulation) -> T + Send) -> T {
        let mut builder = thread::Builder::new().stack_size(STACK_BYTES);
        if let Some(name) = thread::current().name() {
            builder = builder.name(name.to_owned());
        }
        let result = thread::scope(|scope| {
            let thread = builder.spawn_scoped(scope, move || {
                let simulation = Arc::clone(&self.simulation);
                let _entered = self.enter();
                simulate_this_thread();
                work(&simulation)
            });
            thread.expect("thread").join()
        });
        result.unwrap_or_else(|panic| panic::resume_unwind(panic))
    }
}
