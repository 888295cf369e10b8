//! Throughput as a ratio: against Redis, and a closed cluster against an open one.
//!
//! The speed of a shared machine changes within seconds, so the two sides take short turns.

use std::{
    net::TcpStream,
    process::{Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use super::quartiles;
use crate::harness::cluster::{Cluster, finish, free_port, wait_for};

/// The number of runs of `redis-benchmark` per load and server.
const ROUNDS: usize = 15;

/// How long one `raftctl bench` runs while the other is suspended.
const TURN: Duration = Duration::from_millis(100);

/// Returns the requests per second.
fn redis_benchmark(address: &str, load: &str) -> f64 {
    let (host, port) = address.split_once(':').expect("port");
    let arguments = format!("-h {host} -p {port} -d 256 -r 100000 --csv {load}");
    let run = finish(
        Command::new("redis-benchmark").args(arguments.split(' ')),
        None,
    );
    let text = run.text();
    let rate = text
        .lines()
        .last()
        .and_then(|line| line.split('"').nth(3)?.parse().ok());
    rate.unwrap_or_else(|| panic!("{run:?}"))
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-ratios`"]
async fn against_redis() {
    let cluster = Cluster::start(&[]).await;
    let port = free_port().to_string();
    let _redis = tokio::process::Command::new("redis-server")
        .args(["--bind", "127.0.0.1", "--port", &port, "--save", ""])
        .args(["--appendonly", "yes", "--appendfsync", "always"])
        .current_dir(cluster.directory())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("redis-server is installed");
    let redis = format!("127.0.0.1:{port}");
    wait_for("Redis listens", async || TcpStream::connect(&redis).ok()).await;
    let servers = [cluster.address(cluster.leader().await), &redis];
    // The first load also creates the keys.
    for load in [
        "-t set -c 16 -P 16 -n 100000",
        "-t set -c 64 -n 25000",
        "-t get -c 16 -P 16 -n 300000",
        "-t get -c 64 -n 50000",
    ] {
        let rounds = [(); ROUNDS].map(|()| servers.map(|server| redis_benchmark(server, load)));
        let [ours, theirs] = [0, 1].map(|side| quartiles(rounds.iter().map(|it| it[side]))[1]);
        let ratio = quartiles(rounds.iter().map(|[ours, theirs]| ours / theirs));
        println!("{load}: {ours:.0}/s, Redis {theirs:.0}/s, quartiles of the ratio {ratio:.2?}");
    }
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-ratios`"]
async fn closed_against_open() {
    let clusters = [
        Cluster::start(&[]).await,
        crate::security::closed::start(3, &[]).await,
    ];
    for connections in [64, 4] {
        for operation in ["put", "get"] {
            let arguments = format!(
                "bench {operation} --clients 64 --connections {connections} --warmup 10s --duration 40s -o plain"
            );
            let mut loads = clusters.each_ref().map(|cluster| {
                let mut command = cluster.raftctl(0).command();
                command.args(arguments.split(' ')).stdout(Stdio::piped());
                command.spawn().expect("raftctl starts")
            });
            // A load that has ended keeps its turns, so each runs for half of the time.
            let mut is_running = true;
            while std::mem::take(&mut is_running) {
                for signals in [[Signal::CONT, Signal::STOP], [Signal::STOP, Signal::CONT]] {
                    for (load, signal) in loads.iter_mut().zip(signals) {
                        if load.try_wait().expect("status").is_none() {
                            kill_process(Pid::from_child(load), signal).expect("signal");
                            is_running = true;
                        }
                    }
                    tokio::time::sleep(TURN).await;
                }
            }
            let [open, closed] = loads.map(|load| {
                let output = load.wait_with_output().expect("output");
                assert!(output.status.success(), "{output:?}");
                let text = String::from_utf8_lossy(&output.stdout);
                let rate = text
                    .split('\t')
                    .nth(2)
                    .and_then(|it| it.parse::<f64>().ok());
                2.0 * rate.expect("requests per second")
            });
            let ratio = closed / open;
            println!(
                "{operation}, {connections} connections: {closed:.0}/s, open {open:.0}/s, ratio {ratio:.2}"
            );
        }
    }
}
