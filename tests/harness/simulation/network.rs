//! The network of a simulation. Each end of a TCP connection is a Unix socket, and the network copies the bytes
//! between the two, once in each step.
//!
//! Unix sockets have the buffers and events that a runtime expects. Unlike TCP on loopback, they deliver before the
//! call returns, so the simulation knows when nothing is on its way.
//!
//! The abstract name of each socket ends with the TCP address that it stands for.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, ErrorKind, Read},
    net::{Ipv4Addr, Shutdown, SocketAddr},
    os::fd::AsRawFd,
    process,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use socket2::{Domain, SockAddr, Socket, Type};

/// The start of the name of each socket.
const PREFIX: &str = "raftnode-simulation/";

/// The most bytes that a connection carries in one step and direction.
const CHUNK_BYTES: u64 = 256 << 10;

/// The ports that the network chooses.
const EPHEMERAL: std::ops::Range<u16> = 32_768..61_000;

/// The owner of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Host {
    Test,
    Member(usize),
}

#[derive(Default)]
pub(super) struct Network {
    /// The pairs of sender and receiver between which nothing arrives.
    pub(super) cuts: BTreeSet<(Host, Host)>,
    /// The last socket that was bound to each address. It may be closed.
    listeners: BTreeMap<SocketAddr, (Host, SockAddr)>,
    connections: Vec<Connection>,
    /// The number of ports that the network has chosen.
    ports: usize,
}

struct Connection {
    client: End,
    server: End,
    /// The listener, while a cut keeps the connection from reaching it.
    pending: Option<SockAddr>,
}

/// The socket with which the network talks to one end of a connection.
struct End {
    host: Host,
    socket: Socket,
    /// Bytes from this end that the other one has not taken yet.
    sent: Vec<u8>,
    /// Whether this end sends nothing more.
    is_closed: bool,
    /// Whether the other end knows that.
    is_finished: bool,
}

/// Returns a name for `address` that no other socket has.
fn name(address: SocketAddr) -> io::Result<SockAddr> {
    static NAMES: AtomicU64 = AtomicU64::new(0);
    let (process, number) = (process::id(), NAMES.fetch_add(1, Relaxed));
    SockAddr::unix(format!("\0{PREFIX}{process}/{number}/{address}"))
}

/// Returns the TCP address that a Unix socket stands for.
pub(super) fn address_of(name: &SockAddr) -> Option<SocketAddr> {
    let name = str::from_utf8(name.as_abstract_namespace()?).ok()?;
    let (_, address) = name.strip_prefix(PREFIX)?.rsplit_once('/')?;
    address.parse().ok()
}

fn bound(name: &SockAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    socket.bind(name)?;
    Ok(socket)
}

impl Network {
    fn next_port(&mut self) -> u16 {
        self.ports += 1;
        EPHEMERAL.start + (self.ports % EPHEMERAL.len()) as u16
    }

    pub(super) fn bind(
        &mut self,
        host: Host,
        socket: &Socket,
        mut address: SocketAddr,
    ) -> io::Result<()> {
        if address.port() == 0 {
            address.set_port(self.next_port());
        }
        let name = name(address)?;
        socket.bind(&name)?;
        self.listeners.insert(address, (host, name));
        Ok(())
    }

    pub(super) fn connect(
        &mut self,
        host: Host,
        socket: &Socket,
        to: SocketAddr,
    ) -> io::Result<()> {
        let refused = || io::Error::from_raw_os_error(libc::ECONNREFUSED);
        let (server, listener) = self.listeners.get(&to).cloned().ok_or_else(refused)?;
        let from = SocketAddr::from((Ipv4Addr::LOCALHOST, self.next_port()));
        let to_server = bound(&name(from)?)?;
        let pending = is_cut(&self.cuts, host, server).then(|| listener.clone());
        if pending.is_none() {
            to_server.connect(&listener)?;
        }
        let gate_name = name(to)?;
        let gate = bound(&gate_name)?;
        gate.listen(1)?;
        socket.bind(&name(from)?)?;
        socket.connect(&gate_name)?;
        let (to_client, _) = gate.accept()?;
        to_client.set_nonblocking(true)?;
        self.connections.push(Connection {
            client: End::new(host, to_client),
            server: End::new(server, to_server),
            pending,
        });
        Ok(())
    }

    /// Delivers what was sent. Returns whether anything arrived.
    pub(super) fn deliver(&mut self) -> bool {
        let ends = self
            .connections
            .iter()
            .flat_map(|it| [&it.client, &it.server]);
        let readable = super::system::poll(ends.map(|end| end.socket.as_raw_fd()), libc::POLLIN);
        let (cuts, mut has_arrived) = (&self.cuts, false);
        let mut readable = readable.chunks(2);
        self.connections.retain_mut(|connection| {
            let Connection {
                client,
                server,
                pending,
            } = connection;
            let readable = readable.next().expect("two for each connection");
            if let Some(listener) = pending.take_if(|_| !is_cut(cuts, client.host, server.host)) {
                return server.socket.connect(&listener).is_ok();
            }
            if pending.is_none() && !cuts.contains(&(client.host, server.host)) {
                has_arrived |= client.forward(readable[0], &server.socket);
            }
            if pending.is_none() && !cuts.contains(&(server.host, client.host)) {
                has_arrived |= server.forward(readable[1], &client.socket);
            }
            !(client.is_finished && server.is_finished)
        });
        has_arrived
    }
}

/// Returns whether two hosts cannot open a connection. That needs both directions.
fn is_cut(cuts: &BTreeSet<(Host, Host)>, one: Host, other: Host) -> bool {
    cuts.contains(&(one, other)) || cuts.contains(&(other, one))
}

impl End {
    fn new(host: Host, socket: Socket) -> Self {
        Self {
            host,
            socket,
            sent: Vec::new(),
            is_closed: false,
            is_finished: false,
        }
    }

    /// Passes bytes, or the end of the stream, on to the other end. Returns whether anything arrived.
    fn forward(&mut self, is_readable: bool, to: &Socket) -> bool {
        if is_readable && self.sent.is_empty() && !self.is_closed {
            self.is_closed = match (&self.socket).take(CHUNK_BYTES).read_to_end(&mut self.sent) {
                Ok(bytes) => (bytes as u64) < CHUNK_BYTES,
                Err(error) => error.kind() != ErrorKind::WouldBlock,
            };
        }
        if !self.sent.is_empty() {
            match to.send_with_flags(&self.sent, libc::MSG_NOSIGNAL) {
                Ok(bytes) => drop(self.sent.drain(..bytes)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                // The receiver is gone, so further writes of the sender fail.
                Err(_) => {
                    let _ = self.socket.shutdown(Shutdown::Read);
                    (self.sent, self.is_closed) = (Vec::new(), true);
                }
            }
            return true;
        }
        let ends = self.is_closed && !self.is_finished;
        if ends {
            let _ = to.shutdown(Shutdown::Write);
            self.is_finished = true;
        }
        ends
    }
}
