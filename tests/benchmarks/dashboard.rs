//! The cost of a dashboard, and its behavior with a million keys.

use std::{
    thread,
    time::{Duration, Instant},
};

use common::{
    Client,
    types::{Operation, Put, Txn},
};

use super::{list, processor_time, resident_mib, setup::Raftnode};
use crate::harness::{
    cluster::{Cluster, FAST_ELECTIONS, Kind, Screen, wait_for},
    variable,
};

/// Duration of each measurement.
const DURATION: Duration = Duration::from_secs(10);

/// Number of measurements with and without a dashboard.
const ROUNDS: usize = 3;

/// Writes per second. Far below the limit of the cluster, so that the cost appears as CPU time.
const WRITES_PER_SECOND: u32 = 1000;

/// Number of failovers.
const FAILOVERS: usize = 10;

/// Measures the CPU usage of each member in percent of a core.
fn cost(cluster: &Cluster) -> Vec<f64> {
    let times = |cluster: &Cluster| -> Vec<Duration> {
        let members = cluster.members().iter();
        members
            .map(|member| processor_time(member.process_id()))
            .collect()
    };
    let before = times(cluster);
    thread::sleep(DURATION);
    let after = times(cluster);
    let spent = after
        .iter()
        .zip(before)
        .map(|(after, before)| *after - before);
    spent
        .map(|spent| spent.as_secs_f64() * 100.0 / DURATION.as_secs_f64())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-dashboard`"]
async fn cost_of_a_dashboard() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let writer = tokio::spawn(async move {
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / WRITES_PER_SECOND);
        for number in 0_u32.. {
            ticks.tick().await;
            let key = format!("key:{:06}", number % 10_000);
            let client = client.clone();
            tokio::spawn(async move {
                let request = Put::new("figures", key, vec![b'x'; 256]);
                client.write(request).await.expect("no write fails");
            });
        }
    });
    wait_for("the writer runs", async || {
        (cluster.status(0).await?.applied > 1000).then_some(())
    })
    .await;
    let mut rows = Vec::new();
    for _ in 0..ROUNDS {
        rows.push(("without", cost(&cluster)));
        for (what, keys) in [
            ("overview", "1"),
            ("raft", "3"),
            ("browser", ":ns figures\r"),
        ] {
            let mut screen = Screen::open(&cluster.endpoints(), &[], &Kind::default());
            screen.expect("leader");
            screen.press(keys);
            let own = processor_time(screen.process());
            let began = Instant::now();
            rows.push((what, cost(&cluster)));
            let own = processor_time(screen.process()) - own;
            println!(
                "raftctl tui, {what}: {:.1} % of a core, {:.0} MiB",
                own.as_secs_f64() * 100.0 / began.elapsed().as_secs_f64(),
                resident_mib(screen.process())
            );
            screen.press("q");
            screen.finish();
        }
    }
    writer.abort();
    for what in ["without", "overview", "raft", "browser"] {
        let of: Vec<&Vec<f64>> = rows
            .iter()
            .filter(|(which, _)| *which == what)
            .map(|(_, cost)| cost)
            .collect();
        let mean =
            |member: usize| of.iter().map(|cost| cost[member]).sum::<f64>() / of.len() as f64;
        println!(
            "members, % of a core, {what:<9} n1 {:5.2}  n2 {:5.2}  n3 {:5.2}  ({WRITES_PER_SECOND} puts/s)",
            mean(0),
            mean(1),
            mean(2)
        );
    }
}

/// Half of the keys are in one folder. The others are in folders of 1,000 keys inside a second one.
fn key(number: usize, keys: usize) -> String {
    match number.checked_sub(keys / 2) {
        None => format!("shop/{:05}/{:03}", number / 1000, number % 1000),
        Some(number) => format!("user:{number:07}"),
    }
}

/// Presses keys, and prints the time until a text appears.
fn step(screen: &mut Screen, name: &str, keys: &str, text: &str) {
    let began = Instant::now();
    screen.press(keys);
    screen.expect(text);
    println!("{name:<28} {:>8.0} ms", began.elapsed().as_secs_f64() * 1e3);
}

/// Writes one key after the other until a condition holds, and prints the latencies.
async fn write_until(client: &Client, name: &str, is_done: impl Fn(Duration) -> bool) {
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || !is_done(began.elapsed()) {
        for _ in 0..100 {
            let sent = Instant::now();
            client
                .write(Put::new("other", "k", "v"))
                .await
                .expect("put");
            times.push(sent.elapsed().as_secs_f64() * 1e3);
        }
    }
    times.sort_by(f64::total_cmp);
    let [median, p99] = [50, 99].map(|percent| times[times.len() * percent / 100]);
    let seconds = began.elapsed().as_secs_f64();
    println!("{name:<28} {seconds:>8.1} s   other puts: median {median:.2} ms, p99 {p99:.2} ms");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-dashboard`"]
async fn a_million_keys() {
    let keys = variable("BENCH_KEYS", 1_000_000);
    for setup in list("BENCH_SUBJECTS", "memory rocksdb") {
        println!("\n{setup}, {keys} keys");
        browse(&Raftnode::start(&setup).await.cluster, keys).await;
    }
}

async fn browse(cluster: &Cluster, keys: usize) {
    let client = cluster.client().await;
    for first in (0..keys).step_by(1000) {
        let put = |number| {
            Operation::Put(Put::new(
                "figures",
                key(number, keys),
                format!("{number:x<100}"),
            ))
        };
        let then = (first..first + 1000).map(put).collect();
        client
            .write(Txn {
                then,
                ..Txn::default()
            })
            .await
            .expect("transaction");
    }
    cluster.settled().await;
    let mut screen = Screen::open(&cluster.endpoints(), &[], &Kind::default());
    screen.expect("leader");
    let last = key(keys - 1, keys);
    step(&mut screen, "first page", ":ns figures\r", "▌shop/ ");
    step(&mut screen, "a folder of folders", "\r", "▌shop/00000/ ");
    step(&mut screen, "a small folder", "\r", "▌shop/00000/000");
    step(&mut screen, "two folders up", "\x1b[D\x1b[D", "▌shop/ ");
    step(&mut screen, "a large folder", "j\r", "▌user:0000000");
    step(&mut screen, "its last page", "G", &last);
    step(&mut screen, "its first page", "g", "▌user:0000000");
    // Page Down repeats, as if it were held: it does nothing while the next page is on its way.
    wait_for("the cursor has passed many pages", async || {
        screen.press("\x1b[6~");
        screen.text().contains("▌user:0004").then_some(())
    })
    .await;
    step(&mut screen, "one folder up", "\x1b[D", "▌user: ");
    screen.wait("the counts", |screen| !screen.text().contains("▸ …"));

    write_until(&client, "no search", |time| time >= DURATION / 2).await;
    // Each search ends with the last key.
    for (name, typed) in [
        ("search in keys", format!("f{last}\r")),
        ("search in values", format!("f\x15\rF{}x\r", keys - 1)),
        ("sort by last change", "F\x15\rsss".to_owned()),
    ] {
        screen.press(&typed);
        screen.expect("Esc cancels");
        step(&mut screen, "a key press", ":qqq", ":qqq");
        screen.press("\x7f\x7f\x7f\x7f");
        let found = format!("▌{}", &last[..last.len() - 3]);
        write_until(&client, name, |_| screen.text().contains(&found)).await;
    }
    println!(
        "the dashboard takes {:.0} MiB",
        resident_mib(screen.process())
    );
    screen.press("q");
    screen.finish();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-dashboard`"]
async fn time_until_a_failover_appears() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    let mut screen = Screen::open(&cluster.endpoints(), &[], &Kind::default());
    let mut seen = Vec::new();
    for _ in 0..FAILOVERS {
        cluster.settled().await;
        let leader = cluster.leader().await;
        let name = |index: usize| format!("leader ★ n{}", index + 1);
        let (before, others) = (
            name(leader),
            [name((leader + 1) % 3), name((leader + 2) % 3)],
        );
        screen.expect("3 of 3 up");
        screen.wait(&before, |screen| screen.header().contains(&before));
        let began = Instant::now();
        cluster.member(leader).kill();
        screen.wait("another leader", |screen| {
            others.iter().any(|name| screen.header().contains(name))
        });
        seen.push(began.elapsed());
        cluster.member(leader).start();
    }
    seen.sort();
    println!(
        "the new leader appears after kill -9: median {:.0} ms, max {:.0} ms of {FAILOVERS}",
        seen[seen.len() / 2].as_secs_f64() * 1e3,
        seen[seen.len() - 1].as_secs_f64() * 1e3,
    );
    screen.press("q");
    screen.finish();
}
