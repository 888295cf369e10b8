//! Commands for members, status and benchmarks.

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};

use common::{transport::LATEST_PROTOCOL, types::MemberStatus};

use super::{put, single};
use crate::harness::cluster::{Cluster, Raftctl, finish, wait_for};

const VERSION: &str = env!("CARGO_PKG_VERSION");

async fn status_of(cluster: &Cluster, index: usize) -> MemberStatus {
    cluster.status(index).await.expect("status")
}

#[tokio::test]
async fn status_commands_with_a_single_member() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "k", "v").await;
    let status = status_of(&cluster, 0).await;
    let address = cluster.address(0);
    let (id, term) = (&status.cluster_id, status.term);
    let index = status.applied;
    assert!(index < 1000 && term < 10, "{status:?}");
    assert_eq!(
        (status.last_log, status.commit),
        (index, index),
        "there are no alarms"
    );
    let shown = raftctl.run(&["status"]);
    assert_eq!((shown.code, shown.stderr.as_str()), (0, ""));
    let text = shown.text();
    let lines: Vec<&str> = text.lines().collect();
    let short = &id[..8];
    assert_eq!(
        lines[0],
        format!("cluster {short}  leader ★ n1  term {term}  commit {index}  quorum 1/1  healthy")
    );
    let begins = "  NAME  ID  ROLE    TERM  APPLIED  LAG  STORE   VERSION  ADDRESS ";
    assert!(lines[2].starts_with(begins), "{text}");
    let begins =
        format!("★ n1     1  leader  {term:>4}  {index:>7}    0  memory  {VERSION}    {address}  ");
    assert!(
        lines[3].starts_with(&begins) && lines[3].ends_with("  ok"),
        "{text}"
    );
    let plain = raftctl.run(&["status", "-o", "plain"]).text();
    assert!(
        plain.starts_with(&format!(
            "n1\t1\tvoter\tok\t-\tleader\t{term}\t{index}\t{index}\t{index}\t0\tmemory\t{VERSION}\t\
             {address}\t"
        )),
        "{plain}"
    );
    let object = &raftctl.run(&["status", "-o", "json"]).objects()[0];
    assert_eq!(object["cluster_id"], **id);
    assert_eq!(object["health"], "healthy");
    assert_eq!(object["quorum"]["ok"], true);
    let member = &object["members"][0];
    assert_eq!(member["role"], "leader");
    assert_eq!(member["applied"], index.to_string());
    assert_eq!(member["durable"], true);
    assert_eq!(member["version"], VERSION);
    raftctl.run(&["health"]).prints(format!(
        "healthy: leader n1, term {term}, 1 of 1 members up\n"
    ));
    raftctl
        .run(&["health", "-o", "plain"])
        .prints("healthy\t-\n");
    let peer = cluster.members()[0].peer();
    raftctl.run(&["members", "ls"]).prints(format!(
        "NAME  ID  KIND   ADDRESS          PEER ADDRESS     ROLE    LAG  VERSION  HEALTH\n\
         n1     1  voter  {address}  {peer}  leader    0  {VERSION}    ok\n"
    ));
    raftctl
        .run(&["members", "ls", "-o", "plain"])
        .prints(format!(
            "n1\t1\tvoter\t{address}\t{peer}\tleader\t0\t{VERSION}\tok\t-\t-\n"
        ));
    raftctl.run(&["leader", "show"]).prints(format!(
        "leader   n1\nid       1\naddress  {address}\nterm     {term}\n"
    ));
    raftctl
        .run(&["leader", "show", "-o", "plain"])
        .prints(format!("n1\t1\t{address}\t{term}\n"));
}

#[tokio::test]
async fn every_member_reports_the_whole_cluster() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let name = format!("n{}", leader + 1);
    let term = status_of(&cluster, leader).await.term;
    for index in 0..3 {
        let raftctl = cluster.raftctl(index);
        let text = raftctl.run(&["status", "-o", "plain"]).text();
        let rows: Vec<Vec<&str>> = text
            .lines()
            .map(|line| line.split('\t').collect())
            .collect();
        assert_eq!(rows.len(), 3, "{text}");
        for (number, row) in rows.iter().enumerate() {
            let role = if number == leader {
                "leader"
            } else {
                "follower"
            };
            assert_eq!(row[0], format!("n{}", number + 1));
            assert_eq!(row[2..6], ["voter", "ok", "-", role]);
        }
        raftctl.run(&["health"]).prints(format!(
            "healthy: leader {name}, term {term}, 3 of 3 members up\n"
        ));
        let text = raftctl.run(&["leader", "show", "-o", "plain"]).text();
        let expected = format!(
            "{name}\t{}\t{}\t{term}\n",
            leader + 1,
            cluster.address(leader)
        );
        assert_eq!(text, expected);
    }
    // An unreachable member has a row, too, and the health is degraded.
    let down = cluster.follower().await;
    cluster.member(down).kill();
    let raftctl = cluster.raftctl(leader);
    let text = raftctl.run(&["status", "-o", "plain"]).text();
    let row = text.lines().nth(down).expect("its row");
    let expected = format!(
        "n{0}\t{0}\tvoter\tunreachable\tConnection refused\t-\t-\t-",
        down + 1
    );
    assert!(row.starts_with(&expected), "{row}");
    let health = raftctl.run(&["health"]);
    assert_eq!((health.code, health.stderr.as_str()), (1, ""));
    let begins = format!(
        "degraded: leader {name}, term {term}, 2 of 3 voters up, tolerates 0 failures\n\
         problem: n{} unreachable (Connection refused",
        down + 1
    );
    assert!(health.text().starts_with(&begins), "{}", health.text());
    let helps = format!("`raftctl members invite --replace n{}`\n", down + 1);
    assert!(health.text().ends_with(&helps), "{}", health.text());
}

