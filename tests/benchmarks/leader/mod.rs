//! The longest time without acknowledged writes during a leader change.
//!
//! Eight clients write continuously. The result is the longest gap of any client that began within
//! [`WINDOW`] of the leader change, over `BENCH_ROUNDS` changes (100). Later gaps have other causes, such as a slow
//! disk. The clusters in `BENCH_SUBJECTS` (an open and a closed one) take turns, so that the state of the machine
//! affects them equally.

mod disk;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use common::types::{Put, TransferLeaderRequest};
use tokio::task::JoinSet;

use super::{
    list,
    setup::{NAMESPACE, Raftnode},
};
use crate::harness::{cluster::Cluster, variable};

/// Number of clients.
pub(super) const WRITERS: usize = 8;

/// Ignore gaps that begin later.
const WINDOW: Duration = Duration::from_millis(500);

/// Time to write before the change. The clients of a closed cluster open their standby connections in it.
pub(super) const AROUND: Duration = Duration::from_millis(1200);

/// Times of the acknowledgements, by writer.
type Acknowledged = Vec<Vec<Instant>>;

/// Returns the longest gap of any writer that includes `from` or began soon afterwards.
pub(super) fn longest_gap(acknowledged: &Acknowledged, from: Instant) -> Duration {
    let gaps = acknowledged.iter().map(|moments| {
        let before = moments.partition_point(|at| *at < from);
        let gaps = moments[before.saturating_sub(1)..].windows(2);
        let soon = gaps.take_while(|pair| pair[0] < from + WINDOW);
        soon.map(|pair| pair[1] - pair[0]).max().unwrap_or(AROUND)
    });
    gaps.max().unwrap_or_default()
}

pub(super) fn print(what: &str, mut gaps: Vec<Duration>) {
    gaps.sort();
    let millis = |gap: &Duration| format!("{:.1}", gap.as_secs_f64() * 1000.0);
    let (first, last) = (gaps.first(), gaps.last());
    println!(
        "{what:<40} min {:>7} ms   median {:>7} ms   max {:>7} ms   of {}",
        first.map(millis).unwrap_or_default(),
        gaps.get(gaps.len() / 2).map(millis).unwrap_or_default(),
        last.map(millis).unwrap_or_default(),
        gaps.len()
    );
}

/// Writers in the background.
struct Writers {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<Vec<Instant>>,
}

impl Writers {
    async fn start(cluster: &Cluster) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            let client = cluster.client().await;
            let stop = Arc::clone(&stop);
            tasks.spawn(async move {
                let mut acknowledged = Vec::new();
                for number in 0_u32.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let key = format!("{writer}-{}", number % 1000);
                    let request = Put::new(NAMESPACE, key, vec![b'x'; 256]);
                    client.write(request).await.expect("no write fails");
                    acknowledged.push(Instant::now());
                }
                acknowledged
            });
        }
        tokio::time::sleep(AROUND).await;
        Self { stop, tasks }
    }

    async fn stop(self) -> Acknowledged {
        tokio::time::sleep(WINDOW).await;
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await
    }
}

/// How the leader changes.
#[derive(Clone, Copy)]
enum End {
    Killed,
    Stopped,
    HandsOver,
}

async fn changes_of_leader(what: &str, end: End) {
    let mut subjects = Vec::new();
    for name in list("BENCH_SUBJECTS", "memory memory,closed") {
        subjects.push((Raftnode::start(&name).await, name, Vec::new()));
    }
    for _ in 0..variable("BENCH_ROUNDS", 100) {
        for (subject, _, gaps) in &mut subjects {
            gaps.push(change_of_leader(&mut subject.cluster, end).await);
        }
    }
    for (_, name, gaps) in subjects {
        print(&format!("{what}, {name}"), gaps);
    }
}

async fn change_of_leader(cluster: &mut Cluster, end: End) -> Duration {
    let writers = Writers::start(cluster).await;
    let client = cluster.client().await;
    let leader = cluster.leader().await;
    let probe = disk::Probe::start();
    let from = Instant::now();
    match end {
        End::Killed => cluster.member(leader).send_kill(),
        End::Stopped => cluster.member(leader).terminate(),
        End::HandsOver => {
            let request = TransferLeaderRequest { to: None };
            client.transfer_leader(request).await.expect("transfer");
        }
    }
    let gap = longest_gap(&writers.stop().await, from);
    let sync = probe.stop();
    println!("  n{}: {gap:.1?}, slowest sync {sync:.1?}", leader + 1);
    if !matches!(end, End::HandsOver) {
        cluster.member(leader).exited().await;
        cluster.member(leader).start();
    }
    cluster.settled().await;
    gap
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark: run `make bench-failover`"]
async fn kill_of_the_leader() {
    changes_of_leader("kill -9 of the leader", End::Killed).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark: run `make bench-failover`"]
async fn stop_of_the_leader() {
    changes_of_leader("SIGTERM to the leader", End::Stopped).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark: run `make bench-failover`"]
async fn transfer_of_leadership() {
    changes_of_leader("leader transfer", End::HandsOver).await;
}
