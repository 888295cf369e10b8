//! Scenario 15: the leader is overloaded in four ways at once. It rejects the excess with bounded memory,
//! and heartbeats are on time.

use std::{
    io::Write as _,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use common::{
    Error,
    transport::{Hello, MAX_HANDSHAKE_BYTES, Service},
    types::{Cursor, WatchReply, WatchRequest, WatchTarget},
};
use futures::future::join_all;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};

use crate::harness::{
    cluster::{Direct, greet, within},
    run::{Plan, Run},
    wire::{connect, is_closed},
};

/// Number of acknowledged calls before and during the flood.
const CALLS: usize = 100;

const FLOOD: &str = "flood of writes";
const HALF_OPEN: &str = "half-open connections";
const OVERSIZED: &str = "oversized frames";
const SLOW: &str = "slow watcher";

/// Connections, concurrent writes on each, and their size. Together twice the limit of a leader.
const FLOOD_CONNECTIONS: usize = 20;
const FLOOD_WRITES: usize = 32;
const FLOOD_BYTES: usize = 256 * 1024;

/// Half-open connections to each port.
const HALF_OPEN_PER_PORT: usize = 1000;

/// The start of a TLS handshake.
const CLIENT_HELLO: [u8; 11] = [22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3];

/// Clients and members share two cores, so use an even longer election timeout. The flood exceeds
/// the watch history.
const SETTINGS: [&str; 4] = ["--watch-history", "1MiB", "--election-timeout", "3s"];

const NAMESPACE: &str = "flood";

/// Timeout of a write.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Writers that write as fast as possible.
struct Flood {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    refused: Arc<AtomicUsize>,
    writers: Vec<JoinHandle<()>>,
}

impl Flood {
    async fn start(address: &str) -> Self {
        let mut flood = Self {
            stop: Arc::default(),
            acknowledged: Arc::default(),
            refused: Arc::default(),
            writers: Vec::new(),
        };
        let value = bytes::Bytes::from(vec![7; FLOOD_BYTES]);
        for _ in 0..FLOOD_CONNECTIONS {
            let direct = Direct::open(address, true).await.expect("connection");
            let direct = direct.with_timeout(TIMEOUT);
            let value = value.clone();
            let stop = Arc::clone(&flood.stop);
            let (acknowledged, refused) =
                (Arc::clone(&flood.acknowledged), Arc::clone(&flood.refused));
            flood.writers.push(tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    let puts = (0..FLOOD_WRITES)
                        .map(|key| direct.put(NAMESPACE, format!("{}", key % 8), value.clone()));
                    for outcome in join_all(puts).await {
                        match outcome {
                            Ok(_) => acknowledged.fetch_add(1, Ordering::Relaxed),
                            Err(Error::Overloaded { .. }) => {
                                refused.fetch_add(1, Ordering::Relaxed)
                            }
                            // Timeouts and redirects do not matter here.
                            Err(_) => 0,
                        };
                    }
                }
            }));
        }
        flood
    }

    /// Waits for the writers. Returns the numbers of acknowledged and rejected writes.
    async fn stop(self) -> (usize, usize) {
        self.stop.store(true, Ordering::Relaxed);
        for writer in self.writers {
            writer.await.expect("writer of the flood");
        }
        (
            self.acknowledged.load(Ordering::Relaxed),
            self.refused.load(Ordering::Relaxed),
        )
    }
}

/// Opens connections to both ports without completing the handshake.
fn half_open(ports: &[String; 2]) -> Vec<std::net::TcpStream> {
    let mut held = Vec::new();
    for number in 0..HALF_OPEN_PER_PORT {
        for address in ports {
            let mut socket = connect(address);
            let length = [0, 2, 4, CLIENT_HELLO.len() / 2][number % 4];
            // The member may have closed the connection already.
            let _ = socket.write_all(&CLIENT_HELLO[..length]);

            held.push(socket);
        }
    }
    held
}

