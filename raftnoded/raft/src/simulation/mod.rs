//! Simulates a whole cluster in one thread, with simulated time, network and disks. A seed
//! determines every random choice, so a run can be repeated exactly.
//!
//! Real are openraft, the log, the state machine with the memory engine, the batcher, the read
//! barrier and the cluster's clock. Simulated are:
//!
//! - **Time**: tokio's paused clock jumps to the next timer when all tasks wait.
//! - **The network** ([`network`]): it delays and loses messages, and has partitions.
//! - **The disks** ([`disk`]): a crash removes what was not synced.
//! - **Processes** ([`runtime`]): they are suspended, resumed and killed with all their tasks.
//! - **Random numbers**: openraft's election timeouts come from the seed ([`runtime`]).
//!
//! One event happens at a time ([`world`]): a message arrives, a sync ends, a client takes a step
//! ([`clients`], [`timers`]), or a fault begins or ends ([`faults`]). After each event, all tasks
//! run until they wait. Then the [`invariants`] are checked.
//!
//! # Usage
//!
//! `RAFTNODE_SEEDS=0..1000` selects the seeds, and `RAFTNODE_TRACE=1` prints the whole trace of a
//! failed run:
//!
//! ```text
//! RAFTNODE_SEEDS=17..18 RAFTNODE_TRACE=1 cargo test -p raftnoded-raft simulation::tests::all_seeds
//! ```
//!
//! # Caveats
//!
//! - There are no threads, so data races are not simulated.
//! - Snapshots are sent in one piece, and snapshot files are written atomically.
//! - The handshake between members and the detection of dead processes
//!   ([`failover`](crate::core::failover)) are not part of it.

mod clients;
mod disk;
mod engine;
mod faults;
mod invariants;
mod journal;
mod member;
mod mirror;
mod network;
mod plan;
mod run;
pub(super) mod runtime;
mod tests;
mod timers;
mod trace;
mod world;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{RecvTimeoutError, channel},
    },
    thread,
    time::Duration,
};

use plan::Plan;
use run::{Report, Run};

/// A run that takes no step for this long hangs.
const HANGS: Duration = Duration::from_secs(30);

const FNV_BASIS: u64 = 0xcbf2_9ce4_8422_2325;

/// Adds bytes to a 64-bit FNV-1a hash.
fn fnv(hash: u64, bytes: &[u8]) -> u64 {
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    bytes.iter().fold(hash, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(PRIME)
    })
}

/// Runs a plan on its own thread. Panics if the run panics or hangs; in a task that never waits,
/// time stands still.
fn simulate(plan: Plan) -> Report {
    let seed = plan.seed;
    let steps = Arc::new(AtomicU64::new(0));
    let (done, report) = channel();
    let counter = Arc::clone(&steps);
    let thread = thread::spawn(move || {
        runtime::simulate(seed);
        let files = tempfile::tempdir().expect("a directory for temporary files");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            // The run itself continues only when all other tasks wait.
            .event_interval(u32::MAX)
            .build()
            .expect("a runtime");
        let report = runtime.block_on(Run::go(plan, files.path(), &counter));
        // The receiver is gone if the run was considered hanging.
        let _ = done.send(report);
    });
    let mut before = u64::MAX;
    loop {
        match report.recv_timeout(HANGS) {
            Ok(report) => {
                thread.join().expect("a run that was reported ends");
                return report;
            }
            Err(RecvTimeoutError::Disconnected) => {
                panic!("seed {seed} panicked after {} steps", steps.load(Relaxed))
            }
            Err(RecvTimeoutError::Timeout) => {
                let now = steps.load(Relaxed);
                assert!(now != before, "seed {seed} hangs after {now} steps");
                before = now;
            }
        }
    }
}
