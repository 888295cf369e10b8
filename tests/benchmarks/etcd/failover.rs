//! The longest pause of an etcd client's writes after the leader is killed, over `BENCH_ROUNDS` kills (15).

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use futures::future::join_all;
use tokio::time::sleep;

use super::Subject;
use crate::{
    benchmarks::{
        leader::{AROUND, WRITERS, longest_gap, print},
        list,
    },
    harness::{grpc::messages::Put, variable},
};

/// The timeout of a write. etcd drops a write that it has forwarded to a dead leader, so a longer one would slow it.
const ATTEMPT: Duration = Duration::from_millis(250);

/// Returns the longest pause of any writer. Each uses the next member after an error.
async fn kill_leader(subject: &mut Subject) -> Duration {
    let (leader, killed) = (subject.leader().await, &Cell::new(None));
    let writers = (0..WRITERS).map(|mut next| {
        let clients = [0, 1, 2].map(|index| subject.client(index).with_timeout(ATTEMPT));
        async move {
            let mut acknowledged = Vec::new();
            while killed
                .get()
                .is_none_or(|at| acknowledged.last() < Some(&(at + AROUND)))
            {
                match clients[next % 3]
                    .call(Put::new(format!("k{next}"), vec![b'x'; 256]))
                    .await
                {
                    Ok(_) => acknowledged.push(Instant::now()),
                    Err(_) => next += 1,
                }
            }
            acknowledged
        }
    });
    let writers = join_all(Vec::from_iter(writers));
    let kill = async {
        sleep(AROUND).await;
        killed.set(Some(Instant::now()));
        subject.kill(leader);
    };
    let (acknowledged, ()) = tokio::join!(writers, kill);
    subject.restart(leader).await;
    longest_gap(&acknowledged, killed.get().expect("kill"))
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-etcd`"]
async fn kill_of_the_leader() {
    let mut subjects = Vec::new();
    for name in list("BENCH_SUBJECTS", "etcd memory") {
        subjects.push((Subject::start(&name).await, name, Vec::new()));
    }
    for _ in 0..variable("BENCH_ROUNDS", 15) {
        for (subject, _, gaps) in &mut subjects {
            gaps.push(kill_leader(subject).await);
        }
    }
    println!();
    for (_, name, gaps) in subjects {
        print(&format!("kill -9 under etcd clients, {name}"), gaps);
    }
}
