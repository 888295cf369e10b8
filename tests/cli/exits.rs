//! Exit codes and error messages. The script `exits` has the simpler cases.

use std::thread;

use common::ErrorCode;

use super::single;
use crate::harness::cluster::{Cluster, FAST_ELECTIONS, Raftctl, wait_for};

#[tokio::test]
async fn without_a_majority_only_stale_reads_succeed() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    cluster
        .direct(0)
        .await
        .put("default", "k", "v")
        .await
        .expect("put");
    cluster.settled().await;
    let last = cluster.leader().await;
    for index in (0..3).filter(|index| *index != last) {
        cluster.member(index).kill();
    }
    wait_for("health sees that the majority is gone", async || {
        (cluster.raftctl(last).run(&["health"]).code == 6).then_some(())
    })
    .await;
    let raftctl = cluster.raftctl(last);
    raftctl
        .run(&["get", "default", "k", "--consistency", "stale"])
        .prints("v");
    let hint = "hint: a majority of the voters must be up and reach each other; see `raftctl \
                status`\n";
    // Each waits for its timeout, so they run at the same time.
    let [runs @ .., (_, as_json)] = thread::scope(|scope| {
        let raftctl = &raftctl;
        [
            &["get", "default", "k"][..],
            &["count", "default"],
            &["ls", "default"],
            &["get", "default", "k", "-o", "json"],
        ]
        .map(|arguments| {
            let timed = [&["--timeout", "2s"], arguments].concat();
            scope.spawn(move || (arguments, raftctl.run(&timed)))
        })
        .map(|running| running.join().expect("raftctl runs"))
    });
    for (arguments, run) in runs {
        assert_eq!(run.code, 6, "{arguments:?}: {}", run.stderr);
        assert_eq!(run.text(), "", "{arguments:?}");
        assert!(
            run.stderr.starts_with("error: no leader: "),
            "{}",
            run.stderr
        );
        assert!(run.stderr.ends_with(hint), "{}", run.stderr);
    }
    let object: serde_json::Value = serde_json::from_str(&as_json.stderr).expect("JSON object");
    assert_eq!(object["code"], ErrorCode::NoLeader.as_str());
    assert_eq!(object["retryable"], true);
    let health = raftctl.run(&["health"]);
    assert_eq!((health.code, health.stderr.as_str()), (6, ""));
    let begins = "no quorum: writes fail\noutage: 1 of 3 voters up, 2 needed; ";
    assert!(health.text().starts_with(begins), "{}", health.text());
    let status = raftctl.run(&["status"]);
    assert_eq!((status.code, status.stderr.as_str()), (0, ""));
    assert_eq!(raftctl.run(&["status", "--exit-code"]).code, 6);
    assert!(
        status.text().contains("quorum 1/3 LOST  no quorum\n"),
        "{}",
        status.text()
    );
    assert_eq!(raftctl.run(&["leader", "show"]).code, 6);
    // A member that no longer leads rejects a put, and never applies it.
    wait_for("the leader steps down", async || {
        cluster.status(last).await?.leader.is_none().then_some(())
    })
    .await;
    let put = raftctl.run(&["--timeout", "2s", "put", "default", "lost", "v"]);
    assert_eq!(put.code, 6, "{}", put.stderr);
    cluster.start_all();
    cluster.settled().await;
    assert_eq!(raftctl.run(&["get", "default", "lost"]).code, 3);
}

#[tokio::test]
async fn an_unknown_outcome_is_exit_code_7() {
    let mut cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let followers: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    for index in &followers {
        cluster.member(*index).pause();
    }
    // The write is in the leader's log, and may still commit.
    let run = cluster
        .raftctl(leader)
        .run(&["--timeout", "1s", "put", "default", "k", "v"]);
    assert_eq!((run.code, run.text().as_str()), (7, ""), "{}", run.stderr);
    assert!(run.stderr.contains("outcome unknown"), "{}", run.stderr);
    cluster.member(leader).kill();
    // A paused member would delay the search for a leader until the timeout.
    cluster.member(followers[1]).kill();
    cluster.member(followers[0]).resume();
    wait_for("the survivor knows no leader", async || {
        let status = cluster.status(followers[0]).await?;
        status.leader.is_none().then_some(())
    })
    .await;
    let run = cluster
        .raftctl(followers[0])
        .run(&["--timeout", "2s", "put", "default", "k", "v"]);
    assert_eq!((run.code, run.text().as_str()), (6, ""), "{}", run.stderr);
    assert!(run.stderr.starts_with("error: no leader"), "{}", run.stderr);
}

#[test]
fn invalid_arguments_are_exit_code_2() {
    let raftctl = Raftctl::new("127.0.0.1:1");
    for arguments in [
        &["nonsense"][..],
        &["get"],
        &["get", "default"],
        &["get", "default", "k", "--hex", "--base64"],
        &["put", "default", "k", "v", "--file", "f"],
        &["del", "default"],
        &["del", "default", "k", "--prefix", "p"],
        &["ls", "default", "--limit", "0"],
        &["--timeout", "soon", "status"],
        &["--timeout", "0s", "status"],
        &["-o", "yaml", "status"],
        &["-e", "http://127.0.0.1:1/v1", "status"],
        &["completion", "no-such-shell"],
        &["bloom"],
        &["-q", "-v", "status"],
    ] {
        let run = raftctl.run(arguments);
        assert_eq!((run.code, run.text().as_str()), (2, ""), "{arguments:?}");
        assert!(!run.stderr.is_empty(), "{arguments:?}");
    }
    let run = raftctl.run(&["get", "default", "-o", "json"]);
    assert_eq!((run.code, run.text().as_str()), (2, ""));
    let object: serde_json::Value = serde_json::from_str(&run.stderr).expect("JSON object");
    assert_eq!(
        (&object["code"], &object["retryable"]),
        (&"usage".into(), &false.into())
    );
    assert_eq!(raftctl.run::<&str>(&[]).code, 2);
}

#[test]
fn the_help_lists_only_existing_commands() {
    let raftctl = Raftctl::new("127.0.0.1:1");
    let help = raftctl.run(&["help", "commands"]);
    assert_eq!((help.code, help.stderr.as_str()), (0, ""));
    for command in [
        "put",
        "get",
        "del",
        "ls",
        "count",
        "touch",
        "incr",
        "edit",
        "txn",
        "lease",
        "ns",
        "status",
        "health",
        "members",
        "user",
        "role",
        "token",
        "login",
        "context",
        "leader",
        "snapshot",
        "bench",
        "tui",
        "completion",
        "version",
    ] {
        let listed = format!("\n  {command} ");
        assert!(
            help.text().contains(&listed),
            "{command} is not in the help"
        );
    }
    for command in ["audit", "man"] {
        let listed = format!("\n  {command} ");
        assert!(!help.text().contains(&listed), "{command} is in the help");
        // `man` is for packages, and needs a directory.
        assert_eq!(raftctl.run(&[command]).code, 2, "{command}");
    }
}

#[tokio::test]
async fn a_closed_pipe_ends_the_command_without_an_error() {
    let (_cluster, raftctl, direct) = single().await;
    for number in 0..40_u8 {
        direct
            .put("default", vec![number], vec![b'v'; 100_000])
            .await
            .expect("put");
    }
    let mut child = raftctl
        .command()
        .args(["ls", "default"])
        .stdin(std::process::Stdio::null())
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .expect("raftctl starts");
    // Four megabytes do not fit into the pipe, so a write must fail.
    drop(child.stdout.take());
    let output = child.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
}
