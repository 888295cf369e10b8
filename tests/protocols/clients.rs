//! The list of connections, in `raftctl clients` and in CLIENT LIST.

use common::transport;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    harness::{
        cluster::{Cluster, DEFAULT_TIMEOUT, Raftctl, client_of, wait_for},
        resp::Client,
    },
    security::closed,
};

#[tokio::test]
async fn a_connection_is_listed_until_it_closes() {
    let cluster = Cluster::start(&[]).await;
    let mut worker = Client::connect(cluster.address(1));
    let id = worker.run("CLIENT ID");
    worker.run("CLIENT SETNAME worker; SELECT carts");

    let mut other = Client::connect(cluster.address(1));
    let one = other.run(&format!("CLIENT LIST ID {id}"));
    assert_eq!(one.lines().count(), 1, "{one}");
    assert!(one.contains(" name=worker ") && one.contains(" namespace=carts "));
    assert_eq!(other.run("CLIENT LIST TYPE pubsub"), "");
    assert!(other.run("CLIENT LIST ID x").starts_with("-ERR"));

    let find = || {
        let run = cluster.raftctl(0).run(&["clients", "-o", "json"]);
        assert_eq!(run.code, 0, "{run:?}");
        let is_worker = |client: &Value| client["name"] == "worker";
        run.objects().into_iter().find(is_worker)
    };
    let found = find().expect("connection");
    assert_eq!((&found["member"], &found["id"]), (&"n2".into(), &id.into()));
    assert_eq!(found["protocol"], "redis");
    assert!(found["requests"].as_u64() >= Some(3), "{found}");
    drop(worker);
    wait_for("it is gone", async || find().is_none().then_some(())).await;
}

#[tokio::test]
async fn a_user_without_the_grant_monitor_sees_only_its_own_connections() {
    let cluster = closed::start(1, &[]).await;
    let _other = cluster.direct(0).await;
    for (user, grant, sees_others) in [("shop", "write:shop", false), ("ops", "monitor", true)] {
        let token = closed::local(&cluster, 0, &["user", "add", user, grant]).text();
        let client = client_of(cluster.address(0));
        let socket = transport::connect(cluster.address(0), client.credentials());
        let mut socket = socket.await.expect("connection");
        let requests = format!("auth {}\r\nclient list\r\nquit\r\n", token.trim());
        socket.write_all(requests.as_bytes()).await.expect("write");
        socket.flush().await.expect("flush");
        let mut replies = String::new();
        let read = tokio::time::timeout(DEFAULT_TIMEOUT, socket.read_to_string(&mut replies));
        read.await.expect("the connection ends").expect("replies");
        assert!(replies.contains(&format!(" user={user} ")), "{replies}");
        assert_eq!(replies.contains("protocol=rpc"), sees_others, "{replies}");

        let token = token.trim().parse().expect("token");
        let raftctl = Raftctl::new(cluster.address(0)).with_token(Some(&token));
        let run = raftctl.run(&["clients"]);
        assert_eq!(run.code, if sees_others { 0 } else { 8 }, "{run:?}");
    }
}
