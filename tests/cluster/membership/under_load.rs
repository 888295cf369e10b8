//! Membership changes under load, and while leaders are killed.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use common::{
    Client, ClientConfig, Error,
    types::{AddMemberRequest, Consistency, Role},
};
use tokio::task::JoinHandle;

use super::{add, add_waiting, members, operator, put, remove, spare, wait_for_members};
use crate::harness::cluster::{Access, Cluster, FAST_ELECTIONS, wait_for};

/// Writers in the background. None of their writes may fail.
struct Writers {
    stop: Arc<AtomicBool>,
    done: Arc<AtomicUsize>,
    clients: Vec<Client>,
    tasks: Vec<JoinHandle<Vec<String>>>,
}

impl Writers {
    async fn start(cluster: &Cluster, count: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let done = Arc::new(AtomicUsize::new(0));
        let (mut clients, mut tasks) = (Vec::new(), Vec::new());
        for number in 0..count {
            let mut config = ClientConfig::new([cluster.address(0)]);
            config.timeout = Duration::from_secs(30);
            config.exactly_once = true;
            let client = Client::connect(config).await.expect("connection");
            clients.push(client.clone());
            let (stop, done) = (Arc::clone(&stop), Arc::clone(&done));
            tasks.push(tokio::spawn(async move {
                let mut keys = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    let key = format!("w{number}-{}", keys.len());
                    put(&client, "load", &key).await;
                    keys.push(key);
                    done.fetch_add(1, Ordering::Relaxed);
                }
                keys
            }));
        }
        Self {
            stop,
            done,
            clients,
            tasks,
        }
    }

    /// Waits for 50 further writes.
    async fn more(&self) {
        let goal = self.done.load(Ordering::Relaxed) + 50;
        wait_for("writes are acknowledged", async || {
            (self.done.load(Ordering::Relaxed) >= goal).then_some(())
        })
        .await;
    }

    async fn stop(self) -> Vec<String> {
        self.stop.store(true, Ordering::Relaxed);
        let mut keys = Vec::new();
        for task in self.tasks {
            keys.extend(task.await.expect("no write fails"));
        }
        keys
    }
}

/// Starts a node with `--wait`, and returns its index.
async fn waiting(cluster: &mut Cluster, settings: &[&str]) -> usize {
    let index = cluster.add(&[&["--wait"], settings].concat());
    cluster.member(index).start();
    wait_for("the node waits", async || {
        let status = cluster.status(index).await?;
        (status.role == Role::Joining).then_some(())
    })
    .await;
    index
}

#[tokio::test]
async fn a_cluster_grows_to_seven_members_and_shrinks_without_a_failed_write() {
    let mut cluster = Cluster::single(&[]).await;
    let writers = Writers::start(&cluster, 4).await;
    let names = ["n1", "n2", "n3", "n4", "n5", "n6", "n7"];
    for goal in [3, 5, 7] {
        while cluster.members().len() < goal {
            let index = waiting(&mut cluster, &[]).await;
            add_waiting(&cluster, index).await;
        }
        wait_for_members(&cluster, &names[..goal], &[]).await;
        writers.more().await;
    }
    // They have only the address of the first member.
    wait_for("the clients know the new members", async || {
        let knows_all = |client: &Client| client.members().len() == names.len();
        writers.clients.iter().all(knows_all).then_some(())
    })
    .await;
    // Remove the leader each time.
    for left in (1..7).rev() {
        let leader = cluster.leader().await;
        let client = operator(&cluster).await;
        let id = cluster.status(leader).await.expect("status").id;
        client.remove_member(remove(id)).await.expect("removal");
        let status = cluster.member(leader).exited().await;
        assert_eq!(status.code(), Some(6));
        writers.more().await;
        let members = wait_for("a leader", async || members(&cluster).await).await;
        assert_eq!(members.len(), left, "{members:?}");
    }
    let keys = writers.stop().await;
    let last = cluster.leader().await;
    let found = cluster.replica(last, "load").await;
    assert_eq!(found.len(), keys.len());
    let direct = cluster.direct(last).await;
    for key in keys.iter().rev().take(100) {
        let got = direct
            .get("load", key.clone(), Consistency::Linearizable)
            .await
            .expect("get");
        assert!(got.entry.is_some(), "{key}");
    }
}

#[tokio::test]
async fn three_voters_and_a_spare_survive_the_loss_of_two_machines_without_a_command() {
    let mut cluster = spare::three_and_a_spare(Access::Open, Duration::from_secs(1)).await;
    let writers = Writers::start(&cluster, 4).await;
    writers.more().await;

    // Lose the leader, and then another founder.
    let first = cluster.leader().await;
    cluster.member(first).kill();
    spare::wait_for_takeover(&cluster, first as u64 + 1, 4).await;
    writers.more().await;
    cluster.member((first + 1) % 3).kill();
    writers.more().await;

    let keys = writers.stop().await;
    cluster.assert_replicas_equal("load").await;
    let found = cluster.replica(3, "load").await;
    assert_eq!(found.len(), keys.len());
    assert!(keys.iter().all(|key| found.contains_key(key.as_bytes())));
}

