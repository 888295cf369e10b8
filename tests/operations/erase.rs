//! Erased values leave watches, views, and the files of all members.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use common::{
    Error,
    types::{Consistency::Linearizable, Cursor, List, OpenView, Put, WatchRequest, WatchTarget},
};
use hyper::Method;

use crate::{
    harness::{
        cluster::{Cluster, Http, Raftctl, Run, wait_for, within},
        has_text,
    },
    security::closed::wait_for_level,
};

/// Compression leaves them as they are, because they repeat nothing.
const PURGED: &str = "q7Zk2Lx9Vb4Nw8RtYc3H";
const DELETED: &str = "Jm5Pd1Gs6Ue0AfXo8KiB";
const TURNED_OFF: &str = "W3hTy9Cn2EzQ7lMv4DrS";

fn files_with(path: &Path, marker: &str) -> Vec<PathBuf> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries
            .flatten()
            .flat_map(|it| files_with(&it.path(), marker))
            .collect();
    }
    let bytes = fs::read(path).unwrap_or_default();
    Vec::from_iter(has_text(&bytes, marker).then(|| path.to_owned()))
}

#[track_caller]
fn assert_gone(cluster: &Cluster, marker: &str) {
    for member in cluster.members() {
        assert_eq!(files_with(member.data(), marker), [] as [PathBuf; 0]);
    }
}

