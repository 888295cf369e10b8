//! The proxy of one member. Its port is open only while the member listens.

use std::{
    net::{SocketAddr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt;
use tokio::{
    io::Interest,
    net::{TcpListener, TcpSocket, TcpStream},
    sync::Notify,
};

use super::{
    Network,
    caller::{self, Caller},
    link::Link,
    relay::{relay, reset},
};

/// Polling interval while a member does not listen.
const RETRY: Duration = Duration::from_millis(5);

/// Maximum number of connections that wait to be accepted.
const BACKLOG: u32 = 1024;

/// The proxy of one member.
#[derive(Clone)]
pub(super) struct Proxy {
    network: Arc<Network>,
    /// The index of the member.
    index: usize,
    /// The address that other members know.
    address: SocketAddrV4,
    /// The address of the member.
    target: SocketAddrV4,
}

impl Proxy {
    pub(super) fn new(
        network: Arc<Network>,
        index: usize,
        address: SocketAddrV4,
        target: SocketAddrV4,
    ) -> Self {
        Self {
            network,
            index,
            address,
            target,
        }
    }

    /// Runs forever.
    pub(super) async fn run(self) {
        let mut changes = self.network.changes.subscribe();
        loop {
            if self.network.refuses_all(self.index) {
                // The sender exists as long as the network.
                let _ = changes.changed().await;
            } else if TcpStream::connect(self.target).await.is_ok() {
                self.serve().await;
            } else {
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    /// Accepts connections until the member stops listening, or refuses all others.
    async fn serve(&self) {
        let mut changes = self.network.changes.subscribe();
        let listener = listen(self.address);
        let gone = Arc::new(Notify::new());
        while !self.network.refuses_all(self.index) {
            let accepted = tokio::select! {
                biased;
                () = gone.notified() => return,
                _ = changes.changed() => continue,
                accepted = listener.accept() => accepted,
            };
            // Ignore connections that were closed before they were accepted.
            if let Ok((socket, SocketAddr::V4(from))) = accepted {
                let (proxy, gone) = (self.clone(), Arc::clone(&gone));
                tokio::spawn(async move { proxy.forward(socket, from, &gone).await });
            }
        }
    }

    async fn forward(&self, socket: TcpStream, from: SocketAddrV4, gone: &Notify) {
        let caller = caller::find(&self.network.processes(), from, self.address);
        let (outgoing, incoming) = match caller.expect("kernel identifies the caller") {
            Caller::Known(index) => (
                self.network.link(index, self.index),
                self.network.link(self.index, index),
            ),
            // Connections of tests have no faults.
            Caller::Other => {
                let clear = || Arc::new(Link::new(0, self.network.changes.clone()));
                (clear(), clear())
            }
            Caller::Closed => return reset(socket),
        };
        if outgoing.condition().refusing {
            outgoing.count_refusal();
            return reset(socket);
        }
        tokio::time::sleep_until(outgoing.arrival()).await;
        outgoing.pass().await;
        if is_closed(&socket) {
            return;
        }
        match TcpStream::connect(self.target).await {
            Ok(target) => {
                for socket in [&socket, &target] {
                    // Only improves latency.
                    let _ = socket.set_nodelay(true);
                }
                relay(socket, target, &outgoing, &incoming).await;
            }
            Err(_) => {
                reset(socket);
                gone.notify_one();
            }
        }
    }
}

/// Returns whether the caller has closed the connection while it waited.
fn is_closed(socket: &TcpStream) -> bool {
    let ready = socket.ready(Interest::READABLE).now_or_never();
    ready.is_some_and(|ready| ready.is_ok_and(|ready| ready.is_read_closed()))
}

fn listen(address: SocketAddrV4) -> TcpListener {
    let socket = TcpSocket::new_v4().expect("socket");
    socket.set_reuseaddr(true).expect("option of a socket");
    socket.bind(address.into()).expect("port that was free");
    socket.listen(BACKLOG).expect("listener")
}