/// Returns the ids of the members if no membership change is pending. Checks twice, because a change
/// may just be starting.
async fn stable_members(cluster: &Cluster) -> Option<Vec<u64>> {
    let before = members_without_pending_change(cluster).await?;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let after = members_without_pending_change(cluster).await?;
    (before == after).then_some(after)
}

async fn members_without_pending_change(cluster: &Cluster) -> Option<Vec<u64>> {
    let members = members(cluster).await?;
    let pending = members
        .iter()
        .any(|member| member.voter == member.stays_learner || member.replaces.is_some());
    (!pending).then(|| members.iter().map(|member| member.id).collect())
}

/// Kills all processes that are not members. Returns the ids of the members.
async fn kill_other_nodes(cluster: &mut Cluster) -> Vec<u64> {
    let ids = wait_for("no change is pending", async || {
        stable_members(cluster).await
    })
    .await;
    for index in cluster.running() {
        let deadline = std::time::Instant::now() + crate::harness::cluster::DEFAULT_TIMEOUT;
        while !cluster.member(index).has_exited() {
            // A restarted member reports no id until it has read its data.
            if let Some(status) = cluster.status(index).await
                && status.role != Role::Forming
            {
                if !ids.contains(&status.id) {
                    cluster.member(index).kill();
                }
                break;
            }
            assert!(
                std::time::Instant::now() < deadline,
                "n{} does not respond",
                index + 1
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    ids
}

/// Kills the leader shortly after it received a change. The next leader finishes or undoes the change.
///
/// The simulated histories of the membership try many more moments.
async fn leader_killed_during(kind: &str, delays: &[u64]) {
    // A member that restarts during the election leaves the others waiting for their timeouts.
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    let mut before = vec![1, 2, 3];
    for delay in delays {
        let leader = cluster.leader().await;
        let id = cluster.status(leader).await.expect("status").id;
        let other = *before.iter().find(|one| **one != id).expect("another one");
        let node = waiting(&mut cluster, &FAST_ELECTIONS).await;
        let address = cluster.members()[node].peer().to_owned();
        let client = operator(&cluster).await;
        let changing = async {
            match kind {
                "add" => client.add_member(add(&address)).await.map(|_| ()),
                "replace" => {
                    let request = AddMemberRequest {
                        replaces: Some(other),
                        ..add(&address)
                    };
                    client.add_member(request).await.map(|_| ())
                }
                _ => client.remove_member(remove(other)).await.map(|_| ()),
            }
        };
        let killing = async {
            tokio::time::sleep(Duration::from_millis(*delay)).await;
            cluster.member(leader).kill();
        };
        let (outcome, ()) = tokio::join!(changing, killing);
        if let Err(error) = &outcome {
            assert!(
                matches!(
                    error,
                    Error::OutcomeUnknown { .. }
                        | Error::MemberExists { .. }
                        | Error::MemberNotFound { .. }
                        // The next leader got the request while the old one was down.
                        | Error::QuorumAtRisk { .. }
                ) || error.is_retryable(),
                "{error}"
            );
        }
        cluster.member(leader).start();
        let (fewest, most) = match kind {
            "add" => (before.len(), before.len() + 1),
            "replace" => (before.len(), before.len()),
            _ => (before.len() - 1, before.len()),
        };
        let after = wait_for("the change is finished or undone", async || {
            let ids = stable_members(&cluster).await?;
            (fewest..=most).contains(&ids.len()).then_some(ids)
        })
        .await;
        if outcome.is_ok() && kind == "remove" {
            assert!(!after.contains(&other), "{after:?}");
        } else if outcome.is_ok() {
            assert!(after.iter().any(|id| !before.contains(id)), "{after:?}");
        }
        // The cluster serves writes.
        let leader = cluster.leader().await;
        let direct = cluster.direct(leader).await;
        direct
            .put("default", format!("{delay}"), "v")
            .await
            .expect("put");
        // Restore three running voters for the next round.
        let client = operator(&cluster).await;
        for id in after.iter().rev().take(after.len().saturating_sub(3)) {
            let leads = cluster.status(leader).await.expect("status").id;
            if *id != leads {
                client.remove_member(remove(*id)).await.expect("removal");
            }
        }
        if kind == "remove" && after.len() < before.len() {
            add_waiting(&cluster, node).await;
        }
        before = kill_other_nodes(&mut cluster).await;
    }
}

#[tokio::test]
async fn a_leader_killed_while_adding_a_member_leaves_a_valid_membership() {
    leader_killed_during("add", &[2, 30]).await;
}

#[tokio::test]
async fn a_leader_killed_while_replacing_a_member_leaves_a_valid_membership() {
    leader_killed_during("replace", &[5, 100]).await;
}

#[tokio::test]
async fn a_leader_killed_while_removing_a_member_leaves_a_valid_membership() {
    leader_killed_during("remove", &[1, 4]).await;
}
