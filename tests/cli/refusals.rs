//! Membership changes that are rejected or need confirmation.

use super::single;
use crate::harness::cluster::{Cluster, FAST_ELECTIONS, free_port, wait_for};

#[tokio::test]
async fn without_a_terminal_a_destructive_change_needs_yes() {
    let cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let name = format!("n{}", follower + 1);
    let raftctl = cluster.raftctl(leader);
    let effect = "note: voters 3 -> 2, quorum 2 -> 2, tolerates 1 -> 0\n";
    let hint = "hint: add --yes to confirm\n";
    raftctl.run(&["members", "remove", &name]).is(
        10,
        "",
        &format!("{effect}error: this removes the voter {name}, which needs confirmation\n{hint}"),
    );
    raftctl.run(&["-q", "members", "demote", &name]).is(
        10,
        "",
        &format!(
            "error: this takes the vote from the voter {name}, which needs confirmation\n{hint}"
        ),
    );
    raftctl.run(&["leader", "transfer", &name]).is(
        10,
        "",
        &format!(
            "error: this transfers leadership from n{} to {name}, which needs confirmation\n{hint}",
            leader + 1
        ),
    );
    let new = format!("127.0.0.1:{}", free_port());
    let replace = raftctl.run(&["members", "replace", &name, &new]);
    assert_eq!(replace.code, 10, "{}", replace.stderr);
    let begins = "note: voters 3 -> 3, quorum 2 -> 2, tolerates 1 -> 1\n";
    assert!(replace.stderr.starts_with(begins), "{}", replace.stderr);
    // Without a change, there is nothing to confirm.
    let promoted = raftctl.run(&["-q", "members", "promote", &name]);
    assert_eq!((promoted.code, promoted.stderr.as_str()), (0, ""));
    let current = format!("n{}", leader + 1);
    let same = raftctl.run(&["leader", "transfer", &current]);
    assert_eq!((same.code, same.stderr.as_str()), (0, ""));
    assert!(same.text().contains(" already leads\n"), "{}", same.text());
}

#[tokio::test]
async fn a_change_that_breaks_the_quorum_needs_force() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    cluster.member(others[0]).kill();
    let raftctl = cluster.raftctl(leader);
    let alive = format!("n{}", others[1] + 1);
    for verb in ["remove", "demote"] {
        let refused = raftctl.run(&["members", verb, &alive, "--yes"]);
        assert_eq!((refused.code, refused.text().as_str()), (4, ""), "{verb}");
        assert!(
            refused
                .stderr
                .contains("; nothing was changed\nhint: start the missing members first"),
            "{}",
            refused.stderr
        );
        let forced = raftctl.run(&["members", verb, &alive, "--force"]);
        assert_eq!(forced.code, 10, "{verb}: {}", forced.stderr);
        let warns = "even if the cluster loses its quorum, which needs confirmation";
        assert!(forced.stderr.contains(warns), "{}", forced.stderr);
    }
    let down = format!("n{}", others[0] + 1);
    let refused = raftctl.run(&["leader", "transfer", &down, "--yes"]);
    assert_eq!(refused.code, 4, "{}", refused.stderr);
    assert!(
        refused.stderr.contains("and cannot lead\n"),
        "{}",
        refused.stderr
    );
    let listed = raftctl.run(&["members", "ls", "-o", "plain"]).text();
    assert_eq!(listed.lines().count(), 3, "nothing was changed: {listed}");
}

#[tokio::test]
async fn a_node_of_another_cluster_is_rejected() {
    let (_cluster, raftctl, _) = single().await;
    let other = Cluster::single(&[]).await;
    let id = other.status(0).await.expect("status").cluster_id;
    let address = other.address(0);
    let refused = raftctl.run(&["members", "add", address]);
    assert_eq!((refused.code, refused.text().as_str()), (5, ""));
    let text = format!("n1 belongs to another cluster, {id}");
    assert!(refused.stderr.contains(&text), "{}", refused.stderr);
}

#[tokio::test]
async fn without_a_quorum_the_membership_does_not_change() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    let last = cluster.leader().await;
    for index in (0..3).filter(|index| *index != last) {
        cluster.member(index).kill();
    }
    let raftctl = cluster.raftctl(last);
    wait_for("the leader notices", async || {
        (raftctl.run(&["health"]).code == 6).then_some(())
    })
    .await;
    for arguments in [
        &["members", "remove", "n1", "--force", "--yes"][..],
        &["members", "add", "127.0.0.1:1"],
        &["leader", "transfer"],
    ] {
        let run = raftctl.run(&[&["--timeout", "500ms"], arguments].concat());
        assert_eq!((run.code, run.text().as_str()), (6, ""), "{}", run.stderr);
        assert!(run.stderr.contains("error: no leader: "), "{}", run.stderr);
    }
    assert_eq!(cluster.status(last).await.expect("status").members.len(), 3);
}
