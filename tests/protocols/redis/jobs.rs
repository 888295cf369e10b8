//! Real job queues lose no job when leaders are killed, when the cluster is full, or when a flush is undone.

use std::{collections::BTreeSet, process::Stdio, time::Duration};

use common::types::{Change, Consistency, DescribeNamespace, SetNamespace};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::Command,
    sync::watch,
    time::timeout,
};

use super::program;
use crate::harness::{
    cluster::{Cluster, wait_for},
    resp::{Client, command},
};

const JOBS: usize = 10_000;

const KILLS: usize = 10;

/// The time limit for the jobs between two kills.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The numbers of the jobs. A job may run twice.
#[derive(Default)]
struct Progress {
    added: BTreeSet<usize>,
    ran: BTreeSet<usize>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: needs Node.js"]
async fn bullmq_finishes_every_job_while_leaders_are_killed() {
    let mut command = Command::from(program("jobs.mjs"));
    let mut cluster = Cluster::start(&[]).await;
    command.args((0..3).map(|index| cluster.address(index)));
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = command.kill_on_drop(true).spawn().expect("program starts");
    let mut input = process.stdin.take().expect("piped input");
    let mut lines = BufReader::new(process.stdout.take().expect("piped output")).lines();
    let (sender, mut progress) = watch::channel(Progress::default());
    tokio::spawn(async move {
        while let Ok(Some(line)) = lines.next_line().await {
            let (event, number) = line.split_once(' ').expect("event and number");
            sender.send_modify(|it| {
                let numbers = if event == "added" {
                    &mut it.added
                } else {
                    &mut it.ran
                };
                numbers.insert(number.parse().expect("number"));
            });
        }
    });
    let mut reach = async |goal: usize| {
        let reached = progress.wait_for(|it| it.added.len().min(it.ran.len()) >= goal);
        let result = timeout(TIMEOUT, reached).await.map(|it| it.map(drop));
        let it = progress.borrow();
        let (added, ran) = (it.added.len(), it.ran.len());
        assert!(
            matches!(result, Ok(Ok(()))),
            "of {goal} jobs, {added} were added and {ran} ran: {result:?}"
        );
    };

    // The jobs come in parts, so each kill interrupts some.
    let part = JOBS / KILLS;
    for round in 0..KILLS {
        let leader = cluster.leader().await;
        input
            .write_all(format!("{part}\n").as_bytes())
            .await
            .expect("input");
        reach(round * part + part / 4).await;
        cluster.member(leader).kill();
        cluster.leader().await;
        cluster.member(leader).start();
        cluster.settled().await;
    }
    reach(JOBS).await;

    let mut client = Client::connect(cluster.address(cluster.leader().await));
    wait_for("the queue knows that all jobs are finished", async || {
        (client.run("ZCARD bull:jobs:completed") == JOBS.to_string()).then_some(())
    })
    .await;
    let left = client.run("EXISTS bull:jobs:wait bull:jobs:active bull:jobs:failed");
    assert_eq!(left, "0");
}

/// Runs a program that adds jobs or works them off. Returns the numbers that it prints.
async fn drain(name: &str, url: &str, mode: &str, jobs: usize) -> BTreeSet<usize> {
    let mut command = Command::from(program(name));
    command
        .args([url, mode, &jobs.to_string()])
        .stderr(Stdio::inherit());
    let process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn();
    let output = timeout(TIMEOUT, process.expect("program starts").wait_with_output()).await;
    let output = output.unwrap_or_else(|_| panic!("{name} waits for a job in {url}"));
    let output = output.expect("output");
    assert!(output.status.success(), "{name} fails in {url}: {output:?}");
    let printed = String::from_utf8_lossy(&output.stdout);
    printed
        .lines()
        .map(|line| line.parse().expect("number"))
        .collect()
}

#[tokio::test]
#[ignore = "test-all: needs Node.js, Ruby and PHP"]
async fn workers_finish_every_job_after_a_flush_and_its_undo() {
    const JOBS: usize = 50;
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    for (database, name) in (1..).zip(["drain.mjs", "drain.rb", "drain.php"]) {
        let leader = cluster.leader().await;
        let address = cluster.address(cluster.follower().await).to_owned();
        let url = format!("redis://{address}/{database}");
        drain(name, &url, "add", JOBS).await;
        let space = client.namespace(database.to_string());
        Client::connect(&address).run(&format!("SELECT {database}; FLUSHDB"));
        assert_eq!(space.count("").await, Ok(0));
        cluster.member(leader).kill();
        cluster.leader().await;
        assert_eq!(space.undo_prefix("").await.expect("undo").skipped, 0);
        assert_eq!(drain(name, &url, "work", JOBS).await, (0..JOBS).collect());
        cluster.member(leader).start();
        cluster.settled().await;
    }
}

#[tokio::test]
#[ignore = "test-all: needs Node.js, Ruby and PHP"]
async fn workers_drain_their_queues_at_a_quota_and_with_full_memory() {
    const JOBS: usize = 50;
    let programs = ["drain.mjs", "drain.rb", "drain.php"];
    let cluster = Cluster::start(&["--max-memory", "16MiB"]).await;
    let (client, address) = (
        cluster.client().await,
        cluster.address(cluster.follower().await),
    );
    let url = |database: usize| format!("redis://{address}/{database}");
    for (database, name) in (1..).zip(programs.repeat(2)) {
        drain(name, &url(database), "add", JOBS).await;
    }
    for (database, name) in (1..).zip(programs) {
        let describe = DescribeNamespace {
            name: format!("{database}"),
        };
        let space = client.read(describe, Consistency::Linearizable);
        let space = space.await.expect("namespace");
        let quota = SetNamespace {
            name: space.name,
            max_keys: Change::Set(space.keys),
            max_bytes: Change::Set(space.bytes),
            ..SetNamespace::default()
        };
        client.write(quota).await.expect("quota");
        assert_eq!(
            drain(name, &url(database), "work", JOBS).await,
            (0..JOBS).collect()
        );
    }
    let mut redis = Client::connect(address);
    let mut is_stored = |key: usize| {
        let set = command(&format!("SET {key}"))
            .arg(vec![0_u8; 500_000])
            .to_owned();
        redis.pipeline(&[set]) == ["OK"]
    };
    let mut keys = 0..100;
    for (database, name) in (4..).zip(programs) {
        assert!(!keys.all(&mut is_stored), "the memory is not full");
        assert_eq!(
            drain(name, &url(database), "work", JOBS).await,
            (0..JOBS).collect()
        );
    }
}
