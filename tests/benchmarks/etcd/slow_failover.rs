//! The time from the kill of the leader to the next write, on slow disks and networks.
//!
//! Each kill gets a new cluster. They mostly wait, so they run at the same time. `strace` delays
//! the syncs, and proxies delay the messages between the members.

use std::{
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use futures::{StreamExt, future::ready, stream::FuturesUnordered};
use tokio::{
    process::{Child, Command},
    runtime,
    time::{sleep, timeout},
};

use super::Subject;
use crate::{
    benchmarks::{leader::print, list},
    harness::grpc::messages::Put,
};

/// The time of a sync and of a round trip, in milliseconds.
const CONDITIONS: [(u64, u64); 5] = [(300, 0), (1000, 0), (0, 100), (0, 500), (1000, 500)];

/// The kills for each condition and subject.
const KILLS: usize = 7;

/// The pause between two writes. They do not wait for each other, so no timeout of a client affects the result.
const PACE: Duration = Duration::from_millis(50);

/// A longer pause counts as this long.
const LIMIT: Duration = Duration::from_secs(30);

/// Delays each sync of a process, until the result is dropped.
fn delay_syncs(process: u32, millis: u64) -> Child {
    let mut strace = Command::new("strace");
    strace
        .args(["-qq", "-f", "-e", "trace=fsync,fdatasync", "-e"])
        .arg(format!("inject=fsync,fdatasync:delay_enter={millis}ms"))
        .args(["-p", &process.to_string()])
        .stderr(Stdio::null())
        .kill_on_drop(true);
    strace.spawn().expect("strace")
}

/// Returns the time until one of these members acknowledges a write.
async fn first_write(subject: &Subject, members: &[usize]) -> Duration {
    let began = Instant::now();
    let clients = Vec::from_iter(members.iter().map(|index| subject.client(*index)));
    let pauses = (0..)
        .map(|number| PACE * number)
        .take_while(|pause| *pause < LIMIT);
    let writes = pauses
        .zip(clients.iter().cycle())
        .map(|(pause, client)| async move {
            sleep(pause).await;
            client.call(Put::new("k", "v")).await
        });
    let mut acknowledged =
        FuturesUnordered::from_iter(writes).filter(|result| ready(result.is_ok()));
    let _ = timeout(LIMIT, acknowledged.next()).await;
    began.elapsed()
}

async fn kill_leader(name: &str, sync: u64, trip: u64) -> Duration {
    let mut subject = Subject::start(&format!("{name},round-trip={trip}ms")).await;
    let slowed = subject.processes().into_iter().filter(|_| sync > 0);
    let mut tracers = Vec::from_iter(slowed.map(|process| delay_syncs(process, sync)));
    for member in [0, 1, 2, 0, 1, 2] {
        let _ = subject.client(member).call(Put::new("k", "v")).await;
        sleep(Duration::from_millis(500)).await;
    }
    for tracer in &mut tracers {
        assert!(
            matches!(tracer.try_wait(), Ok(None)),
            "strace cannot attach; run this as root"
        );
    }
    let leader = subject.leader().await;
    subject.kill(leader);
    first_write(&subject, &[(leader + 1) % 3, (leader + 2) % 3]).await
}

#[test]
#[ignore = "a benchmark: run `make bench-failover`"]
fn kill_of_the_leader() {
    println!();
    for (sync, trip) in CONDITIONS {
        for name in list("BENCH_SUBJECTS", "etcd memory") {
            let round = || {
                let runtime = runtime::Builder::new_current_thread().enable_all().build();
                runtime
                    .expect("runtime")
                    .block_on(kill_leader(&name, sync, trip))
            };
            let pauses = thread::scope(|scope| {
                let rounds = Vec::from_iter((0..KILLS).map(|_| scope.spawn(round)));
                Vec::from_iter(rounds.into_iter().map(|round| round.join().expect("round")))
            });
            print(
                &format!("sync {sync} ms, round trip {trip} ms, {name}"),
                pauses,
            );
        }
    }
}
