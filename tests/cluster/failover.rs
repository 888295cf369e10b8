//! Leaders that are killed, paused, cut off or stopped while clients write.

use common::{
    Error,
    types::{Consistency, Role},
};
use tokio::net::TcpStream;

use crate::harness::{
    cluster::{Cluster, Direct, FAST_ELECTIONS, wait_for},
    journal::{Journal, Load},
};

/// Acknowledged writes before and after each fault.
const WRITES: usize = 300;

/// Seed for the delays of the links, which these tests do not use.
const SEED: u64 = 1;

#[tokio::test]
async fn a_leader_survives_broken_connections() {
    let (mut cluster, links) = Cluster::prepare_behind_links(3, &[], SEED);
    cluster.start_all();
    let leader = cluster.leader().await;
    let term = cluster.status(leader).await.expect("status").term;
    let load = Load::start(&cluster, "cut").await;
    for _ in 0..3 {
        load.more(WRITES).await;
        links.break_connections_to(leader);
    }
    load.more(WRITES).await;
    let status = cluster.status(leader).await.expect("status");
    assert_eq!((status.role, status.term), (Role::Leader, term));
    load.stop().await.verify(&cluster).await;
    for member in cluster.members() {
        assert!(member.events("the leader's process is gone").is_empty());
    }
}

/// A refused connection tells survivors that the process is gone, even behind the proxies.
#[tokio::test]
async fn survivors_detect_that_the_leader_process_is_gone() {
    let (mut cluster, links) = Cluster::prepare_behind_links(3, &FAST_ELECTIONS, SEED);
    cluster.start_all();
    let load = Load::start(&cluster, "gone").await;
    for round in 0..2 {
        load.more(WRITES).await;
        let killed = cluster.leader().await;
        cluster.followers_connected().await;
        let alarms = |cluster: &Cluster| -> usize {
            let survivors = cluster.members().iter().enumerate();
            survivors
                .filter(|(index, _)| *index != killed)
                .map(|(_, member)| member.events("the leader's process is gone").len())
                .sum()
        };
        let before = alarms(&cluster);
        // One survivor is also cut off from the leader.
        links.cut_one_way((killed + 1) % 3, killed);
        cluster.member(killed).kill();
        load.more(WRITES).await;
        // Another thread writes the log.
        wait_for(&format!("an alarm in round {round}"), async || {
            (alarms(&cluster) > before).then_some(())
        })
        .await;
        links.heal();
        cluster.member(killed).start();
        cluster.settled().await;
    }
    load.stop().await.verify(&cluster).await;
}

/// A leader without a majority redirects its clients instead of letting them wait for a timeout.
#[tokio::test]
async fn an_isolated_leader_redirects_its_clients() {
    let (mut cluster, links) = Cluster::prepare_behind_links(3, &FAST_ELECTIONS, SEED);
    cluster.start_all();
    let cut_off = cluster.leader().await;
    let address = cluster.address(cut_off);
    let client = Direct::open(address, true).await.expect("connection");
    client.put("default", "k", "before").await.expect("put");
    links.isolate(cut_off);
    let waiting = client.clone();
    let waiting = tokio::spawn(async move { waiting.put("default", "waiting", "x").await });
    wait_for("the leader has an uncommitted write", async || {
        let status = cluster.status(cut_off).await?;
        (status.last_log > status.commit).then_some(())
    })
    .await;
    wait_for("the leader steps down", async || {
        let status = cluster.status(cut_off).await?;
        status.leader.is_none().then_some(())
    })
    .await;
    let read = client.get("default", "k", Consistency::Linearizable).await;
    let write = client.put("default", "k", "lost").await;
    assert!(matches!(read, Err(Error::NotLeader { .. })), "{read:?}");
    assert!(matches!(write, Err(Error::NotLeader { .. })), "{write:?}");
    let waited = waiting.await.expect("task");
    let unknown = matches!(waited, Err(Error::OutcomeUnknown { .. }));
    assert!(unknown, "the write is in the log: {waited:?}");
    let successor = cluster.leader().await;
    assert_ne!(successor, cut_off);
    let other = cluster.direct(successor).await;
    other.put("default", "k", "after").await.expect("put");
    links.heal();
    cluster.settled().await;
    let found = client.get("default", "k", Consistency::STALE).await;
    let value = found.expect("get").entry.expect("key").value;
    assert_eq!(value, "after");
}

