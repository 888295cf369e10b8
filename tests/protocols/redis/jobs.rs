//! Real job queues lose no job when leaders are killed, when the cluster is full, or when a flush is undone.

use std::{collections::BTreeSet, process::Stdio, time::Duration};

use common::types::{Change, Consistency, DescribeNamespace, SetNamespace};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, Command},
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
    /// Whether the producer has added its last job.
    has_stopped: bool,
}

/// Starts a program that prints a line for each job that it adds or runs. Returns its input, and its progress.
fn follow(mut command: Command) -> (Child, ChildStdin, watch::Receiver<Progress>) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = command.kill_on_drop(true).spawn().expect("program starts");
    let input = process.stdin.take().expect("piped input");
    let mut lines = BufReader::new(process.stdout.take().expect("piped output")).lines();

    let (sender, progress) = watch::channel(Progress::default());
    tokio::spawn(async move {
        while let Ok(Some(line)) = lines.next_line().await {
            let (event, number) = line.split_once(' ').expect("event and number");
            let number = number.parse().expect("number");
            sender.send_modify(|progress| match event {
                "added" => drop(progress.added.insert(number)),
                "ran" => drop(progress.ran.insert(number)),
                _ => progress.has_stopped = true,
            });
        }
    });
    (process, input, progress)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-clients: needs Node.js"]
async fn bullmq_finishes_every_job_while_leaders_are_killed() {
    let mut command = Command::from(program("jobs.mjs"));
    let mut cluster = Cluster::start(&[]).await;
    command.args((0..3).map(|index| cluster.address(index)));
    let (_process, mut input, mut progress) = follow(command);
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
#[ignore = "test-clients: needs Node.js, Ruby and PHP"]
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

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-clients: needs Node.js and Ruby"]
async fn the_steps_of_the_guide_bring_a_flushed_backlog_back_while_the_queue_runs() {
    const BACKLOG: usize = 300;
    let cluster = Cluster::start(&[]).await;
    let (raftctl, address) = (cluster.raftctl(0), cluster.address(0));

    for (space, name, queue) in [
        ("1", "running.mjs", "bull:jobs:wait"),
        ("2", "running.rb", "queue:default"),
    ] {
        let mut command = Command::from(program(name));
        command.args([format!("redis://{address}/{space}"), BACKLOG.to_string()]);
        let (_process, mut input, mut progress) = follow(command);
        let mut until = async |what: &str, has_happened: fn(&Progress) -> bool| {
            let waited = timeout(TIMEOUT, progress.wait_for(has_happened)).await;
            assert!(matches!(waited, Ok(Ok(_))), "{name} waits until {what}");
        };

        until("the backlog is added", |jobs| jobs.added.len() == BACKLOG).await;
        Client::connect(address).run(&format!("SELECT {space}; FLUSHDB"));
        input.write_all(b"\n").await.expect("input");
        until("new jobs run", |jobs| jobs.ran.len() >= 20).await;

        // Returns the arguments of the command that a note or a warning ends with.
        let printed = |said: &str, subcommand: &str| {
            let line = said
                .lines()
                .rev()
                .find(|line| line.contains(&format!(" {subcommand} {space} ")))?;
            let words = line.split(' ').skip_while(|word| *word != subcommand);
            Some(Vec::from_iter(words.map(str::to_owned)))
        };
        let run = |arguments: &[String], more: &[&str]| {
            let arguments = arguments
                .iter()
                .map(String::as_str)
                .chain(more.iter().copied());
            let result = raftctl.run(&Vec::from_iter(arguments));
            assert_eq!(result.code, 0, "{result:?}");
            result.stderr
        };

        // Find the flush, raise the counter, wait for the new jobs that have the ids of old ones, and undo.
        let found = run(&[], &["undo", space, queue, "--merge", "--dry-run"]);
        let undo = printed(&found, "undo").expect(&found);
        if let Some(raise) = printed(&run(&undo, &["--dry-run"]), "incr") {
            run(&raise, &[]);
        }
        let is_job = |line: &str| {
            line.split("bull:jobs:")
                .nth(1)
                .is_some_and(|id| id.starts_with(char::is_numeric))
        };
        wait_for("the dry run skips no job", async || {
            let said = run(&undo, &["--dry-run"]);
            (!said
                .lines()
                .any(|line| line.contains("is skipped") && is_job(line)))
            .then_some(())
        })
        .await;
        run(&undo, &["--yes"]);

        until("the backlog has run", |jobs| {
            jobs.ran.range(..BACKLOG).count() == BACKLOG
        })
        .await;
        input.write_all(b"\n").await.expect("input");
        until("all jobs have run", |jobs| {
            jobs.has_stopped && jobs.ran == jobs.added
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "test-clients: needs Node.js, Ruby and PHP"]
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
