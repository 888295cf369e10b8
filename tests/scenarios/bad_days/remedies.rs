//! The commands that `raftctl status` prints work as printed on a closed cluster.

use crate::harness::cluster::{Access, Cluster, Raftctl, wait_for};

/// Waits for a line of the status that has `text`, and returns the arguments of its commands.
async fn remedy(raftctl: &Raftctl, text: &str) -> Vec<String> {
    let line = wait_for(text, async || {
        let status = raftctl.run(&["status"]);
        let printed = status.text() + &status.stderr;
        let mut lines = printed.lines();
        lines
            .find(|it| it.contains(text) && it.contains('`'))
            .map(str::to_owned)
    })
    .await;
    let commands = line.split('`').filter_map(|it| it.strip_prefix("raftctl "));
    commands.map(str::to_owned).collect()
}

fn run(raftctl: &Raftctl, line: &str) -> String {
    let run = raftctl.run(&Vec::from_iter(line.split(' ').chain(["--yes"])));
    assert_eq!(run.code, 0, "{line}: {}", run.stderr);
    run.text()
}

/// Starts a node with a printed command, and waits until it is one of three voters.
async fn join(cluster: &mut Cluster, command: &str) {
    let (token, arguments) = command.split_once(" raftnoded ").expect("command");
    let token = token.strip_prefix("env RAFTNODED_TOKEN=").expect("token");
    let mut words = Vec::from_iter(arguments.split_whitespace().chain(["--token", token]));
    // The harness gives the name.
    let name = words.iter().position(|it| *it == "--name");
    let name = name.and_then(|at| words.drain(at..at + 2).next_back());

    let new = cluster.add(&words);
    if let Some(name) = name {
        cluster.member(new).rename(name);
    }
    cluster.member(new).start();
    wait_for("the node votes", async || {
        let members = cluster.status(cluster.leader().await).await?.members;
        let mut voters = members.iter().filter(|it| it.voter);
        let votes = voters.any(|it| it.client_address == cluster.address(new));
        (votes && members.len() == 3).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_member_is_added_and_a_lost_one_replaced() {
    let mut cluster = Access::Closed.start(2, &[]).await;
    let raftctl = cluster.raftctl(cluster.leader().await);
    let lost = cluster.follower().await;
    let commands = remedy(&raftctl, "two voters").await;
    join(&mut cluster, &run(&raftctl, &commands[0])).await;
    cluster.settled().await;
    cluster.member(lost).kill();
    let commands = remedy(&raftctl, &format!("n{} unreachable", lost + 1)).await;
    join(&mut cluster, &run(&raftctl, &commands[0])).await;
    run(&raftctl, "health --wait 60s");
}

#[tokio::test]
async fn a_token_that_expires_is_replaced() {
    let cluster = Access::Closed.start(1, &[]).await;
    let raftctl = cluster.raftctl(0);
    run(&raftctl, "user add ada admin --expires 1209601s");
    for command in remedy(&raftctl, "of user ada expires").await {
        run(&raftctl, &command);
    }
    run(&raftctl, "health --wait 60s");
}

#[tokio::test]
async fn a_follower_with_too_little_memory_catches_up() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    let raftctl = cluster.raftctl(cluster.leader().await);
    let small = cluster.follower().await;
    cluster.member(small).kill();
    cluster.member(small).set(&["--max-memory", "16MiB"]);
    cluster.member(small).start();
    cluster.settled().await;
    let space = cluster.client().await.namespace("big");
    for number in 0..60 {
        let put = space.put(format!("k{number}"), vec![0; 1_000_000]);
        put.await.expect("put");
    }
    let commands = remedy(&raftctl, "delete keys").await;
    run(&raftctl, "del big --prefix k");
    for command in commands {
        run(&raftctl, &command.replace("NS", "big"));
    }
    run(&raftctl, "health --wait 60s");
}