/// Sends headers of oversized frames before the handshake. Returns whether all connections were closed.
fn oversized(ports: &[String; 2]) -> bool {
    let lengths = [MAX_HANDSHAKE_BYTES as u32 + 1, 64 << 20, u32::MAX];
    let mut all = ports.iter().flat_map(|address| {
        let sockets = lengths.map(|length| (connect(address), length));
        sockets.into_iter()
    });
    all.all(|(mut socket, length)| {
        let _ = socket.write_all(&length.to_be_bytes());
        is_closed(&mut socket)
    })
}

/// Sends the header of an oversized frame after the handshake. Returns whether the connection was closed.
async fn oversized_after_handshake(client: &str, length: u32) -> bool {
    let greeted = greet(client, Hello::new(Service::Data, false)).await;
    let mut socket = greeted.expect("greeting").0.into_inner();
    let _ = socket.write_all(&length.to_be_bytes()).await;
    let mut rest = Vec::new();
    timeout(TIMEOUT, socket.read_to_end(&mut rest))
        .await
        .is_ok()
}

/// Requests all changes since a cursor.
async fn watch(direct: &Direct, from: Cursor) -> Result<WatchReply, Error> {
    let request = WatchRequest {
        namespace: NAMESPACE.to_owned(),
        target: WatchTarget::Prefix(bytes::Bytes::new()),
        from,
        previous: false,
        keys_only: false,
        max_wait: Duration::ZERO,
    };
    let result = direct.data.watch(within(TIMEOUT), None, request).await;
    result.expect("reply")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: a long fault scenario"]
async fn s15_leader_is_overloaded() {
    let mut plan = Plan::new("rocksdb");
    plan.settings.extend(SETTINGS.map(str::to_owned));
    let mut run = Run::start(plan).await;
    run.cluster.turn_off_history(NAMESPACE).await;
    run.wait_for_calls(CALLS).await;
    let leader = run.leader().await;
    let term = run.cluster.status(leader).await.expect("status").term;
    let member = &run.cluster.members()[leader];
    let ports = [member.client().to_owned(), member.peer().to_owned()];

    let watcher = run.cluster.direct(leader).await;
    let put = watcher.put(NAMESPACE, "0", "before").await.expect("put");
    let watched = watch(&watcher, Cursor::at(put.revision)).await;
    let place = watched.expect("watch").next;
    run.start_fault(SLOW, "polls before and after the flood");
    run.start_fault(HALF_OPEN, format!("{HALF_OPEN_PER_PORT} on each port"));
    let targets = ports.clone();
    let held = spawn_blocking(move || half_open(&targets));
    let held = held.await.expect("sockets");
    run.start_fault(FLOOD, format!("{FLOOD_CONNECTIONS} connections"));
    let flood = Flood::start(&ports[0]).await;
    run.start_fault(OVERSIZED, "on both ports");
    let mut refused = true;
    for length in [64 << 20, u32::MAX] {
        refused &= oversized_after_handshake(&ports[0], length).await;
    }
    refused &= spawn_blocking(move || oversized(&ports))
        .await
        .expect("sockets");
    if refused {
        run.confirm_fault(OVERSIZED);
    }
    // Clients of all members make progress.
    run.wait_for_calls(CALLS).await;
    let gone = spawn_blocking(move || {
        let mut held = held;
        held.iter_mut().all(is_closed)
    });
    if gone.await.expect("sockets") {
        run.confirm_fault(HALF_OPEN);
    }
    let late = watch(&watcher, place).await;
    assert!(matches!(late, Err(Error::Compacted { .. })), "{late:?}");
    run.confirm_fault(SLOW);
    let (acknowledged, refused) = flood.stop().await;
    run.note(format!(
        "flood: {acknowledged} acknowledged, {refused} refused"
    ));
    if acknowledged > 0 && refused > 0 {
        run.confirm_fault(FLOOD);
    }
    let status = run.cluster.status(leader).await.expect("status");
    assert_eq!(status.term, term, "there was an election");
    run.recover().await;
    run.finish(300).await;
}
