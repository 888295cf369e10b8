//! Expired keys and tokens do not return after a restart or a restore.

use std::time::{Duration, Instant};

use common::token::Token;

use super::{local, start};
use crate::harness::cluster::{Cluster, Raftctl, daemon, finish, wait_for};

const TTL: Duration = Duration::from_secs(4);

/// Checks the first requests to a member that has just started.
async fn assert_expired(cluster: &Cluster, guest: &Token) {
    cluster.leader().await;
    let guest = Raftctl::new(cluster.address(0)).with_token(Some(guest));
    let refused = guest.run(&["user", "ls"]);
    assert!(refused.stderr.contains("expired"), "{refused:?}");

    let space = cluster.client().await.namespace("default");
    assert_eq!(space.get("link").await, Ok(None));
    let lasting = space.get("lasting").await.expect("get").expect("key");
    assert!(lasting.ttl < Some(Duration::from_secs(3601) - TTL));
}

#[tokio::test]
async fn a_key_and_a_token_end_while_the_cluster_is_down() {
    let mut cluster = start(1, &[]).await;
    let space = cluster.client().await.namespace("default");
    let lasting = space.put("lasting", "v").ttl(Duration::from_secs(3600));
    lasting.await.expect("put");
    let expires = format!("--expires={}s", TTL.as_secs());
    let added = local(&cluster, 0, &["user", "add", "guest", "admin", &expires]);
    let guest: Token = added.text().trim().parse().expect("token");
    space.put("link", "secret").ttl(TTL).await.expect("put");
    let written = Instant::now();
    let backup = cluster.save_backup().await;

    cluster.kill_all();
    wait_for("the TTL has passed", async || {
        (written.elapsed() > TTL).then_some(())
    })
    .await;
    cluster.start_all();
    assert_expired(&cluster, &guest).await;

    cluster.restore(&backup).await;
    assert_expired(&cluster, &guest).await;

    let extracts_link = |options: &[&str]| {
        let mut extract = daemon();
        extract.arg("extract").arg(&backup).args(options);
        let printed = finish(extract.args(["--namespace", "default"]), None).text();
        assert!(printed.contains("lasting"), "{printed}");
        printed.contains("secret")
    };
    assert!(!extracts_link(&[]));
    assert!(extracts_link(&["--keep-expired"]));
}
