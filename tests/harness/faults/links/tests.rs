//! Links between a client and a server in this process.

use std::{
    io,
    net::{Ipv4Addr, SocketAddrV4},
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::{JoinHandle, JoinSet},
};

use super::{Delay, Links};
use crate::harness::cluster::{free_port, wait_for};

/// The index of the client.
const CALLER: usize = 0;
/// The index of the server.
const TARGET: usize = 1;

/// Time without data that counts as silence.
const SILENCE: Duration = Duration::from_millis(300);

/// Links to a server that echoes all data.
struct Setup {
    links: Links,
    address: SocketAddrV4,
    target: SocketAddrV4,
    listener: Option<JoinHandle<()>>,
    /// Number of bytes that the server has received.
    got: Arc<AtomicU64>,
}

fn address() -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::LOCALHOST, free_port())
}

impl Setup {
    /// Uses the process id `caller` for the client.
    async fn of(caller: u32) -> Self {
        let links = Links::new(7);
        links.put_before(address(), address(), Arc::new(AtomicU32::new(caller)));
        let (address, target) = (address(), address());
        links.put_before(address, target, Arc::default());
        let mut setup = Self {
            links,
            address,
            target,
            listener: None,
            got: Arc::default(),
        };
        setup.start_server().await;
        setup
    }

    async fn new() -> Self {
        Self::of(std::process::id()).await
    }

    async fn start_server(&mut self) {
        let listener = TcpListener::bind(self.target).await.expect("free port");
        let got = Arc::clone(&self.got);
        self.listener = Some(tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                connections.spawn(echo(socket, Arc::clone(&got)));
            }
        }));
        wait_for("the port is open", async || {
            TcpStream::connect(self.address).await.ok()
        })
        .await;
    }

    /// Closes the listener and all connections, as the kernel does when a process is killed.
    async fn kill_server(&mut self) {
        let listener = self.listener.take().expect("running server");
        listener.abort();
        let _ = listener.await;
    }

    /// Opens a connection and exchanges one byte.
    async fn connect(&self) -> TcpStream {
        let mut socket = TcpStream::connect(self.address).await.expect("accepted");
        socket.write_all(b"!").await.expect("sent");
        assert_eq!(socket.read_u8().await.expect("reply"), b'!');
        socket
    }
}

