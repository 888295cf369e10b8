//! The CA is replaced as the manual describes it, while clients keep working.

use std::{fs, path::Path, time::Duration};

use common::{Client, ClientConfig, token::Token, transport::Credentials, types::ProblemCode};

use super::{invite, local, wait_for_voters};
use crate::harness::{
    background::BackgroundClient,
    cluster::{Access, Cluster, Member, Raftctl, daemon, finish, wait_for},
    curl::curl,
};

/// Repeats a command on a member until it succeeds, and returns its output.
async fn succeed(cluster: &Cluster, index: usize, arguments: &[&str]) -> String {
    wait_for(&arguments.join(" "), async || {
        let run = local(cluster, index, arguments);
        (run.code == 0).then(|| run.text())
    })
    .await
}

async fn replace_authority(cluster: &mut Cluster, index: usize, new: &Path) {
    let member = cluster.member(index);
    fs::copy(new, member.data().join("tls/ca.key")).expect("copy");
    member.terminate();
    member.exited().await;
    member.start();
    succeed(cluster, index, &["ns", "ls"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_leaked_authority_is_replaced_without_an_outage() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    let client = cluster.client().await;
    let old_token = client.credentials().and_then(Credentials::token).cloned();
    let invitation = invite(&cluster, 0);
    let [new, old_ca] = ["new.pem", "old-ca.pem"].map(|it| cluster.directory().join(it));
    let published = cluster.members()[0].data().join("tls/ca.pem");
    fs::copy(&published, &old_ca).expect("copy");
    assert_eq!(finish(daemon().args(["ca", "new"]).arg(&new), None).code, 0);
    let unmoved = BackgroundClient::start(client);

    replace_authority(&mut cluster, 0, &new).await;
    let token = succeed(&cluster, 0, &["token", "new", "tests"]).await;
    let token: Token = token.parse().expect("token");
    let mut config = ClientConfig::new(cluster.members().iter().map(Member::client));
    config.credentials = Some(Credentials::new(token.clone()));
    config.timeout = Duration::from_secs(30);
    let moved = BackgroundClient::start_in("moved", Client::new(config));
    for leader in ["n1", "n2"] {
        succeed(&cluster, 0, &["leader", "transfer", leader, "--yes"]).await;
        unmoved.makes_progress().await;
        moved.makes_progress().await;
    }
    wait_for("health names the other members", async || {
        let health = local(&cluster, 0, &["health"]);
        (health.code == 1 && health.text().contains("has another CA than n2, n3")).then_some(())
    })
    .await;
    unmoved.finish().await;

    for index in [1, 2] {
        replace_authority(&mut cluster, index, &new).await;
        moved.makes_progress().await;
    }
    moved.finish().await;
    succeed(&cluster, 0, &["health"]).await;

    let (new_ca, old_token) = (published.to_str().unwrap(), old_token.expect("token"));
    for member in cluster.members() {
        let url = format!("https://{}/v1/ns", member.client());
        let get = |ca: &str, token: &Token| {
            curl(&["--cacert", ca, "--oauth2-bearer", &token.reveal(), &url])
        };
        get(new_ca, &token).expect("response").expect(200);
        let refused = get(new_ca, &old_token).expect("response");
        refused.fails(401, "unauthenticated");
        assert!(get(old_ca.to_str().unwrap(), &token).is_none());
        // Its settings still name the old file.
        assert!(member.stderr().contains("--ca is ignored"));
    }
    let invited = cluster.add_open(&Vec::from_iter(invitation.iter().map(String::as_str)));
    cluster.member(invited).start();
    wait_for("an old invitation fails", async || {
        let log = cluster.members()[invited].stderr();
        log.contains("does not belong to this cluster")
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn an_open_cluster_reports_a_ca_and_is_secured_by_a_restore() {
    let mut cluster = Cluster::start(&[]).await;
    cluster
        .client()
        .await
        .namespace("default")
        .put("k", "v")
        .await
        .expect("put");
    let backup = cluster.save_backup().await;
    cluster.member(2).kill();
    cluster
        .member(2)
        .set(&["--ca", "cluster.pem", "--tls-min-version", "1.3"]);
    cluster.member(2).start();
    cluster
        .await_problem(2, ProblemCode::SettingIgnored, true)
        .await;
    let health = cluster.raftctl(0).run(&["health", "--json"]).text();
    for flag in ["--ca", "--tls-min-version"] {
        assert!(
            health.contains(&format!("n3: {flag} is ignored")),
            "{health}"
        );
        cluster.member(2).unset(flag);
    }

    cluster.close();
    cluster.restore(&backup).await;
    let get = ["get", "default", "k"];
    cluster.raftctl(2).run(&get).prints("v");
    assert_eq!(Raftctl::new(cluster.address(2)).run(&get).code, 8);
}

#[tokio::test]
async fn an_open_cluster_of_one_is_secured_by_a_ca_and_grows() {
    let mut cluster = Cluster::single(&[]).await;
    // A new member receives this log in several parts, and the first names no key of the leader.
    let space = cluster.client().await.namespace("default");
    for _ in 0..10 {
        space.put("large", vec![1; 1_000_000]).await.expect("put");
    }
    cluster.member(0).kill();
    cluster.close();
    let mut cluster = cluster.started().await;
    assert_eq!(Raftctl::new(cluster.address(0)).run(&["ls"]).code, 8);
    let second = cluster.add(&["--join", cluster.members()[0].peer().to_owned().as_str()]);
    cluster.member(second).start();
    wait_for_voters(&cluster, 2).await;
    assert_eq!(local(&cluster, 1, &["put", "default", "k", "v"]).code, 0);
    cluster.assert_replicas_equal("default").await;
}
