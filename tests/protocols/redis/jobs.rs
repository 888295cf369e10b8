//! A real job queue loses no job when leaders are killed.

use std::{collections::BTreeSet, process::Stdio, time::Duration};

use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::Command,
    sync::watch,
    time::timeout,
};

use super::program;
use crate::harness::{
    cluster::{Cluster, wait_for},
    resp::Client,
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