fn run(raftctl: &Raftctl, line: &str) -> Run {
    raftctl.run(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
fn done(raftctl: &Raftctl, line: &str) -> String {
    let run = run(raftctl, line);
    assert_eq!(run.code, 0, "{line}: {}", run.stderr);
    run.text()
}

async fn erased_values_leave_all_files(store: &str) {
    let mut cluster = Cluster::prepare(3, &["--store", store, "--log-segment", "4MiB"]);
    cluster.close();
    cluster.start_all();
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    wait_for_level(&cluster).await;
    let admin = cluster.raftctl(leader);
    let token = done(&admin, "user add tenant manage:vault manage:gone");
    let tenant = admin
        .clone()
        .with_token(Some(&token.trim().parse().expect("token")));
    for (namespace, marker) in [("vault", PURGED), ("gone", DELETED), ("off", TURNED_OFF)] {
        done(&admin, &format!("put {namespace} k {marker}"));
    }
    done(&admin, "put vault stays public");
    done(&admin, "del vault k --prev");
    done(&admin, "del off k --prev");
    cluster.settled().await;
    for member in cluster.members() {
        done(&admin, &format!("snapshot trigger {}", member.name()));
        for marker in [PURGED, DELETED, TURNED_OFF] {
            assert!(
                files_with(member.data(), marker).len() >= 2,
                "the log and the state have it"
            );
        }
    }

    done(&tenant, "history purge vault k --wait --yes");
    assert_gone(&cluster, PURGED);

    cluster.member(follower).kill();
    done(&tenant, "ns delete gone --yes");
    done(&admin, "ns set off --history off --yes");
    let missing = run(&tenant, "history purge gone --all --wait --yes");
    assert!(
        missing.code == 3 && missing.stderr.contains("purge gone --wait"),
        "{missing:?}"
    );
    let failed = run(&tenant, "history purge gone --wait --timeout 3s");
    let down = format!("{}: it does not respond", cluster.member(follower).name());
    assert!(
        failed.code == 1 && failed.stdout.is_empty() && failed.stderr.contains(&down),
        "{failed:?}"
    );
    let is_clean = |cluster: &Cluster, index: usize| {
        files_with(cluster.members()[index].data(), DELETED)
            .is_empty()
            .then_some(())
    };
    wait_for("the leader finishes anyway", async || {
        is_clean(&cluster, leader)
    })
    .await;

    cluster.kill_all();
    cluster.start_all();
    cluster.settled().await;
    wait_for("the last member needs no request", async || {
        is_clean(&cluster, follower)
    })
    .await;
    done(&tenant, "history purge gone --wait");
    assert_gone(&cluster, DELETED);
    assert_gone(&cluster, TURNED_OFF);
    assert_eq!(done(&admin, "get vault stays").trim(), "public");
    cluster.assert_replicas_equal("vault").await;
}

on_both_stores!(erased_values_leave_all_files);

#[tokio::test]
async fn a_failure_is_an_alarm_and_the_member_continues_after_a_crash() {
    let mut cluster = Cluster::single(&[]).await;
    wait_for_level(&cluster).await;
    let (raftctl, address) = (cluster.raftctl(0), cluster.address(0).to_owned());
    done(&raftctl, &format!("put vault k {PURGED}"));
    done(&raftctl, "del vault k");
    let obstacle = cluster.member(0).data().join("snapshot/scrubbed");
    fs::create_dir(&obstacle).expect("directory");
    let purge = async |options: &str| {
        let path = format!("/v1/history/vault?{options}");
        let response = Http::new(&address)
            .send(Method::DELETE, &path, &[], "")
            .await
            .expect("response");
        (
            response.status().as_u16(),
            String::from_utf8_lossy(response.body()).into_owned(),
        )
    };
    let (status, body) = purge("key=k&wait=500ms").await;
    assert!(status == 503 && body.contains("not_erased"), "{body}");
    let (status, body) = purge("wait=60s&timeout=2s").await;
    assert!(status == 503 && body.contains("Is a directory"), "{body}");
    let has_alarm = async |cluster: &Cluster| {
        let alarms = cluster.status(0).await.expect("status").alarms;
        alarms.iter().any(|it| it.contains("erased values"))
    };
    assert!(has_alarm(&cluster).await);

    cluster.kill_all();
    fs::remove_dir(&obstacle).expect("directory");
    cluster.start_all();
    cluster.leader().await;
    assert_eq!(purge("wait=60s").await.0, 200);
    assert!(!has_alarm(&cluster).await);
    assert_gone(&cluster, PURGED);
}

#[tokio::test]
async fn watches_and_older_views_show_no_erased_value() {
    let mut cluster = Cluster::single(&[]).await;
    wait_for_level(&cluster).await;
    let (client, raftctl) = (cluster.client().await, cluster.raftctl(0));
    let mut written = Vec::new();
    for namespace in ["purged", "off", "reused", "other"] {
        let put = client.write(Put::new(namespace, "k", "secret")).await;
        written.push((namespace, put.expect("put").revision));
    }
    let view = client
        .read(OpenView, Linearizable)
        .await
        .expect("view")
        .view;
    for (namespace, _) in &written {
        done(&raftctl, &format!("del {namespace} k"));
    }
    done(&raftctl, "history purge purged k --yes");
    done(&raftctl, "ns set off --history off --yes");
    done(&raftctl, "ns delete reused --yes");
    done(&raftctl, "ns create reused");
    for &(namespace, _) in &written {
        let list = List {
            namespace: namespace.to_owned(),
            view: Some(view),
            ..List::default()
        };
        let refusal = client.read(list, Linearizable).await.err();
        assert_eq!(
            refusal,
            (namespace != "other").then_some(Error::ViewNotFound)
        );
    }
    for restarts in [false, true] {
        if restarts {
            cluster.kill_all();
            cluster.start_all();
            cluster.settled().await;
        }
        let data = cluster.direct(0).await.data;
        for &(namespace, revision) in &written {
            let request = WatchRequest {
                namespace: namespace.to_owned(),
                target: WatchTarget::Key("k".into()),
                from: Cursor::at(revision),
                previous: true,
                keys_only: false,
                max_wait: Duration::from_secs(10),
            };
            match (
                namespace,
                data.watch(within(Duration::from_secs(30)), None, request)
                    .await
                    .expect("reply"),
            ) {
                ("other", reply) => assert_eq!(reply.expect("events").events[0].value, "secret"),
                (_, reply) => assert!(matches!(reply, Err(Error::Compacted { .. })), "{reply:?}"),
            }
        }
    }
}

async fn a_purge_covers_a_key_whose_lease_has_just_ended() {
    let cluster = Cluster::single(&[]).await;
    wait_for_level(&cluster).await;
    let client = cluster.client().await;
    let space = client.namespace("vault");
    let lease = client.grant_lease(Duration::from_secs(60)).await;
    let lease = lease.expect("lease").id;
    space.put("k", "secret").lease(lease).await.expect("put");
    client.revoke_lease(lease).await.expect("revoke");
    space.purge_key_history("k").await.expect("purge");
    let changes = space.key_history("k").await.expect("history").changes;
    assert!(changes[0].lacks_previous, "{changes:?}");
}

simulated!(a_purge_covers_a_key_whose_lease_has_just_ended);