#[tokio::test]
async fn one_false_alarm_does_not_depose_the_leader() {
    // The paused follower must not reach its election timeout.
    let settings = ["--election-timeout", "3s"];
    let (mut cluster, links) = Cluster::prepare_behind_links(3, &settings, SEED);
    cluster.start_all();
    let leader = cluster.leader().await;
    let term = cluster.status(leader).await.expect("status").term;
    let wrong = cluster.follower().await;
    let other = 3 - leader - wrong;
    let load = Load::start(&cluster, "alarm").await;
    load.more(WRITES).await;
    cluster.followers_connected().await;
    // Only one follower sees that connections to the leader are refused.
    cluster.member(other).pause();
    links.refuse_calls_to(leader);
    wait_for("a false alarm", async || {
        let alarms = cluster.members()[wrong].events("the leader's process is gone");
        (!alarms.is_empty()).then_some(())
    })
    .await;
    load.more(WRITES).await;
    links.heal();
    // Otherwise, the other follower would raise a second alarm.
    wait_for("the proxy accepts connections again", async || {
        let status = cluster.status(leader).await?;
        let listed = status.members.iter().find(|it| it.id == status.id)?;
        TcpStream::connect(&listed.peer_address).await.ok()
    })
    .await;
    cluster.member(other).resume();
    load.more(WRITES).await;
    let status = cluster.status(leader).await.expect("status");
    assert_eq!((status.role, status.term), (Role::Leader, term));
    load.stop().await.verify(&cluster).await;
}

#[tokio::test]
async fn a_follower_that_forwards_writes_stays_fit_although_a_new_connection_fails() {
    let (cluster, links) = Cluster::prepare_behind_links(3, &["--election-timeout", "3s"], SEED);
    let cluster = cluster.started().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    links.refuse(follower, leader);
    let details = wait_for("the follower reports the link", async || {
        let details = cluster.details(follower).await?;
        (!details.unreachable_voters.is_empty()).then_some(details)
    })
    .await;
    assert_eq!(details.unfit, None);
}

/// The follower with missing entries runs first, and must lose.
#[tokio::test]
async fn a_member_with_missing_entries_does_not_become_leader() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    let mut journal = Journal::default();
    for round in 0..3 {
        let leader = cluster.leader().await;
        // The lowest id runs first. Asking again for a follower could return `leader` after an election.
        let behind = usize::from(leader == 0);
        let ahead = 3 - leader - behind;
        cluster.member(behind).pause();
        let load = Load::start(&cluster, &format!("behind {round}")).await;
        load.more(WRITES).await;
        let recorded = load.stop().await;
        // The follower that is behind resumes when the leader is dead.
        cluster.member(leader).kill();
        cluster.member(behind).resume();
        assert_eq!(cluster.leader().await, ahead);
        journal.absorb(recorded);
        cluster.member(leader).start();
        cluster.settled().await;
        journal.verify(&cluster).await;
    }
}

/// Restarts five members one by one under eight writers. No write fails.
#[tokio::test]
async fn a_rolling_restart_fails_no_writes() {
    let mut cluster = Cluster::start_many(5, &[]).await;
    let load = Load::start_clients(&cluster, "rolling", 8).await;
    for index in 0..5 {
        load.more(WRITES).await;
        cluster.member(index).terminate();
        let status = cluster.member(index).exited().await;
        assert_eq!(status.code(), Some(0));
        cluster.member(index).start();
        cluster.settled().await;
    }
    load.more(WRITES).await;
    let recorded = load.stop().await;
    recorded.assert_no_failure();
    recorded.verify(&cluster).await;
}

#[tokio::test]
async fn every_member_stops_on_sigterm_and_sigint() {
    let mut cluster = Cluster::start(&[]).await;
    let direct = cluster.direct(0).await;
    direct.put("default", "k", "v").await.expect("put");
    for index in 0..3 {
        if index == 1 {
            cluster.member(index).interrupt();
        } else {
            cluster.member(index).terminate();
        }
        let status = cluster.member(index).exited().await;
        assert_eq!(status.code(), Some(0), "n{}", index + 1);
    }
    cluster.start_all();
    // The others may elect a leader while n3 still starts.
    cluster.settled().await;
    let found = cluster.direct(2).await;
    let found = found.get("default", "k", Consistency::Linearizable).await;
    assert_eq!(found.expect("get").entry.expect("key").value, "v");
}

#[tokio::test]
async fn a_second_signal_exits_immediately() {
    let mut cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let direct = cluster.direct(leader).await;
    for index in (0..3).filter(|index| *index != leader) {
        cluster.member(index).pause();
    }
    // The stopping leader waits for this write, which cannot commit.
    let waiting = tokio::spawn(async move { direct.put("default", "k", "v").await });
    wait_for("the write is in the log", async || {
        let status = cluster.status(leader).await?;
        (status.last_log > status.commit).then_some(())
    })
    .await;
    cluster.member(leader).terminate();
    wait_for("the leader begins to stop", async || {
        (cluster.status(leader).await?.role == Role::Stopping).then_some(())
    })
    .await;
    cluster.member(leader).terminate();
    let status = cluster.member(leader).exited().await;
    assert_eq!(status.code(), Some(1), "differs from an orderly stop");
    let outcome = waiting.await.expect("task");
    assert!(
        matches!(outcome, Err(Error::OutcomeUnknown { .. })),
        "{outcome:?}"
    );
}
