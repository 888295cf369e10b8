//! Spares, and learners that replace a voter on request.

use std::time::{Duration, Instant};

use common::types::{ClusterSettings, ProblemCode, SetClusterSettings, TransferLeaderRequest};

use super::{operator, put, wait_for_members};
use crate::harness::cluster::{Access, Cluster, FAST_ELECTIONS, wait_for};

/// Starts the voters n1 to n3, and the spare n4, which takes over after the given time.
pub(super) async fn three_and_a_spare(access: Access, spare_after: Duration) -> Cluster {
    let mut cluster = access.start(3, &FAST_ELECTIONS).await;
    let peer = cluster.members()[0].peer().to_owned();
    let spare = cluster.add(&[&["--join", &peer, "--spare"], &FAST_ELECTIONS[..]].concat());
    cluster.member(spare).start();

    let settings = ClusterSettings {
        spare_after: Some(spare_after),
        ..ClusterSettings::default()
    };
    let set = SetClusterSettings {
        settings,
        only_missing: false,
    };
    operator(&cluster).await.write(set).await.expect("settings");
    wait_for_ready_spare(&cluster, 4).await;
    cluster
}

async fn wait_for_ready_spare(cluster: &Cluster, id: u64) {
    wait_for("the spare is ready", async || {
        let details = cluster.details(cluster.leader_now().await?).await?;
        (details.ready_spares == [id]).then_some(())
    })
    .await;
}

/// Waits until the leader reports a complete takeover, and returns the index of that leader.
pub(super) async fn wait_for_takeover(cluster: &Cluster, of: u64, by: u64) -> usize {
    wait_for("the spare takes over", async || {
        let leader = cluster.leader_now().await?;
        let details = cluster.details(leader).await?;
        let takeover = details
            .takeover
            .filter(|_| details.next_voters.is_empty())?;
        ((takeover.of, takeover.by) == (of, by)).then_some(leader)
    })
    .await
}

async fn a_replaced_voter_returns_as_the_spare_and_takes_over_in_turn() {
    let spare_after = Duration::from_secs(3);
    let mut cluster = three_and_a_spare(Access::Closed, spare_after).await;

    let killed = Instant::now();
    cluster.member(2).kill();
    let leader = wait_for_takeover(&cluster, 3, 4).await;
    assert!(killed.elapsed() >= spare_after);
    wait_for_members(&cluster, &["n1", "n2", "n4"], &["n3"]).await;

    // The operator learns of it.
    for code in [ProblemCode::SpareTookOver, ProblemCode::NoSpareReady] {
        cluster.await_problem(leader, code, true).await;
    }
    wait_for("the log and the audit log tell", async || {
        let is_logged = |message| {
            cluster
                .members()
                .iter()
                .any(|member| !member.events(message).is_empty())
        };
        (is_logged("a spare has taken over") && is_logged("take over")).then_some(())
    })
    .await;

    // The old voter needs no new directory. The new one keeps its vote, although it still starts with `--spare`.
    put(&operator(&cluster).await, "default", "missed").await;
    cluster.member(2).start();
    wait_for_ready_spare(&cluster, 3).await;
    cluster.member(3).kill();
    cluster.member(3).start();
    cluster.settled().await;

    cluster.member(0).kill();
    wait_for_takeover(&cluster, 1, 3).await;
    wait_for_members(&cluster, &["n2", "n3", "n4"], &["n1"]).await;
    cluster.assert_replicas_equal("default").await;
}

simulated!(a_replaced_voter_returns_as_the_spare_and_takes_over_in_turn);

async fn changes_of_the_leader_do_not_postpone_a_takeover() {
    let mut cluster = three_and_a_spare(Access::Open, Duration::from_secs(10)).await;
    cluster.member(2).kill();
    let client = operator(&cluster).await;

    // The two voters take turns. If each counted only its own time in office, a takeover would need twenty rounds.
    let mut rounds = 0;
    while cluster
        .details(3)
        .await
        .is_none_or(|details| details.takeover.is_none())
    {
        assert!(rounds < 18, "no takeover");
        rounds += 1;
        let _ = client
            .transfer_leader(TransferLeaderRequest { to: None })
            .await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

simulated!(changes_of_the_leader_do_not_postpone_a_takeover);

async fn an_operator_lets_a_spare_replace_a_voter() {
    let mut cluster = three_and_a_spare(Access::Open, Duration::from_secs(600)).await;
    let client = operator(&cluster).await;
    client.replace_member(1, 4).await.expect("replacement");

    wait_for_members(&cluster, &["n2", "n3", "n4"], &[]).await;
    assert_eq!(cluster.member(0).exited().await.code(), Some(6));
}

simulated!(an_operator_lets_a_spare_replace_a_voter);
