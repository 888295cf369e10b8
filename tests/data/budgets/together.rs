//! Clients of all protocols stall and flood nearly full members at the same time.

use std::{future::pending, io::Write, iter::repeat_with, net::TcpStream, time::Duration};

use bytes::Bytes;
use common::{
    protocol::DataRequest,
    types::{Consistency, Get, Put},
};
use hyper::Method;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncWriteExt, copy, sink},
    task::JoinSet,
};

use super::Limited;
use crate::harness::{
    cluster::{Cluster, Http, wait_for},
    resp::{self, command, eval},
    wire::{connect, greeted, request},
};

/// The size of a large value or message.
const LARGE: usize = 1_000_000;

/// The data leaves this much of `--max-memory` free.
const FREE: u64 = 8 << 20;

const SUBSCRIBERS: usize = 400;

/// Enough to fill the buffers of a socket, and the memory for messages.
const MESSAGES: usize = 16;

fn large() -> String {
    "v".repeat(LARGE)
}

/// Clients that misbehave until this is dropped.
#[derive(Default)]
struct Load(JoinSet<()>);

fn asynchronous(socket: TcpStream) -> tokio::net::TcpStream {
    socket.set_nonblocking(true).expect("option");
    tokio::net::TcpStream::from_std(socket).expect("socket")
}

impl Load {
    /// Starts clients that send `times` copies of some bytes, and read nothing.
    fn stall(&mut self, clients: usize, open: impl Fn() -> TcpStream, bytes: &[u8], times: usize) {
        let bytes = Bytes::copy_from_slice(bytes);
        for socket in repeat_with(open).take(clients) {
            let (mut socket, bytes) = (asynchronous(socket), bytes.clone());
            self.0.spawn(async move {
                for _ in 0..times {
                    if socket.write_all(&bytes).await.is_err() {
                        return;
                    }
                }
                pending().await
            });
        }
    }

    /// Starts clients that send some bytes again and again, and read all replies.
    fn flood(&mut self, clients: usize, open: impl Fn() -> TcpStream, bytes: &[u8]) {
        let bytes = Bytes::copy_from_slice(bytes);
        for socket in repeat_with(open).take(clients) {
            let ((mut input, mut output), bytes) =
                (asynchronous(socket).into_split(), bytes.clone());
            self.0
                .spawn(async move { drop(copy(&mut input, &mut sink()).await) });
            self.0
                .spawn(async move { while output.write_all(&bytes).await.is_ok() {} });
        }
    }

    fn add_rpc(&mut self, address: &str) {
        let open = || greeted(address);
        let get = |id| {
            let get = DataRequest::Read {
                on_behalf_of: None,
                consistency: Consistency::Linearizable,
                query: Get::new("default", "large").into(),
            };
            request(id, 60_000, get)
        };
        let put = DataRequest::Write {
            on_behalf_of: None,
            tag: None,
            command: Put::new("default", "flood", large()).into(),
        };
        let put = request(0, 60_000, put);
        self.stall(4, open, &Vec::from_iter((0..100).flat_map(get)), 1);
        self.stall(4, open, &put[..LARGE / 2], 1);
        self.flood(1, open, &put);
    }

    fn add_http(&mut self, address: &str) {
        let open = || connect(address);
        let message = |line: &str, body: &str| {
            let head = format!("Host: {address}\r\nContent-Length: {}", body.len());
            format!("{line} HTTP/1.1\r\n{head}\r\n\r\n{body}").into_bytes()
        };
        let get = json!({"get": {"key": "large"}});
        let txn = json!({"namespace": "default", "then": vec![get; 7]}).to_string();
        let put = message("PUT /v1/kv/default/flood", &large());
        self.stall(12, open, &message("GET /v1/kv/default/large?meta", ""), 20);
        self.stall(2, open, &message("POST /v1/txn", &txn), 2);
        self.stall(4, open, &put[..LARGE / 2], 1);
        self.flood(1, open, &put);
    }

    fn add_redis(&mut self, address: &str) {
        let open = || connect(address);
        let set = command("SET flood").arg(large()).get_packed_command();
        let echo = command("ECHO").arg(large()).get_packed_command();
        let script = eval("return ('x'):rep(1e6)").get_packed_command();
        self.stall(12, open, &command("GET large").get_packed_command(), 20);
        self.stall(4, open, &set[..LARGE / 2], 1);
        self.stall(2, open, &script, 20);
        // These pipelines are longer than any that a member buffers.
        self.stall(2, open, &echo, 200);
        self.flood(1, open, &set);
    }

