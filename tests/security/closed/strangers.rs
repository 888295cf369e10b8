//! Clients and nodes without a valid token.

use std::{net::TcpStream as StdStream, sync::Arc, time::Duration};

use common::{
    token::{KeyHash, Token, TokenKind},
    transport::Credentials,
    types::{ChangeAccess, CreateToken},
};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::{net::TcpStream, task::JoinSet};

use super::{local, start};
use crate::harness::cluster::{
    Cluster, DEFAULT_TIMEOUT, FAST_ELECTIONS, Raftctl, client_of, wait_for,
};

#[tokio::test]
async fn strangers_get_an_error_that_says_what_to_do() {
    let mut cluster = start(1, &[]).await;
    let address = cluster.address(0).to_owned();
    let get = ["get", "default", "k"];
    let rejected = |token: Option<&Token>, words: &str| {
        let run = Raftctl::new(&address).with_token(token).run(&get);
        assert_eq!(run.code, 8, "{}", run.stderr);
        assert!(run.stderr.contains(words), "{}", run.stderr);
    };
    rejected(None, "this cluster is secured: use TLS and a token");
    let foreign = Token::generate(TokenKind::Client, KeyHash::of(b"another CA"));
    rejected(Some(&foreign), "nothing was sent to it");
    let client = client_of(&address);
    let ca = client.credentials().expect("token").ca();
    let unknown = Token::generate(TokenKind::Client, ca);
    rejected(
        Some(&unknown),
        "has expired, or this member does not know it",
    );

    let short = Token::generate(TokenKind::Client, ca);
    let create = CreateToken {
        hash: short.hash(),
        user: Some("tests".to_owned()),
        label: String::new(),
        ttl: Some(Duration::from_secs(1)),
    };
    let created = client.write(ChangeAccess::from(create)).await;
    created.expect("token is created");
    wait_for("the token expires", async || {
        let run = Raftctl::new(&address).with_token(Some(&short)).run(&get);
        (run.code == 8).then_some(())
    })
    .await;

    // Every protocol has its own error.
    for (request, words) in [
        (
            "GET /v1/ns HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "401 Unauthorized",
        ),
        (r#"{"type":"ping"}"#, "this cluster is secured"),
        // The connection ends because no login follows.
        ("PING\r\n", "-NOAUTH"),
    ] {
        let reply = exchange(&address, request);
        assert!(reply.contains(words), "{reply}");
    }

    // A node that waits to join answers its own operator.
    let join_token = Token::generate(TokenKind::Join, ca).reveal();
    let waiting = cluster.add_open(&["--wait", "--token", &join_token]);
    cluster.member(waiting).start();
    wait_for("the node says that it waits", async || {
        let run = local(&cluster, waiting, &["status"]);
        run.text().contains("waiting").then_some(())
    })
    .await;

    // Nodes without a valid token do not get in.
    let peer = cluster.members()[0].peer().to_owned();
    let mut nodes = Vec::new();
    for (token, words) in [
        (None, "belongs to a secured cluster"),
        (
            Some(Token::generate(TokenKind::Join, ca)),
            "raftctl members invite",
        ),
    ] {
        let mut settings = vec!["--join".to_owned(), peer.clone()];
        if let Some(token) = &token {
            settings.extend(["--token".to_owned(), token.reveal()]);
        }
        let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
        let index = cluster.add_open(&settings);
        let (code, stderr) = cluster.member(index).refused().await;
        assert_eq!(code, Some(5), "{stderr}");
        assert!(stderr.contains(words), "{stderr}");
        nodes.push(index);
    }
    let foreign = Token::generate(TokenKind::Join, KeyHash::of(b"another CA")).reveal();
    let index = cluster.add_open(&["--join", &peer, "--token", &foreign]);
    cluster.member(index).start();
    wait_for(
        "the node says that the cluster is another one",
        async || {
            let log = cluster.members()[index].stderr();
            log.contains("does not belong to this cluster")
                .then_some(())
        },
    )
    .await;

    // A token is not sent to an open cluster.
    let open = Cluster::single(&[]).await;
    let run = Raftctl::new(open.address(0))
        .with_token(Some(&unknown))
        .run(&get);
    assert_eq!(run.code, 8, "{}", run.stderr);
    assert!(
        run.stderr.contains("connect without a token"),
        "{}",
        run.stderr
    );
}

/// Sends a plaintext request and returns the reply.
fn exchange(address: &str, request: &str) -> String {
    use std::io::{ErrorKind, Read, Write};
    let mut socket = StdStream::connect(address).expect("connection");
    socket.write_all(request.as_bytes()).expect("request");
    let mut reply = Vec::new();
    socket
        .set_read_timeout(Some(DEFAULT_TIMEOUT))
        .expect("timeout");
    let error = socket
        .read_to_end(&mut reply)
        .err()
        .map(|error| error.kind());
    assert_ne!(
        error,
        Some(ErrorKind::WouldBlock),
        "the connection stays open"
    );
    String::from_utf8_lossy(&reply).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: other tests could cause an election"]
async fn silent_connections_and_a_flood_of_handshakes_do_not_delay_heartbeats() {
    // This must hold with the timeout of the product.
    let cluster = start(3, &FAST_ELECTIONS).await;
    let leader = cluster.leader().await;
    let term = cluster.status(leader).await.expect("status").term;
    let ports = [cluster.address(leader), cluster.members()[leader].peer()];
    // The usual soft limit of 1,024 open files is too low.
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("limit");
    let silent: Vec<_> = (0..2000)
        .map(|number| StdStream::connect(ports[number % 2]).expect("connection"))
        .collect();
    let token = Token::generate(TokenKind::Client, KeyHash::of(b"another CA"));
    let stranger = Arc::new(Credentials::new(token));
    let mut flood = JoinSet::new();
    for number in 0..32 {
        let (stranger, address) = (Arc::clone(&stranger), ports[number % 2].to_owned());
        flood.spawn(async move {
            let mut handshakes = 0;
            while let Ok(socket) = TcpStream::connect(&address).await {
                handshakes += usize::from(stranger.encrypt(socket).await.is_ok());
                if handshakes >= 30 {
                    break;
                }
            }
            handshakes
        });
    }
    // Clients are served at the same time.
    let client = cluster.client().await;
    let space = client.namespace("default");
    let mut handshakes = 0;
    while let Some(ended) = flood.join_next().await {
        handshakes += ended.expect("task");
        space.put("k", "v").await.expect("put");
    }
    assert!(handshakes >= 500, "{handshakes} handshakes");
    let status = cluster.status(leader).await.expect("status");
    assert_eq!(status.term, term, "there was an election");
    drop(silent);
}
