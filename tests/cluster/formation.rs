//! Forming a cluster from a static list of members (`--peers`).

use std::time::Duration;

use common::{
    Error,
    client::Observer,
    types::{Activity, ActivityRequest, Consistency, Role},
};

use crate::harness::cluster::{Cluster, FAST_ELECTIONS, client_of, daemon, finish, wait_for};

/// Start orders with n1 first, in the middle and last.
const ORDERS: [[usize; 3]; 3] = [[0, 1, 2], [1, 0, 2], [2, 1, 0]];

/// Writes a key through one member and reads it through all running members.
async fn write_and_read(cluster: &Cluster, through: usize, key: &str) {
    // There may be a leader while one member still starts, and rejects requests.
    cluster.settled().await;
    let direct = cluster.direct(through).await;
    direct
        .put("default", key.to_owned(), "v")
        .await
        .expect("put");
    for index in cluster.running() {
        let direct = cluster.direct(index).await;
        let found = direct
            .get("default", key.to_owned(), Consistency::Linearizable)
            .await
            .expect("get");
        assert_eq!(found.entry.expect("key").value, "v");
    }
}

#[tokio::test]
async fn members_form_one_cluster_in_any_start_order() {
    for order in ORDERS {
        let mut cluster = Cluster::prepare(3, &FAST_ELECTIONS);
        for index in order {
            cluster.member(index).start();
            // Start the next member only when this one responds.
            wait_for("the member responds", async || cluster.status(index).await).await;
        }
        cluster.leader().await;
        write_and_read(&cluster, order[0], "before").await;

        let mut ids = Vec::new();
        for index in 0..3 {
            let status = cluster.status(index).await.expect("status");
            assert_eq!(
                status.id,
                index as u64 + 1,
                "ids follow the order of the names"
            );
            assert_eq!(status.cluster_id.len(), 32);
            assert_eq!(status.members.len(), 3);
            assert!(status.members.iter().all(|member| member.voter));
            ids.push(status.cluster_id);
        }
        assert!(ids.iter().all(|id| *id == ids[0]), "one cluster: {ids:?}");

        cluster.kill_all();
        for index in order.into_iter().rev() {
            cluster.member(index).start();
        }
        cluster.leader().await;
        write_and_read(&cluster, order[1], "after").await;
        let found = cluster.replica(order[2], "default").await;
        assert_eq!(found.len(), 2, "{order:?}: {found:?}");
        assert_eq!(cluster.status(0).await.expect("status").cluster_id, ids[0]);
    }
}

#[tokio::test]
async fn founders_killed_during_formation_still_form_one_cluster() {
    let mut cluster = Cluster::prepare(3, &[]);
    for index in [0, 1] {
        cluster.member(index).start();
        wait_for("the member responds", async || cluster.status(index).await).await;
        cluster.member(index).kill();
    }
    cluster.start_all();
    // Kill one of them at the moment the cluster is created.
    wait_for("the first founder joins the cluster", async || {
        cluster.status(2).await.filter(|status| status.id != 0)
    })
    .await;
    cluster.member(0).kill();
    cluster.member(0).start();
    cluster.leader().await;
    wait_for("the killed founder joins the cluster", async || {
        cluster.status(0).await.filter(|status| status.id == 1)
    })
    .await;
    write_and_read(&cluster, 0, "k").await;
    let of = |index| cluster.status(index);
    let (first, last) = (of(0).await.expect("status"), of(2).await.expect("status"));
    assert_eq!(first.cluster_id, last.cluster_id);
}

async fn a_member_reports_that_it_waits_for_the_others() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.member(0).start();
    let status = wait_for("the member responds", async || cluster.status(0).await).await;
    assert_eq!(status.role, Role::Forming);
    assert_eq!((status.id, status.cluster_id.as_str()), (0, ""));
    let mut observer = Observer::new(&client_of(cluster.address(0)), cluster.address(0));
    let request = ActivityRequest::default();
    let (_, activity) = observer
        .look(request, Duration::from_secs(5))
        .await
        .expect("activity");
    assert_eq!(activity, Activity::default());
    let refused = cluster.direct(0).await.put("default", "k", "v").await;
    let Err(Error::NoLeader { reason }) = refused else {
        panic!("{refused:?}");
    };
    assert!(
        reason.contains("n1 is waiting for the other members"),
        "{reason}"
    );
    wait_for("the missing members are logged", async || {
        cluster.members()[0]
            .events("waiting for the other founders")
            .pop()
    })
    .await;
    cluster.member(0).terminate();
    assert!(cluster.member(0).exited().await.success());
}

simulated!(a_member_reports_that_it_waits_for_the_others);

#[tokio::test]
async fn a_reachable_member_needs_init_to_create_a_cluster() {
    let mut cluster = Cluster::prepare(1, &["--advertise", "192.0.2.1:7420"]);
    let data = cluster.members()[0].data().to_owned();
    let (code, stderr) = cluster.member(0).refused().await;
    assert_eq!(code, Some(2), "{stderr}");
    for option in ["--peers", "--join", "--wait", "raftnoded init"] {
        assert!(stderr.contains(option), "{option} is not in {stderr}");
    }
    assert!(!data.exists(), "a rejected start creates no files");

    let init = || {
        let mut command = daemon();
        command
            .args(["init", "--name", "n1", "--data-dir"])
            .arg(&data);
        finish(&mut command, None)
    };
    let created = init();
    assert_eq!(created.code, 0, "{created:?}");
    let again = init();
    assert_eq!(again.code, 3, "{again:?}");
    assert!(again.stderr.contains("already"), "{again:?}");
    cluster.member(0).start();
    cluster.leader().await;
    write_and_read(&cluster, 0, "k").await;

    // A member that lost its data does not create a second cluster.
    cluster.member(0).kill();
    cluster.member(0).wipe();
    assert_eq!(cluster.member(0).refused().await.0, Some(2));
}

async fn founders_with_different_lists_do_not_form_a_cluster() {
    let mut cluster = Cluster::prepare(3, &[]);
    let list: Vec<String> = [0, 1]
        .map(|index| {
            let member = &cluster.members()[index];
            format!("{}={}", member.name(), member.peer())
        })
        .to_vec();
    cluster.member(0).forget_settings();
    cluster.member(0).set(&["--peers", &list.join(",")]);
    cluster.member(0).start();
    cluster.member(1).start();
    wait_for("the lists are compared", async || {
        let stderr = cluster.members()[0].stderr() + &cluster.members()[1].stderr();
        stderr
            .contains("give all of them the same list")
            .then_some(())
    })
    .await;
    for index in [0, 1] {
        let status = cluster.status(index).await.expect("status");
        assert_eq!(status.role, Role::Forming);
    }
}

simulated!(founders_with_different_lists_do_not_form_a_cluster);
