//! Clients that are configured for Redis Sentinel, with the members as sentinels.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
};

use common::types::Consistency;

use super::program;
use crate::harness::{
    cluster::{Cluster, contents, wait_for},
    resp::Client,
};

/// Acknowledged writes of each client between two faults.
const WRITES: u64 = 20;

/// A program that stores numbers, until it is dropped.
struct Writer {
    name: &'static str,
    process: Child,
    /// The number of acknowledged writes.
    acknowledged: Arc<AtomicU64>,
}

impl Writer {
    fn start(cluster: &Cluster, name: &'static str, file: &str) -> Self {
        let mut process = program(file)
            .args((0..3).map(|index| cluster.address(index)))
            .stdout(Stdio::piped())
            .spawn()
            .expect("program starts");
        let acknowledged = Arc::new(AtomicU64::new(0));
        let (output, counted) = (process.stdout.take(), Arc::clone(&acknowledged));
        let lines = BufReader::new(output.expect("piped output")).lines();
        thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let number: u64 = line.parse().expect("number");
                counted.store(number + 1, Ordering::Relaxed);
            }
        });
        Self {
            name,
            process,
            acknowledged,
        }
    }

    fn count(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // It may have ended with an error.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Waits until each client has written more. An error ends its program.
async fn more_writes(writers: &mut [Writer]) {
    let goals: Vec<_> = writers
        .iter()
        .map(|writer| writer.count() + WRITES)
        .collect();
    for (writer, goal) in writers.iter_mut().zip(goals) {
        wait_for("more writes", async || {
            let ended = writer.process.try_wait().expect("status");
            assert!(ended.is_none(), "{} failed: {ended:?}", writer.name);
            (writer.count() >= goal).then_some(())
        })
        .await;
    }
}

/// Stops one member and kills the others. So each client loses its member, and a leader is killed.
#[tokio::test]
#[ignore = "test-all: needs Python and Node.js"]
async fn clients_with_sentinels_survive_lost_members() {
    let mut cluster = Cluster::start(&[]).await;
    let mut writers = [
        ("redis-py", "sentinel.py"),
        ("ioredis", "sentinel_ioredis.mjs"),
        ("node-redis", "sentinel_node_redis.mjs"),
    ]
    .map(|(name, file)| Writer::start(&cluster, name, file));
    for index in 0..3 {
        more_writes(&mut writers).await;
        if index == 0 {
            cluster.member(index).terminate();
            cluster.member(index).exited().await;
        } else {
            cluster.member(index).kill();
        }
        more_writes(&mut writers).await;
        cluster.member(index).start();
        cluster.settled().await;
    }
    let acknowledged = writers.map(|writer| (writer.name, writer.count()));
    let direct = cluster.direct(0).await;
    let found = contents(&direct, "default", Consistency::Linearizable).await;
    for (name, count) in acknowledged {
        for number in 0..count {
            let value = found.get(format!("{name} {number}").as_bytes());
            let number = number.to_string();
            assert_eq!(value, Some(&number.into()), "{name}");
        }
    }
}

#[tokio::test]
async fn the_other_members_announce_that_a_master_hangs() {
    let mut cluster = Cluster::start(&[]).await;
    let hung = cluster.leader().await;
    let mut subscribers =
        [(1, "SUBSCRIBE +switch-master"), (2, "PSUBSCRIBE *")].map(|(distance, subscribe)| {
            let mut client = Client::connect(cluster.address((hung + distance) % 3));
            client.run(&format!(
                "SENTINEL get-master-addr-by-name shop; {subscribe}"
            ));
            client
        });
    cluster.member(hung).pause();
    let heard = subscribers
        .each_mut()
        .map(|client| [(); 3].map(|()| client.receive()));
    let [old, new] = [hung, cluster.leader().await].map(|it| cluster.address(it).replace(':', " "));
    let expected = ["message", "pmessage *"].map(|kind| {
        ["raftnode", "mymaster", "shop"]
            .map(|name| format!("[{kind} +switch-master {name} {old} {new}]"))
    });
    assert_eq!(heard, expected);
}