#[tokio::test]
async fn a_watched_status_is_json_lines_and_survives_an_outage() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let mut watching = cluster
        .raftctl(leader)
        .command()
        .args(["status", "--watch", "--interval", "100ms", "-o", "json"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("raftctl starts");
    let mut lines = BufReader::new(watching.stdout.take().expect("pipe")).lines();
    let mut until = |what: &str, wanted: &dyn Fn(&serde_json::Value) -> bool| {
        for line in &mut lines {
            let line = line.expect("line");
            let object = serde_json::from_str(&line).expect("JSON object");
            if wanted(&object) {
                return;
            }
        }
        panic!("the watch ended before {what}");
    };
    until("all are well", &|seen| seen["health"] == "healthy");
    // Even the only endpoint may be down.
    cluster.member(leader).kill();
    let name = format!("n{}", leader + 1);
    until("another one leads", &|seen| {
        let now = seen["leader"]["name"].as_str();
        seen["quorum"]["ok"] == true && now.is_some_and(|now| now != name)
    });
    watching.kill().expect("signal is sent");
    watching.wait().expect("exit status");
}

#[test]
fn version_and_completion_work_without_a_cluster() {
    let raftctl = Raftctl::new("127.0.0.1:1");
    raftctl
        .run(&["version"])
        .prints(format!("raftctl {VERSION}\n"));
    raftctl
        .run(&["--version"])
        .prints(format!("raftctl {VERSION}\n"));
    raftctl
        .run(&["version", "-o", "plain"])
        .prints(format!("{VERSION}\n"));
    raftctl.run(&["version", "-o", "json"]).prints(format!(
        "{{\"program\":\"raftctl\",\"version\":\"{VERSION}\",\"protocol\":{LATEST_PROTOCOL}}}\n"
    ));
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let run = raftctl.run(&["completion", shell]);
        assert_eq!((run.code, run.stderr.as_str()), (0, ""), "{shell}");
        assert!(run.text().contains("RAFTCTL_COMPLETE"), "{shell}");
    }
    // Bash must accept its completion script.
    let script = raftctl.run(&["completion", "bash"]).stdout;
    let mut bash = std::process::Command::new("bash");
    bash.arg("-n").stdin(std::process::Stdio::piped());
    finish(&mut bash, Some(&script)).prints("");
}

#[tokio::test]
async fn bench_prints_throughput_and_percentiles() {
    let cluster = Cluster::start(&[]).await;
    let raftctl = cluster.raftctl(0);
    for work in ["put", "get", "mixed"] {
        // A stall may outlast the measurement, which then has no percentiles.
        let bench = async |options: &str, percentile: &str| {
            let line =
                format!("bench {work} --keys 1000 --warmup 100ms --duration 500ms {options}");
            wait_for("a measurement with percentiles", async || {
                let run = raftctl.run(&line.split(' ').collect::<Vec<_>>());
                (run.code != 0 || run.text().contains(percentile)).then_some(run)
            })
            .await
        };
        let run = bench("--clients 8 --connections 2 -o json", "p50").await;
        assert_eq!(
            (run.code, run.stderr.as_str()),
            (0, ""),
            "{work}: {}",
            run.text()
        );
        let text = run.text();
        for word in ["p50", "p99", "p999"] {
            assert!(text.contains(word), "{work}: {word} is not in {text}");
        }
        let run = bench("--clients 2", " P99").await;
        assert_eq!(run.code, 0, "{work}: {}", run.stderr);
        assert!(run.text().contains(" P99"), "{work}: {}", run.text());
    }
    cluster.settled().await;
}

#[tokio::test]
async fn bench_fills_and_watches_the_requested_keys() {
    let cluster = Cluster::single(&["--fsync", "never"]).await;
    let raftctl = cluster.raftctl(0);
    let run = |line: &str| {
        let words: Vec<&str> = line.split(' ').chain(["-o", "json"]).collect();
        raftctl.run(&words).objects().remove(0)
    };
    let bench = |line: &str| {
        run(&format!(
            "bench {line} --keys 1 --warmup 0s --duration 300ms"
        ))
    };
    let version = || run("get bench k00000000000")["version"].take();

    // The number of keys is right, but the key to read is missing.
    run("put bench k00000000007 v");
    // A stall may outlast a measurement, which then counts nothing.
    let unfilled = wait_for("a measured read", async || {
        Some(bench("get --fill never")).filter(|it| it["operations"].as_u64() > Some(0))
    })
    .await;
    assert_eq!(unfilled["missing"], unfilled["operations"]);
    for (fill, writes) in [("auto", 1), ("auto", 1), ("always", 2)] {
        assert_eq!(bench(&format!("get --fill {fill}"))["missing"], 0);
        assert_eq!(version(), writes, "{fill}");
    }

    let events = |keys| {
        let report = bench(&format!("put --watchers 1 --watch {keys}"));
        let mut lines = report["results"].as_array()?.iter();
        lines.find(|line| line["operation"] == "watch")?["count"].as_u64()
    };
    assert_eq!(events("other"), Some(0));
    wait_for("a measured event", async || {
        events("same").filter(|count| *count > 0)
    })
    .await;
}
