//! More tokens than a member keeps embedded clients for.

use common::{
    Client,
    token::{Token, TokenKind},
    transport::{self, Socket},
    types::{ChangeAccess, CreateToken, Grant, GrantMode, Grantee, SetGrants},
};
use futures::{StreamExt, TryStreamExt, stream};
use hyper::{Method, StatusCode};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::harness::cluster::{Cluster, Http, credentials, wait_for};

/// A member keeps the clients of this many tokens.
const KEPT: usize = 1000;

/// A closed cluster of one. [`Http`] uses the token of the harness, unless it gets another one.
struct Setup {
    cluster: Cluster,
    admin: Client,
}

impl Setup {
    async fn start() -> Self {
        let mut cluster = Cluster::prepare(1, &[]);
        cluster.close();
        cluster.start_all();
        cluster.leader().await;
        let admin = cluster.client().await;
        Self { cluster, admin }
    }

    fn http(&self) -> Http {
        Http::new(self.cluster.address(0))
    }

    /// Returns tokens that the cluster does not know.
    fn invalid_tokens(&self) -> Vec<Token> {
        let ca = self.admin.credentials().expect("credentials").ca();
        let generate = |_| Token::generate(TokenKind::Client, ca);
        (0..KEPT).map(generate).collect()
    }

    async fn valid_tokens(&self) -> Vec<Token> {
        let user = ChangeAccess::from(SetGrants {
            to: Grantee::User("reader".to_owned()),
            grants: vec![Grant::Read("default".into())],
            mode: GrantMode::Create,
        });
        self.admin.write(user).await.expect("user");
        let tokens = self.invalid_tokens();
        let created = stream::iter(&tokens).map(async |token| {
            let create = ChangeAccess::from(CreateToken {
                hash: token.hash(),
                user: Some("reader".to_owned()),
                label: String::new(),
                ttl: None,
            });
            self.admin.write(create).await
        });
        let created: Result<Vec<_>, _> = created.buffer_unordered(100).try_collect().await;
        created.expect("tokens");
        tokens
    }

    /// Sends one request with each token.
    async fn read_with(&self, tokens: &[Token], expected: StatusCode) {
        let mut http = self.http();
        for token in tokens {
            let bearer = format!("Bearer {}", token.reveal());
            let headers = [("authorization", bearer.as_str())];
            let response = http.send(Method::GET, "/v1/kv/default", &headers, "");
            let response = response.await.expect("response");
            assert_eq!(response.status(), expected, "{response:?}");
            if response.headers().contains_key("connection") {
                http.close();
            }
        }
    }

    /// Sends a request with the token of the harness, and returns the body.
    async fn send(&self, method: Method, path: &str) -> String {
        let response = self.http().send(method, path, &[], "").await;
        let response = response.expect("response");
        assert!(response.status().is_success(), "{path}: {response:?}");
        String::from_utf8(response.body().to_vec()).expect("text")
    }

    async fn keys(&self) -> u64 {
        let count = self.admin.namespace("default").count("").await;
        count.expect("count")
    }

    /// Writes a new key twice, because the second write of a client opens a session. Returns the number of
    /// sessions.
    async fn sessions_after_writing(&self, key: &str) -> u64 {
        for key in [format!("{key}-1"), format!("{key}-2")] {
            self.send(Method::PUT, &format!("/v1/kv/default/{key}"))
                .await;
        }
        let current = format!("\nraftnode_keys {}\n", self.keys().await);
        wait_for("the metrics are current", async || {
            let metrics = self.send(Method::GET, "/metrics").await;
            let mut lines = metrics.lines().filter(|_| metrics.contains(&current));
            lines.find_map(|line| line.strip_prefix("raftnode_sessions ")?.parse().ok())
        })
        .await
    }
}

/// Sends a Redis command that must reply OK.
async fn redis(connection: &mut BufReader<Socket>, command: &str) {
    let line = format!("{command}\r\n");
    connection.write_all(line.as_bytes()).await.expect("sent");
    connection.flush().await.expect("sent");
    let mut reply = String::new();
    connection.read_line(&mut reply).await.expect("reply");
    assert_eq!(reply, "+OK\r\n");
}

async fn an_active_token_keeps_its_session_among_many_others() {
    let setup = Setup::start().await;
    let valid = setup.valid_tokens().await;
    let before = setup.sessions_after_writing("a").await;
    assert!(before > 0);

    let invalid = setup.invalid_tokens();
    setup.read_with(&invalid, StatusCode::UNAUTHORIZED).await;
    let after = setup.sessions_after_writing("b").await;
    assert!(after <= before, "invalid tokens evicted it");

    for half in valid.chunks(KEPT / 2) {
        setup.send(Method::GET, "/v1/kv/default").await;
        setup.read_with(half, StatusCode::OK).await;
    }
    let after = setup.sessions_after_writing("c").await;
    assert!(after <= before, "older tokens were not evicted first");
}

simulated!(an_active_token_keeps_its_session_among_many_others);

async fn eviction_interrupts_no_watch_lock_or_connection() {
    let setup = Setup::start().await;
    let others = setup.valid_tokens().await;
    let address = setup.cluster.address(0);
    let credentials = credentials(address).expect("credentials");
    let socket = transport::connect(address, Some(&credentials)).await;
    let mut connection = BufReader::new(socket.expect("connection"));
    let token = credentials.token().expect("token").reveal();
    redis(&mut connection, &format!("AUTH {token}")).await;
    let watch = setup.http().events("/v1/watch/default?key=k", None).await;
    let mut events = watch.expect("stream").into_body();
    let lock = async || {
        let path = "/v1/locks/default/lock?ttl=5m&wait=60s";
        let body = setup.send(Method::POST, path).await;
        let lock: Value = serde_json::from_str(&body).expect("JSON");
        format!("/v1/leases/{}", lock["lease"].as_str().expect("lease"))
    };
    let first = lock().await;

    let evict_and_release = async {
        let is_queued = async || (setup.keys().await == 2).then_some(());
        wait_for("the second request waits for the lock", is_queued).await;
        setup.read_with(&others, StatusCode::OK).await;
        setup.send(Method::POST, &first).await;
        setup.send(Method::DELETE, &first).await;
    };
    let (second, ()) = tokio::join!(lock(), evict_and_release);
    assert_ne!(second, first);
    setup.send(Method::POST, &second).await;

    redis(&mut connection, "SET k v").await;
    while events.next().await.expect("stream").expect("event").name != "put" {}
}

simulated!(eviction_interrupts_no_watch_lock_or_connection);
