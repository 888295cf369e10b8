//! Several nodes on one machine, started with the commands and options that the programs print.

use std::{
    net::{Ipv4Addr, TcpListener},
    path::Path,
    process,
};

use super::printed::{Running, addresses, after, paste, shell};
use crate::harness::cluster::{Cluster, finish, wait_for};

/// Returns a loopback address that only one test uses. So the default ports are free there, and those after them.
fn own_host(test: u8) -> Ipv4Addr {
    let [.., high, low] = process::id().to_be_bytes();
    Ipv4Addr::new(127, test, high, low)
}

/// Returns the first command in backticks.
fn quoted(text: &str) -> String {
    let command = text.split('`').nth(1);
    command.unwrap_or_else(|| panic!("{text}")).to_owned()
}

async fn await_voters(home: &Path, raftctl: &str, count: usize) {
    wait_for("all members vote", async || {
        let listed = finish(
            &mut shell(home, &format!("{raftctl} members -o plain")),
            None,
        )
        .text();
        let is_ready = |line: &str| line.contains("\tvoter\t") && line.contains("\tok\t");
        (listed.lines().count() == count && listed.lines().all(is_ready)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_second_node_learns_all_its_options_from_one_start() {
    let home = tempfile::tempdir().expect("temporary directory");
    let (home, host) = (home.path(), own_host(1));
    let first = Running::start(home, &format!("raftnoded --name n1 --listen {host}:7420"));
    first.suggestion().await;
    let join = format!("--join {host}:7420");
    for (options, code, missing) in [
        ("--name a".to_owned(), 3, "data-dir listen peer-listen"),
        (format!("--name e {join}"), 3, "data-dir listen peer-listen"),
        (
            format!("--name b --listen {host}:7500 --wait"),
            3,
            "data-dir peer-listen",
        ),
        (
            format!("--name c --data-dir c --listen {host}:7500"),
            4,
            "peer-listen",
        ),
        (
            format!("--data-dir d --listen {host}:7420 {join}"),
            4,
            "name listen peer-listen",
        ),
    ] {
        let line = format!("raftnoded --log-format text {options}");
        let refused = finish(&mut shell(home, &line), None);
        assert_eq!(refused.code, code, "{line}: {refused:?}");
        assert!(!refused.stderr.contains("waiting"), "{line}: {refused:?}");
        let advised = after("on this machine, add: ", &refused.stderr).expect("options");
        let names = advised.split(' ').filter_map(|it| it.strip_prefix("--"));
        assert_eq!(Vec::from_iter(names).join(" "), missing, "{line}");
        let second = Running::start(home, &format!("{line} {advised}"));
        wait_for("the node serves", async || {
            after(" serves ", &second.output())
        })
        .await;
    }
}

#[tokio::test]
async fn a_restart_waits_for_its_predecessor() {
    let home = tempfile::tempdir().expect("temporary directory");
    let (home, host) = (home.path(), own_host(2));
    let line = format!("raftnoded --name n1 --listen {host}:7420");
    let old = Running::start(home, &line);
    old.suggestion().await;
    let await_warning = async |node: &Running, words: &str| {
        wait_for(words, async || node.log().contains(words).then_some(())).await;
    };
    // All members may share one command line, so the first one can have --wait, too.
    let new = Running::start(home, &format!("{line} --wait"));
    await_warning(&new, "add: --name n2 --data-dir raftnode-n2 --listen ").await;
    drop(old);
    new.suggestion().await;

    // A killed process may release its directory before its ports.
    drop(new);
    let port = TcpListener::bind((host, 7421)).expect("port is free");
    let new = Running::start(home, &line);
    await_warning(&new, "Give another --peer-listen").await;
    drop(port);
    new.suggestion().await;
}

#[tokio::test]
async fn the_printed_commands_grow_and_repair_an_open_cluster() {
    let host = own_host(3);
    grow_and_repair(
        &format!("--listen {host}:7420"),
        &format!("raftctl -e {host}:7420"),
    )
    .await;
}

#[tokio::test]
async fn the_printed_commands_grow_and_repair_a_closed_cluster() {
    let options = format!("--listen {}:7420 --ca ca.pem", own_host(4));
    grow_and_repair(&options, "raftctl --local='my data'").await;
}

/// No variable names the cluster, so each hint must repeat the options of `raftctl`.
async fn grow_and_repair(options: &str, raftctl: &str) {
    let home = tempfile::tempdir().expect("temporary directory");
    let home = home.path();
    paste(home, "raftnoded ca new ca.pem");
    let first = Running::start(
        home,
        &format!("raftnoded --name n1 --data-dir 'my data' {options}"),
    );
    first.suggestion().await;
    let run = |line: &str| finish(&mut shell(home, &format!("{raftctl} {line}")), None);

    // On a pipe, a closed cluster does not imply this option.
    let here = if options.contains("--ca") {
        " --same-machine"
    } else {
        ""
    };
    let invite = |line: &str| paste(home, &format!("{line}{here}")).trim().to_owned();

    let _second = Running::start(home, &invite(&quoted(&run("members remove n1").stderr)));
    await_voters(home, raftctl, 2).await;
    // An option that is added replaces the printed one.
    let invitation = invite(&format!("{raftctl} members invite"));
    let third = Running::start(home, &format!("{invitation} --name=-odd"));
    await_voters(home, raftctl, 3).await;

    let addresses = after(" serves ", &third.output());
    drop(third);
    let replace = wait_for("health names the remedy", async || {
        let remedy = after("permanently lost, ", &run("health").text())?;
        Some(quoted(&remedy))
    });
    let third = Running::start(home, &invite(&replace.await));
    third.suggestion().await;
    assert_eq!(after("-odd serves ", &third.output()), addresses);
    await_voters(home, raftctl, 3).await;
}

#[tokio::test]
async fn a_waiting_node_prints_the_command_that_adds_it() {
    let home = tempfile::tempdir().expect("temporary directory");
    let (home, host) = (home.path(), own_host(5));
    let first = Running::start(home, &format!("raftnoded --name n1 --listen {host}:7420"));
    first.suggestion().await;
    let options = format!("--data-dir n2 --listen {host}:7430 --peer-listen {host}:7431");
    let second = Running::start(home, &format!("raftnoded --name n2 {options} --wait"));
    let add = wait_for("the node waits", async || {
        let is_waiting = second.log().contains("waiting to be added");
        after("to your cluster: ", &second.output()).filter(|_| is_waiting)
    });
    let added = paste(home, &format!("{} -e {host}:7420", add.await));
    assert!(added.starts_with("OK  added n2 "), "{added}");
}

#[tokio::test]
async fn an_invitation_outlives_the_leader() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let invitation = cluster.raftctl(leader).run(&["members", "invite"]).text();
    cluster.member(leader).kill();
    let line = format!("{} {}", invitation.trim(), addresses());
    Running::start(cluster.directory(), &line)
        .suggestion()
        .await;
}