async fn echo(mut socket: TcpStream, got: Arc<AtomicU64>) {
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = socket.read(&mut buffer).await {
        got.fetch_add(count as u64, Ordering::Relaxed);
        if socket.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}

/// Returns whether nothing arrives for a while, not even the end of the connection.
async fn is_silent(socket: &mut TcpStream) -> bool {
    tokio::time::timeout(SILENCE, socket.read_u8())
        .await
        .is_err()
}

/// Waits for the end of a connection.
async fn end(socket: &mut TcpStream) -> io::Result<usize> {
    let read = async { socket.read(&mut [0; 16]).await };
    tokio::time::timeout(Duration::from_secs(5), read)
        .await
        .expect("connection ends")
}

#[tokio::test]
async fn a_cut_link_hangs_and_a_dead_process_refuses_connections() {
    let mut setup = Setup::new().await;
    let mut open = setup.connect().await;
    setup.links.cut(CALLER, TARGET);
    let mut call = TcpStream::connect(setup.address).await.expect("accepted");
    for socket in [&mut open, &mut call] {
        socket.write_all(b"?").await.expect("sent");
        assert!(is_silent(socket).await);
    }
    assert_eq!(setup.links.stats(CALLER, TARGET).held, 2);
    setup.links.heal();
    for socket in [&mut open, &mut call] {
        assert_eq!(socket.read_u8().await.expect("reply"), b'?');
    }
    setup.kill_server().await;
    assert_eq!(end(&mut open).await.expect("orderly end"), 0);
    // The first connection attempt is reset. After that, the port is closed.
    wait_for("calls are refused", async || {
        match TcpStream::connect(setup.address).await {
            Ok(mut socket) => {
                assert_ne!(end(&mut socket).await.ok(), Some(1));
                None
            }
            Err(error) => (error.kind() == io::ErrorKind::ConnectionRefused).then_some(()),
        }
    })
    .await;
    setup.start_server().await;
    setup.connect().await;
}

#[tokio::test]
async fn an_exiting_process_closes_connections_over_a_cut_link() {
    let mut setup = Setup::new().await;
    let mut open = setup.connect().await;
    setup.links.cut_one_way(CALLER, TARGET);
    open.write_all(b"lost").await.expect("sent");
    wait_for("data is held back", async || {
        (setup.links.stats(CALLER, TARGET).held == 1).then_some(())
    })
    .await;
    setup.kill_server().await;
    assert_eq!(end(&mut open).await.expect("orderly end"), 0);
}

#[tokio::test]
async fn a_one_way_cut_delays_data_in_one_direction() {
    let setup = Setup::new().await;
    let mut open = setup.connect().await;
    setup.links.cut_one_way(TARGET, CALLER);
    for byte in b"abc" {
        open.write_u8(*byte).await.expect("sent");
    }
    wait_for("the request arrives", async || {
        (setup.got.load(Ordering::Relaxed) == 4).then_some(())
    })
    .await;
    assert!(is_silent(&mut open).await, "the reply arrived");
    assert!(setup.links.stats(TARGET, CALLER).held > 0);
    assert_eq!(setup.links.stats(CALLER, TARGET).held, 0);
    setup.links.reconnect(CALLER, TARGET);
    let mut reply = [0; 3];
    open.read_exact(&mut reply).await.expect("reply");
    assert_eq!(&reply, b"abc");

    setup.links.cut_one_way(CALLER, TARGET);
    open.write_all(b"def").await.expect("sent");
    assert!(is_silent(&mut open).await);
    assert_eq!(setup.got.load(Ordering::Relaxed), 4);
    setup.links.reconnect(CALLER, TARGET);
    open.read_exact(&mut reply).await.expect("reply");
    assert_eq!(&reply, b"def");
}

#[tokio::test]
async fn delayed_bytes_keep_their_order() {
    let setup = Setup::new().await;
    let mut open = setup.connect().await;
    let (mean, jitter) = (Duration::from_millis(40), Duration::from_millis(30));
    setup.links.delay(Delay::new(mean, jitter));
    let began = Instant::now();
    let sent: Vec<u8> = (0..200).collect();
    for byte in &sent {
        open.write_u8(*byte).await.expect("sent");
        // Usually sends each byte as its own chunk.
        tokio::task::yield_now().await;
    }
    let mut reply = vec![0; sent.len()];
    open.read_exact(&mut reply).await.expect("reply");
    assert_eq!(reply, sent);
    assert!(began.elapsed() >= 2 * (mean - jitter), "both directions");
    assert!(setup.links.stats(CALLER, TARGET).delayed > 0);
    assert!(setup.links.stats(TARGET, CALLER).delayed > 0);
}

#[tokio::test]
async fn a_reset_leaves_an_incomplete_frame() {
    let setup = Setup::new().await;
    let mut open = setup.connect().await;
    setup.links.reset_in_a_frame(CALLER, TARGET);
    open.write_all(b"frame").await.expect("sent");
    let mut received = Vec::new();
    let error = open.read_to_end(&mut received).await.expect_err("reset");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    wait_for("all but the last byte arrives", async || {
        (setup.got.load(Ordering::Relaxed) == 1 + 4).then_some(())
    })
    .await;
    assert_eq!(setup.links.stats(CALLER, TARGET).resets, 1);
    // Only one reset was requested.
    setup.connect().await;
}

#[tokio::test]
async fn a_port_is_closed_only_if_all_members_are_refused() {
    let setup = Setup::new().await;
    // Another member that can still connect.
    let third = Arc::new(AtomicU32::new(0));
    setup.links.put_before(address(), address(), third);
    let mut open = setup.connect().await;
    setup.links.refuse(CALLER, TARGET);
    let reset = |ended: io::Result<usize>| {
        let error = ended.expect_err("reset");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    };
    reset(end(&mut open).await);
    // The reset may arrive before `connect` returns.
    let call = async { end(&mut TcpStream::connect(setup.address).await?).await };
    reset(call.await);
    assert_eq!(setup.links.stats(CALLER, TARGET).refused, 1);
    setup.links.refuse_calls_to(TARGET);
    wait_for("calls are refused", async || {
        let refused = TcpStream::connect(setup.address).await.err()?;
        (refused.kind() == io::ErrorKind::ConnectionRefused).then_some(())
    })
    .await;
    setup.links.heal();
    wait_for("the port is open", async || {
        TcpStream::connect(setup.address).await.ok()
    })
    .await;
    setup.connect().await;
}

#[tokio::test]
async fn connections_of_other_processes_have_no_faults() {
    // Process 1 is not this process.
    let setup = Setup::of(1).await;
    setup.links.cut(CALLER, TARGET);
    setup.connect().await;
    assert_eq!(setup.links.total_stats().held, 0);
}