    fn add_classic(&mut self, address: &str) {
        let get = json!({"type": "get", "key": "large"}).to_string();
        self.stall(20, || connect(address), get.as_bytes(), 1);
    }
}

/// Reads a key with each protocol. Returns the sizes of the values.
async fn read_everywhere(cluster: &Cluster, index: usize, key: &'static str) -> [Option<usize>; 4] {
    let address = cluster.address(index).to_owned();
    let rpc = async {
        let direct = cluster.direct(index).await;
        let found = direct.get("default", key, Consistency::Linearizable).await;
        Some(found.ok()?.entry?.value.len())
    };
    let http = async {
        let (mut client, path) = (Http::new(&address), format!("/v1/kv/default/{key}"));
        let response = client.send(Method::GET, &path, &[], "").await.ok()?;
        (response.status() == 200).then(|| response.body().len())
    };
    let (to, get) = (address.clone(), format!("GET {key}"));
    let redis = tokio::task::spawn_blocking(move || {
        let reply = resp::Client::connect(&to).run(&get);
        reply.strip_suffix(" bytes")?.parse().ok()
    });
    let (to, get) = (address.clone(), json!({"type": "get", "key": key}));
    let classic = tokio::task::spawn_blocking(move || {
        let mut socket = connect(&to);
        socket.write_all(get.to_string().as_bytes()).ok()?;
        let reply: Value = serde_json::from_reader(std::io::BufReader::new(socket)).ok()?;
        Some(reply["data"]["value"].as_str()?.len())
    });
    let (rpc, http, redis, classic) = tokio::join!(rpc, http, redis, classic);
    [rpc, http, redis.expect("Redis"), classic.expect("classic")]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: heavy load"]
async fn nearly_full_members_answer_while_all_protocols_stall_and_flood() {
    const SMALL: usize = 2000;
    let mut limited = Limited::with(&[]).await;
    let cluster = &limited.cluster;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let client = cluster.client().await.with_timeout(Duration::from_secs(60));
    let space = client.namespace("default");
    space.put("small", "v".repeat(SMALL)).await.expect("put");
    space.put("large", large()).await.expect("put");
    cluster.turn_off_history("default").await;
    for number in 0.. {
        let details = cluster.details(leader).await.expect("details");
        if details.memory_bytes + FREE > details.max_memory_bytes {
            break;
        }
        space.put(format!("k{number}"), large()).await.expect("put");
    }

    let subscribe = || {
        let mut client = resp::Client::connect(cluster.address(leader));
        assert_eq!(client.run("SUBSCRIBE news"), "[subscribe news 1]");
        client
    };
    let stalled = Vec::from_iter(repeat_with(subscribe).take(SUBSCRIBERS));
    let mut subscriber = subscribe();
    let mut load = Load::default();
    for address in [leader, follower].map(|index| cluster.address(index)) {
        load.add_rpc(address);
        load.add_http(address);
        load.add_redis(address);
        load.add_classic(address);
    }
    wait_for("health reports the wait", async || {
        let health = cluster.raftctl(leader).run(&["health"]);
        health.text().contains("for memory").then_some(())
    })
    .await;

    // Small requests succeed at the first attempt.
    for index in [leader, follower] {
        assert_eq!(
            read_everywhere(cluster, index, "small").await,
            [Some(SMALL); 4]
        );
        let mut redis = resp::Client::connect(cluster.address(index));
        assert_eq!(redis.run("DEL missing"), "0");
    }
    let mut publisher = resp::Client::connect(cluster.address(3 - leader - follower));
    let publish = [command("PUBLISH news").arg(large()).to_owned()];
    for _ in 0..MESSAGES {
        let is_published = async || (publisher.pipeline(&publish) == ["0"]).then_some(());
        wait_for("a message is published", is_published).await;
        assert_eq!(
            subscriber.receive(),
            format!("[message news {LARGE} bytes]")
        );
    }
    // Large ones succeed when the slow clients before them are evicted.
    for index in [leader, follower] {
        wait_for("each protocol returns a large value", async || {
            let sizes = read_everywhere(cluster, index, "large").await;
            (sizes == [Some(LARGE); 4]).then_some(())
        })
        .await;
    }
    drop((load, stalled));
    limited.assert_unharmed("stalling and flooding").await;
}
