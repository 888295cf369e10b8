//! The latency of clients that pause between their requests: if the members are apart, and during snapshots.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use futures::future::join_all;
use tokio::time::sleep;

use super::{SUBJECTS, Subject};
use crate::{
    benchmarks::{
        await_idle,
        large::{Values, ascending_key, import},
        list, quartiles,
        setup::{Raftnode, is_etcd},
    },
    harness::{
        grpc::{
            Grpc,
            messages::{Put, Range},
        },
        variable,
    },
};

const TURN: Duration = Duration::from_secs(1);

/// Returns the milliseconds of each request until `work` ends. A client pauses for a random time of up to `pause`.
async fn measure(
    client: &Grpc,
    is_put: bool,
    clients: usize,
    pause: Duration,
    work: impl Future,
) -> Vec<f64> {
    let is_over = Cell::new(false);
    let send = async |_| {
        let mut times = Vec::new();
        while !is_over.get() {
            sleep(pause.mul_f64(rand::random())).await;
            let (key, sent) = (format!("k{}", rand::random::<u8>()), Instant::now());
            match is_put {
                true => drop(
                    client
                        .call(Put::new(key, vec![b'x'; 256]))
                        .await
                        .expect("put"),
                ),
                false => drop(client.call(Range::key(key)).await.expect("get")),
            }
            times.push(sent.elapsed().as_secs_f64() * 1000.0);
        }
        times
    };
    let work = async {
        work.await;
        is_over.set(true);
    };
    tokio::join!(join_all((0..clients).map(send)), work)
        .0
        .concat()
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-etcd`"]
async fn members_that_are_apart() {
    let names = list("BENCH_SUBJECTS", SUBJECTS);
    println!("\n| delay | request | clients | {} |", names.join(" | "));
    println!("|{}", " --- |".repeat(3 + names.len()));
    for millis in [2, 10] {
        let (trip, mut subjects) = (Duration::from_millis(millis), Vec::new());
        for name in &names {
            let subject = Subject::start(&format!("{name},round-trip={millis}ms")).await;
            subjects.push((subject.client(subject.leader().await), subject));
        }
        for (request, clients) in [("put", 1), ("put", 8), ("put", 32), ("get", 8)] {
            let mut times = vec![Vec::new(); subjects.len()];
            for _ in 0..variable("BENCH_ROUNDS", 3) {
                for ((client, _), times) in subjects.iter().zip(&mut times) {
                    times.extend(
                        measure(client, request == "put", clients, 2 * trip, sleep(TURN)).await,
                    );
                }
            }
            let median = |it: Vec<f64>| format!(" {:.1} ms |", quartiles(it.into_iter())[1]);
            let medians = String::from_iter(times.into_iter().map(median));
            println!("| {millis} ms | {request} | {clients} |{medians}");
        }
    }
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-etcd`"]
async fn slowest_put_during_snapshots() {
    const PAUSE: Duration = Duration::from_millis(10);
    const PATIENCE: Duration = Duration::from_secs(600);
    /// The log is deleted after the snapshot, and the machine may free its pages later still.
    const AFTERMATH: Duration = Duration::from_secs(3);

    println!("\n| store | snapshots take | slowest put | in as much time without |");
    println!("|{}", " --- |".repeat(4));
    for name in list("BENCH_SUBJECTS", SUBJECTS)
        .iter()
        .filter(|it| !is_etcd(it))
    {
        let subject = Raftnode::start(&format!("{name},etcd")).await;
        let keys = variable("BENCH_KEYS", 1_000_000);
        import(&subject, keys, ascending_key, &Values::parse("random:256"));
        let cluster = &subject.cluster;
        let processes = Vec::from_iter(cluster.members().iter().map(|it| it.process_id()));
        let (client, admin) = (cluster.grpc(cluster.leader().await), cluster.client().await);
        let namespace = admin.namespace("default");
        let snapshot = async |index| {
            sleep(2 * PAUSE).await;
            admin
                .trigger_snapshot_of(cluster.address(index), PATIENCE)
                .await
                .expect("snapshot");
        };
        for _ in 0..variable("BENCH_ROUNDS", 5) {
            // A snapshot is due when the log is as large as the data, and deleting that log is part of its cost.
            for _ in 0..keys / 1000 {
                let put = namespace.put("filler", vec![b'x'; 256_000]);
                put.await.expect("put");
            }
            await_idle(&processes).await;
            let (began, mut time) = (Instant::now(), Duration::ZERO);
            let work = async {
                join_all([0, 1, 2].map(snapshot)).await;
                time = began.elapsed();
                sleep(AFTERMATH).await;
            };
            let during = measure(&client, true, 8, PAUSE, work).await;
            let without = measure(&client, true, 8, PAUSE, sleep(began.elapsed())).await;
            let [during, without] = [during, without].map(|it| it.into_iter().fold(0.0, f64::max));
            println!("| {name} | {time:.1?} | {during:.0} ms | {without:.0} ms |");
        }
    }
}
